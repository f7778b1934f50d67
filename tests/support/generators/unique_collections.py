"""Generate random histories of queues, stacks and priority queues with unique values."""

from __future__ import annotations

import random
from typing import Any

from weaklink import UNKNOWN, FifoQueueModel, PriorityQueueModel, StackModel
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation

MODELS: dict[str, Any] = {m.name: m() for m in (FifoQueueModel, StackModel, PriorityQueueModel)}

TimedOp = tuple[float, float, str, Any, Any]  # call, return, f, argument, result
NO_RETURN = float("inf")


def random_intervals(
    rng: random.Random, count: int, clients: int, mean_latency: float
) -> list[tuple[float, float, float]]:
    """Return sorted (linearization point, call, return) times for `count` operations."""
    free_at = [0.0] * clients
    intervals = []
    for _ in range(count):
        client = rng.randrange(clients)
        call = free_at[client] + rng.random()
        free_at[client] = call + rng.expovariate(1 / mean_latency)
        intervals.append((rng.uniform(call, free_at[client]), call, free_at[client]))
    return sorted(intervals)


def generate_collection_ops(
    rng: random.Random,
    model: Any,
    count: int,
    *,
    clients: int = 4,
    lost_put_probability: float = 0.0,
    lost_take_probability: float = 0.0,
    corruption_probability: float = 0.0,
    put_ratio: float = 0.5,
    mean_latency: float = 1.0,
) -> list[TimedOp]:
    """Generate puts and takes, each of which takes effect within its interval.

    Either may lose its response, and takes may return a wrong value.
    """
    state = model.initial()
    ops: list[TimedOp] = []
    last_value = 0
    for _, call, ret in random_intervals(rng, count, clients, mean_latency):
        if rng.random() < put_ratio:
            last_value += 1
            value = (rng.randint(1, 3), last_value) if model.put_op == "insert" else last_value
            is_lost = rng.random() < lost_put_probability
            if not is_lost or rng.random() < 0.5:
                state = model.step(state, model.put_op, value, value)
            ops.append(
                (call, NO_RETURN, model.put_op, value, UNKNOWN)
                if is_lost
                else (call, ret, model.put_op, value, value)
            )
            continue
        taken = _peek(rng, model, state)
        if rng.random() < lost_take_probability:
            if rng.random() < 0.6:
                state = model.step(state, model.take_op, None, taken)
            ops.append((call, NO_RETURN, model.take_op, None, UNKNOWN))
            continue
        state = model.step(state, model.take_op, None, taken)
        if rng.random() < corruption_probability:
            taken = rng.choice([None, *[op[3] for op in ops if op[2] == model.put_op]])
        ops.append((call, ret, model.take_op, None, taken))
    return ops


def _peek(rng: random.Random, model: Any, state: Any) -> Any:
    """Return a legal result of a take in `state`."""
    if not state:
        return None
    if model.take_op == "dequeue":
        return state[0]
    if model.take_op == "pop":
        return state[-1]
    return rng.choice([value for value in state if value[0] == state[0][0]])


def perturb_ops(rng: random.Random, model: Any, ops: list[TimedOp]) -> list[TimedOp]:
    """Swap the results of some takes, and shift puts earlier and takes later."""
    ops = list(ops)
    for _ in range(rng.choice((0, 1, 1, 2))):
        takes = [i for i, op in enumerate(ops) if op[2] == model.take_op and op[4] is not UNKNOWN]
        if len(takes) > 1:
            i, j = rng.sample(takes, 2)
            ops[i], ops[j] = (*ops[i][:4], ops[j][4]), (*ops[j][:4], ops[i][4])
    max_shift = rng.choice((0.0, 0.2, 0.6, 1.5))
    shifted = []
    for call, ret, f, value, result in ops:
        offset = rng.uniform(0, max_shift) * (-1 if f == model.put_op else 1)
        shifted.append((call + offset, ret + offset, f, value, result))
    return shifted


def perturb_one_op(rng: random.Random, model: Any, ops: list[TimedOp]) -> list[TimedOp]:
    """Swap the results of two takes or delay one, or sometimes use `perturb_ops`."""
    takes = [i for i, op in enumerate(ops) if op[2] == model.take_op and op[4] is not UNKNOWN]
    if len(takes) < 4 or rng.random() < 0.2:
        return perturb_ops(rng, model, ops)
    ops = list(ops)
    start = rng.randrange(len(takes) - 3)
    i = takes[start]
    j = takes[start + rng.randint(1, 3)]
    if rng.random() < 0.5:
        ops[i], ops[j] = (*ops[i][:4], ops[j][4]), (*ops[j][:4], ops[i][4])
    else:
        call, ret, *rest = ops[i]
        ops[i] = (call + 1.5, ret + 1.5, rest[0], rest[1], rest[2])
    return ops


def to_ranked_ops(ops: list[TimedOp]) -> list[Operation]:
    """Convert to Operations sorted by call, with event ranks instead of times."""
    ops = sorted(ops, key=lambda op: op[0])
    times = sorted(time for op in ops for time in op[:2] if time != NO_RETURN)
    rank = {time: i for i, time in enumerate(times)}
    return [
        Operation(f, value, result, rank[call], rank.get(ret, FOREVER), index)
        for index, (call, ret, f, value, result) in enumerate(ops)
    ]
