"""The Generator protocol, and the conversion of plain values to generators."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Protocol, cast

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import INFO, INVOKE, NEMESIS, Op, ProcessId

FOREVER: Nanos = 1 << 62  # As a wake-up time: wait for an event, with no deadline.
LOG = "log"  # The op type of a log message, which is not recorded in the history.
# The types of ops that instruct the interpreter, and occupy no thread. See script.py.
DRIVER_REQUEST = "driver-request"  # Its value is a command for the driver.
RECORD = "record"  # It becomes an observation in the history.
NEW_CLIENTS = "new-clients"

GOLDEN_RATIO_HASH = 0x9E3779B1  # 2**32 divided by the golden ratio; its multiples spread evenly.


class Context(Struct, frozen=True, gc=False):
    """The state of the run that a generator can see.

    Sets of threads are bit masks, so that restricting a context takes one `&`. Bit 0 is the
    nemesis, and bit t + 1 is client thread t. A nemesis op that names a package occupies only that
    package, and leaves bit 0 free for the others.

    Attributes:
        time: The current time.
        free: The threads that have no pending operation.
        all: All threads that the generator may use.
        processes: The process that each thread currently runs, indexed by bit.
        index: The history index of the next op.
        client_op_count: The number of operations that clients have invoked so far.
        busy_packages: The nemesis packages that have a pending operation.
    """

    time: Nanos
    free: int
    all: int
    processes: tuple[ProcessId, ...]
    index: int = 0
    client_op_count: int = 0
    busy_packages: frozenset[str] = frozenset()

    @property
    def is_idle(self) -> bool:
        """Whether no operation is pending on any of the generator's threads."""
        return self.free == self.all and not (self.all & 1 and self.busy_packages)

    def pick_index(self, n: int) -> int:
        """Choose a pseudorandom number in `range(n)` by hashing the current history index.

        The choice is deterministic and evenly distributed.
        """
        return ((self.index * GOLDEN_RATIO_HASH & 0xFFFFFFFF) * n) >> 32

    def restrict(self, mask: int) -> Context:
        """Return this context restricted to the threads in `mask`."""
        free = self.free & mask
        all_ = self.all & mask
        return Context(
            self.time,
            free,
            all_,
            self.processes,
            self.index,
            self.client_op_count,
            self.busy_packages,
        )

    def thread_bit(self, process: ProcessId) -> int:
        """Return the position in thread bit masks of the thread that runs or ran `process`.

        It is 0 for the nemesis, and t + 1 for client thread t.
        """
        if isinstance(process, str):
            return 0
        return process % (len(self.processes) - 1) + 1


class Pending(Struct, frozen=True, gc=False):
    """A generator's result when it has no op to emit yet.

    Attributes:
        at: When to poll the generator again, unless an event occurs first.
        is_firm: If true, there is no op before `at` unless an event changes the generator.
    """

    at: Nanos = FOREVER
    is_firm: bool = False


PENDING = Pending()


class Generator(Protocol):
    """An immutable source of operations. Its methods return the generator's next state.

    A returned op is invoked immediately: its time is the context's, and its process is free. Ops
    are therefore never created speculatively and discarded. A generator that waits for a time
    returns that time in a Pending.
    """

    @property
    def wants_events(self) -> bool:
        """Whether `update` can currently change this generator. If not, callers skip it."""
        ...

    def op(self, ctx: Context) -> GeneratorStep:
        """Poll for the next operation, and return it with the generator's next state.

        The operation is a `Pending` if none is ready yet. The result is None if the generator is
        exhausted.
        """
        ...

    def update(self, ctx: Context, event: Op) -> Generator:
        """Return the next generator after `event`, an invocation or completion by any process."""
        ...


GeneratorStep = tuple[Op | Pending, Generator] | None
# A Generator, an Op, a function of the context, an iterable of these, or None.
GeneratorLike = Any


