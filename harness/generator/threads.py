"""Generators that share out threads: clients and nemesis, any, each thread, reserve, mix, turns;
and keys, one after another or side by side."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.generator.base import (
    FOREVER,
    GOLDEN,
    NOTHING,
    PENDING,
    Among,
    Context,
    Generator,
    Pending,
    Source,
    Step,
    Stream,
    bits_of,
    lift,
    mask_of,
    sequence,
)
from weaklink.harness.generator.transforms import map_ops
from weaklink.harness.history.op import WATCH, Op

_ENDED: tuple[Op | Pending, Generator] = (PENDING, NOTHING)
_NEMESIS = 1
_CLIENTS = ~1


class OnThreads(Struct, frozen=True):
    """A generator that sees only some threads, and only their events and those of nodes. Clients
    also count only what they do themselves, so that with one fault less they do the same."""

    mask: int
    inner: Generator

    @property
    def hears(self) -> bool:
        return self.inner.hears

    def op(self, ctx: Context) -> Step:
        mask = self.mask
        free = ctx.free & mask
        if not free:
            return (PENDING, self) if ctx.all & mask else None  # nobody will ever be free
        turn = ctx.turn
        index = ctx.index if mask & 1 else turn
        step = self.inner.op(Context(ctx.time, free, ctx.all & mask, ctx.processes, index, turn))
        if step is None:
            return None
        what, then = step
        return what, (self if then is self.inner else OnThreads(mask, then))

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.process != WATCH and not self.mask >> ctx.bit(event.process) & 1:
            return self
        inner = self.inner.update(ctx.only(self.mask), event)
        return self if inner is self.inner else OnThreads(self.mask, inner)


def on_threads(threads: Iterable[int | str], source: Source) -> Generator:
    """Ops of `source` on these threads only (numbers from 0, or "nemesis")."""
    return OnThreads(mask_of(threads), lift(source))


def clients(source: Source) -> Generator:
    """Ops of `source` on the clients' threads."""
    return OnThreads(_CLIENTS, lift(source))


def nemesis(source: Source) -> Generator:
    """Ops of `source` on the nemesis's thread."""
    return OnThreads(_NEMESIS, lift(source))


class AnyOf(Among, frozen=True):
    """Whichever of several generators has an op now. One that was sure to have none before some
    time is not asked until then."""

    quiet: tuple[Nanos, ...] = ()  # those times

    def op(self, ctx: Context) -> Step:
        inner = self.inner
        n = len(inner)
        quiet = was = self.quiet or (0,) * n
        # As ctx.spread(n): nobody is always asked first, so nobody starves.
        place = ((ctx.index * GOLDEN & 0xFFFFFFFF) * n) >> 32
        at, sure = FOREVER, True
        for _ in range(n):
            if quiet[place] > ctx.time:
                at = min(at, quiet[place])
                place = place + 1 if place + 1 < n else 0
                continue
            now = inner[place]
            step = now.op(ctx)
            what, then = step if step is not None else _ENDED
            if then is not now:
                inner = (*inner[:place], then, *inner[place + 1 :])
            if type(what) is Op:
                return what, AnyOf(inner, quiet)
            if step is not None:
                at = min(at, what.at)  # type: ignore[union-attr]
                sure = sure and what.sure  # type: ignore[union-attr]
                if what.sure:  # type: ignore[union-attr]
                    quiet = (*quiet[:place], what.at, *quiet[place + 1 :])  # type: ignore[union-attr]
            place = place + 1 if place + 1 < n else 0
        if NOTHING in inner:
            left = [i for i, g in enumerate(inner) if g is not NOTHING]
            inner = tuple(inner[i] for i in left)
            quiet = tuple(quiet[i] for i in left)
        if not inner:
            return None
        is_same = inner is self.inner and quiet is was
        return Pending(at, sure), (self if is_same else AnyOf(inner, quiet))

    def update(self, ctx: Context, event: Op) -> Generator:
        inner, quiet = self.inner, self.quiet
        for i, g in enumerate(self.inner):
            if g.hears and (changed := g.update(ctx, event)) is not g:
                inner = (*inner[:i], changed, *inner[i + 1 :])
                if quiet:
                    quiet = (*quiet[:i], 0, *quiet[i + 1 :])
        return self if inner is self.inner else AnyOf(inner, quiet)


def any_of(*sources: Source) -> Generator:
    """Ops of whichever source has one first; where several have one, each gets its share."""
    return AnyOf(tuple(lift(s) for s in sources))


