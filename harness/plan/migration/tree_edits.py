"""Queries and edits of a plan's tree, which may be invalid because it has not been parsed yet."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.plan.yaml_source import PlanNode, build_tree


def get_name(component: PlanNode, key: str) -> str:
    """Return the name of a workload or a fault, which is under `key` unless it stands alone."""
    return str((component.child(key) or component).value)


def find_name(tree: PlanNode, section: str) -> str:
    """Return the name of the plan's system or workload, or "" if it has none."""
    component = tree.child(section)
    return get_name(component, "name") if component else ""


def rename(component: PlanNode, key: str, name: str) -> None:
    """Set the name that `get_name` returns."""
    (component.child(key) or component).value = name


def list_children(node: PlanNode | None, *path: str) -> list[PlanNode]:
    """Return the entries of the list or mapping at `path`. A single string is a list of itself."""
    for key in path:
        node = node.child(key) if node else None
    if node is None:
        return []
    return [node] if isinstance(node.value, str) else [child for _, child in node.children()]


def expand_name(tree: PlanNode, section: str) -> PlanNode:
    """Return a top-level mapping, which is created if the plan has only a name, or nothing."""
    node: PlanNode = tree.value.setdefault(section, PlanNode({}, tree.location))
    if section in ("system", "workload") and isinstance(node.value, str):
        node.value = {"name": PlanNode(node.value, node.location)}
    return node


def add_defaults(tree: PlanNode, section: str, defaults: Mapping[str, Any]) -> None:
    """Add the keys that a top-level mapping lacks. An invalid one is left for the parser."""
    for key, value in defaults.items():
        node = expand_name(tree, section)
        if isinstance(node.value, dict):
            node.value.setdefault(key, build_tree(value))


def accept_gap(tree: PlanNode, code: GapCode) -> None:
    """Add a code to the plan's `accept_gaps`."""
    gaps = tree.value.setdefault("accept_gaps", PlanNode([], tree.location))
    if isinstance(gaps.value, list) and code not in gaps.to_builtins():
        gaps.value.append(PlanNode(code.value, gaps.location))
