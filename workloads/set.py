"""The `set` workload, which adds unique elements to sets and finally reads them from each node."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.workloads.register import (
    FINAL_READ_ATTEMPTS,
    FINAL_READ_RETRY_DELAY,
    retry_final_reads,
)

MAX_FINAL_READ_ROUNDS = 60  # Rounds are one second apart, so replicas get a minute to catch up.


class ReadUntilConverged(Struct, frozen=True):
    """A generator that repeats the final reads until all nodes return the same sets.

    `last_reads` maps each `(key, node)` to the elements that the node last returned.
    """

    reads: tuple[Op, ...]
    current_round: gen.Generator
    rounds_left: int = MAX_FINAL_READ_ROUNDS - 1
    last_reads: Mapping[tuple[Any, Any], frozenset[Any]] = {}

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the next read, starting another round if the nodes still disagree."""
        step = self.current_round.op(ctx)
        if step is not None:
            return step[0], replace(self, current_round=step[1])
        if not self.rounds_left or not self._has_divergence():
            return None
        next_round = gen.then(
            gen.sleep(SECOND), gen.retry(self.reads, FINAL_READ_ATTEMPTS, FINAL_READ_RETRY_DELAY)
        )
        return replace(self, current_round=next_round, rounds_left=self.rounds_left - 1).op(ctx)

    def _has_divergence(self) -> bool:
        """Return whether two nodes last returned different elements for the same set."""
        distinct = {(key, elements) for (key, _), elements in self.last_reads.items()}
        return len(distinct) > len({key for key, _ in distinct})

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Return a copy of this generator that takes the history `event` into account.

        If `event` is a successful read of a set, the copy remembers which elements that node
        returned.
        """
        last_reads = self.last_reads
        if event.type == OK and event.f == "elements":
            last_reads = {**last_reads, (event.key, event.node): frozenset(event.value or ())}
        current_round = (
            self.current_round.update(ctx, event)
            if self.current_round.wants_events
            else self.current_round
        )
        return replace(self, current_round=current_round, last_reads=last_reads)


class SetOptions(WorkloadOptions):
    """Add unique elements to sets, and check that no acknowledged element is lost.

    Attributes:
        keys: The number of sets.
        read_ratio: The fraction of operations that are reads.
        duplicates: Allow an element to appear twice, for example if a proxy retries requests.
    """

    keys: Count = 1
    read_ratio: Probability = 0.1
    duplicates: bool = False


def build_set_workload(options: SetOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build the `set` workload. Its final reads are repeated until all nodes agree."""
    keys = numbered_keys(options.keys)
    read_ratio = options.read_ratio
    elements = count(1)

    def next_op(ctx: gen.Context) -> Op:
        key = keys[int(rng.random() * len(keys))]
        if rng.random() < read_ratio:
            return invoke("elements", key=key)
        return invoke("add", next(elements), key=key)

    final_reads = [invoke("elements", key=key, node=node) for key in keys for node in nodes]
    return Workload(
        name="set",
        keys=len(keys),
        required_operations=frozenset({"add", "elements"}),
        generator=gen.to_generator(next_op),
        supports_pinned_clients=True,
        final_generator=ReadUntilConverged(tuple(final_reads), retry_final_reads(final_reads)),
        checkers={"lost-writes": LostWritesChecker(allow_duplicates=options.duplicates)},
    )
