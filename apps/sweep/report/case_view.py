"""Select what pages and failure reports show of one case of a sweep."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from weaklink.apps.plan_sections import get_session
from weaklink.apps.sweep.effects.records import (
    Deviation,
    Difference,
    RowChange,
    TableChange,
    TableKey,
    describe_count,
)
from weaklink.apps.sweep.report.request_diagram import RequestDiagram, build_diagram
from weaklink.apps.sweep.session_spec import (
    CaseKind,
    CaseRecord,
    RequestObservation,
    find_case_record,
    find_scenario_records,
)
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.text import join_truncated, truncate_end
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan

MAX_ROWS = 5
MAX_COLUMNS = 10
MAX_VALUE_CHARS = 48
_TITLES = {
    CaseKind.SINGLE: "With the fault",
    CaseKind.DOUBLE_SUBMIT: "Two requests at once",
    CaseKind.BACKLOG: "All requests during the fault",
}


class TableComparison(NamedTuple):
    """The changes to one table without and with a fault. Each side has a count, and then rows."""

    key: TableKey
    deviations: Sequence[Deviation]
    normal: Sequence[str]
    actual: Sequence[str]


class ExecutionView(NamedTuple):
    """The faulted request, its retry or a failed probe, next to the normal request if known."""

    title: str
    observed: RequestObservation
    normal: RequestObservation | None
    diagram: RequestDiagram
    tables: Sequence[TableComparison]
    other_replies: str = ""


def build_case_view(
    case: CaseRecord,
    normal: RequestObservation | None = None,
    differences: Sequence[Difference] = (),
) -> list[ExecutionView]:
    """Return the executions of a case. The tables in `differences` come first in each."""
    views = []
    for title, observed, is_probe in _list_executions(case):
        reference = normal if normal and normal.request == observed.request else None
        deviations = [
            deviation
            for difference in differences
            if difference.is_in_probe == is_probe
            for deviation in difference.deviations
        ]
        tables = _compare_tables(reference, observed, deviations)
        diagram = build_diagram(reference, observed)
        views.append(
            ExecutionView(
                title, observed, reference, diagram, tables, _describe_other_replies(case)
            )
        )
    return views


def _list_executions(case: CaseRecord) -> Iterator[tuple[str, RequestObservation, bool]]:
    if case.faulted:
        yield _TITLES[case.kind], case.faulted, False
    if case.retry:
        yield "The retry, with the effects of both attempts", case.retry, False
    for probe in case.failed_probes:
        yield f"A later {probe.request.label}, without a fault", probe, True


def _describe_other_replies(case: CaseRecord) -> str:
    """Return a sentence about the rest of a double submit or a backlog, or ""."""
    if len(case.other_replies) == 1:
        reply = case.other_replies[0]
        return f"The other request got {reply}. {reply.excerpt}".rstrip()
    counts = Counter(str(reply) for reply in case.other_replies)
    listed = ", ".join(f"{count} got {reply}" for reply, count in counts.items())
    return f"Of the other requests, {listed}." if listed else ""


def _compare_tables(
    normal: RequestObservation | None, observed: RequestObservation, deviations: Sequence[Deviation]
) -> list[TableComparison]:
    before = {change.key: change for change in normal.effects} if normal else {}
    after = {change.key: change for change in observed.effects}
    tables = []
    for key in dict.fromkeys([*(deviation.key for deviation in deviations), *before, *after]):
        old = before.get(key, TableChange(key, 0))
        new = after.get(key, TableChange(key, 0))
        # A row count may deviate only before the retry, or only after it.
        own = [
            deviation
            for deviation in deviations
            if deviation.key == key and (deviation.column or deviation.actual == str(new.count))
        ]
        columns = [deviation.column for deviation in own]
        sides = _describe_change(old, columns), _describe_change(new, columns)
        tables.append(TableComparison(key, own, *sides))
    return tables


def _describe_change(change: TableChange, first_columns: Sequence[str] = ()) -> list[str]:
    rows = [_describe_row(row, first_columns) for row in change.rows[:MAX_ROWS]]
    if 0 < len(rows) < change.count:
        rows.append(f"and {change.count - len(rows)} more")
    return [describe_count(change.key, change.count), *rows]


def _describe_row(row: RowChange, first_columns: Sequence[str]) -> str:
    cells = []
    for column in sorted(row.values, key=lambda column: column not in first_columns):
        values = (version[column] for version in (row.before, row.values) if column in version)
        texts = (
            truncate_end(json.dumps(value, ensure_ascii=False), MAX_VALUE_CHARS) for value in values
        )
        cells.append(f"{column}: {' → '.join(texts)}")
    text = join_truncated(cells, MAX_COLUMNS)
    return f"[{row.key}] {text}" if row.before and row.key else text


def format_watch(duration: Nanos) -> str:
    """Say for how long effects were watched."""
    return f"watched for {round(duration / SECOND, 1 if duration < 10 * SECOND else 0):g} s"


def find_only_case(plan: Plan, history: History) -> CaseRecord | None:
    """Return the case of a run that a sweep has planned, or None for any other run."""
    if not ((session := get_session(plan)) and session.request):
        return None
    return find_case_record(find_scenario_records(history.ops))


def describe_case(case: CaseRecord) -> str:
    """Return the steps and effects of a case as plain text."""
    lines = [f"Fault: {case.description}"]
    for title, observed, _ in _list_executions(case):
        lines += ["", f"{title}:", *_describe_steps(observed)]
        lines.append(f"  The client got {observed.reply}. {observed.reply.excerpt}".rstrip())
        if case.other_replies:
            lines.append(f"  {_describe_other_replies(case)}")
        heading = f"  Effects, {format_watch(observed.watched)}:"
        lines.append(heading if observed.effects else f"{heading} none")
        for count, *rows in map(_describe_change, observed.effects):
            lines += [f"    {count}", *(f"      {row}" for row in rows)]
    return "\n".join(lines)


def _describe_steps(observed: RequestObservation) -> Iterator[str]:
    for rows, summary in build_diagram(None, observed).sections:
        if summary:
            yield f"  ({summary})"
            continue
        for arrow in filter(None, (row.actual for row in rows)):
            fault = f"  <-- FAULT: {arrow.fault}" if arrow.fault else ""
            yield f"  {' -> '.join(arrow.ends)}: {arrow.label}{fault}"
