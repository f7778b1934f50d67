"""The campaign of a sweep, in which later runs decide whether an earlier one counts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from weaklink.apps.sweep.result import SweepResult
from weaklink.apps.sweep.runs import PlannedSweepRun
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.campaign import Campaign, CampaignOptions
from weaklink.harness.search.case_source import CaseSource, PlannedRun, RunAssessment
from weaklink.harness.search.events import SearchEvent
from weaklink.harness.search.run_task import RunTask


class TaskAssessment(RunAssessment, frozen=True):
    """What a sweep concludes from the run of one of its scheduler's tasks.

    Attributes:
        is_deferred: Whether `decisions`, now or later, says if the result counts.
        decisions: Whether each of these deferred runs counts, by the path of its plan.
    """

    is_deferred: bool = False
    decisions: Mapping[Path | None, bool] = {}


class SweepCampaign(Campaign[SweepResult]):
    """Counts the run of a case only when the case is decided, which may take a control run."""

    def __init__(self, source: CaseSource[SweepResult], options: CampaignOptions) -> None:
        super().__init__(source, options)
        self._deferred: dict[Path | None, tuple[RunTask, RunResult]] = {}  # Keyed by plan file.

    def _make_run_task(self, run: PlannedRun, overrides: PlanOverrides) -> RunTask:
        task = super()._make_run_task(run, overrides)
        if isinstance(run, PlannedSweepRun) and run.saves_known_failure:
            return replace(task, known_signatures=frozenset())
        return task

    def _count_run(
        self,
        task: RunTask,
        outcome: RunResult,
        assessment: RunAssessment,
        others: Sequence[RunResult] = (),
    ) -> list[SearchEvent]:
        if not isinstance(assessment, TaskAssessment):
            return super()._count_run(task, outcome, assessment, others)

        if assessment.is_deferred:
            self._deferred[task.plan.path] = task, outcome
            events = list(assessment.events)
        else:
            events = super()._count_run(task, outcome, assessment)
        for path, is_counted in assessment.decisions.items():
            task, outcome = self._deferred.pop(path)
            decided = RunAssessment(outcome if is_counted else None)
            events += super()._count_run(task, outcome, decided)
        return events
