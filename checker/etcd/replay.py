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

from weaklink.checker.base.violation import result_of
from weaklink.checker.etcd.gaps import GapFiller
from weaklink.checker.etcd.model import Store
from weaklink.checker.etcd.responses import ResponseChecker
from weaklink.checker.etcd.revision_order import NEVER, Timeline
from weaklink.checker.etcd.violation import HEADLINES, Discrepancy, told
from weaklink.checker.etcd.watch import Told
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.formats.etcd import (
    PUT,
    Report,
    Revoke,
    Txn,
    of_history,
)
from weaklink.harness.history.history import History

LOOK_EVERY = 256  # steps, at the budget


class Etcd:
    """The checker `etcd`, of runs of the workload `etcd-robustness`."""

    name = "etcd"

    def check(self, history: History, budget: Budget) -> Result:
        """As `judge`; the cause also says where the history shows it."""
        try:
            result = judge(of_history(history), budget)
        except UserError as error:
            return Result.unknown(Code.MALFORMED_HISTORY.finding(str(error)))
        if result.verdict != Verdict.INVALID:
            return result
        cause = "; ".join([str(result.cause), *places(result.data["broken"][0])])
        return replace(result, cause=cause)


def judge(report: Report, budget: Budget) -> Result:
    """Whether etcd kept its promises. `data` says how much was judged, and under `broken` it has
    the first finding of each promise (finding.told). Raises UserError for what cannot be read."""
    analysis = _Analysis(report, budget)
    try:
        with gc_paused():
            undecided = analysis.run()
    except _Expired as expired:
        undecided = expired.limit
        if (gaps := analysis.gaps) and gaps.has_backtracked:
            ambiguous = gaps.first_ambiguous
            which = "a revision" if ambiguous == NEVER else f"revision {ambiguous}"
            message = f"{undecided} while trying which unanswered requests made {which}"
            undecided = replace(expired.limit, message=message)
    first = sorted(
        analysis.findings.first.values(), key=lambda one: [*HEADLINES].index(one.promise)
    )
    broken = [told(report, one, analysis.findings.counts[one.promise]) for one in first]
    data = analysis.metrics | ({"broken": broken} if broken else {})
    return result_of(None, [one.violation for one in first], data, undecided)


def places(broken: dict[str, Any]) -> list[str]:
    """Where a finding is shown, a line for each place."""
    return [
        f"{at['file']}:{at['line']}: client {at['client']}"
        + (f", member {at['member']}" if at["member"] else "")
        + f": {at['what']}"
        for at in broken["places"]
    ]


class _Expired(Exception):
    """The budget is used up."""

    def __init__(self, limit: Finding) -> None:
        super().__init__(limit)
        self.limit = limit


class _Findings:
    """The sure findings: the earliest for each guarantee, and their number."""

    def __init__(self) -> None:
        self.first: dict[str, Discrepancy] = {}
        self.counts: Counter[str] = Counter()

    def add(self, findings: Iterable[Discrepancy]) -> None:
        for finding in findings:
            if finding.revision < self.first.setdefault(finding.promise, finding).revision:
                self.first[finding.promise] = finding
            self.counts[finding.promise] += 1


class _Analysis:
    """The phases of one check. Partial results remain available if the budget expires."""

    def __init__(self, report: Report, budget: Budget) -> None:
        self._report, self._budget, self._steps = report, budget, 0
        self.findings = _Findings()
        self.metrics: dict[str, Any] = {}
        self.gaps: GapFiller | None = None

    def run(self) -> Finding | None:
        """Collect the findings. Return the reason if their absence would prove nothing."""
        report, findings = self._report, self.findings
        timeline = Timeline(report, self._tick)
        findings.add([*timeline.findings, *timeline.out_of_order()])
        watches = Told(report, timeline.writer, self._tick)
        findings.add(watches.read())
        if "linearizable" not in findings.first:  # Otherwise the timestamps imply nothing.
            findings.add(timeline.reach(watches.newest[0]))
        last = min(max(timeline.newest[0], watches.newest[0]), timeline.most, timeline.forked - 1)
        self.metrics = {
            "revisions": last,
            "unanswered_writes": len(timeline.unanswered),
            "watches": len(report.watches),
            "events": watches.events,
        }
        if not timeline.answers:
            return Code.NO_SUCCESSFUL_OPERATIONS.finding(
                "too little observed: no request was answered"
            )
        store = Store()
        gaps = self.gaps = GapFiller(report, timeline, watches, store, last, self._tick)
        if not gaps.explains_first_revision():
            return Code.INCOMPLETE_HISTORY.finding(
                "the store was not empty at the start: no request made its first revisions"
            )
        responses = ResponseChecker(report, timeline, store, gaps.assigned)
        _Replay(timeline, watches, store, last, gaps, responses, findings, self._tick).run()
        return None

    def _tick(self) -> None:
        self._steps += 1
        if self._steps % LOOK_EVERY == 0 and (limit := self._budget.expired()):
            raise _Expired(limit)


