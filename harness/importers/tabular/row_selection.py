"""Select the rows of a table that are operations."""

from __future__ import annotations

from collections import Counter
from itertools import compress

from weaklink.harness.base.text import join_truncated
from weaklink.harness.importers.tabular.mapped_table import MappedTable


def select_rows(table: MappedTable) -> None:
    """Keep only the rows that are operations, and add a note that counts the others."""
    data = table.data
    groups = table.mapping.pattern_groups
    filtered = [data.columns[name] for name in (*groups["only"], *groups["skip"])]
    if not filtered:
        return
    is_accepted = table.map_distinct(
        lambda row: table.mapping.accepts_row(data.get_cells(row)), filtered
    )
    rows = list(compress(data.rows, is_accepted))
    if not rows:
        raise table.table_error("no operations remain after filtering")
    dropped_counts = Counter(
        str(table.get_cell(row, "f")) for row in sorted(set(data.rows).difference(rows))
    )
    if dropped_counts:
        counts = (f"{name} ({count:,})" for name, count in dropped_counts.most_common())
        table.notes.append(f"ignored: {join_truncated(counts, 20)}")
    table.data = data.select(rows)
