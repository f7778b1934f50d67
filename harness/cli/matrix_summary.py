"""Print the result of a matrix: its table, the cells that did not pass, and its files."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.base.exit_codes import EXIT_OK, STATUS_LABELS
from weaklink.harness.base.log import is_quiet
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.cli.layout import (
    STATUS_COLORS,
    format_block,
    format_fields,
    format_status_line,
)
from weaklink.harness.cli.terminal import echo
from weaklink.harness.publishing.matrices import MatrixResult
from weaklink.harness.report.matrix.table import MatrixTable
from weaklink.harness.results.matrix_record import CSV_FILE, PAGE_FILE, PLOT_FILE, MatrixRun


def format_matrix_summary(matrix: MatrixResult) -> str:
    """Format a matrix's summary, with one run for each distinct reason not to pass."""
    table = MatrixTable(matrix.record)
    lines = table.format_lines()
    runs_by_summary: dict[str, list[MatrixRun]] = {}
    for row in table.rows:
        if row.worst_run and row.worst_run.exit_code != EXIT_OK:
            runs_by_summary.setdefault(row.worst_run.summary, []).append(row.worst_run)
    for run, *others in runs_by_summary.values():
        cells = table.describe_cell(run.cell)
        if others:
            cells += f", and {pluralize(len(others), 'other combination')}"
        heading = f"{cells}: {run.summary}"
        lines += ["", f"{STATUS_LABELS[run.exit_code]}  {sanitize_line(heading)}"]
        fields = {"Remedy": sanitize_line(run.remedy)}
        if matrix.directory and run.directory:
            results_dir = matrix.directory.parent.parent
            fields["Report"] = _format_path(results_dir / run.directory / "report.html")
        fields["Reproduce"] = run.reproduce
        lines += [f"  {line}" for line in format_fields(fields)]
    if matrix.directory:
        files = {"Report": PAGE_FILE, "Plot": PLOT_FILE, "CSV": CSV_FILE}
        fields = {label: _format_path(matrix.directory / name) for label, name in files.items()}
        lines += ["", *format_fields(fields)]
    status = format_status_line(table.exit_code, matrix.record.plan, [table.describe_size()])
    return format_block(status, lines)


def print_matrix_summary(matrix: MatrixResult) -> None:
    """Print a matrix's summary and a blank line, unless its runs passed and -q was given."""
    if not is_quiet() or any(run.exit_code != EXIT_OK for run in matrix.record.runs):
        echo(format_matrix_summary(matrix) + "\n", color=STATUS_COLORS[matrix.exit_code])


def _format_path(path: Path) -> str:
    return str(path) if path.is_file() else ""
