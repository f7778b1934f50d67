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
from weaklink.harness.report.plots.palette import GRID_COLOR, MUTED_COLOR, TEXT_COLOR
from weaklink.harness.store.run_directory import write_atomic

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

OUTCOME_LABELS = {"ok": "ok", "info": "outcome unknown", "fail": "refused or failed"}
_SCALE_EXPONENTS = (1.0, 0.7, 0.5, 0.35, 0.25, 0.15, 0.0)  # of a scale, see there
DPI = 100  # of PNG files: 1008 points wide is 1400 pixels

_SVG_METADATA = {"Date": None, "Creator": None, "Format": None, "Type": None}
_RC_PARAMS = {
    "svg.fonttype": "none",  # text stays text: it can be searched and copied
    "svg.hashsalt": "weaklink",
    "text.parse_math": False,  # a value may hold a dollar sign
    "text.usetex": False,  # a matplotlibrc in the folder that we are in would have LaTeX run
    "font.family": ["DejaVu Sans"],
    "font.size": 9.0,
    "text.color": TEXT_COLOR,
    "axes.labelcolor": MUTED_COLOR,
    "axes.edgecolor": GRID_COLOR,
    "xtick.color": MUTED_COLOR,
    "ytick.color": MUTED_COLOR,
    "axes.unicode_minus": False,
    "agg.path.chunksize": 10_000,
}


@contextmanager
def use_plot_style() -> Iterator[None]:
    """Our fonts and colours while a picture is made and saved. A letter that the font lacks is
    drawn as a box, without a warning."""
    from matplotlib import rc_context

    with rc_context(_RC_PARAMS), warnings.catch_warnings():  # type: ignore[arg-type]
        warnings.simplefilter("ignore")
        yield


def save_figure(figure: Figure, path: Path, *, png: bool = False) -> None:
    """Write the figure as SVG at `path`, and as PNG beside it if asked."""
    buffer = BytesIO()
    figure.savefig(buffer, format="svg", metadata=_SVG_METADATA)
    write_atomic(path, buffer.getvalue())
    if png:
        buffer = BytesIO()
        figure.savefig(buffer, format="png", dpi=DPI)
        write_atomic(path.with_suffix(".png"), buffer.getvalue())


def create_figure(width: float, height: float) -> Figure:
    """An empty white figure of this size in points."""
    from matplotlib.figure import Figure

    return Figure((width / 72, height / 72), facecolor="white")


def add_point_axes(figure: Figure, x: float, y: float, width: float, height: float) -> Axes:
    """Bare axes of the figure whose own units are points, from their top left corner down;
    `x`, `y` is where that corner lies on the figure, also from the top left."""
    w, h = figure.get_size_inches() * 72
    axes = figure.add_axes((x / w, 1 - (y + height) / h, width / w, height / h))
    axes.set_xlim(0, width)
    axes.set_ylim(height, 0)
    axes.set_axis_off()
    return axes


@cache
def _get_renderer() -> Any:
    from matplotlib.backends.backend_agg import RendererAgg

    return RendererAgg(1, 1, 72)  # type: ignore[no-untyped-call]


@cache
def measure_text(text: str, font_size: float, weight: str = "normal") -> float:
    """How wide a line of text is, in points."""
    from matplotlib.font_manager import FontProperties

    font = FontProperties(family=["DejaVu Sans"], size=font_size, weight=weight)
    return float(_get_renderer().get_text_width_height_descent(text, font, False)[0])


def truncate_to_width(text: str, max_width: float, font_size: float, weight: str = "normal") -> str:
    """The text, cut with an ellipsis where it is wider than `max_width`; empty where nothing fits."""
    if measure_text(text, font_size, weight) <= max_width:
        return text

    def truncate(end: int) -> str:
        return text[:end].rstrip() + "…"

    ends = range(2, len(text))
    fitting = bisect_right(
        ends, max_width, key=lambda end: measure_text(truncate(end), font_size, weight)
    )
    return truncate(ends[fitting - 1]) if fitting else ""


def wrap_to_width(text: str, max_width: float, font_size: float, max_lines: int = 4) -> list[str]:
    """The text in lines no wider than `max_width`, broken at spaces; the last one cut if need be."""
    wrapped: list[str] = []
    remaining = text.split()
    while remaining and len(wrapped) < max_lines:
        if len(wrapped) == max_lines - 1:
            wrapped.append(truncate_to_width(" ".join(remaining), max_width, font_size))
            break
        count = 1
        while (
            count < len(remaining)
            and measure_text(" ".join(remaining[: count + 1]), font_size) <= max_width
        ):
            count += 1
        wrapped.append(truncate_to_width(" ".join(remaining[:count]), max_width, font_size))
        remaining = remaining[count:]
    return wrapped


class PiecewiseTimeScale(Struct, frozen=True):
    """Times to points on paper, in straight pieces between `times`; it never goes backwards.

    `is_linear` says that every second is as wide as any other.
    """

    times: tuple[Nanos, ...]
    xs: tuple[float, ...]
    is_linear: bool

    def __call__(self, time: Nanos) -> float:
        """The x of a time; times outside lie on the nearest end."""
        times, xs = self.times, self.xs
        if time <= times[0]:
            return xs[0]
        if time >= times[-1]:
            return xs[-1]
        i = bisect_right(times, time) - 1
        fraction = (time - times[i]) / (times[i + 1] - times[i])
        return xs[i] + fraction * (xs[i + 1] - xs[i])


def build_time_scale(timestamps: Iterable[Nanos], left: float, right: float) -> PiecewiseTimeScale:
    """A scale over the marks, the first at `left` and the last at `right`.

    Where two neighbouring marks would be closer than 3.5 % of the width, each gap gets a width
    that grows with a power of its length below one: the highest power that keeps them apart. So a
    read of 2 ms can be seen beside a partition of 10 s.
    """
    times = sorted(set(timestamps))
    if len(times) < 2:
        start = times[0] if times else 0
        times = [start - 1, start + 1]
    gaps = [b - a for a, b in itertools.pairwise(times)]
    fractions: list[float] = []
    exponent = 1.0
    for exponent in _SCALE_EXPONENTS:
        # true if at all legible
        min_fraction = min(0.012 if exponent == 1.0 else 0.035, 0.6 / len(gaps))
        weights = [(gap / max(gaps)) ** exponent for gap in gaps]
        fractions = [w / sum(weights) for w in weights]
        if min(fractions) >= min_fraction:
            break
    xs, x = [left], left
    for fraction in fractions:
        x += fraction * (right - left)
        xs.append(x)
    return PiecewiseTimeScale(tuple(times), tuple(xs), exponent == 1.0)
