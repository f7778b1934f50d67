"""Write the plots of a run's failures into its anomalies/ directory, the most telling one first.

Only the first plot also gets a PNG. By that, `find_first_plot` finds it for the terminal, the
failure report and the index.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.symptoms import Promise
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.safe_paths import sanitize_file_name
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.history import History
from weaklink.harness.recording.recording import load_diagram
from weaklink.harness.report import rule_plots
from weaklink.harness.report.finding_evidence import (
    find_anomaly,
    narrow_result,
    select_main_findings,
)
from weaklink.harness.report.incidents.incident import Incident
from weaklink.harness.report.incidents.outages import FAILOVER_PLOT, describe_missing_failover
from weaklink.harness.report.incidents.records import RunRecords, load_run_records
from weaklink.harness.report.incidents.selection import (
    INCIDENT_PLOTS,
    describe_incident,
    format_incident_title,
    has_incident,
    name_incident,
)
from weaklink.harness.report.plots import anomaly as picture, replicas
from weaklink.harness.report.plots.incident import plot_incident
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.rule_plots import HARM_PLOT, RULE_PLOT
from weaklink.harness.report.text.verdicts import format_anomaly_title
from weaklink.harness.report.text.warnings import RenderErrorLog
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeTable
from weaklink.harness.results.outcomes import INVARIANTS_CHECK
from weaklink.nemesis.recorded.episodes import FailoverOutcome, find_episodes
from weaklink.nemesis.recorded.intervals import FaultInterval

ANOMALIES_DIR = "anomalies"
OUTPUT_SUFFIXES = (".svg", ".png", ".html")
MAX_PLOTS = 12
ELEMENTS_PLOT = "replica-elements"

_MISSING_ELEMENT_CODES = (FindingCode.ELEMENT_LOST, FindingCode.ELEMENT_MISSING_ON_NODE)
_RESERVED_STEMS = ("index", ELEMENTS_PLOT, *INCIDENT_PLOTS, RULE_PLOT, HARM_PLOT)


class _PlannedPlot(NamedTuple):
    """A plot that is yet to be drawn.

    Attributes:
        draw: It takes the plot's path, and the keywords `faults` and `png`.
        findings: The findings of the table of episodes whose graph it is.
    """

    title: str
    stem: str
    draw: Callable[..., None]
    findings: Sequence[EpisodeFinding] = ()


def write_anomaly_plots(
    run_dir: Path,
    history: History,
    results: Mapping[str, CheckResult],
    faults: Sequence[FaultInterval],
    render_errors: RenderErrorLog,
    findings: Sequence[EpisodeFinding] = (),
) -> list[tuple[str, Path]]:
    """Replace the plots in anomalies/, and return the title and path of each new one.

    The plots follow the order of `results`. An anomaly's file is <key or number>.svg. A crash, an
    outage, or replicas that differ have a plot of the nodes, before the check's anomalies.
    A violated rule of a protocol, which the recording explains, comes before all of them.
    The plot of each of the run's `findings` is drawn even if there are more than `MAX_PLOTS`.
    """
    directory = run_dir / ANOMALIES_DIR
    _remove_old_output(directory)
    plots: list[tuple[str, Path]] = []
    for plot in _plan_plots(run_dir, history, results, findings, render_errors):
        path = directory / f"{plot.stem}.svg"
        if any(path == written for _, written in plots):  # Two checks found the same loss.
            continue
        directory.mkdir(parents=True, exist_ok=True)
        with render_errors.rendering(f"anomalies/{path.name}"):
            plot.draw(path, faults=faults, png=not plots)
            plots.append((plot.title, path))
    return plots


def locate_graphs(run: CheckedRun) -> EpisodeTable:
    """Return a run's table, in which each of its own findings has its plot, if that was drawn."""
    own = run.own_findings
    if not own:
        return run.episode_table
    graphs = dict.fromkeys(own, "")
    for plot in _plan_plots(run.directory, run.history, run.ranked_results, own, RenderErrorLog()):
        graph = f"{ANOMALIES_DIR}/{plot.stem}.svg"
        if (run.directory / graph).is_file():
            graphs.update(dict.fromkeys(plot.findings, graph))
    table = run.episode_table
    findings = (replace(each, graph=graphs.get(each, each.graph)) for each in table.findings)
    return replace(table, findings=tuple(findings))


def _plan_plots(
    run_dir: Path,
    history: History,
    results: Mapping[str, CheckResult],
    findings: Sequence[EpisodeFinding],
    render_errors: RenderErrorLog,
) -> list[_PlannedPlot]:
    """Return all plots, in the order in which they are shown."""
    by_check = {name: [each for each in findings if each.check == name] for name in results}
    plots: list[_PlannedPlot] = []
    if INVARIANTS_CHECK in results:
        plots += _plan_rule_plots(run_dir, history, by_check[INVARIANTS_CHECK])
    has_rule_plot = bool(plots)
    anomaly_stems: list[str] = []
    for name, result in results.items():
        if result.verdict != Verdict.INVALID or (has_rule_plot and name == INVARIANTS_CHECK):
            continue
        remaining = by_check[name]
        with render_errors.rendering("the nodes"):
            main = select_main_findings(remaining, result)
            node_plot = _plan_elements_plot(result, history, main)
            node_plot = node_plot or _plan_incident(name, result, run_dir, history, main, plots)
            if node_plot:
                plots.append(node_plot)
                remaining = [finding for finding in remaining if finding not in main]
        plots += _plan_anomalies(name, result, history, remaining, anomaly_stems)
        for finding in remaining:
            if find_anomaly(finding, result) is None:
                narrowed = narrow_result(finding, result)
                if plot := _plan_incident(name, narrowed, run_dir, history, [finding], plots):
                    plots.append(plot)
    return [*plots, *_plan_failover_plots(run_dir, history, findings)]


