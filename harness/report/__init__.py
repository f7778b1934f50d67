"""Reports of runs: report.html, plots, failure reports and the index of all runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from weaklink.apps.plan_sections import ApplicationSection
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.run_notes import NoteCode, RunNote

if TYPE_CHECKING:
    from weaklink.apps.services.report.sequence_format import ItemSequence
    from weaklink.harness.analysis.fault_intervals import FaultInterval
    from weaklink.harness.contracts.checker import Anomaly, CheckResult
    from weaklink.harness.contracts.server_settings import DatabaseSettings
    from weaklink.harness.contracts.workload import SystemInfo
    from weaklink.harness.history.history import History
    from weaklink.harness.plan.schema import Plan
    from weaklink.harness.store.job_status import JobStatus
    from weaklink.harness.store.replay_result import ReplayResult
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
    replay: ReplayResult | None = None,
    changed_settings: Sequence[DatabaseSettings] = (),
    plot_command: str = "",
) -> list[RunNote]:
    """Write a run's HTML report and plots into `run_dir`.

    The files are report.html, timeline.svg, latency.svg and rate.svg. Each anomaly gets a plot in
    anomalies/. The first also gets a PNG. A run
    with an unexpected verdict or an error gets a failure report, and sequence.svg if that report
    follows an order or job.

    Args:
        run_dir: The run directory.
        plan: The plan that was run.
        history: The recorded history.
        results: Each checker's result, by name.
        system: A description of the system under test.
        outcomes: Each verdict, compared with the plan's expectation.
        duration_s: The run's wall-clock duration in seconds.
        command: The command that reproduces the run.
        warning: Text to show below the verdict.
        run_notes: Notes to show with the checks.
        error: The error that ended the run, if any.
        replay: Whether the failure reproduced, if the run was replayed.
        changed_settings: How each built-in database differed from a stock server.
        plot_command: If given, the timeline, latency and rate plots are not rendered, and the page
            says that this command renders them.

    Returns:
        A note for each file that could not be rendered. Such failures never raise, and never change
            a verdict.
    """
    from weaklink.harness.report import anomaly_files, failure_report
    from weaklink.harness.report.html import run_page
    from weaklink.harness.report.plots import panels
    from weaklink.harness.report.warnings import RenderErrorLog
    from weaklink.harness.store.run_directory import SEQUENCE_PLOT_FILE, find_first_plot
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
    plot_files: list[tuple[str, Path]] = []
    render_anomalies = partial(
        anomaly_files.write_anomaly_plots, run_dir, history, results, faults, render_errors
    )
    render_errors.try_render("the anomalies", lambda: plot_files.extend(render_anomalies()))
    sequences: list[ItemSequence] = []
    render_errors.try_render(
        SEQUENCE_PLOT_FILE,
        lambda: _write_sequence(run_dir, plan, history, results, outcomes, sequences.append),
    )
    write_failure = partial(
        failure_report.write_failure_report,
        run_dir,
        plan,
        history,
        results,
        outcomes,
        command=command,
        system=system,
        plot_path=find_first_plot(run_dir),
        sequence=next(iter(sequences), None),
        notes=run_notes,
        warning=warning,
        error=error,
        replay=replay,
    )
    failures: list[failure_report.FailureReport | None] = []
    render_errors.try_render(failure_report.MARKDOWN_FILE, lambda: failures.append(write_failure()))
    plotters = {} if plot_command else _list_plotters(history, faults, anomalies, plan.concurrency)
    for name, plot in plotters.items():
        path = run_dir / f"{name}.svg"
        if render_errors.try_render(path.name, partial(plot, path)):
            plot_files.append((name, path))
    write_page = partial(
        run_page.write_run_page,
        run_dir,
        plan,
        history,
        results,
        system=system,
        outcomes=outcomes,
        failure=next(iter(failures), None),
        plots=plot_files,
        plot_command=plot_command,
        changed_settings=changed_settings,
        duration_s=duration_s,
        command=command,
        warning=warning,
        notes=[*map(str, filter(None, [error, *run_notes])), *render_errors.messages],
    )
    render_errors.try_render("report.html", write_page)
    return [RunNote(NoteCode.REPORT_FAILED, line) for line in render_errors.messages]


def _write_sequence(
    run_dir: Path,
    plan: Plan,
    history: History,
    results: Mapping[str, CheckResult],
    outcomes: Mapping[str, CheckOutcome],
    on_found: Callable[[ItemSequence], None],
) -> None:
    """Plot the item that the main failure affected. `on_found` gets it even if plotting fails."""
    from weaklink.harness.store.run_directory import SEQUENCE_PLOT_FILE
    from weaklink.harness.store.run_result import primary_failures

    path = run_dir / SEQUENCE_PLOT_FILE
    check = next(iter(primary_failures(outcomes)), "")
    for stale in (path, path.with_suffix(".png")):
        stale.unlink(missing_ok=True)
    if check not in results:
        return
    has_item = "offending_values" in results[check].data
    has_step_fault = any(fault.name == "step" for fault in plan.nemesis)
    if not (has_item or has_step_fault):
        return
    from weaklink.apps.services.report.item_sequence import follow_affected_item, follow_step_fault
    from weaklink.apps.services.report.sequence_plot import plot_item_sequence
    from weaklink.harness.store.node_logs import read_all_logs

    entries = [
        entry
        for entry in plan.get_section(ApplicationSection).properties
        if entry.get("name") == check
    ]
    result = results[check]
    sequence = None
    if has_item:
        sequence = follow_affected_item(result, history, read_all_logs(run_dir), entries)
    sequence = sequence or follow_step_fault(result, history)
    if sequence:
        on_found(sequence)
        plot_item_sequence(path, sequence)


def _list_plotters(
    history: History, faults: Sequence[FaultInterval], anomalies: Sequence[Anomaly], threads: int
) -> dict[str, Callable[[Path], None]]:
    """Return the plots of a whole run by name, each as a function that writes an SVG file."""
    from weaklink.harness.report.plots import latency, rate, timeline

    return {
        "timeline": lambda svg_path: timeline.plot_timeline(
            svg_path, history, faults, anomalies, concurrency=threads
        ),
        "latency": lambda svg_path: latency.plot_latency(svg_path, history, faults),
        "rate": lambda svg_path: rate.plot_rate(svg_path, history, faults),
    }


def write_results_index(
    results_dir: Path, executable: str = "weaklink", job: JobStatus | None = None
) -> Path:
    """Write index.html into `results_dir`, and return its path.

    The commands that the page shows start with `executable`. If `job` is incomplete, the index
    says so.
    """
    from weaklink.harness.report.html import index_page

    return index_page.write_index_page(results_dir, executable, job)
