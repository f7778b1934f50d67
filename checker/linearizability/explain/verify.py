"""A core is judged alone: do these few operations, without any other, contradict one another?

The plainest search there is, which shares nothing with those that decide: at each step any
operation may come next that is legal and before which nothing else must come. So what a core claims
does not rest on how it was found.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Any

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import Model, strict_key

MAX_CONFIGURATIONS = 20_000  # configurations in all; a core is small, but a chain may make it long
MAX_OPS = 400


def is_nonlinearizable(
    model: Model,
    ops: Sequence[Operation],
    start_states: Sequence[Any] = (),
    optional_ids: Collection[int] = (),
) -> bool | None:
    """Whether the tasks have no order from any of `start_states` (none given: the initial state). Those
    of `optional_ids` (by `at`) may be left out, though where they are taken it is in their time. None
    where that takes too long to say."""
    if len(ops) > MAX_OPS:
        return None
    ops = sorted(ops, key=lambda op: op.call)

    def to_mask(flags: Iterable[bool]) -> int:
        return sum(flag << i for i, flag in enumerate(flags))

    required = to_mask(op.is_certain and op.op_id not in optional_ids for op in ops)
    predecessors = [required & to_mask(other.ret < op.call for other in ops) for op in ops]
    successors = [to_mask(op.ret < other.call for other in ops) for op in ops]
    seen = set()
    stack = [(0, start) for start in reversed(start_states or [model.initial()])]
    while stack:
        done, state = stack.pop()
        if done & required == required:
            return False
        if (config := (done, strict_key(state))) in seen:
            continue
        seen.add(config)
        if len(seen) > MAX_CONFIGURATIONS:
            return None
        pending = ~done  # in the order of calls: once one must wait, all later ones must, too
        while (i := (pending & -pending).bit_length() - 1) < len(ops) and not predecessors[
            i
        ] & ~done:
            op, pending = ops[i], pending & (pending - 1)
            if not successors[i] & done:
                next_state = model.step(state, op.f, op.value, op.result)
                stack += [] if next_state is None else [(done | 1 << i, next_state)]
    return True
