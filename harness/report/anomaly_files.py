"""Write the plots of a run's failures into its anomalies/ directory, the most telling one first.

Only the first plot also gets a PNG. By that, `find_first_plot` finds it for the terminal, the
failure report and the index.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.safe_paths import sanitize_file_name
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.history import History
from weaklink.harness.recording.recording import load_diagram
from weaklink.harness.report import rule_plots
from weaklink.harness.report.incidents.records import load_run_records
from weaklink.harness.report.incidents.selection import (
    INCIDENT_PLOTS,
    describe_incident,
    has_incident,
)
from weaklink.harness.report.plots import anomaly as picture, replicas
from weaklink.harness.report.plots.incident import plot_incident
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.rule_plots import HARM_PLOT, RULE_PLOT
from weaklink.harness.report.text.verdicts import format_anomaly_title
from weaklink.harness.report.text.warnings import RenderErrorLog
from weaklink.nemesis.recorded.intervals import FaultInterval

ANOMALIES_DIR = "anomalies"
OUTPUT_SUFFIXES = (".svg", ".png", ".html")
MAX_PLOTS = 12
ELEMENTS_PLOT = "replica-elements"

_MISSING_ELEMENT_CODES = (FindingCode.ELEMENT_LOST, FindingCode.ELEMENT_MISSING_ON_NODE)
_RESERVED_STEMS = ("index", ELEMENTS_PLOT, *INCIDENT_PLOTS, RULE_PLOT, HARM_PLOT)


class _PlannedPlot(NamedTuple):
    """A plot that is yet to be drawn. `draw` takes its path, and the keyword `png`."""

    title: str
    stem: str
    draw: Callable[..., None]


def write_anomaly_plots(
    run_dir: Path,
    history: History,
    results: Mapping[str, CheckResult],
    faults: Sequence[FaultInterval],
    render_errors: RenderErrorLog,
) -> list[tuple[str, Path]]:
    """Replace the plots in anomalies/, and return the title and path of each new one.

    The plots follow the order of `results`. An anomaly's file is <key or number>.svg. A crash, an
    outage, or replicas that differ have a plot of the nodes, before the check's anomalies.
    A violated rule of a protocol, which the recording explains, comes before all of them.
    """
    directory = run_dir / ANOMALIES_DIR
    _remove_old_output(directory)
    plots: list[tuple[str, Path]] = []
    planned = [*_plan_rule_plots(run_dir, history, faults)] if "invariants" in results else []
    unexplained = {name: results[name] for name in results if not planned or name != "invariants"}
    others = _plan_plots(run_dir, history, unexplained, faults, render_errors)
    for title, stem, draw in chain(planned, others):
        path = directory / f"{stem}.svg"
        if any(path == written for _, written in plots):  # Two checks found the same loss.
            continue
        directory.mkdir(parents=True, exist_ok=True)
        with render_errors.rendering(f"anomalies/{path.name}"):
            draw(path, png=not plots)
            plots.append((title, path))
    return plots


def _plan_rule_plots(
    run_dir: Path, history: History, faults: Sequence[FaultInterval]
) -> Iterator[_PlannedPlot]:
    """Yield the plot of a violated rule, and that of its harm, which was drawn beforehand."""
    try:
        diagram = load_diagram(run_dir)
    except UserError:  # The run's page says that the file is damaged.
        return
    if diagram:
        draw = partial(rule_plots.plot_rule, diagram=diagram, history=history, faults=faults)
        yield _PlannedPlot(rule_plots.RULE_TITLE, RULE_PLOT, draw)
        if (run_dir / ANOMALIES_DIR / f"{HARM_PLOT}.svg").is_file():
            yield _PlannedPlot(rule_plots.HARM_TITLE, HARM_PLOT, lambda path, png: None)


def _plan_plots(
    run_dir: Path,
    history: History,
    results: Mapping[str, CheckResult],
    faults: Sequence[FaultInterval],
    render_errors: RenderErrorLog,
) -> Iterator[_PlannedPlot]:
    """Yield the plots of each invalid result, in the order in which they are shown."""
    invalid = {
        name: result for name, result in results.items() if result.verdict == Verdict.INVALID
    }
    if not invalid:
        return
    stems: list[str] = []
    for name, result in invalid.items():
        node_plot = None
        with render_errors.rendering("the nodes"):
            node_plot = _plan_elements_plot(result, history, faults)
            node_plot = node_plot or _plan_incident_plot(name, result, run_dir, history, faults)
        if node_plot:
            yield node_plot
        for anomaly in result.anomalies[: MAX_PLOTS - len(stems)]:
            stems.append(_choose_file_stem(anomaly, stems))
            title = format_anomaly_title(name, anomaly)
            view = ProofView(anomaly, history)
            draw = partial(picture.plot_anomaly, view=view, faults=faults, title=title)
            yield _PlannedPlot(title, stems[-1], draw)


def _plan_elements_plot(
    result: CheckResult, history: History, faults: Sequence[FaultInterval]
) -> _PlannedPlot | None:
    """Return the plot of the elements of each replica, if that shows a check's main finding."""
    if result.findings and result.findings[0].code in _MISSING_ELEMENT_CODES and history.is_timed:
        elements = replicas.sort_elements_by_replica(history)
        if any(replica.missing for replica in elements.values()):
            draw = partial(replicas.plot_elements, replicas=elements, faults=faults)
            return _PlannedPlot(replicas.ELEMENTS_TITLE, ELEMENTS_PLOT, draw)
    return None


def _plan_incident_plot(
    check: str,
    result: CheckResult,
    run_dir: Path,
    history: History,
    faults: Sequence[FaultInterval],
) -> _PlannedPlot | None:
    if not has_incident(check, result):
        return None
    records = load_run_records(run_dir, history)
    incident = describe_incident(check, result, records)
    draw = partial(plot_incident, incident=incident, records=records, faults=faults)
    return _PlannedPlot(sanitize_line(incident.title), incident.name, draw)


def _remove_old_output(directory: Path) -> None:
    """Delete the plots and pages of an earlier report from `directory`."""
    for path in sorted(directory.glob("*")):
        if path.suffix in OUTPUT_SUFFIXES and path.stem != HARM_PLOT:
            path.unlink()
    if directory.is_dir() and not any(directory.iterdir()):
        directory.rmdir()


def _choose_file_stem(anomaly: Anomaly, earlier_stems: Sequence[str]) -> str:
    """Return an unused file stem for an anomaly: its sanitized key, or else its number."""
    stem = "" if anomaly.key is None else sanitize_file_name(str(anomaly.key))
    if not stem or stem in earlier_stems or stem in _RESERVED_STEMS:
        stem = str(len(earlier_stems) + 1)
    while stem in earlier_stems:
        stem += "-2"
    return stem
