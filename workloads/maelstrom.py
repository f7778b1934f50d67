"""Maelstrom's ten workloads, for programs that speak its protocol (doc/workloads.md there).

Operations and answers are Maelstrom's, in the words of Jepsen's histories. `REQUESTS` says for most
of them what a client asks a node, and which field of the answer has the value.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Mapping, Sequence
from itertools import count
from random import Random
from typing import Any, Literal

from msgspec import UNSET, Struct, ValidationError, convert

from weaklink.checker.linearizability.checker import Linearizable
from weaklink.checker.models.counter import UniqueIds
from weaklink.checker.models.register import CasRegister
from weaklink.checker.transactions import STRICTEST, Transactions
from weaklink.checker.workloads.kafka import Kafka
from weaklink.checker.workloads.maelstrom import (
    MALFORMED,
    Answers,
    Broadcast,
    Echo,
    LastSum,
    OkFraction,
)
from weaklink.checker.workloads.sets import EveryRead
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, Options, Probability
from weaklink.harness.client.composite_ops import Do, Recipe, Running, Step
from weaklink.harness.contracts.checker import Checker
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.contracts.stdio_node import Topology
from weaklink.harness.contracts.workload import Workload, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op, fail, info, invoke, ok
from weaklink.workloads.register import Client as Registers, Listening, Mix
from weaklink.workloads.transactions import AllowedAnomalies, IsolationLevels
from weaklink.workloads.zookeeper_recipes.critical_section import Clients

TRIES, TRY_AGAIN = 5, 250 * MS  # of a last read
RECOVERY = 10 * SECOND
NO_SUCH_KEY = 20
MOST_POLLS = 1_000  # after the end, until there is nothing more


class Field(Struct, frozen=True):
    """What an answer must have: its name, and a type as msgspec knows them. Lists may be null, as
    Go writes empty ones."""

    name: str
    type: Any = Any


Request = tuple[Callable[[Op], Mapping[str, Any]], Field | None]  # its fields; the answer's
Requests = Mapping[str, Request]


def _nothing(op: Op) -> Mapping[str, Any]:
    return {}


ELEMENTS = list[Any] | None
PAIRS = dict[str, list[tuple[int, Any]] | None] | None
OFFSETS = dict[str, int] | None

COUNTER: Requests = {
    "add": (lambda op: {"delta": op.value}, None),
    "read": (_nothing, Field("value", int)),
}
TXN: Requests = {"txn": (lambda op: {"txn": op.value}, Field("txn", list[tuple[str, Any, Any]]))}
REQUESTS: Mapping[str, Requests] = {
    "echo": {"echo": (lambda op: {"echo": op.value}, Field("echo"))},
    "unique-ids": {"generate": (_nothing, Field("id"))},
    "broadcast": {
        "broadcast": (lambda op: {"message": op.value}, None),
        "read": (_nothing, Field("messages", ELEMENTS)),
    },
    "g-set": {
        "add": (lambda op: {"element": op.value}, None),
        "read": (_nothing, Field("value", ELEMENTS)),
    },
    "g-counter": COUNTER,
    "pn-counter": COUNTER,
    "lin-kv": {
        "read": (lambda op: {"key": op.key}, Field("value")),
        "write": (lambda op: {"key": op.key, "value": op.value}, None),
        "cas": (lambda op: {"key": op.key, "from": op.value[0], "to": op.value[1]}, None),
    },
    "txn-list-append": TXN,
    "txn-rw-register": TXN,
}
READS = frozenset({"read", "poll", "assign"})  # which change nothing


class Asking(Recipe):
    """A client that asks in Maelstrom's words: one request an operation, by `requests`."""

    def __init__(
        self, inner: ClientCore, me: NodeId, rng: Random, requests: Requests | None = None
    ) -> None:
        super().__init__(inner, 600 * SECOND)  # the system's client gives up sooner
        self._requests = requests or {}

    def run(self, op: Op, now: Nanos) -> Running:
        """The operation, with the answer's value."""
        fields, field = self._requests[op.f]
        done = yield from self.ask(op, op.f, fields(op), field)
        if done.type == OK:
            return ok(op, done.value[field.name] if field else op.value, node=done.node)
        if op.f == "read" and op.key is not UNSET and done.error[0] == NO_SUCH_KEY:
            return ok(op, None, node=done.node)
        return done

    def ask(
        self, op: Op, what: str, fields: Mapping[str, Any], field: Field | None
    ) -> Generator[Step, Any, Op]:
        """Ask this: ok with the whole answer, which has `field`, or the failed operation."""
        done: Op = yield Do("rpc", {"type": what, **fields}, op.node or None)
        error, is_open = done.error, done.type == INFO
        if done.type == OK:
            if not (wrong := _lacks(done.value, f"{what}_ok", field)):
                return done
            error, is_open = [MALFORMED, f"answered {what!r} with {done.value}: {wrong}"], True
        return (info if is_open and op.f not in READS else fail)(op, error, node=done.node)


