"""The `set` workload, which adds unique elements to sets, and reads them through each node.

It may also remove elements. None is added again, so its last operation decides its final state.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import UNSET, UnsetType

from weaklink.checker.interface import Checker
from weaklink.checker.properties.fresh_reads import FreshReadsChecker
from weaklink.checker.properties.per_key_base import read_elements
from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, PositiveDuration, Probability
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INVOKE, OK, Op, ProcessId, invoke
from weaklink.harness.interfaces.service_check import (
    MIN_RECOVERY_TIME,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
)
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.catch_up import CatchUp, LagLimits
from weaklink.workloads.register import FeedbackGenerator

DEFAULT_READ_RATIO = 0.25
UNCHECKED_READ_RATIO = 0.1  # If reads may be stale, more of them would find nothing more.
ELEMENTS_READ_PER_OP = 500  # On average. It keeps the size of a history linear in its length.


class SetContents:
    """The elements that each set must have, and must lack. A pending update counts as done."""

    def __init__(self) -> None:
        self._present = defaultdict[Any, set[Hashable]](set)
        self._absent = defaultdict[Any, set[Hashable]](set)

    def on_event(self, event: Op) -> None:
        """Expect the effect of an update from its invocation on, unless it does not succeed."""
        if event.type == OK or event.f not in ("add", "remove"):
            return
        present = self._present[event.key]
        absent = self._absent[event.key]
        present.discard(event.value)
        absent.discard(event.value)
        if (event.f, event.type) in (("add", INVOKE), ("remove", FAIL)):
            present.add(event.value)
        elif event.type == INVOKE:
            absent.add(event.value)

    def find_missing(self, read: Call) -> set[Hashable]:
        """Return the elements whose add or remove a read does not reflect."""
        elements = set(read_elements(read))
        key = read.invoke.key
        return (self._present[key] - elements) | (self._absent[key] & elements)

    def write_off(self, read: Call) -> None:
        """Expect nothing more of the elements that a read has wrong."""
        missing = self.find_missing(read)
        self._present[read.invoke.key] -= missing
        self._absent[read.invoke.key] -= missing


class SetOptions(WorkloadOptions):
    """Add unique elements to sets, and check that no acknowledged element is lost.

    Attributes:
        keys: The number of sets.
        read_ratio: The fraction of operations that are reads. By default it is a quarter, and
            falls once a set has 2,000 elements, because each read returns all of them. With
            `stale_reads`, it is 0.1.
        stale_reads: Allow a read to miss acknowledged updates. Each node must then show them
            after an episode and at the end, once it has had time to catch up.
        delete_ratio: The fraction of updates that remove an element, which must then stay absent.
            It is 0.2 if your own client defines `remove`.
        duplicates: Allow an element to appear twice, for example if a proxy retries requests.
        max_loss_age: Allow a crash to lose the updates that were acknowledged at most this long
            before it. By default, it may lose none.
    """

    keys: Count = 1
    read_ratio: Probability | UnsetType = UNSET
    delete_ratio: Probability = 0.0
    duplicates: bool = False
    stale_reads: bool = False
    max_loss_age: PositiveDuration | None = None


class SetOpGenerator:
    """Generates reads, adds of unique elements, and removes of elements whose add succeeded."""

    def __init__(self, options: SetOptions, catch_up: CatchUp, rng: Random) -> None:
        self.keys = numbered_keys(options.keys)
        self._options = options
        self._catch_up = catch_up
        self._rng = rng
        self._elements = count(1)
        self._sizes = dict.fromkeys(self.keys, 0)  # Upper bounds.
        self._pending_adds: dict[ProcessId, Op] = {}
        self._removable: dict[Any, list[int]] = {key: [] for key in self.keys}  # Newest last.

    def __call__(self, ctx: gen.Context) -> Op:
        """Return an operation on a random set."""
        rng = self._rng
        key = self.keys[int(rng.random() * len(self.keys))]
        if rng.random() < self._choose_read_ratio(key):
            return invoke("elements", key=key)
        removable = self._removable[key]
        if removable and rng.random() < self._options.delete_ratio:
            # The age is log-uniform, to reach elements in memory as well as in old files.
            age = int((len(removable) + 1) ** rng.random())
            return invoke("remove", removable.pop(-age), key=key)
        self._sizes[key] += 1
        return invoke("add", next(self._elements), key=key)

    def _choose_read_ratio(self, key: int) -> float:
        if self._options.read_ratio is not UNSET:
            return self._options.read_ratio
        if self._options.stale_reads:
            return UNCHECKED_READ_RATIO
        return min(DEFAULT_READ_RATIO, ELEMENTS_READ_PER_OP / max(1, self._sizes[key]))

    def on_event(self, event: Op) -> None:
        """Make an element removable once its add is acknowledged."""
        self._catch_up.on_event(event)
        if event.f != "add" or not self._options.delete_ratio:
            return
        if event.type == INVOKE:
            self._pending_adds[event.process] = event
            return
        add = self._pending_adds.pop(event.process, None)
        if add is not None and event.type == OK:
            self._removable[add.key].append(add.value)

    def check_service(self, key: int) -> ServiceSteps:
        """Use each operation on a set. The next checkpoint must show the effects."""

        def announce(update: Op) -> Op:
            self._catch_up.on_event(update)  # The check passes on only its completions.
            return update

        def add_element() -> Op:
            return announce(invoke("add", next(self._elements), key=key))

        yield ServiceStep(add_element)
        if self._options.delete_ratio:
            add = yield ServiceStep(add_element)
            yield ServiceStep(lambda: announce(invoke("remove", add.invoke.value, key=key)))
        read = yield ServiceStep(invoke("elements", key=key))
        self._catch_up.record_reads([read])


def build_set_workload(
    options: SetOptions,
    *,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos = MIN_RECOVERY_TIME,
    short_wait: Nanos | None = None,
) -> Workload:
    """Build the `set` workload. Its checkpoints and final reads wait for nodes that lag."""
    has_fresh_reads = not options.stale_reads and options.max_loss_age is None
    if has_fresh_reads and short_wait:
        recovery_time = short_wait
    limits = LagLimits(recovery_time, has_fresh_reads=has_fresh_reads)
    catch_up = CatchUp(SetContents(), nodes, limits)
    source = SetOpGenerator(options, catch_up, rng)
    keys = source.keys
    required_ops = {"add", "elements"}
    if options.delete_ratio:
        required_ops.add("remove")

    checker = LostWritesChecker(
        allow_duplicates=options.duplicates, max_loss_age=options.max_loss_age
    )
    checkers: dict[str, Checker] = {"lost-writes": checker}
    if not options.stale_reads:
        checkers["fresh-reads"] = FreshReadsChecker(options.max_loss_age)
    reads = [invoke("elements", key=key) for key in keys]
    return Workload(
        name="set",
        keys=len(keys),
        required_operations=frozenset(required_ops),
        generator=FeedbackGenerator(source, gen.to_generator(source)),
        supports_pinned_clients=True,
        final_generator=catch_up.make_final_reads(lambda: reads),
        service_sequence=ServiceSequence(
            source.check_service, lambda: keys, on_completion=catch_up.on_event
        ),
        checkpoint_reads=lambda: catch_up.make_checkpoint(reads),
        judges_checkpoints=True,
        full_read="elements",
        checkers=checkers,
    )
