"""Divide each node's life into periods with one role and one set of faults.

This is the only account of a node's condition at a moment. The graphs, the page and the failure
report all read it, so they agree.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.formatting import format_unquoted
from weaklink.harness.history.history import History
from weaklink.harness.history.op import COMEBACK_F, EXIT_F, NO_TERM, Op
from weaklink.nemesis.catalog import MEMBERSHIP
from weaklink.nemesis.recorded.intervals import (
    LEADING_ROLES,
    FaultInterval,
    find_fault_intervals,
    nemesis_events,
    unavailable_nodes,
)

DOWN = "down"
PAUSED = "paused"
ISOLATED = "isolated"
CRASHED = "crashed"  # It ended although no fault stopped it.
# These last from Weaklink's request until it sees the result. Meanwhile the node may be running.
STOPPING = "stopping"
STARTING = "starting"


class NodePeriod(Struct, frozen=True):
    """An interval in which a node's role and faults did not change.

    Attributes:
        role: The role that the node itself last reported, or "" if it may be dead or reported none.
        epoch: The term or configuration number of that role, or 0.
        is_from_before_restart: Whether the node has restarted since that report. A history has only
            changes of role, so it does not tell when the node resumed the same role.
        faults: Conditions such as "down" or "isolated", and the names of the node's other faults.
        group: The replica group or chain in which the node has its role.
    """

    node: str
    start: Nanos
    end: Nanos
    role: str
    epoch: int
    is_from_before_restart: bool
    faults: tuple[str, ...]
    group: int = 0

    @property
    def is_dead(self) -> bool:
        """Whether the node was certainly not running."""
        return DOWN in self.faults or CRASHED in self.faults


class _Condition(NamedTuple):
    """What a fault or a crash did to a node."""

    name: str
    start: Nanos
    end: Nanos


class _RoleReport(NamedTuple):
    time: Nanos
    node: str
    role: str
    epoch: int = 0
    group: int = 0
    is_term: bool = False


def find_node_periods(
    history: History, nodes: Iterable[str] = (), end: Nanos = 0
) -> dict[str, list[NodePeriod]]:
    """Return the periods of each node in time order, with the nodes in the order for display.

    Args:
        history: The run's history.
        nodes: Nodes to include besides those with a role, a fault or an exit.
        end: The periods cover the run from 0 until just after its last event, or until this time.
    """
    end = max(end, history.end_time + 1)
    reports = [_parse_report(op) for op in history.observations("role") if isinstance(op.node, str)]
    faults = find_fault_intervals(history, for_display=True)
    names = {*nodes, *(report.node for report in reports)}
    names.update(op.node for op in history.observations(EXIT_F) if isinstance(op.node, str))
    names.update(node for fault in faults for node in fault.nodes)
    cluster = set(names)
    if faults:  # Which side of a partition is isolated depends on all nodes.
        cluster.update(call.served_by for call in history.calls if call.served_by)
    request_times = {event.completed_at: event.invoked_at for event in nemesis_events(history)}

    periods = {}
    for node in sorted(cluster, key=_get_display_position):
        peers = [other for other in cluster if get_service_name(other) == get_service_name(node)]
        conditions = list(_list_crashes(history, node, end))
        for fault in faults:
            if node in unavailable_nodes(fault, peers):
                conditions += _list_conditions(fault, request_times, end)
        if node in names or conditions:
            periods[node] = list(_split_into_periods(node, reports, _cut_pauses(conditions), end))
    return periods


def get_period_at(periods: Sequence[NodePeriod], time: Nanos) -> NodePeriod:
    """Return the one of a node's periods that includes `time`. The last has all later times."""
    return periods[max(bisect_right(periods, time, key=lambda period: period.start) - 1, 0)]


def get_service_name(node: str) -> str:
    """Return a node's name without its number, such as "api" for "api2"."""
    return node.rstrip("0123456789")


def _get_display_position(node: str) -> tuple[bool, str, int, str]:
    service = get_service_name(node)
    return service != "n", service, len(node), node


