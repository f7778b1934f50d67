"""Generators that depend on time: time limits, rates, sleeps and schedules."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import cast

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.generator.base import (
    PENDING,
    CompositeGenerator,
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    IgnoresEvents,
    LazyList,
    Pending,
    WrapperGenerator,
    fill_in_op,
    thread_mask,
    to_generator,
)
from weaklink.harness.history.op import NODE_REPORT_FS, Op

BURST_SPEEDUP = 10  # The factor by which a burst raises the rate.


class TimeLimit(WrapperGenerator, frozen=True):
    """Ends `limit` nanoseconds after it is first polled."""

    limit: Nanos
    deadline: Nanos = -1

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, or end once the time limit has passed."""
        deadline = self.deadline if self.deadline >= 0 else ctx.time + self.limit
        if ctx.time >= deadline:
            return None
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        if type(result) is Pending and result.at > deadline:
            result = Pending(deadline, result.is_firm)
        if inner is self.inner and deadline == self.deadline:
            return result, self
        return result, TimeLimit(inner, self.limit, deadline)


def time_limit(limit: Nanos, source: GeneratorLike) -> Generator:
    """Emit ops of `source` for `limit` nanoseconds, counted from the first poll."""
    return TimeLimit(to_generator(source), limit)


class Stoppable(WrapperGenerator, frozen=True):
    """Ends once `should_stop` returns true. Pending operations still complete."""

    should_stop: Callable[[], bool]

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, or end once `should_stop()` is true."""
        step = None if self.should_stop() else self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        if type(result) is Pending and result.is_firm:
            result = Pending(result.at)
        return result, self if inner is self.inner else Stoppable(inner, self.should_stop)


def stoppable(should_stop: Callable[[], bool], source: GeneratorLike) -> Generator:
    """Emit ops of `source` until `should_stop` returns true.

    Use this for conditions outside the history. Once true, `should_stop` must stay true.
    """
    return Stoppable(to_generator(source), should_stop)


class PacedGenerator(WrapperGenerator, frozen=True):
    """Separates invocations by the successive values of `gaps`, in nanoseconds."""

    gaps: LazyList
    max_catch_up: Nanos  # How much of an op's lateness the following ops may make up.
    due: Nanos = -1

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op once the gap after the previous one has passed."""
        if self.due > ctx.time:
            return Pending(self.due, True), self
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        if type(result) is Pending:
            if inner is self.inner:
                return result, self
            return result, PacedGenerator(inner, self.gaps, self.max_catch_up, self.due)
        base = max(self.due, ctx.time - self.max_catch_up)
        gaps = self.gaps.next
        assert gaps is not None  # gaps never end
        return result, PacedGenerator(inner, gaps, self.max_catch_up, base + self.gaps.item)


def stagger(mean: Nanos, source: GeneratorLike, rng: Random) -> Generator:
    """Space ops by random gaps, uniform from 0 to `2 * mean` nanoseconds.

    The gaps apply across all threads. If no thread is free when an op is due, the op starts late,
    and the following ops make up at most `mean` of that delay.
    """
    gaps = LazyList.from_iterable(_uniform_gaps(2 * mean, Random(rng.getrandbits(64))))
    assert gaps is not None
    return PacedGenerator(to_generator(source), gaps, mean)


def delay(gap: Nanos, source: GeneratorLike) -> Generator:
    """Space ops at least `gap` nanoseconds apart, across all threads."""
    gaps = LazyList.from_iterable(_constant_gaps(gap))
    assert gaps is not None
    return PacedGenerator(to_generator(source), gaps, 0)


def _uniform_gaps(max_gap: Nanos, rng: Random) -> Iterator[Nanos]:
    while True:
        yield int(rng.random() * (max_gap + 1))


def _constant_gaps(gap: Nanos) -> Iterator[Nanos]:
    while True:
        yield gap


