"""Versioned registers: the answers say which change came when, so there is no search.

Each change makes the next version, so there is one chain of states, as in
checker/linearizability/monitors/append_only.py.

1 Told     each version was made by one operation, which wrote what was read in it. A compare-and-
           set of a version makes the next one, also where its answer was lost.
2 Filled   a version up to the highest that was seen, of which no answer tells, was made by
           something without an answer, called before all that saw this version or a later one
           returned. By a compare-and-set of the version before, if there is one in time, which can
           do nothing else: by that called first. Else by a write. Versions of which the value is
           known come first, in order: each takes, of the writes of its value that are in time, the
           last one called. The others take what is left. (Proof: the bounds rise with the versions,
           so whatever is in time for one is so for the later ones; and to leave an earlier call
           instead of a later one is never worse for the versions to come.)
3 Ordered  nothing of one version returned before something of an earlier one was called.
4 Refused  compare-and-sets that were refused and do not say what they saw: at one moment of each
           the version was another. So the version began after the call, or the next one before the
           return. Going up, all that matters of a version is when it began; as early as it can, or
           just after one of these calls. After the highest version there may be more, of operations
           without an answer, where a refusal needs them.

1 to 3 are exact. In 4 writes without an answer could have been chosen otherwise: where there are
some and no beginnings are found, this is UNDECIDED.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Any

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.linearizability.monitors.append_only import (
    DUPLICATE,
    PHANTOM,
    StateChain,
    check_real_time_order,
)
from weaklink.checker.linearizability.monitors.bad_prefix import (
    UNDECIDED,
    Contradiction,
    PrefixSearch,
    find_shortest_bad_prefix,
    return_ranks,
)
from weaklink.checker.models.base import Model, strict_equal, strict_key
from weaklink.checker.models.register import (
    VersionedRegisterModel,
    get_version,
    is_consistent_result,
    is_pair,
)

# Kinds, beside those of append_only.py. The value of a contradiction is a version.
INVALID_RESPONSE = "an answer that its operation cannot give"
CONFLICTING_VALUES = "two values of one version"  # who told each; nobody tells the initial value
# the refusal; in a short history also why
SPURIOUS_CAS_FAILURE = "refused though the version was right"

INCONCLUSIVE = Contradiction("unsure", ())

MAX_OPS_TO_MINIMIZE = 300  # tasks among which those are looked for that a refusal contradicts


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Whether these tasks are of a versioned register of which every answered write tells the
    version that it made."""
    if type(model) is not VersionedRegisterModel:
        return False
    return all(
        get_version(op.result) is not None for op in ops if op.is_certain and op.f == "write"
    )


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """The rank of the return that ends the shortest prefix with a violation, or None; UNDECIDED:
    see the module. Yields after every look at a prefix."""

    def check_prefix(end: int) -> int | None:
        violation = _check_prefix(model, ops, end)
        return UNDECIDED if violation is INCONCLUSIVE else None if violation is None else end

    return find_shortest_bad_prefix(check_prefix, return_ranks(ops))


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> Contradiction | None:
    """Why the prefix up to rank `end` has no order, or None. What returned later may not have
    happened, and if it did, then with the same answer."""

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
    """Why the prefix up to rank `end` has no order, None where it has one, or UNSURE."""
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
    """The operations of a prefix by the versions that they made or saw: the places of `chain`."""

    def __init__(self, value: Any, version: int) -> None:
        self.chain = StateChain({}, {}, version)
        self._values: dict[int, Any] = {version: value}
        self._value_sources: dict[int, Operation] = {}  # who told the value of a version
        # what can have made only this version, by call
        self._candidates: dict[int, list[Operation]] = {}
        # writes without an answer by value, by call
        self._pending_writes: dict[Any, list[Operation]] = {}
        # those of them that no version needs, the last call first
        self._unused_writes: list[Operation] = []
        self._failed_cas: dict[int, list[Operation]] = {}  # by the version that was not there
        self._deadlines: dict[int, int] = {}

    def add_completed(self, op: Operation) -> Contradiction | None:
        """Part 1: sort in an operation that was answered."""
        chain, version = self.chain, _op_version(op)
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
        """An operation says that a version has this value."""
        if version not in self._values:
            self._values[version], self._value_sources[version] = value, op
        elif not strict_equal(self._values[version], value):
            source = self._value_sources.get(version)
            return Contradiction(CONFLICTING_VALUES, (source, op) if source else (op,), version)
        return None

    def add_pending(self, op: Operation) -> None:
        """Sort in an operation that may not have happened."""
        if op.f not in ("write", "cas"):
            return
        if (version := _op_version(op)) is None:
            self._pending_writes.setdefault(strict_key(op.value), []).append(op)
        elif is_consistent_result((op.written_value, version), op.result):
            self._candidates.setdefault(version, []).append(op)

    def fill_gaps(self) -> Contradiction | None:
        """Part 2: find who made the versions of which no answer tells."""
        writers, values = self.chain.writers, self._values
        deadlines = self._deadlines = self.chain.deadlines()
        for version, ops in self._candidates.items():
            for op in ops:
                fits = version not in values or strict_equal(values[version], op.written_value)
                if fits and op.call <= deadlines.get(version, -1):
                    writers.setdefault(version, op)
        gaps = sorted(deadlines.keys() - writers.keys())
        for version in (gap for gap in gaps if gap in values):
            writes = self._pending_writes.get(strict_key(values[version]), [])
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
        """Part 4: a refusal that says nothing but that the version differed, where it did not; None
        if all can be placed. `fill` must have been done, and the order be right."""
        chain, top = self.chain, self.chain.max_position()
        starts, last_call, version = [-1], -1, chain.start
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
            starts, version = sorted(next_starts), version + 1
        return None

    def _extend_chain(self, version: int) -> bool:
        """Let one version more be made, by what was called first."""
        candidates = [*self._candidates.get(version, ())[:1], *self._unused_writes[-1:]]
        if not candidates:
            return False
        op = self.chain.writers[version] = min(candidates, key=lambda op: op.call)
        if self._unused_writes and op is self._unused_writes[-1]:
            self._unused_writes.pop()
        return True

    def _spurious_failure(self, version: int, start: int) -> Contradiction:
        """The refusal that returned first of those called after a version began; else one that
        kept an earlier version from being there. UNSURE if there are writes without an answer."""
        if self._pending_writes:
            return INCONCLUSIVE
        late = [op for op in self._failed_cas.get(version, ()) if op.call > start]
        candidates = late or [op for group in self._failed_cas.values() for op in group]
        return Contradiction(
            SPURIOUS_CAS_FAILURE, (min(candidates, key=lambda op: op.ret),), version
        )


def _op_version(op: Operation) -> int | None:
    """The version that an operation made or saw, None where that is not known."""
    version: int | None = op.value[0] + 1 if op.f == "cas" else get_version(op.result)
    return version


def _end_deadline(start: int, failed_cas: Sequence[Operation]) -> int:
    """By when a version that began just after a moment must be over."""
    return min((op.ret for op in failed_cas if op.call > start), default=FOREVER)


def _prune_starts(starts: Sequence[int], failed_cas: Sequence[Operation]) -> list[int]:
    """The beginnings of which each leaves more time than the ones before it."""
    useful: list[int] = []
    for start in starts:
        if not useful or _end_deadline(start, failed_cas) > _end_deadline(useful[-1], failed_cas):
            useful.append(start)
    return useful
