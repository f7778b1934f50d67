"""Prove the verdict of a generated register history without using a checker.

To prove a history valid, replay its linearization on a plain value. Every result must match, and no
operation may return before an operation earlier in the order is called.

An invalid history must be valid without the last operation of its window. With that operation, one
of these arguments must apply:

- quiet: No operation is indeterminate, and every other operation returns before the window or is
  called after it. The rest of the window therefore starts from the state left by its first write,
  and no permutation of it is legal from there.
- stale: Only w writes a. w precedes a write of b, which precedes the read of a. So w is not the
  last write before the read.
- order: a and b each have one writer, the write of a precedes the write of b, and the read of b
  precedes the read of a. So b had overwritten a before a was read.
- refused: a has one writer, which precedes the failed compare-and-set from a, which precedes a read
  of a. No operation could have restored a, so the value was a throughout.
- twice: a has one writer, and two compare-and-sets from a to other values succeed. The first one
  overwrites a, and no operation could have restored it.

"Precedes" means "returns before the other is called". Writers include indeterminate operations. The
last four arguments hold whatever other operations run concurrently.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import permutations
from typing import Any

from msgspec import UNSET

from tests.support.generators.registers import (
    DOUBLE_CAS,
    REORDERED_READS,
    STALE_READ,
    WRONGLY_FAILED_CAS,
    GeneratedHistory,
    GeneratedOp,
)
from weaklink.harness.history.op import FAIL, INFO

ILLEGAL = object()  # Returned instead of a state if the result is impossible.


def verify_certificate(generated: GeneratedHistory) -> None:
    """Assert that the history is valid or invalid, as its shape specifies."""
    violating_index = generated.window[-1] if generated.shape.bad else -1
    replay_linearization(generated.operations, generated.linearization, violating_index)
    if generated.shape.bad:
        assert has_violation_proof(generated), (
            f"{generated.shape}: no proof of the violation applies"
        )


def replay_linearization(
    operations: Sequence[GeneratedOp], order: Iterable[int], excluded: int = -1
) -> None:
    """Assert that `order` is a linearization of all operations except `excluded`."""
    states: dict[int, Any] = {}
    replayed: set[int] = set()
    latest_call = -1
    for i in order:
        op = operations[i]
        assert i not in replayed and i != excluded
        replayed.add(i)
        assert op.type == INFO or _ms_to_ns(op.ret) >= latest_call, (
            f"operation {i} violates real-time order"
        )
        latest_call = max(latest_call, _ms_to_ns(op.call))
        states[op.key] = apply_op(states.get(op.key), op)
        assert states[op.key] is not ILLEGAL, f"operation {i} has an illegal result"
    for i, op in enumerate(operations):
        assert i in replayed or i == excluded or op.type == INFO, f"operation {i} was left out"


def _ms_to_ns(ms: float) -> int:
    return round(ms * 1e6)


def apply_op(state: Any, op: GeneratedOp) -> Any:
    """Return the register's value after `op`, or ILLEGAL if its result is impossible."""
    if op.f == "write":
        return op.value
    if op.f == "read":
        return state if op.result == state else ILLEGAL
    old, new = op.value
    if op.type == FAIL:
        fits = state != old and (op.observed is UNSET or op.observed == state)
        return state if fits else ILLEGAL
    return new if state == old else ILLEGAL


def has_violation_proof(generated: GeneratedHistory) -> bool:
    """Return whether one of the arguments in the module docstring applies to the window."""
    return (
        _prove_quiet_window(generated) if generated.shape.quiet else _prove_busy_window(generated)
    )


def _prove_quiet_window(generated: GeneratedHistory) -> bool:
    window_ops = [generated.operations[i] for i in generated.window]
    start = min(_ms_to_ns(op.call) for op in window_ops)
    end = max(_ms_to_ns(op.ret) for op in window_ops)
    window_indices = set(generated.window)
    others = [op for i, op in enumerate(generated.operations) if i not in window_indices]
    if any(op.type == INFO for op in generated.operations):
        return False
    if not all(_ms_to_ns(op.ret) < start or _ms_to_ns(op.call) > end for op in others):
        return False
    first = window_ops[0]
    rest = window_ops[1:]
    if first.f != "write" or any(_ms_to_ns(first.ret) >= _ms_to_ns(op.call) for op in rest):
        return False
    return not any(_is_legal_order(first.value, order) for order in permutations(rest))


def _is_legal_order(state: Any, order: Sequence[GeneratedOp]) -> bool:
    for i, op in enumerate(order):
        if any(_ms_to_ns(later.ret) < _ms_to_ns(op.call) for later in order[i + 1 :]):
            return False
        state = apply_op(state, op)
        if state is ILLEGAL:
            return False
    return True


def _prove_busy_window(generated: GeneratedHistory) -> bool:
    window = [generated.operations[i] for i in generated.window]
    first = window[0]
    a = first.value
    writers = _find_writers(generated, a)
    if a is None or first.f != "write" or writers != [generated.window[0]]:
        return False  # None is the initial value, so it has no unique writer.
    if generated.shape.bad == STALE_READ:
        _, b, read = window
        is_overwritten = (
            b.f == "write" and b.value != a and _precedes(first, b) and _precedes(b, read)
        )
        return is_overwritten and read.f == "read" and read.result == a
    if generated.shape.bad == REORDERED_READS:
        _, b, first_read, read = window
        is_b_later = (
            b.value != a
            and _precedes(first, b)
            and _find_writers(generated, b.value) == [generated.window[1]]
        )
        saw_b = first_read.f == "read" and first_read.result == b.value
        return (
            is_b_later
            and saw_b
            and _precedes(first_read, read)
            and read.f == "read"
            and read.result == a
        )
    if generated.shape.bad == WRONGLY_FAILED_CAS:
        _, read, cas = window
        was_a = (
            read.f == "read" and read.result == a and _precedes(first, cas) and _precedes(cas, read)
        )
        return was_a and cas.f == "cas" and cas.type == FAIL and cas.value[0] == a
    assert generated.shape.bad == DOUBLE_CAS
    return all(
        op.f == "cas" and op.type not in (FAIL, INFO) and op.value[0] == a and op.value[1] != a
        for op in window[1:]
    )


def _precedes(first: GeneratedOp, second: GeneratedOp) -> bool:
    return first.type != INFO and _ms_to_ns(first.ret) < _ms_to_ns(second.call)


def _find_writers(generated: GeneratedHistory, value: Any) -> list[int]:
    """Return the indices of the operations that may have written `value` to key 0."""
    return [
        i
        for i, op in enumerate(generated.operations)
        if op.key == 0
        and (
            (op.f == "write" and op.value == value)
            or (op.f == "cas" and op.type != FAIL and op.value[1] == value)
        )
    ]
