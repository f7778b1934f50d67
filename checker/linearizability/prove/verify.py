"""Verify independently that a counterexample is not linearizable.

This brute-force search shares no code with the algorithms that decide a history. At each step it
tries every legal operation whose real-time predecessors are done. The validity of a counterexample
therefore does not depend on how it was found.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Any

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import Model
from weaklink.harness.history.values import value_key

MAX_CONFIGURATIONS = 20_000  # Counterexamples are small, but a chain can make one long.
MAX_OPS = 400


def is_nonlinearizable(
    model: Model,
    ops: Sequence[Operation],
    start_states: Sequence[Any] = (),
    optional_ids: Collection[int] = (),
) -> bool | None:
    """Return whether `ops` is non-linearizable from every start state, or None if undecided.

    `start_states` defaults to the model's initial state. Operations in `optional_ids` may be
    omitted, but otherwise respect real-time order.
    """
    if len(ops) > MAX_OPS:
        return None
    ops = sorted(ops, key=lambda op: op.call)

    def to_mask(flags: Iterable[bool]) -> int:
        return sum(1 << i for i, flag in enumerate(flags) if flag)

    required = to_mask(op.is_certain and op.op_id not in optional_ids for op in ops)
    predecessors = [required & to_mask(other.ret < op.call for other in ops) for op in ops]
    successors = [to_mask(op.ret < other.call for other in ops) for op in ops]
    seen = set()
    stack = [(0, start) for start in reversed(start_states or [model.initial()])]
    while stack:
        done, state = stack.pop()
        if done & required == required:
            return False
        if (config := (done, value_key(state))) in seen:
            continue
        seen.add(config)
        if len(seen) > MAX_CONFIGURATIONS:
            return None
        pending = ~done  # Operations are sorted by call, so if one must wait, all later ones must.
        while True:
            i = (pending & -pending).bit_length() - 1  # The lowest set bit.
            if i >= len(ops) or predecessors[i] & ~done:
                break
            op = ops[i]
            pending = pending & (pending - 1)
            if not successors[i] & done:
                next_state = model.step(state, op.f, op.value, op.result)
                if next_state is not None:
                    stack.append((done | 1 << i, next_state))
    return True
