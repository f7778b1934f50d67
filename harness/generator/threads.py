"""Generators that divide work among threads, among other generators, or among keys."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.generator.base import (
    FOREVER,
    GOLDEN_RATIO_HASH,
    NOTHING,
    PENDING,
    CompositeGenerator,
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    LazyList,
    Pending,
    WrapperGenerator,
    bit_indices,
    sequence,
    thread_mask,
    to_generator,
)
from weaklink.harness.generator.transforms import map_ops
from weaklink.harness.history.op import WATCH, Op

_EXHAUSTED_STEP: tuple[Op | Pending, Generator] = (PENDING, NOTHING)
_NEMESIS_MASK = 1
_CLIENTS_MASK = ~1


class OnThreads(Struct, frozen=True):
    """Restricts a generator to the threads in `mask`.

    The inner generator sees only the events of those threads, and the reports of nodes. Without the
    nemesis thread, the context's index counts only client ops, so that removing a fault does not
    change what clients do.
    """

    mask: int
    inner: Generator

    @property
    def wants_events(self) -> bool:
        """Whether the wrapped generator needs `update` calls for history events."""
        return self.inner.wants_events

    def op(self, ctx: Context) -> GeneratorStep:
        """Poll the wrapped generator for an op, offering it only the selected threads."""
        mask = self.mask
        free = ctx.free & mask
        if not free:
            # The context has none of these threads.
            return (PENDING, self) if ctx.all & mask else None
        count = ctx.client_op_count
        index = ctx.index if mask & 1 else count  # Bit 0 is the nemesis.
        step = self.inner.op(
            Context(ctx.time, free, ctx.all & mask, ctx.processes, index, count, ctx.busy_packages)
        )
        if step is None:
            return None
        result, next_gen = step
        return result, (self if next_gen is self.inner else OnThreads(mask, next_gen))

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to the wrapped generator, unless it is from another thread."""
        if event.process != WATCH and not self.mask >> ctx.thread_bit(event.process) & 1:
            return self
        inner = self.inner.update(ctx.restrict(self.mask), event)
        return self if inner is self.inner else OnThreads(self.mask, inner)


def on_threads(threads: Iterable[int | str], source: GeneratorLike) -> Generator:
    """Run `source` only on `threads`: client thread numbers from 0, or "nemesis"."""
    return OnThreads(thread_mask(threads), to_generator(source))


def clients(source: GeneratorLike) -> Generator:
    """Run `source` only on the client threads."""
    return OnThreads(_CLIENTS_MASK, to_generator(source))


def nemesis(source: GeneratorLike) -> Generator:
    """Run `source` only on the nemesis thread."""
    return OnThreads(_NEMESIS_MASK, to_generator(source))


class PackageThread(WrapperGenerator, frozen=True):
    """Suspends the schedule of a nemesis package while one of its operations is pending."""

    package: str

    def op(self, ctx: Context) -> GeneratorStep:
        """Poll the wrapped generator for an op, unless the package is busy."""
        if self.package in ctx.busy_packages:
            return PENDING, self
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        return result, (self if inner is self.inner else PackageThread(inner, self.package))


