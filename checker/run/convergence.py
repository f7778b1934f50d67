"""Check that all replicas hold the same state after the faults are healed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import Any

from msgspec import UNSET

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.base.violation import Violation, result_from_violations
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.analysis.backlogs import find_backlog
from weaklink.harness.analysis.replica_lag import LAG_REMEDY, is_delayed
from weaklink.harness.base.text import join_truncated
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import flatten_state
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.values import to_json_data, values_equal
from weaklink.harness.interfaces.state_machine import group_replicas
from weaklink.nemesis.actions import REMOVE_NODE
from weaklink.nemesis.recorded.absent_nodes import find_stopped_nodes
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes

ABSENT = object()
MIN_NUMBERED_ENTRIES = 3  # In a shorter log, a key or a term can look like a count.


class ConvergenceChecker:
    """Compares the digests of the nodes' final states.

    A node is *lagging* if its log is a proper prefix of another node's. Without logs that can be
    compared, it is lagging if its state was still changing, or a fault or a backlog was still
    holding its messages. It may still catch up, so the verdict is unknown instead of invalid.

    Each replica group, such as one chain of several, is compared separately. A node that has not
    rejoined its group counts as lagging.

    Args:
        nodes: All replicas, if known. A system with only one replica converges trivially. Other
            nodes, such as the ZooKeeper servers of a CRAQ chain, are compared among themselves.
    """

    name = "convergence"

    def __init__(self, nodes: Sequence[NodeId] = ()) -> None:
        self._nodes = tuple(nodes)

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that replicas that are not lagging have the same digest, and all logs agree.

        The verdict is unknown if a node is lagging, if fewer than two nodes reported their state,
        or if a node that served clients did not report it. A node with damaged files need not
        report its state, but any state that it reports is compared.
        """
        states = {
            node: state
            for node, state in history.node_states.items()
            if node in self._nodes or not self._nodes
        }
        others = {node: state for node, state in history.node_states.items() if node not in states}
        data = {
            "digests": {node: state.digest for node, state in sorted(history.node_states.items())}
        }

        all_lagging: dict[NodeId, str] = {}
        gaps: list[Gap] = []
        for replicas in [*_split_by_group(states), *group_replicas(others)]:
            if gap := _find_log_gap(replicas):
                gaps.append(gap)
            has_logs = not gap and any(state.log for state in replicas.values())
            if has_logs:
                lagging = _find_lagging_nodes(replicas)
            else:
                lagging = _find_unsettled_nodes(replicas, history)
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
                rule = FindingCode.REPLICAS_DIVERGED.rule.reword(headline=headline)
                remedy = "" if has_logs else LAG_REMEDY  # Logs show that it is not a lag.
                violation = Violation(rule, cause, fields={"groups": groups}, remedy=remedy)
                return result_from_violations(history, [violation], data)
            if conflict := _find_log_conflict(replicas):
                return result_from_violations(history, [conflict], data)

        all_lagging |= _find_missing_members(history)
        if all_lagging:
            message = f"{'; '.join(all_lagging.values())} at the end"
            return CheckResult.unknown(
                FindingCode.REPLICA_BEHIND.finding(message, nodes=list(all_lagging)), data
            )

        excused = DamagedNodes(history).list_at() | find_stopped_nodes(history)
        all_reported = bool(self._nodes) and set(self._nodes) <= {*states, *excused}
        if len(states) < 2 and not all_reported:
            reporters = "no node" if not states else f"only {next(iter(states))}"
            message = f"{reporters} reported its final state"
            return CheckResult.unknown(FindingCode.REPLICA_STATE_MISSING.finding(message), data)
        if unreported := sorted(
            {*_responding_nodes(history), *self._nodes} - set(history.node_states) - excused
        ):
            message = f"no final state was reported by {', '.join(unreported)}"
            return CheckResult.unknown(
                FindingCode.REPLICA_STATE_MISSING.finding(message, nodes=unreported), data
            )
        return CheckResult(Verdict.VALID, None, data, gaps=tuple(gaps))


def _find_log_conflict(states: Mapping[NodeId, NodeState]) -> Violation | None:
    """Return a violation if two nodes committed different entries at one place in their logs."""
    for (first, first_state), (second, second_state) in combinations(sorted(states.items()), 2):
        if first_state.log == second_state.log:
            continue
        if not _can_compare_logs(first_state.log, second_state.log):
            continue
        first_log = _log_by_index(first_state)
        second_log = _log_by_index(second_state)
        conflicts = (
            index
            for index, entry in first_log.items()
            if not _entries_match(entry, second_log.get(index, entry))
        )
        index = next(conflicts, None)
        if index is None:
            continue
        message = (
            f"the committed logs disagree: entry {index} is "
            f"{formatting.format_value(first_log[index])} at {first}, but "
            f"{formatting.format_value(second_log[index])} at {second}"
        )
        headline = f"{first} and {second} committed different entries at the same place"
        rule = FindingCode.REPLICAS_DIVERGED.rule.reword(label="logs disagree", headline=headline)
        entries = {first: first_log[index], second: second_log[index]}
        fields = {"groups": [[first], [second]], "entry": index, "entries": to_json_data(entries)}
        return Violation(rule, message, fields=fields)
    return None


