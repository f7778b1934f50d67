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
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.harness.plan import option_parsers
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


def set_(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
    """Options: `keys` (1 set), `read_share` (0.1), and `duplicates` (false): whether an element may
    be there twice, as where something between client and store repeats requests. The final reads go
    to every node, until all show the same: what one lacks then is lost there. Raises ValueError."""
    option_parsers.known(options, ("keys", "read_share", "duplicates"))
    keys = option_parsers.keys(options, 1)
    share = option_parsers.share(options, "read_share", 0.1)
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
        checkers={
            "lost-writes": Lost(duplicates=option_parsers.flag(options, "duplicates", False))
        },
    )
