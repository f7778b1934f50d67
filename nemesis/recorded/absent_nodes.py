"""Find the programs that a fault took out of their cluster, and when.

docs/faults.md defines what this excuses, under "membership".
"""

from __future__ import annotations

import sys

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK
from weaklink.nemesis.actions import ADD_NODE, REMOVE_NODE
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes
from weaklink.nemesis.recorded.intervals import nemesis_events


def find_absences(history: History) -> dict[NodeId, list[tuple[Nanos, Nanos]]]:
    """Return each node's periods from a request for its removal until it had joined again.

    The period of a node that never did ends at `sys.maxsize`.
    """
    periods: dict[NodeId, list[tuple[Nanos, Nanos]]] = {}
    starts_by_fault: dict[tuple[str, str], dict[NodeId, Nanos]] = {}
    for event in nemesis_events(history):
        if event.completed_at is None:
            continue
        starts = starts_by_fault.setdefault((event.kind, event.package), {})
        for node in sorted(starts.keys() - event.absent):
            periods.setdefault(node, []).append((starts.pop(node), event.completed_at))
        for node in event.absent:
            starts.setdefault(node, event.invoked_at)
    for starts in starts_by_fault.values():
        for node, start in starts.items():
            periods.setdefault(node, []).append((start, sys.maxsize))
    return periods


def find_last_member_change(history: History) -> Nanos:
    """Return when the last attempt to remove a node or to add it back ended, or 0."""
    failures = [event.completed_at or 0 for event in nemesis_events(history) if event.absent]
    ends = [end for periods in find_absences(history).values() for _, end in periods]
    return max((time for time in (*failures, *ends) if time != sys.maxsize), default=0)


def find_unrestored_nodes(history: History) -> dict[NodeId, Nanos]:
    """Return the nodes that were never added back, each with the start of its absence."""
    return {
        node: start
        for node, periods in find_absences(history).items()
        for start, end in periods
        if end == sys.maxsize
    }


def find_removed_nodes(history: History) -> dict[NodeId, Nanos]:
    """Return when each node was removed from the cluster, unless it was added back."""
    removed_at: dict[NodeId, Nanos] = {}
    absent_count = 0
    for event in nemesis_events(history):
        change = event.evidence.get("removed", 0) - event.evidence.get("added", 0)
        absent_count = max(0, absent_count + change)
        if change > 0:
            removed_at = dict.fromkeys(event.nodes, event.invoked_at) | removed_at
        elif change < 0:
            for node in event.nodes:
                removed_at.pop(node, None)
        if not absent_count:  # A repeated attempt to add a node does not name it.
            removed_at.clear()

    for call in history.calls:
        if call.invoke.f == REMOVE_NODE and not call.is_failed:
            removed_at.setdefault(call.invoke.value, call.invoke.time)
        elif call.invoke.f == ADD_NODE and call.is_ok:
            removed_at.pop(call.invoke.value, None)
    return removed_at | find_unrestored_nodes(history)


def find_stopped_nodes(history: History) -> set[NodeId]:
    """Return the nodes that were killed for good, because the system is not durable."""
    kills = [event for event in nemesis_events(history) if event.stays_down]
    return {node for kill in kills if kill.state == "installed" for node in kill.nodes}


def find_exempt_nodes(history: History) -> set[NodeId]:
    """Return the nodes that need not serve at the end: removed, stopped and damaged ones."""
    absent = find_stopped_nodes(history).union(find_removed_nodes(history))
    return DamagedNodes(history).list_at() | absent


def omit_unrestored_replicas(history: History) -> History:
    """Return `history` without the contents of the nodes that were never added back.

    Such a node is not a replica. Its final state is dropped, and the reads that named it during
    its absence count as unserved. Its responses to ordinary requests remain.
    """
    absent_since = find_unrestored_nodes(history)
    if not absent_since:
        return history
    ops = list(history.ops)
    for index, op in enumerate(history.ops):
        if op.type != OK or not op.is_client:
            continue
        request = history.ops[history.partner[index]]
        if is_read(request) and op.time >= absent_since.get(request.node or "", sys.maxsize):
            error = ["unavailable", f"{request.node} has not rejoined the cluster"]
            ops[index] = replace(request, index=op.index, time=op.time, type=FAIL, error=error)
    states = {
        node: state for node, state in history.node_states.items() if node not in absent_since
    }
    return History(ops, node_states=states, line_numbers=history.line_numbers)
