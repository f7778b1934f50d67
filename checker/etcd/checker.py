"""The `etcd` checker, which replays the requests of a report in revision order.

A *gap* is a revision that no answered transaction created: a lease was revoked, or a request took
effect but its response was lost. A watch on all keys shows what changed in a gap, and etcd's tests
always have such watches. If no watch saw a gap, the checker tries each request that fits, and
reports a contradiction only after all have failed. This backtracking is the only step that can be
slow.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.violation import result_from_violations
from weaklink.checker.etcd.model import EtcdModel
from weaklink.checker.etcd.responses import EtcdResponseChecker
from weaklink.checker.etcd.revision_gaps import RevisionGapFiller
from weaklink.checker.etcd.revision_order import INFINITY, RevisionTimeline
from weaklink.checker.etcd.violation import HEADLINES, EtcdDiscrepancy, serialize_discrepancy
from weaklink.checker.etcd.watch import EtcdWatchChecker
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.history import History
from weaklink.harness.importers.etcd_report import (
    PUT,
    EtcdReport,
    LeaseRevokeRequest,
    TxnRequest,
    report_from_history,
)

BUDGET_CHECK_INTERVAL = 256  # Steps between two checks of the budget.


class EtcdChecker:
    """Checks the histories of the `etcd-robustness` workload."""

    name = "etcd"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check the etcd robustness report that `history` contains, using `check_report`.

        For an invalid history, the message also lists the files and lines that show the first
        violation.
        """
        try:
            result = check_report(report_from_history(history), budget)
        except UserError as error:
            return CheckResult.unknown(FindingCode.MALFORMED_HISTORY.finding(str(error)))
        if result.verdict != Verdict.INVALID:
            return result
        cause = "; ".join([str(result.message), *format_locations(result.data["violations"][0])])
        return replace(result, message=cause)


def check_report(report: EtcdReport, budget: CheckBudget) -> CheckResult:
    """Check an etcd robustness report against etcd's guarantees.

    The result's `data` counts what was checked. `data["violations"]` has the first violation of
    each guarantee, in the format of `serialize_discrepancy`.

    Raises:
        UserError: If the report is malformed.
    """
    analysis = _ReportAnalysis(report, budget)
    try:
        with gc_paused():
            unknown_reason = analysis.run()
    except _BudgetExpiredError as expired:
        unknown_reason = expired.limit
        if (gaps := analysis.gaps) and gaps.has_backtracked:
            ambiguous = gaps.first_ambiguous
            gap_name = "a revision" if ambiguous == INFINITY else f"revision {ambiguous}"
            message = (
                f"{unknown_reason} while searching for the unanswered request that created "
                f"{gap_name}"
            )
            unknown_reason = replace(expired.limit, message=message)

    earliest = sorted(
        analysis.discrepancies.earliest.values(),
        key=lambda found: list(HEADLINES).index(found.guarantee),
    )
    violations = [
        serialize_discrepancy(report, found, analysis.discrepancies.counts[found.guarantee])
        for found in earliest
    ]
    data = analysis.metrics | ({"violations": violations} if violations else {})
    return result_from_violations(
        None, [found.violation for found in earliest], data, unknown_reason
    )


def format_locations(violation: dict[str, Any]) -> list[str]:
    """Format the places in an etcd report that show a violation, one `file:line` entry each.

    `violation` is a result of `serialize_discrepancy`.
    """
    return [
        f"{location['file']}:{location['line']}: client {location['client']}"
        + (f", member {location['member']}" if location["member"] else "")
        + f": {location['description']}"
        for location in violation["locations"]
    ]


class _BudgetExpiredError(Exception):
    """The check exceeded its budget."""

    def __init__(self, limit: Finding) -> None:
        super().__init__(limit)
        self.limit = limit


class _DiscrepancyCollector:
    """The earliest confirmed discrepancy for each guarantee, and the number found."""

    def __init__(self) -> None:
        self.earliest: dict[str, EtcdDiscrepancy] = {}
        self.counts: Counter[str] = Counter()

    def add(self, discrepancies: Iterable[EtcdDiscrepancy]) -> None:
        """Count the discrepancies, and keep the one with the lowest revision per guarantee."""
        for found in discrepancies:
            if found.revision < self.earliest.setdefault(found.guarantee, found).revision:
                self.earliest[found.guarantee] = found
            self.counts[found.guarantee] += 1


