"""The `append` and `rw-register` workloads, for systems that support `txn` natively.

Transactions read and write several lists or registers. Written values are unique, so each read
identifies the write that it observed, unless it finds the key absent after a delete.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count
from random import Random
from typing import Annotated, Any

from weaklink.checker.transactions import DEFAULT_LEVEL, TransactionChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.options import (
    Count,
    OneOrMany,
    OptionCode,
    OptionError,
    Probability,
    ScalarType,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, OK, Op, ProcessId, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads.checkpoint import read_through_each_node, sample_keys
from weaklink.workloads.keys import TRANSACTION_WRITES_PER_KEY, KeyPool, KeyPoolOptions
from weaklink.workloads.level_option import IsolationLevels
from weaklink.workloads.register import FeedbackGenerator, FinalKeyReads

# Jepsen's default is 4. An anomaly among three transactions often needs one that lasts as long as
# the other two together, which is rare unless their lengths differ widely.
MAX_TXN_LENGTH = 6
# Isolation matters only if transactions overlap, and a real server needs about 1 ms for each.
SERVER_RATE = 2000.0


def _validate_anomalies(text: str) -> str:
    """Return the name of a transaction anomaly, such as G1a, or raise if it is unknown."""
    TransactionChecker(allow=text)
    return text


AllowedAnomalies = OneOrMany[
    Annotated[str, ScalarType("an anomaly such as G1a", {"type": "string"}, _validate_anomalies)]
]


class TransactionsOptions(KeyPoolOptions):
    """Run transactions over several keys, and check their isolation level.

    Attributes:
        read_ratio: The fraction of micro-operations that are reads.
        delete_ratio: The fraction of the other micro-operations that delete their key.
        max_txn_length: The maximum number of micro-operations in a transaction.
        replica_read_ratio: The fraction of transactions that only read, and that are sent to a
            random node instead of the one that the client would choose.
        level: The isolation level to check. Separate several with commas. The default follows a
            SQL database's `isolation`, and is otherwise strict serializable.
        allow: Anomalies that the system is allowed to show.
    """

    read_ratio: Probability = 0.5
    delete_ratio: Probability = 0.0
    max_txn_length: Count = MAX_TXN_LENGTH
    replica_read_ratio: Probability = 0.0
    level: IsolationLevels | None = None
    allow: AllowedAnomalies = ()

    def find_errors(self) -> Iterator[OptionError]:
        if self.delete_ratio and self.allow:
            message = "cannot be combined with `allow`"
            yield OptionError(("delete_ratio",), message, OptionCode.CONFLICT)


class TxnOpGenerator:
    """Generates transactions of reads, `write_f` micro-operations (`append` or `w`) and deletes."""

    def __init__(
        self,
        pool: KeyPool,
        read_ratio: float,
        max_length: int,
        rng: Random,
        write_f: str = "append",
        delete_ratio: float = 0.0,
    ) -> None:
        self._delete_ratio = delete_ratio
        self._write_f = write_f
        self._pool = pool
        self._read_ratio = read_ratio
        self._max_length = max_length
        self._rng = rng
        self._values = count(1)
        self._pending: dict[ProcessId, Sequence[Any]] = {}

    def __call__(self, ctx: gen.Context) -> Op:
        """Return a transaction with a random number of reads and writes."""
        length = 1 + int(self._rng.random() * self._max_length)
        return invoke("txn", [self._next_micro_op() for _ in range(length)])

    def _next_micro_op(self) -> list[Any]:
        """Return a random read, write or delete for a transaction, as `[f, key, value]`."""
        key = self._pool.choose_key()
        if self._rng.random() < self._read_ratio:
            return ["r", self._pool.redirect_read(key), None]
        if self._delete_ratio and self._rng.random() < self._delete_ratio:
            return ["d", key, None]
        return [self._write_f, key, next(self._values)]

    def on_event(self, event: Op) -> None:
        """Count the writes of a committed transaction towards the retirement of their keys."""
        # A completion's value comes from the client, and may be malformed.
        if event.type == INVOKE:
            self._pending[event.process] = event.value
            return
        micro_ops = self._pending.pop(event.process, ())
        if event.type == OK:
            for f, key, _ in micro_ops:
                if f != "r":
                    self._pool.record_write(key)

    def make_transactions(
        self, replica_read_ratio: float = 0.0, nodes: Sequence[NodeId] = ()
    ) -> gen.Generator:
        """Return the generator of the main phase.

        The fraction `replica_read_ratio` of its transactions only read, each on one of `nodes`.
        """

        def next_op(ctx: gen.Context) -> Op:
            if replica_read_ratio and self._rng.random() < replica_read_ratio:
                return self._make_replica_read(self._rng.choice(nodes))
            return self(ctx)

        return FeedbackGenerator(self, gen.to_generator(next_op))

    def _make_replica_read(self, node: NodeId) -> Op:
        """Return a read of the maximum length, since only several keys show a broken snapshot."""
        keys = [self._pool.redirect_read(self._pool.choose_key()) for _ in range(self._max_length)]
        return invoke("txn", [["r", key, None] for key in keys], node=node)

    def make_final_reads(self) -> gen.Generator:
        """Return a generator that reads every active and retired key, retrying failed reads."""
        return FinalKeyReads(self._pool, self._batch_reads)

    def make_checkpoint(self, nodes: Sequence[NodeId]) -> gen.Generator:
        """Return the reads of the latest keys after an episode, if the workload has reads."""
        keys = sample_keys(self._pool, self._rng) if self._read_ratio else []
        return read_through_each_node(self._batch_reads(keys), nodes)

    def _batch_reads(self, keys: Sequence[int]) -> list[Op]:
        """Return transactions of the maximum length that together read `keys`."""
        reads = [["r", key, None] for key in keys]
        starts = range(0, len(reads), self._max_length)
        return [invoke("txn", reads[start : start + self._max_length]) for start in starts]

    def make_service_sequence(self) -> ServiceSequence:
        """Return the sequence that commits the largest kind of transaction, and reads it back."""

        def read(key: int) -> ServiceSteps:
            yield ServiceStep(invoke("txn", [["r", key, None]]))

        def write_and_read(key: int) -> ServiceSteps:
            # A transaction on several keys often takes another path, such as a two-phase commit.
            keys = [key, *self._pool.choose_companions(key, self._max_length - 1)]
            write = yield ServiceStep(
                lambda: invoke("txn", [[self._write_f, each, next(self._values)] for each in keys])
            )
            reads = invoke("txn", [["r", each, None] for each in keys])
            yield ServiceStep(reads, partial(has_read, write.invoke.value[0][2]))
            if self._delete_ratio:
                yield ServiceStep(invoke("txn", [["d", each, None] for each in keys]))
                yield ServiceStep(reads, _has_read_nothing)

        return self._pool.make_service_sequence(
            write_and_read, read, sends_reads=self._read_ratio > 0
        )


def has_read(value: Any, micro_ops: Any) -> bool:
    """Return whether the first read of a transaction found `value`, alone or in a list."""
    match micro_ops:
        case [[_, _, [*elements]], *_]:
            return value in elements
        case [[_, _, found], *_]:
            return bool(found == value)
    return True  # The transaction checker reports a malformed result.


def _has_read_nothing(micro_ops: Any) -> bool:
    """Return whether the first read of a transaction found its register or list absent."""
    match micro_ops:
        case [[_, _, found], *_]:
            return found in (None, [], ())
    return True  # The transaction checker reports a malformed result.


def build_append_workload(
    options: TransactionsOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload of transactions that read and append to lists."""
    return _build_workload("append", "append", nodes, rng, options)


def build_rw_register_workload(
    options: TransactionsOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload of transactions that read and write registers."""
    return _build_workload("rw-register", "w", nodes, rng, options)


def _build_workload(
    name: str, write_f: str, nodes: Sequence[NodeId], rng: Random, options: TransactionsOptions
) -> Workload:
    """Build a workload of transactions whose write operation is `write_f` ("append" or "w")."""
    checker = TransactionChecker(options.level or DEFAULT_LEVEL, allow=",".join(options.allow))
    pool = KeyPool(options, TRANSACTION_WRITES_PER_KEY, rng)
    source = TxnOpGenerator(
        pool, options.read_ratio, options.max_txn_length, rng, write_f, options.delete_ratio
    )
    return Workload(
        name=name,
        required_operations=frozenset({"txn", "delete"} if options.delete_ratio else {"txn"}),
        workload_operations=frozenset({"txn"}),
        generator=source.make_transactions(options.replica_read_ratio, nodes),
        supports_pinned_clients=True,
        final_generator=source.make_final_reads(),
        checkpoint_reads=partial(source.make_checkpoint, nodes),
        checkers={"transactions": checker},
        server_rate=SERVER_RATE,
        supports_op_list=True,
        service_sequence=source.make_service_sequence(),
    )
