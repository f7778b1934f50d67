"""Histories of locks and of ZooKeeper's other recipes: a correct run, with a few random changes."""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from itertools import count, pairwise
from random import Random
from typing import Any

from msgspec import UNSET, Struct

from tests.support.builders.histories import build_history, keyed_op
from weaklink.harness.history.history import History

EPOCH = 1 << 32


class PlannedCall(Struct):
    process: int
    f: str
    argument: Any
    result: Any
    start: float
    end: float
    position: int
    session: str
    outcome: str = "ok"
    error: Any = UNSET


class SequentialRun:
    """Plans calls one after another, each at the next zxid."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.calls: list[PlannedCall] = []
        self.zxid = EPOCH + 10

    def next_zxid(self) -> int:
        self.zxid += 2
        return self.zxid

    def add(self, process: int, f: str, argument: Any = None, result: Any = None) -> PlannedCall:
        start = 10.0 * (len(self.calls) + 1)
        position = self.next_zxid()
        call = PlannedCall(process, f, argument, result, start, start + 3, position, f"s{process}")
        self.calls.append(call)
        return call


def plan_lock(run: SequentialRun, acquire: str = "acquire", release: str = "release") -> None:
    values = count(1)
    for process in range(run.rng.randint(2, 4)):
        run.add(process, acquire, result={"token": run.next_zxid()})
        for _ in range(run.rng.randint(0, 2)):
            value = next(values)
            run.add(process, "write", value, value)
        if run.rng.random() < 0.6:
            run.add(process, release)


def plan_election(run: SequentialRun) -> None:
    plan_lock(run, "lead", "resign")


def plan_mutex(run: SequentialRun) -> None:
    has_tokens = run.rng.random() < 0.5
    for process in range(run.rng.randint(2, 4)):
        run.add(process, "acquire", result=2 * process + 2 if has_tokens else None)
        if run.rng.random() < 0.3:
            run.add(process, "work")
        run.add(process, "release")


def plan_atomic_updates(run: SequentialRun) -> None:
    value = None
    for process in range(run.rng.randint(2, 4)):
        run.add(process, "acquire", result={"token": run.next_zxid()})
        run.add(process, "read", result=[value, value])
        value = process + 1
        run.add(process, "write", value, value)
        run.add(process, "release")


def plan_counter(run: SequentialRun) -> None:
    value = 0
    for process in range(run.rng.randint(3, 7)):
        if process == 0 or run.rng.random() < 0.6:
            value += 1
            run.add(process, "increment", result=value)
        else:
            run.add(process, "read", result=value)


def plan_configuration(run: SequentialRun) -> None:
    for number in range(1, run.rng.randint(3, 5)):
        run.add(0, "configure", number, number)
        for _ in range(run.rng.randint(0, 2)):
            run.add(run.rng.randint(1, 2), "read", result=[number, number])


def plan_queue(run: SequentialRun) -> None:
    numbers = count()
    items: list[list[int]] = []
    for process in range(run.rng.randint(4, 9)):
        if run.rng.random() < 0.5:
            number = next(numbers)
            items.append([number, number + 100])
            run.add(process, "put", number + 100, list(items[-1]))
        elif items:
            run.add(process, "take", result=items.pop(0))
        else:
            empty = run.add(process, "take")
            empty.outcome = "fail"
            empty.error = "no-node"


def plan_barrier(run: SequentialRun) -> None:
    for number in (1, 2):
        processes = {participant: 10 * number + participant for participant in (1, 2)}
        entries = {participant: run.next_zxid() for participant in processes}
        enters = [
            run.add(process, "enter", [number, participant], {"czxid": entries[participant]})
            for participant, process in processes.items()
        ]
        enters[0].end = enters[1].end
        for participant, process in processes.items():
            run.add(process, "compute", [number, participant])
        deletions = {participant: run.next_zxid() for participant in processes}
        for participant, process in processes.items():
            run.add(process, "leave", [number, participant], {"deleted": deletions[participant]})


def generate_changed_history(plan: Callable[[SequentialRun], None], rng: Random) -> History:
    """Return the history of a correct run, after one to three random changes. It may be valid."""
    run = SequentialRun(rng)
    plan(run)
    calls = run.calls
    for _ in range(rng.randint(1, 3)):
        changed = deepcopy(calls)
        _change_call(rng.choice(changed), changed, rng)
        if _has_sequential_processes(changed):
            calls = changed
    rows = [
        keyed_op(
            call.start,
            call.end,
            call.process,
            call.f,
            call.argument,
            call.result if call.outcome == "ok" else None,
            call.outcome,
            error=call.error,
            session=call.session,
            position=UNSET if call.outcome == "info" else call.position,
        )
        for call in calls
    ]
    return build_history(*rows)


def _change_call(call: PlannedCall, calls: list[PlannedCall], rng: Random) -> None:
    other = rng.choice(calls)
    similar = rng.choice([candidate for candidate in calls if candidate.f == call.f])
    match rng.choice(("move", "stretch", "zxid", "copy", "result", "outcome", "drop", "session")):
        case "move":
            call.start = other.start + rng.choice((-5, 1, 4))
            call.end = call.start + 0.5
            if rng.random() < 0.5:
                call.position = other.position + rng.choice((-1, 1))
        case "stretch":
            call.start = min(call.start, other.start + 1)
            call.end = max(call.end, other.end + 1)
        case "zxid":
            call.position = other.position + rng.choice((-1, 0, 1))
        case "copy":
            call.result = deepcopy(similar.result) or call.result
        case "result":
            call.result = _change_result(call.result, rng)
        case "outcome":
            call.outcome = rng.choice(("fail", "info"))
            call.error = "timeout"
        case "drop":
            calls.remove(call)
        case "session":
            call.session += "-new"


def _change_result(result: Any, rng: Random) -> Any:
    if isinstance(result, dict):
        return {name: zxid + rng.randint(-12, 12) for name, zxid in result.items()}
    if isinstance(result, list):
        position = rng.randrange(len(result))
        return [*result[:position], _change_result(result[position], rng), *result[position + 1 :]]
    if result is None:
        return None
    return max(1, result + rng.choice((-2, -1, 1, 2)))


def _has_sequential_processes(calls: list[PlannedCall]) -> bool:
    """Return whether there are calls, and each process makes one at a time until one times out."""
    ordered = sorted(calls, key=lambda call: (call.process, call.start))
    return bool(calls) and all(
        first.process != second.process or (first.end < second.start and first.outcome != "info")
        for first, second in pairwise(ordered)
    )
