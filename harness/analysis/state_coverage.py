"""State coverage: which cluster states a run reached, and which faults were active in them.

A passing test session says nothing about combinations of state and fault that never occurred.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from weaklink.harness.analysis.fault_intervals import parse_role_report
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS

NO_ROLES = "no roles"  # No node has reported a role, or all are down.
CoveragePoint = tuple[str, str]  # A cluster state, and an active fault or "".


def find_coverage_points(history: History) -> frozenset[CoveragePoint]:
    """Return each cluster state of a run, both alone and paired with each active fault.

    A state counts the live nodes by their last reported role: "2 follower nodes, 1 leader node". A
    fault is described by its kind and the roles of its targets when it began: "partition of
    leader". Node names and epochs are omitted, so that the points of different runs can be merged.
    """
    roles: dict[NodeId, str] = {}
    down: dict[str, tuple[NodeId, ...]] = {}  # Killed nodes, by package.
    faults: dict[str, str] = {}  # Active faults, by package.
    points: set[CoveragePoint] = set()
    for op in history.ops:
        if (role := parse_role_report(op)) is not None:
            roles[str(op.node)] = role[0]
        elif op.process == NEMESIS and isinstance(op.value, dict) and "state" in op.value:
            _apply_fault_report(op.value, roles, faults, down)
        else:
            continue
        dead = {node for nodes in down.values() for node in nodes}
        state = _format_role_counts(
            {node: name for node, name in roles.items() if node not in dead}
        )
        points |= {(state, ""), *((state, fault) for fault in faults.values())}
    return frozenset(points)


def _apply_fault_report(
    report: Mapping[str, object],
    roles: Mapping[NodeId, str],
    faults: dict[str, str],
    down: dict[str, tuple[NodeId, ...]],
) -> None:
    """Track the start or end of a fault, given the completion value of a nemesis operation.

    `faults` (the description of each active fault) and `down` (the killed nodes) are keyed by
    nemesis package, and are updated in place. `roles` has each node's current role.
    """
    kind = str(report.get("fault"))
    package = str(report.get("package") or kind)
    if report["state"] == "installed":
        targets = report.get("targets")
        nodes = tuple(map(str, targets)) if isinstance(targets, list | tuple) else ()
        target_roles = sorted({roles[node] for node in nodes if node in roles})
        faults[package] = f"{kind} of {' and '.join(target_roles)}" if target_roles else kind
        if kind == "kill":
            down[package] = nodes
    elif report["state"] == "healed":
        faults.pop(package, None)
        down.pop(package, None)


def _format_role_counts(roles: Mapping[NodeId, str]) -> str:
    """Count the nodes in each role, as in "2 follower nodes, 1 leader node"."""
    counts = sorted(Counter(roles.values()).items())
    return ", ".join(pluralize(count, f"{name} node") for name, count in counts) or NO_ROLES
