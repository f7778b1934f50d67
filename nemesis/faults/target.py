"""Apply the target of a nemesis operation to the cluster."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.system import System
from weaklink.nemesis.actions import ClusterView
from weaklink.nemesis.runtime.target_resolution import (
    NodeFilter,
    explain_no_match,
    list_candidates,
    resolve_nodes,
)
from weaklink.nemesis.targets import (
    NameKind,
    NodesByName,
    NodeSetTarget,
    ShapeTarget,
    Target,
    TargetName,
    decode_target,
    list_names,
)


def select_nodes(
    op: Op, view: ClusterView, rng: Random, is_eligible: NodeFilter | None = None
) -> tuple[tuple[NodeId, ...], str]:
    """Choose the nodes that a fault hits, and return `(nodes, skip reason)`.

    `op` is the nemesis operation that starts the fault. The skip reason is the message to report if
    `nodes` is empty. For a target such as `minority`, the nodes are chosen at random from those
    that satisfy `is_eligible`. `all` selects no node while it would have to omit a stopped one,
    unless that node is damaged or removed, and so may never return.
    """
    names = decode_target(op.value).names
    nodes = resolve_nodes(names, view, rng, is_eligible)
    omitted = [
        node
        for name in names
        if nodes and name.kind is NameKind.COUNT and name.word == "all"
        for node in list_candidates(name, view)
        if node not in nodes and node not in view.corrupted and node not in view.removed
    ]
    if reason := _explain_stopped(omitted, view):
        return (), reason
    return nodes, explain_no_match(names)


def select_running_nodes(
    op: Op,
    view: ClusterView,
    rng: Random,
    is_eligible: NodeFilter | None = None,
    *,
    may_be_paused: bool = False,
) -> tuple[tuple[NodeId, ...], str]:
    """Choose nodes as `select_nodes` does, but none unless all of them are running.

    `may_be_paused` also admits a paused node, if the target is its name or its role.
    """
    nodes, reason = select_nodes(op, view, rng, is_eligible or view.is_running)
    # The executor waits for a node that is starting or stopping, and then decides.
    excused = view.in_transition | view.paused if may_be_paused else view.in_transition
    if stopped := _explain_stopped([node for node in nodes if node not in excused], view):
        return (), stopped
    return nodes, reason


def _explain_stopped(nodes: Iterable[NodeId], view: ClusterView) -> str:
    """Return which of `nodes` are down or paused, or "" if none is."""
    return "; ".join(
        f"{node} is {'paused' if node in view.up else 'down'}"
        for node in nodes
        if not view.is_running(node)
    )


def narrow_to_service(op: Op, view: ClusterView) -> ClusterView:
    """Return the view of one service if all nodes that `op` targets are in it, or else `view`."""
    if not view.services:
        return view
    target = decode_target(op.value)
    services = {_find_service(name, view.services) for name in target.names}
    if isinstance(target, NodeSetTarget | ShapeTarget) and len(services) == 1 and all(services):
        return view.for_service(services.pop())
    return view


def find_representative_nodes(targets: Iterable[Target], system: System) -> list[NodeId]:
    """Return the first node of each service that a fault with these `targets` may affect.

    A name without a service, such as `one`, stands for the system's first node. Unknown services
    are ignored.
    """
    found: list[NodeId] = []
    for name in list_names(targets):
        service = _find_service(name, system.services)
        candidates = system.services.get(service, ()) if service else system.nodes
        found += candidates[:1]
    return list(dict.fromkeys(found))


def _find_service(name: TargetName, services: NodesByName) -> str:
    if name.kind is NameKind.NODE:
        return next((service for service, nodes in services.items() if name.word in nodes), "")
    return name.service
