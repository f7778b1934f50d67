"""Write the CSV file, the plot and the page of a matrix."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

from markupsafe import Markup
from msgspec.structs import asdict

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.exit_codes import STATUS_LABELS
from weaklink.harness.plan.matrix_options import ALL_OPERATIONS
from weaklink.harness.report.matrix.figures import get_longest_outage
from weaklink.harness.report.matrix.table import MatrixTable
from weaklink.harness.report.plots.matrix import plot_matrix
from weaklink.harness.report.template_environment import create_jinja_env, read_stylesheet
from weaklink.harness.results.atomic_files import write_atomic
from weaklink.harness.results.matrix_record import (
    CSV_FILE,
    PAGE_FILE,
    PLOT_FILE,
    MatrixRecord,
    MatrixRun,
)

MAX_LISTED_RUNS = 10  # For each cell. The CSV file has all of them.
_SIGNED_NUMBER = re.compile(r"[+-]\d+(\.\d+)?")


def write_matrix_report(directory: Path, record: MatrixRecord) -> None:
    """Write the files that present a record into the matrix's directory."""
    table = MatrixTable(record)
    write_atomic(directory / CSV_FILE, format_matrix_csv(record))
    plot_matrix(table, directory / PLOT_FILE)
    template = create_jinja_env().get_template("matrix.html.j2")
    html = template.render(
        style=Markup(read_stylesheet()),
        table=table,
        record=record,
        status_labels=STATUS_LABELS,
        link_to=partial(_format_run_link, directory.parent.parent),
        max_listed_runs=MAX_LISTED_RUNS,
        plot_file=PLOT_FILE,
        csv_file=CSV_FILE,
    )
    write_atomic(directory / PAGE_FILE, html)


def _format_run_link(results_dir: Path, run: MatrixRun | None) -> str:
    """Return the address of a run's page, or else of its directory, or "" if it was not saved."""
    if run is None or not run.directory:
        return ""
    page = "report.html" if (results_dir / run.directory / "report.html").is_file() else ""
    return quote(f"../../{run.directory}/{page}")


def format_matrix_csv(record: MatrixRecord) -> str:
    """Return a line for each run, phase and operation, and one for a run without figures."""
    rows = []
    for run in record.runs:
        outage = run.longest_outage_ns
        outcome = {
            "seed": run.seed,
            "driver": run.driver,
            "verdict": STATUS_LABELS[run.exit_code],
            "invalid_checks": " ".join(run.invalid_checks),
            "role_changes": run.role_changes,
            "longest_outage_ms": None if outage is None else outage / MS,
            "startup_s": run.performance.startup_ns / SECOND,
            "startup_unserved": run.performance.startup_unserved,
        }
        measurements = list(_list_figures(run)) or [{}]
        rows += [(run, outcome | figures) for figures in measurements]

    names = list(dict.fromkeys(name for _, values in rows for name in values))
    dimensions = [f"matrix.{name}" if name in names else name for name in record.dimensions]
    output = io.StringIO()
    writer = csv.writer(output, lineterminator="\n")
    writer.writerow(map(_escape_formula, [*dimensions, *names, "directory", "reproduce"]))
    for run, values in rows:
        cells = [*run.cell, *map(values.get, names), run.directory, run.reproduce]
        writer.writerow(map(_escape_formula, cells))
    return output.getvalue()


def _escape_formula(cell: object) -> object:
    """Put an apostrophe before text that a spreadsheet would evaluate. Numbers are kept."""
    if not isinstance(cell, str) or _SIGNED_NUMBER.fullmatch(cell):
        return cell
    if cell.lstrip().startswith(("=", "+", "-", "@")):
        return f"'{cell}"
    return cell


def _list_figures(run: MatrixRun) -> Iterator[dict[str, Any]]:
    for phase_name, phase in run.performance.phases.items():
        for operation, figures in [(ALL_OPERATIONS, phase.total), *phase.operations.items()]:
            row: dict[str, Any] = {
                "phase": phase_name,
                "duration_s": phase.duration_ns / SECOND,
                "operation": operation,
            }
            for name, value in asdict(figures).items():
                if name.endswith("_ns"):
                    row[f"{name.removesuffix('_ns')}_ms"] = None if value is None else value / MS
                else:
                    row[name] = value
            if operation != ALL_OPERATIONS:
                outage = get_longest_outage(run, operation)
                row["operation_outage_ms"] = None if outage is None else outage / MS
            row["throughput_basis"] = run.performance.basis
            row["has_precise_throughput"] = phase.has_precise_throughput
            if operation == ALL_OPERATIONS:
                row["requested_rate"] = run.performance.requested_rate
                if phase.messages:
                    row["messages_per_op"] = phase.messages.per_operation
                    row["busiest_node"] = phase.messages.busiest_node
                    row["busiest_node_messages_per_op"] = phase.messages.busiest_per_operation
                if phase.utilization:
                    row["most_utilized_node"] = phase.utilization.node
                    row["utilization"] = phase.utilization.share
                    row["most_utilized_activity"] = phase.utilization.activity
                if phase.asked_tail is not None:
                    row["asked_tail"] = phase.asked_tail
            yield row