class _ReportAnalysis:
    """The phases of one check. Partial results remain available if the budget expires."""

    def __init__(self, report: EtcdReport, budget: CheckBudget) -> None:
        self._report = report
        self._budget = budget
        self._steps = 0
        self.discrepancies = _DiscrepancyCollector()
        self.metrics: dict[str, Any] = {}
        self.gaps: RevisionGapFiller | None = None

    def run(self) -> Finding | None:
        """Run all checks on the etcd report, and store what they find in `self.discrepancies`.

        Returns:
            The reason why the report cannot be checked completely, or None if it was.
        """
        report = self._report
        discrepancies = self.discrepancies
        timeline = RevisionTimeline(report, self._tick)
        discrepancies.add([*timeline.discrepancies, *timeline.check_real_time_order()])
        watches = EtcdWatchChecker(report, timeline.writer_of, self._tick)
        discrepancies.add(watches.check_responses(timeline.max_compaction))
        if "linearizable" not in discrepancies.earliest:  # Otherwise the timestamps imply nothing.
            discrepancies.add(timeline.resolve_compactions(watches.newest[0]))
        last_revision = min(
            max(timeline.newest[0], watches.newest[0]),
            timeline.revision_limit,
            timeline.first_duplicate - 1,
        )
        self.metrics = {
            "revisions": last_revision,
            "unanswered_writes": len(timeline.unanswered),
            "watches": len(report.watches),
            "events": watches.event_count,
        }
        if not timeline.response_count:
            return FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
                "too little observed: no request received a response"
            )
        store = EtcdModel()
        gaps = self.gaps = RevisionGapFiller(
            report, timeline, watches, store, last_revision, self._tick
        )
        if not gaps.explains_first_revision():
            return FindingCode.INCOMPLETE_HISTORY.finding(
                "the store was not empty at the start: no request created its first revisions"
            )
        responses = EtcdResponseChecker(report, timeline, store, gaps.assigned)
        _RevisionReplay(
            timeline, watches, store, last_revision, gaps, responses, discrepancies, self._tick
        ).run()
        return None

    def _tick(self) -> None:
        """Count one unit of work, and periodically raise if the check has exceeded its budget."""
        self._steps += 1
        if self._steps % BUDGET_CHECK_INTERVAL == 0 and (limit := self._budget.exceeded_limit()):
            raise _BudgetExpiredError(limit)


