"""Register workloads over independent keys. Unique values make stale reads easy to identify.

Each system implements compare-and-set in its own way, but all follow one rule. The error
`precondition-failed` means that the value was compared atomically and did not match; the value
found is then in `observed`. Any other failure implies nothing about the value.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import count
from math import isclose
from random import Random
from typing import Any, Literal, Protocol

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.models.register import CasRegisterModel, RegisterModel
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.options import Count, OptionCode, OptionError, Options, Probability
from weaklink.harness.clients.served import Outcome, classify_outcome
from weaklink.harness.generator.script import EventTap
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, OK, Op, ProcessId, invoke
from weaklink.harness.interfaces.service_check import ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import ValueSize, Workload, key_node_pairs
from weaklink.workloads.cold_keys import ColdKeys, KeyCheckpoint
from weaklink.workloads.keys import REGISTER_WRITES_PER_KEY, KeyPool, KeyPoolOptions
from weaklink.workloads.level_option import IsolationLevels

FINAL_READ_ATTEMPTS = 20
FINAL_READ_RETRY_DELAY = 250 * MS
# With the pause before the final reads, this is about the 30 s that clients wait for a recovery.
FINAL_READ_ANSWER_TIMEOUT = 24 * SECOND
RETIRED_KEYS_PER_ROUND = 64
# The fraction of compare-and-sets that expect a random recent value instead of the latest.
STALE_CAS_PROBABILITY = 0.15
MAX_RECENT_VALUES = 4


def retry_final_reads(reads: list[Op]) -> gen.Generator:
    """Return a generator that retries each of `reads`, and waits for a node that is still down.

    Clients that fail over do not notice such a node, so the final reads may be the first to ask it.
    """
    return gen.retry(
        reads, FINAL_READ_ATTEMPTS, FINAL_READ_RETRY_DELAY, answer_timeout=FINAL_READ_ANSWER_TIMEOUT
    )


class FinalKeyReads(Struct, frozen=True):
    """A generator that reads the active keys of a pool, and then its retired keys, newest first.

    The keys are read in rounds, each by all clients in parallel. A node is left out of later
    rounds if it served no read, or never answered one despite all retries. Waiting for it on each
    of thousands of keys would take hours, and the availability check reports its failures.
    Transactions name no node, so any that keeps failing ends the reads.

    A follower that was left out may have become the leader since. Keys that no node has served in
    a round are therefore read once more, through the nodes that have only refused.

    Attributes:
        pool: The keys. It is first consulted when the final reads begin.
        make_reads: Returns the operations that read some keys.
        current_round: The generator of this round's reads, or None before the first round.
        retired_left: The number of retired keys that remain for later rounds.
        pending: The latest invocation of each process.
        unanswered: The reads whose latest attempt got no answer.
        serving: The nodes that have served a read in this round. UNSET stands for any node.
        asked: The nodes that this round asks.
        unread_keys: The keys of this round that no node has served.
        refusing: The nodes that this round leaves out, although they have answered every read.
    """

    pool: KeyPool
    make_reads: Callable[[Sequence[int]], list[Op]]
    current_round: gen.Generator | None = None
    retired_left: int = 0
    pending: Mapping[ProcessId, Op] = {}
    unanswered: tuple[Op, ...] = ()
    serving: frozenset[NodeId | UnsetType] = frozenset()
    asked: frozenset[NodeId | UnsetType] = frozenset()
    unread_keys: tuple[Any, ...] = ()
    refusing: frozenset[NodeId | UnsetType] = frozenset()

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the next read, starting another round if the current one is complete."""
        if self.current_round is None:
            reads = [read for key in self.pool.active for read in self.make_reads([key])]
            return self._start_round(reads, len(self.pool.retired)).op(ctx)
        step = self.current_round.op(ctx)
        if step is not None:
            return step[0], replace(self, current_round=step[1])

        silent = {read.node for read in self.unanswered}
        reads = [read for read in self.make_reads(self.unread_keys) if read.node in self.refusing]
        if reads:
            second_try = self._start_round(reads, self.retired_left)
            asked = (self.asked | self.refusing) - silent
            return replace(second_try, asked=asked, serving=self.serving - silent).op(ctx)

        start = max(0, self.retired_left - RETIRED_KEYS_PER_ROUND)
        keys = self.pool.retired[start : self.retired_left][::-1]
        nodes = self.serving - silent
        reads = [read for read in self.make_reads(keys) if read.node in nodes]
        if not reads:
            return None
        refusing = (self.refusing | self.asked) - nodes - silent
        return replace(self._start_round(reads, start), refusing=refusing).op(ctx)

    def _start_round(self, reads: list[Op], retired_left: int) -> FinalKeyReads:
        return FinalKeyReads(
            self.pool,
            self.make_reads,
            retry_final_reads(reads),
            retired_left,
            asked=frozenset(read.node for read in reads),
            unread_keys=tuple(dict.fromkeys(read.key for read in reads if read.node)),
        )

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Pass a history event to the current round, and record the outcome of its read."""
        if self.current_round is None:
            return self
        updated = replace(self, current_round=self.current_round.update(ctx, event))
        if event.type == INVOKE:
            read = invoke(event.f, event.value, key=event.key, node=event.node)
            return replace(updated, pending={**self.pending, event.process: read})
        if event.process not in self.pending:
            return updated
        read = self.pending[event.process]
        unanswered = tuple(other for other in self.unanswered if other != read)
        if event.type == OK:
            unread_keys = tuple(key for key in self.unread_keys if key != read.key)
            updated = replace(updated, serving=self.serving | {read.node}, unread_keys=unread_keys)
        elif read.f == "txn" or classify_outcome(event) is Outcome.NO_ANSWER:
            unanswered += (read,)
        return replace(updated, unanswered=unanswered)


def read_keys_on_each_node(pool: KeyPool, nodes: Sequence[NodeId]) -> gen.Generator:
    """Return the final reads of a pool's keys, with a `read` for each key and node."""

    def make_reads(keys: Sequence[int]) -> list[Op]:
        return [invoke("read", key=key, node=node) for key, node in key_node_pairs(keys, nodes)]

    return FinalKeyReads(pool, make_reads)


