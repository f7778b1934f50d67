"""Choose the incident that explains a check's violation."""

from __future__ import annotations

from weaklink.checker.interface import CheckResult, LogExcerpt
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import format_time
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.report.incidents.crashes import CRASH_PLOT, describe_crash
from weaklink.harness.report.incidents.divergence import (
    STATES_PLOT,
    describe_divergence,
    describe_state_difference,
)
from weaklink.harness.report.incidents.incident import (
    EvidenceTable,
    Incident,
    IncidentMark,
    TableCell,
)
from weaklink.harness.report.incidents.node_facts import (
    describe_node_at,
    describe_state_at,
    quote_lines,
)
from weaklink.harness.report.incidents.outages import (
    FAILOVER_PLOT,
    OUTAGE_CODES,
    OUTAGE_PLOT,
    describe_outage,
)
from weaklink.harness.report.incidents.records import RunRecords
from weaklink.harness.report.text.markdown import remove_backticks
from weaklink.harness.results.error_findings import find_crash_cause
from weaklink.harness.results.headlines import append_cause, capitalize_sentence, first_clause
from weaklink.harness.results.outcomes import INVARIANTS_CHECK

NODES_PLOT = "nodes"
INCIDENT_PLOTS = (CRASH_PLOT, OUTAGE_PLOT, FAILOVER_PLOT, STATES_PLOT, NODES_PLOT)
MAX_EXCERPT_LINES = 12
_STATE_CODES = (FindingCode.REPLICAS_DIVERGED, FindingCode.STATE_DIFFERS)


def has_incident(check: str, result: CheckResult) -> bool:
    """Return whether an incident explains the violation that a check found."""
    if not result.findings:
        return False
    code = result.findings[0].code
    if result.anomalies:
        return code in _STATE_CODES
    is_known = code in OUTAGE_CODES or code in _STATE_CODES
    return is_known or check in ("node-crashes", INVARIANTS_CHECK) or bool(result.log_excerpts)


def name_incident(check: str, result: CheckResult) -> str:
    """Return the name of the incident that `describe_incident` returns, without any records."""
    code = result.findings[0].code
    if check == "node-crashes" or code == ErrorCode.NODE_CRASHED:
        return CRASH_PLOT
    if code in OUTAGE_CODES:
        return OUTAGE_PLOT
    return STATES_PLOT if code in _STATE_CODES else NODES_PLOT


def format_incident_title(result: CheckResult) -> str:
    """Return what went wrong according to the first finding of a result."""
    finding = result.findings[0]
    headline = remove_backticks(result.summary or first_clause(finding.message))
    return capitalize_sentence(append_cause(headline, find_crash_cause(finding.details)))


def describe_incident(check: str, result: CheckResult, records: RunRecords) -> Incident:
    """Describe the first finding of a result for which `has_incident` is true."""
    finding = result.findings[0]
    title = format_incident_title(result)
    name = name_incident(check, result)
    if name == CRASH_PLOT:
        return describe_crash(title, result.findings, records)
    if name == OUTAGE_PLOT:
        return describe_outage(title, finding, records)
    if finding.code == FindingCode.REPLICAS_DIVERGED:
        return describe_divergence(title, finding, records)
    if finding.code == FindingCode.STATE_DIFFERS:
        return describe_state_difference(title, finding, records)
    if result.log_excerpts:
        return _describe_node_report(title, finding, result.log_excerpts[0], records)
    return _describe_stop(title, finding, records)


def _describe_node_report(
    title: str, finding: Finding, excerpt: LogExcerpt, records: RunRecords
) -> Incident:
    """Describe a forbidden log line, a failed assertion, or a second leader of a term."""
    node = excerpt.node
    condition = describe_node_at(records, node, excerpt.time)
    description = f"{node} reported this at {format_time(excerpt.time)}"
    description += f" ({condition})." if condition else "."
    mark = IncidentMark(node, f"{node} reports it", excerpt.time, excerpt.time)
    table = quote_lines("What was reported", excerpt.lines[:MAX_EXCERPT_LINES])
    nodes = finding.details.get("nodes", [node])
    return Incident(NODES_PLOT, title, description, nodes, [mark], [table])


def _describe_stop(title: str, finding: Finding, records: RunRecords) -> Incident:
    """Describe a violation that stopped a simulated run, if no recording shows its steps."""
    time = finding.details.get("time_ns", records.history.end_time)
    rows = [
        [
            TableCell(node),
            TableCell(describe_node_at(records, node, time)),
            TableCell(describe_state_at(records, node, time)),
        ]
        for node in records.periods
    ]
    table = EvidenceTable(f"The nodes at {format_time(time)}", ("node", "role", "state"), rows)
    mark = IncidentMark("", "the run is stopped", time, time)
    description = f"The run was stopped at {format_time(time)}."
    return Incident(NODES_PLOT, title, description, [], [mark], [table])