def _list_crashes(history: History, node: str, end: Nanos) -> Iterator[_Condition]:
    comebacks = [op for op in history.observations(COMEBACK_F) if op.node == node]
    for exit in history.observations(EXIT_F):
        if exit.node == node:
            later = (op.time for op in comebacks if op.index > exit.index)
            yield _Condition(CRASHED, exit.time, next(later, end))


def _list_conditions(
    fault: FaultInterval, request_times: dict[Nanos | None, Nanos], run_end: Nanos
) -> list[_Condition]:
    """Return what a fault did to each of its nodes. One that was not healed lasts to `run_end`."""
    end = fault.end if fault.ended else run_end
    name = fault.node_status or sanitize_line(fault.name)
    if name != DOWN:
        return [_Condition(name, fault.start, end)]
    restart = max(request_times.get(end, end), fault.start) if fault.ended else end
    return [
        _Condition(STOPPING, fault.onset, fault.start),
        _Condition(DOWN, fault.start, restart),
        _Condition(STARTING, restart, end),
    ]


def _cut_pauses(conditions: Sequence[_Condition]) -> list[_Condition]:
    """End each pause when the node is killed."""
    kill_times = [condition.start for condition in conditions if condition.name == DOWN]
    result = []
    for condition in conditions:
        end = condition.end
        if condition.name == PAUSED:
            end = min([end, *(time for time in kill_times if time >= condition.start)])
        result.append(condition._replace(end=end))
    return result


def _split_into_periods(
    node: str, all_reports: Sequence[_RoleReport], conditions: Sequence[_Condition], end: Nanos
) -> Iterator[NodePeriod]:
    reports = [report for report in all_reports if report.node == node]
    boundaries = {0, end, *(report.time for report in reports)}
    for condition in conditions:
        boundaries |= {condition.start, condition.end}
    waiting = sorted(conditions, key=lambda condition: condition.start, reverse=True)
    active: list[_Condition] = []
    last_death = -1
    for start, until in pairwise(sorted(boundaries)):
        while waiting and waiting[-1].start <= start:
            active.append(waiting.pop())
            if active[-1].name in (DOWN, CRASHED):
                last_death = active[-1].start
        active = [condition for condition in active if condition.end > start]
        names = tuple(sorted({condition.name for condition in active}))

        report_count = bisect_right(reports, start, key=lambda report: report.time)
        report = reports[report_count - 1] if report_count else None
        has_restarted = report is not None and report.time < last_death
        if report is None or _is_void(report, names, all_reports, start, has_restarted):
            yield NodePeriod(sanitize_line(node), start, until, "", 0, False, names)
        else:
            role = (report.role, report.epoch, has_restarted)
            yield NodePeriod(sanitize_line(node), start, until, *role, names, report.group)


def _is_void(
    report: _RoleReport,
    conditions: Sequence[str],
    all_reports: Sequence[_RoleReport],
    now: Nanos,
    has_restarted: bool,
) -> bool:
    """Return whether a node cannot be assumed to still have the role that it last reported.

    A restarted node may resume its role without a report. But the leadership of a term ends with
    its process, and so does a role that another node has taken. A removed member may be stopped.
    """
    if not {STOPPING, DOWN, CRASHED}.isdisjoint(conditions):
        return True
    if has_restarted and (report.is_term or STARTING in conditions):
        return True
    if report.role not in LEADING_ROLES or not (has_restarted or MEMBERSHIP.name in conditions):
        return False
    return any(
        (other.role, other.group) == (report.role, report.group)
        and get_service_name(other.node) == get_service_name(report.node)
        and report.time < other.time <= now
        for other in all_reports
    )


def _parse_report(op: Op) -> _RoleReport:
    match op.value:
        case [role, int(epoch), *details]:
            group = details[0] if details and isinstance(details[0], int) else 0
            is_term = role == "leader" and epoch > 0 and NO_TERM not in details
            return _RoleReport(op.time, str(op.node), format_unquoted(role), epoch, group, is_term)
        case other:
            return _RoleReport(op.time, str(op.node), format_unquoted(other))
