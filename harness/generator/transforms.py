"""Generators that change, count, repeat or watch the ops of another."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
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


class MapGenerator(WrapperGenerator, frozen=True):
    """Passes every op through a function."""

    function: Callable[[Op], Op]

    def op(self, ctx: Context) -> GeneratorStep:
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        mapped = result if type(result) is Pending else self.function(result)  # type: ignore[arg-type]
        return mapped, MapGenerator(inner, self.function)


def map_ops(function: Callable[[Op], Op], source: GeneratorLike) -> Generator:
    """Every op passed through `function`, which keeps its index, time and process."""
    return MapGenerator(to_generator(source), function)


def f_map(names: Mapping[str, str], source: GeneratorLike) -> Generator:
    """Every op's `f` renamed by `names`."""
    return map_ops(lambda op: replace(op, f=names.get(op.f, op.f)), source)


class FilterGenerator(WrapperGenerator, frozen=True):
    """Emits only the ops that pass a test."""

    predicate: Callable[[Op], bool]

    def op(self, ctx: Context) -> GeneratorStep:
        inner = self.inner
        while (step := inner.op(ctx)) is not None:
            result, inner = step
            if isinstance(result, Pending) or self.predicate(result):
                return result, FilterGenerator(inner, self.predicate)
        return None


def filter_ops(predicate: Callable[[Op], bool], source: GeneratorLike) -> Generator:
    """Only the ops for which `predicate` is true."""
    return FilterGenerator(to_generator(source), predicate)


class LimitGenerator(WrapperGenerator, frozen=True):
    """Emits at most so many ops."""

    remaining: int

    def op(self, ctx: Context) -> GeneratorStep:
        step = self.inner.op(ctx) if self.remaining > 0 else None
        if step is None:
            return None
        result, inner = step
        return result, LimitGenerator(inner, self.remaining - (type(result) is Op))


def limit(count: int, source: GeneratorLike) -> Generator:
    """At most `count` ops of a source."""
    return LimitGenerator(to_generator(source), count)


def once(source: GeneratorLike) -> Generator:
    """One op of a source."""
    return limit(1, source)


def log(message: str) -> Generator:
    """One line in the run's log; it is no operation and takes no time."""
    return to_generator(replace(invoke("log", message), type=LOG))


class RepeatGenerator(WrapperGenerator, frozen=True):
    """The next op of a generator, again and again."""

    remaining: int  # below 0: endless

    def op(self, ctx: Context) -> GeneratorStep:
        step = self.inner.op(ctx) if self.remaining else None
        if step is None:
            return None
        result, inner = step
        if type(result) is Pending:
            return result, RepeatGenerator(inner, self.remaining)
        return result, RepeatGenerator(self.inner, self.remaining - 1)


def repeat(source: GeneratorLike, count: int = -1) -> Generator:
    """The first op of `source` again and again, `count` times or for ever."""
    return RepeatGenerator(to_generator(source), count)


class CycleGenerator(WrapperGenerator, frozen=True):
    """A generator, and from the start again when it has ended."""

    remaining: int  # further rounds; below 0: endless
    initial: Generator

    def op(self, ctx: Context) -> GeneratorStep:
        step = self.inner.op(ctx)
        if step is not None:
            result, inner = step
            return result, (
                self if inner is self.inner else CycleGenerator(inner, self.remaining, self.initial)
            )
        if not self.remaining:
            return None
        restart = self.initial.op(ctx)  # a round that is empty ends it: it would never end
        return (
            None
            if restart is None
            else (restart[0], CycleGenerator(restart[1], self.remaining - 1, self.initial))
        )


def cycle(source: GeneratorLike, count: int = -1) -> Generator:
    """`source` from start to end, `count` times or for ever."""
    inner = to_generator(source)
    return NOTHING if count == 0 else CycleGenerator(inner, count - 1 if count > 0 else -1, inner)


class ProcessLimit(WrapperGenerator, frozen=True):
    """Emits ops of at most so many processes."""

    max_processes: int
    seen: frozenset[ProcessId] = frozenset()

    def op(self, ctx: Context) -> GeneratorStep:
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
    """Ends before an op of a process beyond the first `max_processes`: bounds the unknown outcomes, each of
    which retires a process."""
    return ProcessLimit(to_generator(source), max_processes)


