"""Render an anomaly as plain text: a timeline of its counterexample and its ordering edges."""

from __future__ import annotations

from msgspec import UNSET, Struct

from weaklink.checker.interface import CheckResult
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.formatting import (
    format_call_interval,
    format_call_label,
    format_route,
    format_unquoted,
)
from weaklink.harness.history.history import History
from weaklink.harness.history.values import value_key
from weaklink.harness.report.edge_kinds import get_edge_kind
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.swimlanes import get_return_time
from weaklink.harness.report.transaction_text import format_transaction

# Only this many anomalies get a timeline. The verdict line has the total.
MAX_ANOMALIES_SHOWN = 3
MAX_TIMELINE_OPS = 20  # Of a larger counterexample, the last operations are shown.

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


def format_timeline(view: ProofView) -> list[str]:
    """Format a proof as lines of ASCII text.

    Each operation has a row, in invocation order, with a bar that shows its real-time order. The
    cycle that causes the contradiction follows. Returns no lines if the proof has operations, but
    the history has none of them.
    """
    if not view.proof.ops:
        return [_to_ascii(line) for line in (*describe_edges(view), *view.proof.explanation)]
    shown = list(view.calls)[-MAX_TIMELINE_OPS:]
    if not shown:
        return []

    rows = _build_rows(view, shown)
    client_width = max(len(row.client) for row in rows)
    description_width = max(len(row.description) for row in rows)
    bar_width = max(len(row.bar) for row in rows)
    table = [
        f"{row.letter}  {row.client:<{client_width}}  {row.description:<{description_width}}  "
        f"{row.bar:<{bar_width}}  {row.remark}"
        for row in rows
    ]

    footer = [*describe_edges(view), *map(_to_ascii, view.proof.explanation)]
    return [_format_heading(view, len(shown)), *(line.rstrip() for line in table), *footer]


def _format_heading(view: ProofView, count: int) -> str:
    """Format the line above an ASCII timeline that shows `count` of a proof's operations."""
    subject = "one operation" if count == 1 else f"{count} operations"
    if count < view.op_count:
        subject = f"the last {count} of {view.op_count:,} operations"
    if view.proof.verified:
        qualifier = "" if view.proof.notes else " (checked in isolation)"  # Notes explain it.
        return f"{subject} that cannot be put in any valid order{view.start_clause}{qualifier}:"
    return f"{subject} involved in the anomaly:"


def _build_rows(view: ProofView, op_indices: list[int]) -> list[AsciiTimelineRow]:
    """Build a row of the text timeline for each of the history indices `op_indices`."""
    calls = view.calls
    ends = {i: get_return_time(calls[i]) for i in op_indices}
    events = sorted(
        [(calls[i].invoke.time, 0, i) for i in op_indices]
        + [(end, 1, i) for i, end in ends.items() if end is not None]
    )
    step = max(1, min(_COLUMNS_PER_EVENT, _MAX_BAR_COLUMNS // max(len(events), 1)))
    column = {(i, is_end): position * step for position, (_, is_end, i) in enumerate(events)}
    last_column = len(events) * step
    has_multiple_keys = len({value_key(calls[i].invoke.key) for i in op_indices}) > 1
    rows = []
    for i in op_indices:
        start = column[i, 0]
        end = column.get((i, 1), last_column)
        fill = "=" if i == view.proof.culprit else "-"
        tip = "|" if ends[i] is not None else ">"
        bar = " " * start + "|" + fill * max(end - start - 1, 1) + tip
        key = calls[i].invoke.key
        key_prefix = (
            f"key {format_unquoted(key)}: " if has_multiple_keys and key is not UNSET else ""
        )
        letter = f"{view.items[i].name:>2}"
        text = format_call_label(calls[i])
        if view.is_about_transactions:
            letter = ""
            text = f"{view.items[i].name}: {format_transaction(view.proof, calls[i])}"
        operation = _to_ascii(key_prefix + text)
        remark = _format_remark(view, i)
        rows.append(
            AsciiTimelineRow(letter, _to_ascii(format_route(calls[i])), operation, bar, remark)
        )
    return rows


def _format_remark(view: ProofView, index: int) -> str:
    """Format an operation's interval and its role in the proof."""
    remarks = [format_call_interval(view.calls[index])] if view.is_timed else []
    if index == view.proof.culprit:
        remarks.append(view.label or "cannot be linearized")
    elif index in view.proof.optional_ops:
        remarks.append(view.optional_note)
    return "; ".join(filter(None, remarks))


def describe_edges(view: ProofView) -> list[str]:
    """Return a line for each step of a proof, which names its operations and describes events."""
    if view.is_about_transactions:
        numbered = (f"({number}) {text}" for number, text in enumerate(view.sentences, 1))
        return [_to_ascii(view.conclusion), *numbered]
    lines = []
    for edge in view.cycle:
        source, target = (view.items[end.op] for end in (edge.source, edge.target))
        kind = get_edge_kind(edge.kind)
        order = f"{source.name or source.text} before {target.name or target.text}"
        lines.append(_to_ascii(f"{order} ({kind.term}): {edge.reason or kind.words}"))
    return lines


def _to_ascii(text: str) -> str:
    """Replace symbols such as arrows with ASCII, and make the text one printable line."""
    for symbol, replacement in _ASCII_REPLACEMENTS:
        text = text.replace(symbol, replacement)
    return sanitize_line(text)


def format_anomalies(history: History, result: CheckResult) -> list[str]:
    """Format the first few anomalies as text timelines of their conflicting operations."""
    text_lines: list[str] = []
    for index, anomaly in enumerate(result.anomalies[:MAX_ANOMALIES_SHOWN]):
        if index:
            text_lines += ["", sanitize_line(anomaly.message)]
        text_lines += format_timeline(ProofView(anomaly, history))
    return text_lines