def _can_compare_logs(first: Sequence[Any], second: Sequence[Any]) -> bool:
    """Return whether two logs show where their entries are, or one is a prefix of the other.

    Otherwise compaction can explain any difference: each node may have dropped what the other has.
    """
    if all(_has_indexes(log) or _numbers_its_entries(log) for log in (first, second)):
        return True
    return all(map(values_equal, first, second))


def _numbers_its_entries(log: Sequence[Any]) -> bool:
    """Return whether one field counts the entries from 0 or 1, so that none can be missing.

    >>> _numbers_its_entries([[1, "a"], [2, "b"], [3, "c"]])
    True
    >>> _numbers_its_entries([{"seq": 1}, {"seq": 3}, {"seq": 4}])
    False
    """
    if len(log) < MIN_NUMBERED_ENTRIES:
        return False
    for field, first in _list_fields(log[0]).items():
        if type(first) is int and first in (0, 1):
            numbers = [_list_fields(entry).get(field) for entry in log]
            if values_equal(numbers, list(range(first, first + len(log)))):
                return True
    return False


def _list_fields(entry: Any) -> Mapping[Any, Any]:
    if isinstance(entry, list | tuple):
        return dict(enumerate(entry))
    return entry if isinstance(entry, dict) else {}


def _find_log_gap(states: Mapping[NodeId, NodeState]) -> Gap | None:
    """Return the gap of two logs that differ, but may only have been compacted differently."""
    for first, second in combinations(sorted(states), 2):
        if not _can_compare_logs(states[first].log, states[second].log):
            return Gap(
                GapCode.LOGS_NOT_CHECKED,
                f"the logs of {first} and {second} differ, but without indexes, a conflict cannot "
                "be told from compaction",
                "In `dump`, make each log entry a dictionary with an `index`. If the nodes share "
                "no order, pass `[]` as the log.",
            )
    return None


def _has_indexes(log: Sequence[Any]) -> bool:
    return all(isinstance(entry, dict) and type(entry.get("index")) is int for entry in log)


def _find_missing_members(history: History) -> dict[NodeId, str]:
    """Return the nodes that are outside their groups, unless a client asked to remove them."""
    return {
        node: f"{node} is not a member"
        for node, state in sorted(history.node_states.items())
        if state.is_missing
        and not any(op.is_client and op.f == REMOVE_NODE and op.value == node for op in history.ops)
    }


def _find_lagging_nodes(states: Mapping[NodeId, NodeState]) -> dict[NodeId, str]:
    """Return the lagging nodes, each with a description of its progress.

    A node is lagging if its state differs from that of the node with the longest log, and its log
    is a prefix of that log wherever both still have entries.
    """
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


def _find_unsettled_nodes(
    states: Mapping[NodeId, NodeState], history: History
) -> dict[NodeId, str]:
    """Return the nodes whose states are not final, each with the reason, if the replicas differ."""
    if len({state.digest for state in states.values()}) == 1:
        return {}
    backlog = find_backlog(history, history.end_time, history.end_time)
    unsettled = {}
    for node, state in sorted(states.items()):
        if state.is_changing:
            unsettled[node] = f"{node} was behind, and still applying changes"
        elif is_delayed(history, node, history.end_time):
            unsettled[node] = f"{node} may be behind, because a delay had not run out"
        elif backlog:
            unsettled[node] = f"{node} may be behind, because {backlog}"
    return unsettled


def _log_by_index(state: NodeState) -> dict[int, Any]:
    """Return a node's log entries by index, numbering from 1 if they have no `index` field.

    A log starts at a later index if a snapshot has replaced its prefix.
    """
    if _has_indexes(state.log):
        return {entry["index"]: entry for entry in state.log}
    return dict(enumerate(state.log, 1))


def _entries_match(entry: Any, other: Any) -> bool:
    snapshot_flags = (
        item.get("type") == "snapshot" for item in (entry, other) if isinstance(item, dict)
    )
    return values_equal(entry, other) or any(snapshot_flags)


def _split_by_group(states: Mapping[NodeId, NodeState]) -> list[dict[NodeId, NodeState]]:
    """Split the nodes' final states into one dictionary per replica group, such as a chain."""
    groups = group_by(states, lambda node: states[node].group).values()
    return [{node: states[node] for node in nodes} for nodes in groups]


def _format_differences(states: Mapping[NodeId, NodeState], node_a: NodeId, node_b: NodeId) -> str:
    """Describe the keys whose values differ between two nodes, or return "" if none is known."""
    state_a = flatten_state(states[node_a].state)
    state_b = flatten_state(states[node_b].state)
    keys = [
        key
        for key in {**state_a, **state_b}
        if not values_equal(state_a.get(key, ABSENT), state_b.get(key, ABSENT))
    ]
    if not keys:
        return ""
    rows = [
        (key, formatting.format_value(state_a.get(key)), formatting.format_value(state_b.get(key)))
        for key in keys
    ]
    differences = [
        f"{key} ({value_a} at {node_a}, {value_b} at {node_b})" for key, value_a, value_b in rows
    ]
    return (
        f"; {len(differences):,} of {len({**state_a, **state_b}):,} keys differ: "
        f"{join_truncated(differences)}"
    )


def _responding_nodes(history: History) -> set[NodeId]:
    """Return the nodes that served at least one ok client operation."""
    ops = history.ops
    return {op.node for op in ops if op.is_client and op.type == "ok" and op.node is not UNSET}
