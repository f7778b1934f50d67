"""The `counter` workload, which adds distinct amounts to counters, and reads them.

An add of unknown outcome may take effect at any later time. If all amounts were 1, each one that
never does would hide an add that took effect twice. So the amounts count down from a large number.
The change between two reads then tells how many adds took effect, and how recent they were: older
ones are all too large to stand in for them. With `renew_keys`, the older ones are not even there.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain, repeat
from random import Random
from typing import Any

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from weaklink.checker.interface import Checker
from weaklink.checker.properties.counter import CounterBoundsChecker
from weaklink.checker.properties.increments import IncrementsChecker
from weaklink.checker.properties.lagging_counter import LaggingCounterChecker
from weaklink.checker.properties.per_key_base import parse_amount
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, INVOKE, OK, Op, ProcessId, invoke
from weaklink.harness.interfaces.service_check import (
    MIN_RECOVERY_TIME,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
)
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions
from weaklink.workloads.catch_up import CatchUp, LagLimits
from weaklink.workloads.checkpoint import (
    Deferred,
    RenewableKeys,
    read_through_each_node,
    sample_keys,
)
from weaklink.workloads.counter_set_comments import LedgerClient, LedgerSettings
from weaklink.workloads.register import FeedbackGenerator, retry_final_reads
from weaklink.workloads.zookeeper_recipes.critical_section import RecipeClientWrapper

# The first range lasts for a run of a few minutes. After both, each add is 1, and a signed 32-bit
# counter has room for another 100 million.
DISTINCT_AMOUNTS = (range(199_999, 191_999, -1), range(30_000, 1, -1))
STALE_REMEDY = (
    "If the system's reads may lag behind its writes, set `stale_reads: true` in the workload."
)


class CounterOptions(WorkloadOptions):
    """Add to counters, and check that each add takes effect once, and stays.

    Attributes:
        keys: The number of counters.
        read_ratio: The fraction of operations that are reads.
        distinct_amounts: Add another amount each time, instead of 1. By default, this is done if
            the request of `add` has `{value}`, or if the counter is stored as a list.
        monotonic_reads: Require that reads agree with each other. Otherwise each must only lie
            between the acknowledged and the attempted adds.
        stale_reads: Allow a read to miss acknowledged adds, and to disagree with other reads. Each
            node must then show them after an episode and at the end, once it has had time to catch
            up.
        renew_keys: After an episode, continue with a new counter if an add had an unknown outcome.
            It is true unless you set `keys`, or the system may have only certain counters.
    """

    keys: Count = 1
    read_ratio: Probability = 0.5
    distinct_amounts: bool | UnsetType = UNSET
    monotonic_reads: bool = True
    stale_reads: bool = False
    renew_keys: bool = False


class CounterTotals:
    """What each counter must have reached.

    Attributes:
        uncertain_keys: The counters that have had an add of unknown outcome.
    """

    def __init__(self) -> None:
        self.uncertain_keys: set[Any] = set()
        self._totals: Counter[Any] = Counter()
        self._pending_amounts: dict[ProcessId, int] = {}

    def on_event(self, event: Op) -> None:
        """Count an add once it is acknowledged."""
        if event.f != "add":
            return
        if event.type == INVOKE:
            self._pending_amounts[event.process] = event.value
            return
        amount = self._pending_amounts.pop(event.process, 0)
        if event.type == OK:
            self._totals[event.key] += amount
        elif event.type == INFO:
            self.uncertain_keys.add(event.key)

    def find_missing(self, read: Call) -> range:
        """Return the counts that lie between a read and the total."""
        return range(max(0, parse_amount(read.last_op)), self._totals[read.invoke.key])

    def write_off(self, read: Call) -> None:
        """Lower a counter's total to what a read returned."""
        self._totals[read.invoke.key] -= len(self.find_missing(read))