class UntilOk(Struct, frozen=True):
    """Emits ops until one of them is ok."""

    inner: Generator
    pending: frozenset[ProcessId] = frozenset()
    done: bool = False

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        step = None if self.done else self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        pending = self.pending | {result.process} if isinstance(result, Op) else self.pending
        return result, UntilOk(inner, pending)

    def update(self, ctx: Context, event: Op) -> Generator:
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        if event.process not in self.pending or event.type == "invoke":
            return UntilOk(inner, self.pending, self.done)
        return UntilOk(inner, self.pending - {event.process}, self.done or event.type == OK)


def until_ok(source: GeneratorLike) -> Generator:
    """Ops of `source` until one of them has completed ok."""
    return UntilOk(to_generator(source))


class RetryAttempt(Struct, frozen=True):
    """One op of a retry: not before `due`, and how often it may still be tried."""

    due: Nanos
    index: int
    remaining: int
    op: Op


class RetryGenerator(Struct, frozen=True):
    """Ops that are each tried again until they are ok."""

    backoff: Nanos
    queue: tuple[RetryAttempt, ...]  # by (due, place)
    pending: Mapping[ProcessId, RetryAttempt] = {}

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        if not self.queue:
            return (PENDING, self) if self.pending else None
        first = self.queue[0]
        if first.due > ctx.time:
            return Pending(first.due), self
        step = to_generator(first.op).op(ctx)
        assert step is not None
        if isinstance(step[0], Pending):
            return step[0], self
        return step[0], RetryGenerator(
            self.backoff, self.queue[1:], {**self.pending, step[0].process: first}
        )

    def update(self, ctx: Context, event: Op) -> Generator:
        attempt = self.pending.get(event.process)
        if attempt is None or event.type == "invoke":
            return self
        pending = {process: t for process, t in self.pending.items() if process != event.process}
        if event.type == OK or attempt.remaining <= 1:
            return RetryGenerator(self.backoff, self.queue, pending)
        next_attempt = RetryAttempt(
            ctx.time + self.backoff, attempt.index, attempt.remaining - 1, attempt.op
        )
        queue = tuple(sorted((*self.queue, next_attempt), key=lambda t: (t.due, t.index)))
        return RetryGenerator(self.backoff, queue, pending)


def retry(ops: tuple[Op, ...] | list[Op], max_attempts: int, backoff: Nanos) -> Generator:
    """Each of `ops` once, and again `backoff` ns after it was not ok, at most `max_attempts` times in all."""
    return RetryGenerator(
        backoff, tuple(RetryAttempt(0, i, max_attempts, op) for i, op in enumerate(ops))
    )


class TraceGenerator(Struct, frozen=True):
    """Wraps a generator, and reports what it is asked and what it answers."""

    name: str
    log: Callable[[str], Any]
    inner: Generator

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        step = self.inner.op(ctx)
        self.log(f"{self.name} at {ctx.time}: {'ends' if step is None else step[0]}")
        return None if step is None else (step[0], TraceGenerator(self.name, self.log, step[1]))

    def update(self, ctx: Context, event: Op) -> Generator:
        self.log(f"{self.name} at {ctx.time}: hears {event}")
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        return TraceGenerator(self.name, self.log, inner)


def trace(name: str, source: GeneratorLike, write_log: Callable[[str], Any]) -> Generator:
    """`source`, with a line to `write_log` for whatever it is asked, answers and hears."""
    return TraceGenerator(name, write_log, to_generator(source))


class ValidatingGenerator(WrapperGenerator, frozen=True):
    """Another generator, each answer of which is checked."""

    def op(self, ctx: Context) -> GeneratorStep:
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        if isinstance(result, Pending):
            assert result.at > ctx.time, f"waits for {result.at}, and it is {ctx.time}"
        elif result.type != LOG:
            check_op(result, ctx)
        return result, ValidatingGenerator(inner)


def validate(source: GeneratorLike) -> Generator:
    """`source`; AssertionError where an op is not for now, or its process is not free."""
    return ValidatingGenerator(to_generator(source))


def check_op(op: Op, ctx: Context) -> None:
    """AssertionError unless this op can be invoked now."""
    assert op.time == ctx.time, f"{op} is not for now, {ctx.time}"
    bit = ctx.thread_bit(op.process)
    assert ctx.processes[bit] == op.process, f"{op}: no thread runs process {op.process}"
    assert ctx.free >> bit & 1, f"{op}: process {op.process} is not free"
    kind = "info" if op.process == NEMESIS else "invoke"
    assert op.type == kind, f"{op}: its type must be {kind}"
