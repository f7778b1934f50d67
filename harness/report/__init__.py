"""Reports of runs: report.html, plots, failure reports and the index of all runs.

`run_report` writes the files of one run. `text`, `page` and `plots` each serve one kind of reader,
and `matrix` compares runs. All show an anomaly through the `ProofView` in `proof_view`.

Every run imports this package, so its functions import the renderers only when they are called.

A crash, an outage or a difference between replicas has no proof, and is drawn from an `Incident`
(`incidents`). A run's plots are drawn on a `Sketch`, which is saved as SVG or PNG. All reports take
a node's role and condition from nemesis/recorded/node_periods.py.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from weaklink.checker.proof.anomaly import Anomaly
    from weaklink.harness.base.run_notes import RunNote
    from weaklink.harness.history.history import History
    from weaklink.harness.results.checked_run import CheckedRun
    from weaklink.harness.results.episode_table import EpisodeTable
    from weaklink.harness.results.job_status import JobStatus


def write_report(run: CheckedRun, *, plot_command: str = "") -> list[RunNote]:
    """Write a run's page and plots into its directory.

    The files are report.html, timeline.svg, latency.svg and rate.svg. Each anomaly gets a plot in
    anomalies/, and the first also gets a PNG. A run with an unexpected verdict or an error gets a
    failure report.

    Args:
        run: The run.
        plot_command: If given, the timeline, latency and rate plots are not rendered, and the page
            says that this command renders them.

    Returns:
        A note for each file that could not be rendered. Such failures never raise, and never change
            a verdict.
    """
    from weaklink.harness.report import run_report

    return run_report.write_report_files(run, plot_command)


def locate_graphs(run: CheckedRun) -> EpisodeTable:
    """Return a run's table of episodes, with the graph that its report has of each finding."""
    from weaklink.harness.report import anomaly_files

    return anomaly_files.locate_graphs(run)


def write_harm_plot(run_dir: Path, history: History, check: str, anomaly: Anomaly) -> None:
    """Plot the anomaly that a client saw when a run was continued past a violated rule."""
    from weaklink.harness.report import anomaly_files, rule_plots

    rule_plots.plot_harm(run_dir / anomaly_files.ANOMALIES_DIR, history, check, anomaly)


def write_results_index(
    results_dir: Path, executable: str = "weaklink", job: JobStatus | None = None
) -> Path:
    """Write index.html into `results_dir`, and return its path.

    The commands that the page shows start with `executable`. If `job` is incomplete, the index
    says so.
    """
    from weaklink.harness.report.page import index_page

    return index_page.write_index_page(results_dir, executable, job)
