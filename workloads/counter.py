"""The `counter` workload, which adds distinct amounts to counters, and reads them.

An add of unknown outcome may take effect at any later time. If all amounts were 1, each one that
never does would hide an add that took effect twice. So the amounts count down from a large number.
The change between two reads then tells how many adds took effect, and how recent they were: older
ones are all too large to stand in for them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain, repeat
from random import Random

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from weaklink.checker.interface import Checker
from weaklink.checker.properties.counter import CounterBoundsChecker
from weaklink.checker.properties.increments import IncrementsChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.checkpoint import read_through_each_node
from weaklink.workloads.counter_set_comments import LedgerClient, LedgerSettings
from weaklink.workloads.register import retry_final_reads
from weaklink.workloads.zookeeper_recipes.critical_section import RecipeClientWrapper

# The first range lasts for a run of a few minutes. After both, each add is 1, and a signed 32-bit
# counter has room for another 100 million.
DISTINCT_AMOUNTS = (range(199_999, 191_999, -1), range(30_000, 1, -1))


class CounterOptions(WorkloadOptions):
    """Add to counters, and check that each add takes effect once, and stays.

    Attributes:
        keys: The number of counters.
        read_ratio: The fraction of operations that are reads.
        distinct_amounts: Add another amount each time, instead of 1. By default, this is done if
            the request of `add` has `{value}`, or if the counter is stored as a list.
        monotonic_reads: Require that reads agree with each other. Otherwise each must only lie
            between the acknowledged and the attempted adds.
    """

    keys: Count = 1
    read_ratio: Probability = 0.5
    distinct_amounts: bool | UnsetType = UNSET
    monotonic_reads: bool = True


class CounterOpGenerator:
    """Generates reads and adds."""

    def __init__(self, options: CounterOptions, rng: Random, *, is_distinct: bool) -> None:
        self.keys = numbered_keys(options.keys)
        self._read_ratio = options.read_ratio
        self._rng = rng
        ranges = DISTINCT_AMOUNTS if is_distinct else ()
        self._amounts: dict[int, Iterator[int]] = {
            key: chain(*ranges, repeat(1)) for key in self.keys
        }

    def __call__(self, ctx: gen.Context) -> Op:
        """Return an operation on a random counter."""
        key = self.keys[int(self._rng.random() * len(self.keys))]
        if self._rng.random() < self._read_ratio:
            return invoke("read", key=key)
        return self._make_add(key)

    def _make_add(self, key: int) -> Op:
        return invoke("add", next(self._amounts[key]), key=key)

    def check_service(self, key: int) -> ServiceSteps:
        """Add to a counter, and read it. The checkers notice if the add has no effect."""
        yield ServiceStep(lambda: self._make_add(key))
        yield ServiceStep(invoke("read", key=key))


def build_counter_workload(
    options: CounterOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build the `counter` workload, with a variant for clients that may only be able to add 1."""
    if options.distinct_amounts is not UNSET:
        return _build_variant(options, nodes, rng, is_distinct=options.distinct_amounts)
    return replace(
        _build_variant(options, nodes, rng, is_distinct=True),
        valueless_variant=_build_variant(options, nodes, rng, is_distinct=False),
    )


def _build_variant(
    options: CounterOptions, nodes: Sequence[NodeId], rng: Random, *, is_distinct: bool
) -> Workload:
    source = CounterOpGenerator(options, rng, is_distinct=is_distinct)
    keys = source.keys
    checkers: dict[str, Checker] = {"counter": CounterBoundsChecker()}
    if options.monotonic_reads:
        checkers["increments"] = IncrementsChecker()
    sends_reads = options.read_ratio > 0
    reads = [invoke("read", key=key) for key in keys]
    return Workload(
        name="counter",
        keys=len(keys),
        required_operations=frozenset({"txn"}),
        workload_operations=frozenset({"add", "read"}),
        native_operations=frozenset({"add", "read"}),
        wrap_client=RecipeClientWrapper(LedgerClient, LedgerSettings("add", 1, sum)),
        generator=gen.to_generator(source),
        supports_op_list=True,
        supports_pinned_clients=True,
        final_generator=retry_final_reads(
            [replace(read, node=node) for read in reads for node in nodes]
        ),
        checkpoint_reads=read_through_each_node(reads, nodes) if sends_reads else None,
        service_sequence=ServiceSequence(
            source.check_service, lambda: keys, sends_reads=sends_reads
        ),
        checkers=checkers,
    )
