"""Keep the table of a test up to date while its runs are in progress."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec import ValidationError, convert

from weaklink.checker.interface import Verdict, ViolationAlarm
from weaklink.harness.check.episode_verdicts import list_missing_failovers, make_visit_row
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.episode_table import (
    Disturbance,
    EpisodeFinding,
    EpisodeTable,
    merge_tables,
)
from weaklink.harness.run.series import list_episode_names
from weaklink.nemesis.recorded.episodes import (
    EPISODE_END_F,
    EPISODE_START_F,
    EpisodeEnd,
    EpisodeStart,
    RecordedEpisode,
)

TableCallback = Callable[[EpisodeTable], None]


class TableFollower:
    """Follows one run of a test, and publishes the test's table whenever it has news.

    A run begins a visit only if the previous one has not failed. The start of each visit therefore
    publishes the row of the previous one, and the run's own checks supply that of the last.

    Args:
        plan: The plan of the run.
        earlier: The table of the test's earlier runs.
        publish: Receives each version of the table.
    """

    def __init__(self, plan: Plan, earlier: EpisodeTable, publish: TableCallback) -> None:
        self._plan = plan
        self._earlier = earlier
        self._publish = publish
        self._names = list_episode_names(plan)
        self._next_index = 0
        self._visits: list[RecordedEpisode] = []
        self._alarms: list[EpisodeFinding] = []

    def update(self, ops: Sequence[Op]) -> None:
        """Read the events that the history has gained."""
        new_ops = ops[self._next_index :]
        self._next_index += len(new_ops)
        for op in new_ops:
            if op.f in (EPISODE_START_F, EPISODE_END_F) and not op.is_client:
                with suppress(ValidationError):  # A guest's history is untrusted.
                    self._record(op)

    def report_alarm(self, alarm: ViolationAlarm) -> None:
        """Publish a violation that the run's own checks have yet to confirm and explain."""
        if not (alarm.symptom and self._visits):
            return
        begun = [visit for visit in self._visits if visit.start < alarm.time]
        visit = begun[-1] if begun else self._visits[0]
        finding = EpisodeFinding(
            alarm.symptom,
            Verdict.INVALID,
            (visit.header.name,),
            Disturbance.WITHOUT_CRASH,
            alarm.description,
            visit.label,
        )
        if all(finding.symptom != known.symptom for known in self._earlier.findings):
            self._alarms.append(finding)
            self._publish_progress()

    def _record(self, op: Op) -> None:
        if op.f == EPISODE_START_F:
            header = convert(op.value, EpisodeStart)
            self._visits.append(RecordedEpisode(header, None, op.time, op.time))
            self._publish_progress()
        elif self._visits:
            visit = self._visits[-1]
            outcome = convert(op.value, EpisodeEnd)
            self._visits[-1] = RecordedEpisode(visit.header, outcome, visit.start, op.time)

    def _publish_progress(self) -> None:
        *passed, current = self._visits
        header = current.header
        unfinished = self._names[-1:]  # While the visits repeat, the table is not finished.
        if header.number <= header.total and header.name in self._names:
            unfinished = self._names[self._names.index(header.name) :]
        progress = EpisodeTable(
            tuple(make_visit_row(self._plan, visit) for visit in passed),
            (*list_missing_failovers(self._plan, passed), *self._alarms),
        )
        self._publish(merge_tables([self._earlier, progress], unfinished))
