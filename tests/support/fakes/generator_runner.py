"""Run a generator in simulated time against a stub that completes every operation."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from itertools import count
from random import Random

from weaklink.harness.base.durations import MS
from weaklink.harness.generator.base import GeneratorLike
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import INVOKE, Op, fail, info, ok
from weaklink.harness.interfaces.driver import (
    DumpStacksCommand,
    InjectCommand,
    InvokeCommand,
    StopCommand,
    WakeCommand,
)

Responder = Callable[[Op, Random], Op]


def respond_ok(op: Op, rng: Random) -> Op:
    return ok(op, op.value)


def respond_randomly(op: Op, rng: Random) -> Op:
    """Complete the operation as ok, fail or info, at random."""
    return rng.choice((ok(op, op.value), fail(op, "busy"), info(op, "timeout")))


def run_generator(
    generator: GeneratorLike,
    concurrency: int = 3,
    *,
    latency: Callable[[Random], int] = lambda rng: MS,
    respond: Responder = respond_ok,
    inject: Callable[[Op], Op] = lambda op: info(op, "done"),
    seed: int = 1,
    max_events: int = 20_000,
) -> list[Op]:
    """Run a generator to completion, and return its history.

    Raises:
        AssertionError: If the generator does not finish within `max_events` events.
    """
    history: list[Op] = []
    interpreter = Interpreter(generator, concurrency, history.append)
    queue: list[tuple[int, int, Op | None]] = []
    sequence = count()
    rng = Random(seed)
    now = 0
    wake_time = -1
    commands = interpreter.start(0)
    while True:
        for command in commands:
            if isinstance(command, StopCommand):
                return history
            if isinstance(command, WakeCommand):
                wake_time = command.time
                assert wake_time > now
                heapq.heappush(queue, (wake_time, next(sequence), None))
            elif not isinstance(command, DumpStacksCommand):
                heapq.heappush(queue, (now + latency(rng), next(sequence), command.op))
        assert len(history) < max_events, "the generator does not end"
        assert queue, "no events are pending, but the interpreter has not stopped"
        now, _, op = heapq.heappop(queue)
        if op is None:
            commands = interpreter.on_wake(now) if now == wake_time else ()
        elif isinstance(op.process, str):
            commands = interpreter.on_completion(inject(op), now)
        else:
            commands = interpreter.on_completion(respond(op, rng), now)


def get_invocations(history: list[Op]) -> list[Op]:
    """Return the client invocations and the first event of each nemesis pair."""
    invoked = []
    pending_faults = set()
    for op in history:
        if op.type == INVOKE:
            invoked.append(op)
        elif isinstance(op.process, str):
            if op.f not in pending_faults:
                invoked.append(op)
            pending_faults ^= {op.f}
    return invoked


__all__ = [
    "InjectCommand",
    "InvokeCommand",
    "get_invocations",
    "respond_ok",
    "respond_randomly",
    "run_generator",
]
