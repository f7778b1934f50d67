"""Maelstrom's ten workloads, for programs that implement its protocol.

See doc/workloads.md in Maelstrom. Operations are recorded as in Jepsen's histories. For each
workload except `kafka`, `RPCS_BY_WORKLOAD` maps an operation to the fields of its request and to
the response field that holds the result.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Mapping, Sequence
from functools import partial
from itertools import count
from random import Random
from typing import Any, Literal

from msgspec import UNSET, Struct, ValidationError, convert
from msgspec.structs import replace

from weaklink.checker.interface import Checker
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.models.counter import UniqueIdsModel
from weaklink.checker.models.register import CasRegisterModel
from weaklink.checker.properties.kafka import KafkaChecker
from weaklink.checker.properties.maelstrom import (
    MALFORMED,
    BroadcastChecker,
    EchoChecker,
    FinalSumChecker,
    OkFractionChecker,
    WellFormedResponseChecker,
)
from weaklink.checker.properties.sets import SetFullChecker
from weaklink.checker.transactions import DEFAULT_LEVEL, TransactionChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import Count, Options, Probability
from weaklink.harness.clients.composite_ops import RecipeClient, RecipeCoroutine, RecipeStep, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op, fail, info, invoke, ok
from weaklink.harness.interfaces.service_check import (
    MIN_RECOVERY_TIME,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
)
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.stdio_node import Topology
from weaklink.harness.interfaces.workload import Workload, numbered_keys
from weaklink.workloads import MAELSTROM_PREFIX
from weaklink.workloads.catch_up import CatchUp, Contents, LagLimits
from weaklink.workloads.checkpoint import Deferred, read_through_each_node, sample_keys
from weaklink.workloads.kafka import send_and_poll
from weaklink.workloads.keys import (
    REGISTER_WRITES_PER_KEY,
    TRANSACTION_WRITES_PER_KEY,
    KeyPool,
    KeyPoolOptions,
    WritesPerKey,
)
from weaklink.workloads.level_option import IsolationLevels
from weaklink.workloads.maelstrom_contents import GrowingSet, PossibleSums
from weaklink.workloads.register import (
    FeedbackGenerator,
    RegisterOpGenerator as Registers,
    RegisterOpMix,
    read_key,
    replace_null_cas_with_write,
)
from weaklink.workloads.transactions import AllowedAnomalies, TxnOpGenerator
from weaklink.workloads.zookeeper_recipes.critical_section import RecipeClientWrapper

RECOVERY_TIME = 10 * SECOND
KEY_DOES_NOT_EXIST = 20
MAX_FINAL_POLLS = 1_000  # Limits the polls that drain the logs at the end of a run.


class ResponseField(Struct, frozen=True):
    """The name and msgspec type of a required response field.

    List types also accept null, which is how Go encodes a nil slice.
    """

    name: str
    type: Any = Any


# A function that returns the request's fields, and the response field that holds the result.
RpcSpec = tuple[Callable[[Op], Mapping[str, Any]], ResponseField | None]
RpcSpecs = Mapping[str, RpcSpec]


def _no_fields(op: Op) -> Mapping[str, Any]:
    return {}


ELEMENTS_TYPE = list[Any] | None
POLLED_MESSAGES_TYPE = dict[str, list[tuple[int, Any]] | None] | None
OFFSETS_TYPE = dict[str, int] | None

COUNTER_RPCS: RpcSpecs = {
    "add": (lambda op: {"delta": op.value}, None),
    "read": (_no_fields, ResponseField("value", int)),
}
TXN_RPCS: RpcSpecs = {
    "txn": (lambda op: {"txn": op.value}, ResponseField("txn", list[tuple[str, Any, Any]]))
}
OFFSET_RPCS: RpcSpecs = {
    "commit_offsets": (lambda op: {"offsets": op.value}, None),
    "list_committed_offsets": (
        lambda op: {"keys": op.value},
        ResponseField("offsets", OFFSETS_TYPE),
    ),
}
RPCS_BY_WORKLOAD: Mapping[str, RpcSpecs] = {
    "echo": {"echo": (lambda op: {"echo": op.value}, ResponseField("echo"))},
    "unique-ids": {"generate": (_no_fields, ResponseField("id"))},
    "broadcast": {
        "broadcast": (lambda op: {"message": op.value}, None),
        "read": (_no_fields, ResponseField("messages", ELEMENTS_TYPE)),
    },
    "g-set": {
        "add": (lambda op: {"element": op.value}, None),
        "read": (_no_fields, ResponseField("value", ELEMENTS_TYPE)),
    },
    "g-counter": COUNTER_RPCS,
    "pn-counter": COUNTER_RPCS,
    "lin-kv": {
        "read": (lambda op: {"key": op.key}, ResponseField("value")),
        "write": (lambda op: {"key": op.key, "value": op.value}, None),
        "cas": (lambda op: {"key": op.key, "from": op.value[0], "to": op.value[1]}, None),
    },
    "txn-list-append": TXN_RPCS,
    "txn-rw-register": TXN_RPCS,
}
READ_ONLY_OPS = frozenset({"read", "poll", "assign", "list_committed_offsets"})


class MaelstromWorkloadClient(RecipeClient):
    """A client that translates each operation into one Maelstrom RPC, as specified by `rpcs`.

    `rpcs` maps each operation's name to a function that builds the request's fields, and to the
    response field that holds the result. `client_id` and `rng` are unused.
    """

    def __init__(
        self,
        inner: ClientStateMachine,
        client_id: NodeId,
        rng: Random,
        rpcs: RpcSpecs | None = None,
    ) -> None:
        super().__init__(inner, 600 * SECOND)  # The inner client times out first.
        self._rpcs = rpcs or {}

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Send the RPC for `op`, and complete `op` with the result from the response."""
        make_fields, response_field = self._rpcs[op.f]
        response = yield from self.call_rpc(op, op.f, make_fields(op), response_field)
        if response.type == OK:
            return ok(
                op,
                response.value[response_field.name] if response_field else op.value,
                node=response.node,
            )
        if op.f == "read" and op.key is not UNSET and response.error[0] == KEY_DOES_NOT_EXIST:
            return ok(op, None, node=response.node)
        return response

    def call_rpc(
        self, op: Op, rpc_type: str, fields: Mapping[str, Any], response_field: ResponseField | None
    ) -> Generator[RecipeStep, Any, Op]:
        """Send one Maelstrom request on behalf of `op`, and validate the response.

        Args:
            op: The workload operation that needs the request.
            rpc_type: The request's `type`, such as "read".
            fields: The other fields of the request.
            response_field: The field that the response must have, or None if there is none.

        Returns:
            On success, an ok completion whose value is the whole response body. Otherwise, the fail
                or info completion of `op`.
        """
        response: Op = yield SubOp("rpc", {"type": rpc_type, **fields}, op.node or None)
        error = response.error
        is_indeterminate = response.type == INFO
        if response.type == OK:
            if not (
                problem := _find_response_error(response.value, f"{rpc_type}_ok", response_field)
            ):
                return response
            error = [MALFORMED, f"answered {rpc_type!r} with {response.value}: {problem}"]
            is_indeterminate = True
        return (info if is_indeterminate and op.f not in READ_ONLY_OPS else fail)(
            op, error, node=response.node
        )


