"""Render an anomaly as plain text: a timeline of its counterexample and its ordering edges."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec import UNSET, Struct

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import OTHER_VALUE, Proof
from weaklink.harness.base.text import join_with_conjunction, sanitize_line
from weaklink.harness.history.formatting import (
    format_call_interval,
    format_call_label,
    format_route,
    format_unquoted,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO, OK, Op
from weaklink.harness.history.values import to_json_data, value_key
from weaklink.harness.report.edge_kinds import get_edge_kind
from weaklink.harness.report.proof_steps import describe_proof_items
from weaklink.harness.report.proof_text import format_conclusion, format_op_label, format_statement
from weaklink.harness.report.swimlanes import (
    find_related_observations,
    get_return_time,
    index_calls,
)

# Only this many anomalies get a timeline. The verdict line has the total.
MAX_ANOMALIES_SHOWN = 3
MAX_TIMELINE_OPS = 20  # Of a larger counterexample, the last operations are shown.
MAX_START_STATES = 6  # More possible start states than this are not listed.

# Describes an operation that overlaps the start of a counterexample.
EARLY_EFFECT_NOTE = "may already have taken effect"
MAX_VALUE_BYTES = 2_000  # Of a value encoded as JSON.
_COLUMNS_PER_EVENT = 4
_MAX_BAR_COLUMNS = 64
_ASCII_REPLACEMENTS = (("✓", "ok"), ("→", "->"), ("✗", "refused"), ("…", "..."), ("±", "+-"))


class AsciiTimelineRow(Struct, frozen=True):
    """The columns of one operation's row in the text timeline."""

    letter: str  # Empty if the description has a name.
    client: str
    description: str
    bar: str
    remark: str


def format_timeline(
    anomaly: Anomaly,
    calls: Mapping[int, Call],
    observations: Sequence[Op] = (),
    *,
    timed: bool = True,
) -> list[str]:
    """Format an anomaly's counterexample as lines of ASCII text.

    Each operation has a row, in invocation order, with a bar that shows its real-time order. The
    cycle that causes the contradiction follows, and may refer to events among `observations`. If
    `timed` is false, times are omitted. Returns no lines if the anomaly has operations, but `calls`
    has none of them.
    """
    involved = sorted(anomaly.proof.ops)
    op_indices = [index for index in involved if index in calls][-MAX_TIMELINE_OPS:]
    if not involved:
        lines = [*describe_edges(anomaly, calls, observations), *anomaly.proof.explanation]
        return [_to_ascii(line) for line in lines]
    if not op_indices:
        return []

    rows = _build_rows(anomaly, op_indices, calls, timed)
    client_width = max(len(row.client) for row in rows)
    description_width = max(len(row.description) for row in rows)
    bar_width = max(len(row.bar) for row in rows)
    table = [
        f"{row.letter}  {row.client:<{client_width}}  {row.description:<{description_width}}  "
        f"{row.bar:<{bar_width}}  {row.remark}"
        for row in rows
    ]

    footer = [
        *describe_edges(anomaly, calls, observations),
        *(_to_ascii(note) for note in anomaly.proof.explanation),
    ]
    return [_format_heading(anomaly, len(op_indices)), *(line.rstrip() for line in table), *footer]


def _format_heading(anomaly: Anomaly, count: int) -> str:
    """Format the line above an ASCII timeline that shows `count` of an anomaly's operations."""
    subject = "one operation" if count == 1 else f"{count} operations"
    omitted = len(anomaly.proof.ops) - count + anomaly.proof.omitted_op_count
    if omitted:
        subject = f"the last {count} of {count + omitted:,} operations"
    if anomaly.proof.verified:
        start_text = describe_start_states(anomaly.proof.start_states)
        qualifier = (
            "" if anomaly.proof.notes else " (checked in isolation)"
        )  # Notes explain the check.
        return f"{subject} that cannot be put in any valid order{start_text}{qualifier}:"
    return f"{subject} involved in the anomaly:"


