"""Divide each node's life into periods with one role and one set of faults."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.formatting import format_unquoted
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK, Op
from weaklink.nemesis.recorded.intervals import FaultInterval, nemesis_events, unavailable_nodes

DOWN = "down"
PAUSED = "paused"
STOPPING = "stopping"
STARTING = "starting"
CRASHED = "crashed"


class NodePeriod(Struct, frozen=True):
    """An interval in which a node's role and faults did not change.

    Attributes:
        role: The role that the node itself last reported, or "" if it is down or reported none.
        epoch: The term or configuration number of that role, or 0.
        is_from_before_restart: Whether the node has restarted since that report. A history has only
            changes of role, so it does not tell when the node resumed the same role.
        faults: Conditions such as "down" or "starting", and the names of the node's other faults.
    """

    node: str
    start: Nanos
    end: Nanos
    role: str
    epoch: int
    is_from_before_restart: bool
    faults: tuple[str, ...]


def find_node_periods(
    nodes: Sequence[str], role_reports: Sequence[Op], faults: Sequence[FaultInterval], end: Nanos
) -> list[NodePeriod]:
    """Return the periods of each node in time order. They cover the run from 0 to `end`.

    Args:
        nodes: The names of the nodes.
        role_reports: The history's "role" observations, in time order.
        faults: The faults, without leadership epochs.
        end: The end of the run.
    """
    periods: list[NodePeriod] = []
    for node in nodes:
        peers = [other for other in nodes if get_service_name(other) == get_service_name(node)]
        node_faults = [fault for fault in faults if node in unavailable_nodes(fault, peers)]
        reports = [op for op in role_reports if op.node == node]
        periods += _split_into_periods(node, reports, _set_effective_ends(node_faults, end), end)
    return periods


def split_restarts(history: History, faults: Sequence[FaultInterval]) -> Iterator[FaultInterval]:
    """Yield the faults, with intervals named "stopping" and "starting" around each downtime.

    They last from Weaklink's request until it sees the result. Meanwhile the node may be running.
    """
    request_times = {event.completed_at: event.invoked_at for event in nemesis_events(history)}
    for fault in faults:
        if _get_status(fault) != DOWN:
            yield fault
            continue
        stop = request_times.get(fault.start, fault.start)
        yield FaultInterval(STOPPING, "", "", stop, fault.start, True, nodes=fault.nodes)
        restart = request_times.get(fault.end, fault.end) if fault.ended else fault.end
        yield replace(fault, end=restart)
        yield FaultInterval(STARTING, "", "", restart, fault.end, True, nodes=fault.nodes)


def find_crashes(
    history: History, findings: Sequence[Finding], end: Nanos
) -> Iterator[FaultInterval]:
    """Yield an interval named "crashed" for each crash among `findings` that has a time.

    It lasts until a fault's healing restarts the node, or the node serves a new request, or `end`.
    """
    for finding in findings:
        node = finding.details.get("node")
        start = finding.details.get("time_ns")
        if finding.code != ErrorCode.NODE_CRASHED or not isinstance(start, int):
            continue
        times = [
            event.invoked_at
            for event in nemesis_events(history)
            if event.f == "start" and node in event.nodes and not event.reason
        ]
        times += [
            call.invoke.time
            for call in history.calls
            if call.outcome == OK and call.served_by == node
        ]
        until = min((time for time in times if time > start), default=end)
        yield FaultInterval(CRASHED, "", "", start, until, True, nodes=(str(node),))


def get_service_name(node: str) -> str:
    """Return a node's name without its number, such as "api" for "api2"."""
    return node.rstrip("0123456789")


def _split_into_periods(
    node: str, reports: Sequence[Op], faults: Sequence[FaultInterval], end: Nanos
) -> Iterator[NodePeriod]:
    report_times = [op.time for op in reports]
    kill_times = [fault.start for fault in faults if _get_status(fault) in (DOWN, CRASHED)]
    boundaries = {0, end, *report_times}
    for fault in faults:
        boundaries |= {fault.start, fault.end}
    for start, until in pairwise(sorted(boundaries)):
        statuses = sorted({_get_status(f) for f in faults if f.start <= start < f.end})
        report_count = bisect_right(report_times, start)
        if DOWN in statuses or CRASHED in statuses or not report_count:
            yield NodePeriod(sanitize_line(node), start, until, "", 0, False, tuple(statuses))
            continue
        report = reports[report_count - 1]
        role, epoch = _parse_role(report)
        has_restarted = any(report.time <= time <= start for time in kill_times)
        yield NodePeriod(
            sanitize_line(node), start, until, role, epoch, has_restarted, tuple(statuses)
        )


def _set_effective_ends(faults: Sequence[FaultInterval], run_end: Nanos) -> list[FaultInterval]:
    """End one node's pauses when it is killed, and extend unhealed faults to `run_end`."""
    kill_times = [fault.start for fault in faults if _get_status(fault) == DOWN]
    adjusted = []
    for fault in faults:
        end = fault.end if fault.ended else run_end
        if _get_status(fault) == PAUSED:
            end = min([end, *(time for time in kill_times if time >= fault.start)])
        adjusted.append(replace(fault, end=end))
    return adjusted


def _get_status(fault: FaultInterval) -> str:
    return fault.node_status if fault.node_status in (DOWN, PAUSED) else sanitize_line(fault.name)


def _parse_role(report: Op) -> tuple[str, int]:
    match report.value:
        case [role, int(epoch), *_]:
            return format_unquoted(role), epoch
        case other:
            return format_unquoted(other), 0