def _find_response_error(
    response: Mapping[str, Any], expected_type: str, field: ResponseField | None
) -> str:
    """Describe the problem with a response's type or required field, or return "" if valid."""
    if response.get("type") != expected_type:
        return f"its type should be {expected_type!r}"
    if field is None:
        return ""
    if field.name not in response:
        return f"it lacks {field.name!r}"
    try:
        convert(response[field.name], field.type)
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
        keys: The number of registers that are active at a time.
        writes_per_key: Replace a key after this many acknowledged writes, as in `register`.
    """

    keys: Count = 5
    writes_per_key: WritesPerKey = UNSET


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
        max_writes_per_key: The number of acknowledged writes after which a key is replaced.
        level: The isolation level to check. Separate several with commas.
        allow: Anomalies that the system is allowed to show.
    """

    keys: Count = 10
    max_txn_length: Count = 4
    max_writes_per_key: Count = 16
    level: IsolationLevels = DEFAULT_LEVEL
    allow: AllowedAnomalies = ()


class MaelstromKafkaOptions(MaelstromWorkloadOptions):
    """Send messages to logs and poll them.

    Attributes:
        keys: The number of logs.
    """

    keys: Count = 4


def _build_workload(
    name: str,
    options: MaelstromWorkloadOptions,
    generator: Any,
    checker: Checker,
    op_names: Collection[str],
    *,
    is_judged_early: bool = True,
    **overrides: Any,
) -> Workload:
    """Build the workload that Maelstrom calls `name`, from its `generator` and main `checker`.

    Checks of response format and, if `options` asks for it, availability are added. `op_names` are
    the names of the workload's operations. `overrides` replace default fields of the `Workload`.
    `is_judged_early` says whether `checker` is sound after an episode.
    """
    may_fail_at_first = options.availability not in (0, 1, "total")  # Later successes make up.
    checkers: dict[str, Checker] = {checker.name: checker, "answers": WellFormedResponseChecker()}
    if options.availability:
        min_ok_fraction = 1.0 if options.availability == "total" else options.availability
        checkers[OkFractionChecker.name] = OkFractionChecker(min_ok_fraction)
    return Workload(
        **{
            "name": MAELSTROM_PREFIX + name,
            "required_operations": frozenset({"rpc"}),
            "generator": generator,
            "final_generator": None,
            "checkers": checkers,
            "wrap_client": RecipeClientWrapper(MaelstromWorkloadClient, RPCS_BY_WORKLOAD.get(name)),
            "workload_operations": frozenset(op_names),
            "judges_checkpoints": is_judged_early and not may_fail_at_first,
            **overrides,
        }
    )


