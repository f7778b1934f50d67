"""Pages in a real Chromium: the fixture `browser`, and what must hold of every page.

    @pytest.mark.real
    @pytest.mark.ci
    def test_the_page_can_be_read(browser: Browser, tmp_path: Path) -> None:
        assert browser.flaws(tmp_path / "report.html") == []

`python -m tests.support.browser FOLDER PAGE...` prints the flaws of pages, and saves screenshots in
FOLDER.
"""

from __future__ import annotations

import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import Any

import numpy as np
import pytest

WIDTHS = (1400, 390)  # a desk, a phone
SCHEMES = ("light", "dark")
CONTRAST = 4.5  # the least for text, by WCAG 2
MOST_TABS = 1_000

_MEASURES = Path(__file__).with_suffix(".js")
# Two screenshots that differ only in the text tell its colour and what is behind it, whatever
# shapes, filters and opacities make them. Thick letters have pixels that are not blended.
_NO_TEXT = """* { -webkit-text-fill-color: transparent !important; }
    svg text { fill: none !important; stroke: none !important; }"""
_THICK_TEXT = """* { -webkit-text-stroke-width: 2px !important; }
    svg text { stroke: var(--fill) !important; stroke-width: 2px !important;
      vector-effect: non-scaling-stroke; }"""


class Browser:
    """Opens pages from disk."""

    def __init__(self, chromium: Any) -> None:
        self._chromium = chromium
        self.errors: list[str] = []  # of the page that was opened last

    @contextmanager
    def open(self, path: Path, width: int = WIDTHS[0], scheme: str = "light") -> Iterator[Any]:
        """The page, as Playwright has it. Errors in its console and requests to the network, which
        are refused, go to `errors`."""
        errors = self.errors = []

        def refuse(route: Any) -> None:
            errors.append(f"asks the network for {route.request.url}")
            route.abort()

        page = self._chromium.new_page(
            viewport={"width": width, "height": 900}, color_scheme=scheme
        )
        try:
            page.set_default_timeout(120_000)
            page.route(lambda url: not url.startswith("file:"), refuse)
            page.on("pageerror", lambda error: errors.append(f"error: {error}"))
            page.on("console", lambda m: m.type == "error" and errors.append(f"error: {m.text}"))
            page.add_init_script(path=_MEASURES)
            page.goto(path.resolve().as_uri())
            yield page
        finally:
            page.close()

    def flaws(self, path: Path, screenshots: Path | None = None) -> list[str]:
        """All that is wrong with a page at each width, in light and dark, with its <details> open.
        Screenshots of the page as it opens are saved as `screenshots`-WIDTH-SCHEME.png."""
        found = []
        for width in WIDTHS:
            with self.open(path, width) as page:
                for scheme in SCHEMES if screenshots else ():
                    page.emulate_media(color_scheme=scheme)
                    page.screenshot(path=f"{screenshots}-{width}-{scheme}.png", full_page=True)
                page.evaluate("document.querySelectorAll('details').forEach(d => d.open = true)")
                found += [f"{width}: {flaw}" for flaw in misplaced(page)]
                for scheme in SCHEMES:
                    page.emulate_media(color_scheme=scheme)
                    found += [f"{width}, {scheme}: {flaw}" for flaw in too_pale(page)]
                found += [f"{width}: {flaw}" for flaw in (*out_of_reach(page), *self.errors)]
        return list(dict.fromkeys(found))


def misplaced(page: Any) -> list[str]:
    """Whether the page scrolls sideways, and which texts are cut off, tiny or overlap."""
    return list(page.evaluate("measures.misplaced()"))


def too_pale(page: Any) -> list[str]:
    """The texts that have too little contrast with what is behind them."""
    texts = page.evaluate("measures.inView()")
    behind, letters = _pixels(page, _NO_TEXT), _pixels(page, _THICK_TEXT)
    pale = []
    for text, left, top, right, bottom in texts:
        a, b = (_luminance(image[top:bottom, left:right]) + 0.05 for image in (behind, letters))
        ratios = np.maximum(a / b, b / a)[a != b]
        ratio = np.quantile(ratios, 0.9) if ratios.size else 1.0
        if ratio < CONTRAST:
            pale.append(f"{text!r} has a contrast of {ratio:.2f}")
    return pale


def out_of_reach(page: Any) -> list[str]:
    """What a mouse can operate but Tab does not reach, and what does not show that it has focus."""
    for _ in range(MOST_TABS):
        page.keyboard.press("Tab")
        if not page.evaluate("measures.noteFocus()"):
            break
    return list(page.evaluate("measures.outOfReach()"))


def _pixels(page: Any, style: str) -> Any:
    from PIL import Image  # which comes with matplotlib

    shot = page.screenshot(full_page=True, style=style)
    return np.asarray(Image.open(BytesIO(shot)).convert("RGB"))


def _luminance(pixels: Any) -> Any:
    part = pixels / 255
    linear = np.where(part <= 0.04045, part / 12.92, ((part + 0.055) / 1.055) ** 2.4)
    return linear @ (0.2126, 0.7152, 0.0722)


@contextmanager
def started() -> Iterator[Browser]:
    """The machine's Chromium; the test is skipped where there is none."""
    program = shutil.which("chromium") or shutil.which("chromium-browser")
    if program is None:
        pytest.skip("no chromium on this machine: .ci/install installs it")
    with pytest.importorskip("playwright.sync_api").sync_playwright() as playwright:
        chromium = playwright.chromium.launch(
            executable_path=program, args=["--disable-gpu", "--disable-lcd-text"]
        )
        try:
            yield Browser(chromium)
        finally:
            chromium.close()


@pytest.fixture
def browser() -> Iterator[Browser]:
    """A Chromium for one test. While it is open, the test's thread cannot start an event loop: make
    live runs before, in a fixture."""
    with started() as one:
        yield one


if __name__ == "__main__":
    folder, *pages = map(Path, sys.argv[1:])
    with started() as one:
        for number, path in enumerate(pages, 1):
            lines = [str(path), *one.flaws(path, folder / f"{number}-{path.stem}")]
            sys.stdout.write("\n  ".join(lines) + "\n")
