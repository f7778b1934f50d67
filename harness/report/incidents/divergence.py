"""Describe replicas that differ: from each other, or from their own data before an episode."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import convert

from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import format_time
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.history.formatting import describe_call, flatten_state, format_value
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key
from weaklink.harness.interfaces.same_state import DIFFERENCE_F, StateDifference
from weaklink.harness.report.incidents.incident import (
    EvidenceTable,
    Incident,
    IncidentMark,
    TableCell,
)
from weaklink.harness.report.incidents.node_facts import tabulate_steps
from weaklink.harness.report.incidents.records import RunRecords
from weaklink.nemesis.recorded.episodes import ReplicaOutcome, find_episode_at, find_episodes

STATES_PLOT = "replica-states"
MAX_ROWS = 8
MAX_CAUSES = 4
MAX_REQUESTS = 12
MAX_ROW_CHARS = 400  # Shared by the values of a row.
_MAX_RECORD_LENGTH = 3  # Short lists of equal length may be records, such as [version, value].


def describe_divergence(title: str, finding: Finding, records: RunRecords) -> Incident:
    """Describe replicas that ended with different data, or committed different entries."""
    history = records.history
    groups: Sequence[Sequence[str]] = finding.details.get("groups", ())
    nodes = sorted(node for group in groups for node in group if node in history.node_states)
    states = {node: history.node_states[node].state for node in nodes}
    has_majority = len(groups) > 1 and len(groups[0]) > len(groups[1])
    culprits = [node for group in groups[1:] for node in group] if has_majority else []
    differences = tabulate_differences(list(states.values()))

    if culprits:
        majority = join_with_conjunction(groups[0], "and")
        subject = f"{join_with_conjunction(culprits, 'and')} ended with other data than {majority}"
    else:
        subject = f"{join_with_conjunction(nodes, 'and')} disagree"
    sentences = [f"{subject}."]
    end = history.end_time
    last_episodes = {
        episode.outcome.replicas: episode for episode in find_episodes(history) if episode.outcome
    }
    if different := last_episodes.get(ReplicaOutcome.DIFFERENT):
        sentences.append(f"The difference was found after {different.title}.")
        end = different.end
    if equal := last_episodes.get(ReplicaOutcome.EQUAL):
        sentences.append(f"The replicas had still agreed at {format_time(equal.end)}.")
    marks = [IncidentMark(node, f"{node} differs", end, end) for node in culprits]
    marks = marks or [IncidentMark("", "the replicas differ", end, end)]
    tables = [_tabulate_keys("The data that differs", nodes, differences)]
    if "entries" in finding.details:
        tables.insert(0, _tabulate_conflict(finding.details))
    elif not differences:
        row = [
            TableCell(format_value(state, MAX_ROW_CHARS // len(nodes))) for state in states.values()
        ]
        tables = [EvidenceTable("The replicas' states", nodes, [row])]

    if origin := records.recording.divergence:
        steps = records.recording.steps
        ranked = [index for index, step in enumerate(steps) if step.rank]
        index = ranked[origin.step - 1]
        causes = sorted(ranked[: origin.step - 1], key=lambda other: steps[other].rank)
        label = f"{origin.node} departs from {origin.other_node} at entry {origin.position}"
        marks.append(IncidentMark(origin.node, label, origin.time, origin.time))
        sentences.append(f"The difference first showed in the red step of {origin.node}.")
        tables.append(
            tabulate_steps(
                "The steps that led to it", records, [*sorted(causes[:MAX_CAUSES]), index], index
            )
        )
    elif differences and (write := _find_write(history, next(iter(differences)), states)):
        label = f"{describe_call(write).request_text} is acknowledged"
        marks.append(IncidentMark(write.served_by, label, write.end_time, write.end_time, False))
    return Incident(STATES_PLOT, title, " ".join(sentences), culprits, marks, tables)


def _find_write(history: History, key: str, states: Mapping[str, Any]) -> Call | None:
    """Return an acknowledged update whose value only some replicas have under `key`.

    It is the first such addition to a list, or else the last such write.
    """
    values = [flatten_state(state).get(key) for state in states.values()]
    contents = [
        set(map(value_key, value if isinstance(value, list) else [value])) for value in values
    ]
    disputed = set.union(*contents) - set.intersection(*contents)
    updates = [call for call in history.calls if call.is_ok and not is_read(call.invoke)]
    of_key = [
        call for call in updates if key in (str(call.invoke.key), format_value(call.invoke.key))
    ]
    # A dump need not name a set as its clients do. Its elements are unique.
    candidates = of_key or [call for call in updates if call.invoke.f == "add"]
    matches = [call for call in candidates if value_key(call.invoke.value) in disputed]
    if not matches:
        return None
    return matches[0] if all(isinstance(value, list) for value in values) else matches[-1]


def _tabulate_conflict(details: Mapping[str, Any]) -> EvidenceTable:
    entries = details["entries"]
    cells = [TableCell(format_value(entry, MAX_ROW_CHARS // 2), True) for entry in entries.values()]
    row = [TableCell(str(details["entry"])), *cells]
    return EvidenceTable("The first committed entry that differs", ("entry", *entries), [row])


def describe_state_difference(title: str, finding: Finding, records: RunRecords) -> Incident:
    """Describe an entry that the workload `same-state` found to differ, and its requests."""
    history = records.history
    time = finding.details["time_ns"]
    events = [op for op in history.observations(DIFFERENCE_F) if op.time == time]
    difference = next(
        difference
        for difference in (convert(event.value, StateDifference) for event in events)
        if (difference.part, difference.cause)
        == (finding.identity["part"], finding.identity.get("request"))
    )
    node = difference.node
    if difference.reference is None:
        episode = find_episode_at(find_episodes(history), time)
        label = f"the episode {episode.label}" if episode else "an episode"
        columns = ["before the episode", f"afterward, at {node}"]
        description = f"{node} changed {difference.path} in {label}, although no request did."
    else:
        columns = [f"at {difference.reference}", f"at {node}"]
        description = (
            f"{node} has another {difference.path} than {difference.reference}, although all "
            "requests have finished."
        )
    dumps = [
        {} if entry is None else {difference.path: entry}
        for entry in (difference.expected, difference.actual)
    ]
    rows = {
        key: [TableCell(expected.text), actual]
        for key, (expected, actual) in tabulate_differences(dumps).items()
    }

    marks = [IncidentMark(node, f"{node} differs", time, time)]
    if calls := [call for call in history.calls if call.invoke.index in difference.ops]:
        span = (calls[0].invoke.time, calls[-1].end_time)
        marks.append(IncidentMark(calls[-1].served_by, "the requests below", *span, False))
    heading = "The requests that lead to it; none can be left out"
    if difference.cause is None:
        heading = "The requests that lead to it; some may not matter"
    texts = difference.request_texts
    if len(texts) > MAX_REQUESTS:
        heading += f" (the first {MAX_REQUESTS} of {len(texts):,})"
    requests = EvidenceTable(heading, (), [[TableCell(text)] for text in texts[:MAX_REQUESTS]])
    tables = [_tabulate_keys("The data that differs", columns, rows), requests]
    return Incident(STATES_PLOT, title, description, [node], marks, tables)


def _tabulate_keys(
    heading: str, columns: Sequence[str], differences: Mapping[str, Sequence[TableCell]]
) -> EvidenceTable:
    rows = [[TableCell(key), *cells] for key, cells in differences.items()]
    if len(rows) > MAX_ROWS:
        heading += f" (the first {MAX_ROWS} of {len(rows):,} keys)"
    return EvidenceTable(heading, ("key", *columns), rows[:MAX_ROWS])


def tabulate_differences(states: Sequence[Any]) -> dict[str, list[TableCell]]:
    """Return the keys that differ, each with its text in every state, and whether that deviates.

    A value deviates unless most states have it. Of a long list, only what it lacks is shown.

    >>> list(map(tuple, tabulate_differences([{"a": 1, "b": 2}, {"a": 1, "b": 2}, {"a": 1}])["b"]))
    [('2', False), ('2', False), ('absent', True)]
    >>> list(map(tuple, tabulate_differences([{"a": [7, 15]}, {"a": [8, 12]}])["a"]))
    [('[7, 15]', True), ('[8, 12]', True)]
    """
    flat_states = [flatten_state(state) for state in states]
    rows = {}
    for key in dict.fromkeys(key for state in flat_states for key in state):
        identities = [(key in state, value_key(state.get(key))) for state in flat_states]
        counts = Counter(identities)
        if len(counts) == 1:
            continue
        values = [state[key] for state in flat_states if key in state]
        rows[str(key)] = [
            TableCell(
                _format_cell(state[key], values) if key in state else "absent",
                2 * counts[identity] <= len(states),
            )
            for state, identity in zip(flat_states, identities, strict=True)
        ]
    return rows


def _format_cell(value: Any, all_values: Sequence[Any]) -> str:
    """Format one replica's value. Long lists look alike, so say what a list lacks."""
    width = MAX_ROW_CHARS // len(all_values)
    if not all(isinstance(other, list | tuple) for other in all_values):
        return format_value(value, width)
    if all(len(other) == len(value) <= _MAX_RECORD_LENGTH for other in all_values):
        return format_value(value, width)
    own = set(map(value_key, value))
    known = {value_key(item): item for other in all_values for item in other}
    lacking = [item for identity, item in known.items() if identity not in own]
    detail = f"lacks {format_value(lacking)}" if lacking else format_value(value, width)
    return f"{pluralize(len(value), 'item')}: {detail}"
