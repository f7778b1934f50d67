"""Why a generated history is legal, or is not: proofs that use no checker.

Legal: its operations, in the order in which they took effect, are done again one by one to a plain
value; each answer must fit, and none may have returned before one that stands earlier was called.

Not legal: without the last operation of its window it is legal as above, and with it one of

quiet    Everything else had returned before the window's first call or was called after its last
         return, and nothing is without an answer. So what happens inside begins with the state that
         the window's first write leaves: no order of its few operations is legal from there.
stale    a is written by one operation, w; w returned before a write of b was called, which returned
         before the read of a was called. So the last write before the read is not w.
order    a and b have one writer each, that of a returned before that of b was called, and the read
         of b returned before the read of a was called. So b was written by then, and after a.
refused  a has one writer, which had returned before the compare-and-set of a was called, and a read
         called after that one had returned sees a. So the value was a all the time in between:
         had it changed, nobody could have made it a again.
twice    a has one writer, and two compare-and-sets of a to something else succeeded. The first of
         them ends a, which nobody could have made again.

A writer is whatever may have written a value, also without an answer. None of the last four says
anything of the other operations, so these may do what they like meanwhile.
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

ILLEGAL = object()  # no state: the answer does not fit


def verify_certificate(generated: GeneratedHistory) -> None:
    """Raise AssertionError where the history is not what its shape says."""
    violating_index = generated.window[-1] if generated.shape.bad else -1
    replay_linearization(generated.operations, generated.linearization, violating_index)
    if generated.shape.bad:
        assert has_violation_proof(generated), f"{generated.shape}: not proved to be wrong"


def replay_linearization(
    operations: Sequence[GeneratedOp], order: Iterable[int], excluded: int = -1
) -> None:
    """Do the operations again; raise AssertionError at the first that does not fit."""
    states: dict[int, Any] = {}
    replayed: set[int] = set()
    latest_call = -1
    for i in order:
        op = operations[i]
        assert i not in replayed and i != excluded
        replayed.add(i)
        assert op.type == INFO or _ms_to_ns(op.ret) >= latest_call, (
            f"operation {i} had returned by then"
        )
        latest_call = max(latest_call, _ms_to_ns(op.call))
        states[op.key] = apply_op(states.get(op.key), op)
        assert states[op.key] is not ILLEGAL, f"operation {i} does not fit"
    for i, op in enumerate(operations):
        assert i in replayed or i == excluded or op.type == INFO, f"operation {i} was left out"


def _ms_to_ns(ms: float) -> int:
    return round(ms * 1e6)


def apply_op(state: Any, op: GeneratedOp) -> Any:
    """The register after an operation that was answered so; REFUSES if it cannot have been."""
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
    """Whether one of the module's proofs holds for the window."""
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
    first, rest = window_ops[0], window_ops[1:]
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
        return False  # None is there before anything is written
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
    """The operations that may have written a value of the window's key."""
    return [
        i
        for i, op in enumerate(generated.operations)
        if op.key == 0
        and (
            (op.f == "write" and op.value == value)
            or (op.f == "cas" and op.type != FAIL and op.value[1] == value)
        )
    ]
