"""Render the report of one run: its plots, its failure report and its page."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.history.history import History
from weaklink.harness.report.anomaly_files import locate_graphs, write_anomaly_plots
from weaklink.harness.report.extensions import ReportAdditions, get_report_extension
from weaklink.harness.report.fault_bands import list_background_bands
from weaklink.harness.report.page.run_page import write_run_page
from weaklink.harness.report.text.failure_report import MARKDOWN_FILE, write_failure_report
from weaklink.harness.report.text.warnings import RenderErrorLog
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.outcomes import omit_early_end
from weaklink.harness.results.run_directory import REPORT_FILE
from weaklink.nemesis.recorded.intervals import FaultInterval

_Plotter = Callable[[Path, History, Sequence[FaultInterval]], None]


def write_report_files(run: CheckedRun, plot_command: str) -> list[RunNote]:
    """Write each file of a run's report, even if an earlier one fails; see `write_report`."""
    errors = RenderErrorLog()
    if run.episode_table.has_other_runs:
        run = replace(run, outcomes=omit_early_end(run.outcomes))

    # 1. Plot each anomaly in front of the faults that were active.
    faults: Sequence[FaultInterval] = ()
    with errors.rendering("the faults"):
        faults = list_background_bands(run.history)
    plots = []
    with errors.rendering("the anomalies"):
        plots = write_anomaly_plots(
            run.directory, run.history, run.ranked_results, faults, errors, run.own_findings
        )
        run = replace(run, episode_table=locate_graphs(run))

    # 2. Collect the sections that only this kind of plan has.
    additions = ReportAdditions()
    with errors.rendering("a section of the report"):
        get_report_extension(run.plan).extend_report(run, additions, errors)

    # 3. Explain the failure, if there is one, before the slow plots can use up the time limit.
    failure = None
    with errors.rendering(MARKDOWN_FILE):
        failure = write_failure_report(run, additions)

    # 4. Plot the whole run.
    if not plot_command:
        plots += _plot_whole_run(run, faults, errors)

    # 5. Write the page, which links to all of this and says what is missing.
    with errors.rendering(REPORT_FILE):
        write_run_page(
            run,
            additions,
            failure=failure,
            plots=plots,
            plot_command=plot_command,
            render_errors=errors.messages,
        )
    return [RunNote(NoteCode.REPORT_FAILED, message) for message in errors.messages]


def _plot_whole_run(
    run: CheckedRun, faults: Sequence[FaultInterval], errors: RenderErrorLog
) -> list[tuple[str, Path]]:
    """Plot the timeline, the latencies and the rates, and return the name and path of each plot."""
    from weaklink.harness.report.plots import latency, rate, timeline

    plot_timeline = partial(
        timeline.plot_timeline, anomalies=run.anomalies, concurrency=run.plan.concurrency
    )
    plotters: dict[str, _Plotter] = {
        "timeline": plot_timeline,
        "latency": latency.plot_latency,
        "rate": rate.plot_rate,
    }
    plots = []
    for name, plot in plotters.items():
        path = run.directory / f"{name}.svg"
        with errors.rendering(path.name):
            plot(path, run.history, faults)
            plots.append((name, path))
    return plots