class RegisterOpMix(Struct, frozen=True):
    """The proportions of the operations on registers.

    Attributes:
        read_ratio: The fraction of operations that are reads.
        write_ratio: The fraction that are writes. The remaining ones are compare-and-sets.
        delete_ratio: The fraction of those writes and compare-and-sets that deletes replace.
        separate_deletes: Whether half of the keys get no deletes, and the others no
            compare-and-sets.
    """

    read_ratio: float
    write_ratio: float
    delete_ratio: float = 0.0
    separate_deletes: bool = False


class RegisterOpGenerator:
    """Generates register operations on random keys, with unique, increasing values.

    A compare-and-set usually expects the last value that `on_event` saw for its key. Occasionally
    it expects an older value, and should then fail.

    `values` supplies the unique values to write. The default is 1, 2, 3, and so on.
    """

    def __init__(
        self,
        pool: KeyPool,
        mix: RegisterOpMix,
        rng: Random,
        values: Iterator[int] | None = None,
    ) -> None:
        self._pool = pool
        self._mix = mix
        self._has_cas = not isclose(mix.read_ratio + mix.write_ratio, 1)
        self._rng = rng
        self._values = count(1) if values is None else values
        self._recent_values: dict[int, list[Any]] = {}  # newest last

    def __call__(self, ctx: gen.Context) -> Op:
        """Return an operation on a random register."""
        return self.make_op(self._pool.choose_key())

    def make_op(self, key: int) -> Op:
        """Return a read, write, compare-and-set or delete for the active register `key`."""
        roll = self._rng.random()
        if roll < self._mix.read_ratio:
            return invoke("read", key=self._pool.redirect_read(key))
        if self._allows_delete(key) and self._rng.random() < self._mix.delete_ratio:
            return invoke("delete", key=key)
        value = next(self._values)
        if roll < self._mix.read_ratio + self._mix.write_ratio or self._is_for_deletes(key):
            return invoke("write", value, key=key)
        expected = self._choose_expected_value(self._recent_values.get(key, [None]))
        return invoke("cas", (expected, value), key=key)

    def _is_for_deletes(self, key: int) -> bool:
        """Return whether deletes are separate, and `key` is one of those that get them."""
        generation, slot = divmod(key - 1, len(self._pool.active))
        return self._mix.separate_deletes and (generation + slot) % 2 == 1

    def _allows_delete(self, key: int) -> bool:
        if self._mix.separate_deletes:
            return self._is_for_deletes(key)
        return self._mix.delete_ratio > 0

    def _choose_expected_value(self, recent_values: Sequence[Any]) -> Any:
        """Choose the value that a compare-and-set expects: usually the latest, sometimes older."""
        if self._rng.random() < STALE_CAS_PROBABILITY:
            return recent_values[int(self._rng.random() * len(recent_values))]
        return recent_values[-1]

    def on_event(self, event: Op) -> None:
        """Record the value that an operation observed or wrote, and count it if it wrote."""
        if event.type != OK or not isinstance(event.key, int):
            return
        # A client need not repeat the arguments in its completion.
        value = event.value[1] if event.f == "cas" and event.value else event.value
        earlier = self._recent_values.get(event.key, [None])
        self._recent_values[event.key] = [*earlier[1 - MAX_RECENT_VALUES :], value]
        if event.f != "read":
            self._pool.record_write(event.key)

    def check_service(self, key: int) -> ServiceSteps:
        """Write a register and read it, with a compare-and-set and a delete if the mix has them."""
        write = yield ServiceStep(lambda: invoke("write", next(self._values), key=key))
        if self._has_cas and not self._is_for_deletes(key):
            # Another session might not have seen the write yet.
            yield ServiceStep(
                lambda: invoke("cas", (write.invoke.value, next(self._values)), key=key),
                client=write.invoke.process,
            )
        if not self._allows_delete(key):
            yield from read_key(key)
            return
        # Where reads may be stale, null shows the delete only after a read has found a value.
        yield ServiceStep(invoke("read", key=key), lambda value: value is not None)
        yield ServiceStep(invoke("delete", key=key))
        yield ServiceStep(invoke("read", key=key), lambda value: value is None)