class Each(Struct, frozen=True):
    """A copy of a generator for every thread, or for every process."""

    fresh: Generator
    by_process: bool
    copies: Mapping[Any, Generator | None] = {}  # None: exhausted

    @property
    def hears(self) -> bool:
        return self.fresh.hears or any(g.hears for g in self.copies.values() if g)

    def op(self, ctx: Context) -> Step:
        copies = dict(self.copies)
        at = PENDING.at
        for bit in _rotated(bits_of(ctx.free), ctx):
            name = self._name(bit, ctx)
            copy = copies.get(name, self.fresh)
            step = copy.op(ctx.only(1 << bit)) if copy else None
            copies[name] = step[1] if step else None
            if step is None:
                continue
            what = step[0]
            if type(what) is Op:
                return what, Each(self.fresh, self.by_process, copies)
            at = min(at, what.at)
        names = [self._name(bit, ctx) for bit in bits_of(ctx.all)]
        if all(name in copies and copies[name] is None for name in names):
            return None
        return Pending(at), Each(self.fresh, self.by_process, copies)

    def _name(self, bit: int, ctx: Context) -> Any:
        return ctx.processes[bit] if self.by_process else bit

    def update(self, ctx: Context, event: Op) -> Generator:
        bit = ctx.bit(event.process)
        name = event.process if self.by_process else bit
        copy = self.copies.get(name, self.fresh)
        if copy is None:
            return self
        changed = {**self.copies, name: copy.update(ctx.only(1 << bit), event)}
        return Each(self.fresh, self.by_process, changed)


def _rotated(bits: list[int], ctx: Context) -> list[int]:
    if not bits:
        return bits
    start = ctx.spread(len(bits))
    return bits[start:] + bits[:start]


def each_thread(source: Source) -> Generator:
    """Every thread runs its own copy of `source`; ends when all have."""
    return Each(lift(source), False)


def each_process(source: Source) -> Generator:
    """Every process runs its own copy of `source`, and so does the new process after an unknown
    outcome; ends when the copies of all present processes have."""
    return Each(lift(source), True)


def reserve(*parts: int | Source) -> Generator:
    """`reserve(5, writes, 10, cas, reads)`: the first 5 client threads do writes, the next 10 cas,
    all others reads."""
    *pairs, rest = parts
    assert len(pairs) % 2 == 0, "reserve takes pairs of a number and a source, then a source"
    reserved, first = [], 0
    for count, source in zip(pairs[::2], pairs[1::2], strict=True):
        reserved.append(on_threads(range(first, first + count), source))
        first += count
    others = OnThreads(~mask_of(range(first)), lift(rest))
    return AnyOf((*reserved, others))


class Mix(Among, frozen=True):
    """One of several generators drawn for each op."""

    weights: tuple[float, ...]  # cumulative, up to 1
    draws: Stream

    def op(self, ctx: Context) -> Step:
        inner, weights, draws = self.inner, self.weights, self.draws
        while True:
            i, draw = 0, draws.item
            while draw >= weights[i]:
                i += 1
            step = inner[i].op(ctx)
            if step is not None:
                break
            if len(inner) == 1:
                return None
            inner, weights = inner[:i] + inner[i + 1 :], _without(weights, i)
        what, now = step
        if now is not inner[i]:
            inner = (*inner[:i], now, *inner[i + 1 :])
        if type(what) is Op:
            draws = draws.next  # type: ignore[assignment]  # it never ends
        return what, Mix(inner, weights, draws)


def mix(
    sources: Iterable[Source], rng: Random, weights: Iterable[float] | None = None
) -> Generator:
    """For each op one of the sources, drawn evenly (or by `weights`) from those not exhausted."""
    inner = tuple(lift(s) for s in sources)
    shares = [1.0] * len(inner) if weights is None else list(weights)
    assert len(shares) == len(inner) and min(shares, default=0) >= 0
    weighted = [(g, share) for g, share in zip(inner, shares, strict=True) if share > 0]
    draws = Stream.of(_draws(Random(rng.getrandbits(64))))
    assert draws is not None and weighted, "nothing to mix"
    return Mix(tuple(g for g, _ in weighted), _cumulative([s for _, s in weighted]), draws)


def _cumulative(shares: list[float]) -> tuple[float, ...]:
    total, upto, bounds = sum(shares), 0.0, []
    for share in shares:
        upto += share
        bounds.append(upto / total)
    bounds[-1] = 1.0  # a draw is below 1: rounding must not leave it without a taker
    return tuple(bounds)


