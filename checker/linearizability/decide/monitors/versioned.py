"""The monitor for versioned registers, whose responses reveal the order of the updates.

Each update creates the next version, so the states form a single chain, as in append_only.py.

1. Consistency. Each version was created by one operation, which wrote the value that was read at
   that version. A compare-and-set on a version creates the next one, even if its response was lost.
2. Gaps. A version without a known writer, up to the highest one observed, was created by an
   indeterminate operation. That operation must be *in time*: called before any operation on this or
   a later version returned. The earliest compare-and-set on the previous version is preferred if it
   is in time, because it can fill no other gap. Otherwise a write is used. Versions with a known
   value go first, in order, and each takes the latest write of that value that is in time. The
   other versions take the remaining writes. (Proof: deadlines rise with the version, so a write
   that is in time for one version is in time for all later ones, and leaving an earlier call unused
   is never worse than leaving a later one.)
3. Real-time order. No operation on a version returned before one on an earlier version was called.
4. Failed compare-and-sets that do not report what they saw. At some point during each, the version
   differed from the expected one. So that version started after the call, or the next one started
   before the return. Ascending the chain, only each version's start time matters, and it is either
   as early as possible or just after one of these calls. Indeterminate operations may extend the
   chain if a failure requires it.

Steps 1 to 3 are exact. Step 4 depends on which indeterminate writes step 2 chose, so if there are
any and step 4 fails, the result is UNDECIDED.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Any

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.linearizability.decide.monitors.append_only import (
    DUPLICATE,
    PHANTOM,
    StateChain,
    check_real_time_order,
)
from weaklink.checker.linearizability.decide.monitors.bad_prefix import (
    UNDECIDED,
    Contradiction,
    PrefixSearch,
    find_shortest_bad_prefix,
    return_ranks,
)
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.models.base import Model
from weaklink.checker.models.register import (
    VersionedRegisterModel,
    get_version,
    is_consistent_result,
    is_pair,
)
from weaklink.harness.history.values import value_key, values_equal

# Kinds of contradiction, in addition to those in append_only.py. Their `value` is a version.
INVALID_RESPONSE = "invalid response"
CONFLICTING_VALUES = "conflicting values"  # ops: each value's source, except the initial one
# ops: the failed compare-and-set and, in a short history, the operations that it contradicts
SPURIOUS_CAS_FAILURE = "spurious version mismatch"

INCONCLUSIVE = Contradiction("inconclusive", ())

MAX_OPS_TO_MINIMIZE = 300  # A spurious failure in a longer history is not minimized.


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Return whether the key is a versioned register whose completed writes report versions."""
    if type(model) is not VersionedRegisterModel:
        return False
    return all(
        get_version(op.result) is not None for op in ops if op.is_certain and op.f == "write"
    )


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """Find the first response at which a versioned register stops being linearizable.

    This is a generator, which yields after each prefix of the history that it checks.

    Returns:
        The event number of that response, or None if the whole history is linearizable. The result
            is UNDECIDED if a failed compare-and-set is unexplained, but writes with an unknown
            outcome might explain it.
    """

    def check_prefix(end: int) -> int | None:
        violation = _check_prefix(model, ops, end)
        if violation is INCONCLUSIVE:
            return UNDECIDED
        return None if violation is None else end

    return find_shortest_bad_prefix(check_prefix, return_ranks(ops))


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> Contradiction | None:
    """Explain why a versioned register's history is not linearizable up to event `end`.

    Returns the contradicting operations, or None if no contradiction is found.

    An operation that returned after `end` is treated as optional. If it is included in a
    linearization, it must have its recorded result.
    """

    def has_spurious_failure(subset: Sequence[Operation]) -> bool:
        violation = _check_prefix(model, subset, end)
        return violation is not None and violation.kind == SPURIOUS_CAS_FAILURE

    if len(ops) > MAX_OPS_TO_MINIMIZE or not has_spurious_failure(ops):
        violation = _check_prefix(model, ops, end)
        return None if violation is INCONCLUSIVE else violation
    needed = minimize_subset([op for op in ops if op.call <= end], has_spurious_failure)
    violation = _check_prefix(model, needed, end)
    assert violation is not None
    others = [op for op in needed if op.op_id != violation.ops[0].op_id]
    return Contradiction(SPURIOUS_CAS_FAILURE, (*violation.ops, *others), violation.value)