def read_key(key: Any) -> ServiceSteps:
    """Read a key as a step of the service check. The workload's checker verifies the value."""
    yield ServiceStep(invoke("read", key=key))


class OpEventListener(Protocol):
    """An operation source that depends on the outcomes of earlier operations."""

    def on_event(self, event: Op) -> None:
        """Handle an invocation or completion from any process."""
        ...


class FeedbackGenerator(Struct, frozen=True):
    """A generator that wraps `inner`, and forwards history events to `listener`."""

    listener: OpEventListener
    inner: gen.Generator

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Return the wrapped generator's next operation and this generator's next state."""
        step = self.inner.op(ctx)
        return (step[0], FeedbackGenerator(self.listener, step[1])) if step else None

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Pass a history event to the listener. The wrapped generator does not receive it."""
        self.listener.on_event(event)
        return self


class ReadersOptions(Options):
    """Clients that only read, and only through one node.

    Attributes:
        node: A node, or a role such as `leader` for any node that currently has it.
        threads: The number of such clients.
    """

    node: str
    threads: Count


class ReadRoutingOptions(KeyPoolOptions):
    """Options that choose the nodes to which reads are sent.

    Attributes:
        round_robin_reads: Send reads to each node in turn.
        readers: Reserve some clients for reads through one node.
    """

    round_robin_reads: bool = False
    readers: ReadersOptions | UnsetType = UNSET


