"""Generators that transform, limit, repeat or monitor the ops of another generator."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.clients.served import Outcome, classify_outcome
from weaklink.harness.generator.base import (
    LOG,
    NOTHING,
    PENDING,
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    Pending,
    WrapperGenerator,
    to_generator,
)
from weaklink.harness.history.op import NEMESIS, OK, Op, ProcessId, invoke
from weaklink.harness.interfaces.driver import NODE_LOST


class MapGenerator(WrapperGenerator, frozen=True):
    """Passes every op through a function."""

    function: Callable[[Op], Op]

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, transformed by `function`."""
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        mapped = result if type(result) is Pending else self.function(result)  # type: ignore[arg-type]
        return mapped, MapGenerator(inner, self.function)


def map_ops(function: Callable[[Op], Op], source: GeneratorLike) -> Generator:
    """Return a generator that emits `function(op)` for every op of `source`.

    `function` must preserve the op's index, time and process.
    """
    return MapGenerator(to_generator(source), function)


def f_map(names: Mapping[str, str], source: GeneratorLike) -> Generator:
    """Rename each op's `f` according to `names`. Other values of `f` are unchanged."""
    return map_ops(lambda op: replace(op, f=names.get(op.f, op.f)), source)


class FilterGenerator(WrapperGenerator, frozen=True):
    """Emits only the ops that satisfy a predicate."""

    predicate: Callable[[Op], bool]

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op that satisfies `predicate`, skipping others."""
        inner = self.inner
        while (step := inner.op(ctx)) is not None:
            result, inner = step
            if isinstance(result, Pending) or self.predicate(result):
                return result, FilterGenerator(inner, self.predicate)
        return None


def filter_ops(predicate: Callable[[Op], bool], source: GeneratorLike) -> Generator:
    """Emit only the ops for which `predicate` is true."""
    return FilterGenerator(to_generator(source), predicate)


class LimitGenerator(WrapperGenerator, frozen=True):
    """Emits at most `remaining` ops."""

    remaining: int

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, or end if the op limit has been reached."""
        step = self.inner.op(ctx) if self.remaining > 0 else None
        if step is None:
            return None
        result, inner = step
        remaining = self.remaining - 1 if type(result) is Op else self.remaining
        return result, LimitGenerator(inner, remaining)


def limit(count: int, source: GeneratorLike) -> Generator:
    """Emit at most `count` ops of `source`."""
    return LimitGenerator(to_generator(source), count)


def once(source: GeneratorLike) -> Generator:
    """Emit only the first op of `source`."""
    return limit(1, source)


def log(message: str) -> Generator:
    """Write `message` to the run's log. This takes no time and is not in the history."""
    return to_generator(replace(invoke("log", message), type=LOG))


class RepeatGenerator(WrapperGenerator, frozen=True):
    """Emits the next op of a generator repeatedly, without advancing the generator."""

    remaining: int  # Negative means unlimited.

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's first op again, until no repetitions remain."""
        step = self.inner.op(ctx) if self.remaining else None
        if step is None:
            return None
        result, inner = step
        if type(result) is Pending:
            return result, RepeatGenerator(inner, self.remaining)
        return result, RepeatGenerator(self.inner, self.remaining - 1)


def repeat(source: GeneratorLike, count: int = -1) -> Generator:
    """Emit the first op of `source` `count` times, or forever if `count` is negative."""
    return RepeatGenerator(to_generator(source), count)


class CycleGenerator(WrapperGenerator, frozen=True):
    """Restarts a generator whenever it is exhausted."""

    remaining: int  # Further rounds. Negative means unlimited.
    initial: Generator

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, restarting it if exhausted and rounds remain."""
        step = self.inner.op(ctx)
        if step is not None:
            result, inner = step
            return result, (
                self if inner is self.inner else CycleGenerator(inner, self.remaining, self.initial)
            )
        if not self.remaining:
            return None
        restart = self.initial.op(ctx)  # Stop after an empty round, to avoid an infinite loop.
        if restart is None:
            return None
        result, inner = restart
        return result, CycleGenerator(inner, self.remaining - 1, self.initial)


def cycle(source: GeneratorLike, count: int = -1) -> Generator:
    """Run all of `source` `count` times, or forever if `count` is negative."""
    inner = to_generator(source)
    return NOTHING if count == 0 else CycleGenerator(inner, count - 1 if count > 0 else -1, inner)


class ProcessLimit(WrapperGenerator, frozen=True):
    """Emits ops until more than `max_processes` distinct processes would be needed."""

    max_processes: int
    seen: frozenset[ProcessId] = frozenset()

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, or end if it would exceed `max_processes`."""
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        seen = self.seen
        if isinstance(result, Op) and result.process not in seen:
            seen |= {result.process}
            if len(seen) > self.max_processes:
                return None
        return result, ProcessLimit(inner, self.max_processes, seen)


def process_limit(max_processes: int, source: GeneratorLike) -> Generator:
    """Emit ops of `source` until more than `max_processes` processes would be needed.

    This bounds the number of indeterminate operations, since each one retires a process.
    """
    return ProcessLimit(to_generator(source), max_processes)


class UntilOk(Struct, frozen=True):
    """Emits ops until one of them completes ok."""

    inner: Generator
    pending: frozenset[ProcessId] = frozenset()
    done: bool = False

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, or end if an earlier one has completed ok."""
        step = None if self.done else self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        pending = self.pending | {result.process} if isinstance(result, Op) else self.pending
        return result, UntilOk(inner, pending)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to the wrapped generator, and return the updated generator.

        If `event` is the successful completion of an op from this generator, the returned generator
        emits no more ops.
        """
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        if event.process not in self.pending or event.type == "invoke":
            return UntilOk(inner, self.pending, self.done)
        return UntilOk(inner, self.pending - {event.process}, self.done or event.type == OK)


