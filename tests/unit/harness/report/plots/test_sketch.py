"""The two writers of a sketch paint the same picture, and treat its text as text."""

from __future__ import annotations

import subprocess
import sys
from io import BytesIO
from pathlib import Path
from xml.etree import ElementTree

import numpy as np
import pytest
from PIL import Image, ImageOps

from tests.support.browser import Browser
from weaklink.harness.report.plots.figures import DPI
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import DASHES, Area, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch

MARKUP = '</text></svg><script>"$x^2$" &amp; \x1b\ud800'
SHOWN_MARKUP = '</text></svg><script>"$x^2$" &amp; \ufffd\ufffd'


def sketch_markup() -> Sketch:
    sketch = Sketch(400, 40)
    sketch.add_text(5, 5, MARKUP, Font(9))
    return sketch


def test_markup_in_a_text_stays_text_in_the_file_and_on_the_page(tmp_path: Path) -> None:
    sketch = sketch_markup()
    sketch.save(tmp_path / "plot.svg")
    file = ElementTree.parse(tmp_path / "plot.svg").getroot()
    element = ElementTree.fromstring(sketch.to_html('"><script>'))
    for root in (file, element):
        assert [text.text for text in root.iterfind(".//{*}text")] == [SHOWN_MARKUP]
    assert element.get("aria-label") == '"><script>'


def test_markup_in_a_text_stays_text_in_the_png(tmp_path: Path) -> None:
    sketch_markup().save(tmp_path / "plot.svg", png=True)
    left, _, right, _ = ImageOps.invert(Image.open(tmp_path / "plot.png")).getbbox()
    assert (right - left) * 72 / DPI == pytest.approx(Font(9).measure(SHOWN_MARKUP), abs=3)


@pytest.mark.slow
def test_plots_of_a_failure_do_not_import_matplotlib(tmp_path: Path) -> None:
    program = f"""
import sys
from pathlib import Path
from weaklink.harness.report import run_report
from weaklink.harness.report.plots import latency, rate, sketch, timeline
sketch.Sketch(10, 10).save(Path({str(tmp_path / "plot.svg")!r}), png=True)
assert "matplotlib" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def sketch_every_shape() -> Sketch:
    sketch = Sketch(360, 144)
    sketch.add_box(Area(10, 10, 90, 40), ShapeStyle("yellow", "black", 3, is_dashed=True))
    sketch.add_line([(0, 25), (120, 25)], "red", 4)  # Below the box, although it is added later.
    sketch.add_background(Area(100, 0, 140, 60), ShapeStyle("blue", opacity=0.5))
    sketch.add_arrow([(160, 10), (160, 40), (220, 40)], "green", 4)
    sketch.add_line([(230, 20), (350, 20)], "black", 4, DASHES)
    sketch.add_bars([(10, 60, 70), (80, 200, 70)], "purple", 10)
    sketch.add_dots([(250, 70), (290, 70)], "orange", 14)
    part = Sketch()
    part.add_box(Area(10, 90, 110, 130), ShapeStyle("cyan"))
    part.add_label((60, 110), "a  b", Font(16, is_monospaced=True), "middle")
    sketch.add_operation(7, part)
    sketch.add_label((130, 110), "start", Font(16, weight="bold"))
    sketch.add_label((350, 110), "end", Font(16, "red"), "end")
    return sketch


@pytest.mark.slow
def test_both_writers_paint_the_same_picture(browser: Browser, tmp_path: Path) -> None:
    sketch_every_shape().save(tmp_path / "plot.svg", png=True)
    (tmp_path / "page.html").write_text('<img src="plot.svg" width="500">')
    with browser.open(tmp_path / "page.html") as page:
        screenshot = BytesIO(page.locator("img").screenshot())
    # The two renderers smooth edges differently, so compare the means of 10 by 10 pixels.
    svg, png = (
        np.asarray(Image.open(file).convert("RGB").reduce(10), dtype=int)
        for file in (screenshot, tmp_path / "plot.png")
    )
    assert np.abs(svg - png).max() < 40
