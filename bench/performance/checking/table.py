"""Format the checker benchmark's results for the terminal and as Markdown."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter

from msgspec import Struct

from bench.performance.checking.cases import DEFAULT_LIMIT_MS, CheckerBenchmarkCase, PorcupineTiming
from bench.performance.checking.measure import CheckerMeasurement, StartupTime

MAX_EXPLAIN_S = 5.0  # The target for finding and plotting a counterexample.
COLUMNS = (
    "history", "verdict", "check", "file", "memory", "algorithm",
    "Porcupine", "speedup", "counterexample", "target", "",
)  # fmt: skip
GENERATED_SECTION = "Generated histories"
GRID_TITLES = {"ok": "Valid histories", "stale busy": "Histories with one stale read"}
CLIENT_COUNTS = ("5", "10", "20", "50", "200")


class BenchmarkTableLine(Struct, frozen=True):
    """A formatted table row, and the targets that its case missed."""

    cells: tuple[str, ...]
    missed_targets: tuple[str, ...]


def make_line(case: CheckerBenchmarkCase, measurement: CheckerMeasurement) -> BenchmarkTableLine:
    """Format a case and its measurement as a table row."""
    missed = tuple(_find_missed_targets(case, measurement))
    verdict = measurement.verdict
    if verdict != case.verdict:
        verdict += f": {measurement.message}"
    explanation = "-"
    if measurement.explain_s is not None and measurement.plot_s is not None:
        explanation = (
            f"{measurement.counterexample_ops} ops, "
            f"{measurement.explain_s:.2f} + {measurement.plot_s:.2f} s"
        )
    limits = ", ".join(
        [_format_ms(case.max_check_ms)]
        * (case.max_check_ms is not None and case.max_check_ms < DEFAULT_LIMIT_MS)
        + [
            f"{_format_ms(case.max_total_ms)} with file"
            for _ in range(case.max_total_ms is not None)
        ]
    )
    cells = (
        case.name,
        verdict,
        "-" if case.in_new_process else _format_ms(measurement.check_ms),
        _format_ms(measurement.read_ms),
        f"{measurement.peak_mb} MB",
        measurement.algorithm,
        case.porcupine.text if case.porcupine else "-",
        format_speedup(case.porcupine, measurement.check_ms),
        explanation,
        limits,
        "missed: " + ", ".join(missed) if missed else "",
    )
    return BenchmarkTableLine(cells, missed)


def _find_missed_targets(
    case: CheckerBenchmarkCase, measurement: CheckerMeasurement
) -> Iterator[str]:
    """Yield a description of each target that the measurement missed."""
    if measurement.verdict != case.verdict:
        if measurement.verdict in ("valid", "invalid"):
            yield f"WRONG verdict, expected {case.verdict}"
        elif case.max_check_ms is not None or case.max_total_ms is not None:
            yield "verdict"
        return
    if case.max_check_ms is not None and measurement.check_ms > case.max_check_ms:
        yield _format_ms(case.max_check_ms)
    if (
        case.max_total_ms is not None
        and measurement.read_ms + measurement.check_ms > case.max_total_ms
    ):
        yield f"{_format_ms(case.max_total_ms)} with file"
    if case.max_mb is not None and measurement.peak_mb > case.max_mb:
        yield f"{case.max_mb} MB"
    if (
        measurement.explain_s is not None
        and measurement.explain_s + (measurement.plot_s or 0) > MAX_EXPLAIN_S
    ):
        yield f"explained in {MAX_EXPLAIN_S:.0f} s"
    if measurement.explain_mb > 1024 >= measurement.peak_mb:
        yield "explained in 1024 MB"


def format_speedup(porcupine: PorcupineTiming | None, ms: float) -> str:
    """Format the speedup of a check that took `ms` over Porcupine's fastest time."""
    if porcupine is None or porcupine.ms is None or ms <= 0:
        return "-"
    ratio = porcupine.ms / ms
    return (
        f"{'> ' if porcupine.is_lower_bound else ''}{ratio:.1f}"
        if ratio < 10
        else (f"{'> ' if porcupine.is_lower_bound else ''}{ratio:,.0f}")
    )


