"""Address the workload's requests to a node, or to the nodes that currently have a role."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.generator.base import Context, Generator, GeneratorStep, Pending
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, NEMESIS, Op
from weaklink.nemesis.catalog import find_fault_kind

_EXCLUSIVE_ROLES = ("leader", "head", "tail")  # A new holder replaces the previous one.
_STOPPING_EVIDENCE = frozenset({"killed", "terminated"})  # See `FaultReport.evidence`.


class _RoleClaim(Struct, frozen=True):
    """A node's latest report of its role. `index` is the report's position in the history."""

    role: str
    epoch: int
    group: int
    index: int


class RoutingGenerator(Struct, frozen=True):
    """Emits the ops of `inner`, and addresses the requests that do not name a node yet.

    Attributes:
        inner: Generates the operations of the clients and of the nemesis.
        nodes: The nodes that clients send requests to. The roles of other nodes are ignored.
        choose_target: Returns the node or role for a request, or None to leave it to the client.
        claims: What each of `nodes` last reported.
        stopped: The nemesis package that has stopped each node, and has not yet healed it.
    """

    inner: Generator
    nodes: Sequence[NodeId]
    choose_target: Callable[[Op], str | None]
    claims: Mapping[NodeId, _RoleClaim] = {}
    stopped: Mapping[NodeId, str] = {}

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the next op. If several nodes have the role, the clients are divided among them."""
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        next_generator = self if inner is self.inner else replace(self, inner=inner)
        if isinstance(result, Pending):
            return result, next_generator
        if result.type == INVOKE and result.is_client and result.node is UNSET:
            target = self.choose_target(result)
            if target and (nodes := self._find_nodes(target)):
                result = replace(result, node=nodes[ctx.thread_bit(result.process) % len(nodes)])
        return result, next_generator

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass on a history event, and remember the role or the stopped nodes that it reports."""
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        next_generator = self if inner is self.inner else replace(self, inner=inner)
        if event.process == NEMESIS:
            return replace(next_generator, stopped=self._track_stopped_nodes(event))
        if event.f != "role" or event.is_client or event.node not in self.nodes:
            return next_generator
        role, epoch, *details = event.value
        claim = _RoleClaim(role, epoch, details[0] if details else 0, event.index)
        return replace(next_generator, claims={**self.claims, event.node: claim})

    def _track_stopped_nodes(self, event: Op) -> Mapping[NodeId, str]:
        """Return what `stopped` is after an event of the nemesis."""
        report = event.value
        if not isinstance(report, dict) or "state" not in report:  # It is an invocation.
            return self.stopped
        package = str(report.get("package", ""))
        targets = report.get("targets", ())
        kind = find_fault_kind(event.f)
        if kind and event.f in kind.end_ops:
            # If it names no node, another fault has already restarted them.
            healed = {(node, package) for node in targets or self.stopped}
            return dict(self.stopped.items() - healed)
        if _STOPPING_EVIDENCE.intersection(report.get("evidence", ())):
            return {**self.stopped, **dict.fromkeys(targets, package)}
        return self.stopped

    def _find_nodes(self, target: str) -> list[NodeId]:
        """Return the nodes that a target stands for, or [] if the client must choose."""
        if target in self.nodes:
            return [target]
        holders = {node: claim for node, claim in self.claims.items() if claim.role == target}
        if len({claim.group for claim in holders.values()}) != 1:
            return []  # With several shards, only the client knows which one has the key.
        nodes = sorted(holders)
        if target in _EXCLUSIVE_ROLES:
            # A deposed leader may be down or cut off, and then does not withdraw its claim.
            nodes = [max(holders, key=lambda node: (holders[node].epoch, holders[node].index))]
        return [node for node in nodes if node not in self.stopped]
