"""Draw the plot of a checker's result, and check the geometry of the figure."""

from __future__ import annotations

from pathlib import Path

from matplotlib.colors import to_hex

from scripts.draw_gallery import Plot
from tests.support.figure_geometry import (
    find_layout_flaws,
    find_legend_flaws,
    read_arrow_legend,
    record_figures,
)
from weaklink.harness.report.edge_kinds import EDGE_KINDS


def draw_and_check_layout(plot: Plot, directory: Path) -> Path:
    """Return the plot's file, after asserting that all text is legible and the legend complete."""
    with record_figures() as figures:
        svg = plot.draw(directory)
    (figure,) = figures
    flaws = find_layout_flaws(figure)
    legend = {
        (text.rpartition("(")[2].removesuffix(")"), color)
        for text, color in read_arrow_legend(figure).items()
    }
    for anomaly in plot.result.anomalies:
        flaws += find_legend_flaws(figure)
        # Some kinds of arrow share a color, so the colors alone could hide a missing entry.
        for edge in anomaly.proof.cycle:
            kind = EDGE_KINDS.get(edge.kind)
            if kind and (kind.term, to_hex(kind.color)) not in legend:
                flaws.append(f"the legend lacks {kind.term!r}")
    assert not flaws, f"{svg}: {flaws}"
    return svg
