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

import numpy as np

from weaklink.checker.etcd.violation import Discrepancy
from weaklink.harness.history.formats.etcd import (
    COMPACTED,
    FUTURE,
    PUT,
    Compact,
    Done,
    Grant,
    Operation,
    Output,
    Range,
    Report,
    Request,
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
        self.forked = NEVER  # the first revision that two writes got
        self.answers = 0
        self.findings: list[Discrepancy] = []
        self._served: list[tuple[int, int]] = []  # reads at a revision: it, and their number
        self._compactions: list[tuple[int, int]] = []
        self._refused: list[tuple[int, int]] = []  # the compaction that they need at least
        self._future: dict[int, int] = {}  # refused as too early, by number: the revision
        for number in range(count):
            tick()
            self._add(number, report.operation(number))
        self._latest = np.full(2 * self.most + 3, EVER)  # the last call of each moment
        np.maximum.at(self._latest, self.moment, self.call)
        self._latest[0] = EVER
        first = np.full(2 * self.most + 3, NEVER)
        np.minimum.at(first, self.moment, self.returned)
        for revision, number in self._compactions:
            moment = self._found(revision)
            first[moment] = min(first[moment], self.returned[number])
        # By when each moment was over: the first return of an operation there or later.
        self.deadline = array("q", np.minimum.accumulate(first[::-1])[::-1].tobytes())

    def out_of_order(self) -> list[Discrepancy]:
        """The first operation that was called after one of a later moment had returned, as often as
        there are such operations."""
        late = [
            (moment, self.call[number], number)
            for number, moment in enumerate(self.moment)
            if moment and self.call[number] > self.deadline[moment + 1]
        ]
        return [self._too_old(min(late)[2])] * len(late) if late else []

    def earliest(self, makers: Mapping[int, int]) -> array[int]:
        """For each moment, the last call of an operation there or earlier. `makers` are the
        operations that are taken to have made revisions, by revision."""
        latest = self._latest.copy()
        for revision, number in makers.items():
            latest[2 * revision] = self.call[number]
        return array("q", np.maximum.accumulate(latest).tobytes())

    def reach(self, watched: int) -> list[Discrepancy]:
        """What is wrong with compactions, whoever made the revisions. A refusal may need an
        unanswered compaction of a revision that nobody saw, nor `watched`: that becomes the
        `newest`."""
        earliest, seen = self.earliest({}), max(self.newest[0], watched)
        wrong = [*self.miscompacted(earliest, seen)]
        beyond = sorted(one for one in self._compactions if seen < one[0] <= self.most)
        if not (wrong and beyond) or any(self.miscompacted(earliest, beyond[-1][0])):
            return wrong
        enough = bisect_left(
            beyond, True, key=lambda at: not any(self.miscompacted(earliest, at[0]))
        )
        self.newest = beyond[enough]
        return []

    def miscompacted(self, earliest: array[int], reached: int) -> Iterator[Discrepancy]:
        """What is wrong with compactions, if the store did not go beyond revision `reached`.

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
                    yield Discrepancy("compaction", revision, what, (number, previous[1]))
                elif latest > self.returned[number]:
                    what = f"an older revision was served or compacted after compaction {revision}"
                    yield Discrepancy("compaction", revision, what, (by, number))
                elif time > self.returned[number]:
                    what = f"revision {revision} was compacted before the store had reached it"
                    yield Discrepancy("compaction", revision, what, (number,))
                happened.append((revision, max(time, latest)))
                previous = revision, number
            if time > latest:
                latest, by = time, number
        happened.sort()
        soonest = [*accumulate((time for _, time in reversed(happened)), min, initial=NEVER)][::-1]
        for revision, number in self._refused:
            if soonest[bisect_left(happened, (revision, EVER))] > self.returned[number]:
                what = f"a request was refused before anybody had compacted revision {revision}"
                yield Discrepancy("compaction", revision, what, (number,))

    def _add(self, number: int, op: Operation) -> None:
        request, out = op.input.request, op.output
        is_lost = out.persisted or out.partial_response  # its answer; the request took effect
        revision = out.persisted_revision or out.revision
        is_unknown = out.error and not (is_lost and revision > 0)
        self.call.append(op.call)
        self.returned.append(NEVER if out.error or op.returned < op.call else op.returned)
        self.moment.append(0)
        if request is None:
            return
        self.answers += not is_unknown
        if out.client_error:
            if isinstance(request, (Range, Compact)):
                self._add_refused(number, request, out.client_error)
            return
        if type(request) is Compact:
            if is_lost:  # it may have been refused
                self.returned[number] = NEVER
            self._compactions.append((request.revision, number))
            if self.returned[number] < NEVER and request.revision > self.newest[0]:
                self.newest = request.revision, number
            return
        if type(request) is Grant:
            self.grants[request.lease].append(number)
        elif type(request) is Revoke:
            self.revokes[request.lease].append(number)
        if not is_unknown and revision > 0:
            self._add_answered(number, request, None if is_lost else out, revision)
        elif not (is_unknown or is_lost) and isinstance(request, (Range, Txn)):
            self._wrong(0, "an answer has no revision", number)
        elif isinstance(request, (Txn, Revoke)):
            self.unanswered[number] = request

    def _add_refused(self, number: int, request: Range | Compact, error: str) -> None:
        if COMPACTED in error:
            self._refused.append((request.revision + isinstance(request, Range), number))
        elif FUTURE in error:  # at the moment before that revision, or at any earlier one
            self._future[number] = request.revision
            self.moment[number], self.returned[number] = self._found(request.revision - 1), NEVER
            if request.revision <= 1:
                self._wrong(1, f"revision {request.revision} was refused as a future one", number)

    def _add_answered(
        self, number: int, request: Request, out: Output | None, revision: int
    ) -> None:
        """An operation whose revision is known; `out` is None where the rest of its answer is
        lost."""
        if revision > self.newest[0]:
            self.newest = revision, number
        self.moment[number] = self._found(revision)
        if type(request) is Txn and out:
            if not (out.txn and _has_written(request, out.txn)):
                self.readers[revision].append(number)
                return
            self.moment[number] -= revision < self.most
            if revision == 1:
                self._wrong(1, "a write did not raise the revision", number)
            elif (other := self.writer.setdefault(revision, number)) != number:
                self.forked = min(self.forked, revision)
                both = sorted((number, other), key=self.call.__getitem__, reverse=True)
                self._wrong(revision, f"two writes got revision {revision}", *both)
        elif type(request) is Range:
            if request.revision > revision:
                what = f"revision {request.revision} was read while the store was at {revision}"
                self._wrong(revision, what, number)
            elif out and request.revision > 0:
                self.readers[request.revision].append(number)
                self._served.append((request.revision, number))
            elif out:
                self.readers[revision].append(number)
        elif type(request) is not Grant:
            self.unsure[revision].append(number)

    def _wrong(self, revision: int, what: str, *numbers: int) -> None:
        self.findings.append(Discrepancy("revision", revision, what, numbers))

    def _found(self, revision: int) -> int:
        """The moment of operations that found this revision."""
        return 2 * max(1, min(revision, self.most)) + 1

    def _returned_at(self, time: int, after: int) -> int:
        """An operation that returned at this time, and shows a later moment than `after`."""
        later = [n for revision, n in self._compactions if self._found(revision) > after]
        later += [n for n, moment in enumerate(self.moment) if moment > after]
        return next(n for n in later if self.returned[n] == time)

    def _too_old(self, number: int) -> Discrepancy:
        moment = self.moment[number]
        revision, other = moment // 2, self._returned_at(self.deadline[moment + 1], moment)
        op, before = self._report.operation(number), self._report.operation(other)
        compact, out = before.input.compact, before.output
        known = compact.revision if compact else out.persisted_revision or out.revision
        needed = known + (moment % 2 == 0)
        got = f"revision {revision}"
        if number in self._future:
            got = f"the refusal of {self._future[number]} as a future revision"
        return Discrepancy(
            "linearizable",
            revision,
            f"a request was sent after another had been answered at revision {known}",
            (number, other),
            key=op.input.range.start if op.input.range else None,
            expected=f"revision {needed} or later",
            got=got,
        )


def _has_written(txn: Txn, done: Done) -> bool:
    """Whether a transaction changed something, by its own answer."""
    has_put = any(step.type == PUT for step in txn.branch(done.failure))
    return has_put or any(result.deleted for result in done.results or ())