def until_ok(source: GeneratorLike) -> Generator:
    """Emit ops of `source` until one of them completes ok."""
    return UntilOk(to_generator(source))


class RetryAttempt(Struct, frozen=True):
    """An op that may start at `due`, with its position in the list and its attempts left."""

    due: Nanos
    index: int
    remaining: int
    op: Op
    first_sent: Nanos | None = None


class RetryGenerator(Struct, frozen=True):
    """Retries each of its ops until the op completes ok or runs out of attempts."""

    backoff: Nanos
    queue: tuple[RetryAttempt, ...]  # Sorted by (due, index).
    pending: Mapping[ProcessId, RetryAttempt] = {}
    answer_timeout: Nanos = 0

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the earliest queued attempt once it is due. End when all ops are finished."""
        if not self.queue:
            return (PENDING, self) if self.pending else None
        first = self.queue[0]
        if first.due > ctx.time:
            return Pending(first.due), self
        step = to_generator(first.op).op(ctx)
        assert step is not None
        result, _ = step
        if isinstance(result, Pending):
            return result, self
        if first.first_sent is None:
            first = replace(first, first_sent=ctx.time)
        pending = {**self.pending, result.process: first}
        return result, replace(self, queue=self.queue[1:], pending=pending)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Queue a retry if `event` completes an attempt unsuccessfully and attempts remain."""
        if event.f == "state" and event.value == NODE_LOST:
            awaited = (
                queued
                for queued in self.queue
                if queued.first_sent is None or queued.op.node != event.node
            )
            return replace(self, queue=tuple(awaited))
        attempt = self.pending.get(event.process)
        if attempt is None or event.type == "invoke":
            return self
        pending = {
            process: other for process, other in self.pending.items() if process != event.process
        }
        assert attempt.first_sent is not None
        may_wait = ctx.time < attempt.first_sent + self.answer_timeout and classify_outcome(
            event
        ) in (Outcome.NO_ANSWER, Outcome.BLOCKED)
        if event.type == OK or (attempt.remaining <= 1 and not may_wait):
            return replace(self, pending=pending)
        backoff = self.backoff if attempt.remaining > 1 else SECOND
        next_attempt = replace(attempt, due=ctx.time + backoff, remaining=attempt.remaining - 1)
        queue = tuple(
            sorted((*self.queue, next_attempt), key=lambda queued: (queued.due, queued.index))
        )
        return replace(self, queue=queue, pending=pending)


def retry(
    ops: tuple[Op, ...] | list[Op], max_attempts: int, backoff: Nanos, *, answer_timeout: Nanos = 0
) -> Generator:
    """Emit each of `ops`, retrying after `backoff` nanoseconds until it completes ok.

    Each op is attempted `max_attempts` times. If its node does not answer, it is then repeated once
    a second, until `answer_timeout` nanoseconds have passed since its first attempt. An op is
    not retried once the driver reports that its node will not return.
    """
    queue = tuple(RetryAttempt(0, i, max_attempts, op) for i, op in enumerate(ops))
    return RetryGenerator(backoff, queue, answer_timeout=answer_timeout)


class TraceGenerator(Struct, frozen=True):
    """Logs every result that a generator returns and every event that it receives."""

    name: str
    log: Callable[[str], Any]
    inner: Generator

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Poll the wrapped generator for an op, and log the result."""
        step = self.inner.op(ctx)
        if step is None:
            self.log(f"{self.name} at {ctx.time}: ends")
            return None
        result, inner = step
        self.log(f"{self.name} at {ctx.time}: {result}")
        return result, TraceGenerator(self.name, self.log, inner)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Log a history event, and pass it to the wrapped generator."""
        self.log(f"{self.name} at {ctx.time}: receives {event}")
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        return TraceGenerator(self.name, self.log, inner)


def trace(name: str, source: GeneratorLike, write_log: Callable[[str], Any]) -> Generator:
    """Wrap `source` so that each of its results and events is passed to `write_log`."""
    return TraceGenerator(name, write_log, to_generator(source))


class ValidatingGenerator(WrapperGenerator, frozen=True):
    """Asserts that every result of its inner generator is legal in the context."""

    def op(self, ctx: Context) -> GeneratorStep:
        """Poll the wrapped generator for an op, and assert that the result is legal in `ctx`."""
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        if isinstance(result, Pending):
            assert result.at > ctx.time, (
                f"the wake-up time {result.at} is not after the current time {ctx.time}"
            )
        elif result.type != LOG:
            check_op(result, ctx)
        return result, ValidatingGenerator(inner)


def validate(source: GeneratorLike) -> Generator:
    """Wrap `source` so that an op with a wrong time or process raises AssertionError."""
    return ValidatingGenerator(to_generator(source))


def check_op(op: Op, ctx: Context) -> None:
    """Assert that a generator emitted an op that can be invoked now.

    The op must have the current time of `ctx`, a process that is free, and the type of an
    invocation ("info" for the nemesis).
    """
    assert op.time == ctx.time, f"{op}: its time must be the current time, {ctx.time}"
    bit = ctx.thread_bit(op.process)
    assert ctx.processes[bit] == op.process, f"{op}: no thread runs process {op.process}"
    assert ctx.free >> bit & 1, f"{op}: process {op.process} is not free"
    kind = "info" if op.process == NEMESIS else "invoke"
    assert op.type == kind, f"{op}: its type must be {kind}"
