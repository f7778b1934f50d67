"""Select the rows of a table that are operations, and merge nested spans."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from decimal import Decimal
from itertools import compress

from weaklink.harness.history.formats.column_mapping import NANOS_PER_UNIT
from weaklink.harness.history.formats.span_nesting import SpanOperation, merge_nested_spans
from weaklink.harness.history.formats.tabular.mapped_table import MappedTable
from weaklink.harness.history.formats.tabular.op_kinds import VALUELESS_OPS
from weaklink.harness.history.formats.tabular.table import HistoryTable
from weaklink.harness.history.formats.tabular.times import read_time_column
from weaklink.harness.history.formats.tabular.value_readers import create_value_readers
from weaklink.harness.history.formats.tabular.value_syntax import ValueSyntax, infer_table_dialect
from weaklink.harness.history.formatting import join_truncated
from weaklink.harness.history.op import OK


def select_rows(table: MappedTable) -> None:
    """Keep only the rows that are operations, and add a note that counts the others."""
    data = table.data
    groups = table.mapping.pattern_groups
    filtered = [data.columns[name] for name in (*groups["only"], *groups["skip"])]
    if not filtered and not data.is_spans:
        return
    is_accepted = table.map_distinct(
        lambda row: table.mapping.accepts_row(data.get_cells(row)), filtered
    )
    rows = list(compress(data.rows, is_accepted))
    if data.is_spans:
        rows = _select_operation_spans(table, rows)
    if not rows:
        raise table.table_error("no operations remain after filtering")
    dropped_counts = Counter(
        str(table.get_named_cell(row, "span.name") or table.get_cell(row, "f"))
        for row in sorted(set(data.rows).difference(rows))
    )
    if dropped_counts:
        counts = (f"{name} ({count:,})" for name, count in dropped_counts.most_common())
        table.notes.append(f"ignored: {join_truncated(counts, 20)}")
    is_nestable = data.is_spans and "start" in table.field_columns
    table.data = _merge_nested_spans(table, rows) if is_nestable else data.select(rows)


def _select_operation_spans(table: MappedTable, spans: Sequence[int]) -> list[int]:
    """Return the OpenTelemetry spans that represent operations on the system under test.

    Spans are selected by operation name. A name is selected if any span with that name has a
    key or a value, or if the user listed the name in `--columns`. The `GET` span of an HTTP
    library is not treated as a `get` operation.

    Raises:
        HistoryError: If a span has a value but no operation name.
    """
    named = [(str(table.get_cell(span, "f")), span) for span in spans if table.has_cell(span, "f")]
    for span in spans:
        if not table.has_cell(span, "f") and (
            table.has_cell(span, "value") or table.has_cell(span, "output")
        ):
            raise table.row_error(
                span,
                f"the span has a value, but no {table.field_columns['f']}. If it is not an "
                f"operation, use --columns "
                f"skip.span.name={table.get_named_cell(span, 'span.name')}",
            )
    fields = "key", "value", "output"
    op_names = {
        name for name, span in named if any(table.has_cell(span, field) for field in fields)
    }
    op_names |= {name for name, _ in named if table.mapping.translate("f", name)}
    if "key" not in table.field_columns:
        all_names = {name for name, _ in named}
        valueless = {
            name for name in all_names - {"GET", "DELETE"} if name.lower() in VALUELESS_OPS
        }
        op_names |= valueless if op_names else all_names
    return [span for name, span in named if name in op_names]


def _merge_nested_spans(table: MappedTable, spans: Sequence[int]) -> HistoryTable:
    """Return one span for each operation, and add a note that counts the others."""
    unit = NANOS_PER_UNIT[table.mapping.settings.get("unit", "ns")]
    cells = list(map(table.data.get_cells, table.data.rows))
    starts, ends = (read_time_column(table, field, unit, spans) for field in ("start", "end"))
    dialect = infer_table_dialect(table, table.map_rows(table.read_f, "f"))
    read_value, read_output, _ = create_value_readers(table, ValueSyntax(dialect))
    rows = {
        SpanOperation(
            cells[span],
            table.read_f(span),
            table.read_key(span) if table.has_cell(span, "key") else None,
            read_value(span) if table.has_cell(span, "value") else read_output(span),
            start,
            end,
        ): span
        for span, start, end in zip(spans, starts, ends, strict=True)
    }
    outermost = merge_nested_spans(list(rows), cells)
    if count := len(spans) - len(outermost):
        table.notes.append(f"merged nested spans that describe the same operation: {count:,}")

    merged = table.data.select([rows[outer] for outer in outermost])
    failures = merged.columns.setdefault("span.failure", [None] * len(outermost))
    for row, outer in enumerate(outermost):
        if outer.nested and outer.cells["span.status"] == "unset":
            attempts = (rows[inner] for inner in outer.nested)
            if all(table.read_type(attempt) != OK for attempt in attempts):
                failures[row] = "every nested span failed"
        # A message takes effect when it is consumed, which may be after the producer's span.
        ends = [inner.end for inner in outer.nested if inner.cells["span.kind"] == "consumer"]
        if ends and outer.end is not None:
            end = min((end for end in ends if end is not None), default=None)
            if end is None or (end > outer.end and "process" in table.field_columns):
                failures[row] = "consumed after the producer's span ended"
            elif end > outer.end:
                merged.columns[table.field_columns["end"]][row] = str(Decimal(end) / unit)
    return merged
