"""Histories of queues, stacks and lists with repeated values, and a reference search."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, INVOKE, OK, Op

OPERATIONS_BY_MODEL = {
    "fifo-queue": ("enqueue", "dequeue"),
    "stack": ("push", "pop"),
    "priority-queue": ("insert", "extract-min"),
    "append-list": ("append", "read"),
}


def generate_history(
    rng: Random,
    model_name: str,
    ops: int = 300,
    clients: int = 8,
    values: int = 5,
    *,
    loss_probability: float = 0.02,
    corrupt: bool = False,
) -> History:
    """Generate a history of a correct object.

    `corrupt` changes one result, which often makes the history invalid.
    """
    put, take = OPERATIONS_BY_MODEL[model_name]
    elements: list[int] = []
    events: list[Op] = []
    processes = list(range(clients))
    invoked: dict[int, tuple[str, Any]] = {}
    applied: dict[int, tuple[str, str, Any]] = {}
    while ops or invoked or applied:
        client = rng.randrange(clients)
        process = processes[client]
        if client in applied:
            events.append(Op(len(events), len(events), process, *applied.pop(client)))
            if events[-1].type == INFO:
                processes[client] += clients
        elif client in invoked:
            f, value = invoked.pop(client)
            is_lost = rng.random() < loss_probability
            result = _apply(elements, f, value) if not is_lost or rng.random() < 0.5 else None
            applied[client] = (INFO, f, value) if is_lost else (OK, f, result)
        elif ops:
            ops -= 1
            invoked[client] = (put, rng.randrange(values)) if rng.random() < 0.5 else (take, None)
            events.append(Op(len(events), len(events), process, INVOKE, *invoked[client]))
    takes = [op for op in events if op.type == OK and op.f == take]
    if corrupt and takes:
        op = rng.choice(takes)
        wrong: Any = rng.choice([None, *range(values)])
        if take == "read":
            cut = rng.randrange(len(op.value) + 1)
            wrong = op.value[:cut] if rng.random() < 0.5 else [*op.value, rng.randrange(values)]
        events[op.index] = replace(op, value=wrong)
    return History(events)


def _apply(elements: list[int], f: str, value: Any) -> Any:
    if value is not None:
        elements.append(value)
        return value
    if f == "read":
        return list(elements)
    if not elements:
        return None
    return elements.pop({"dequeue": 0, "pop": -1, "extract-min": elements.index(min(elements))}[f])


def wing_gong_search(model: Any, ops: Sequence[Operation]) -> Iterator[bool | None]:
    """Run the Wing and Gong search, with Lowe's cache of visited configurations.

    Yields None after each step, and finally whether the operations are linearizable.
    """
    required_mask = sum(1 << i for i, op in enumerate(ops) if op.is_certain)
    rows = [(1 << i, op.call, op.ret, op.f, op.value, op.result) for i, op in enumerate(ops)]
    visited = set()
    stack = [(0, model.initial(), rows)]
    while stack:
        linearized, state, remaining = stack.pop()
        if linearized & required_mask == required_mask:
            yield True
            return
        earliest_return = 1 << 62
        successors = []
        for i, (bit, call, ret, f, value, result) in enumerate(remaining):
            if call > earliest_return:
                break
            earliest_return = min(earliest_return, ret)
            next_state = model.step(state, f, value, result)
            if next_state is not None and (linearized | bit, next_state) not in visited:
                visited.add((linearized | bit, next_state))
                successors.append(
                    (linearized | bit, next_state, remaining[:i] + remaining[i + 1 :])
                )
        stack += reversed(successors)
        yield None
    yield False
