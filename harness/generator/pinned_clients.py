"""Pinned clients, which keep sending requests to the nodes that faults affect.

Ordinary clients observe little at such a node. A client that writes to an isolated node blocks and
stops reading, and many client libraries soon fail over to another node. So some pinned clients only
read, and many others only write, which lets new writes start while earlier ones are still blocked.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.generator.base import (
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    Pending,
    bit_indices,
    thread_mask,
    to_generator,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, NEMESIS, Op

# If no write completes, the last writer starts after about this time, however many writers there
# are. Each waits longer than the previous one, so that some are still free after a failover.
WRITER_RAMP_TIME = 2 * SECOND


class PinnedClientsGenerator(Struct, frozen=True):
    """Assigns some client ops to the pinned threads in the bit masks `readers` and `writers`.

    `targets_by_fault` holds the targets of each active fault, by package name. `pinned_nodes` are
    the nodes that the pinned threads use: the current targets, or else the most recent ones.
    """

    inner: Generator
    readers: int
    writers: int
    nodes: Sequence[NodeId]
    is_read: Callable[[Op], bool]
    targets_by_fault: Mapping[str, tuple[NodeId, ...]] = {}
    pinned_nodes: tuple[NodeId, ...] = ()
    last_write_at: Nanos = 0  # When a pinned writer last started a write.

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Return the wrapped generator's next op, and this generator's next state.

        Some client threads are reserved for sending requests to the nodes that a fault targets. If
        the op runs on such a thread, it is addressed to one of those nodes.
        """
        pinned = self.readers | self.writers
        busy_writers = (self.writers & ~ctx.free).bit_count()
        next_write_at = self.last_write_at
        if busy_writers:
            next_write_at += 2 * WRITER_RAMP_TIME * busy_writers // self.writers.bit_count() ** 2

        # Hide the pinned threads that may not start an op yet.
        if not self.pinned_nodes:
            ctx = replace(ctx, free=ctx.free & ~pinned)
        elif ctx.time < next_write_at:
            ctx = replace(ctx, free=ctx.free & ~self.writers)

        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        next_gen = self if inner is self.inner else replace(self, inner=inner)
        if isinstance(result, Pending):
            if ctx.time < next_write_at:
                return Pending(min(result.at, next_write_at)), next_gen
            return result, next_gen
        if result.type != INVOKE:
            return result, next_gen
        bit = ctx.thread_bit(result.process)
        if not pinned >> bit & 1:
            return result, next_gen

        # A read on a writer's thread, or the reverse, moves to a suitable or an unpinned thread.
        eligible = self.readers if self.is_read(result) else self.writers
        if not eligible >> bit & 1:
            free_unpinned = ctx.free & ~pinned & ~1  # Bit 0 is the nemesis.
            free = bit_indices((ctx.free & eligible) or free_unpinned)
            if not free:  # No suitable thread is free, so drop the op.
                return Pending(ctx.time + MS), next_gen
            bit = free[ctx.pick_index(len(free))]
        if self.writers >> bit & 1:
            next_gen = replace(next_gen, last_write_at=ctx.time)
        should_pin = eligible >> bit & 1 and result.node is UNSET
        node = self.pinned_nodes[bit % len(self.pinned_nodes)] if should_pin else result.node
        return replace(result, process=ctx.processes[bit], node=node), next_gen

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass on a history event, and retarget the pinned threads if a fault starts or heals."""
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        next_gen = self if inner is self.inner else replace(self, inner=inner)
        report = event.value
        if event.process != NEMESIS or not isinstance(report, dict):
            return next_gen
        # Ignore skips, which shrunk plans omit.
        if report.get("state") not in ("installed", "healed"):
            return next_gen
        package = str(report.get("package") or report.get("fault"))
        targets = {name: nodes for name, nodes in self.targets_by_fault.items() if name != package}
        if report["state"] == "installed":
            targets[package] = tuple(
                node for node in self.nodes if node in report.get("targets", ())
            )

        # A fault that affects all nodes singles out none of them.
        partial = [nodes for nodes in targets.values() if 0 < len(nodes) < len(self.nodes)]
        pinned = tuple(dict.fromkeys(node for nodes in partial for node in nodes))
        return replace(
            next_gen,
            targets_by_fault=targets,
            pinned_nodes=pinned or self.pinned_nodes or tuple(self.nodes),
        )


def with_pinned_clients(
    source: GeneratorLike,
    readers: range,
    writers: range,
    nodes: Sequence[NodeId],
    is_read: Callable[[Op], bool],
) -> Generator:
    """Wrap a generator so that some client threads send requests to faulty nodes.

    `source` generates both the client ops and the nemesis ops. `readers` and `writers` are the
    numbers of the threads to reserve, and `is_read` says which of the two groups may run an op.

    The reserved threads are idle until the first fault. They then send their requests to the nodes
    that the latest fault targeted. A fault that targets all nodes or none does not redirect them.

    Any client must be able to execute any op of `source`, and ops may be dropped.
    """
    return PinnedClientsGenerator(
        to_generator(source), thread_mask(readers), thread_mask(writers), nodes, is_read
    )
