"""Witnesses: clients that stay at the node where something goes wrong.

Ordinary clients see little there. One that writes hangs at a node that is cut off, so it reads no
more, and many libraries soon turn to another node. So some witnesses only read, and many others
only write: a write goes out while earlier ones still wait for their answers.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.generator.base import (
    Context,
    Generator,
    Pending,
    Source,
    Step,
    bits_of,
    lift,
    mask_of,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, NEMESIS, Op

# If no write is answered, the last writer begins after about this time, however many there are.
# Each waits longer than the one before it, so some are left when other nodes have taken over.
USED_UP = 2 * SECOND


class Witnessed(Struct, frozen=True):
    """Hands some of the clients' ops to the threads in the masks `readers` and `writers`. `hit` are
    the nodes of the faults in force, by package; witnesses are `at` these, or at the last ones."""

    inner: Generator
    readers: int
    writers: int
    nodes: Sequence[NodeId]
    is_read: Callable[[Op], bool]
    hit: Mapping[str, tuple[NodeId, ...]] = {}
    at: tuple[NodeId, ...] = ()
    wrote: Nanos = 0  # when the last writer began

    hears = True

    def op(self, ctx: Context) -> Step:
        witnesses = self.readers | self.writers
        waiting, writers = (self.writers & ~ctx.free).bit_count(), self.writers.bit_count()
        due = self.wrote + (waiting and 2 * USED_UP * waiting // writers**2)
        resting = witnesses if not self.at else self.writers if ctx.time < due else 0
        ctx = replace(ctx, free=ctx.free & ~resting) if resting else ctx
        step = self.inner.op(ctx)
        if step is None:
            return None
        what, inner = step
        then = self if inner is self.inner else replace(self, inner=inner)
        if isinstance(what, Pending):
            return Pending(min(what.at, due)) if ctx.time < due else what, then
        if what.type != INVOKE:
            return what, then
        bit = ctx.bit(what.process)
        if not witnesses >> bit & 1:
            return what, then
        fit = self.readers if self.is_read(what) else self.writers
        if not fit >> bit & 1:
            free = bits_of(ctx.free & fit or ctx.free & ~witnesses & ~1)
            if not free:  # nobody can do it, and nothing waits for it
                return Pending(ctx.time + MS), then
            bit = free[ctx.spread(len(free))]
        if self.writers >> bit & 1:
            then = replace(then, wrote=ctx.time)
        is_free_to_go = fit >> bit & 1 and what.node is UNSET
        node = self.at[bit % len(self.at)] if is_free_to_go else what.node
        return replace(what, process=ctx.processes[bit], node=node), then

    def update(self, ctx: Context, event: Op) -> Generator:
        inner = self.inner.update(ctx, event) if self.inner.hears else self.inner
        then = self if inner is self.inner else replace(self, inner=inner)
        report = event.value
        if event.process != NEMESIS or not isinstance(report, dict):
            return then
        if report.get("state") not in ("installed", "healed"):  # a smaller plan has no skipped ones
            return then
        package = str(report.get("package") or report.get("fault"))
        hit = {name: nodes for name, nodes in self.hit.items() if name != package}
        if report["state"] == "installed":
            hit[package] = tuple(n for n in self.nodes if n in report.get("targets", ()))
        some = [nodes for nodes in hit.values() if 0 < len(nodes) < len(self.nodes)]
        at = tuple(dict.fromkeys(node for nodes in some for node in nodes))
        return replace(then, hit=hit, at=at or self.at or tuple(self.nodes))


def witnessed(
    source: Source,
    readers: range,
    writers: range,
    nodes: Sequence[NodeId],
    is_read: Callable[[Op], bool],
) -> Generator:
    """The ops of `source`, which has the clients' and the faults. The threads `readers` and
    `writers` rest until the first fault. From then on they ask those of the `nodes` that a fault
    has hit, and stay there until another one is hit. A fault that hits all nodes, or none of them,
    moves nobody. Any client must be able to do any op, and ops may be left out."""
    return Witnessed(lift(source), mask_of(readers), mask_of(writers), nodes, is_read)
