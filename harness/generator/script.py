"""Write the stages of a run as a coroutine, in which each stage can depend on the earlier ones."""

from __future__ import annotations

import collections.abc
from collections.abc import Callable
from typing import TypeVar

from msgspec import Struct, json
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.generator.base import (
    DRIVER_REQUEST,
    NEW_CLIENTS,
    NOTHING,
    RECORD,
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    IgnoresEvents,
    Pending,
    to_generator,
)
from weaklink.harness.generator.timing import synchronize
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import INVOKE, NEMESIS, Op
from weaklink.harness.interfaces.driver import DriverCommand

ResultT = TypeVar("ResultT")
# Yields generators. It is resumed when each is exhausted, and no operation is pending.
Script = collections.abc.Generator[GeneratorLike, None, ResultT]


class ScriptRunner:
    """Executes scripts, and has the actions from which they are composed."""

    def __init__(self) -> None:
        self._context: Context | None = None

    @property
    def context(self) -> Context:
        """The state of the run when the script was last resumed."""
        assert self._context is not None
        return self._context

    @property
    def now(self) -> Nanos:
        """The time at which the script was last resumed."""
        return self.context.time

    def run(self, script: Script[None]) -> Generator:
        """Return a generator that executes `script`. Unlike others, it cannot be repeated."""

        def resume(ctx: Context) -> GeneratorLike:
            self._context = ctx
            for stage in script:
                return stage, synchronize(None)
            return None

        return to_generator(resume)

    def call(self, thread: int, invocation: Op) -> Script[Call]:
        """Have a client thread perform an operation, and return the completed call."""
        process = self.context.processes[thread + 1]
        events: list[Op] = []

        def is_completion(event: Op) -> bool:
            if event.process != process:
                return False
            events.append(event)
            return event.type != INVOKE

        yield _Exchange(replace(invocation, process=process), is_completion)
        return Call(*events)

    def ask_driver(self, command: DriverCommand, *answers: str) -> Script[Op]:
        """Send the driver a command, and return the "state" observation with one of `answers`."""
        events: list[Op] = []

        def is_answer(event: Op) -> bool:
            if event.f == "state" and event.value in answers:
                events.append(event)
            return bool(events)

        yield _Exchange(Op(-1, -1, NEMESIS, DRIVER_REQUEST, "", command), is_answer)
        return events[0]


def tell_driver(command: DriverCommand) -> Generator:
    """Send the driver a command that has no answer."""
    return _Instruction(Op(-1, -1, NEMESIS, DRIVER_REQUEST, "", command))


def record_event(f: str, value: object) -> Generator:
    """Add an observation to the history."""
    return _Instruction(Op(-1, -1, NEMESIS, RECORD, f, value))


def record_struct(f: str, value: Struct) -> Generator:
    """Add an observation whose value is a struct, in the form that a saved history gives it."""
    return record_event(f, json.decode(json.encode(value)))


def replace_clients() -> Generator:
    """Give each client thread a new process, for which the driver opens a new client."""
    return _Instruction(Op(-1, -1, NEMESIS, NEW_CLIENTS, ""))


class EventTap(Struct, frozen=True):
    """Emits the ops of `inner`, and also passes each event to `listener`."""

    inner: Generator
    listener: Callable[[Op], None]

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op."""
        step = self.inner.op(ctx)
        return None if step is None else (step[0], EventTap(step[1], self.listener))

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to the listener and to the wrapped generator."""
        self.listener(event)
        if not self.inner.wants_events:
            return self
        return EventTap(self.inner.update(ctx, event), self.listener)


class _Instruction(IgnoresEvents, frozen=True):
    """Emits an op for the interpreter itself, which occupies no thread."""

    instruction: Op

    def op(self, ctx: Context) -> GeneratorStep:
        return self.instruction, NOTHING


class _Exchange(Struct, frozen=True):
    """Emits a request, and ends at the event that answers it."""

    request: Op | None
    is_answer: Callable[[Op], bool]

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        if self.request is not None:
            return self.request, _Exchange(None, self.is_answer)
        # The interpreter takes an endless wait without a pending operation for a deadlock.
        return (Pending(ctx.time + SECOND) if ctx.is_idle else Pending()), self

    def update(self, ctx: Context, event: Op) -> Generator:
        return NOTHING if self.is_answer(event) else self