class RegisterMixOptions(ReadRoutingOptions):
    """The options that all register workloads share.

    Attributes:
        keys: The number of registers that are active at a time.
        read_ratio: The fraction of operations that are reads.
        delete_ratio: The fraction of updates that delete the register, which then reads as null.
            The default is 0.2 if the system can delete, and is your own or runs episodes.
            Otherwise it is 0.
        separate_deletes: Send deletes to half of the keys, and compare-and-sets to the others. A
            key with both can take very long to check. This is the default if either operation is.
        cold_ratio: The fraction of writes and deletes that go to cold keys, which are updated only
            once or twice. The default is 0.15 for your own programs and with episodes, unless the
            plan chooses the keys. Otherwise it is 0.
        read_mode: Passed on to the system. With `sync`, ZooKeeper syncs before each read.
        value_size: The size of each written value, such as `100KB`. The history still has only its
            number.
    """

    keys: Count = 5
    read_ratio: Probability = 0.5
    delete_ratio: Probability | UnsetType = UNSET
    separate_deletes: bool | UnsetType = UNSET
    cold_ratio: Probability | UnsetType = UNSET
    read_mode: Literal["plain", "sync"] | UnsetType = UNSET
    value_size: ValueSize = 0

    def find_errors(self) -> Iterator[OptionError]:
        has_one_key = self.keys == 1 and self.writes_per_key is UNSET
        if self.cold_ratio and (has_one_key or self.writes_per_key == "unlimited"):
            message = "cold keys are new keys, but this workload never replaces its keys"
            yield OptionError(("cold_ratio",), message, OptionCode.CONFLICT)


class RegisterOptions(RegisterMixOptions):
    """Read and write registers, and check linearizability or a weaker level.

    Attributes:
        level: The consistency level to check instead of linearizability, such as `causal` or
            `read-your-writes`. Separate several with commas. The check is then named `consistency`.
        cas_ratio: The fraction of writes that become compare-and-sets, none of which expects null.
            The default is 0.5 if your own client defines `cas`, and otherwise 0.
    """

    level: IsolationLevels | None = None
    cas_ratio: Probability | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        yield from super().find_errors()
        if self.cas_ratio and self.level is not None:
            message = "a compare-and-set can only be checked for linearizability: remove `level`"
            yield OptionError(("cas_ratio",), message, OptionCode.CONFLICT)


