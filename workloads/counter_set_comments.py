"""Jepsen's counter, set-full, comments and causal-reverse workloads.

Each one adds entries under a key and reads all of them back. The entries are stored in lists, so
the system only needs to support list-append transactions.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.checker.interface import Checker
from weaklink.checker.properties.counter import CounterBoundsChecker
from weaklink.checker.properties.isolation_anomalies import CausalReverseChecker, CommentsChecker
from weaklink.checker.properties.sets import SetFullChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.clients.composite_ops import RecipeCoroutine, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import (
    Workload,
    WorkloadOptions,
    key_node_pairs,
    numbered_keys,
)
from weaklink.workloads.checkpoint import read_through_each_node
from weaklink.workloads.register import retry_final_reads
from weaklink.workloads.zookeeper_recipes.critical_section import (
    OpAdapter,
    RecipeClientWrapper,
    complete_ok,
    propagate_failure,
)

MAX_INCREMENT = 5


class LedgerOptions(WorkloadOptions):
    """Add entries under independent keys, and read all entries of a key.

    Attributes:
        keys: The number of keys.
        read_ratio: The fraction of operations that are reads.
    """

    keys: Count = 4
    read_ratio: Probability = 0.5


class LedgerSettings(Struct, frozen=True):
    """How a workload stores and reads the entries of a key.

    Attributes:
        add_f: The name of the operation that adds an entry.
        lists_per_key: The number of lists over which a key's entries are spread.
        aggregate: Computes the result of a read from all entries.
    """

    add_f: str
    lists_per_key: int
    aggregate: Callable[[list[int]], Any]


class LedgerClient(OpAdapter):
    """A client that adds entries to a key's lists, and reads all of them atomically."""

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Add one entry, or read all entries of a key, in a single transaction."""
        lists = [f"{i}-{op.key}" for i in range(self.settings.lists_per_key)]
        if op.f == self.settings.add_f:
            micro_ops = [["append", lists[op.value % len(lists)], op.value]]
        else:
            micro_ops = [["r", name, None] for name in lists]
        response: Op = yield SubOp("txn", micro_ops)
        if response.type != OK:
            return propagate_failure(op, response)
        if op.f == self.settings.add_f:
            return complete_ok(op, op.value, response)
        entries = [entry for _, _, items in response.value for entry in items or ()]
        return complete_ok(op, self.settings.aggregate(entries), response)


def _make_ledger_factory(
    name: str, checker: Checker, settings: LedgerSettings
) -> Callable[..., Workload]:
    """Return a function that builds the workload `name`, which adds and reads back entries.

    `checker` checks its history. `settings` determines how entries are stored, and how a read
    combines them.
    """

    def build_workload(options: LedgerOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
        keys = numbered_keys(options.keys)
        read_ratio = options.read_ratio
        values = count(1)

        def next_op(ctx: gen.Context) -> Op:
            key = keys[int(rng.random() * len(keys))]
            if rng.random() < read_ratio:
                return invoke("read", key=key)
            value = rng.randint(1, MAX_INCREMENT) if settings.aggregate is sum else next(values)
            return invoke(settings.add_f, value, key=key)

        def check_service(key: int) -> ServiceSteps:
            read = invoke("read", key=key)
            if settings.aggregate is sum:
                yield ServiceStep(invoke(settings.add_f, 1, key=key))
                yield ServiceStep(read)
            else:
                add = yield ServiceStep(lambda: invoke(settings.add_f, next(values), key=key))
                yield ServiceStep(read, lambda entries: add.invoke.value in entries)

        final_reads = [
            invoke("read", key=key, node=node) for key, node in key_node_pairs(keys, nodes)
        ]
        checkpoint = partial(read_through_each_node, [invoke("read", key=k) for k in keys], nodes)
        return Workload(
            name=name,
            required_operations=frozenset({"txn"}),
            generator=gen.to_generator(next_op),
            supports_pinned_clients=True,
            final_generator=retry_final_reads(final_reads),
            checkpoint_reads=checkpoint if read_ratio else None,
            checkers={checker.name: checker},
            supports_op_list=True,
            wrap_client=RecipeClientWrapper(LedgerClient, settings),
            workload_operations=frozenset({settings.add_f, "read"}),
            keys=len(keys),
            service_sequence=ServiceSequence(
                check_service, lambda: keys, sends_reads=read_ratio > 0
            ),
        )

    return build_workload


build_jepsen_counter_workload = _make_ledger_factory(
    "jepsen:counter", CounterBoundsChecker(), LedgerSettings("add", 1, sum)
)
build_set_full_workload = _make_ledger_factory(
    "set-full", SetFullChecker(linearizable=True), LedgerSettings("add", 1, list)
)
build_comments_workload = _make_ledger_factory(
    "comments", CommentsChecker(), LedgerSettings("write", 10, list)
)
build_causal_reverse_workload = _make_ledger_factory(
    "causal-reverse", CausalReverseChecker(), LedgerSettings("write", 2, list)
)
