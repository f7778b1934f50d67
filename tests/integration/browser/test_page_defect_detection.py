"""The page checks in tests/support/browser.py detect each kind of defect."""

from __future__ import annotations

from pathlib import Path

from tests.support.browser import Browser

DEFECTIVE_PAGE = """<!doctype html><meta name="viewport" content="width=device-width">
<style>@media (prefers-color-scheme: dark) { .night { background: #333 } }</style>
<p>fine <a href="#">and a link</a></p>
<p style="color: #767676">just dark enough</p>
<div style="overflow-x: auto"><p style="width: 2000px; text-align: right">scrolled to</p></div>
<p style="width: 600px">wide</p>
<p style="width: 20px; overflow: hidden">clipped</p>
<p>under<span style="margin-left: -30px">over</span></p>
<p style="font-size: 6px">tiny</p>
<p style="color: #888">pale</p>
<p class="night">by night</p>
<svg width="200" height="40"><rect width="90" height="40" fill="#444"/>
<text x="5" y="20">on a bar</text><text x="160" y="20">off the edge</text></svg>
<p style="cursor: pointer">mouse only</p>
<button style="outline: none">no ring</button>
<img src="http://127.0.0.1:9/x.png" alt="">
<img src="data:image/svg+xml,<svg xmlns='http://www.w3.org/2000/svg' width='900' height='9'/>"
  style="max-width: 100%" alt="squeezed">
<script>missing()</script>
"""


def test_every_kind_of_defect_is_detected_without_false_positives(
    browser: Browser, tmp_path: Path
) -> None:
    (tmp_path / "page.html").write_text(DEFECTIVE_PAGE)
    defects = browser.find_problems(tmp_path / "page.html")
    for fragment in (
        "390: the page is 608 pixels wide",
        "'clipped' is cut off",
        "'off the edge' is cut off",
        "'under' overlaps 'over'",
        "'tiny' is too small",
        "360: the image 'squeezed' is too small",
        "light: 'pale' has a contrast of 3.54",
        "dark: 'by night' has a contrast",
        "'on a bar' has a contrast",
        "Tab does not reach <p> 'mouse only'",
        "<button> 'no ring' does not show its focus",
        "asks the network for http://127.0.0.1:9/x.png",
        "missing is not defined",
    ):
        assert any(fragment in defect for defect in defects), (fragment, defects)
    for fragment in ("'fine", "a link", "enough", "scrolled", "1400: the", "light: 'by night"):
        assert not any(fragment in defect for defect in defects), (fragment, defects)