def _without(weights: tuple[float, ...], i: int) -> tuple[float, ...]:
    shares = [b - a for a, b in zip((0.0, *weights), weights, strict=False)]
    return _cumulative(shares[:i] + shares[i + 1 :])


def _draws(rng: Random) -> Iterator[float]:
    while True:
        yield rng.random()


class FlipFlop(Among, frozen=True):
    """Takes an op from each generator in turn."""

    turn: int = 0

    def op(self, ctx: Context) -> Step:
        i = self.turn
        step = self.inner[i].op(ctx)
        if step is None:
            return None
        what, now = step
        turn = (i + 1) % len(self.inner) if type(what) is Op else i
        return what, FlipFlop((*self.inner[:i], now, *self.inner[i + 1 :]), turn)


def flip_flop(*sources: Source) -> Generator:
    """An op of the first source, one of the second, and so on round; ends when one whose turn it is
    has ended."""
    return FlipFlop(tuple(lift(s) for s in sources))


def sequential(keys: Iterable[Any], source_of: Callable[[Any], Source]) -> Generator:
    """For one key after another all ops of `source_of(key)`, with that key."""
    return sequence(keyed(key, source_of(key)) for key in keys)


class Concurrent(Struct, frozen=True):
    """Groups of threads, each working on a key of its own."""

    size: int
    source_of: Callable[[Any], Source]
    keys: Stream | None  # those nobody has begun
    groups: tuple[Generator | None, ...] | None = None  # None: not asked yet, all keys are done

    hears = True

    def op(self, ctx: Context) -> Step:
        members = bits_of(ctx.all & ~1)
        masks = [_mask(members[i : i + self.size]) for i in range(0, len(members), self.size)]
        groups, keys = list(self.groups or ()), self.keys
        while len(groups) < len(masks):
            group, keys = self._begin(keys)
            groups.append(group)
        at, n = PENDING.at, len(groups)
        first = ctx.spread(n) if n else 0
        for i in (*range(first, n), *range(first)):
            step, keys = self._ask(groups, i, keys, ctx.only(masks[i]))
            if step is None:
                continue
            if isinstance(step[0], Op):
                return step[0], Concurrent(self.size, self.source_of, keys, tuple(groups))
            at = min(at, step[0].at)
        if all(group is None for group in groups):
            return None
        return Pending(at), Concurrent(self.size, self.source_of, keys, tuple(groups))

    def _ask(
        self, groups: list[Generator | None], i: int, keys: Stream | None, ctx: Context
    ) -> tuple[Step, Stream | None]:
        """The next op of a group, which goes on to its next key where it must."""
        while (group := groups[i]) is not None:
            step = group.op(ctx) if ctx.free else (PENDING, group)
            if step is not None:
                groups[i] = step[1]
                return step, keys
            groups[i], keys = self._begin(keys)
        return None, keys

    def _begin(self, keys: Stream | None) -> tuple[Generator | None, Stream | None]:
        """A group at its next key, and the keys that are left."""
        if keys is None:
            return None, None
        return keyed(keys.item, self.source_of(keys.item)), keys.next

    def update(self, ctx: Context, event: Op) -> Generator:
        if self.groups is None or isinstance(event.process, str):
            return self
        members = bits_of(ctx.all & ~1)
        bit = ctx.bit(event.process)
        if bit not in members:
            return self
        i = members.index(bit) // self.size
        group = self.groups[i]
        if group is None or not group.hears:
            return self
        changed = group.update(ctx.only(_mask(members[i * self.size : (i + 1) * self.size])), event)
        groups = (*self.groups[:i], changed, *self.groups[i + 1 :])
        return Concurrent(self.size, self.source_of, self.keys, groups)


def concurrent(size: int, keys: Iterable[Any], source_of: Callable[[Any], Source]) -> Generator:
    """Groups of `size` client threads (the last may be smaller), each doing all ops of
    `source_of(key)` for one key after another, until the keys are used up."""
    assert size > 0
    return Concurrent(size, source_of, Stream.of(keys))


def _mask(bits: Iterable[int]) -> int:
    return sum(1 << bit for bit in bits)


def keyed(key: Any, source: Source) -> Generator:
    """Every op of `source`, with this key."""
    return map_ops(lambda op: replace(op, key=key), source)
