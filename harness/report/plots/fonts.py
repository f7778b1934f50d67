"""Measure, wrap and truncate text, without loading a font or Matplotlib.

The character widths are those of DejaVu Sans. A test compares them with the font.
"""

from __future__ import annotations

from bisect import bisect_right
from unicodedata import east_asian_width

from msgspec import Struct

from weaklink.harness.report.palette import TEXT_COLOR

# Matplotlib has the first of each list. A browser may lack it, and the second is as wide.
PROPORTIONAL_FAMILIES = ("DejaVu Sans", "Verdana")
MONOSPACED_FAMILIES = ("DejaVu Sans Mono", "Menlo")
_LINE_SPACING = 1.4  # As a multiple of the font size, like the next.
_MONOSPACED_WIDTH = 7.25 / 12
UNITS_PER_EM = 1000  # A character of this width is as wide as the font size.
_CHARACTERS = "".join(map(chr, range(32, 127))) + "·µ\N{EN DASH}→✓✗…"
_NORMAL_WIDTHS = """
    318 401 460 838 636 950 780 275 390 390 500 838 318 361 318 337 636 636 636 636 636 636 636
    636 636 636 337 337 838 838 838 531 1000 684 686 698 770 632 575 775 752 295 295 656 557 863
    748 787 603 787 695 635 611 732 684 989 685 611 685 390 337 390 838 500 500 613 635 550 635
    615 352 635 634 278 278 579 278 974 634 612 635 635 411 521 392 634 592 818 592 592 525 636
    337 636 838 318 636 500 838 838 838 1000
"""
_BOLD_WIDTHS = """
    348 456 521 838 696 1002 872 306 457 457 523 838 380 415 380 365 696 696 696 696 696 696 696
    696 696 696 400 400 838 838 838 580 1000 774 762 734 830 683 683 821 837 372 372 775 637 995
    837 850 733 850 770 720 682 812 774 1103 771 724 725 457 365 457 838 500 500 675 716 593 716
    678 435 716 712 343 343 665 343 1042 712 687 716 716 493 595 478 712 652 924 645 652 582 712
    365 712 838 380 736 500 838 838 838 1000
"""
WIDTHS_BY_WEIGHT = {
    "normal": dict(zip(_CHARACTERS, map(int, _NORMAL_WIDTHS.split()), strict=True)),
    "bold": dict(zip(_CHARACTERS, map(int, _BOLD_WIDTHS.split()), strict=True)),
}


class Font(Struct, frozen=True):
    """The size in points, the color and the weight of a text."""

    size: float
    color: str = TEXT_COLOR
    weight: str = "normal"
    is_monospaced: bool = False

    @property
    def line_height(self) -> float:
        return self.size * _LINE_SPACING

    def measure(self, text: str) -> float:
        """Return the width of a line of text. An unusual character counts as a wide one."""
        if self.is_monospaced:
            cells = sum(2 if east_asian_width(character) in "WF" else 1 for character in text)
            return self.size * _MONOSPACED_WIDTH * cells
        widths = WIDTHS_BY_WEIGHT[self.weight]
        units = sum(widths.get(character, UNITS_PER_EM) for character in text)
        return units * self.size / UNITS_PER_EM

    def truncate(self, text: str, width: float) -> str:
        """Shorten text with an ellipsis to fit `width`. Return "" if nothing fits."""
        if self.measure(text) <= width:
            return text

        def cut(end: int) -> str:
            return text[:end].rstrip() + "…"

        ends = range(2, len(text))
        fitting = bisect_right(ends, width, key=lambda end: self.measure(cut(end)))
        return cut(ends[fitting - 1]) if fitting else ""

    def wrap(self, text: str, width: float, max_lines: int | None = None) -> list[str]:
        """Wrap text at spaces to `width`. A word that is longer than a line is split.

        If `max_lines` is given, the text is truncated after that many lines.
        """
        lines: list[str] = []
        for word in text.split():
            if lines and self.measure(f"{lines[-1]} {word}") <= width:
                lines[-1] += f" {word}"
                continue
            lines.append("")
            for character in word:
                if lines[-1] and self.measure(lines[-1] + character) > width:
                    lines.append("")
                lines[-1] += character
        if max_lines is not None and len(lines) > max_lines:
            lines[max_lines - 1 :] = [self.truncate(" ".join(lines[max_lines - 1 :]), width)]
        return lines
