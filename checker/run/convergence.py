"""Convergence: after all is healed, every node holds the same state."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import UNSET

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.base.violation import ConsistencyRule, Violation, result_from_violations
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.state_machine import group_replicas
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId, NodeState

ABSENT = object()


class ConvergenceChecker:
    """The checker `convergence`: compares the digests of what the nodes held at the end.

    A node whose log ends where another's goes on is *behind*: it may yet get there, so that is
    unknown and not invalid. `nodes` are all the replicas there were, where that is known: one alone
    cannot differ. Others that hold a state of another kind (the servers z1, z2, ... beside a chain)
    are compared among themselves; and so are the nodes of each group (one chain of several).
    """

    name = "convergence"

    def __init__(self, nodes: Sequence[NodeId] = ()) -> None:
        self._nodes = tuple(nodes)

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Invalid where two nodes differ that have come equally far; unknown where one is behind,
        or where fewer than two, or not all that answered clients, said what they hold."""
        states = {
            n: d for n, d in history.node_states.items() if n in self._nodes or not self._nodes
        }
        others = {n: d for n, d in history.node_states.items() if n not in states}
        data = {
            "digests": {node: state.digest for node, state in sorted(history.node_states.items())}
        }
        all_lagging: dict[NodeId, str] = {}
        for replicas in [*_split_by_group(states), *group_replicas(others)]:
            lagging = _find_lagging_nodes(replicas)
            all_lagging |= lagging
            digests = {
                node: replicas[node].digest for node in sorted(replicas) if node not in lagging
            }
            by_digest = group_by(digests, digests.__getitem__)
            groups = sorted(by_digest.values(), key=lambda nodes: (-len(nodes), nodes))
            if len(groups) > 1:
                groups_text = " | ".join(f"[{' '.join(nodes)}]" for nodes in groups)
                diff = _format_differences(replicas, groups[0][0], groups[1][0])
                cause = f"nodes hold different states at the end: {groups_text}{diff}"
                largest, second = (", ".join(nodes) for nodes in groups[:2])
                headline = (
                    f"the replicas disagree: {second} and {largest} ended with different data"
                )
                rule = ConsistencyRule(FindingCode.REPLICAS_DIVERGED, "diverged", headline)
                return result_from_violations(
                    history, [Violation(rule, cause, fields={"groups": groups})], data
                )
        if all_lagging:
            message = f"{'; '.join(all_lagging.values())} at the end"
            return CheckResult.unknown(
                FindingCode.REPLICA_BEHIND.finding(message, nodes=list(all_lagging)), data
            )
        all_reported = bool(states) and set(self._nodes) == set(states)
        if len(states) < 2 and not all_reported:
            reporters = "no node" if not states else f"only {next(iter(states))}"
            message = f"{reporters} said what it holds at the end"
            return CheckResult.unknown(FindingCode.REPLICA_STATE_MISSING.finding(message), data)
        if unreported := sorted(
            {*_responding_nodes(history), *self._nodes} - set(history.node_states)
        ):
            message = f"{', '.join(unreported)} did not say what it holds at the end"
            return CheckResult.unknown(
                FindingCode.REPLICA_STATE_MISSING.finding(message, nodes=unreported), data
            )
        return CheckResult(Verdict.VALID, None, data)


def _find_lagging_nodes(states: Mapping[NodeId, NodeState]) -> dict[NodeId, str]:
    """The nodes that are behind, each with how far it has come, in words. Such a node's state
    differs from that of the farthest node. Its log is the beginning of that node's log, as far back
    as both are kept."""
    logs = {node: _log_by_index(state) for node, state in states.items()}
    last_index = {node: max(log, default=0) for node, log in logs.items()}
    furthest = max(last_index, key=last_index.__getitem__)
    return {
        node: f"{node} has {last_index[node]} of {last_index[furthest]} log entries"
        for node in sorted(states)
        if last_index[node] < last_index[furthest]
        and states[node].digest != states[furthest].digest
        if all(
            _entries_match(entry, logs[furthest].get(index, entry))
            for index, entry in logs[node].items()
        )
    }


def _log_by_index(state: NodeState) -> dict[int, Any]:
    """The lines of a log by their index; those that name none are counted from 1. A log may begin
    later, where a snapshot has taken the place of what came before."""
    if all(isinstance(entry, dict) and type(entry.get("index")) is int for entry in state.log):
        return {entry["index"]: entry for entry in state.log}
    return dict(enumerate(state.log, 1))


def _entries_match(entry: Any, other: Any) -> bool:
    """Whether two lines of an index may be of one log: one that only says how far a snapshot goes
    is like any."""
    snapshot_flags = (
        item.get("type") == "snapshot" for item in (entry, other) if isinstance(item, dict)
    )
    return entry == other or any(snapshot_flags)


def _split_by_group(states: Mapping[NodeId, NodeState]) -> list[dict[NodeId, NodeState]]:
    groups = group_by(states, lambda node: states[node].group).values()
    return [{node: states[node] for node in nodes} for nodes in groups]


def _format_differences(states: Mapping[NodeId, NodeState], node_a: NodeId, node_b: NodeId) -> str:
    """Which keys two nodes hold differently, and what; nothing where their states say no keys."""
    a, b = _state_by_key(states[node_a].state), _state_by_key(states[node_b].state)
    keys = [key for key in {**a, **b} if a.get(key, ABSENT) != b.get(key, ABSENT)]
    if not keys:
        return ""
    rows = [
        (key, formatting.format_value(a.get(key)), formatting.format_value(b.get(key)))
        for key in keys
    ]
    differences = [
        f"{key} ({value_a} at {node_a}, {value_b} at {node_b})" for key, value_a, value_b in rows
    ]
    return f"; {len(differences):,} of {len({**a, **b}):,} keys differ: {formatting.join_truncated(differences)}"


def _state_by_key(state: Any) -> dict[str, Any]:
    """A state's parts by their names: of rows [key, ...], or of maps of maps (a tree's znodes and
    its sessions)."""
    if isinstance(state, Mapping):
        entries: dict[Any, Any] = {}
        for name, content in state.items():
            entries.update(content if isinstance(content, Mapping) else {name: content})
        return {str(key): value for key, value in entries.items()}
    if not isinstance(state, (list, tuple)):
        return {}
    rows = [row for row in state if isinstance(row, (list, tuple)) and len(row) > 1]
    return {formatting.format_value(row[0]): row[1] if len(row) == 2 else row[1:] for row in rows}


def _responding_nodes(history: History) -> set[NodeId]:
    """The nodes that answered some client ok."""
    ops = history.ops
    return {op.node for op in ops if op.is_client and op.type == "ok" and op.node is not UNSET}