def summarize_etcd_logs(
    measurements: Sequence[tuple[CheckerBenchmarkCase, CheckerMeasurement]],
) -> list[BenchmarkTableLine]:
    """Summarize the etcd logs in two rows: their total, and the slowest log."""
    logs = [
        (case, measurement) for case, measurement in measurements if case.name.startswith("etcd/")
    ]
    if not logs:
        return []
    wrong = sum(measurement.verdict != case.verdict for case, measurement in logs)
    check_ms = sum(measurement.check_ms for _, measurement in logs)
    read_ms = sum(measurement.read_ms for _, measurement in logs)
    porcupine_ms = sum(case.porcupine.ms or 0.0 for case, _ in logs if case.porcupine)
    worst = max(logs, key=lambda pair: pair[1].check_ms)
    total = CheckerBenchmarkCase(
        f"{len(logs)} etcd logs in total", "cas-register", "all correct",
        porcupine=PorcupineTiming(f"{porcupine_ms:.0f} ms", porcupine_ms),
        max_check_ms=15.0, max_total_ms=60.0,
    )  # fmt: skip
    verdict = "all correct" if not wrong else f"{wrong} WRONG"
    algorithms = ", ".join(sorted({measurement.algorithm for _, measurement in logs}))
    mb = max(measurement.peak_mb for _, measurement in logs)
    explained = [measurement for _, measurement in logs if measurement.explain_s is not None]
    slowest = max(explained, key=lambda measurement: measurement.explain_s or 0.0, default=None)
    combined = CheckerMeasurement(verdict, None, algorithms, check_ms, read_ms, 1, mb)
    if slowest is not None:
        combined = CheckerMeasurement(
            verdict, None, algorithms, check_ms, read_ms, 1, mb, slowest.explain_s, slowest.plot_s,
            slowest.explain_mb, slowest.counterexample_ops,
        )  # fmt: skip
    return [make_line(total, combined), make_line(worst[0], worst[1])]


def format_line(line: BenchmarkTableLine) -> str:
    """Format a table row for the terminal."""
    name, *rest = line.cells
    return f"{name:<52} " + " | ".join(cell for cell in rest if cell)


def format_startup(startup: StartupTime) -> str:
    """Format a startup time and its target for the terminal."""
    suffix = "" if startup.seconds <= startup.target_s else "   missed"
    return f"{startup.name:<52} {startup.seconds:.2f} s (target: {startup.target_s:g} s){suffix}"


def format_markdown(
    sections: Sequence[tuple[str, Sequence[BenchmarkTableLine]]],
    startup_times: Sequence[StartupTime],
    heading: str,
) -> str:
    """Format all results as a Markdown page."""
    lines = [line for _, section in sections for line in section]
    missed = [line for line in lines if line.missed_targets]
    output = [heading, "", f"{len(lines)} cases, {len(missed)} of which missed a target:", ""]
    output += [
        f"- {line.cells[0]}: target {', '.join(line.missed_targets)}, check took {line.cells[2]}"
        for line in missed
    ] or ["- none"]
    if startup_times:
        output += ["", "| startup | time | target |", "|---|---|---|"]
        output += [f"| {s.name} | {s.seconds:.2f} s | {s.target_s:g} s |" for s in startup_times]
    for title, section in sections:
        output += ["", f"## {title}"]
        if title == GENERATED_SECTION:
            output += _format_grids(section)
        else:
            output += [
                "",
                _format_markdown_row(COLUMNS[:-1]),
                _format_markdown_row(["---"] * (len(COLUMNS) - 1)),
            ]
            output += [_format_markdown_row(line.cells[:-1]) for line in section]
    return "\n".join(output) + "\n"


def _format_grids(lines: Sequence[BenchmarkTableLine]) -> Iterator[str]:
    """Yield Markdown tables of check times by operation mix, size and number of clients."""
    for kind, title in GRID_TITLES.items():
        check_times: dict[str, dict[str, str]] = {}  # By "mix, size", then by clients.
        porcupine_times: dict[str, dict[str, str]] = {}
        for line in lines:
            match = re.fullmatch(rf"(.+), (\d+) clients, (\w+) {kind}", line.cells[0])
            if match:
                mix, clients, size = match.groups()
                check_times.setdefault(f"{mix}, {size}", {})[clients] = line.cells[2]
                if line.cells[6] != "-":
                    porcupine_times.setdefault(f"Porcupine, {size}", {})[clients] = line.cells[6]
        yield from (
            "",
            _format_markdown_row((title, *(f"{n} clients" for n in CLIENT_COUNTS))),
            _format_markdown_row(["---"] * 6),
        )
        for label, cells in (*check_times.items(), *porcupine_times.items()):
            yield _format_markdown_row((label, *(cells.get(n, "") for n in CLIENT_COUNTS)))


def group_by_title(
    lines: Sequence[tuple[str, BenchmarkTableLine]],
) -> list[tuple[str, list[BenchmarkTableLine]]]:
    """Group consecutive (title, row) pairs into (title, rows) sections."""
    return [(title, [line for _, line in group]) for title, group in groupby(lines, itemgetter(0))]


def _format_markdown_row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"


def _format_ms(ms: float | None) -> str:
    if ms is None:
        return "-"
    if ms >= 1000:
        return f"{ms / 1000:.2f} s" if ms < 10_000 else f"{ms / 1000:.0f} s"
    return f"{ms:.2f} ms" if ms < 10 else f"{ms:.0f} ms"
