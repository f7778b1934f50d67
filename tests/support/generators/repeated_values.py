"""Histories of queues, stacks and lists in which values repeat, and a plain search for them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, INVOKE, OK, Op

FS = {
    "fifo-queue": ("enqueue", "dequeue"),
    "stack": ("push", "pop"),
    "priority-queue": ("insert", "extract-min"),
    "append-list": ("append", "read"),
}


def history(
    rng: Random,
    name: str,
    ops: int = 300,
    clients: int = 8,
    values: int = 5,
    *,
    unanswered: float = 0.02,
    spoiled: bool = False,
) -> History:
    """What the clients of a correct object saw. `spoiled` changes one answer, which often makes the
    history invalid."""
    put, take = FS[name]
    inside: list[int] = []
    lines: list[Op] = []
    processes = list(range(clients))
    called: dict[int, tuple[str, Any]] = {}
    done: dict[int, tuple[str, str, Any]] = {}
    while ops or called or done:
        client = rng.randrange(clients)
        process = processes[client]
        if client in done:
            lines.append(Op(len(lines), len(lines), process, *done.pop(client)))
            processes[client] += clients * (lines[-1].type == INFO)
        elif client in called:
            f, value = called.pop(client)
            is_lost = rng.random() < unanswered
            answer = _do(inside, f, value) if not is_lost or rng.random() < 0.5 else None
            done[client] = (INFO, f, value) if is_lost else (OK, f, answer)
        elif ops:
            ops -= 1
            called[client] = (put, rng.randrange(values)) if rng.random() < 0.5 else (take, None)
            lines.append(Op(len(lines), len(lines), process, INVOKE, *called[client]))
    answers = [op for op in lines if op.type == OK and op.f == take]
    if spoiled and answers:
        op = rng.choice(answers)
        wrong: Any = rng.choice([None, *range(values)])
        if take == "read":
            at = rng.randrange(len(op.value) + 1)
            wrong = op.value[:at] if rng.random() < 0.5 else [*op.value, rng.randrange(values)]
        lines[op.index] = replace(op, value=wrong)
    return History(lines)


def _do(inside: list[int], f: str, value: Any) -> Any:
    if value is not None:
        inside.append(value)
        return value
    if f == "read":
        return list(inside)
    if not inside:
        return None
    return inside.pop({"dequeue": 0, "pop": -1, "extract-min": inside.index(min(inside))}[f])


def plain(model: Any, tasks: Sequence[Task]) -> Iterator[bool | None]:
    """The search of Wing and Gong, with Lowe's set of what was seen. Yields None after each step,
    and at last whether there is an order."""
    must = sum(1 << i for i, task in enumerate(tasks) if task.must)
    rows = [(1 << i, t.call, t.ret, t.f, t.value, t.result) for i, t in enumerate(tasks)]
    seen = set()
    stack = [(0, model.initial(), rows)]
    while stack:
        done, state, left = stack.pop()
        if done & must == must:
            yield True
            return
        first, moves = 1 << 62, []
        for i, (bit, call, ret, f, value, result) in enumerate(left):
            if call > first:
                break
            first = min(first, ret)
            after = model.step(state, f, value, result)
            if after is not None and (done | bit, after) not in seen:
                seen.add((done | bit, after))
                moves.append((done | bit, after, left[:i] + left[i + 1 :]))
        stack += reversed(moves)
        yield None
    yield False