def _plan_rule_plots(
    run_dir: Path, history: History, findings: Sequence[EpisodeFinding]
) -> Iterator[_PlannedPlot]:
    """Yield the plot of a violated rule, and that of its harm, which was drawn beforehand."""
    try:
        diagram = load_diagram(run_dir)
    except UserError:  # The run's page says that the file is damaged.
        return
    if diagram:
        draw = partial(rule_plots.plot_rule, diagram=diagram, history=history)
        yield _PlannedPlot(rule_plots.RULE_TITLE, RULE_PLOT, draw, findings)
        if (run_dir / ANOMALIES_DIR / f"{HARM_PLOT}.svg").is_file():
            yield _PlannedPlot(rule_plots.HARM_TITLE, HARM_PLOT, lambda path, faults, png: None)


def _plan_anomalies(
    check: str,
    result: CheckResult,
    history: History,
    findings: Sequence[EpisodeFinding],
    stems: list[str],
) -> Iterator[_PlannedPlot]:
    """Yield the plots of a check's anomalies, and append their stems to the earlier `stems`."""
    described = [(finding, find_anomaly(finding, result)) for finding in findings]
    for anomaly in result.anomalies:
        shown = [finding for finding, its_anomaly in described if its_anomaly is anomaly]
        if shown or len(stems) < MAX_PLOTS:
            stems.append(_choose_file_stem(anomaly, stems))
            title = format_anomaly_title(check, anomaly)
            draw = partial(_draw_anomaly, anomaly, history, title)
            yield _PlannedPlot(title, stems[-1], draw, shown)


def _draw_anomaly(
    anomaly: Anomaly,
    history: History,
    title: str,
    path: Path,
    faults: Sequence[FaultInterval],
    png: bool,
) -> None:
    picture.plot_anomaly(path, ProofView(anomaly, history), faults, title=title, png=png)


def _plan_elements_plot(
    result: CheckResult, history: History, findings: Sequence[EpisodeFinding]
) -> _PlannedPlot | None:
    """Return the plot of the elements of each replica, if that shows a check's main finding."""
    if result.findings and result.findings[0].code in _MISSING_ELEMENT_CODES and history.is_timed:
        elements = replicas.sort_elements_by_replica(history)
        if any(replica.missing for replica in elements.values()):
            draw = partial(replicas.plot_elements, replicas=elements)
            return _PlannedPlot(replicas.ELEMENTS_TITLE, ELEMENTS_PLOT, draw, findings)
    return None


def _plan_incident(
    check: str,
    result: CheckResult,
    run_dir: Path,
    history: History,
    findings: Sequence[EpisodeFinding],
    earlier: Sequence[_PlannedPlot],
) -> _PlannedPlot | None:
    """Return the plot of a result's incident. Only a finding gets a second one of its kind."""
    if not has_incident(check, result):
        return None
    name = stem = name_incident(check, result)
    taken = {plot.stem for plot in earlier}
    numbers = count(2)
    while findings and stem in taken:
        stem = f"{name}-{next(numbers)}"
    draw = partial(_draw_incident, partial(describe_incident, check, result), run_dir, history)
    return _PlannedPlot(sanitize_line(format_incident_title(result)), stem, draw, findings)


def _plan_failover_plots(
    run_dir: Path, history: History, findings: Sequence[EpisodeFinding]
) -> Iterator[_PlannedPlot]:
    """Yield the plot of the first visit without a failover, if that is one of the `findings`."""
    missing = [
        finding
        for finding in findings
        if finding.symptom.promise is Promise.FAILOVER and finding.verdict is Verdict.UNKNOWN
    ]
    for visit in find_episodes(history) if missing else ():
        if visit.outcome and visit.outcome.failover is FailoverOutcome.UNSERVED:
            title = sanitize_line(f"The other nodes accepted no write during {visit.label}")
            describe = partial(describe_missing_failover, title, visit)
            draw = partial(_draw_incident, describe, run_dir, history)
            yield _PlannedPlot(title, FAILOVER_PLOT, draw, missing)
            return


def _draw_incident(
    describe: Callable[[RunRecords], Incident],
    run_dir: Path,
    history: History,
    path: Path,
    faults: Sequence[FaultInterval],
    png: bool,
) -> None:
    records = load_run_records(run_dir, history)
    plot_incident(path, describe(records), records, faults, png=png)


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
