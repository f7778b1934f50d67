"""Write simple SVG drawings directly, because importing Matplotlib costs as much as a short run.

Coordinates are in points, from the top left corner. Later shapes cover earlier ones.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Literal

from markupsafe import escape

from weaklink.harness.history.formatting import strip_control_chars
from weaklink.harness.report.palette import MUTED_COLOR
from weaklink.harness.results.run_directory import write_atomic

Point = tuple[float, float]
_STYLE = "text { font-family: 'DejaVu Sans', Verdana, sans-serif } path { fill: none }"
_CENTER_TO_BASELINE = 0.33  # As a fraction of the font size.


class SvgDrawing:
    """A drawing with a white background."""

    def __init__(self, width: float, height: float) -> None:
        self._elements = [
            f'<svg width="{width:g}pt" height="{height:g}pt" viewBox="0 0 {width:g} {height:g}" '
            'xmlns="http://www.w3.org/2000/svg" version="1.1">',
            f"<defs><style>{_STYLE}</style></defs>",
        ]
        self.add_rectangle((0, 0), (width, height), "white")

    def add_rectangle(
        self, top_left: Point, bottom_right: Point, color: str, opacity: float = 1.0
    ) -> None:
        left, top = top_left
        right, bottom = bottom_right
        self.add_polygon([top_left, (right, top), bottom_right, (left, bottom)], color, opacity)

    def add_polygon(self, corners: Iterable[Point], color: str, opacity: float = 1.0) -> None:
        self._elements.append(
            f'<polygon points="{_format_points(corners)}" fill="{color}" opacity="{opacity:g}"/>'
        )

    def add_line(self, start: Point, end: Point, color: str, width: float) -> None:
        self.add_lines([(start, end)], color, width)

    def add_lines(self, lines: Iterable[Iterable[Point]], color: str, width: float) -> None:
        """Draw a separate line through each sequence of points."""
        commands = [f"M{_format_points(line)}" for line in lines]
        self._add_path(commands, color, width, "butt")

    def add_bars(
        self, bars: Iterable[tuple[float, float, float]], color: str, height: float
    ) -> None:
        """Draw a horizontal bar for each `(left, right, y of the center)`."""
        commands = [f"M{left:.1f} {y:.1f}H{right:.1f}" for left, right, y in bars]
        self._add_path(commands, color, height, "butt")

    def add_dots(self, centers: Iterable[Point], color: str, diameter: float) -> None:
        # A line of no length with round ends takes a third of the space of a <circle>.
        self._add_path([f"M{x:.1f} {y:.1f}h0" for x, y in centers], color, diameter, "round")

    def add_text(
        self,
        position: Point,
        text: str,
        size: float,
        color: str = MUTED_COLOR,
        *,
        anchor: Literal["start", "middle", "end"] = "start",
        weight: Literal["normal", "bold"] = "normal",
    ) -> None:
        """Draw a line of untrusted text, vertically centered on `position`."""
        x, y = position
        self._elements.append(
            f'<text x="{x:.1f}" y="{y + size * _CENTER_TO_BASELINE:.1f}" font-size="{size:g}" '
            f'fill="{color}" text-anchor="{anchor}" font-weight="{weight}">'
            f"{escape(strip_control_chars(text))}</text>"
        )

    def save(self, path: Path) -> None:
        write_atomic(path, "\n".join([*self._elements, "</svg>\n"]).encode())

    def _add_path(self, commands: list[str], color: str, width: float, line_cap: str) -> None:
        if commands:
            self._elements.append(
                f'<path d="{"".join(commands)}" stroke="{color}" stroke-width="{width:g}" '
                f'stroke-linecap="{line_cap}"/>'
            )


def _format_points(points: Iterable[Point]) -> str:
    return " ".join(f"{x:.1f} {y:.1f}" for x, y in points)