def to_generator(source: GeneratorLike) -> Generator:
    """Convert a generator-like value to a Generator.

    An Op is emitted once. An iterable, which may be infinite, yields its elements in turn. None
    yields nothing.

    A function is called with the context for each op, until it returns None. If it returns a
    generator-like value, that is exhausted before the next call. Every op that the function creates
    is used, so it may keep a counter or use randomness.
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
    """A node of a linked list that consumes an iterator lazily.

    Each item is taken from the iterator once, so a generator can hold a node and be polled
    repeatedly with the same result.
    """

    __slots__ = ("_next", "_source", "item")

    def __init__(self, item: Any, source: Iterator[Any]) -> None:
        self.item = item
        self._source: Iterator[Any] | None = source
        self._next: LazyList | None = None

    @classmethod
    def from_iterable(cls, items: Iterable[Any]) -> LazyList | None:
        """Build a lazy linked list of `items`, and return its head, or None if it is empty."""
        source = iter(items)
        for item in source:
            return cls(item, source)
        return None

    @property
    def next(self) -> LazyList | None:
        """The next node, or None at the end."""
        if self._source is not None:
            for item in self._source:
                self._next = LazyList(item, self._source)
                break
            self._source = None
        return self._next


def fill_in_op(op: Op, ctx: Context) -> Op | None:
    """Return `op` as an invocation at the current time by a free process, or None if none is free.

    If `op` names a process, only that process may invoke it.
    """
    free = ctx.free
    if not free:
        return None
    process = op.process
    if process == -1:  # Any process will do.
        width = len(ctx.processes)
        start = ctx.pick_index(width)
        # Take the first free thread from `start` on, wrapping around. The expression
        # `(mask & -mask).bit_length() - 1` is the index of a mask's lowest set bit.
        later = free >> start
        if later:
            bit = start + (later & -later).bit_length() - 1
        else:
            bit = (free & -free).bit_length() - 1
        process = ctx.processes[bit]
    else:
        bit = ctx.thread_bit(process)
        if not free >> bit & 1 or ctx.processes[bit] != process:
            return None
    kind = INVOKE if bit else INFO  # Nemesis invocations and completions both have type info.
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
    """Base class for generators that events do not affect."""

    wants_events = False

    def update(self, ctx: Context, event: Op) -> Generator:
        """Return this generator unchanged, because history events do not affect it."""
        return cast(Generator, self)


class WrapperGenerator(Struct, frozen=True):
    """Base class for generators that wrap one generator and forward events to it."""

    inner: Generator

    @property
    def wants_events(self) -> bool:
        """Whether the wrapped generator needs `update` calls for history events."""
        return self.inner.wants_events

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to the wrapped generator, and return the updated wrapper."""
        inner = self.inner.update(ctx, event)
        return cast(Generator, self if inner is self.inner else replace(self, inner=inner))


class CompositeGenerator(Struct, frozen=True):
    """Base class for generators that choose among several generators and forward events to them."""

    inner: tuple[Generator, ...]

    @property
    def wants_events(self) -> bool:
        """Whether any child generator needs `update` calls for history events."""
        for child in self.inner:  # Hot path: a loop is faster than `any`.
            if child.wants_events:
                return True
        return False

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to each child generator, and return the updated composite."""
        inner = tuple(
            child.update(ctx, event) if child.wants_events else child for child in self.inner
        )
        return cast(Generator, replace(self, inner=inner))


class EmptyGenerator(IgnoresEvents, frozen=True):
    """The generator that has no ops."""

    def op(self, ctx: Context) -> GeneratorStep:
        """Return None, which means that the generator is exhausted."""
        return None


NOTHING = EmptyGenerator()


class SingleOpGenerator(IgnoresEvents, frozen=True):
    """Emits one op, no earlier than the op's time if it has one."""

    invocation: Op

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the single operation once its time has come and a thread is free."""
        if self.invocation.time > ctx.time:
            return Pending(self.invocation.time, True), self
        filled = fill_in_op(self.invocation, ctx)
        return (PENDING, self) if filled is None else (filled, NOTHING)


class FunctionGenerator(IgnoresEvents, frozen=True):
    """Calls a function of the context for each op, until it returns None."""

    function: Callable[[Context], GeneratorLike]

    def op(self, ctx: Context) -> GeneratorStep:
        """Call the function to get the next operation, if a thread is free to run it."""
        if not ctx.free:
            return PENDING, self  # Do not call the function for an op that cannot be used.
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
    rest: LazyList | None  # The remaining sources.

    @property
    def wants_events(self) -> bool:
        """Whether the currently running child generator needs `update` calls."""
        return self.current.wants_events

    def op(self, ctx: Context) -> GeneratorStep:
        """Poll the current child generator for an op, moving on when it is exhausted."""
        current = self.current
        rest = self.rest
        while (step := current.op(ctx)) is None:
            if rest is None:
                return None
            current = to_generator(rest.item)
            rest = rest.next
        result, next_gen = step
        if rest is None:
            return result, next_gen
        if next_gen is self.current and rest is self.rest:
            return result, self
        return result, SequenceGenerator(next_gen, rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to the current child generator, and return the new sequence."""
        current = self.current.update(ctx, event)
        return self if current is self.current else SequenceGenerator(current, self.rest)


def sequence(sources: Iterable[GeneratorLike]) -> Generator:
    """Emit the ops of each source in turn, moving on when one is exhausted."""
    first = LazyList.from_iterable(sources)
    return NOTHING if first is None else SequenceGenerator(to_generator(first.item), first.next)


def bit_indices(mask: int) -> list[int]:
    """Return the indexes of the set bits in ascending order."""
    indices = []
    while mask:
        lowest_bit = mask & -mask
        indices.append(lowest_bit.bit_length() - 1)
        mask ^= lowest_bit
    return indices


def thread_mask(threads: Iterable[int | str]) -> int:
    """Return the bit mask for `threads`, which are client thread numbers or NEMESIS."""
    mask = 0
    for thread in threads:
        bit = 0 if thread == NEMESIS else int(thread) + 1
        mask |= 1 << bit
    return mask