class AnyGenerator(CompositeGenerator, frozen=True):
    """Emits an op from whichever of several generators has one ready.

    A generator that returned a firm Pending is not polled again until its time.
    """

    idle_until: tuple[Nanos, ...] = ()  # That time, for each generator.

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit an op from the first child generator that has one ready, in a rotating order."""
        inner = self.inner
        n = len(inner)
        idle = old_idle = self.idle_until or (0,) * n
        # `ctx.pick_index(n)`, inlined. Varying the first generator prevents starvation.
        pos = ((ctx.index * GOLDEN_RATIO_HASH & 0xFFFFFFFF) * n) >> 32

        wake_at = FOREVER
        is_firm = True
        for _ in range(n):
            if idle[pos] > ctx.time:
                wake_at = min(wake_at, idle[pos])
                pos = pos + 1 if pos + 1 < n else 0
                continue
            gen = inner[pos]
            step = gen.op(ctx)
            result, next_gen = step if step is not None else _EXHAUSTED_STEP
            if next_gen is not gen:
                inner = (*inner[:pos], next_gen, *inner[pos + 1 :])
            if type(result) is Op:
                return result, AnyGenerator(inner, idle)
            if step is not None:
                wake_at = min(wake_at, result.at)  # type: ignore[union-attr]
                is_firm = is_firm and result.is_firm  # type: ignore[union-attr]
                if result.is_firm:  # type: ignore[union-attr]
                    idle = (*idle[:pos], result.at, *idle[pos + 1 :])  # type: ignore[union-attr]
            pos = pos + 1 if pos + 1 < n else 0

        # No child has an op ready. Drop the children that are exhausted.
        if NOTHING in inner:
            active = [i for i, child in enumerate(inner) if child is not NOTHING]
            inner = tuple(inner[i] for i in active)
            idle = tuple(idle[i] for i in active)
        if not inner:
            return None
        is_unchanged = inner is self.inner and idle is old_idle
        return Pending(wake_at, is_firm), (self if is_unchanged else AnyGenerator(inner, idle))

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to each child generator, and return the updated generator.

        An idle child whose state changes is no longer treated as idle, so it is asked for an op
        again.
        """
        inner = self.inner
        idle = self.idle_until
        for i, child in enumerate(self.inner):
            if not child.wants_events:
                continue
            updated = child.update(ctx, event)
            if updated is not child:
                inner = (*inner[:i], updated, *inner[i + 1 :])
                if idle:
                    idle = (*idle[:i], 0, *idle[i + 1 :])
        return self if inner is self.inner else AnyGenerator(inner, idle)


def any_of(*sources: GeneratorLike) -> Generator:
    """Emit ops from whichever source has one ready, choosing fairly if several do."""
    return AnyGenerator(tuple(to_generator(source) for source in sources))


class EachThread(Struct, frozen=True):
    """Runs a separate copy of a generator on every thread, or on every process."""

    template: Generator
    by_process: bool
    copies: Mapping[Any, Generator | None] = {}  # None means exhausted.

    @property
    def wants_events(self) -> bool:
        """Whether any thread's copy of the generator needs to receive history events.

        Events are delivered through the `update` method.
        """
        return self.template.wants_events or any(
            copy.wants_events for copy in self.copies.values() if copy
        )

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the next op of some free thread, from that thread's own copy of the generator."""
        copies = dict(self.copies)
        wake_at = PENDING.at
        for bit in _rotate(bit_indices(ctx.free), ctx):
            key = self._copy_key(bit, ctx)
            copy = copies.get(key, self.template)
            step = copy.op(ctx.restrict(1 << bit)) if copy else None
            if step is None:
                copies[key] = None  # This thread's copy is exhausted.
                continue
            result, copies[key] = step
            if type(result) is Op:
                return result, EachThread(self.template, self.by_process, copies)
            wake_at = min(wake_at, result.at)
        keys = [self._copy_key(bit, ctx) for bit in bit_indices(ctx.all)]
        if all(key in copies and copies[key] is None for key in keys):
            return None
        return Pending(wake_at), EachThread(self.template, self.by_process, copies)

    def _copy_key(self, bit: int, ctx: Context) -> Any:
        return ctx.processes[bit] if self.by_process else bit

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event only to the generator copy of the thread that caused it."""
        bit = ctx.thread_bit(event.process)
        key = event.process if self.by_process else bit
        copy = self.copies.get(key, self.template)
        if copy is None:
            return self
        changed = {**self.copies, key: copy.update(ctx.restrict(1 << bit), event)}
        return EachThread(self.template, self.by_process, changed)


def _rotate(bits: list[int], ctx: Context) -> list[int]:
    """Rotate the list of thread indexes `bits`, so that no thread is always first.

    The generator context `ctx` chooses the new first element deterministically.
    """
    if not bits:
        return bits
    start = ctx.pick_index(len(bits))
    return bits[start:] + bits[:start]


def each_thread(source: GeneratorLike) -> Generator:
    """Run a separate copy of `source` on every thread, until all copies are exhausted."""
    return EachThread(to_generator(source), False)


def each_process(source: GeneratorLike) -> Generator:
    """Run a separate copy of `source` on every process.

    The new process that follows an indeterminate operation gets a fresh copy. The generator ends
    when the copies of all current processes are exhausted.
    """
    return EachThread(to_generator(source), True)


def reserve(*args: int | GeneratorLike) -> Generator:
    """Reserve ranges of client threads for different sources.

    `reserve(5, writes, 10, cas, reads)` runs `writes` on the first 5 threads, `cas` on the next 10,
    and `reads` on the rest.
    """
    *pairs, rest = args
    assert len(pairs) % 2 == 0, "expected (count, source) pairs followed by a default source"
    reserved = []
    first = 0
    for count, source in zip(pairs[::2], pairs[1::2], strict=True):
        reserved.append(on_threads(range(first, first + count), source))
        first += count
    others = OnThreads(~thread_mask(range(first)), to_generator(rest))
    return AnyGenerator((*reserved, others))


class MixGenerator(CompositeGenerator, frozen=True):
    """Takes each op from a randomly chosen generator."""

    weights: tuple[float, ...]  # Cumulative; the last is 1.
    draws: LazyList

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit an op from a child generator that is chosen at random by weight."""
        inner = self.inner
        weights = self.weights
        draws = self.draws
        while True:
            i = 0
            draw = draws.item
            while draw >= weights[i]:
                i += 1
            step = inner[i].op(ctx)
            if step is not None:
                break
            if len(inner) == 1:
                return None
            inner = inner[:i] + inner[i + 1 :]
            weights = _remove_weight(weights, i)
        result, next_gen = step
        if next_gen is not inner[i]:
            inner = (*inner[:i], next_gen, *inner[i + 1 :])
        if type(result) is Op:
            draws = draws.next  # type: ignore[assignment]  # it never ends
        return result, MixGenerator(inner, weights, draws)


