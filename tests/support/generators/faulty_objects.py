"""Histories of an object that now and then serves an operation from an older or a later state."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from tests.support.builders.histories import history_from_rows
from tests.support.oracles.drawn_cycles import SPECIFICATIONS, DrawnOp
from weaklink.harness.history.history import History

OPERATIONS = {
    "register": ["read", "write"],
    "cas-register": ["read", "write", "cas", "cas"],
    "kv": ["read", "read", "write", "cas", "delete"],
    "set": ["add", "add", "remove", "contains", "read", "read"],
    "append-list": ["append", "read"],
    "fifo-queue": ["enqueue", "dequeue"],
    "stack": ["push", "pop"],
    "priority-queue": ["insert", "extract-min"],
    "counter": ["increment", "read"],
}
LOCK_OPERATIONS = ["acquire", "release"]
_QUERIES = ("read", "contains")
_TAKES = ("dequeue", "pop", "extract-min")


def generate_faulty_ops(rng: Random, model: str, *, is_unique: bool = True) -> list[DrawnOp]:
    """Generate operations, which are valid unless a fault happens to be visible.

    Unless `is_unique`, a register or a set has only three values.
    """
    spec = SPECIFICATIONS[model]
    states = [spec.initial]
    width = rng.choice([0.4, 1.5, 3])
    outcomes = rng.choice([["ok"], ["ok"] * 6 + ["info", "fail"]])
    values = rng.sample(range(1, 40), 39)
    ops: list[DrawnOp] = []
    for time in range(5, rng.randint(11, 20)):
        state = rng.choice(states[-4:]) if rng.random() < 0.2 else states[-1]
        f = rng.choice(OPERATIONS.get(model, LOCK_OPERATIONS))
        new = values[time] if is_unique else rng.randrange(3)
        start = time - width * rng.random()
        op = DrawnOp(len(ops), start, time + width * rng.random(), f, None)
        op = _execute(rng, model, op, state, new, states)
        if f == "read" and model.endswith("register") and rng.random() < 0.02:
            op = op._replace(result=values[time + rng.randint(1, 4)])
        if not all(fact(state) for fact in spec.list_facts(op, ops)):
            op = op._replace(outcome="refused" if f == "cas" else "fail")
        elif f not in _QUERIES:
            op = op._replace(outcome=rng.choice(outcomes))
        if op.outcome == "ok" or (op.outcome == "info" and rng.random() < 0.5):
            # An operation on an old state either discards the newer ones, or leaves them.
            base = rng.choice([state, states[-1]])
            if (next_state := spec.apply(base, op)) != states[-1]:
                states.append(next_state)
        ops.append(op._replace(result=None) if op.outcome == "info" else op)
    return ops


def _execute(
    rng: Random, model: str, op: DrawnOp, state: Any, new: int, states: Sequence[Any]
) -> DrawnOp:
    """Return `op` with an argument, and with its result in `state`."""
    if op.f in LOCK_OPERATIONS:
        holders, highest = state
        client = rng.choice([*holders * 3, rng.randrange(3)]) if model != "mutex" else None
        has_token = op.f == "acquire" and model in ("fenced-lock", "leased-lock")
        return op._replace(client=client, result=highest + rng.randint(1, 9) if has_token else None)
    if op.f in _TAKES:
        remaining = SPECIFICATIONS[model].apply(state, op._replace(outcome="info"))
        return op._replace(result=next((item for item in state if item not in remaining), None))
    if op.f in ("remove", "contains"):
        element = rng.choice([new, *states[-1], *state])
        return op._replace(argument=element, result=element in state)
    if op.f == "cas":
        return op._replace(argument=(rng.choice([state, state, *states[-3:]]), new))
    if op.f == "increment":
        return op._replace(argument=1, result=state + 1)
    if op.f == "read":
        return op._replace(result=state)
    return op._replace(argument=None if op.f == "delete" else new)


def to_history(ops: Sequence[DrawnOp]) -> tuple[History, dict[int, DrawnOp]]:
    """Return a history with one process for each operation, and the operations by their index."""
    rows: list[tuple[Any, ...]] = []
    for process, op in enumerate(ops):
        argument = list(op.argument) if op.f == "cas" else op.argument
        result = list(op.result) if isinstance(op.result, tuple) else op.result
        if op.client is not None:
            argument = {"client": op.client}
            result = {"client": op.client, "fence": op.result}
        elif op.f not in (*_QUERIES, *_TAKES, "increment"):
            result = argument
        rows.append((op.start, process, "invoke", op.f, argument))
        if op.outcome == "ok":
            rows.append((op.end, process, "ok", op.f, result))
        elif op.outcome == "info":
            rows.append((op.end, process, "info", op.f, argument))
        else:
            error = "busy" if op.outcome == "fail" else "precondition-failed"
            rows.append((op.end, process, "fail", op.f, argument, {"error": error}))
    history = history_from_rows(*sorted(rows, key=lambda row: row[0]))
    invocations = (call.invoke for call in history.calls)
    return history, {op.index: ops[int(op.process)]._replace(number=op.index) for op in invocations}
