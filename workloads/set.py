"""The workload `set`: unique elements are added to sets, which are read when all is over."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.run.lost_writes import Lost
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.workloads.register import TRIES, TRY_AGAIN

ROUNDS = 60  # of final reads, a second apart: so long may a replica take to catch up


class UntilAlike(Struct, frozen=True):
    """Reads of sets at every node, again and again until all nodes show the same. `shown` is what
    each has shown last, by key and node."""

    reads: tuple[Op, ...]
    round: gen.Generator
    left: int = ROUNDS - 1
    shown: Mapping[tuple[Any, Any], frozenset[Any]] = {}

    hears = True

    def op(self, ctx: gen.Context) -> gen.Step:
        """The next read."""
        step = self.round.op(ctx)
        if step is not None:
            return step[0], replace(self, round=step[1])
        if not self.left or not self._differ():
            return None
        again = gen.then(gen.sleep(SECOND), gen.retry(self.reads, TRIES, TRY_AGAIN))
        return replace(self, round=again, left=self.left - 1).op(ctx)

    def _differ(self) -> bool:
        seen = {(key, elements) for (key, _), elements in self.shown.items()}
        return len(seen) > len({key for key, _ in seen})

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Remember what a node has shown."""
        shown = self.shown
        if event.type == OK and event.f == "elements":
            shown = {**shown, (event.key, event.node): frozenset(event.value or ())}
        round = self.round.update(ctx, event) if self.round.hears else self.round
        return replace(self, round=round, shown=shown)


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


def set_(options: SetOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build the workload. Its final reads are repeated until all nodes agree."""
    keys, share = numbered_keys(options.keys), options.read_ratio
    elements = count(1)

    def next_op(ctx: gen.Context) -> Op:
        key = keys[int(rng.random() * len(keys))]
        if rng.random() < share:
            return invoke("elements", key=key)
        return invoke("add", next(elements), key=key)

    reads = [invoke("elements", key=key, node=node) for key in keys for node in nodes]
    return Workload(
        name="set",
        keys=len(keys),
        needs=frozenset({"add", "elements"}),
        generator=gen.lift(next_op),
        movable=True,
        final=UntilAlike(tuple(reads), gen.retry(reads, TRIES, TRY_AGAIN)),
        checkers={"lost-writes": Lost(duplicates=options.duplicates)},
    )