def mix(
    sources: Iterable[GeneratorLike], rng: Random, weights: Iterable[float] | None = None
) -> Generator:
    """Take each op from a random source, chosen uniformly or by `weights`.

    Exhausted sources are no longer chosen.
    """
    inner = tuple(to_generator(source) for source in sources)
    ratios = [1.0] * len(inner) if weights is None else list(weights)
    assert len(ratios) == len(inner) and min(ratios, default=0) >= 0
    weighted = [(child, ratio) for child, ratio in zip(inner, ratios, strict=True) if ratio > 0]
    draws = LazyList.from_iterable(_random_draws(Random(rng.getrandbits(64))))
    assert draws is not None and weighted, "mix needs at least one source with a positive weight"
    children = tuple(child for child, _ in weighted)
    cumulative_weights = _cumulative_weights([ratio for _, ratio in weighted])
    return MixGenerator(children, cumulative_weights, draws)


def _cumulative_weights(weights: list[float]) -> tuple[float, ...]:
    """Return the running sums of `weights`, normalized so that the last one is 1."""
    total = sum(weights)
    partial_sum = 0.0
    bounds = []
    for weight in weights:
        partial_sum += weight
        bounds.append(partial_sum / total)
    bounds[-1] = 1.0  # Guard against rounding, so that every draw in [0, 1) has a source.
    return tuple(bounds)


def _remove_weight(weights: tuple[float, ...], i: int) -> tuple[float, ...]:
    """Remove entry `i` from cumulative `weights`, and normalize the rest to end at 1."""
    individual = [upper - lower for lower, upper in zip((0.0, *weights), weights, strict=False)]
    return _cumulative_weights(individual[:i] + individual[i + 1 :])


def _random_draws(rng: Random) -> Iterator[float]:
    """Yield an endless stream of random numbers in [0, 1)."""
    while True:
        yield rng.random()


