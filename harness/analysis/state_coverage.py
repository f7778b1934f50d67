"""Situations: what states a system was in, and which faults met them. A quiet night says little
without them: where a fault never met a state, nobody knows what the system does."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from weaklink.harness.analysis.fault_intervals import parse_role_report
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS

NO_ROLES = "nobody"  # has said what it is, or all are dead
CoveragePoint = tuple[str, str]  # a state, and a fault that was in force; "" for none


def find_coverage_points(history: History) -> frozenset[CoveragePoint]:
    """Every state of a run by itself and with each fault that was in force.

    A state says how many nodes last reported each role, nodes that were killed left out: "2
    follower, 1 leader". A fault is its kind and the roles that its targets had when it began:
    "partition of leader". Names of nodes and epochs do not count, so that runs can be added up.
    """
    roles: dict[NodeId, str] = {}
    down: dict[str, tuple[NodeId, ...]] = {}  # nodes that a package has killed
    faults: dict[str, str] = {}  # in force, by package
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
    """Take in what a fault reports of itself."""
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
    counts = sorted(Counter(roles.values()).items())
    return ", ".join(f"{count} {name}" for name, count in counts) or NO_ROLES
