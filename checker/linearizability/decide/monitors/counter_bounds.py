"""Refute the history of a growing counter without a search.

With increments of different amounts, linearizability includes the subset sum problem, and each
indeterminate increment multiplies the work of a search. Lost increments can usually be shown more
simply. An *observation* is a completed read, or a completed increment that returned the total. If
all amounts are non-negative integers, the total that an observation returns is:

1. at most the sum of the increments that were called before it returned;
2. at least its own amount, plus the increments that returned before it was called;
3. at least its own amount, plus the total of any observation that returned before it was called,
   plus the increments that ran entirely between the two.

Proof: every linearization contains all completed operations in an order that respects real time,
and no operation lowers the total.

Rule 3 is tested for one earlier observation, the last that raised the bound, so that one pass is
enough. The rules are necessary but not sufficient: only a search can prove a history valid.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction, PrefixSearch
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import UNKNOWN

# Kinds of contradiction. Their `value` is the bound, and their last operation violates it.
TOO_HIGH = "above all increments"
TOO_LOW = "below the acknowledged increments"
# ops: the earlier observation, the increments between the two, and the later observation
BELOW_EARLIER_TOTAL = "below an earlier total"


class _LowerBound(NamedTuple):
    """The total that `observation` returned, plus the increments that have followed it."""

    total: int
    observation: Operation | None


def find_violation_rank(ops: Sequence[Operation]) -> PrefixSearch:
    """Run `find_violation` as one slice of work, and return the rank of the offending return."""
    if violation := find_violation(ops):
        return violation.ops[-1].ret
    yield
    return None


def find_violation(ops: Sequence[Operation]) -> Contradiction | None:
    """Find the first observation that is out of bounds.

    Args:
        ops: The operations on a counter that starts at 0.

    Returns:
        The contradiction. None if there is none, or if an amount is negative or any number is a
            float.
    """
    ops = list(ops)
    if not all(map(_is_supported, ops)):
        return None
    events = {op.call: op for op in ops} | {op.ret: op for op in ops if op.is_certain}
    called = 0
    acknowledged = 0
    bound = _LowerBound(0, None)
    bounds_at_call: dict[int, tuple[int, _LowerBound]] = {}
    for rank in sorted(events):
        op = events[rank]
        amount = op.value if op.f == "increment" else 0
        if rank == op.call:
            called += amount
            bounds_at_call[rank] = (acknowledged, bound)
            continue

        acknowledged += amount
        if bound.observation is not None and bound.observation.ret < op.call:
            bound = _LowerBound(bound.total + amount, bound.observation)
        acknowledged_at_call, bound_at_call = bounds_at_call.pop(op.call)
        total = _observed_total(op)
        if total is None:
            continue
        if total > called:
            return Contradiction(TOO_HIGH, (op,), called)
        if bound_at_call.observation is not None and total < bound_at_call.total + amount:
            return _explain_loss(ops, bound_at_call.observation, op)
        if total < acknowledged_at_call + amount:
            return Contradiction(TOO_LOW, (op,), acknowledged_at_call + amount)
        if total > bound.total:
            bound = _LowerBound(total, op)
    return None


def _is_supported(op: Operation) -> bool:
    if op.f == "increment" and (type(op.value) is not int or op.value < 0):
        return False
    return type(op.result) is not float


def _observed_total(op: Operation) -> int | None:
    if op.result is UNKNOWN or (op.f == "increment" and op.result is None):
        return None
    return op.result or 0


def _explain_loss(ops: Sequence[Operation], earlier: Operation, later: Operation) -> Contradiction:
    """Build the contradiction for rule 3, with as few increments as possible."""
    between = [
        op for op in ops if op.f == "increment" and earlier.ret < op.call and op.ret < later.call
    ]
    between.sort(key=lambda op: op.value)
    minimum = earlier.result
    if later.f == "increment":
        minimum += later.value
    needed = []
    while minimum <= _observed_total(later):
        needed.append(between.pop())
        minimum += needed[-1].value
    return Contradiction(BELOW_EARLIER_TOTAL, (earlier, *needed, later), minimum)
