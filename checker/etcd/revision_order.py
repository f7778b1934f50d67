"""Order etcd operations by revision, and check that order against real time.

Each operation is assigned a *slot*. Slot 2r holds the write that created revision r. Slot 2r + 1
holds all operations that saw revision r and changed nothing; their relative order does not matter.
The response to a compaction has no revision, but the compaction cannot precede the revision that it
names.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from itertools import accumulate

import numpy as np

from weaklink.checker.etcd.violation import EtcdDiscrepancy
from weaklink.harness.importers.etcd_report import (
    COMPACTED_ERROR,
    FUTURE_REVISION_ERROR,
    PUT,
    CompactRequest,
    EtcdOperation,
    EtcdReport,
    EtcdResponse,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    RangeRequest,
    RequestBody,
    TxnRequest,
    TxnResponse,
)

# Sentinel timestamps.
MINUS_INFINITY = -(1 << 63)
INFINITY = (1 << 63) - 1


class RevisionTimeline:
    """The operations of a report, indexed by the revisions that they read or created.

    An operation's id is its index in the report. The constructor reads each operation once, and
    calls `tick` for each, which may raise to enforce the budget.
    """

    def __init__(self, report: EtcdReport, tick: Callable[[], None]) -> None:
        count = len(report.operations)
        self._report = report
        # This many requests cannot reach this revision. Higher revisions are clamped to it.
        self.revision_limit = count + 2
        # By operation.
        self.call_time = array("q")
        self.return_time = array("q")
        self.slot = array("q")  # By operation; 0 if it has no slot.
        self.writer_of: dict[int, int] = {}  # The answered transaction that created a revision.
        # By revision: the operations that returned it, and may or may not have created it.
        self.possible_writers: dict[int, list[int]] = defaultdict(list)
        self.readers: dict[int, list[int]] = defaultdict(list)  # By the revision read.
        self.unanswered: dict[int, TxnRequest | LeaseRevokeRequest] = {}
        self.grants: dict[int, list[int]] = defaultdict(list)  # By lease.
        self.revokes: dict[int, list[int]] = defaultdict(list)
        # The highest revision, and the op that shows it.
        self.newest: tuple[int, int | None] = (0, None)
        self.first_duplicate = INFINITY  # The first revision that two writes share.
        self.response_count = 0
        self.discrepancies: list[EtcdDiscrepancy] = []
        # The next three lists hold `(revision, op_id)`. For a "compacted" error, the revision is
        # the lowest compaction that would justify it.
        self._historical_reads: list[tuple[int, int]] = []
        self._compactions: list[tuple[int, int]] = []
        self._compacted_errors: list[tuple[int, int]] = []
        self._future_errors: dict[int, int] = {}  # By op: the revision rejected as a future one.
        for op_id in range(count):
            tick()
            self._add_op(op_id, report.read_operation(op_id))
        # The latest call time in each slot.
        self._last_call_by_slot = np.full(2 * self.revision_limit + 3, MINUS_INFINITY)
        np.maximum.at(self._last_call_by_slot, self.slot, self.call_time)
        self._last_call_by_slot[0] = MINUS_INFINITY
        first_return = np.full(2 * self.revision_limit + 3, INFINITY)
        np.minimum.at(first_return, self.slot, self.return_time)
        for revision, op_id in self._compactions:
            slot = self._read_slot(revision)
            first_return[slot] = min(first_return[slot], self.return_time[op_id])
        # The time by which each slot was over: the first return in that slot or a later one.
        self.deadline = array("q", np.minimum.accumulate(first_return[::-1])[::-1].tobytes())

    @property
    def max_compaction(self) -> int:
        """The highest revision that may have been compacted, or 0 if there is none."""
        return max(self._compactions, default=(0, 0))[0]

    def check_real_time_order(self) -> list[EtcdDiscrepancy]:
        """Find the etcd operations whose revisions contradict real-time order.

        An operation is stale if it was called after another operation had returned a later state of
        the store. The result has one entry per stale operation, so that the caller can count them.
        All entries describe the first stale operation.
        """
        late = [
            (slot, self.call_time[op_id], op_id)
            for op_id, slot in enumerate(self.slot)
            if slot and self.call_time[op_id] > self.deadline[slot + 1]
        ]
        return [self._explain_stale_response(min(late)[2])] * len(late) if late else []

    def earliest_times(self, creators: Mapping[int, int]) -> array[int]:
        """Return the earliest possible time of each write and read in etcd's revision order.

        The result is indexed by slot. Slot 2r is the write of revision r, and slot 2r + 1 holds the
        reads at revision r. A slot cannot be reached until all operations in it and in earlier
        slots have been called.

        Args:
            creators: Maps a revision to the unanswered operation that is assumed to have created
                that revision.
        """
        latest = self._last_call_by_slot.copy()
        for revision, op_id in creators.items():
            latest[2 * revision] = self.call_time[op_id]
        return array("q", np.maximum.accumulate(latest).tobytes())

    def resolve_compactions(self, watched_revision: int) -> list[EtcdDiscrepancy]:
        """Return the violations in etcd's compactions, whichever unanswered writes took effect.

        This may also raise `self.newest`, the highest revision that the store is known to have
        reached. That happens if a "compacted" error can only be explained by an unanswered
        compaction of a higher revision.

        Args:
            watched_revision: The highest revision that a watch saw.
        """
        earliest = self.earliest_times({})
        max_observed = max(self.newest[0], watched_revision)
        discrepancies = list(self.check_compactions(earliest, max_observed))
        unobserved = sorted(
            (revision, op_id)
            for revision, op_id in self._compactions
            if max_observed < revision <= self.revision_limit
        )

        def explains_all(compaction: tuple[int, int]) -> bool:
            revision, _ = compaction
            return not any(self.check_compactions(earliest, revision))

        if not (discrepancies and unobserved and explains_all(unobserved[-1])):
            return discrepancies
        self.newest = unobserved[bisect_left(unobserved, True, key=explains_all)]
        return []

    def check_compactions(
        self, earliest: array[int], max_revision: int
    ) -> Iterator[EtcdDiscrepancy]:
        """Yield each contradiction between etcd's compactions and the other responses.

        Examples are a revision that was compacted twice, and a successful read of a compacted
        revision.

        Each compaction is assumed to happen as early as possible. It must follow the revision that
        it names, all lower compactions, and all successful reads of lower revisions.

        Args:
            earliest: The result of `earliest_times`.
            max_revision: The highest revision that the store is assumed to have reached.
        """
        acknowledged = {
            revision for revision, op_id in self._compactions if self.return_time[op_id] < INFINITY
        }
        possible = [(-1, MINUS_INFINITY)]  # `(revision, time)` of each possible compaction.
        latest = MINUS_INFINITY
        latest_op = -1
        previous_revision = previous_op = -1  # The last acknowledged compaction.
        compactions = [(revision, False, op_id) for revision, op_id in self._compactions]
        reads = [(revision, True, op_id) for revision, op_id in self._historical_reads]
        for revision, is_read, op_id in sorted(compactions + reads):
            slot = self.slot[op_id] if is_read else self._read_slot(revision)
            time = max(self.call_time[op_id], earliest[slot - 1])
            if not is_read and self.return_time[op_id] == INFINITY:
                if revision not in acknowledged and revision <= max_revision:
                    possible.append((revision, max(time, latest)))
                continue
            if not is_read:
                if revision == previous_revision:
                    message = f"revision {revision} was compacted twice"
                    yield EtcdDiscrepancy("compaction", revision, message, (op_id, previous_op))
                elif latest > self.return_time[op_id]:
                    message = (
                        f"after the store had been compacted up to revision {revision}, a request "
                        "still read or compacted an older revision"
                    )
                    yield EtcdDiscrepancy("compaction", revision, message, (latest_op, op_id))
                elif time > self.return_time[op_id]:
                    message = f"revision {revision} was compacted before the store had reached it"
                    yield EtcdDiscrepancy("compaction", revision, message, (op_id,))
                possible.append((revision, max(time, latest)))
                previous_revision = revision
                previous_op = op_id
            if time > latest:
                latest = time
                latest_op = op_id

        possible.sort()
        # `soonest[i]` is the earliest time in `possible[i:]`.
        soonest = list(accumulate((time for _, time in reversed(possible)), min, initial=INFINITY))
        soonest.reverse()
        for revision, op_id in self._compacted_errors:
            if soonest[bisect_left(possible, (revision, MINUS_INFINITY))] > self.return_time[op_id]:
                message = (
                    'a request was rejected with a "compacted" error before any client had '
                    f"compacted revision {revision}"
                )
                yield EtcdDiscrepancy("compaction", revision, message, (op_id,))

    def _add_op(self, op_id: int, op: EtcdOperation) -> None:
        """Record an operation's call and return times, and index it by request type and outcome."""
        request = op.input.request
        output = op.output
        # The request took effect, but its response was lost.
        is_response_lost = output.persisted or output.partial_response
        revision = output.persisted_revision or output.revision
        rejection = output.rejection
        error = output.error and not rejection
        is_indeterminate = error and not (is_response_lost and revision > 0)
        self.call_time.append(op.call)
        self.return_time.append(INFINITY if error or op.returned < op.call else op.returned)
        self.slot.append(0)
        if request is None:
            return
        if not is_indeterminate:
            self.response_count += 1
        if rejection:
            if isinstance(request, (RangeRequest, CompactRequest)):
                self._add_rejected(op_id, request, rejection)
            return
        if type(request) is CompactRequest:
            self._add_compaction(op_id, request, is_response_lost)
            return
        if type(request) is LeaseGrantRequest:
            self.grants[request.lease].append(op_id)
        elif type(request) is LeaseRevokeRequest:
            self.revokes[request.lease].append(op_id)
        if not is_indeterminate and revision > 0:
            self._add_answered(op_id, request, None if is_response_lost else output, revision)
        elif not (is_indeterminate or is_response_lost) and isinstance(
            request, (RangeRequest, TxnRequest)
        ):
            self._add_discrepancy(0, "a response has no revision", op_id)
        elif isinstance(request, (TxnRequest, LeaseRevokeRequest)):
            self.unanswered[op_id] = request

    def _add_compaction(self, op_id: int, request: CompactRequest, is_response_lost: bool) -> None:
        if is_response_lost:  # It may have been rejected.
            self.return_time[op_id] = INFINITY
        self._compactions.append((request.revision, op_id))
        newest_revision, _ = self.newest
        if self.return_time[op_id] < INFINITY and request.revision > newest_revision:
            self.newest = request.revision, op_id

    def _add_rejected(self, op_id: int, request: RangeRequest | CompactRequest, error: str) -> None:
        """Index a read or compaction that etcd rejected for a compacted or future revision."""
        if COMPACTED_ERROR in error:
            min_compaction = request.revision
            if isinstance(request, RangeRequest):  # The revision of a compaction stays readable.
                min_compaction += 1
            self._compacted_errors.append((min_compaction, op_id))
        elif FUTURE_REVISION_ERROR in error:
            # The request belongs in the slot before that revision, or in any earlier one.
            self._future_errors[op_id] = request.revision
            self.slot[op_id] = self._read_slot(request.revision - 1)
            self.return_time[op_id] = INFINITY
            if request.revision <= 1:
                self._add_discrepancy(
                    1, f"revision {request.revision} was rejected as a future revision", op_id
                )

    def _add_answered(
        self, op_id: int, request: RequestBody, output: EtcdResponse | None, revision: int
    ) -> None:
        """Index an operation by `revision`, the store's revision according to its response.

        `output` is the full response, or None if everything but the revision was lost.
        """
        if revision > self.newest[0]:
            self.newest = revision, op_id
        self.slot[op_id] = self._read_slot(revision)
        if type(request) is TxnRequest and output:
            if not (output.txn and _txn_has_written(request, output.txn)):
                self.readers[revision].append(op_id)
                return
            if revision < self.revision_limit:
                self.slot[op_id] -= 1
            if revision == 1:
                self._add_discrepancy(1, "a write did not increase the store's revision", op_id)
            elif (other := self.writer_of.setdefault(revision, op_id)) != op_id:
                self.first_duplicate = min(self.first_duplicate, revision)
                both = sorted((op_id, other), key=self.call_time.__getitem__, reverse=True)
                self._add_discrepancy(revision, f"two writes got revision {revision}", *both)
        elif type(request) is RangeRequest:
            if request.revision > revision:
                message = (
                    f"revision {request.revision} was read while the store had only reached "
                    f"revision {revision}"
                )
                self._add_discrepancy(revision, message, op_id)
            elif output and request.revision > 0:
                self.readers[request.revision].append(op_id)
                self._historical_reads.append((request.revision, op_id))
            elif output:
                self.readers[revision].append(op_id)
        elif type(request) is not LeaseGrantRequest:
            self.possible_writers[revision].append(op_id)

    def _add_discrepancy(self, revision: int, message: str, *op_ids: int) -> None:
        self.discrepancies.append(EtcdDiscrepancy("revision", revision, message, op_ids))

    def _read_slot(self, revision: int) -> int:
        """Return the position of the reads at `revision` in the order of all etcd operations.

        The write of revision r has position 2r, and the reads at r have position 2r + 1. `revision`
        is first clamped to the range from 1 to `self.revision_limit`.
        """
        return 2 * max(1, min(revision, self.revision_limit)) + 1

    def _find_op_returned_at(self, time: int, after_slot: int) -> int:
        """Return the ID of an operation that returned at `time` and follows `after_slot`."""
        later = [n for revision, n in self._compactions if self._read_slot(revision) > after_slot]
        later += [n for n, slot in enumerate(self.slot) if slot > after_slot]
        return next(n for n in later if self.return_time[n] == time)

    def _explain_stale_response(self, op_id: int) -> EtcdDiscrepancy:
        """Describe a stale response, citing an operation that had already seen a later revision."""
        slot = self.slot[op_id]
        revision = slot // 2
        other = self._find_op_returned_at(self.deadline[slot + 1], slot)
        op = self._report.read_operation(op_id)
        earlier_op = self._report.read_operation(other)
        compact = earlier_op.input.compact
        earlier_output = earlier_op.output
        earlier_revision = (
            compact.revision
            if compact
            else earlier_output.persisted_revision or earlier_output.revision
        )
        is_write = slot % 2 == 0
        min_revision = earlier_revision + 1 if is_write else earlier_revision
        actual = f"revision {revision}"
        if op_id in self._future_errors:
            actual = f"the rejection of {self._future_errors[op_id]} as a future revision"
        return EtcdDiscrepancy(
            "linearizable",
            revision,
            "a request got an outdated response, though it was sent after another request had "
            f"been answered at revision {earlier_revision}",
            (op_id, other),
            key=op.input.range.start if op.input.range else None,
            expected=f"revision {min_revision} or later",
            actual=actual,
        )


def _txn_has_written(txn: TxnRequest, response: TxnResponse) -> bool:
    """Return whether the response shows that the transaction changed the store."""
    has_put = any(step.type == PUT for step in txn.branch(response.failure))
    return has_put or any(result.deleted for result in response.results or ())
