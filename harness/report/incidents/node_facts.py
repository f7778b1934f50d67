"""Look up what a node was and did at some time, in the words of an incident's picture."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from weaklink.harness.analysis.ledger import LedgerEntry
from weaklink.harness.base.durations import Nanos, format_time
from weaklink.harness.recording.focus import is_in_windows
from weaklink.harness.report.incidents.incident import EvidenceTable, TableCell
from weaklink.harness.report.incidents.records import RunRecords
from weaklink.harness.report.text.failure_steps import describe_step
from weaklink.nemesis.recorded.node_periods import NodePeriod, get_period_at
from weaklink.nemesis.recorded.tenures import format_epochs

MAX_CHANGES = 6  # Of one step, like the next.
MAX_EFFECTS = 3


def describe_periods(periods: Sequence[NodePeriod]) -> str:
    """Describe consecutive periods with the same role and faults, as in "leader, epoch 2"."""
    first = periods[0]
    role = f"was {first.role}" if first.is_from_before_restart else first.role
    return ", ".join(filter(None, (role, format_epochs(periods), *first.faults)))


def get_request_node(request: LedgerEntry) -> str:
    """Return the node that answered a request, or else the one that its client uses by default."""
    return request.call.served_by or request.node


def describe_node_at(records: RunRecords, node: str, time: Nanos) -> str:
    """Return a node's role and faults at a time, or "" if it has neither."""
    periods = records.periods.get(node)
    return describe_periods([get_period_at(periods, time)]) if periods else ""


def find_state_at(records: RunRecords, node: str, time: Nanos) -> Mapping[str, str]:
    """Return the fields of a running node's recorded state at a time."""
    recording = records.recording
    periods = records.periods.get(node)
    is_dead = periods and get_period_at(periods, time).is_dead
    if is_dead or not is_in_windows(time, recording.windows):
        return {}
    states = (state for state in reversed(recording.states) if state.time <= time)
    return next((state.fields for state in states if state.node == node), {})


def describe_state_at(records: RunRecords, node: str, time: Nanos) -> str:
    """Return a running node's recorded state at a time, without its role."""
    fields = find_state_at(records, node, time)
    return ", ".join(f"{name} {value}" for name, value in fields.items() if name != "role")


def tabulate_steps(
    heading: str, records: RunRecords, indices: Iterable[int], wrong: int
) -> EvidenceTable:
    """Tabulate some steps of the recording. The one with the index `wrong` is highlighted."""
    rows = []
    for index in indices:
        step = describe_step(records.recording, index)
        changes = ", ".join(step.state_changes[:MAX_CHANGES])
        outcome = "\n".join(filter(None, (*step.effects[:MAX_EFFECTS], changes)))
        texts = (format_time(step.time), f"{step.node}: {step.input}", outcome)
        rows.append([TableCell(text, index == wrong) for text in texts])
    return EvidenceTable(heading, ("time", "input", "effects and changes"), rows)


def quote_lines(heading: str, lines: Iterable[str], highlight: str = "") -> EvidenceTable:
    """Quote lines of text. Those that contain `highlight` are marked as wrong."""
    rows = [[TableCell(line, bool(highlight) and highlight in line)] for line in lines]
    return EvidenceTable(heading, (), rows)
