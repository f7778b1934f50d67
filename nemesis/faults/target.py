"""Apply the target of a nemesis operation to the cluster."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from weaklink.harness.contracts.system import System
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis.actions import ClusterView
from weaklink.nemesis.runtime.target_resolution import NodeFilter, explain_no_match, resolve_nodes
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
    that satisfy `is_eligible`.
    """
    names = decode_target(op.value).names
    return resolve_nodes(names, view, rng, is_eligible), explain_no_match(names)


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
