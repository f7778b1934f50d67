"""Chaos testing: run unchanged plans in rotation, with new seeds."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count

from msgspec.structs import replace

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.text import pluralize
from weaklink.harness.build import plan_loader
from weaklink.harness.plan.schema import Plan
from weaklink.harness.publishing.matrices import MatrixCollector
from weaklink.harness.results.run_origin import trace_origin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention
from weaklink.harness.search.accepted_file import get_acceptance_scope
from weaklink.harness.search.campaign import Campaign, CampaignOptions
from weaklink.harness.search.campaign_gaps import find_plans_not_run
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.case_source import CaseSource, PlannedRun, RunAssessment, RunBatch
from weaklink.harness.search.events import CampaignStarted, Search, SearchEvent


def chaos_search(names: Sequence[str], options: CampaignOptions) -> Search[CampaignResult]:
    """Create a search that runs the named plans. Passing runs are counted but not saved.

    Raises:
        UserError: If a plan or an option is invalid.
    """
    return Campaign(_ChaosSource(names, options), options).run()


class _ChaosSource(CaseSource[CampaignResult]):
    name = "chaos"
    retention = Retention.FAILURES_AND_UNKNOWNS

    def __init__(self, names: Sequence[str], options: CampaignOptions) -> None:
        self.plans = plan_loader.load_runnable_plans(names, options.overrides)
        if any("seed" in plan.cell_labels for plan in self.plans):
            raise UserError("chaos chooses the seeds, so `seed` cannot be a dimension of a matrix")
        self.overrides = options.overrides
        self._origins = [trace_origin(plan, self.overrides) for plan in self.plans]
        self._first_seed = options.choose_first_seed()
        self._indices = options.executor.select_shard(count())
        self._not_run = options.select_required_plans(len(self.plans))
        self._matrices = MatrixCollector(
            self.plans, self.overrides, is_shard=bool(options.executor.shard), is_search=True
        )

    def generate_batches(self) -> Iterator[RunBatch | SearchEvent]:
        yield CampaignStarted(pluralize(len(self.plans), "plan"), self._first_seed)
        yield map(self._plan_run, self._indices)

    def _plan_run(self, index: int) -> PlannedRun:
        plan = self.plans[index % len(self.plans)]
        return PlannedRun(
            replace(plan, seed=self._first_seed + index),
            scope=get_acceptance_scope(plan),
            origin=self._origins[index % len(self.plans)],
        )

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        self._not_run = {
            index
            for index in self._not_run
            if self.plans[index].path != plan.path or self.plans[index].cell != plan.cell
        }
        self._matrices.add(replace(result, trigger_hits=frozenset(), sections=()), plan)
        return RunAssessment(result)

    def list_gaps(self) -> Sequence[Gap]:
        return list(find_plans_not_run(self.plans, self._not_run))

    def finish(self, campaign: CampaignResult) -> CampaignResult:
        return replace(campaign, matrices=self._matrices.save())
