"""Jepsen's `long-fork` and `adya` workloads, which look for isolation anomalies."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from itertools import count, islice
from random import Random
from typing import Any

from weaklink.checker.properties.isolation_anomalies import LongForkChecker, WriteSkewChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.clients.composite_ops import RecipeCoroutine, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, fail, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions
from weaklink.workloads.transactions import has_read
from weaklink.workloads.zookeeper_recipes.critical_section import (
    OpAdapter,
    complete_ok,
    propagate_failure,
)

# At most one may be inserted. Each targets a different table.
EXCLUSIVE_ROWS = ([1, None], [None, 2])
RECENT_GROUPS = 3  # Reads choose from this many most recently written groups of keys.


class LongForkOptions(WorkloadOptions):
    """Write each key once and read keys in groups, to find readers that disagree on the order.

    Attributes:
        group: The number of keys that are read together.
        read_ratio: The fraction of operations that are reads.
    """

    group: Count = 2
    read_ratio: Probability = 0.6


class LongForkOpGenerator:
    """Generates one write for each new key, and reads of whole groups of keys."""

    def __init__(self, options: LongForkOptions, rng: Random) -> None:
        self._group_size = options.group
        self._read_ratio = options.read_ratio
        self._rng = rng
        self._next_key = 0

    def __call__(self, ctx: gen.Context) -> Op:
        """Return the next transaction of the long fork workload.

        The transaction either writes one new key, or reads a group of consecutive, recently written
        keys.
        """
        if self._next_key and self._rng.random() < self._read_ratio:
            last_group = (self._next_key - 1) // self._group_size
            group = max(0, last_group - self._rng.randrange(RECENT_GROUPS))
            keys = range(group * self._group_size, (group + 1) * self._group_size)
            return invoke("txn", [["r", key, None] for key in self._rng.sample(keys, len(keys))])
        return self._make_write()

    def _make_write(self) -> Op:
        self._next_key += 1
        return invoke("txn", [["w", self._next_key - 1, 1]])

    def check_service(self, _key: Any) -> ServiceSteps:
        """Write the next key, and read its group until the write shows."""
        written = (yield ServiceStep(self._make_write)).invoke.value[0][1]
        first = written - written % self._group_size
        others = [key for key in range(first, first + self._group_size) if key != written]
        read = invoke("txn", [["r", key, None] for key in (written, *others)])
        yield ServiceStep(read, partial(has_read, 1))


def build_long_fork_workload(
    options: LongForkOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload of single writes and group reads."""
    source = LongForkOpGenerator(options, rng)
    return Workload(
        name="long-fork",
        required_operations=frozenset({"txn"}),
        generator=gen.to_generator(source),
        final_generator=None,
        checkers={"long-fork": LongForkChecker()},
        judges_checkpoints=True,
        service_sequence=ServiceSequence(source.check_service),
    )


class AdyaInsertClient(OpAdapter):
    """A client that emulates a conditional insert into one of two tables.

    One transaction reads both tables and appends the row. The row counts as inserted only if
    neither table had a row for its key.
    """

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Run a transaction that inserts a row for a key, if the key has no row yet.

        There are two tables. The transaction reads both, and inserts into the table that `op`
        selects. The operation fails if either table already had a row for the key.

        The table that is not written is read first. In a system that processes keys in order, two
        competing inserts then start on opposite tables, which makes them more likely to overlap.
        """
        key, rows = op.value
        table, other_table = (
            (f"a-{key}", f"b-{key}") if rows[1] is None else (f"b-{key}", f"a-{key}")
        )
        micro_ops = [["r", other_table, None], ["r", table, None], ["append", table, op.process]]
        response: Op = yield SubOp("txn", micro_ops)
        if response.type != OK:
            return propagate_failure(op, response)
        if any(entries for f, _, entries in response.value if f == "r"):
            return fail(op, ["present", "a row already exists for the key"], node=response.node)
        return complete_ok(op, op.value, response)


class AdyaOptions(WorkloadOptions):
    """Insert two mutually exclusive rows for each key, to find write skew."""


def build_adya_workload(options: AdyaOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of pairs of mutually exclusive inserts, which detects write skew."""
    keys = count(1)

    def check_service(_key: Any) -> ServiceSteps:
        yield ServiceStep(lambda: invoke("insert", [next(keys), EXCLUSIVE_ROWS[0]]))

    def insert_pairs(new_keys: Iterable[int]) -> gen.Generator:
        return gen.to_generator(
            invoke("insert", [key, row]) for key in new_keys for row in EXCLUSIVE_ROWS
        )

    return Workload(
        name="adya",
        required_operations=frozenset({"txn"}),
        generator=insert_pairs(keys),
        # Only the rejection of its rival shows that an insert has an effect.
        final_generator=insert_pairs(islice(keys, 1)),
        checkers={"adya": WriteSkewChecker()},
        judges_checkpoints=True,
        wrap_client=AdyaInsertClient,
        workload_operations=frozenset({"insert"}),
        service_sequence=ServiceSequence(check_service),
    )
