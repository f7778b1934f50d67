"""Write the plots of a run's anomalies into its anomalies/ directory."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from weaklink.harness.analysis.fault_intervals import FaultInterval
from weaklink.harness.base.safe_paths import sanitize_file_name
from weaklink.harness.contracts.checker import Anomaly, CheckResult, Verdict
from weaklink.harness.history.formatting import sanitize_line
from weaklink.harness.history.history import History
from weaklink.harness.report.plots import anomaly as picture, causal_trace, spacetime
from weaklink.harness.report.plots.swimlanes import index_calls, list_observations
from weaklink.harness.report.verdict_text import format_anomaly_title
from weaklink.harness.report.warnings import INVARIANTS_CHECK, RenderErrorLog
from weaklink.harness.store.causal_trace import load_causal_trace
from weaklink.harness.store.message_log import MESSAGES_FILE as MESSAGES

ANOMALIES_DIR = "anomalies"
OUTPUT_SUFFIXES = (".svg", ".png", ".html")
MAX_PLOTS = 12


def write_anomaly_plots(
    run_dir: Path,
    history: History,
    results: Mapping[str, CheckResult],
    faults: Sequence[FaultInterval],
    render_errors: RenderErrorLog,
) -> list[tuple[str, Path]]:
    """Replace the plots in anomalies/, and return the title and path of each new one.

    The files are anomalies/<key or number>.svg. The first anomaly also gets a PNG, which is the
    run's thumbnail, and messages.svg if the run logged its messages. An invariant violation comes
    first, as anomalies/invariants.svg.
    """
    anomalies = [
        (name, anomaly)
        for name, result in results.items()
        if result.verdict == Verdict.INVALID
        for anomaly in result.anomalies
    ][:MAX_PLOTS]
    _remove_old_output(run_dir / ANOMALIES_DIR)
    plots = []
    if INVARIANTS_CHECK in results and results[INVARIANTS_CHECK].verdict == Verdict.INVALID:
        plots += _plot_invariant_violation(
            run_dir, results[INVARIANTS_CHECK], faults, render_errors
        )
    if not anomalies:
        return plots
    (run_dir / ANOMALIES_DIR).mkdir(parents=True, exist_ok=True)
    calls = index_calls(history)
    observations = list_observations(history.ops)
    stems = _choose_file_stems([anomaly for _, anomaly in anomalies])
    for (name, anomaly), stem in zip(anomalies, stems, strict=True):
        title = format_anomaly_title(name, anomaly)
        path = run_dir / ANOMALIES_DIR / f"{stem}.svg"
        plot = partial(
            picture.plot_anomaly,
            path,
            anomaly,
            calls,
            faults,
            observations,
            title=title,
            png=not plots,
            timed=history.is_timed,
        )
        if render_errors.try_render(f"anomalies/{path.name}", plot):
            plots.append((title, path))
    if (run_dir / MESSAGES).exists():
        path = run_dir / "messages.svg"
        plot = partial(spacetime.plot_spacetime, path, anomalies[0][1], calls, faults)
        if render_errors.try_render(path.name, plot):
            plots.append(("The messages around the first anomaly", path))
    return plots


def _plot_invariant_violation(
    run_dir: Path,
    result: CheckResult,
    faults: Sequence[FaultInterval],
    render_errors: RenderErrorLog,
) -> list[tuple[str, Path]]:
    """Plot the causal trace of an invariant violation. Return [] if the run has no trace."""
    path = run_dir / ANOMALIES_DIR / f"{INVARIANTS_CHECK}.svg"
    title = "An invariant was violated"
    sentence = sanitize_line(result.message or "")

    def plot() -> None:
        trace = load_causal_trace(run_dir)
        if trace is not None and trace.steps:
            path.parent.mkdir(exist_ok=True)
            causal_trace.plot_causal_trace(path, title, sentence, trace.steps, faults)

    render_errors.try_render(f"anomalies/{path.name}", plot)
    return [(title, path)] if path.exists() else []


def _remove_old_output(directory: Path) -> None:
    """Delete the plots and pages of an earlier report from `directory`."""
    for path in sorted(directory.glob("*")):
        if path.suffix in OUTPUT_SUFFIXES:
            path.unlink()
    if directory.is_dir() and not any(directory.iterdir()):
        directory.rmdir()


def _choose_file_stems(anomalies: Sequence[Anomaly]) -> list[str]:
    """Return a unique file stem for each anomaly: its sanitized key, or else its number."""
    used: list[str] = []
    for number, anomaly in enumerate(anomalies, 1):
        stem = "" if anomaly.key is None else sanitize_file_name(str(anomaly.key))
        stem = stem if stem and stem not in (*used, "index", INVARIANTS_CHECK) else str(number)
        while stem in used:
            stem += "-2"
        used.append(stem)
    return used