class _Replay:
    """Replays the revisions in order. A finding is *sure* if it holds however gaps are filled."""

    def __init__(
        self,
        timeline: Timeline,
        watches: Told,
        store: Store,
        last_revision: int,
        gaps: GapFiller,
        responses: ResponseChecker,
        findings: _Findings,
        tick: Callable[[], None],
    ) -> None:
        self._timeline = timeline
        self._watches = watches
        self._store = store
        self._last_revision = last_revision
        self._gaps = gaps
        self._responses = responses
        self._findings = findings
        self._tick = tick

    def run(self) -> None:
        """Try one assignment of the gaps after another, until one fits or a finding is sure."""
        furthest: Discrepancy | None = None
        self._check_reads(1)
        while True:
            unsure = self._advance()
            if self._findings.first or unsure is None:
                is_complete = unsure is None and self._store.revision == self._last_revision
                watch_findings = self._watches.compare(self._store.log)
                later = [finding for finding in watch_findings if not self._add_if_sure(finding)]
                later += self._check_timing() if is_complete else ()
                if self._findings.first or not later:
                    assert self._findings.first or is_complete
                    return
                unsure = min(later, key=lambda finding: finding.revision)
            if furthest is None or unsure.revision > furthest.revision:
                furthest = unsure
            if not self._gaps.backtrack(unsure):
                self._findings.add([furthest])
                return

    def _advance(self) -> Discrepancy | None:
        """Replay up to the last revision or the first finding. Return that if it is not sure."""
        for revision in range(self._store.revision + 1, self._last_revision + 1):
            self._tick()
            writer = self._timeline.writer.get(revision)
            finding = (
                self._gaps.fill(revision)
                if writer is None
                else self._responses.replay(writer, revision)
            )
            if finding:
                if not self._add_if_sure(finding):
                    return finding
                self._store.rewind(revision - 1)
                return None
            if writer is None and revision not in self._gaps.creators:
                return None  # A watch disagrees with the applied request. `compare` reports that.
            if unsure := self._check_reads(revision):
                return unsure
        return None

    def _check_timing(self) -> Iterator[Discrepancy]:
        """Yield violations of real-time order, given the current assignment of the gaps."""
        timeline = self._timeline
        earliest = timeline.earliest(self._gaps.creators)
        yield from timeline.miscompacted(earliest, self._last_revision)
        for number, request in timeline.unanswered.items():
            revision = self._gaps.assigned.get(number)
            if revision or _always_writes(request):  # it may also come after all others
                moment = 2 * revision if revision else 2 * self._last_revision + 1
                if timeline.returned[number] < earliest[moment]:
                    what = "a write was persisted, but no revision can be its own"
                    yield Discrepancy("durable", self._last_revision, what, (number,))

    def _check_reads(self, revision: int) -> Discrepancy | None:
        """Check all operations that observed `revision`. Return a finding that is not sure."""
        timeline = self._timeline
        numbers = timeline.readers.get(revision, [])
        if revision in timeline.unsure:
            numbers = numbers + [
                n for n in timeline.unsure[revision] if n not in self._gaps.assigned
            ]
        for number in numbers:
            self._tick()
            if finding := self._responses.replay(number, revision):
                self._store.rewind(revision)
                if not self._add_if_sure(finding):
                    return finding
        return None

    def _add_if_sure(self, finding: Discrepancy) -> bool:
        is_sure = finding.is_sure
        if is_sure is None:
            is_sure = finding.revision < self._gaps.first_ambiguous
        if is_sure:
            self._findings.add([finding])
        return is_sure


def _always_writes(request: Txn | Revoke) -> bool:
    """Whether a request makes a revision, whatever the store holds."""
    return isinstance(request, Txn) and all(
        {step.put.lease for step in request.branch(failed) if step.type == PUT} == {0}
        for failed in ((False, True) if request.conditions else (False,))
    )