def _make_sequence(*requests: Op | Callable[[], Op]) -> ServiceSequence:
    """Return a service sequence of independent requests, whose results the checker verifies."""

    def check_service(_key: Any) -> ServiceSteps:
        for request in requests:
            yield ServiceStep(request)

    return ServiceSequence(check_service)


def build_echo_workload(
    options: MaelstromWorkloadOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload in which nodes must echo each request's payload."""
    numbers = count(1)
    generator = gen.to_generator(lambda ctx: invoke("echo", f"Please echo {next(numbers)}"))
    sequence = _make_sequence(invoke("echo", "Please echo 0"))
    return _build_workload(
        "echo", options, generator, EchoChecker(), {"echo"}, service_sequence=sequence
    )


def build_unique_ids_workload(
    options: MaelstromWorkloadOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload in which nodes must generate globally unique IDs."""
    generator = gen.repeat(invoke("generate"))
    return _build_workload(
        "unique-ids",
        options,
        generator,
        LinearizabilityChecker(UniqueIdsModel()),
        {"generate"},
        service_sequence=_make_sequence(invoke("generate")),
    )


def build_lin_kv_workload(
    options: LinKvOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload of reads, writes and compare-and-sets on linearizable registers."""
    pool_options = KeyPoolOptions(keys=options.keys, writes_per_key=options.writes_per_key)
    pool = KeyPool(pool_options, REGISTER_WRITES_PER_KEY, rng)
    registers = Registers(pool, RegisterOpMix(0.5, 0.25), rng)

    def next_op(ctx: gen.Context) -> Op:
        # Programs need not support comparing with null.
        return replace_null_cas_with_write(registers(ctx))

    return _build_workload(
        "lin-kv",
        options,
        FeedbackGenerator(registers, gen.to_generator(next_op)),
        LinearizabilityChecker(CasRegisterModel(), require_unique_values=True),
        {"read", "write"},
        system_options={"timeout": "1s"},
        checkpoint_reads=lambda: read_through_each_node(
            [invoke("read", key=key) for key in sample_keys(pool, rng)], nodes
        ),
        service_sequence=pool.make_service_sequence(registers.check_service, read_key),
    )


def _delay_until_recovered(generator: gen.Generator) -> gen.Generator:
    """Delay `generator` by 10 s, the time that Maelstrom gives nodes to recover from faults."""
    return gen.phases(gen.sleep(RECOVERY_TIME), generator)


class _Accumulation(Struct, frozen=True):
    """What a workload adds to, and how.

    Attributes:
        add_f: The operation that adds a value from `next_value`.
        contents: Follows what the nodes must show.
    """

    add_f: str
    next_value: Callable[[], int]
    contents: Contents
    checker: Checker


def _build_add_read_workload(
    name: str,
    options: MaelstromWorkloadOptions,
    state: _Accumulation,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos,
) -> Workload:
    """Build the Maelstrom workload `name`, which adds values and reads the accumulated state."""
    limits = LagLimits(recovery_time + RECOVERY_TIME, extra_time=0)
    catch_up = CatchUp(state.contents, nodes, limits)
    read = invoke("read")

    def add() -> Op:
        return invoke(state.add_f, state.next_value())

    def make_final_reads() -> gen.Generator:
        reads = catch_up.make_final_reads(lambda: [read])
        return reads if catch_up.has_checkpoints else _delay_until_recovered(reads)

    ops = gen.to_generator(lambda ctx: read if rng.random() < 0.5 else add())
    return _build_workload(
        name,
        options,
        FeedbackGenerator(catch_up, ops),
        state.checker,
        {state.add_f, "read"},
        service_sequence=replace(_make_sequence(add, read), on_completion=catch_up.on_event),
        checkpoint_reads=lambda: catch_up.make_checkpoint([read]),
        final_generator=Deferred(make_final_reads),
    )


def build_broadcast_workload(
    options: BroadcastOptions,
    *,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos = MIN_RECOVERY_TIME,
) -> Workload:
    """Build a workload of messages that must reach every node."""
    state = _Accumulation("broadcast", count().__next__, GrowingSet(), BroadcastChecker())
    workload = _build_add_read_workload("broadcast", options, state, nodes, rng, recovery_time)
    return replace(workload, system_options={"topology": options.topology})


def build_g_set_workload(
    options: MaelstromWorkloadOptions,
    *,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos = MIN_RECOVERY_TIME,
) -> Workload:
    """Build a grow-only set workload."""
    state = _Accumulation("add", count().__next__, GrowingSet(), SetFullChecker())
    return _build_add_read_workload("g-set", options, state, nodes, rng, recovery_time)


def build_g_counter_workload(
    options: MaelstromWorkloadOptions,
    *,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos = MIN_RECOVERY_TIME,
) -> Workload:
    """Build a grow-only counter workload."""
    state = _Accumulation("add", lambda: rng.randint(0, 4), PossibleSums(), FinalSumChecker())
    return _build_add_read_workload("g-counter", options, state, nodes, rng, recovery_time)


def build_pn_counter_workload(
    options: MaelstromWorkloadOptions,
    *,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos = MIN_RECOVERY_TIME,
) -> Workload:
    """Build a counter workload with both increments and decrements."""
    state = _Accumulation("add", lambda: rng.randint(-5, 4), PossibleSums(), FinalSumChecker())
    return _build_add_read_workload("pn-counter", options, state, nodes, rng, recovery_time)


def _make_txn_factory(name: str, write_f: str) -> Callable[..., Workload]:
    """Return a function that builds the Maelstrom transaction workload `name`.

    `write_f` is the name of its write micro-operation: "append" or "w".
    """

    def build_workload(
        options: MaelstromTransactionsOptions, *, nodes: Sequence[NodeId], rng: Random
    ) -> Workload:
        checker = TransactionChecker(options.level, allow=",".join(options.allow))
        pool_options = KeyPoolOptions(keys=options.keys, writes_per_key=options.max_writes_per_key)
        pool = KeyPool(pool_options, TRANSACTION_WRITES_PER_KEY, rng)
        source = TxnOpGenerator(
            pool, read_ratio=0.5, max_length=options.max_txn_length, rng=rng, write_f=write_f
        )
        return _build_workload(
            name,
            options,
            source.make_transactions(),
            checker,
            {"txn"},
            checkpoint_reads=partial(source.make_checkpoint, nodes),
            service_sequence=source.make_service_sequence(),
        )

    return build_workload


class MaelstromKafkaClient(MaelstromWorkloadClient):
    """A client that sends messages to logs, and polls the logs that are assigned to it."""

    def __init__(self, inner: ClientStateMachine, client_id: NodeId, rng: Random) -> None:
        super().__init__(inner, client_id, rng, OFFSET_RPCS)
        self._next_offsets: dict[str, int] = {}  # The next offset to poll, by log.

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Run an `assign`, `send` or `poll` operation.

        A newly assigned log starts at its committed offset. Each poll commits the offsets it read.
        The service check also sends the requests in `OFFSET_RPCS` by themselves.
        """
        if op.f in OFFSET_RPCS:
            return (yield from super().run(op, now))
        if op.f == "assign":
            response = yield from self.call_rpc(
                op,
                "list_committed_offsets",
                {"keys": op.value},
                ResponseField("offsets", OFFSETS_TYPE),
            )
            if response.type != OK:
                return response
            committed = response.value["offsets"] or {}
            self._next_offsets = {
                key: self._next_offsets.get(key, committed.get(key, 0)) for key in op.value
            }
            return ok(op, op.value, node=response.node)
        if op.f == "send":
            _, key, message = op.value[0]
            response = yield from self.call_rpc(
                op, "send", {"key": key, "msg": message}, ResponseField("offset", int)
            )
            if response.type != OK:
                return response
            return ok(op, [["send", key, [response.value["offset"], message]]], node=response.node)
        response = yield from self.call_rpc(
            op, "poll", {"offsets": self._next_offsets}, ResponseField("msgs", POLLED_MESSAGES_TYPE)
        )
        if response.type != OK:
            return response
        logs = {key: pairs for key, pairs in (response.value["msgs"] or {}).items() if pairs}
        if logs:
            last_offsets = {key: max(offset for offset, _ in pairs) for key, pairs in logs.items()}
            self._next_offsets = self._next_offsets | {
                key: offset + 1 for key, offset in last_offsets.items()
            }
            committed = yield from self.call_rpc(
                op, "commit_offsets", {"offsets": last_offsets}, None
            )
            if committed.type != OK and committed.error[0] == MALFORMED:
                return committed
        return ok(op, [["poll", logs]], node=response.node)


class FinalPollGenerator:
    """Generates polls until one returns no messages."""

    def __init__(self) -> None:
        self._is_drained = False

    def __call__(self, ctx: gen.Context) -> Op | None:
        """Return another poll, or None once the logs are drained."""
        return None if self._is_drained else invoke("poll", [["poll"]])

    def on_event(self, event: Op) -> None:
        """Mark the logs as drained when a poll returns no messages."""
        if event.f == "poll" and event.type == OK and not event.value[0][1]:
            self._is_drained = True


def build_kafka_workload(
    options: MaelstromKafkaOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload that sends to logs, polls them, and occasionally reassigns them."""
    logs = [str(key) for key in numbered_keys(options.keys)]
    messages = count(1)

    def assign(ctx: gen.Context) -> Op:
        return invoke("assign", sorted(rng.sample(logs, rng.randint(1, len(logs)))))

    def next_op(ctx: gen.Context) -> Op:
        roll = rng.random()
        if roll < 0.05:
            return assign(ctx)
        if roll < 0.5:
            return invoke("poll", [["poll"]])
        return invoke("send", [["send", rng.choice(logs), next(messages)]])

    def check_service(log: str) -> ServiceSteps:
        poll = yield from send_and_poll(log, messages)
        # A poll succeeds even if its commit fails, because it has received the messages.
        offsets = {key: max(pair[0] for pair in pairs) for key, pairs in poll.result[0][1].items()}
        yield ServiceStep(invoke("commit_offsets", offsets), client=poll.invoke.process)
        yield ServiceStep(
            invoke("list_committed_offsets", list(offsets)),
            lambda found: all((found or {}).get(key, -1) >= offsets[key] for key in offsets),
            client=poll.invoke.process,
        )

    poller = FinalPollGenerator()
    assign_all = gen.until_ok(gen.repeat(invoke("assign", logs)))
    final_polls = FeedbackGenerator(poller, gen.limit(MAX_FINAL_POLLS, gen.to_generator(poller)))
    return _build_workload(
        "kafka",
        options,
        gen.each_process([gen.once(assign), gen.to_generator(next_op)]),
        KafkaChecker(),
        {"send", "poll"},
        final_generator=_delay_until_recovered(
            gen.time_limit(
                10 * SECOND, gen.on_threads([0], gen.each_process([assign_all, final_polls]))
            )
        ),
        is_judged_early=False,  # An empty poll shows a loss only after the nodes have had time.
        wrap_client=MaelstromKafkaClient,
        service_sequence=ServiceSequence(check_service, lambda: logs),
    )


build_txn_list_append_workload = _make_txn_factory("txn-list-append", "append")
build_txn_rw_register_workload = _make_txn_factory("txn-rw-register", "w")
