"""The picture of a trail: a line for each node, time downwards, each step in words."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from weaklink.harness.analysis.fault_intervals import FaultInterval, faults_of
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.formatting import at_time, clean
from weaklink.harness.report.plots.canvas import drawing, figure, fit, save, sheet, width, wrap
from weaklink.harness.report.plots.palette import FAINT, INK, RED, SOFT, band_colour
from weaklink.harness.store.causal_trace import Step

WIDTH, MARGIN, LEFT = 1008.0, 22.0, 112.0
LANE, LANES = 44.0, 330.0  # the most for one node, and for all
LINE, GAP, SIZE = 12.5, 8.0, 8.5
SHOWN = 10  # steps; the brief has all
MOST_PARTS = 6  # of a line
LONGEST = 240  # characters of a line that are measured


def draw(
    path: Path, title: str, sentence: str, steps: Sequence[Step], faults: Sequence[FaultInterval]
) -> None:
    """Write the picture at `path` (.svg), with a PNG beside it."""
    with drawing():
        save(_Picture(title, sentence, _shown(steps), faults_of(faults)).figure, path, png=True)


def _shown(steps: Sequence[Step]) -> list[Step]:
    """The steps that matter most, in order."""
    return sorted(sorted(steps, key=lambda step: step.rank)[:SHOWN], key=lambda step: step.number)


class _Picture:
    """Gives each step, and each start and end of a fault, a row of its own."""

    def __init__(
        self, title: str, sentence: str, steps: Sequence[Step], faults: Sequence[FaultInterval]
    ) -> None:
        names = {step.node for step in steps} | {step.source for step in steps if step.source}
        lane = min(LANE, LANES / len(names))
        order = sorted(names, key=lambda name: (name[:1] == "c", len(name), name))
        self.x = {name: LEFT + lane * (i + 0.5) for i, name in enumerate(order)}
        self.words = LEFT + lane * len(names) + 14
        head = wrap(clean(sentence)[: 4 * LONGEST], WIDTH - 2 * MARGIN, 10.5, 3)
        top = 44 + 15 * len(head) + 36
        first, last = steps[0].time, steps[-1].time
        faults = [fault for fault in faults if fault.start <= last and fault.end >= first][-6:]
        rows: list[tuple[Nanos, Step | tuple[FaultInterval, str]]] = [
            (f.start, (f, "begins")) for f in faults
        ]
        rows += [(f.end, (f, "ends")) for f in faults if f.ended and f.end <= last]
        rows = sorted([*rows, *((step.time, step) for step in steps)], key=lambda row: row[0])
        ys: list[float] = [top]
        for _, row in rows:
            ys.append(ys[-1] + GAP + LINE * (len(_lines(row)) if isinstance(row, Step) else 1))
        self.figure = figure(WIDTH, ys[-1] + 8)
        self.axes = sheet(self.figure, 0, 0, WIDTH, ys[-1] + 8)
        self._text(MARGIN, 22, title, 14, weight="bold", color=RED)
        for i, line in enumerate(head):
            self._text(MARGIN, 44 + 15 * i, line, 10.5)
        note = "The steps that led there. Time runs downwards, not to scale. Arrows are messages."
        self._text(self.words, top - 22, note, SIZE, color=SOFT)
        for name, x in self.x.items():
            self._text(x, top - 22, fit(clean(name), lane, SIZE), SIZE, weight="bold", ha="center")
            self.axes.plot([x, x], [top - 13, ys[-1] - GAP], color=FAINT, lw=1.2, zorder=1)
        self.y: dict[int, float] = {}
        for (time, row), y in zip(rows, ys, strict=False):
            self._text(MARGIN + 18, y, at_time(time), 8, color=SOFT)
            if isinstance(row, Step):
                self._step(row, y, is_last=row.rank == 1)
            else:
                fault, event = row
                self._fault(f"{fault.label} {event}", y, band_colour(fault.kind))

    def _step(self, step: Step, y: float, *, is_last: bool) -> None:
        """A dot, the arrow of its message, and its words. The arrow comes from the step that sent
        it, or else from the sender's line."""
        x, colour = self.x[step.node], RED if is_last else INK
        self.y[step.number] = y
        self._text(MARGIN, y, str(step.number), 8, weight="bold", color=colour)
        self.axes.plot([x], [y], marker="o", ms=8 if is_last else 5, color=colour, zorder=4)
        if step.source:
            start = self.x[step.source], self.y.get(step.cause or 0, y - GAP)
            style = {"arrowstyle": "-|>", "lw": 0.9, "shrinkA": 0, "shrinkB": 3, "color": colour}
            self.axes.annotate("", (x, y), start, arrowprops={**style, "mutation_scale": 8})
        for i, parts in enumerate(_lines(step)):
            weight, indent = ("normal", 10) if i else ("bold", 0)
            words = _within(parts, WIDTH - MARGIN - self.words - indent, weight)
            self._text(self.words + indent, y + i * LINE, words, SIZE, weight=weight, color=colour)

    def _fault(self, words: str, y: float, colour: str) -> None:
        self.axes.axhspan(y - 8, y + 8, 0.015, 0.985, color=colour, alpha=0.35, lw=0, zorder=0)
        words = fit(clean(words)[-LONGEST:], WIDTH - MARGIN - self.words, SIZE)
        self._text(self.words, y, words, SIZE)

    def _text(self, x: float, y: float, words: str, size: float, **style: Any) -> None:
        self.axes.text(x, y, words, size=size, va="center", **style)


def _lines(step: Step) -> list[Sequence[str]]:
    """What a node got, did and changed: the parts of each line."""
    changed = [f"changes {part}" for part in step.changed[:1]] + list(step.changed[1:])
    return [parts for parts in ([f"{step.node} {step.got}"], step.did, changed) if parts]


def _within(parts: Sequence[str], room: float, weight: str) -> str:
    """As many whole parts as there is room for. What is nested in a message goes first."""
    parts = [clean(part[: 4 * LONGEST]) for part in parts[:MOST_PARTS]]
    if width("; ".join(parts)[:LONGEST], SIZE, weight) > room:
        parts = [_outline(part) for part in parts]
    while len(parts) > 1 and width("; ".join(parts)[:LONGEST], SIZE, weight) > room:
        parts.pop()
    if width(parts[0][:LONGEST], SIZE, weight) > room:
        parts = [_outline(parts[0], 1)]
    return fit("; ".join(parts)[:LONGEST], room, SIZE, weight)


def _outline(text: str, levels: int = 2) -> str:
    """The text without what is in so many levels of brackets.

    >>> _outline("Append(term=3, entries=[Entry(term=3)]) to n1")
    'Append(term=3, entries=[…]) to n1'
    """
    kept, depth = "", 0
    for letter in text:
        depth -= letter in ")]}"
        kept += letter if depth < levels else "" if kept.endswith("…") else "…"
        depth += letter in "([{"
    return kept
