"""The `set` workload, which adds unique elements to sets, and reads them through each node.

It may also remove elements. None is added again, so its last operation decides its final state.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.checker.interface import Checker
from weaklink.checker.properties.fresh_reads import FreshReadsChecker
from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.harness import generator as gen
from weaklink.harness.analysis.replica_lag import MAX_CATCH_UP_TIME, SetProgress
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import Count, PositiveDuration, Probability
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, OK, Op, ProcessId, invoke
from weaklink.harness.interfaces.driver import REPLICAS_SETTLED
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.checkpoint import read_through_each_node
from weaklink.workloads.register import (
    FINAL_READ_ATTEMPTS,
    FINAL_READ_RETRY_DELAY,
    FeedbackGenerator,
    retry_final_reads,
)

DEFAULT_READ_RATIO = 0.25
UNCHECKED_READ_RATIO = 0.1  # If reads may be stale, more of them would find nothing more.
ELEMENTS_READ_PER_OP = 500  # On average. It keeps the size of a history linear in its length.


class ReadUntilConverged(Struct, frozen=True):
    """A generator that repeats the final reads each second, while a replica may be catching up.

    Attributes:
        started_at: When the first round ended.
        progress: What the reads have returned, by the key and the node that answered.
        answered: The keys of `progress` that the current round has updated.
        have_dumps_settled: Whether the driver has waited for the replicas already. Only then do
            the reads end early if no set grows, since a replica may synchronize only now and then.
    """

    reads: tuple[Op, ...]
    current_round: gen.Generator
    started_at: Nanos | None = None
    progress: Mapping[tuple[Any, Any], SetProgress] = {}
    answered: frozenset[tuple[Any, Any]] = frozenset()
    have_dumps_settled: bool = False

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the next read, starting another round if the nodes still disagree."""
        step = self.current_round.op(ctx)
        if step is not None:
            return step[0], replace(self, current_round=step[1])
        started_at = ctx.time if self.started_at is None else self.started_at
        if ctx.time >= started_at + MAX_CATCH_UP_TIME or not self._may_converge(started_at):
            return None
        next_round = gen.then(
            gen.sleep(SECOND), gen.retry(self.reads, FINAL_READ_ATTEMPTS, FINAL_READ_RETRY_DELAY)
        )
        repeated = replace(
            self, current_round=next_round, started_at=started_at, answered=frozenset()
        )
        return repeated.op(ctx)

    def _may_converge(self, started_at: Nanos) -> bool:
        """Return whether the replicas differ, and one of them may yet catch up."""
        distinct = {(key, progress.elements) for (key, _), progress in self.progress.items()}
        if len(distinct) == len({key for key, _ in distinct}):
            return False
        if not self.have_dumps_settled:
            return True
        return not all(self.progress[read].is_quiet_since(started_at) for read in self.answered)

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Return a copy of this generator that takes the history `event` into account.

        If `event` is a successful read of a set, the copy remembers which elements that node
        returned.
        """
        if event.f == "state" and event.value == REPLICAS_SETTLED:
            return replace(self, have_dumps_settled=True)
        current_round = (
            self.current_round.update(ctx, event)
            if self.current_round.wants_events
            else self.current_round
        )
        if event.type != OK or event.f != "elements":
            return replace(self, current_round=current_round)
        read = (event.key, event.node)
        earlier = self.progress.get(read, SetProgress())
        progress = {**self.progress, read: earlier.record(frozenset(event.value or ()), event.time)}
        return replace(
            self, current_round=current_round, progress=progress, answered=self.answered | {read}
        )


class SetOptions(WorkloadOptions):
    """Add unique elements to sets, and check that no acknowledged element is lost.

    Attributes:
        keys: The number of sets.
        read_ratio: The fraction of operations that are reads. By default it is a quarter, and
            falls once a set has 2,000 elements, because each read returns all of them. With
            `stale_reads`, it is 0.1.
        stale_reads: Allow a read to miss acknowledged updates. Only the final reads must then be
            complete.
        delete_ratio: The fraction of updates that remove an element, which must then stay absent.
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

    def __init__(self, options: SetOptions, rng: Random) -> None:
        self.keys = numbered_keys(options.keys)
        self._options = options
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
        if event.f != "add":
            return
        if event.type == INVOKE:
            self._pending_adds[event.process] = event
            return
        add = self._pending_adds.pop(event.process, None)
        if add is not None and event.type == OK:
            self._removable[add.key].append(add.value)

    def check_service(self, key: int) -> ServiceSteps:
        """Use each operation on a set. The final reads must show the effects."""

        def add_element() -> Op:
            return invoke("add", next(self._elements), key=key)

        yield ServiceStep(add_element)
        if self._options.delete_ratio:
            add = yield ServiceStep(add_element)
            yield ServiceStep(invoke("remove", add.invoke.value, key=key))
        yield ServiceStep(invoke("elements", key=key))


def build_set_workload(options: SetOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build the `set` workload. Its final reads are repeated until all nodes agree."""
    source = SetOpGenerator(options, rng)
    keys = source.keys
    ops: gen.Generator = gen.to_generator(source)
    required_ops = {"add", "elements"}
    if options.delete_ratio:
        ops = FeedbackGenerator(source, ops)
        required_ops.add("remove")

    checker = LostWritesChecker(
        allow_duplicates=options.duplicates, max_loss_age=options.max_loss_age
    )
    checkers: dict[str, Checker] = {"lost-writes": checker}
    if not options.stale_reads:
        checkers["fresh-reads"] = FreshReadsChecker(options.max_loss_age)
    reads = [invoke("elements", key=key) for key in keys]
    final_reads = [invoke("elements", key=key, node=node) for key in keys for node in nodes]
    return Workload(
        name="set",
        keys=len(keys),
        required_operations=frozenset(required_ops),
        generator=ops,
        supports_pinned_clients=True,
        final_generator=ReadUntilConverged(tuple(final_reads), retry_final_reads(final_reads)),
        service_sequence=ServiceSequence(source.check_service, lambda: keys),
        checkpoint_reads=read_through_each_node(reads, nodes),
        judges_checkpoints=not options.stale_reads,
        checkers=checkers,
    )