class CounterOpGenerator:
    """Generates reads and adds, the checkpoints and the final reads."""

    def __init__(
        self, options: CounterOptions, nodes: Sequence[NodeId], rng: Random, recovery_time: Nanos
    ) -> None:
        self.keys = RenewableKeys(options.keys)
        self._options = options
        self._nodes = nodes
        self._rng = rng
        self._totals = CounterTotals()
        limits = LagLimits(recovery_time, identifies_updates=False)
        self._catch_up = CatchUp(self._totals, nodes, limits)
        ranges = DISTINCT_AMOUNTS if options.distinct_amounts else ()
        self._amounts = defaultdict[int, Iterator[int]](lambda: chain(*ranges, repeat(1)))

    def __call__(self, ctx: gen.Context) -> Op:
        """Return an operation on a random counter."""
        keys = self.keys.active
        key = keys[int(self._rng.random() * len(keys))]
        if self._rng.random() < self._options.read_ratio:
            return invoke("read", key=key)
        return self._make_add(key)

    def _make_add(self, key: int) -> Op:
        return invoke("add", next(self._amounts[key]), key=key)

    def on_event(self, event: Op) -> None:
        """Follow the adds of the workload."""
        self._catch_up.on_event(event)

    def record_failure(self, completion: Op) -> None:
        """Follow the requests of the service check that `check_service` does not get back."""
        if completion.type != OK:
            self.on_event(completion)

    def check_service(self, key: int) -> ServiceSteps:
        """Add to a counter, and read it. The checkers notice if the add has no effect."""
        add = yield ServiceStep(lambda: self._make_add(key))
        self.on_event(add.invoke)
        self.on_event(add.last_op)
        read = yield ServiceStep(invoke("read", key=key))
        self._catch_up.record_reads([read])

    def make_checkpoint(self) -> gen.Generator:
        """Return the reads that follow an episode, and replace the keys that have become vague."""
        reads = [invoke("read", key=key) for key in sample_keys(self.keys, self._rng)]
        if self._options.renew_keys:
            for key in sorted(self._totals.uncertain_keys.intersection(self.keys.active)):
                self.keys.renew(key)
        if self._options.stale_reads:
            return self._catch_up.make_checkpoint(reads)
        return read_through_each_node(reads, self._nodes)

    def make_final_reads(self) -> gen.Generator:
        """Return a generator that reads every counter through each node."""

        def list_reads() -> list[Op]:
            return [invoke("read", key=key) for key in self.keys.list_all()]

        def read_each_node() -> gen.Generator:
            nodes = self._nodes
            return retry_final_reads([replace(op, node=n) for op in list_reads() for n in nodes])

        if self._options.stale_reads:
            return self._catch_up.make_final_reads(list_reads)
        return Deferred(read_each_node)


def build_counter_workload(
    options: CounterOptions,
    *,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos = MIN_RECOVERY_TIME,
) -> Workload:
    """Build the `counter` workload, with a variant for clients that may only be able to add 1."""

    def build_variant(*, is_distinct: bool) -> Workload:
        chosen = replace(options, distinct_amounts=is_distinct)
        return _assemble(chosen, CounterOpGenerator(chosen, nodes, rng, recovery_time))

    if options.distinct_amounts is not UNSET:
        return build_variant(is_distinct=options.distinct_amounts)
    return replace(
        build_variant(is_distinct=True), valueless_variant=build_variant(is_distinct=False)
    )


def _assemble(options: CounterOptions, source: CounterOpGenerator) -> Workload:
    checkers: dict[str, Checker] = {"counter": CounterBoundsChecker(remedy=STALE_REMEDY)}
    if options.stale_reads:
        checkers["counter"] = LaggingCounterChecker()
    elif options.monotonic_reads:
        checkers["increments"] = IncrementsChecker()
    sends_reads = options.read_ratio > 0
    has_checkpoints = sends_reads or options.stale_reads
    return Workload(
        name="counter",
        keys=options.keys,
        replaces_keys=options.renew_keys,
        required_operations=frozenset({"txn"}),
        workload_operations=frozenset({"add", "read"}),
        native_operations=frozenset({"add", "read"}),
        wrap_client=RecipeClientWrapper(LedgerClient, LedgerSettings("add", 1, sum)),
        generator=FeedbackGenerator(source, gen.to_generator(source)),
        supports_op_list=not options.stale_reads,
        supports_pinned_clients=True,
        final_generator=source.make_final_reads(),
        checkpoint_reads=source.make_checkpoint if has_checkpoints else None,
        judges_checkpoints=options.stale_reads,
        service_sequence=ServiceSequence(
            source.check_service,
            lambda: source.keys.active,
            sends_reads=sends_reads,
            on_completion=source.record_failure,
        ),
        checkers=checkers,
    )
