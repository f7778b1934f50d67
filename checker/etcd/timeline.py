"""Where each operation belongs among the revisions, and whether real time allows that.

Moment 2r is that of the write which made revision r. Moment 2r + 1 is that of all operations which
found revision r and changed nothing; their order does not matter. A compaction has no revision in
its answer, but it cannot have happened before the revision that it names.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from itertools import accumulate

from weaklink.checker.etcd.finding import Finding
from weaklink.harness.readers.etcd import (
    COMPACTED,
    FUTURE,
    PUT,
    Compact,
    Grant,
    Operation,
    Range,
    Report,
    Revoke,
    Txn,
)

EVER, NEVER = -(1 << 63), (1 << 63) - 1  # times before and after all others


class Timeline:
    """The operations of a report, by number, sorted by what they say of the revisions. Making it
    reads all of them once; `tick` is called for each, and may raise."""

    def __init__(self, report: Report, tick: Callable[[], None]) -> None:
        count = len(report.operations)
        self._report = report
        self.most = count + 2  # a revision that so few requests cannot reach: higher ones are cut
        self.call, self.returned = array("q"), array("q")  # of each operation
        self.moment = array("q")  # of each operation; 0 where it has none
        self.writer: dict[int, int] = {}  # by revision: the answered transaction that made it
        self.unsure: dict[int, list[int]] = defaultdict(list)  # may have made their revision
        self.readers: dict[int, list[int]] = defaultdict(list)  # by the revision that they read
        self.unanswered: dict[int, Txn | Revoke] = {}
        self.grants: dict[int, list[int]] = defaultdict(list)  # by lease
        self.revokes: dict[int, list[int]] = defaultdict(list)
        self.newest: tuple[int, int | None] = (0, None)  # revision, and who says so
        self.answers = 0
        self.findings: list[Finding] = []
        self._served: list[tuple[int, int]] = []  # reads at a revision: it, and their number
        self._compactions: list[tuple[int, int]] = []
        self._refused: list[tuple[int, int]] = []  # the compaction that they need at least
        self._future: dict[int, int] = {}  # refused as too early, by number: the revision
        for number in range(count):
            tick()
            self._add(number, report.operation(number))
        self._latest = array("q", [EVER]) * (2 * self.most + 2)  # the last call of each moment
        first = array("q", [NEVER]) * (2 * self.most + 3)
        for number, moment in enumerate(self.moment):
            if moment:
                self._latest[moment] = max(self._latest[moment], self.call[number])
                if number not in self._future:
                    first[moment] = min(first[moment], self.returned[number])
        for revision, number in self._compactions:
            moment = self._found(revision)
            first[moment] = min(first[moment], self.returned[number])
        # By when each moment was over: the first return of an operation there or later.
        self.deadline = array("q", accumulate(reversed(first), min))[::-1]

    def out_of_order(self) -> Iterator[Finding]:
        """Operations that were called after one of a later moment had returned."""
        first = True
        for number, moment in enumerate(self.moment):
            if moment and self.call[number] > (deadline := self.deadline[moment + 1]):
                yield self._too_old(number, self._returned_at(deadline, moment) if first else None)
                first = False

    def earliest(self, makers: Mapping[int, int]) -> array[int]:
        """For each moment, the last call of an operation there or earlier. `makers` are the
        operations that are taken to have made revisions, by revision."""
        latest = self._latest[:]
        for revision, number in makers.items():
            latest[2 * revision] = self.call[number]
        return array("q", accumulate(latest, max))

    def miscompacted(self, earliest: array[int], reached: int) -> Iterator[Finding]:
        """What is wrong with compactions, if the store cannot have gone beyond revision `reached`.

        Each is taken to happen as early as it can: after its own revision, after lower compactions,
        and after all reads that were served below it."""
        sure = {revision for revision, number in self._compactions if self.returned[number] < NEVER}
        happened = [(-1, EVER)]  # revision and time, of those that may have
        latest, by, previous = EVER, -1, (-1, -1)
        compactions = [(revision, False, number) for revision, number in self._compactions]
        reads = [(revision, True, number) for revision, number in self._served]
        for revision, is_read, number in sorted(compactions + reads):
            moment = self.moment[number] if is_read else self._found(revision)
            time = max(self.call[number], earliest[moment - 1])
            if not is_read and self.returned[number] == NEVER:
                if revision not in sure and revision <= reached:
                    happened.append((revision, max(time, latest)))
                continue
            if not is_read:
                if revision == previous[0]:
                    what = f"revision {revision} was compacted twice"
                    yield Finding("compaction", revision, what, (number, previous[1]))
                elif latest > self.returned[number]:
                    what = f"an older revision was served or compacted after compaction {revision}"
                    yield Finding("compaction", revision, what, (by, number))
                elif time > self.returned[number]:
                    what = f"revision {revision} was compacted before the store had reached it"
                    yield Finding("compaction", revision, what, (number,))
                happened.append((revision, max(time, latest)))
                previous = revision, number
            if time > latest:
                latest, by = time, number
        happened.sort()
        soonest = [*accumulate((time for _, time in reversed(happened)), min, initial=NEVER)][::-1]
        for revision, number in self._refused:
            if soonest[bisect_left(happened, (revision, EVER))] > self.returned[number]:
                what = f"a request was refused before anybody had compacted revision {revision}"
                yield Finding("compaction", revision, what, (number,))

    def _add(self, number: int, op: Operation) -> None:
        request, out = op.input.request, op.output
        is_lost = out.persisted or out.partial_response  # its answer; the request took effect
        revision = out.persisted_revision or out.revision
        is_unsure = bool(out.error) and not (is_lost and revision > 0)
        has_end = not out.error and op.returned >= op.call
        self.call.append(op.call)
        self.returned.append(op.returned if has_end else NEVER)
        self.moment.append(0)
        self.answers += not (is_unsure or request is None)
        if out.client_error:
            if isinstance(request, Range | Compact):
                self._add_refused(number, request, out.client_error)
        elif isinstance(request, Compact):
            if is_lost:  # it may have been refused
                self.returned[number] = NEVER
            self._compactions.append((request.revision, number))
            if self.returned[number] < NEVER and request.revision > self.newest[0]:
                self.newest = request.revision, number
        elif request is not None:
            if isinstance(request, Grant | Revoke):
                leases = self.grants if isinstance(request, Grant) else self.revokes
                leases[request.lease].append(number)
            if not is_unsure and revision > 0:
                self._add_answered(number, op, revision, is_lost)
            elif not (is_unsure or is_lost) and isinstance(request, Range | Txn):
                self.findings.append(Finding("revision", 0, "an answer has no revision", (number,)))
            elif isinstance(request, Txn | Revoke):
                self.unanswered[number] = request

    def _add_refused(self, number: int, request: Range | Compact, error: str) -> None:
        if COMPACTED in error:
            self._refused.append((request.revision + isinstance(request, Range), number))
        elif FUTURE in error:
            self._future[number] = request.revision
            self.moment[number] = self._found(request.revision - 1)
            if request.revision <= 1:
                what = f"revision {request.revision} was refused as a future revision"
                self.findings.append(Finding("revision", 1, what, (number,)))

    def _add_answered(self, number: int, op: Operation, revision: int, is_lost: bool) -> None:
        request, done = op.input.request, op.output.txn
        if revision > self.newest[0]:
            self.newest = revision, number
        self.moment[number] = self._found(revision)
        if isinstance(request, Range):
            if request.revision > revision:
                what = f"revision {request.revision} was read while the store was at {revision}"
                self.findings.append(Finding("revision", revision, what, (number,)))
            elif not is_lost:
                self.readers[request.revision if request.revision > 0 else revision].append(number)
                if request.revision > 0:
                    self._served.append((request.revision, number))
        elif isinstance(request, Revoke) or (is_lost and isinstance(request, Txn)):
            self.unsure[revision].append(number)
        elif isinstance(request, Txn):
            is_write = done is not None and (
                any([step.type == PUT for step in request.branch(done.failure)])
                or any([result.deleted for result in done.results or ()])
            )
            if not is_write:
                self.readers[revision].append(number)
            elif revision == 1:
                what = "a write did not raise the revision"
                self.findings.append(Finding("revision", 1, what, (number,)))
            elif (other := self.writer.setdefault(revision, number)) != number:
                what = f"two writes got revision {revision}"
                both = sorted((number, other), key=self.call.__getitem__, reverse=True)
                self.findings.append(Finding("revision", revision, what, tuple(both)))
            self.moment[number] -= is_write and revision < self.most

    def _found(self, revision: int) -> int:
        """The moment of operations that found this revision."""
        return 2 * max(1, min(revision, self.most)) + 1

    def _returned_at(self, time: int, after: int) -> int:
        """An operation that returned at this time, and shows a later moment than `after`."""
        later = [n for revision, n in self._compactions if self._found(revision) > after]
        later += [n for n, moment in enumerate(self.moment) if moment > after]
        return next(n for n in later if self.returned[n] == time and n not in self._future)

    def _too_old(self, number: int, other: int | None) -> Finding:
        """Only the first such finding is shown, so only that one needs the `other` operation."""
        revision = self.moment[number] // 2
        if other is None:
            return Finding("linearizable", revision, "")
        op, before = self._report.operation(number), self._report.operation(other)
        compact, out = before.input.compact, before.output
        known = compact.revision if compact else out.persisted_revision or out.revision
        needed = known + (self.moment[number] % 2 == 0)
        got = f"revision {revision}"
        if number in self._future:
            got = f"the refusal of {self._future[number]} as a future revision"
        return Finding(
            "linearizable",
            revision,
            f"a request was sent after another had been answered at revision {known}",
            (number, other),
            key=op.input.range.start if op.input.range else None,
            expected=f"revision {needed} or later",
            got=got,
        )