def _lacks(answer: Mapping[str, Any], kind: str, field: Field | None) -> str:
    """Why an answer is not of this type, or lacks this field; "" where it is right."""
    if answer.get("type") != kind:
        return f"its type should be {kind!r}"
    if field is None:
        return ""
    if field.name not in answer:
        return f"it lacks {field.name!r}"
    try:
        convert(answer[field.name], field.type)
    except ValidationError as error:
        return f"{field.name!r}: {error}"
    return ""


class MaelstromWorkloadOptions(Options):
    """Options of every Maelstrom workload.

    Attributes:
        availability: The fraction of operations that must succeed. `total` means all.
    """

    availability: Probability | Literal["total"] = 0.0


class LinKvOptions(MaelstromWorkloadOptions):
    """Read, write and compare-and-set registers, and check linearizability.

    Attributes:
        keys: The number of registers.
    """

    keys: Count = 5


class BroadcastOptions(MaelstromWorkloadOptions):
    """Broadcast messages, and check that every node receives them.

    Attributes:
        topology: The neighbors that are suggested to each node.
    """

    topology: Topology = "grid"


class MaelstromTransactionsOptions(MaelstromWorkloadOptions):
    """Run transactions over several keys, and check their isolation level.

    Attributes:
        keys: The number of keys in use at a time.
        max_txn_length: The maximum number of micro-operations in a transaction.
        max_writes_per_key: The number of writes after which a key is replaced by a new one.
        level: The isolation level to check. Separate several with commas.
        allow: Anomalies that the system is allowed to show.
    """

    keys: Count = 10
    max_txn_length: Count = 4
    max_writes_per_key: Count = 16
    level: IsolationLevels = STRICTEST
    allow: AllowedAnomalies = ()


class MaelstromKafkaOptions(MaelstromWorkloadOptions):
    """Send messages to logs and poll them.

    Attributes:
        keys: The number of logs.
    """

    keys: Count = 4


def _workload(
    name: str,
    options: MaelstromWorkloadOptions,
    source: Any,
    checker: Checker,
    fs: Collection[str],
    **parts: Any,
) -> Workload:
    """Build a Maelstrom workload. `parts` override the defaults of the `Workload`."""
    checkers: dict[str, Checker] = {checker.name: checker, "answers": Answers()}
    if options.availability:
        least = 1.0 if options.availability == "total" else options.availability
        checkers[OkFraction.name] = OkFraction(least)
    return Workload(
        **{
            "name": name,
            "needs": frozenset({"rpc"}),
            "generator": source,
            "final": None,
            "checkers": checkers,
            "wrap": Clients(Asking, REQUESTS.get(name)),
            "asks": frozenset(fs),
            **parts,
        }
    )


