"""Registers over independent keys: every value is written once, so a stale read gives itself away.

How a compare-and-set maps to each system is that system's to say; the rule for all is
conventions.md's: `precondition-failed` only where the value was compared at one point of the order
(with what it saw in `observed`), any other refusal says nothing about the value.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from random import Random
from typing import Any, Literal, Protocol

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.checker.linearizability.checker import Linearizable
from weaklink.checker.models.register import CasRegister, Register
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS
from weaklink.harness.base.options import Count, Options, Probability
from weaklink.harness.contracts.workload import (
    Workload,
    WorkloadOptions,
    numbered_keys,
    reads_of_every_key,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke

TRIES = 20  # of a final read, before it is given up
TRY_AGAIN = 250 * MS
OLDER = 0.15  # share of compare-and-sets that take one of the RECENT values seen, not the last
RECENT = 4


class Mix(Struct, frozen=True):
    """Shares of reads, writes and (the rest) compare-and-sets."""

    read: float
    write: float


class Client:
    """Makes the clients' operations: random keys, values counted up, so that none is written twice.

    A compare-and-set takes as old value what was last seen on its key (told by `heard`), and
    now and then something older, which is to be refused.
    """

    def __init__(
        self, keys: Sequence[int], mix: Mix, rng: Random, values: Iterator[int] | None = None
    ) -> None:
        self._keys, self._mix, self._rng = keys, mix, rng
        self._values = count(1) if values is None else values
        self._seen: dict[int, list[Any]] = {key: [None] for key in keys}  # newest last

    def __call__(self, ctx: gen.Context) -> Op:
        """The next operation."""
        key = self._keys[int(self._rng.random() * len(self._keys))]
        draw = self._rng.random()
        if draw < self._mix.read:
            return invoke("read", key=key)
        value = next(self._values)
        if draw < self._mix.read + self._mix.write:
            return invoke("write", value, key=key)
        return invoke("cas", (self._old(self._seen[key]), value), key=key)

    def _old(self, seen: Sequence[Any]) -> Any:
        if self._rng.random() < OLDER:
            return seen[int(self._rng.random() * len(seen))]
        return seen[-1]

    def heard(self, event: Op) -> None:
        """Remember the last few values that a key was known to have."""
        if event.type == OK and event.key in self._seen:
            value = event.value[1] if event.f == "cas" else event.value
            self._seen[event.key] = [*self._seen[event.key][1 - RECENT :], value]


class Hears(Protocol):
    """Makes operations that depend on the outcomes of earlier ones."""

    def heard(self, event: Op) -> None:
        """A line of the history: an invocation or a completion, of anybody."""
        ...


class Listening(Struct, frozen=True):
    """Emits the clients' operations, and reports to `client` when each begins and completes."""

    client: Hears
    inner: gen.Generator

    hears = True

    def op(self, ctx: gen.Context) -> gen.Step:
        """The next operation."""
        step = self.inner.op(ctx)
        return (step[0], Listening(self.client, step[1])) if step else None

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Report the event to the client."""
        self.client.heard(event)
        return self


class ReadersOptions(Options):
    """Clients that only read, and only through one node.

    Attributes:
        node: A node, or a role such as `leader` for any node that currently has it.
        threads: The number of such clients.
    """

    node: str
    threads: Count


class ReadRoutingOptions(WorkloadOptions):
    """Options that choose the nodes to which reads are sent.

    Attributes:
        round_robin_reads: Send reads to each node in turn.
        readers: Reserve some clients for reads through one node.
    """

    round_robin_reads: bool = False
    readers: ReadersOptions | UnsetType = UNSET


class RegisterOptions(ReadRoutingOptions):
    """Read and write independent registers, and check linearizability.

    Attributes:
        keys: The number of registers.
        read_ratio: The fraction of operations that are reads.
        read_mode: Passed on to the system. With `sync`, ZooKeeper syncs before each read.
    """

    keys: Count = 5
    read_ratio: Probability = 0.5
    read_mode: Literal["plain", "sync"] | UnsetType = UNSET


def register(options: RegisterOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of reads and writes."""
    return _workload("register", nodes, rng, options, cas=0.0)


def cas_register(options: RegisterOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a register workload in which half of the updates are compare-and-sets."""
    return _workload("cas-register", nodes, rng, options, cas=0.5)


def _workload(
    name: str, nodes: Sequence[NodeId], rng: Random, options: RegisterOptions, cas: float
) -> Workload:
    keys, read = numbered_keys(options.keys), options.read_ratio
    client = Client(keys, Mix(read, (1 - read) * (1 - cas)), rng)
    ops: Any = Listening(client, gen.lift(client)) if cas else gen.lift(client)
    ops, roles = route_reads(ops, options, keys, nodes, rng)
    model: Any = CasRegister() if cas else Register()
    return Workload(
        name=name,
        needs=frozenset({"read", "write", "cas"} if cas else {"read", "write"}),
        generator=ops,
        movable=True,
        final=gen.retry(
            [invoke("read", key=key, node=node) for key, node in reads_of_every_key(keys, nodes)],
            TRIES,
            TRY_AGAIN,
        ),
        checkers={"linearizable": Linearizable(model, unique=True)},
        system_options={"read_mode": options.read_mode} if options.read_mode else {},
        roles=roles,
        keys=len(keys),
        listable=True,
    )


class Spread:
    """Sends reads to each node in turn."""

    def __init__(self, nodes: Sequence[NodeId]) -> None:
        self._nodes = nodes
        self._next = count()

    def __call__(self, op: Op) -> Op:
        """The operation, sent through the next node if it is a read."""
        if op.f != "read":
            return op
        return replace(op, node=self._nodes[next(self._next) % len(self._nodes)])


class Readers:
    """Reads keys through one node, or through any that has said last that it has a role: of a
    leader that was cut off and of the new one each gets its share. Where nobody has it, any node
    is asked."""

    def __init__(self, keys: Sequence[int], node: str, nodes: Sequence[NodeId], rng: Random):
        self._keys, self._node, self._nodes, self._rng = keys, node, nodes, rng
        self._roles: dict[NodeId, str] = {}

    def __call__(self, ctx: gen.Context) -> Op:
        """The next read."""
        key, node = self._keys[int(self._rng.random() * len(self._keys))], self._node
        if node not in self._nodes:
            holders = [name for name in self._nodes if self._roles.get(name) == node] or self._nodes
            node = holders[int(self._rng.random() * len(holders))]
        return invoke("read", key=key, node=node)

    def heard(self, event: Op) -> None:
        """Remember what a node says that it is."""
        if event.f == "role" and isinstance(event.node, str):
            self._roles[event.node] = event.value[0]


def route_reads(
    ops: Any, options: ReadRoutingOptions, keys: Sequence[int], nodes: Sequence[NodeId], rng: Random
) -> tuple[Any, frozenset[str]]:
    """Apply `options` to the generator `ops`, and return it with the roles that it reads from."""
    if options.round_robin_reads:
        ops = gen.map(Spread(nodes), ops)
    if options.readers is UNSET:
        return ops, frozenset()
    threads, node = options.readers.threads, options.readers.node
    readers = Readers(keys, node, nodes, rng)
    reads = gen.lift(readers)
    if node in nodes:
        return gen.reserve(threads, reads, ops), frozenset()
    return gen.reserve(threads, Listening(readers, reads), ops), frozenset({node})
