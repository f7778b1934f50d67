"""Matplotlib helpers for figures that are measured in points and render deterministically."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import TYPE_CHECKING

from weaklink.harness.base.file_markers import FileKind
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, TEXT_COLOR
from weaklink.harness.report.plots.fonts import MONOSPACED_FAMILIES, PROPORTIONAL_FAMILIES

if TYPE_CHECKING:
    from matplotlib.figure import Figure

DPI = 100  # For PNG files: 1008 points become 1400 pixels.

_SVG_METADATA = {"Date": None, "Creator": None, "Format": None, "Type": None}
_RC_PARAMS = {
    "svg.fonttype": "none",  # Keep text searchable and selectable.
    "svg.hashsalt": "weaklink",
    "text.parse_math": False,  # Values may contain dollar signs.
    "text.usetex": False,  # A matplotlibrc in the working directory must not run LaTeX.
    "text.hinting": "no_hinting",  # Hinting is slow, and departs from `Font.measure`.
    "font.family": ["sans-serif"],
    "font.sans-serif": list(PROPORTIONAL_FAMILIES),
    "font.monospace": list(MONOSPACED_FAMILIES),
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


def save_figure(figure: Figure, path: Path) -> None:
    """Save a figure as SVG at `path`, and as PNG with the same stem."""
    from weaklink.harness.results.atomic_files import write_atomic  # `check` needs no store.

    buffer = BytesIO()
    figure.savefig(buffer, format="svg", metadata=_SVG_METADATA)
    write_atomic(path, buffer.getvalue())
    buffer = BytesIO()
    figure.savefig(buffer, format="png", dpi=DPI, metadata={"Comment": FileKind.PLOT.marker})
    write_atomic(path.with_suffix(".png"), buffer.getvalue())


def create_figure(width: float, height: float) -> Figure:
    """Create an empty white figure. The size is in points."""
    from matplotlib.figure import Figure

    return Figure((width / 72, height / 72), facecolor="white")