def echo(options: MaelstromWorkloadOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Say something, and hear it again."""
    numbers = count(1)
    source = gen.lift(lambda ctx: invoke("echo", f"Please echo {next(numbers)}"))
    return _workload("echo", options, source, Echo(), {"echo"})


def unique_ids(
    options: MaelstromWorkloadOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Ask for ids, which must all differ."""
    source = gen.repeat(invoke("generate"))
    return _workload("unique-ids", options, source, Linearizable(UniqueIds()), {"generate"})


def lin_kv(options: LinKvOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Read, write, and compare and set `keys` registers."""
    client = Registers(numbered_keys(options.keys), Mix(0.5, 0.25), rng)

    def next_op(ctx: gen.Context) -> Op:
        op = client(ctx)
        if op.f == "cas" and op.value[0] is None:  # programs need not know null
            return invoke("write", op.value[1], key=op.key)
        return op

    return _workload(
        "lin-kv",
        options,
        Listening(client, gen.lift(next_op)),
        Linearizable(CasRegister(), unique=True),
        {"read", "write"},
        system_options={"timeout": "1s"},
    )


def _in_the_end(source: Any) -> Any:
    """After a time that programs may count on, since Maelstrom gives it to them."""
    return gen.phases(gen.sleep(RECOVERY), source)


def _collected(
    name: str,
    options: MaelstromWorkloadOptions,
    checker: Checker,
    add: str,
    draw: Callable[[], int],
    nodes: Sequence[NodeId],
    rng: Random,
    **parts: Any,
) -> Workload:
    """Add what is drawn, and read all; at the end from every node."""
    return _workload(
        name,
        options,
        gen.lift(lambda ctx: invoke("read") if rng.random() < 0.5 else invoke(add, draw())),
        checker,
        {add, "read"},
        final=_in_the_end(gen.retry([invoke("read", node=n) for n in nodes], TRIES, TRY_AGAIN)),
        **parts,
    )


def broadcast(options: BroadcastOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of messages that must reach every node."""
    draw, given = count().__next__, {"topology": options.topology}
    return _collected(
        "broadcast", options, Broadcast(), "broadcast", draw, nodes, rng, system_options=given
    )


def g_set(options: MaelstromWorkloadOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """A set that grows."""
    return _collected("g-set", options, EveryRead(), "add", count().__next__, nodes, rng)


def g_counter(
    options: MaelstromWorkloadOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """A counter that grows."""
    return _collected("g-counter", options, LastSum(), "add", lambda: rng.randint(0, 4), nodes, rng)


def pn_counter(
    options: MaelstromWorkloadOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """A counter that also shrinks."""
    return _collected(
        "pn-counter", options, LastSum(), "add", lambda: rng.randint(-5, 4), nodes, rng
    )


class Transacting:
    """Generates transactions whose micro-operations are reads or `change` (append or w)."""

    def __init__(self, options: MaelstromTransactionsOptions, rng: Random, change: str) -> None:
        self._rng, self._change = rng, change
        self._most_parts = options.max_txn_length
        self._most_writes = options.max_writes_per_key
        self._new = count(1)
        self._writes = {next(self._new): 0 for _ in range(options.keys)}

    def __call__(self, ctx: gen.Context) -> Op:
        """The next transaction."""
        return invoke("txn", [self._part() for _ in range(self._rng.randint(1, self._most_parts))])

    def _part(self) -> list[Any]:
        key = self._rng.choice(list(self._writes))
        if self._rng.random() < 0.5:
            return ["r", key, None]
        self._writes[key] += 1
        value = self._writes[key]
        if value == self._most_writes:
            del self._writes[key]
            self._writes[next(self._new)] = 0
        return [self._change, key, value]


def _transactions(name: str, change: str) -> Callable[..., Workload]:
    def workload(
        options: MaelstromTransactionsOptions, *, nodes: Sequence[NodeId], rng: Random
    ) -> Workload:
        checker = Transactions(options.level, allow=",".join(options.allow))
        return _workload(
            name, options, gen.lift(Transacting(options, rng, change)), checker, {"txn"}
        )

    return workload


class Consumer(Asking):
    """A client of `kafka`: it sends messages to logs, and polls those that are assigned to it."""

    def __init__(self, inner: ClientCore, me: NodeId, rng: Random) -> None:
        super().__init__(inner, me, rng)
        self._next: dict[str, int] = {}  # by log: the offset from which it polls

    def run(self, op: Op, now: Nanos) -> Running:
        """Take over logs, from where others have committed; send a message; or poll and commit."""
        if op.f == "assign":
            done = yield from self.ask(
                op, "list_committed_offsets", {"keys": op.value}, Field("offsets", OFFSETS)
            )
            if done.type != OK:
                return done
            committed = done.value["offsets"] or {}
            self._next = {key: self._next.get(key, committed.get(key, 0)) for key in op.value}
            return ok(op, op.value, node=done.node)
        if op.f == "send":
            _, key, message = op.value[0]
            done = yield from self.ask(
                op, "send", {"key": key, "msg": message}, Field("offset", int)
            )
            if done.type != OK:
                return done
            return ok(op, [["send", key, [done.value["offset"], message]]], node=done.node)
        done = yield from self.ask(op, "poll", {"offsets": self._next}, Field("msgs", PAIRS))
        if done.type != OK:
            return done
        logs = {key: pairs for key, pairs in (done.value["msgs"] or {}).items() if pairs}
        if logs:
            last = {key: max(offset for offset, _ in pairs) for key, pairs in logs.items()}
            self._next = self._next | {key: offset + 1 for key, offset in last.items()}
            committed = yield from self.ask(op, "commit_offsets", {"offsets": last}, None)
            if committed.type != OK and committed.error[0] == MALFORMED:
                return committed
        return ok(op, [["poll", logs]], node=done.node)


class Rest:
    """Polls until there is nothing more."""

    def __init__(self) -> None:
        self._is_over = False

    def __call__(self, ctx: gen.Context) -> Op | None:
        """The next poll."""
        return None if self._is_over else invoke("poll", [["poll"]])

    def heard(self, event: Op) -> None:
        """Look whether a poll found nothing."""
        if event.f == "poll" and event.type == OK and not event.value[0][1]:
            self._is_over = True


def kafka(options: MaelstromKafkaOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Send messages to `keys` logs, and poll them; now and then take over others."""
    logs = [str(key) for key in numbered_keys(options.keys)]
    messages = count(1)

    def assign(ctx: gen.Context) -> Op:
        return invoke("assign", sorted(rng.sample(logs, rng.randint(1, len(logs)))))

    def next_op(ctx: gen.Context) -> Op:
        draw = rng.random()
        if draw < 0.05:
            return assign(ctx)
        if draw < 0.5:
            return invoke("poll", [["poll"]])
        return invoke("send", [["send", rng.choice(logs), next(messages)]])

    rest = Rest()
    all_ = gen.until_ok(gen.repeat(invoke("assign", logs)))
    last = Listening(rest, gen.limit(MOST_POLLS, gen.lift(rest)))
    return _workload(
        "kafka",
        options,
        gen.each_process([gen.once(assign), gen.lift(next_op)]),
        Kafka(),
        {"send", "poll"},
        final=_in_the_end(
            gen.time_limit(10 * SECOND, gen.on_threads([0], gen.each_process([all_, last])))
        ),
        wrap=Consumer,
    )


MAELSTROM: Mapping[str, Callable[..., Workload]] = {
    "broadcast": broadcast,
    "echo": echo,
    "g-counter": g_counter,
    "g-set": g_set,
    "kafka": kafka,
    "lin-kv": lin_kv,
    "pn-counter": pn_counter,
    "txn-list-append": _transactions("txn-list-append", "append"),
    "txn-rw-register": _transactions("txn-rw-register", "w"),
    "unique-ids": unique_ids,
}
