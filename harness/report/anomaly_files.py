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
from weaklink.harness.history.history import History
from weaklink.harness.recording.recording import load_diagram
from weaklink.harness.report import rule_plots
from weaklink.harness.report.plots import anomaly as picture, replicas
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.rule_plots import HARM_PLOT, RULE_PLOT
from weaklink.harness.report.text.verdicts import format_anomaly_title
from weaklink.harness.report.text.warnings import RenderErrorLog
from weaklink.nemesis.recorded.intervals import FaultInterval

ANOMALIES_DIR = "anomalies"
OUTPUT_SUFFIXES = (".svg", ".png", ".html")
MAX_PLOTS = 12
ELEMENTS_PLOT = "replica-elements"
STATES_PLOT = "replica-states"

_MISSING_ELEMENT_CODES = (FindingCode.ELEMENT_LOST, FindingCode.ELEMENT_MISSING_ON_NODE)
_RESERVED_STEMS = ("index", ELEMENTS_PLOT, STATES_PLOT, RULE_PLOT, HARM_PLOT)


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

    The plots follow the order of `results`. An anomaly's file is <key or number>.svg. If a check
    found that replicas lack data, a plot of what each one holds precedes those of its anomalies.
    A violated rule of a protocol, which the recording explains, comes before all of them.
    """
    directory = run_dir / ANOMALIES_DIR
    _remove_old_output(directory)
    plots: list[tuple[str, Path]] = []
    planned = [*_plan_rule_plots(run_dir, history, faults)] if "invariants" in results else []
    for title, stem, draw in chain(planned, _plan_plots(history, results, faults, render_errors)):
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
        replica_plot = None
        with render_errors.rendering("the replicas"):
            replica_plot = _plan_replica_plot(result, history, faults)
        if replica_plot:
            yield replica_plot
        for anomaly in result.anomalies[: MAX_PLOTS - len(stems)]:
            stems.append(_choose_file_stem(anomaly, stems))
            title = format_anomaly_title(name, anomaly)
            view = ProofView(anomaly, history)
            draw = partial(picture.plot_anomaly, view=view, faults=faults, title=title)
            yield _PlannedPlot(title, stems[-1], draw)


def _plan_replica_plot(
    result: CheckResult, history: History, faults: Sequence[FaultInterval]
) -> _PlannedPlot | None:
    """Return the plot of what each replica holds, if that shows a check's main finding."""
    if not result.findings:
        return None
    finding = result.findings[0]
    if finding.code in _MISSING_ELEMENT_CODES and history.is_timed:
        elements = replicas.sort_elements_by_replica(history)
        if any(replica.missing for replica in elements.values()):
            draw = partial(replicas.plot_elements, replicas=elements, faults=faults)
            return _PlannedPlot(replicas.ELEMENTS_TITLE, ELEMENTS_PLOT, draw)
    if finding.code == FindingCode.REPLICAS_DIVERGED:
        nodes = {node for group in finding.details.get("groups", ()) for node in group}
        states = {node: final.state for node, final in history.node_states.items() if node in nodes}
        if replicas.tabulate_differences(list(states.values())):
            draw = partial(replicas.plot_states, states=states)
            return _PlannedPlot(replicas.STATES_TITLE, STATES_PLOT, draw)
    return None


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