class _RevisionReplay:
    """Replays the revisions in order, backtracking over the assignments of requests to gaps.

    A discrepancy is *certain* if it holds under every assignment, and *tentative* otherwise.

    `tick` is called once per unit of work, and raises if the check has exceeded its budget.
    """

    def __init__(
        self,
        timeline: RevisionTimeline,
        watches: EtcdWatchChecker,
        store: EtcdModel,
        last_revision: int,
        gaps: RevisionGapFiller,
        responses: EtcdResponseChecker,
        discrepancies: _DiscrepancyCollector,
        tick: Callable[[], None],
    ) -> None:
        self._timeline = timeline
        self._watches = watches
        self._store = store
        self._last_revision = last_revision
        self._gaps = gaps
        self._responses = responses
        self._discrepancies = discrepancies
        self._tick = tick

    def run(self) -> None:
        """Replay all revisions on the model of the store, and record the discrepancies found.

        If no response shows which request created a revision, each candidate is tried until the
        replay succeeds or fails regardless of the choice.
        """
        furthest: EtcdDiscrepancy | None = None
        self._check_reads(1)
        while True:
            tentative = self._advance()
            if self._discrepancies.earliest or tentative is None:
                is_complete = tentative is None and self._store.revision == self._last_revision
                from_watches = self._watches.compare_with_log(self._store.log)
                deferred = [found for found in from_watches if not self._add_if_certain(found)]
                if is_complete:
                    deferred += self._check_timing()
                if self._discrepancies.earliest or not deferred:
                    assert self._discrepancies.earliest or is_complete
                    return
                tentative = min(deferred, key=lambda found: found.revision)
            if furthest is None or tentative.revision > furthest.revision:
                furthest = tentative
            if not self._gaps.backtrack(tentative):
                self._discrepancies.add([furthest])
                return

    def _advance(self) -> EtcdDiscrepancy | None:
        """Replay etcd's remaining revisions on the model, and stop early if a check fails.

        If no response shows which request created a revision, the replay guesses. A discrepancy
        that does not depend on a guess is recorded as a violation.

        Returns:
            A discrepancy that a wrong guess may have caused, so that the caller can try another
                guess. None if there is no such discrepancy.
        """
        for revision in range(self._store.revision + 1, self._last_revision + 1):
            self._tick()
            writer = self._timeline.writer_of.get(revision)
            discrepancy = (
                self._gaps.fill(revision)
                if writer is None
                else self._responses.replay_op(writer, revision)
            )
            if discrepancy:
                if not self._add_if_certain(discrepancy):
                    return discrepancy
                self._store.rewind(revision - 1)
                return None
            if writer is None and revision not in self._gaps.creators:
                # A watch disagrees with the applied request. `compare_with_log` reports that.
                return None
            if tentative := self._check_reads(revision):
                return tentative
        return None

    def _check_timing(self) -> Iterator[EtcdDiscrepancy]:
        """Yield a discrepancy for each request whose timing fits no replayed revision.

        The requests examined are compactions, and writes that etcd persisted but never answered.
        The result depends on the current guess about which unanswered request created which
        revision.
        """
        timeline = self._timeline
        earliest = timeline.earliest_times(self._gaps.creators)
        yield from timeline.check_compactions(earliest, self._last_revision)
        for op_id, request in timeline.unanswered.items():
            revision = self._gaps.assigned.get(op_id)
            # An unassigned write may come after all others.
            if revision or _always_writes(request):
                slot = 2 * revision if revision else 2 * self._last_revision + 1
                if timeline.return_time[op_id] < earliest[slot]:
                    message = (
                        "a write was persisted, but no revision of the store is consistent with "
                        "when it was sent and persisted"
                    )
                    yield EtcdDiscrepancy("durable", self._last_revision, message, (op_id,))

    def _check_reads(self, revision: int) -> EtcdDiscrepancy | None:
        """Compare the responses of all operations that read `revision` with the model of etcd.

        If no response shows which request created a revision, the replay guesses. A discrepancy
        that does not depend on a guess is recorded as a violation.

        Returns:
            The first discrepancy that a wrong guess may have caused, or None.
        """
        timeline = self._timeline
        op_ids = timeline.readers.get(revision, [])
        if revision in timeline.possible_writers:
            op_ids = op_ids + [
                n for n in timeline.possible_writers[revision] if n not in self._gaps.assigned
            ]
        for op_id in op_ids:
            self._tick()
            if discrepancy := self._responses.replay_op(op_id, revision):
                self._store.rewind(revision)
                if not self._add_if_certain(discrepancy):
                    return discrepancy
        return None

    def _add_if_certain(self, discrepancy: EtcdDiscrepancy) -> bool:
        """Record a discrepancy between etcd and the model, if it is certainly a violation.

        Some requests got no response, so the replay must guess which of those took effect. A
        discrepancy is certain if it does not depend on such a guess.

        Returns:
            Whether the discrepancy was recorded.
        """
        is_certain = discrepancy.is_certain
        if is_certain is None:
            is_certain = discrepancy.revision < self._gaps.first_ambiguous
        if is_certain:
            self._discrepancies.add([discrepancy])
        return is_certain


def _always_writes(request: TxnRequest | LeaseRevokeRequest) -> bool:
    """Return whether a request creates a revision in every state of the store."""
    return isinstance(request, TxnRequest) and all(
        {step.put.lease for step in request.branch(failed) if step.type == PUT} == {0}
        for failed in ((False, True) if request.conditions else (False,))
    )