class FlipFlop(CompositeGenerator, frozen=True):
    """Takes an op from each generator in turn."""

    turn: int = 0

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit an op from the next child generator in round-robin order."""
        i = self.turn
        step = self.inner[i].op(ctx)
        if step is None:
            return None
        result, next_gen = step
        turn = (i + 1) % len(self.inner) if type(result) is Op else i
        return result, FlipFlop((*self.inner[:i], next_gen, *self.inner[i + 1 :]), turn)


def flip_flop(*sources: GeneratorLike) -> Generator:
    """Take one op from each source in rotation, until any source is exhausted."""
    return FlipFlop(tuple(to_generator(source) for source in sources))


def sequential(keys: Iterable[Any], source_for_key: Callable[[Any], GeneratorLike]) -> Generator:
    """Run `source_for_key(key)` for each key in turn, setting that key on its ops."""
    return sequence(with_key(key, source_for_key(key)) for key in keys)


class ConcurrentKeys(Struct, frozen=True):
    """Splits the client threads into groups, each of which works on a different key."""

    group_size: int
    source_for_key: Callable[[Any], GeneratorLike]
    keys: LazyList | None  # The keys that no group has started.
    # None until the first poll. An entry is None once its group has run out of keys.
    groups: tuple[Generator | None, ...] | None = None

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit an op from one of the thread groups, each of which works on its own key."""
        members = bit_indices(ctx.all & ~1)
        masks = [
            _bits_to_mask(members[i : i + self.group_size])
            for i in range(0, len(members), self.group_size)
        ]
        groups = list(self.groups or ())
        keys = self.keys
        while len(groups) < len(masks):
            group, keys = self._start_next_key(keys)
            groups.append(group)
        wake_at = PENDING.at
        n = len(groups)
        first = ctx.pick_index(n) if n else 0
        for i in (*range(first, n), *range(first)):
            step, keys = self._next_group_op(groups, i, keys, ctx.restrict(masks[i]))
            if step is None:
                continue
            result, _ = step
            if isinstance(result, Op):
                return result, ConcurrentKeys(
                    self.group_size, self.source_for_key, keys, tuple(groups)
                )
            wake_at = min(wake_at, result.at)
        if all(group is None for group in groups):
            return None
        return Pending(wake_at), ConcurrentKeys(
            self.group_size, self.source_for_key, keys, tuple(groups)
        )

    def _next_group_op(
        self, groups: list[Generator | None], i: int, keys: LazyList | None, ctx: Context
    ) -> tuple[GeneratorStep, LazyList | None]:
        """Poll the generator of thread group `i`, and return its result and the unused keys.

        A group whose generator is exhausted moves on to the next key. Updates `groups[i]` in place.
        """
        while (group := groups[i]) is not None:
            step = group.op(ctx) if ctx.free else (PENDING, group)
            if step is not None:
                _, groups[i] = step
                return step, keys
            groups[i], keys = self._start_next_key(keys)
        return None, keys

    def _start_next_key(self, keys: LazyList | None) -> tuple[Generator | None, LazyList | None]:
        """Return the generator for the next key and the remaining keys, or `(None, None)`."""
        if keys is None:
            return None, None
        return with_key(keys.item, self.source_for_key(keys.item)), keys.next

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to the generator of the thread group that caused it."""
        if self.groups is None or isinstance(event.process, str):
            return self
        members = bit_indices(ctx.all & ~1)
        bit = ctx.thread_bit(event.process)
        if bit not in members:
            return self
        i = members.index(bit) // self.group_size
        group = self.groups[i]
        if group is None or not group.wants_events:
            return self
        changed = group.update(
            ctx.restrict(_bits_to_mask(members[i * self.group_size : (i + 1) * self.group_size])),
            event,
        )
        groups = (*self.groups[:i], changed, *self.groups[i + 1 :])
        return ConcurrentKeys(self.group_size, self.source_for_key, self.keys, groups)


def concurrent(
    group_size: int, keys: Iterable[Any], source_for_key: Callable[[Any], GeneratorLike]
) -> Generator:
    """Work on several keys concurrently, with a group of `group_size` threads for each.

    Each group runs `source_for_key(key)` until it is exhausted, and then takes the next unused key.
    The last group may be smaller.
    """
    assert group_size > 0
    return ConcurrentKeys(group_size, source_for_key, LazyList.from_iterable(keys))


def _bits_to_mask(bits: Iterable[int]) -> int:
    return sum(1 << bit for bit in bits)


def with_key(key: Any, source: GeneratorLike) -> Generator:
    """Set `key` on every op of `source`."""
    return map_ops(lambda op: replace(op, key=key), source)
