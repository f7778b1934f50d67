"""What a person looks at after a run: report.html, its pictures, and the page of all runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.store.run_directory import find_first_plot

if TYPE_CHECKING:
    from weaklink.harness.analysis.fault_intervals import FaultInterval
    from weaklink.harness.contracts.checker import CheckResult
    from weaklink.harness.contracts.workload import SystemInfo
    from weaklink.harness.history.history import History
    from weaklink.harness.plan.schema import Plan
    from weaklink.harness.store.run_result import CheckOutcome


def write_report(
    run_dir: Path,
    plan: Plan,
    history: History,
    results: Mapping[str, CheckResult],
    *,
    system: SystemInfo,
    outcomes: Mapping[str, CheckOutcome],
    duration_s: float,
    command: str,
    warning: str = "",
    run_notes: Sequence[RunNote] = (),
    error: ErrorInfo | None = None,
) -> list[RunNote]:
    """Write report.html, timeline.svg, latency.svg, rate.svg and, for what is invalid,
    anomalies/<key or number>.svg and .html (a page to step through) into the run's folder; the
    first error's picture also as .png, with messages.svg where the run kept its messages. A run
    that did not come out as expected, or that ended in an `error`, also gets its brief.

    `duration_s` is in seconds; `command` runs it again; `warning` is said below the verdict, and
    `run_notes`, what else is to be known of the run, at the end. Returns a note for each picture that
    could not be drawn: that never raises, and never changes a verdict.
    """
    from weaklink.harness.report import failure_report
    from weaklink.harness.report.html import anomaly_index, run_page
    from weaklink.harness.report.plots import latency, panels, rate, timeline
    from weaklink.harness.report.warnings import RenderErrorLog
    from weaklink.harness.store.run_result import primary_failures

    results = {
        name: results[name] for name in (*primary_failures(outcomes), *results) if name in results
    }
    render_errors = RenderErrorLog()
    faults: list[FaultInterval] = []
    render_errors.try_render(
        "the faults", lambda: faults.extend(panels.list_background_bands(history))
    )
    anomalies = [anomaly for result in results.values() for anomaly in result.anomalies]
    rendered_anomalies: list[run_page.RenderedAnomaly] = []
    render_anomalies = partial(
        anomaly_index.write_anomalies, run_dir, history, results, faults, render_errors
    )
    render_errors.try_render("the anomalies", lambda: rendered_anomalies.extend(render_anomalies()))
    write_failure = partial(
        failure_report.write_failure_report,
        run_dir,
        plan,
        history,
        results,
        outcomes,
        command=command,
    )
    render_errors.try_render(
        failure_report.MARKDOWN_FILE,
        partial(
            write_failure,
            system=system,
            plot_path=find_first_plot(run_dir),
            notes=run_notes,
            warning=warning,
            error=error,
        ),
    )
    threads = plan.concurrency
    plotters: dict[str, Callable[[Path], None]] = {
        "timeline": lambda svg_path: timeline.plot_timeline(
            svg_path, history, faults, anomalies, concurrency=threads
        ),
        "latency": lambda svg_path: latency.plot_latency(svg_path, history, faults),
        "rate": lambda svg_path: rate.plot_rate(svg_path, history, faults),
    }
    plot_files = []
    for name, plot in plotters.items():
        path = run_dir / f"{name}.svg"
        if render_errors.try_render(path.name, partial(plot, path)):
            plot_files.append((name, path))
    write_page = partial(
        run_page.write_run_page,
        run_dir,
        plan,
        history,
        system=system,
        outcomes=outcomes,
        anomalies=rendered_anomalies,
        plots=plot_files,
        facts=(
            ("seed", str(plan.seed)),
            ("driver", system.driver),
            ("took", f"{duration_s:.1f} s"),
        ),
        command=command,
        warning=warning,
        notes=[*map(str, filter(None, [error, *run_notes])), *render_errors.messages],
    )
    render_errors.try_render("report.html", write_page)
    return [RunNote(NoteCode.REPORT_FAILED, line) for line in render_errors.messages]


def write_results_index(results_dir: Path, executable: str = "weaklink") -> Path:
    """Write results/index.html and runs.html; returns the path of the first. The commands on it
    begin with `executable`."""
    from weaklink.harness.report.html import index_page

    return index_page.write_index_pages(results_dir, executable)
