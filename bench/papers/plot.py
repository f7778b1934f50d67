"""Shared style for the plots of claims.

Values from papers are hollow or dashed. Measured values are filled or solid.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from weaklink.harness.report.palette import MUTED_COLOR, TEXT_COLOR
from weaklink.harness.report.plots.figures import create_figure, use_plot_style

if TYPE_CHECKING:
    from matplotlib.axes import Axes

BLUE = "#0B63CE"
RED = "#D1495B"
GREEN = "#2A8C4A"
PURPLE = "#7A4FBF"
ORANGE = "#D9822B"
GRAY = "#6B7580"
FAULT_BAND = "#F6DEDC"  # Shades the intervals in which a fault is active.
WIDTH = 620.0  # In points.
HEIGHT = 400.0  # In points.


@contextmanager
def open_panels(
    path: Path, count: int = 1, *, width: float = WIDTH, height: float = HEIGHT
) -> Iterator[list[Axes]]:
    """Yield a row of `count` axes, and save the figure to `path` as a PNG on exit."""
    with use_plot_style():
        fig = create_figure(width, height)
        axes = [fig.add_subplot(1, count, i + 1) for i in range(count)]
        for panel in axes:
            panel.grid(color="#E3E6E9", lw=0.6)
            panel.set_axisbelow(True)
            panel.spines[["top", "right"]].set_visible(False)
        yield axes
        fig.tight_layout()
        fig.savefig(path, format="png", dpi=130, metadata={"Software": None})


def set_title(axes: Axes, text: str) -> None:
    """Set a bold, left-aligned title."""
    axes.set_title(text, loc="left", weight="bold", color=TEXT_COLOR, fontsize=10)


def add_legend(axes: Axes, location: Any = "best") -> None:
    """Add a frameless legend."""
    axes.legend(loc=location, frameon=False, labelcolor=MUTED_COLOR, fontsize=8.5)


def use_plain_tick_labels(axis: Any) -> None:
    """Label a logarithmic axis with plain numbers, such as 1,000, instead of powers of ten."""
    from matplotlib.ticker import FuncFormatter, NullFormatter

    axis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:,.10g}"))
    axis.set_minor_formatter(NullFormatter())
