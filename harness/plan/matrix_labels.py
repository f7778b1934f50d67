"""Name the values and the cells of a matrix. A label never has the value of a `${NAME}`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from weaklink.harness.plan.ssh_target import mask_passwords
from weaklink.harness.plan.yaml_source import PlanNode

_NAME_KEYS = ("name", "fault")


def format_cell(labels: Mapping[str, str]) -> str:
    """Describe a cell, given the label of its value in each dimension.

    >>> format_cell({"system": "raft", "nodes": "5"})
    'system=raft, nodes=5'
    """
    return ", ".join(f"{dimension}={label}" for dimension, label in labels.items())


def label_values(nodes: Sequence[PlanNode], taken: Collection[str] = ()) -> list[str]:
    """Return a short label for each value of a dimension, avoiding those that are `taken`.

    A system, a workload or a fault is called by its name, followed by the options that distinguish
    it from the other values with that name.

    >>> from weaklink.harness.plan.yaml_source import build_tree
    >>> slow = [{"fault": "slow", "at": "1s", "delay": delay} for delay in ("1ms", "9ms")]
    >>> label_values(build_tree([[], [{"fault": "kill", "at": "1s"}, "pause"], *slow]).value)
    ['none', 'kill+pause', 'slow delay=1ms', 'slow delay=9ms']
    """
    names = list(map(_format_name, nodes))
    options = list(map(_list_options, nodes))
    common: dict[str, set[str]] = {}
    for name, own in zip(names, options, strict=True):
        common.setdefault(name, set(own)).intersection_update(own)

    labels = []
    for name, own in zip(names, options, strict=True):
        shown = [option for option in own if name in taken or option not in common[name]]
        labels.append(" ".join([name, *shown]).strip())
    counts = Counter([*labels, *taken, ""])
    return [
        label if counts[label] == 1 else _format_in_full(node)
        for label, node in zip(labels, nodes, strict=True)
    ]


def _format_name(node: PlanNode) -> str:
    if node.value in (None, [], {}):
        return "none"
    if isinstance(node.value, list):
        return "+".join(filter(None, map(_format_name, node.value)))
    if isinstance(node.value, dict):
        return " ".join(_format_in_full(node.value[key]) for key in _NAME_KEYS if key in node.value)
    return _format_in_full(node)


def _list_options(node: PlanNode) -> list[str]:
    if isinstance(node.value, list):
        return [option for item in node.value for option in _list_options(item)]
    return [
        f"{key}={_format_in_full(child)}" for key, child in node.children() if key not in _NAME_KEYS
    ]


def _format_in_full(node: PlanNode) -> str:
    if isinstance(node.value, list):
        return f"[{', '.join(map(_format_in_full, node.value))}]"
    if isinstance(node.value, dict):
        entries = [f"{key}: {_format_in_full(child)}" for key, child in node.value.items()]
        return f"{{{', '.join(entries)}}}"
    return mask_passwords(node.source_text or node.spelling or str(node.value) or "''")
