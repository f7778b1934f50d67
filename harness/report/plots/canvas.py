"""The paper pictures are drawn on: sizes in points, one font, the same bytes every time."""

from __future__ import annotations

import itertools
import warnings
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import cache
from io import BytesIO
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.report.plots.palette import FAINT, INK, SOFT
from weaklink.harness.store.run_directory import write_whole

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

OUTCOME_WORDS = {"ok": "ok", "info": "outcome unknown", "fail": "refused or failed"}
_POWERS = (1.0, 0.7, 0.5, 0.35, 0.25, 0.15, 0.0)  # of a scale, see there
DPI = 100  # of PNG files: 1008 points wide is 1400 pixels

_METADATA = {"Date": None, "Creator": None, "Format": None, "Type": None}
_STYLE = {
    "svg.fonttype": "none",  # text stays text: it can be searched and copied
    "svg.hashsalt": "weaklink",
    "text.parse_math": False,  # a value may hold a dollar sign
    "text.usetex": False,  # a matplotlibrc in the folder that we are in would have LaTeX run
    "font.family": ["DejaVu Sans"],
    "font.size": 9.0,
    "text.color": INK,
    "axes.labelcolor": SOFT,
    "axes.edgecolor": FAINT,
    "xtick.color": SOFT,
    "ytick.color": SOFT,
    "axes.unicode_minus": False,
    "agg.path.chunksize": 10_000,
}


@contextmanager
def drawing() -> Iterator[None]:
    """Our fonts and colours while a picture is made and saved. A letter that the font lacks is
    drawn as a box, without a warning."""
    from matplotlib import rc_context

    with rc_context(_STYLE), warnings.catch_warnings():  # type: ignore[arg-type]
        warnings.simplefilter("ignore")
        yield


def save(figure: Figure, path: Path, *, png: bool = False) -> None:
    """Write the figure as SVG at `path`, and as PNG beside it if asked."""
    made = BytesIO()
    figure.savefig(made, format="svg", metadata=_METADATA)
    write_whole(path, made.getvalue())
    if png:
        made = BytesIO()
        figure.savefig(made, format="png", dpi=DPI)
        write_whole(path.with_suffix(".png"), made.getvalue())


def figure(width: float, height: float) -> Figure:
    """An empty white figure of this size in points."""
    from matplotlib.figure import Figure

    return Figure((width / 72, height / 72), facecolor="white")


def sheet(figure: Figure, x: float, y: float, width: float, height: float) -> Axes:
    """Bare axes of the figure whose own units are points, from their top left corner down;
    `x`, `y` is where that corner lies on the figure, also from the top left."""
    w, h = figure.get_size_inches() * 72
    axes = figure.add_axes((x / w, 1 - (y + height) / h, width / w, height / h))
    axes.set_xlim(0, width)
    axes.set_ylim(height, 0)
    axes.set_axis_off()
    return axes


@cache
def _renderer() -> Any:
    from matplotlib.backends.backend_agg import RendererAgg

    return RendererAgg(1, 1, 72)  # type: ignore[no-untyped-call]


@cache
def width(text: str, size: float, weight: str = "normal") -> float:
    """How wide a line of text is, in points."""
    from matplotlib.font_manager import FontProperties

    font = FontProperties(family=["DejaVu Sans"], size=size, weight=weight)
    return float(_renderer().get_text_width_height_descent(text, font, False)[0])


def fit(text: str, room: float, size: float, weight: str = "normal") -> str:
    """The text, cut with an ellipsis where it is wider than `room`; empty where nothing fits."""
    if width(text, size, weight) <= room:
        return text

    def cut(end: int) -> str:
        return text[:end].rstrip() + "…"

    ends = range(2, len(text))
    fitting = bisect_right(ends, room, key=lambda end: width(cut(end), size, weight))
    return cut(ends[fitting - 1]) if fitting else ""


def wrap(text: str, room: float, size: float, lines: int = 4) -> list[str]:
    """The text in lines no wider than `room`, broken at spaces; the last one cut if need be."""
    wrapped: list[str] = []
    rest = text.split()
    while rest and len(wrapped) < lines:
        if len(wrapped) == lines - 1:
            wrapped.append(fit(" ".join(rest), room, size))
            break
        count = 1
        while count < len(rest) and width(" ".join(rest[: count + 1]), size) <= room:
            count += 1
        wrapped.append(fit(" ".join(rest[:count]), room, size))
        rest = rest[count:]
    return wrapped


class Scale(Struct, frozen=True):
    """Times to points on paper, in straight pieces between `times`; it never goes backwards.

    `true` says that every second is as wide as any other.
    """

    times: tuple[Nanos, ...]
    xs: tuple[float, ...]
    true: bool

    def __call__(self, time: Nanos) -> float:
        """The x of a time; times outside lie on the nearest end."""
        times, xs = self.times, self.xs
        if time <= times[0]:
            return xs[0]
        if time >= times[-1]:
            return xs[-1]
        i = bisect_right(times, time) - 1
        part = (time - times[i]) / (times[i + 1] - times[i])
        return xs[i] + part * (xs[i + 1] - xs[i])


def scale(marks: Iterable[Nanos], left: float, right: float) -> Scale:
    """A scale over the marks, the first at `left` and the last at `right`.

    Where two neighbouring marks would be closer than 3.5 % of the width, each gap gets a width
    that grows with a power of its length below one: the highest power that keeps them apart. So a
    read of 2 ms can be seen beside a partition of 10 s.
    """
    times = sorted(set(marks))
    if len(times) < 2:
        start = times[0] if times else 0
        times = [start - 1, start + 1]
    gaps = [b - a for a, b in itertools.pairwise(times)]
    shares: list[float] = []
    power = 1.0
    for power in _POWERS:
        floor = min(0.012 if power == 1.0 else 0.035, 0.6 / len(gaps))  # true if at all legible
        weights = [(gap / max(gaps)) ** power for gap in gaps]
        shares = [w / sum(weights) for w in weights]
        if min(shares) >= floor:
            break
    xs, x = [left], left
    for share in shares:
        x += share * (right - left)
        xs.append(x)
    return Scale(tuple(times), tuple(xs), power == 1.0)
