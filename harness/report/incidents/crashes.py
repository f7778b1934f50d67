"""Describe the crash of a node: when it ended, what it was handling, and its last words."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS, US, Nanos, format_time
from weaklink.harness.history.formatting import describe_invocation, format_client
from weaklink.harness.history.op import COMEBACK_F, EXIT_F
from weaklink.harness.report.incidents.incident import (
    EvidenceTable,
    Incident,
    IncidentMark,
    TableCell,
)
from weaklink.harness.report.incidents.node_facts import quote_lines, tabulate_steps
from weaklink.harness.report.incidents.records import RunRecords
from weaklink.harness.results.error_findings import find_crash_cause
from weaklink.nemesis.recorded.intervals import find_fault_intervals, format_fault_context
from weaklink.nemesis.recorded.node_periods import STARTING, get_period_at

CRASH_PLOT = "crash"
MAX_EXITS = 3
MAX_STEPS = 5
MAX_REQUESTS = 3
MAX_LINES = 12
NOTICE_DELAY = 100 * MS  # A client may see its connection close before the driver sees the exit.
LOG_ROUNDING = US
_DRIVER_FRAME = "/harness/drivers/"  # In a traceback, the driver calls the state machine.


def describe_crash(title: str, findings: Sequence[Finding], records: RunRecords) -> Incident:
    """Describe the first of `findings`, in which a node exited, or did not start or respond."""
    finding = findings[0]
    node = str(finding.details.get("node", ""))
    time = finding.details.get("time_ns", records.history.end_time)
    exits = _list_exits(records, node, time)
    if exits:
        time = exits[-1]
    cause = find_crash_cause(finding.details) or str(finding.details.get("exception", ""))
    event = "exits" if exits else "fails"
    marks = [IncidentMark(node, f"{node} exits", at, at) for at in exits[-MAX_EXITS:-1]]
    marks.append(
        IncidentMark(node, ": ".join(filter(None, (f"{node} {event}", cause))), time, time)
    )

    faults = [
        fault
        for fault in find_fault_intervals(records.history)
        if node in fault.nodes or fault.end >= time
    ]
    context = format_fault_context(faults, time, time, since=0, node=node)
    activity = _describe_activity(records, node, time)
    description = f"{node or 'A node'} failed at {format_time(time)}{activity}{context}."
    others = {str(other.details.get("node", node)) for other in findings} - {node}
    if others:
        description += f" Other nodes failed too: {', '.join(sorted(others))}."
    tables = [_tabulate_last_inputs(records, node, time), _quote_end(finding, records, time, cause)]
    return Incident(CRASH_PLOT, title, description, [node], marks, tables)


def _list_exits(records: RunRecords, node: str, time: Nanos) -> list[Nanos]:
    """Return the times of a node's exits, up to that of the process which failed at `time`."""
    history = records.history
    comebacks = (op.time for op in history.observations(COMEBACK_F) if op.node == node)
    until = next((at for at in comebacks if at > time), history.end_time)
    return [op.time for op in history.observations(EXIT_F) if op.node == node and op.time <= until]


def _describe_activity(records: RunRecords, node: str, time: Nanos) -> str:
    if node not in records.periods:
        return ""
    period = get_period_at(records.periods[node], time - 1)
    if STARTING in period.faults:
        return ", while it was starting"
    return f", as {period.role}" if period.role and not period.is_from_before_restart else ""


def _tabulate_last_inputs(records: RunRecords, node: str, time: Nanos) -> EvidenceTable:
    """Tabulate the steps that led to a crash, or else the requests that were never answered."""
    steps = records.recording.steps
    indices = [index for index, step in enumerate(steps) if step.node == node and step.time <= time]
    if indices:
        wrong = indices[-1] if steps[indices[-1]].time == time else -1
        if wrong >= 0 and steps[wrong].rank == 1:  # The recording has traced this crash's causes.
            causes = [index for index, step in enumerate(steps) if 0 < step.rank <= MAX_STEPS]
            return tabulate_steps("The steps that led to it", records, causes, wrong)
        return tabulate_steps(f"The last steps of {node}", records, indices[-MAX_STEPS:], wrong)

    pending = [
        call.invoke
        for call in records.history.calls
        if call.served_by == node and call.is_indeterminate and call.invoke.time <= time
        if call.completion is None or call.end_time >= time - NOTICE_DELAY
    ]
    rows = [
        [
            TableCell(format_time(op.time)),
            TableCell(format_client(op)),
            TableCell(describe_invocation(op).request_text),
        ]
        for op in pending[-MAX_REQUESTS:]
    ]
    return EvidenceTable(f"Requests that {node} left unanswered", ("sent", "by", "request"), rows)


def _quote_end(finding: Finding, records: RunRecords, time: Nanos, cause: str) -> EvidenceTable:
    """Quote the stack trace with which a node ended, or else the end of its log."""
    node = finding.details.get("node")
    text = str(finding.details.get("stack_trace") or finding.details.get("log_tail") or "")
    lines = text.splitlines() or [
        line.text for line in records.logs if line.node == node and line.time <= time + LOG_ROUNDING
    ]
    lines = [line for line in lines if line.strip(" ^~")]  # Python underlines its expressions.
    own_frames = [index for index, line in enumerate(lines) if _DRIVER_FRAME in line]
    if own_frames:  # Each has a second line, with its source code.
        lines = lines[own_frames[-1] + 2 :] or lines
    if len(lines) > MAX_LINES:  # Python has the innermost frame last, and other runtimes first.
        is_innermost_first = "stack_trace" in finding.details and "Traceback" not in text
        lines = lines[:MAX_LINES] if is_innermost_first else lines[-MAX_LINES:]
    return quote_lines(f"How the log of {node} ends", lines, cause)