def _check_prefix(model: Model, ops: Sequence[Operation], end: int) -> Contradiction | None:
    """Check that a versioned register's history is linearizable up to event `end`.

    Returns:
        None if the history is linearizable, the contradiction if it is not, or INCONCLUSIVE if this
            fast check cannot tell.
    """
    invoked = [op for op in ops if op.call <= end]
    versions = _VersionChain(*model.initial())
    for op in invoked:
        if op.ret > end:
            versions.add_pending(op)
        elif violation := versions.add_completed(op):
            return violation
    chain = versions.chain
    if chain.max_position() - chain.start > len(invoked):
        return Contradiction(PHANTOM, (chain.highest_op(),), chain.max_position())
    return versions.fill_gaps() or check_real_time_order(chain) or versions.check_failed_cas()


class _VersionChain:
    """The operations of a prefix, grouped by version. Versions are the positions of `chain`."""

    def __init__(self, value: Any, version: int) -> None:
        self.chain = StateChain({}, {}, version)
        self._values: dict[int, Any] = {version: value}
        self._value_sources: dict[int, Operation] = {}  # the operation that revealed each value
        # Pending operations that can only have created this version, in call order.
        self._candidates: dict[int, list[Operation]] = {}
        # Indeterminate writes by value, in call order.
        self._pending_writes: dict[Any, list[Operation]] = {}
        # The indeterminate writes that no version needs, latest call first.
        self._unused_writes: list[Operation] = []
        self._failed_cas: dict[int, list[Operation]] = {}  # by expected version
        self._deadlines: dict[int, int] = {}

    def add_completed(self, op: Operation) -> Contradiction | None:
        """Record which register version a completed operation created or saw.

        Returns a contradiction if that is inconsistent with the operations recorded so far.
        """
        chain = self.chain
        version = _op_version(op)
        if version is None:
            if op.f == "refused":
                self._failed_cas.setdefault(op.value[0], []).append(op)
            return None
        if op.f in ("write", "cas"):
            if not is_consistent_result((op.written_value, version), op.result):
                return Contradiction(INVALID_RESPONSE, (op,), version)
            if version <= chain.start:
                return Contradiction(PHANTOM, (op,), version)
            if (writer := chain.writers.setdefault(version, op)) is not op:
                return Contradiction(DUPLICATE, (writer, op), version)
            return self._record_value(version, op.written_value, op)
        if op.f == "refused" and version == op.value[0]:
            return Contradiction(INVALID_RESPONSE, (op,), version)
        if version < chain.start:
            return Contradiction(PHANTOM, (op,), version)
        chain.readers.setdefault(version, []).append(op)
        return self._record_value(version, op.result[0], op) if is_pair(op.result) else None

    def _record_value(self, version: int, value: Any, op: Operation) -> Contradiction | None:
        """Record that `op` saw `value` at `version`, and return any contradiction."""
        if version not in self._values:
            self._values[version] = value
            self._value_sources[version] = op
        elif not values_equal(self._values[version], value):
            source = self._value_sources.get(version)
            return Contradiction(CONFLICTING_VALUES, (source, op) if source else (op,), version)
        return None

    def add_pending(self, op: Operation) -> None:
        """Record a pending write or compare-and-set as a possible creator of a version."""
        if op.f not in ("write", "cas"):
            return
        if (version := _op_version(op)) is None:
            self._pending_writes.setdefault(value_key(op.value), []).append(op)
        elif is_consistent_result((op.written_value, version), op.result):
            self._candidates.setdefault(version, []).append(op)

    def fill_gaps(self) -> Contradiction | None:
        """Find a possible writer for each register version whose writer is unknown.

        The candidates are the writes and compare-and-sets that have no response. A candidate must
        have been called before any operation on that version or a later one returned.

        Returns a contradiction if some version has no candidate, and otherwise None.
        """
        writers = self.chain.writers
        values = self._values
        deadlines = self._deadlines = self.chain.deadlines()
        for version, ops in self._candidates.items():
            for op in ops:
                fits = version not in values or values_equal(values[version], op.written_value)
                if fits and op.call <= deadlines.get(version, -1):
                    writers.setdefault(version, op)

        gaps = sorted(deadlines.keys() - writers.keys())
        for version in (gap for gap in gaps if gap in values):
            writes = self._pending_writes.get(value_key(values[version]), [])
            in_time = bisect_right(writes, deadlines[version], key=lambda op: op.call)
            if not in_time:
                return Contradiction(PHANTOM, (self._value_sources[version],), version)
            writers[version] = writes.pop(in_time - 1)

        self._unused_writes = sorted(
            (op for group in self._pending_writes.values() for op in group), key=lambda op: -op.call
        )
        for version in (gap for gap in gaps if gap not in values):
            if not self._unused_writes or self._unused_writes[-1].call > deadlines[version]:
                readers = self.chain.readers.get(version) or [self.chain.highest_op()]
                return Contradiction(PHANTOM, (readers[0],), version)
            writers[version] = self._unused_writes.pop()
        return None

    def check_failed_cas(self) -> Contradiction | None:
        """Find a compare-and-set that failed although its expected version was current throughout.

        Returns None if every failure can be explained. Call this only after `fill_gaps` and
        `check_real_time_order` have passed.
        """
        chain = self.chain
        top = self.chain.max_position()
        starts = [-1]
        last_call = -1
        version = chain.start
        while self._failed_cas:
            failed_cas = self._failed_cas.get(version, ())
            starts = _prune_starts(starts, failed_cas)
            if version >= top and _end_deadline(starts[-1], failed_cas) == FOREVER:
                break
            if version >= top and not self._extend_chain(version + 1):
                return self._spurious_failure(version, starts[-1])

            readers = chain.readers.get(version, ())
            last_call = max(
                last_call, chain.writers[version + 1].call, *(op.call for op in readers)
            )
            calls = [op.call for op in self._failed_cas.get(version + 1, ())]
            next_starts = set()
            for start in starts:
                earliest = max(start, last_call)
                deadline = min(
                    self._deadlines.get(version + 1, FOREVER), _end_deadline(start, failed_cas)
                )
                next_starts |= {rank for rank in (earliest, *calls) if earliest <= rank < deadline}
            if not next_starts:
                return self._spurious_failure(version, starts[-1])
            starts = sorted(next_starts)
            version += 1
        return None

    def _extend_chain(self, version: int) -> bool:
        """Choose an operation without a response as the writer of the register's `version`.

        The earliest-called write or compare-and-set that can have created the version is chosen.
        Returns whether there was such an operation.
        """
        candidates = [*self._candidates.get(version, ())[:1], *self._unused_writes[-1:]]
        if not candidates:
            return False
        op = self.chain.writers[version] = min(candidates, key=lambda op: op.call)
        if self._unused_writes and op is self._unused_writes[-1]:
            self._unused_writes.pop()
        return True

    def _spurious_failure(self, version: int, start: int) -> Contradiction:
        """Build the contradiction for a compare-and-set that should not have failed.

        The register must have been at `version`, which was created just after event number `start`.
        The reported operation is the first to return among the failures that expected `version` and
        were called after `start`. If there are none, the first of all failures to return is
        reported.

        Returns INCONCLUSIVE instead if any write has an unknown outcome, because that write might
        explain the failure.
        """
        if self._pending_writes:
            return INCONCLUSIVE
        late = [op for op in self._failed_cas.get(version, ()) if op.call > start]
        candidates = late or [op for group in self._failed_cas.values() for op in group]
        return Contradiction(
            SPURIOUS_CAS_FAILURE, (min(candidates, key=lambda op: op.ret),), version
        )


def _op_version(op: Operation) -> int | None:
    """Return the version that an operation created or saw, or None if it is unknown."""
    version: int | None = op.value[0] + 1 if op.f == "cas" else get_version(op.result)
    return version


def _end_deadline(start: int, failed_cas: Sequence[Operation]) -> int:
    """Return the event number by which a register version must have been overwritten.

    The version was created just after event number `start`. `failed_cas` are the failed
    compare-and-sets that expected this version. One that was called after `start` can only have
    failed if the version was overwritten before it returned. The result is the earliest such
    return, or FOREVER if there is none.
    """
    return min((op.ret for op in failed_cas if op.call > start), default=FOREVER)


def _prune_starts(starts: Sequence[int], failed_cas: Sequence[Operation]) -> list[int]:
    """Drop the candidate start times of a register version that are no better than others.

    `starts` holds ascending event numbers at which the version may have been created. `failed_cas`
    are the failed compare-and-sets that expected this version, which limit how long it can have
    lasted. A later start is kept only if it lets the version last longer than every earlier start
    does.
    """
    useful: list[int] = []
    for start in starts:
        if not useful or _end_deadline(start, failed_cas) > _end_deadline(useful[-1], failed_cas):
            useful.append(start)
    return useful
