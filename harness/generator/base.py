"""A generator says which operation comes next: its contract, and the values that count as one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Protocol, cast

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import INFO, INVOKE, NEMESIS, Op, ProcessId

FOREVER: Nanos = 1 << 62  # pending until something happens, not until a time
LOG = "log"  # the type of a line for the run's log, which is no operation

GOLDEN_RATIO_HASH = 0x9E3779B1  # 2**32 over the golden ratio: its multiples spread evenly


class Context(Struct, frozen=True, gc=False):
    """What a generator sees: the time, who is free, the index of the next line, and as `client_op_count` how
    many operations clients have begun.

    Threads are bits, so that restricting a context is one `&`: bit 0 is the nemesis, bit t + 1 is
    client thread t. `processes[bit]` is the process a thread runs now.
    """

    time: Nanos
    free: int
    all: int
    processes: tuple[ProcessId, ...]
    index: int = 0
    client_op_count: int = 0

    def pick_index(self, n: int) -> int:
        """A number from 0 to n - 1, each equally often as the history grows; one context always
        gives one number."""
        return ((self.index * GOLDEN_RATIO_HASH & 0xFFFFFFFF) * n) >> 32

    def restrict(self, mask: int) -> Context:
        """This context restricted to the threads of `mask`."""
        free, all_ = self.free & mask, self.all & mask
        return Context(self.time, free, all_, self.processes, self.index, self.client_op_count)

    def thread_bit(self, process: ProcessId) -> int:
        """The place of the thread that runs (or ran) this process: 0 for the nemesis."""
        if isinstance(process, str):
            return 0
        return process % (len(self.processes) - 1) + 1


class Pending(Struct, frozen=True, gc=False):
    """Nothing now: ask again at `at`, or sooner if something happens.

    `is_firm`: whatever happens that changes no generator, nothing comes before `at`.
    """

    at: Nanos = FOREVER
    is_firm: bool = False


PENDING = Pending()


class Generator(Protocol):
    """Immutable: asking changes nothing, and what it has become is part of the answer.

    An op that is returned is for now (`time` is the context's, `process` a free one), so nothing is
    ever made on speculation and thrown away. A generator that waits for a time says which.
    """

    @property
    def wants_events(self) -> bool:
        """Whether `update` can change it now; where not, nobody calls that."""
        ...

    def op(self, ctx: Context) -> GeneratorStep:
        """The next op, or Pending, with the generator that goes on from there; None at the end."""
        ...

    def update(self, ctx: Context, event: Op) -> Generator:
        """The generator after an op (of any process) was invoked or completed."""
        ...


GeneratorStep = tuple[Op | Pending, Generator] | None
# a Generator, an Op, a function of the context, an iterable of sources, or None
GeneratorLike = Any


def to_generator(source: GeneratorLike) -> Generator:
    """What counts as a generator, as one.

    An Op is emitted once. A function is called with the context for each op until it returns None;
    it may also return a source, which is then exhausted first. Since every op it makes is taken, it
    may count or draw at random. An iterable is its elements one after another (and may be endless).
    None is the end.
    """
    if source is None:
        return NOTHING
    if isinstance(source, Op):
        return SingleOpGenerator(source)
    if hasattr(source, "op") and hasattr(source, "update"):
        return cast(Generator, source)
    if callable(source):
        return FunctionGenerator(source)
    if isinstance(source, Iterable) and not isinstance(source, (str, bytes, dict)):
        return sequence(source)
    raise TypeError(f"not a generator: {source!r}")


class LazyList:
    """A linked list of what an iterator gives, each item taken from it once: positions in it are
    immutable, so a generator can hold one and be asked twice."""

    __slots__ = ("_next", "_source", "item")

    def __init__(self, item: Any, source: Iterator[Any]) -> None:
        self.item = item
        self._source: Iterator[Any] | None = source
        self._next: LazyList | None = None

    @classmethod
    def from_iterable(cls, items: Iterable[Any]) -> LazyList | None:
        """The first position, or None if there is no item."""
        source = iter(items)
        for item in source:
            return cls(item, source)
        return None

    @property
    def next(self) -> LazyList | None:
        """The position after this one, or None at the end."""
        if self._source is not None:
            for item in self._source:
                self._next = LazyList(item, self._source)
                break
            self._source = None
        return self._next


def fill_in_op(op: Op, ctx: Context) -> Op | None:
    """The op as invoked now by a free process (its own, if it names one); None if none is free."""
    free = ctx.free
    if not free:
        return None
    process = op.process
    if process == -1:
        width = len(ctx.processes)
        start = ctx.pick_index(width)
        later = free >> start
        bit = (
            start + (later & -later).bit_length() - 1 if later else (free & -free).bit_length() - 1
        )
        process = ctx.processes[bit]
    else:
        bit = ctx.thread_bit(process)
        if not free >> bit & 1 or ctx.processes[bit] != process:
            return None
    kind = INVOKE if bit else INFO  # the nemesis's ops are info both times
    if op.type == LOG:
        kind = LOG
    return Op(
        ctx.index,
        ctx.time,
        process,
        kind,
        op.f,
        op.value,
        UNSET,
        op.key,
        op.node,
        op.session,
        op.seq,
    )


class IgnoresEvents(Struct, frozen=True):
    """A generator that no event changes."""

    wants_events = False

    def update(self, ctx: Context, event: Op) -> Generator:
        return cast(Generator, self)


class WrapperGenerator(Struct, frozen=True):
    """A generator around another, which is all that events change."""

    inner: Generator

    @property
    def wants_events(self) -> bool:
        return self.inner.wants_events

    def update(self, ctx: Context, event: Op) -> Generator:
        inner = self.inner.update(ctx, event)
        return cast(Generator, self if inner is self.inner else replace(self, inner=inner))


class CompositeGenerator(Struct, frozen=True):
    """A generator that chooses among several, which are all that events change."""

    inner: tuple[Generator, ...]

    @property
    def wants_events(self) -> bool:
        for g in self.inner:  # asked for every event, and `any` takes longer
            if g.wants_events:
                return True
        return False

    def update(self, ctx: Context, event: Op) -> Generator:
        inner = tuple(g.update(ctx, event) if g.wants_events else g for g in self.inner)
        return cast(Generator, replace(self, inner=inner))


class EmptyGenerator(IgnoresEvents, frozen=True):
    """The generator that has no ops."""

    def op(self, ctx: Context) -> GeneratorStep:
        return None


NOTHING = EmptyGenerator()


class SingleOpGenerator(IgnoresEvents, frozen=True):
    """One op, not before the time it names (if it names one)."""

    invocation: Op

    def op(self, ctx: Context) -> GeneratorStep:
        if self.invocation.time > ctx.time:
            return Pending(self.invocation.time, True), self
        filled = fill_in_op(self.invocation, ctx)
        return (PENDING, self) if filled is None else (filled, NOTHING)


class FunctionGenerator(IgnoresEvents, frozen=True):
    """A function of the context, called for each op until it returns None."""

    function: Callable[[Context], GeneratorLike]

    def op(self, ctx: Context) -> GeneratorStep:
        if not ctx.free:
            return PENDING, self  # a function may draw at random: do not waste what it makes
        result = self.function(ctx)
        if result is None:
            return None
        if type(result) is Op and result.time <= ctx.time:
            filled = fill_in_op(result, ctx)
            if filled is not None:
                return filled, self
        return SequenceGenerator(to_generator(result), LazyList(self, iter(()))).op(ctx)


class SequenceGenerator(Struct, frozen=True):
    """Emits the ops of one generator after another."""

    current: Generator
    rest: LazyList | None  # of sources

    @property
    def wants_events(self) -> bool:
        return self.current.wants_events

    def op(self, ctx: Context) -> GeneratorStep:
        current, rest = self.current, self.rest
        while (step := current.op(ctx)) is None:
            if rest is None:
                return None
            current, rest = to_generator(rest.item), rest.next
        result, next_gen = step
        if rest is None:
            return result, next_gen
        if next_gen is self.current and rest is self.rest:
            return result, self
        return result, SequenceGenerator(next_gen, rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        current = self.current.update(ctx, event)
        return self if current is self.current else SequenceGenerator(current, self.rest)


def sequence(sources: Iterable[GeneratorLike]) -> Generator:
    """Each source in turn, the next when one is exhausted."""
    first = LazyList.from_iterable(sources)
    return NOTHING if first is None else SequenceGenerator(to_generator(first.item), first.next)


def bit_indices(mask: int) -> list[int]:
    """The places of the bits that are set, lowest first."""
    indices = []
    while mask:
        lowest_bit = mask & -mask
        indices.append(lowest_bit.bit_length() - 1)
        mask ^= lowest_bit
    return indices


def thread_mask(threads: Iterable[int | str]) -> int:
    """The bits of threads by name."""
    mask = 0
    for thread in threads:
        mask |= 1 if thread == NEMESIS else 1 << (int(thread) + 1)
    return mask
