"""Matplotlib helpers for figures that are measured in points and render deterministically."""

from __future__ import annotations

import itertools
import warnings
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, TEXT_COLOR
from weaklink.harness.report.plots.fonts import UNITS_PER_EM, WIDTHS_BY_WEIGHT

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

OUTCOME_LABELS = {"ok": "ok", "info": "outcome unknown", "fail": "refused or failed"}
_SCALE_EXPONENTS = (1.0, 0.7, 0.5, 0.35, 0.25, 0.15, 0.0)  # See build_time_scale.
DPI = 100  # For PNG files: 1008 points become 1400 pixels.

_SVG_METADATA = {"Date": None, "Creator": None, "Format": None, "Type": None}
_RC_PARAMS = {
    "svg.fonttype": "none",  # Keep text searchable and selectable.
    "svg.hashsalt": "weaklink",
    "text.parse_math": False,  # Values may contain dollar signs.
    "text.usetex": False,  # A matplotlibrc in the working directory must not run LaTeX.
    "text.hinting": "no_hinting",  # Hinting is slow, and departs from `measure_text`.
    # Matplotlib has the first of each list. A browser may lack it, and the second is as wide.
    "font.family": ["sans-serif"],
    "font.sans-serif": ["DejaVu Sans", "Verdana"],
    "font.monospace": ["DejaVu Sans Mono", "Menlo"],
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
    """Apply Weaklink's fonts and colors while a figure is created and saved.

    Warnings are suppressed, so a character that the font lacks is silently drawn as a box.
    """
    from matplotlib import rc_context

    with rc_context(_RC_PARAMS), warnings.catch_warnings():  # type: ignore[arg-type]
        warnings.simplefilter("ignore")
        yield


def save_figure(figure: Figure, path: Path, *, png: bool = False) -> None:
    """Save a figure as SVG at `path`, and as PNG with the same stem if `png` is true."""
    from weaklink.harness.results.run_directory import write_atomic  # `check` needs no store.

    buffer = BytesIO()
    figure.savefig(buffer, format="svg", metadata=_SVG_METADATA)
    write_atomic(path, buffer.getvalue())
    if png:
        buffer = BytesIO()
        figure.savefig(buffer, format="png", dpi=DPI)
        write_atomic(path.with_suffix(".png"), buffer.getvalue())


def create_figure(width: float, height: float) -> Figure:
    """Create an empty white figure. The size is in points."""
    from matplotlib.figure import Figure

    return Figure((width / 72, height / 72), facecolor="white")


def add_point_axes(figure: Figure, x: float, y: float, width: float, height: float) -> Axes:
    """Add invisible axes whose unit is the point, with the origin at the top left.

    `x` and `y` are the offset of that origin from the figure's top left corner, in points.
    The limits are fixed, so add shapes with `add_artist`: `add_patch` would compute their extents.
    """
    w, h = figure.get_size_inches() * 72
    axes = figure.add_axes((x / w, 1 - (y + height) / h, width / w, height / h))
    axes.set_xlim(0, width)
    axes.set_ylim(height, 0)
    axes.set_axis_off()
    return axes


def measure_text(text: str, font_size: float, weight: str = "normal") -> float:
    """Return the width of a line of text, in points. An unusual character counts as a wide one."""
    widths = WIDTHS_BY_WEIGHT[weight]
    units = sum(widths.get(character, UNITS_PER_EM) for character in text)
    return units * font_size / UNITS_PER_EM


def truncate_to_width(text: str, max_width: float, font_size: float, weight: str = "normal") -> str:
    """Truncate text with an ellipsis to fit `max_width` points. Return "" if nothing fits."""
    if measure_text(text, font_size, weight) <= max_width:
        return text

    def truncate(end: int) -> str:
        return text[:end].rstrip() + "…"

    ends = range(2, len(text))
    fitting = bisect_right(
        ends, max_width, key=lambda end: measure_text(truncate(end), font_size, weight)
    )
    return truncate(ends[fitting - 1]) if fitting else ""


def wrap_to_width(
    text: str,
    max_width: float,
    font_size: float,
    max_lines: int | None = None,
    *,
    weight: str = "normal",
) -> list[str]:
    """Wrap text at spaces to `max_width` points. A word that is longer than a line is split.

    If `max_lines` is given, the text is truncated after that many lines.
    """

    def measure(part: str) -> float:
        return measure_text(part, font_size, weight)

    lines: list[str] = []
    for word in text.split():
        if lines and measure(f"{lines[-1]} {word}") <= max_width:
            lines[-1] += f" {word}"
            continue
        lines.append("")
        for character in word:
            if lines[-1] and measure(lines[-1] + character) > max_width:
                lines.append("")
            lines[-1] += character
    if max_lines is not None and len(lines) > max_lines:
        rest = " ".join(lines[max_lines - 1 :])
        lines[max_lines - 1 :] = [truncate_to_width(rest, max_width, font_size, weight)]
    return lines


class PiecewiseTimeScale(Struct, frozen=True):
    """A monotonic, piecewise linear map from `times` to the x coordinates `xs`, in points.

    `is_linear` is true if all pieces have the same slope.
    """

    times: tuple[Nanos, ...]
    xs: tuple[float, ...]
    is_linear: bool

    def __call__(self, time: Nanos) -> float:
        """Convert a time to an x coordinate, clamped to the ends of the scale."""
        times = self.times
        xs = self.xs
        if time <= times[0]:
            return xs[0]
        if time >= times[-1]:
            return xs[-1]
        i = bisect_right(times, time) - 1
        fraction = (time - times[i]) / (times[i + 1] - times[i])
        return xs[i] + fraction * (xs[i + 1] - xs[i])


def build_time_scale(timestamps: Iterable[Nanos], left: float, right: float) -> PiecewiseTimeScale:
    """Build a scale that spreads `timestamps` from `left` to `right`, and keeps them legible.

    If a linear scale would put two neighbors too close together, each gap's width is proportional
    to a power of its duration. The exponent is the largest that gives each gap 3.5% of the width. A
    read of 2 ms thus stays visible next to a partition of 10 s.
    """
    times = sorted(set(timestamps))
    if len(times) < 2:
        start = times[0] if times else 0
        times = [start - 1, start + 1]
    gaps = [later - earlier for earlier, later in itertools.pairwise(times)]
    fractions: list[float] = []
    exponent = 1.0
    for exponent in _SCALE_EXPONENTS:
        # Prefer a linear scale, even if it is barely legible.
        min_fraction = min(0.012 if exponent == 1.0 else 0.035, 0.6 / len(gaps))
        weights = [(gap / max(gaps)) ** exponent for gap in gaps]
        fractions = [weight / sum(weights) for weight in weights]
        if min(fractions) >= min_fraction:
            break

    xs = [left]
    x = left
    for fraction in fractions:
        x += fraction * (right - left)
        xs.append(x)
    return PiecewiseTimeScale(tuple(times), tuple(xs), exponent == 1.0)