def describe_start_states(start_states: Sequence[str]) -> str:
    """Format a clause that names the states from which a counterexample cannot be linearized.

    Returns "" if the counterexample starts at the beginning of the history.

    >>> describe_start_states(["4", OTHER_VALUE])
    ', from any starting state'
    >>> describe_start_states(["[1]"])
    ', beginning with [1]'
    >>> describe_start_states(["1", "2", "3", "4"])
    ', beginning with 1, 2, 3 or 4'
    """
    if not start_states:
        return ""
    if OTHER_VALUE in start_states or len(start_states) > MAX_START_STATES:
        return ", from any starting state"
    return f", beginning with {join_with_conjunction(start_states, 'or')}"


def _build_rows(
    anomaly: Anomaly, op_indices: list[int], calls: Mapping[int, Call], timed: bool
) -> list[AsciiTimelineRow]:
    """Build a row of the text timeline for each of the history indices `op_indices`.

    `calls` maps history indices to operations. If `timed` is false, times are omitted.
    """
    ends = {i: get_return_time(calls[i]) for i in op_indices}
    events = sorted(
        [(calls[i].invoke.time, 0, i) for i in op_indices]
        + [(end, 1, i) for i, end in ends.items() if end is not None]
    )
    step = max(1, min(_COLUMNS_PER_EVENT, _MAX_BAR_COLUMNS // max(len(events), 1)))
    column = {(i, is_end): position * step for position, (_, is_end, i) in enumerate(events)}
    last_column = len(events) * step
    has_multiple_keys = len({value_key(calls[i].invoke.key) for i in op_indices}) > 1
    names = anomaly.proof.names
    rows = []
    for i in op_indices:
        start = column[i, 0]
        end = column.get((i, 1), last_column)
        fill = "=" if i == anomaly.proof.culprit else "-"
        tip = "|" if ends[i] is not None else ">"
        bar = " " * start + "|" + fill * max(end - start - 1, 1) + tip
        key = calls[i].invoke.key
        key_prefix = (
            f"key {format_unquoted(key)}: " if has_multiple_keys and key is not UNSET else ""
        )
        operation = _to_ascii(key_prefix + format_op_label(anomaly, calls[i]))
        remark = _format_remark(anomaly, i, calls[i], timed)
        letter = "" if anomaly.proof.cites_micro_ops else f"{names[i]:>2}"
        rows.append(
            AsciiTimelineRow(letter, _to_ascii(format_route(calls[i])), operation, bar, remark)
        )
    return rows


def _format_remark(anomaly: Anomaly, index: int, call: Call, timed: bool) -> str:
    """Format an operation's interval and its role in the anomaly, for the text timeline.

    `index` is the history index of `call`. If `timed` is false, the interval is omitted.
    """
    remarks = [format_call_interval(call)] if timed else []
    if index == anomaly.proof.culprit:
        remarks.append(sanitize_line(anomaly.proof.label) or "cannot be linearized")
    elif index in anomaly.proof.optional_ops:
        remarks.append(
            EARLY_EFFECT_NOTE if anomaly.proof.start_states else "its result does not matter"
        )
    return "; ".join(filter(None, remarks))


def describe_edges(
    anomaly: Anomaly, calls: Mapping[int, Call], observations: Sequence[Op] = ()
) -> list[str]:
    """Return a line for each step of an anomaly's proof.

    The lines refer to operations by their names, and describe the events among `observations`.
    """
    if anomaly.proof.cites_micro_ops:
        return _describe_proof(anomaly)
    items = describe_proof_items(anomaly, calls, observations)
    lines = []
    for edge in anomaly.proof.cycle:
        source = items[edge.source.op].name or items[edge.source.op].text
        target = items[edge.target.op].name or items[edge.target.op].text
        kind = get_edge_kind(edge.kind)
        lines.append(
            _to_ascii(f"{source} before {target} ({kind.term}): {edge.reason or kind.words}")
        )
    return lines


def _describe_proof(anomaly: Anomaly) -> list[str]:
    lines = [_to_ascii(format_conclusion(anomaly))]
    for number, statement in enumerate(anomaly.proof.edges, 1):
        lines.append(f"({number}) {format_statement(anomaly, statement)}")
    return lines


def _to_ascii(text: str) -> str:
    """Replace symbols such as arrows with ASCII, and make the text one printable line."""
    for symbol, replacement in _ASCII_REPLACEMENTS:
        text = text.replace(symbol, replacement)
    return sanitize_line(text)


def anomaly_to_dict(anomaly: Anomaly, calls: Mapping[int, Call]) -> dict[str, object]:
    """Convert an anomaly to the JSON-compatible data that `--json` prints."""
    minimal_proof = anomaly.minimal_proof
    return {
        "description": anomaly.message,
        "kind": anomaly.kind,
        "key": to_json_data(anomaly.key),
        "window": list(anomaly.window),
        **_proof_to_dict(anomaly.proof, calls),
        "minimal_proof": _proof_to_dict(minimal_proof, calls) if minimal_proof else None,
    }


def _proof_to_dict(proof: Proof, calls: Mapping[int, Call]) -> dict[str, object]:
    op_indices = [i for i in sorted(proof.ops) if i in calls]
    return {
        "violating_op": proof.culprit,
        "verified": proof.verified,
        "counterexample": [_call_to_dict(proof, i, calls[i]) for i in op_indices],
        "edges": [
            {
                "source": edge.source.op,
                "target": edge.target.op,
                "kind": edge.kind,
                "label": edge.reason,
                "evidence": sorted(proof.list_evidence(edge)),
            }
            for edge in proof.cycle
        ],
        "op_names": [{"op": op, "name": name} for op, name in proof.names.items()],
        "start_states": list(proof.start_states),
        "notes": list(proof.explanation),
    }


def _call_to_dict(proof: Proof, index: int, call: Call) -> dict[str, object]:
    """Convert the counterexample operation at history index `index` to JSON-compatible data."""
    completion = call.completion
    return {
        "index": index,
        "process": call.invoke.process,
        "f": call.invoke.f,
        "description": format_call_label(call),
        "value": _to_json_value(call.invoke.value),
        "type": completion.type if completion is not None else INFO,
        "result": _to_json_value(completion.value)
        if completion is not None and completion.type == OK
        else None,
        "call": call.invoke.time,
        "return": get_return_time(call),
        "optional": index in proof.optional_ops,
    }


def _to_json_value(value: Any) -> Any:
    """Return `value` unchanged, or as a truncated string if it is too large or not JSON."""
    try:
        if len(msgspec.json.encode(value)) <= MAX_VALUE_BYTES:
            return value
    except (TypeError, ValueError):
        pass
    return format_unquoted(value, 200)


def format_anomalies(history: History, result: CheckResult) -> list[str]:
    """Format the first few anomalies as text timelines of their conflicting operations."""
    anomalies = result.anomalies[:MAX_ANOMALIES_SHOWN]
    calls = index_calls(history, {i for a in anomalies for i in a.proof.ops})
    text_lines: list[str] = []
    for index, anomaly in enumerate(anomalies):
        if index:
            text_lines += ["", sanitize_line(anomaly.message)]
        events = find_related_observations(anomaly, history)
        text_lines += format_timeline(anomaly, calls, events, timed=history.is_timed)
    return text_lines


def serialize_anomalies(history: History, result: CheckResult) -> tuple[dict[str, object], ...]:
    """Convert all anomalies to JSON-compatible dictionaries."""
    proofs = [anomaly.minimal_proof for anomaly in result.anomalies if anomaly.minimal_proof]
    proofs += [anomaly.proof for anomaly in result.anomalies]
    calls = index_calls(history, {index for proof in proofs for index in proof.ops})
    return tuple(anomaly_to_dict(anomaly, calls) for anomaly in result.anomalies)
