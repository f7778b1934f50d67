"""The checker `etcd`: replays all requests of a report in the order of their revisions.

A *gap* is a revision that no answered transaction made. A lease was revoked there, or a request
took effect whose answer was lost. A watch of all keys tells what changed in a gap, and etcd's tests
always have such watches. Where none saw it, the requests that fit are tried one after another, and
a contradiction counts only once all have been tried. Only that can take long.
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
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history.formats.etcd_report import (
    PUT,
    EtcdReport,
    LeaseRevokeRequest,
    TxnRequest,
    report_from_history,
)
from weaklink.harness.history.history import History

BUDGET_CHECK_INTERVAL = 256  # steps, at the budget


class EtcdChecker:
    """The checker `etcd`, of runs of the workload `etcd-robustness`."""

    name = "etcd"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """As `check_report`; the cause also says where the history shows it."""
        try:
            result = check_report(report_from_history(history), budget)
        except UserError as error:
            return CheckResult.unknown(FindingCode.MALFORMED_HISTORY.finding(str(error)))
        if result.verdict != Verdict.INVALID:
            return result
        cause = "; ".join([str(result.cause), *format_locations(result.data["broken"][0])])
        return replace(result, cause=cause)


def check_report(report: EtcdReport, budget: CheckBudget) -> CheckResult:
    """Whether etcd kept its promises. `data` says how much was judged, and under `broken` it has
    the first finding of each promise (finding.told). Raises UserError for what cannot be read."""
    analysis = _ReportAnalysis(report, budget)
    try:
        with gc_paused():
            unknown_reason = analysis.run()
    except _BudgetExpiredError as expired:
        unknown_reason = expired.limit
        if (gaps := analysis.gaps) and gaps.has_backtracked:
            ambiguous = gaps.first_ambiguous
            gap_name = "a revision" if ambiguous == INFINITY else f"revision {ambiguous}"
            message = f"{unknown_reason} while trying which unanswered requests made {gap_name}"
            unknown_reason = replace(expired.limit, message=message)
    earliest = sorted(
        analysis.discrepancies.earliest.values(),
        key=lambda found: [*HEADLINES].index(found.guarantee),
    )
    violations = [
        serialize_discrepancy(report, found, analysis.discrepancies.counts[found.guarantee])
        for found in earliest
    ]
    data = analysis.metrics | ({"broken": violations} if violations else {})
    return result_from_violations(
        None, [found.violation for found in earliest], data, unknown_reason
    )


def format_locations(violation: dict[str, Any]) -> list[str]:
    """Where a finding is shown, a line for each place."""
    return [
        f"{location['file']}:{location['line']}: client {location['client']}"
        + (f", member {location['member']}" if location["member"] else "")
        + f": {location['what']}"
        for location in violation["places"]
    ]


class _BudgetExpiredError(Exception):
    """The budget is used up."""

    def __init__(self, limit: Finding) -> None:
        super().__init__(limit)
        self.limit = limit


class _DiscrepancyCollector:
    """The sure findings: the earliest for each guarantee, and their number."""

    def __init__(self) -> None:
        self.earliest: dict[str, EtcdDiscrepancy] = {}
        self.counts: Counter[str] = Counter()

    def add(self, discrepancies: Iterable[EtcdDiscrepancy]) -> None:
        for found in discrepancies:
            if found.revision < self.earliest.setdefault(found.guarantee, found).revision:
                self.earliest[found.guarantee] = found
            self.counts[found.guarantee] += 1


class _ReportAnalysis:
    """The phases of one check. Partial results remain available if the budget expires."""

    def __init__(self, report: EtcdReport, budget: CheckBudget) -> None:
        self._report, self._budget, self._steps = report, budget, 0
        self.discrepancies = _DiscrepancyCollector()
        self.metrics: dict[str, Any] = {}
        self.gaps: RevisionGapFiller | None = None

    def run(self) -> Finding | None:
        """Collect the findings. Return the reason if their absence would prove nothing."""
        report, discrepancies = self._report, self.discrepancies
        timeline = RevisionTimeline(report, self._tick)
        discrepancies.add([*timeline.discrepancies, *timeline.check_real_time_order()])
        watches = EtcdWatchChecker(report, timeline.writer_of, self._tick)
        discrepancies.add(watches.check_responses())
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
                "too little observed: no request was answered"
            )
        store = EtcdModel()
        gaps = self.gaps = RevisionGapFiller(
            report, timeline, watches, store, last_revision, self._tick
        )
        if not gaps.explains_first_revision():
            return FindingCode.INCOMPLETE_HISTORY.finding(
                "the store was not empty at the start: no request made its first revisions"
            )
        responses = EtcdResponseChecker(report, timeline, store, gaps.assigned)
        _RevisionReplay(
            timeline, watches, store, last_revision, gaps, responses, discrepancies, self._tick
        ).run()
        return None

    def _tick(self) -> None:
        self._steps += 1
        if self._steps % BUDGET_CHECK_INTERVAL == 0 and (limit := self._budget.exceeded_limit()):
            raise _BudgetExpiredError(limit)


class _RevisionReplay:
    """Replays the revisions in order. A finding is *sure* if it holds however gaps are filled."""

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
        """Try one assignment of the gaps after another, until one fits or a finding is sure."""
        furthest: EtcdDiscrepancy | None = None
        self._check_reads(1)
        while True:
            tentative = self._advance()
            if self._discrepancies.earliest or tentative is None:
                is_complete = tentative is None and self._store.revision == self._last_revision
                from_watches = self._watches.compare_with_log(self._store.log)
                deferred = [found for found in from_watches if not self._add_if_certain(found)]
                deferred += self._check_timing() if is_complete else ()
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
        """Replay up to the last revision or the first finding. Return that if it is not sure."""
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
                return None  # A watch disagrees with the applied request. `compare` reports that.
            if tentative := self._check_reads(revision):
                return tentative
        return None

    def _check_timing(self) -> Iterator[EtcdDiscrepancy]:
        """Yield violations of real-time order, given the current assignment of the gaps."""
        timeline = self._timeline
        earliest = timeline.earliest_times(self._gaps.creators)
        yield from timeline.check_compactions(earliest, self._last_revision)
        for op_id, request in timeline.unanswered.items():
            revision = self._gaps.assigned.get(op_id)
            if revision or _always_writes(request):  # it may also come after all others
                slot = 2 * revision if revision else 2 * self._last_revision + 1
                if timeline.return_time[op_id] < earliest[slot]:
                    message = "a write was persisted, but no revision can be its own"
                    yield EtcdDiscrepancy("durable", self._last_revision, message, (op_id,))

    def _check_reads(self, revision: int) -> EtcdDiscrepancy | None:
        """Check all operations that observed `revision`. Return a finding that is not sure."""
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
        is_certain = discrepancy.is_certain
        if is_certain is None:
            is_certain = discrepancy.revision < self._gaps.first_ambiguous
        if is_certain:
            self._discrepancies.add([discrepancy])
        return is_certain


def _always_writes(request: TxnRequest | LeaseRevokeRequest) -> bool:
    """Whether a request makes a revision, whatever the store holds."""
    return isinstance(request, TxnRequest) and all(
        {step.put.lease for step in request.branch(failed) if step.type == PUT} == {0}
        for failed in ((False, True) if request.conditions else (False,))
    )
