"""Write a plot and a page for each anomaly of a run, and an index of these pages."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import zip_longest
from pathlib import Path

from weaklink.harness.analysis.fault_intervals import FaultInterval
from weaklink.harness.base.safe_paths import sanitize_file_name
from weaklink.harness.contracts.checker import Anomaly, CheckResult, Verdict
from weaklink.harness.history.formatting import (
    format_call_interval,
    format_call_label,
    format_route,
    format_unquoted,
    sanitize_line,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.report.html import anomaly_page
from weaklink.harness.report.html.run_page import RenderedAnomaly, describe_verdict
from weaklink.harness.report.plots import anomaly as picture, causal_trace, spacetime
from weaklink.harness.report.plots.swimlanes import (
    index_calls,
    list_observations,
    select_counterexample_ops,
)
from weaklink.harness.report.warnings import INVARIANTS_CHECK, RenderErrorLog
from weaklink.harness.store.causal_trace import load_causal_trace
from weaklink.harness.store.message_log import MESSAGES_FILE as MESSAGES
from weaklink.harness.store.run_result import capitalize_sentence

ANOMALIES_DIR = "anomalies"
OUTPUT_SUFFIXES = (".svg", ".png", ".html")
MAX_PLOTS = 12  # Further anomalies are only listed, with their descriptions.


def write_anomalies(
    run_dir: Path,
    history: History,
    results: Mapping[str, CheckResult],
    faults: Sequence[FaultInterval],
    render_errors: RenderErrorLog,
) -> list[RenderedAnomaly]:
    """Write a plot and an interactive page for each anomaly, and return their titles and paths.

    The files are anomalies/<key or number>.svg and .html. The first anomaly also gets a PNG, which
    is the run's thumbnail, and messages.svg if the run logged its messages. If there are several
    pages, index.html lists them. An invariant violation comes first, as anomalies/invariants.svg.
    """
    anomalies = [
        (name, anomaly)
        for name, result in results.items()
        if result.verdict == Verdict.INVALID
        for anomaly in result.anomalies
    ]
    _remove_old_output(run_dir / ANOMALIES_DIR)
    is_invariant_violated = (
        INVARIANTS_CHECK in results and results[INVARIANTS_CHECK].verdict == Verdict.INVALID
    )
    invariant_plots = (
        _plot_invariant_violation(run_dir, results[INVARIANTS_CHECK], faults, render_errors)
        if is_invariant_violated
        else []
    )
    if anomalies:
        (run_dir / ANOMALIES_DIR).mkdir(parents=True, exist_ok=True)
    calls = index_calls(history) if anomalies else {}
    observations = list_observations(history.ops) if anomalies else []
    source = anomaly_page.build_page_context(history, calls, faults)
    stems = _choose_file_stems([violation for _, violation in anomalies[:MAX_PLOTS]])
    titles = [_format_title(name, violation) for name, violation in anomalies]
    pages: list[RenderedAnomaly] = []
    for (_, violation), title, stem in zip_longest(anomalies, titles, stems):
        rendered = RenderedAnomaly(title, sanitize_line(violation.description), None)
        if stem is not None:
            path = run_dir / ANOMALIES_DIR / f"{stem}.svg"
            plot = partial(
                picture.plot_anomaly, path, violation, calls, faults, observations,
                title=title, png=not (pages or invariant_plots), timed=history.is_timed,
            )  # fmt: skip
            plot_path = path if render_errors.try_render(f"anomalies/{path.name}", plot) else None
            page = path.with_suffix(".html")
            nav_links = anomaly_page.build_nav_links(stem, stems)
            write_page = partial(
                anomaly_page.write_anomaly_page,
                anomaly_page.AnomalyPageInfo(title, page, nav_links),
                violation,
                source,
            )
            page_path = (
                page if render_errors.try_render(f"anomalies/{page.name}", write_page) else None
            )
            messages_path = run_dir / "messages.svg"
            plot_messages = partial(
                spacetime.plot_spacetime, messages_path, violation, calls, faults
            )
            has_messages_plot = (
                not pages
                and (run_dir / MESSAGES).exists()
                and render_errors.try_render(messages_path.name, plot_messages)
            )
            op_descriptions = tuple(
                _describe_call(calls[i], history.is_timed)
                for i in select_counterexample_ops(violation, calls)
            )
            rendered = RenderedAnomaly(
                title,
                rendered.sentence,
                plot_path,
                page_path,
                messages_path if has_messages_plot else None,
                op_descriptions,
            )
        pages.append(rendered)
    if len(stems) > 1:
        index = run_dir / ANOMALIES_DIR / "index.html"
        render_errors.try_render(
            f"anomalies/{index.name}", partial(anomaly_page.write_anomaly_index, index, pages)
        )
    return [*invariant_plots, *pages]


def _plot_invariant_violation(
    run_dir: Path,
    result: CheckResult,
    faults: Sequence[FaultInterval],
    render_errors: RenderErrorLog,
) -> list[RenderedAnomaly]:
    """Plot the causal trace of an invariant violation. Return [] if the run has no trace."""
    path = run_dir / ANOMALIES_DIR / f"{INVARIANTS_CHECK}.svg"
    title, sentence = "An invariant was violated", sanitize_line(result.message or "")

    def plot() -> None:
        trace = load_causal_trace(run_dir)
        if trace is not None and trace.steps:
            path.parent.mkdir(exist_ok=True)
            causal_trace.plot_causal_trace(path, title, sentence, trace.steps, faults)

    render_errors.try_render(f"anomalies/{path.name}", plot)
    return [RenderedAnomaly(title, sentence, path)] if path.exists() else []


def _describe_call(call: Call, timed: bool) -> str:
    """Describe an operation in one line, with its client, node and (if `timed`) interval."""
    interval = f", {format_call_interval(call)}" if timed else ""
    return f"{format_call_label(call)} ({format_route(call)}{interval})"


def _remove_old_output(directory: Path) -> None:
    """Delete the plots and pages of an earlier report from `directory`."""
    for path in sorted(directory.glob("*")):
        if path.suffix in OUTPUT_SUFFIXES:
            path.unlink()
    if directory.is_dir() and not any(directory.iterdir()):
        directory.rmdir()


def _format_title(check_name: str, anomaly: Anomaly) -> str:
    """Return the title of an anomaly's plot and page: its headline, followed by its key if any."""
    text = anomaly.headline or describe_verdict(check_name, Verdict.INVALID)
    key = "" if anomaly.key is None else f" · key {format_unquoted(anomaly.key)}"
    return capitalize_sentence(sanitize_line(text)) + key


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
