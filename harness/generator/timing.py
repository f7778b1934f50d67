"""Generators that watch the time: limits, rates, pauses, and taking turns by the clock."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import cast

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.generator.base import (
    PENDING,
    Among,
    Around,
    Context,
    Deaf,
    Generator,
    Pending,
    Source,
    Step,
    Stream,
    fill,
    lift,
    mask_of,
)
from weaklink.harness.history.op import NODE_LINES, Op

QUICKER = 10  # times as fast as usual, in a burst


class TimeLimit(Around, frozen=True):
    """Ends `limit` ns after it was first asked."""

    limit: Nanos
    end: Nanos = -1

    def op(self, ctx: Context) -> Step:
        end = self.end if self.end >= 0 else ctx.time + self.limit
        if ctx.time >= end:
            return None
        step = self.inner.op(ctx)
        if step is None:
            return None
        what, inner = step
        if type(what) is Pending and what.at > end:
            what = Pending(end, what.sure)
        if inner is self.inner and end == self.end:
            return what, self
        return what, TimeLimit(inner, self.limit, end)


def time_limit(limit: Nanos, source: Source) -> Generator:
    """Ops of `source` for `limit` ns, counted from the first time it is asked."""
    return TimeLimit(lift(source), limit)


class Stoppable(Around, frozen=True):
    """Ends once `stop` is called; operations that are open then still complete."""

    is_over: Callable[[], bool]

    def op(self, ctx: Context) -> Step:
        step = None if self.is_over() else self.inner.op(ctx)
        if step is None:
            return None
        what, inner = step
        if type(what) is Pending and what.sure:
            what = Pending(what.at)
        return what, self if inner is self.inner else Stoppable(inner, self.is_over)


def stoppable(is_over: Callable[[], bool], source: Source) -> Generator:
    """Ops of `source` until `is_over` says so. That is for what only the one who runs it can know,
    and must stay true once it is."""
    return Stoppable(lift(source), is_over)


class Paced(Around, frozen=True):
    """Ops with gaps between their invocations, each gap drawn from a stream."""

    gaps: Stream
    longest: Nanos  # a late op delays what follows only by how much it is later than this
    due: Nanos = -1

    def op(self, ctx: Context) -> Step:
        if self.due > ctx.time:
            return Pending(self.due, True), self
        step = self.inner.op(ctx)
        if step is None:
            return None
        what, inner = step
        if type(what) is Pending:
            if inner is self.inner:
                return what, self
            return what, Paced(inner, self.gaps, self.longest, self.due)
        base = max(self.due, ctx.time - self.longest)
        gaps = self.gaps.next
        assert gaps is not None  # gaps never end
        return what, Paced(inner, gaps, self.longest, base + self.gaps.item)


def stagger(mean: Nanos, source: Source, rng: Random) -> Generator:
    """Ops of all threads together with gaps of `mean` ns in the mean, uniform in 0 to 2 `mean`.

    An op that was due while no thread was free comes late; at most one gap is made up for.
    """
    gaps = Stream.of(_uniform(2 * mean, Random(rng.getrandbits(64))))
    assert gaps is not None
    return Paced(lift(source), gaps, mean)


def delay(gap: Nanos, source: Source) -> Generator:
    """Ops of all threads together, each at least `gap` ns after the one before."""
    gaps = Stream.of(_always(gap))
    assert gaps is not None
    return Paced(lift(source), gaps, 0)


def _uniform(limit: Nanos, rng: Random) -> Iterator[Nanos]:
    while True:
        yield int(rng.random() * (limit + 1))


def _always(value: Nanos) -> Iterator[Nanos]:
    while True:
        yield value


class Bursting(Struct, frozen=True):
    """Paced ops, of which the next `left` come QUICKER times as fast."""

    paced: Paced
    size: int
    left: int = 0

    hears = True

    def op(self, ctx: Context) -> Step:
        step = self.paced.op(ctx)
        if step is None:
            return None
        what, paced = cast(tuple[Op | Pending, Paced], step)
        if type(what) is Pending or not self.left:
            return what, self if paced is self.paced else Bursting(paced, self.size, self.left)
        return what, Bursting(_sooner(paced, ctx.time), self.size, self.left - 1)

    def update(self, ctx: Context, event: Op) -> Generator:
        paced = cast(Paced, self.paced.update(ctx, event)) if self.paced.hears else self.paced
        if event.f == "role":
            return Bursting(_sooner(paced, ctx.time), self.size, self.size)
        return self if paced is self.paced else Bursting(paced, self.size, self.left)


def _sooner(paced: Paced, now: Nanos) -> Paced:
    return replace(paced, due=now + max(0, paced.due - now) // QUICKER)


def bursts(size: int, paced: Generator) -> Generator:
    """The ops of a `stagger`. Whenever a node says that it has another role, the next `size` of
    them come QUICKER times as fast: what is wrong then is often wrong for a few ms only."""
    assert isinstance(paced, Paced)
    return Bursting(paced, size)


class AtTimes(Around, frozen=True):
    """Emits one op at each of some times."""

    times: Stream | None

    def op(self, ctx: Context) -> Step:
        if self.times is None:
            return None
        if self.times.item > ctx.time:
            return Pending(self.times.item, True), self
        step = self.inner.op(ctx)
        if step is None:
            return None
        what, inner = step
        return what, AtTimes(inner, self.times.next if type(what) is Op else self.times)


def at_times(times: Iterable[Nanos], source: Source) -> Generator:
    """One op of `source` at each of these times of the run, or as soon after it as there is one."""
    return AtTimes(lift(source), Stream.of(times))


class Timetable(Deaf, frozen=True):
    """Emits given ops, each on its own thread and not before its time."""

    ops: tuple[tuple[int, Op], ...]

    def op(self, ctx: Context) -> Step:
        for i, (thread, op) in enumerate(self.ops):
            if op.time > ctx.time:
                return Pending(op.time), self
            if filled := fill(op, ctx.only(mask_of([thread]))):
                return filled, Timetable(self.ops[:i] + self.ops[i + 1 :])
        return (PENDING, self) if self.ops else None


def timetable(ops: Iterable[tuple[int, Op]]) -> Generator:
    """These ops, earliest first, each with the number of its thread. One whose thread is busy at
    its time waits, and holds up no other thread."""
    return Timetable(tuple(ops))


class Sleep(Deaf, frozen=True):
    """Emits nothing for a time."""

    time: Nanos
    end: Nanos = -1

    def op(self, ctx: Context) -> Step:
        if self.end < 0:
            return Sleep(self.time, ctx.time + self.time).op(ctx)
        return None if ctx.time >= self.end else (Pending(self.end, True), self)


def sleep(time: Nanos) -> Generator:
    """No op for `time` ns, counted from the first time it is asked; then it ends."""
    return Sleep(time)


class Until(Deaf, frozen=True):
    """Emits nothing before a time of the run."""

    at: Nanos

    def op(self, ctx: Context) -> Step:
        return None if ctx.time >= self.at else (Pending(self.at, True), self)


def until(at: Nanos) -> Generator:
    """No op before `at` ns of the run; then it ends."""
    return Until(at)


class When(Struct, frozen=True):
    """Emits nothing before a line of a node that fits."""

    fits: Callable[[Op], bool]
    then: Callable[[Op], Source]
    is_asked: bool = False

    hears = True

    def op(self, ctx: Context) -> Step:
        return PENDING, When(self.fits, self.then, True)

    def update(self, ctx: Context, event: Op) -> Generator:
        fits = self.is_asked and event.f in NODE_LINES and self.fits(event)
        return lift(self.then(event)) if fits else self


def when(fits: Callable[[Op], bool], then: Callable[[Op], Source] = lambda line: None) -> Generator:
    """No op before a node says something of itself (a line of f "role" or "state") that `fits`;
    `then` the ops of what is made of that line. What was said before it was first asked does not
    count."""
    return When(fits, then)


class CycleTimes(Among, frozen=True):
    """Lets generators take turns by the clock."""

    lengths: tuple[Nanos, ...]
    start: Nanos = -1

    def op(self, ctx: Context) -> Step:
        start = self.start if self.start >= 0 else ctx.time
        i, end = self._turn(ctx.time - start)
        step = self.inner[i].op(ctx)
        if step is None:
            return None
        what, now = step
        inner = (*self.inner[:i], now, *self.inner[i + 1 :])
        if type(what) is Pending:
            what = Pending(min(what.at, start + end))
        return what, CycleTimes(inner, self.lengths, start)

    def _turn(self, passed: Nanos) -> tuple[int, Nanos]:
        """Whose turn it is, and when (ns since the start) that turn ends."""
        cycle = sum(self.lengths)
        end = passed - passed % cycle
        for i, length in enumerate(self.lengths):
            end += length
            if passed < end:
                return i, end
        raise AssertionError("a turn is shorter than its cycle")


def cycle_times(*turns: Nanos | Source) -> Generator:
    """`cycle_times(10 * SECOND, writes, 5 * SECOND, reads)`: writes for 10 s, then reads for 5 s,
    and so on from the start; ends when one whose turn it is has ended."""
    lengths, sources = turns[::2], turns[1::2]
    assert len(lengths) == len(sources) and all(length > 0 for length in lengths)
    return CycleTimes(tuple(lift(s) for s in sources), tuple(lengths))


class Synchronize(Deaf, frozen=True):
    """Begins once every thread is free."""

    inner: Generator

    def op(self, ctx: Context) -> Step:
        return self.inner.op(ctx) if ctx.free == ctx.all else (PENDING, self)


def synchronize(source: Source) -> Generator:
    """Wait until every thread is free, then emit the ops of `source`."""
    return Synchronize(lift(source))
