"""The table: a line a row in the terminal, and Markdown."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter

from msgspec import Struct

from bench.performance.checking.measure import Measured, Start
from bench.performance.checking.row import MINUTE, Figure, Row

EXPLAINED_S = 5.0  # that a core and a picture may take after the verdict
HEAD = (
    "history", "verdict", "check", "file", "memory", "algorithm",
    "Porcupine", "times faster", "core + picture", "asked", "",
)  # fmt: skip
GENERATED = "Generated histories"
KINDS = {"ok": "Valid histories", "stale busy": "Histories with one stale read"}
CLIENTS = ("5", "10", "20", "50", "200")


class Line(Struct, frozen=True):
    """A row of the table as words, and what it missed."""

    cells: tuple[str, ...]
    missed: tuple[str, ...]


def line_of(row: Row, measured: Measured) -> Line:
    """A measured row in words."""
    missed = tuple(_missed(row, measured))
    verdict = measured.verdict
    if verdict != row.verdict:
        verdict += f": {measured.cause}"
    explained = "-"
    if measured.explain_s is not None and measured.draw_s is not None:
        explained = f"{measured.core} ops, {measured.explain_s:.2f} + {measured.draw_s:.2f} s"
    asked = ", ".join(
        [_ms(row.most)] * (row.most is not None and row.most < MINUTE)
        + [f"{_ms(row.most_read)} with file" for _ in range(row.most_read is not None)]
    )
    cells = (
        row.name,
        verdict,
        "-" if row.is_alone else _ms(measured.ms),
        _ms(measured.read_ms),
        f"{measured.mb} MB",
        measured.algorithm,
        row.porcupine.text if row.porcupine else "-",
        times_faster(row.porcupine, measured.ms),
        explained,
        asked,
        "missed: " + ", ".join(missed) if missed else "",
    )
    return Line(cells, missed)


def _missed(row: Row, measured: Measured) -> Iterator[str]:
    """What is asked of a row and was not reached."""
    if measured.verdict != row.verdict:
        if measured.verdict in ("valid", "invalid"):
            yield f"WRONG, it is {row.verdict}"
        elif row.most is not None or row.most_read is not None:
            yield "verdict"
        return
    if row.most is not None and measured.ms > row.most:
        yield _ms(row.most)
    if row.most_read is not None and measured.read_ms + measured.ms > row.most_read:
        yield f"{_ms(row.most_read)} with file"
    if row.most_mb is not None and measured.mb > row.most_mb:
        yield f"{row.most_mb} MB"
    if measured.explain_s is not None and measured.explain_s + (measured.draw_s or 0) > EXPLAINED_S:
        yield f"explained in {EXPLAINED_S:.0f} s"
    if measured.explain_mb > 1024 >= measured.mb:
        yield "explained in 1024 MB"


def times_faster(beside: Figure | None, ms: float) -> str:
    """How many times faster than the least that Porcupine took."""
    if beside is None or beside.ms is None or ms <= 0:
        return "-"
    ratio = beside.ms / ms
    return (
        f"{'> ' if beside.is_beyond else ''}{ratio:.1f}"
        if ratio < 10
        else (f"{'> ' if beside.is_beyond else ''}{ratio:,.0f}")
    )


def summed(measurements: Sequence[tuple[Row, Measured]]) -> list[Line]:
    """The etcd logs as two lines: all of them, and the worst."""
    logs = [(row, measured) for row, measured in measurements if row.name.startswith("etcd/")]
    if not logs:
        return []
    wrong = sum(measured.verdict != row.verdict for row, measured in logs)
    ms = sum(measured.ms for _, measured in logs)
    read = sum(measured.read_ms for _, measured in logs)
    theirs = sum(row.porcupine.ms or 0.0 for row, _ in logs if row.porcupine)
    worst = max(logs, key=lambda pair: pair[1].ms)
    total = Row(
        f"{len(logs)} etcd logs in all", "cas-register", "all right",
        porcupine=Figure(f"{theirs:.0f} ms", theirs), most=15.0, most_read=60.0,
    )  # fmt: skip
    verdict = "all right" if not wrong else f"{wrong} WRONG"
    algorithms = ", ".join(sorted({measured.algorithm for _, measured in logs}))
    mb = max(measured.mb for _, measured in logs)
    explained = [measured for _, measured in logs if measured.explain_s is not None]
    slowest = max(explained, key=lambda measured: measured.explain_s or 0.0, default=None)
    all_ = Measured(verdict, None, algorithms, ms, read, 1, mb)
    if slowest is not None:
        all_ = Measured(
            verdict, None, algorithms, ms, read, 1, mb, slowest.explain_s, slowest.draw_s,
            slowest.explain_mb, slowest.core,
        )  # fmt: skip
    return [line_of(total, all_), line_of(worst[0], worst[1])]


def text_of(line: Line) -> str:
    """A line of the terminal."""
    name, *rest = line.cells
    return f"{name:<52} " + " | ".join(cell for cell in rest if cell)


def start_text(start: Start) -> str:
    """A line about starting."""
    over = "" if start.seconds <= start.most else "   missed"
    return f"{start.name:<52} {start.seconds:.2f} s (asked: {start.most:g} s){over}"


def markdown(
    sections: Sequence[tuple[str, Sequence[Line]]], starts: Sequence[Start], heading: str
) -> str:
    """The whole table as a page."""
    lines = [line for _, part in sections for line in part]
    missed = [line for line in lines if line.missed]
    parts = [heading, "", f"{len(lines)} rows, {len(missed)} of which missed something:", ""]
    parts += [
        f"- {line.cells[0]}: {', '.join(line.missed)} ({line.cells[2]})" for line in missed
    ] or ["- none"]
    if starts:
        parts += ["", "| starting | took | asked |", "|---|---|---|"]
        parts += [f"| {s.name} | {s.seconds:.2f} s | {s.most:g} s |" for s in starts]
    for title, part in sections:
        parts += ["", f"## {title}"]
        if title == GENERATED:
            parts += _grids(part)
        else:
            parts += ["", _row(HEAD[:-1]), _row(["---"] * (len(HEAD) - 1))]
            parts += [_row(line.cells[:-1]) for line in part]
    return "\n".join(parts) + "\n"


def _grids(lines: Sequence[Line]) -> Iterator[str]:
    """How long checks took, by mix, number of operations and of clients: a table for each kind."""
    for kind, head in KINDS.items():
        took: dict[str, dict[str, str]] = {}  # by "mix, size" and clients
        theirs: dict[str, dict[str, str]] = {}
        for line in lines:
            name = re.fullmatch(rf"(.+), (\d+) clients, (\w+) {kind}", line.cells[0])
            if name:
                mix, clients, size = name.groups()
                took.setdefault(f"{mix}, {size}", {})[clients] = line.cells[2]
                if line.cells[6] != "-":
                    theirs.setdefault(f"Porcupine, {size}", {})[clients] = line.cells[6]
        yield from ("", _row((head, *(f"{n} clients" for n in CLIENTS))), _row(["---"] * 6))
        for name_, cells in (*took.items(), *theirs.items()):
            yield _row((name_, *(cells.get(n, "") for n in CLIENTS)))


def by_title(lines: Sequence[tuple[str, Line]]) -> list[tuple[str, list[Line]]]:
    """Lines under their titles, in order."""
    return [(title, [line for _, line in group]) for title, group in groupby(lines, itemgetter(0))]


def _row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"


def _ms(ms: float | None) -> str:
    if ms is None:
        return "-"
    if ms >= 1000:
        return f"{ms / 1000:.2f} s" if ms < 10_000 else f"{ms / 1000:.0f} s"
    return f"{ms:.2f} ms" if ms < 10 else f"{ms:.0f} ms"
