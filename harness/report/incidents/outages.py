"""Describe a system that did not serve or recover: which nodes were stuck, and what they did."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence, Set
from typing import NamedTuple

from msgspec import UNSET

from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.analysis.fault_traffic import TimeSpan, find_main_periods
from weaklink.harness.analysis.ledger import LedgerEntry, get_ledger
from weaklink.harness.base.durations import Nanos, format_duration, format_time
from weaklink.harness.base.text import join_truncated, join_with_conjunction, pluralize
from weaklink.harness.history.formatting import format_op_error
from weaklink.harness.recording.focus import find_stuck_time
from weaklink.harness.recording.recording import MessageOutcome, MessageRecord
from weaklink.harness.report.incidents.incident import (
    EvidenceTable,
    Incident,
    IncidentMark,
    TableCell,
)
from weaklink.harness.report.incidents.node_facts import (
    describe_node_at,
    describe_state_at,
    find_state_at,
    get_request_node,
    quote_lines,
)
from weaklink.harness.report.incidents.records import RunRecords
from weaklink.harness.report.text.stacks import select_stacks
from weaklink.nemesis.recorded.episodes import RecordedEpisode
from weaklink.nemesis.recorded.intervals import LEADING_ROLES, find_fault_intervals
from weaklink.nemesis.recorded.node_periods import get_period_at, get_service_name

OUTAGE_PLOT = "outage"
FAILOVER_PLOT = "failover"
OUTAGE_CODES = frozenset(
    {
        FindingCode.CLIENT_STUCK,
        FindingCode.CLUSTER_STALLED,
        FindingCode.KEY_UNAVAILABLE,
        FindingCode.MEMBER_NOT_BACK,
        FindingCode.NODE_STOPPED_SERVING,
        FindingCode.NODE_UNHEALTHY,
        FindingCode.OUTAGE_TOO_LONG,
        FindingCode.RECOVERED_LATE,
        FindingCode.REQUEST_HUNG,
        FindingCode.SERVICE_STOPPED,
        FindingCode.SUCCESS_RATE_COLLAPSED,
        FindingCode.WRITE_WITHOUT_EFFECT,
    }
)
# The findings whose `nodes` are the ones that went wrong. Others list all that should have served.
_LABELS_OF_NODES: dict[str, str] = {
    FindingCode.MEMBER_NOT_BACK: "is not back",
    FindingCode.NODE_STOPPED_SERVING: "does not serve",
    FindingCode.NODE_UNHEALTHY: "is not healthy",
}
MAX_OPERATIONS = 3
MAX_MESSAGE_KINDS = 8
MAX_STACK_LINES = 10
MAX_ERROR_CHARS = 70
MAX_LOG_LINES = 2
MAX_LINKS = 6
_CLIENTS = "clients"
_LOG_END = "last entry"  # A field of `describe_state`.


class _MessageKind(NamedTuple):
    """What the messages of one row share. `outsiders` counts their ends in auxiliary services."""

    outsiders: int
    link: str
    type: str
    is_lost: bool


def describe_outage(title: str, finding: Finding, records: RunRecords) -> Incident:
    """Describe a finding with one of `OUTAGE_CODES`."""
    history = records.history
    start = finding.details.get("time_ns", 0)
    duration = finding.details.get("duration_ns")
    stuck_at = max(find_stuck_time(finding, history) or history.end_time, start)
    end = stuck_at if duration is None else start + duration
    if label := _LABELS_OF_NODES.get(finding.code):
        nodes = list(finding.details.get("nodes", ()))
        marks = [IncidentMark(node, f"{node} {label}", start, end) for node in nodes]
    else:
        nodes = []
        marks = [IncidentMark("", f"the failure lasts {format_duration(end - start)}", start, end)]
    key = finding.details["key"] if finding.code == FindingCode.KEY_UNAVAILABLE else None
    description, tables = _examine_period(records, (start, end), stuck_at, nodes, key)
    return Incident(OUTAGE_PLOT, title, description, nodes, marks, tables)


def describe_missing_failover(title: str, visit: RecordedEpisode, records: RunRecords) -> Incident:
    """Describe a visit during whose faults the other nodes served no update."""
    periods = find_main_periods([visit], find_fault_intervals(records.history))
    start, end = periods[0] if periods else (visit.start, visit.end)
    mark = IncidentMark("", f"no failover for {format_duration(end - start)}", start, end)
    last_moment = max(start, end - 1)  # At `end`, the faults have been healed.
    description, tables = _examine_period(records, (start, end), last_moment, [], None)
    return Incident(FAILOVER_PLOT, title, description, [], [mark], tables)


def _examine_period(
    records: RunRecords, period: TimeSpan, stuck_at: Nanos, nodes: Sequence[str], key: str | None
) -> tuple[str, list[EvidenceTable]]:
    """Return a description of an outage, and the tables of its evidence."""
    start, end = period
    requests: dict[str, list[LedgerEntry]] = {node: [] for node in records.periods}
    for request in get_ledger(records.history).requests:
        if _is_during(request, start, end):
            requests.setdefault(get_request_node(request), []).append(request)
    servers = _list_servers(records, nodes)
    requests = {
        node: sent
        for node, sent in requests.items()
        if sent or node in servers or not _is_bystander(records, node, stuck_at)
    }
    sentences = [
        *_describe_service(requests),
        *_describe_leadership(records, servers, start, stuck_at),
    ]
    description = f"From {format_time(start)} to {format_time(end)}: {'; '.join(sentences)}."
    tables = [
        _tabulate_nodes(records, requests, nodes, stuck_at, key),
        _tabulate_messages(records, nodes, servers, start, stuck_at),
        *_quote_stacks(records, nodes),
    ]
    return description, tables


def _is_during(request: LedgerEntry, start: Nanos, end: Nanos) -> bool:
    """Return whether a request belongs to an outage. The successes that delimit it do not."""
    if request.is_served:
        return start < request.end < end
    return request.end >= start and request.start <= end


def _list_servers(records: RunRecords, culprits: Sequence[str]) -> set[str]:
    """Return the nodes of the services that clients use, or to which a culprit belongs."""
    used = {*culprits, *map(get_request_node, get_ledger(records.history).requests)}
    services = set(map(get_service_name, used))
    return {node for node in records.periods if get_service_name(node) in services}


def _is_bystander(records: RunRecords, node: str, time: Nanos) -> bool:
    period = get_period_at(records.periods[node], time)
    return period.role in ("follower", "standby") and not period.faults


def _describe_service(requests: Mapping[str, Sequence[LedgerEntry]]) -> list[str]:
    """Say which operations were never served, or else through which nodes requests were."""
    everything = [request for sent in requests.values() for request in sent]
    working = {request.operation for request in everything if request.is_served}
    if working and (broken := {request.operation for request in everything} - working):
        names = join_with_conjunction(sorted(broken), "or")
        return [f"no {names} was served through any node, although other operations were"]

    nodes_by_share: dict[str, list[str]] = {"no": [], "only some": [], "all": []}
    for node, sent in requests.items():
        served = sum(request.is_served for request in sent)
        if sent:
            share = "all" if served == len(sent) else "only some"
            nodes_by_share[share if served else "no"].append(node or "the system")
    clauses = [
        f"{share} requests were served through {join_with_conjunction(nodes, 'and')}"
        for share, nodes in nodes_by_share.items()
        if nodes
    ]
    return clauses or ["no request was sent"]


def _describe_leadership(
    records: RunRecords, servers: Set[str], start: Nanos, stuck_at: Nanos
) -> Iterator[str]:
    """Yield a clause about each leading role of the run: who had it in the end, and since when."""
    by_node = {node: periods for node, periods in records.periods.items() if node in servers}
    for role in LEADING_ROLES:
        if not any(period.role == role for periods in by_node.values() for period in periods):
            continue
        holders = []
        for node, periods in by_node.items():
            last = get_period_at(periods, stuck_at)
            if last.role == role:
                other = (p.end for p in periods if p.role != role and p.end <= stuck_at)
                since = max(other, default=0)
                when = "throughout" if since <= start else f"from {format_time(since)}"
                faults = f" ({', '.join(last.faults)})" if last.faults else ""
                holders.append(f"{node} was {role} {when}{faults}")
        yield ", ".join(holders) or f"no node was {role} at {format_time(stuck_at)}"


def _tabulate_nodes(
    records: RunRecords,
    requests: Mapping[str, Sequence[LedgerEntry]],
    culprits: Sequence[str],
    time: Nanos,
    key: str | None,
) -> EvidenceTable:
    lags = _describe_lags(records, time)
    rows = []
    for node, sent in requests.items():
        condition = (describe_node_at(records, node, time), describe_state_at(records, node, time))
        working = {request.operation for request in sent if request.is_served}
        is_unserved = any(request.operation not in working for request in sent)
        rows.append(
            [
                TableCell(node or "any", node in culprits),
                TableCell("\n".join(filter(None, condition))),
                TableCell(lags.get(node, ""), True),
                TableCell(_summarize_requests(sent, key), is_unserved),
                TableCell(_quote_last_lines(records, node, time)),
            ]
        )
    columns = ("node", "role and state", "lag", "requests since the failure began", "its log")
    return EvidenceTable(f"The nodes at {format_time(time)}", columns, rows)


def _describe_lags(records: RunRecords, time: Nanos) -> dict[str, str]:
    """Compare each node whose log is shorter with the longest log among its replicas."""
    groups: dict[object, dict[str, int]] = {}
    for node, final in records.history.node_states.items():
        if number := re.match(r"\d+", find_state_at(records, node, time).get(_LOG_END, "")):
            groups.setdefault((get_service_name(node), final.group), {})[node] = int(number[0])
    lags = {}
    for ends in groups.values():
        ahead = max(ends, key=ends.__getitem__)
        for node, end in ends.items():
            if end < ends[ahead]:
                lags[node] = f"ends at entry {end},\n{ahead} at {ends[ahead]}"
    return lags


def _summarize_requests(requests: Sequence[LedgerEntry], key: str | None) -> str:
    """Return a line for each operation, the least successful first. Count `key` separately."""
    by_operation: dict[str, list[LedgerEntry]] = {}
    for request in requests:
        suffix = f" of key {key}" if str(request.key) == key else ""
        by_operation.setdefault(request.operation + suffix, []).append(request)
    ranked_lines = []
    for operation, sent in by_operation.items():
        failed = [request.call.last_op for request in sent if not request.is_served]
        line = f"{operation}: {len(sent) - len(failed):,} of {len(sent):,} served"
        if failed and failed[-1].error is not UNSET:
            line += f" ({format_op_error(failed[-1].error, MAX_ERROR_CHARS)})"
        ranked_lines.append((-len(failed) / len(sent), line))
    lines = [line for _, line in sorted(ranked_lines)]
    if len(lines) > MAX_OPERATIONS + 1:
        lines[MAX_OPERATIONS:] = [f"and {pluralize(len(lines) - MAX_OPERATIONS, 'more operation')}"]
    return "\n".join(lines)


def _quote_last_lines(records: RunRecords, node: str, time: Nanos) -> str:
    lines = [line for line in records.logs if line.node == node and line.time <= time]
    last = [line for line in lines if line.text.strip()][-MAX_LOG_LINES:]
    return "\n".join(f"{format_time(line.time)}: {line.text}" for line in last)


def _quote_stacks(records: RunRecords, culprits: Sequence[str]) -> Iterator[EvidenceTable]:
    """Yield the most notable stack that the driver took of a hung node, if it took any."""
    dumps = [dump for dump in records.stack_dumps if dump[0].node in culprits or not culprits]
    for stacks in select_stacks((), dumps[:1]):
        lines = [line for line in stacks.text.splitlines() if line.strip()]
        yield quote_lines(f"Where {stacks.node} was waiting", lines[:MAX_STACK_LINES])


def _tabulate_messages(
    records: RunRecords, culprits: Sequence[str], servers: Set[str], start: Nanos, stuck_at: Nanos
) -> EvidenceTable:
    """Tabulate the messages that were sent while the nodes were stuck, with a row for each type.

    Those that were lost, and those on each link of a culprit, have their own rows. Types that
    few links carry come first, because heartbeats use every link and a stuck retry only one.
    """
    recording = records.recording
    windows = (first for first, last in recording.windows if first <= stuck_at <= last)
    since = max(next(windows, stuck_at), (start + stuck_at) // 2)
    others = set(recording.nodes) - servers

    def name_link(message: MessageRecord) -> str:
        ends = (message.source, message.target)
        return " → ".join(name if name in recording.nodes else _CLIENTS for name in ends)

    kinds: dict[_MessageKind, list[MessageRecord]] = {}
    for message in recording.messages:
        if since <= message.sent <= stuck_at:
            ends = {message.source, message.target}
            kind = _MessageKind(
                len(ends & others),
                "" if ends.isdisjoint(culprits) else name_link(message),
                message.type,
                message.outcome is MessageOutcome.DROPPED,
            )
            kinds.setdefault(kind, []).append(message)

    def rank(kind: _MessageKind) -> tuple[int, ...]:
        links = {(message.source, message.target) for message in kinds[kind]}
        return kind.outsiders, not kind.link, len(links), -len(kinds[kind])

    rows = []
    for kind in sorted(kinds, key=rank)[:MAX_MESSAGE_KINDS]:
        messages = kinds[kind]
        latest = messages[-1]
        links = join_truncated(sorted(set(map(name_link, messages))), MAX_LINKS)
        count = (
            f"{len(messages):,} lost ({latest.reason})" if kind.is_lost else f"{len(messages):,}"
        )
        rows.append([TableCell(text) for text in (links, count, f"{latest.type}({latest.text})")])
    heading = f"The messages from {format_time(since)} to {format_time(stuck_at)}"
    if len(rows) < len(kinds):
        heading += f" ({len(rows)} of {len(kinds):,} kinds)"
    return EvidenceTable(heading, ("links", "count", "the latest"), rows)