def build_register_workload(
    options: RegisterOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload of reads and writes."""
    workload = _build_workload("register", nodes, rng, options, options.cas_ratio or 0.0)
    if options.cas_ratio:
        return replace(workload, generator=gen.map(replace_null_cas_with_write, workload.generator))
    if options.level is None:
        return workload
    from weaklink.checker.transactions import TransactionChecker  # It is slow to import.

    return replace(workload, checkers={"consistency": TransactionChecker(options.level)})


class CasRegisterOptions(RegisterMixOptions):
    """Read, write and compare-and-set independent registers, and check linearizability.

    Attributes:
        cas_missing_keys: Create keys with a compare-and-set that expects null. With `false`, a
            write takes its place. A plan that defines a program's `cas` must set this option.
    """

    cas_missing_keys: bool = True


def build_cas_register_workload(
    options: CasRegisterOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a register workload in which half of the updates are compare-and-sets."""
    workload = _build_workload("cas-register", nodes, rng, options, cas_ratio=0.5)
    if options.cas_missing_keys:
        return workload
    return replace(workload, generator=gen.map(replace_null_cas_with_write, workload.generator))


def replace_null_cas_with_write(op: Op) -> Op:
    """Turn a compare-and-set that expects None into a plain write; keep other operations."""
    if op.f != "cas" or op.value[0] is not None:
        return op
    return replace(op, f="write", value=op.value[1])


def _build_workload(
    name: str, nodes: Sequence[NodeId], rng: Random, options: RegisterMixOptions, cas_ratio: float
) -> Workload:
    """Build a register workload in which `cas_ratio` of the updates are compare-and-sets."""
    pool = KeyPool(options, REGISTER_WRITES_PER_KEY, rng)
    read_ratio = options.read_ratio
    mix = RegisterOpMix(
        read_ratio,
        (1 - read_ratio) * (1 - cas_ratio),
        options.delete_ratio or 0.0,
        separate_deletes=bool(options.separate_deletes and options.delete_ratio and cas_ratio),
    )
    source = RegisterOpGenerator(pool, mix, rng)
    ops: Any = gen.to_generator(source)
    if cas_ratio or pool.replaces_keys:
        ops = FeedbackGenerator(source, ops)
    cold = ColdKeys(pool, options.cold_ratio or 0.0, rng)
    if options.cold_ratio:
        ops = EventTap(gen.map(cold.redirect, ops), cold.on_event)
    ops, roles = route_reads(ops, options, pool, nodes, rng)
    model: Any = CasRegisterModel() if cas_ratio else RegisterModel()
    required_ops = {"read", "write"}
    if cas_ratio:
        required_ops.add("cas")
    if options.delete_ratio:
        required_ops.add("delete")
    return Workload(
        name=name,
        required_operations=frozenset(required_ops),
        generator=ops,
        supports_pinned_clients=True,
        final_generator=read_keys_on_each_node(pool, nodes),
        checkpoint_reads=KeyCheckpoint(pool, cold, nodes, rng).list_reads,
        checkers={"linearizable": LinearizabilityChecker(model, require_unique_values=True)},
        system_options={"read_mode": options.read_mode} if options.read_mode else {},
        roles=roles,
        keys=options.keys,
        replaces_keys=pool.replaces_keys,
        supports_op_list=True,
        service_sequence=pool.make_service_sequence(
            source.check_service, read_key, sends_reads=read_ratio > 0
        ),
        value_size=options.value_size,
    )


class RoundRobinReadRouter:
    """Sends reads to each node in turn."""

    def __init__(self, nodes: Sequence[NodeId]) -> None:
        self._nodes = nodes
        self._counter = count()

    def __call__(self, op: Op) -> Op:
        """Return `op` addressed to the next node if it is a read, and unchanged otherwise."""
        if op.f != "read":
            return op
        return replace(op, node=self._nodes[next(self._counter) % len(self._nodes)])


class PinnedReadGenerator:
    """Generates reads through one node, or through any node that currently claims a role.

    If several nodes claim the role, such as an isolated leader and its successor, reads are spread
    over all of them. If none does, reads go to any node.
    """

    def __init__(self, pool: KeyPool, target: str, nodes: Sequence[NodeId], rng: Random):
        self._pool = pool
        self._target = target
        self._nodes = nodes
        self._rng = rng
        self._roles: dict[NodeId, str] = {}

    def __call__(self, ctx: gen.Context) -> Op:
        """Return a read of a random key, addressed to this generator's target.

        The target is either a node's name or a role such as "leader". For a role, a random node
        with that role is chosen, or any node if none has the role.
        """
        key = self._pool.redirect_read(self._pool.choose_key())
        node = self._target
        if node not in self._nodes:
            candidates = [
                name for name in self._nodes if self._roles.get(name) == node
            ] or self._nodes
            node = candidates[int(self._rng.random() * len(candidates))]
        return invoke("read", key=key, node=node)

    def on_event(self, event: Op) -> None:
        """Record the role that a node reports."""
        if event.f == "role" and isinstance(event.node, str):
            self._roles[event.node] = event.value[0]


def route_reads(
    ops: Any, options: ReadRoutingOptions, pool: KeyPool, nodes: Sequence[NodeId], rng: Random
) -> tuple[Any, frozenset[str]]:
    """Wrap the operation generator `ops`, so that reads go to the nodes that `options` select.

    Returns:
        The new generator, and the node roles (such as "leader") to which read-only clients send
            their reads.
    """
    if options.round_robin_reads:
        ops = gen.map(RoundRobinReadRouter(nodes), ops)
    if options.readers is UNSET:
        return ops, frozenset()
    threads = options.readers.threads
    node = options.readers.node
    readers = PinnedReadGenerator(pool, node, nodes, rng)
    reads = gen.to_generator(readers)
    if node in nodes:
        return gen.reserve(threads, reads, ops), frozenset()
    return gen.reserve(threads, FeedbackGenerator(readers, reads), ops), frozenset({node})