class BurstGenerator(Struct, frozen=True):
    """A paced generator whose next `remaining` ops come BURST_SPEEDUP times as fast."""

    paced: PacedGenerator
    size: int
    remaining: int = 0

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the next op of the wrapped rate-limited generator.

        A burst is a fixed number of ops that are emitted at a higher rate. During a burst, the wait
        before the following op is shortened.
        """
        step = self.paced.op(ctx)
        if step is None:
            return None
        result, paced = cast(tuple[Op | Pending, PacedGenerator], step)
        if type(result) is Pending or not self.remaining:
            return result, self if paced is self.paced else BurstGenerator(
                paced, self.size, self.remaining
            )
        return result, BurstGenerator(_speed_up(paced, ctx.time), self.size, self.remaining - 1)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass on a history event, and start a burst of faster ops if a node changed its role."""
        paced = (
            cast(PacedGenerator, self.paced.update(ctx, event))
            if self.paced.wants_events
            else self.paced
        )
        if event.f == "role":
            return BurstGenerator(_speed_up(paced, ctx.time), self.size, self.size)
        return self if paced is self.paced else BurstGenerator(paced, self.size, self.remaining)


def _speed_up(paced: PacedGenerator, now: Nanos) -> PacedGenerator:
    return replace(paced, due=now + max(0, paced.due - now) // BURST_SPEEDUP)


def bursts(size: int, paced: Generator) -> Generator:
    """Make a generator emit a burst of ops whenever a node changes its role.

    A role change is, for example, a node becoming leader. Anomalies around such a change are often
    visible for only a few milliseconds.

    Args:
        size: The number of ops in a burst. They are emitted BURST_SPEEDUP times faster than usual.
        paced: A rate-limited generator, as returned by `stagger`.
    """
    assert isinstance(paced, PacedGenerator)
    return BurstGenerator(paced, size)


class AtTimes(WrapperGenerator, frozen=True):
    """Emits one op at each of the given times."""

    times: LazyList | None

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op once the next scheduled time has come."""
        if self.times is None:
            return None
        if self.times.item > ctx.time:
            return Pending(self.times.item, True), self
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        return result, AtTimes(inner, self.times.next if type(result) is Op else self.times)


def at_times(times: Iterable[Nanos], source: GeneratorLike) -> Generator:
    """Emit one op of `source` at each of `times`, or as soon afterwards as possible."""
    return AtTimes(to_generator(source), LazyList.from_iterable(times))


class Timetable(IgnoresEvents, frozen=True):
    """Emits a fixed list of ops, each on a given thread and no earlier than its time."""

    ops: tuple[tuple[int, Op], ...]

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the first scheduled op that is due and whose thread is free."""
        for i, (thread, op) in enumerate(self.ops):
            if op.time > ctx.time:
                return Pending(op.time), self
            if filled := fill_in_op(op, ctx.restrict(thread_mask([thread]))):
                return filled, Timetable(self.ops[:i] + self.ops[i + 1 :])
        return (PENDING, self) if self.ops else None


def timetable(ops: Iterable[tuple[int, Op]]) -> Generator:
    """Emit `ops`, which are `(thread number, op)` pairs sorted by the op's time.

    An op whose thread is busy waits, without delaying the ops of other threads.
    """
    return Timetable(tuple(ops))


class SleepGenerator(IgnoresEvents, frozen=True):
    """Emits nothing for a fixed duration."""

    duration: Nanos
    end: Nanos = -1

    def op(self, ctx: Context) -> GeneratorStep:
        """Return Pending while the sleep lasts, and None once it is over.

        The sleep starts at the first call of this method, and lasts for `duration` nanoseconds.
        """
        if self.end < 0:
            return SleepGenerator(self.duration, ctx.time + self.duration).op(ctx)
        return None if ctx.time >= self.end else (Pending(self.end, True), self)


def sleep(duration: Nanos) -> Generator:
    """Wait for `duration` nanoseconds from the first poll, without emitting an op."""
    return SleepGenerator(duration)


class SleepUntil(IgnoresEvents, frozen=True):
    """Emits nothing until a fixed time."""

    at: Nanos

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit no op: stay pending until the time `at`, and then end."""
        return None if ctx.time >= self.at else (Pending(self.at, True), self)


def until(at: Nanos) -> Generator:
    """Wait until `at` nanoseconds after the start of the run, without emitting an op."""
    return SleepUntil(at)


class WaitForEvent(Struct, frozen=True):
    """Emits nothing until a node's report matches a predicate."""

    predicate: Callable[[Op], bool]
    then: Callable[[Op], GeneratorLike]
    is_armed: bool = False

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Return PENDING instead of an op, and start waiting for a matching history event.

        Events are ignored until this method has been called once. After that, `update` tests each
        role or state change that a node reports against `predicate`.
        """
        return PENDING, WaitForEvent(self.predicate, self.then, True)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Check a history event, and return the generator that should run from now on.

        If `event` is a node's role or state report that satisfies `predicate`, the wait is over and
        the result is `then(event)`. Otherwise the result is this generator, which keeps waiting.
        """
        matches = self.is_armed and event.f in NODE_REPORT_FS and self.predicate(event)
        return to_generator(self.then(event)) if matches else self


def when(
    predicate: Callable[[Op], bool], then: Callable[[Op], GeneratorLike] = lambda line: None
) -> Generator:
    """Wait for a node report that matches `predicate`, and then run `then(report)`.

    Reports are observations with f "role" or "state". Those made before the first poll are ignored.
    """
    return WaitForEvent(predicate, then)


class CycleTimes(CompositeGenerator, frozen=True):
    """Rotates among generators, running each for a fixed duration."""

    durations: tuple[Nanos, ...]
    start: Nanos = -1

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the next op of the child generator whose time slot is current."""
        start = self.start if self.start >= 0 else ctx.time
        i, end = self._current_turn(ctx.time - start)
        step = self.inner[i].op(ctx)
        if step is None:
            return None
        result, next_gen = step
        inner = (*self.inner[:i], next_gen, *self.inner[i + 1 :])
        if type(result) is Pending:
            result = Pending(min(result.at, start + end))
        return result, CycleTimes(inner, self.durations, start)

    def _current_turn(self, elapsed: Nanos) -> tuple[int, Nanos]:
        """Return the index of the active child generator, and the time when its turn ends.

        The child generators take turns in a repeating cycle, each for a fixed duration. `elapsed`
        and the returned end time both count from the start of the first turn.
        """
        cycle = sum(self.durations)
        end = elapsed - elapsed % cycle
        for i, duration in enumerate(self.durations):
            end += duration
            if elapsed < end:
                return i, end
        raise AssertionError("the elapsed time is outside every phase of the generator's cycle")


def cycle_times(*turns: Nanos | GeneratorLike) -> Generator:
    """Rotate among sources on a timer, until the active source is exhausted.

    `cycle_times(10 * SECOND, writes, 5 * SECOND, reads)` runs `writes` for 10 s, then `reads` for 5
    s, and repeats.
    """
    durations = turns[::2]
    sources = turns[1::2]
    assert len(durations) == len(sources) and all(duration > 0 for duration in durations)
    return CycleTimes(tuple(to_generator(source) for source in sources), tuple(durations))


class Synchronize(IgnoresEvents, frozen=True):
    """Starts its inner generator once every thread is free."""

    inner: Generator

    def op(self, ctx: Context) -> GeneratorStep:
        """Switch to the wrapped generator once no operation is in progress on any thread."""
        return self.inner.op(ctx) if ctx.is_idle else (PENDING, self)


def synchronize(source: GeneratorLike) -> Generator:
    """Wait until every thread is free, then emit the ops of `source`."""
    return Synchronize(to_generator(source))
