"""The charts of a whole run, read back from their SVG files by the labels on their axes."""

from __future__ import annotations

import math
import re
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import pytest

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.report.palette import OUTCOME_COLORS
from weaklink.harness.report.plots import latency, rate, timeline
from weaklink.harness.report.plots.fonts import UNITS_PER_EM, WIDTHS_BY_WEIGHT


def find_shape(path: Path, selector: str, attribute: str) -> list[tuple[float, float]]:
    """Return the points of the last matching shape, which is not the one in the legend."""
    text = ET.parse(path).findall(f".//{{*}}{selector}")[-1].attrib[attribute]
    return [(float(x), float(y)) for x, y in re.findall(r"([\d.]+) ([\d.]+)", text)]


def find_y_ticks(path: Path) -> dict[str | None, float]:
    labels = ET.parse(path).findall(".//{*}text[@text-anchor='end']")
    return {label.text: float(label.attrib["y"]) - 2.6 for label in labels}  # Above the baseline.


def test_latency_dots_are_at_their_start_times_and_latencies(builder: Any, tmp_path: Path) -> None:
    for second, duration in [(1, MS), (4, 100 * MS), (9, 10 * MS)]:
        builder.add_op(0, "read", None, second * SECOND, second * SECOND + duration)
    path = tmp_path / "latency.svg"
    latency.plot_latency(path, builder.build_history(), [])

    x_ticks = {text.text: float(text.attrib["x"]) for text in ET.parse(path).findall(".//{*}text")}
    y_ticks = find_y_ticks(path)
    dots = find_shape(path, f"path[@stroke='{OUTCOME_COLORS['ok']}']", "d")
    for dot, (x, y) in zip(dots, [("1", "1 ms"), ("4", "100 ms"), ("9", "10 ms")], strict=True):
        assert math.dist(dot, (x_ticks[x], y_ticks[y])) < 0.3


def test_failures_are_stacked_on_the_rate_of_successes(builder: Any, tmp_path: Path) -> None:
    for i in range(300):  # For 10 seconds, 20 successes and 10 failures per second.
        start = i // 3 * 100 * MS
        builder.add_op(i % 3, "read", None, start, start + MS, "ok" if i % 3 else "fail")
    path = tmp_path / "rate.svg"
    rate.plot_rate(path, builder.build_history(), [])

    for outcome, label in [("ok", "20"), ("fail", "30")]:
        corners = find_shape(path, f"polygon[@fill='{OUTCOME_COLORS[outcome]}']", "points")
        (y,) = {y for _, y in corners[1:-1]}
        assert y == pytest.approx(find_y_ticks(path)[label], abs=0.3)


def test_instant_operation_with_markup_in_its_name_is_drawn(builder: Any, tmp_path: Path) -> None:
    builder.add_op(0, "<script>&\x00", None, 0, 0)
    history = builder.build_history()
    path = tmp_path / "chart.svg"
    timeline.plot_timeline(path, history, [], [], concurrency=1)
    for plot in (latency.plot_latency, rate.plot_rate):
        plot(path, history, [])
        assert "<script>&" in "".join(ET.parse(path).getroot().itertext())


@pytest.mark.parametrize(
    ("weight", "file"), [("normal", "DejaVuSans.ttf"), ("bold", "DejaVuSans-Bold.ttf")]
)
def test_character_widths_are_those_of_the_font(weight: str, file: str) -> None:
    from matplotlib import get_data_path
    from PIL import ImageFont

    font = ImageFont.truetype(f"{get_data_path()}/fonts/ttf/{file}", UNITS_PER_EM)
    widths = WIDTHS_BY_WEIGHT[weight]
    assert widths == pytest.approx({text: font.getlength(text) for text in widths}, abs=2)
