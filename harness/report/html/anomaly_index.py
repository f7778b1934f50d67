"""A run's anomalies, each with a picture and a page, in the checkers' order: earliest first."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import zip_longest
from pathlib import Path

from weaklink.harness.analysis.fault_intervals import FaultInterval
from weaklink.harness.contracts.checker import Anomaly, Result, Verdict
from weaklink.harness.history.formatting import bare, clean, describe, route, within
from weaklink.harness.history.history import Call, History
from weaklink.harness.report.html import anomaly_page
from weaklink.harness.report.html.run_page import Drawn, say_plainly
from weaklink.harness.report.plots import anomaly as picture, causal_trace, spacetime
from weaklink.harness.report.plots.swimlanes import core_of, index_calls, observed
from weaklink.harness.report.warnings import INVARIANTS, Notes
from weaklink.harness.store.causal_trace import load_trail
from weaklink.harness.store.message_log import FILE as MESSAGES
from weaklink.harness.store.run_directory import file_name
from weaklink.harness.store.run_result import capital

ANOMALIES = "anomalies"  # the folder
DRAWN = (".svg", ".png", ".html")  # what a report writes
MAX_PICTURES = 12  # the sentences of all anomalies are on the page


def draw(
    folder: Path,
    history: History,
    results: Mapping[str, Result],
    faults: Sequence[FaultInterval],
    notes: Notes,
) -> list[Drawn]:
    """Write anomalies/<key or number>.svg and .html, the picture and the page, for what is invalid,
    and say what to show. The first error has a .png beside it, the run's thumbnail, and where the
    run kept its messages, those around it in messages.svg. More than one page have an index.html.
    A broken invariant comes first, as anomalies/invariants.svg.
    """
    anomalies = [
        (name, anomaly)
        for name, result in results.items()
        if result.verdict == Verdict.INVALID
        for anomaly in result.anomalies
    ]
    _clear(folder / ANOMALIES)
    is_broken = INVARIANTS in results and results[INVARIANTS].verdict == Verdict.INVALID
    broken = _invariant(folder, results[INVARIANTS], faults, notes) if is_broken else []
    if anomalies:
        (folder / ANOMALIES).mkdir(parents=True, exist_ok=True)
    calls = index_calls(history) if anomalies else {}
    seen = observed(history.ops) if anomalies else []
    source = anomaly_page.source(history, calls, faults)
    stems = _stems([one for _, one in anomalies[:MAX_PICTURES]])
    titles = [_title(name, one) for name, one in anomalies]
    pages: list[Drawn] = []
    for (_, one), title, stem in zip_longest(anomalies, titles, stems):
        drawn = Drawn(title, clean(one.sentence), None)
        if stem is not None:
            path = folder / ANOMALIES / f"{stem}.svg"
            draw_ = partial(
                picture.draw, path, one, calls, faults, seen,
                title=title, png=not (pages or broken), timed=history.timed,
            )  # fmt: skip
            ready = path if notes.try_(f"anomalies/{path.name}", draw_) else None
            page = path.with_suffix(".html")
            others = anomaly_page.neighbours(stem, stems)
            write = partial(
                anomaly_page.write, anomaly_page.Place(title, page, others), one, source
            )
            shown = page if notes.try_(f"anomalies/{page.name}", write) else None
            sent = folder / "messages.svg"
            tell = partial(spacetime.draw, sent, one, calls, faults)
            is_told = not pages and (folder / MESSAGES).exists() and notes.try_(sent.name, tell)
            core = tuple(_in_words(calls[i], history.timed) for i in core_of(one, calls))
            drawn = Drawn(title, drawn.sentence, ready, shown, sent if is_told else None, core)
        pages.append(drawn)
    if len(stems) > 1:
        index = folder / ANOMALIES / "index.html"
        notes.try_(f"anomalies/{index.name}", partial(anomaly_page.write_index, index, pages))
    return [*broken, *pages]


def _invariant(
    folder: Path, result: Result, faults: Sequence[FaultInterval], notes: Notes
) -> list[Drawn]:
    """The picture of a broken invariant, where the run has a trail."""
    path = folder / ANOMALIES / f"{INVARIANTS}.svg"
    title, sentence = "An invariant is broken", clean(result.cause or "")

    def draw_() -> None:
        kept = load_trail(folder)
        if kept is not None and kept.steps:
            path.parent.mkdir(exist_ok=True)
            causal_trace.draw(path, title, sentence, kept.steps, faults)

    notes.try_(f"anomalies/{path.name}", draw_)
    return [Drawn(title, sentence, path)] if path.exists() else []


def _in_words(call: Call, timed: bool) -> str:
    return f"{describe(call)} ({route(call)}{f', {within(call)}' if timed else ''})"


def _clear(folder: Path) -> None:
    """Remove the pictures of an earlier report on this run."""
    for path in sorted(folder.glob("*")):
        if path.suffix in DRAWN:
            path.unlink()
    if folder.is_dir() and not any(folder.iterdir()):
        folder.rmdir()


def _title(checker: str, anomaly: Anomaly) -> str:
    words = anomaly.headline or say_plainly(checker, Verdict.INVALID)
    key = "" if anomaly.key is None else f" · key {bare(anomaly.key)}"
    return capital(clean(words)) + key


def _stems(anomalies: Sequence[Anomaly]) -> list[str]:
    """The files' names: the key, made safe, or the number where there is none or it is taken."""
    used: list[str] = []
    for number, anomaly in enumerate(anomalies, 1):
        stem = "" if anomaly.key is None else file_name(str(anomaly.key))
        stem = stem if stem and stem not in (*used, "index", INVARIANTS) else str(number)
        while stem in used:
            stem += "-2"
        used.append(stem)
    return used
