"""Check the layout and accessibility of HTML pages in Chromium.

Use the `browser` fixture:

    @pytest.mark.slow
    def test_report_is_readable(browser: Browser, tmp_path: Path) -> None:
        assert browser.find_problems(tmp_path / "report.html") == []

`python -m tests.support.browser DIRECTORY PAGE...` prints the problems of each page, and saves
screenshots in DIRECTORY.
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

VIEWPORT_WIDTHS = (1400, 390, 360)  # A desktop and two phones.
COLOR_SCHEMES = ("light", "dark")
MIN_CONTRAST_RATIO = 4.5  # The WCAG 2 minimum for text.
MAX_TAB_PRESSES = 1_000

_MEASUREMENT_SCRIPT = Path(__file__).with_suffix(".js")
# Comparing screenshots with and without text gives the effective foreground and background colors,
# including shapes, filters and opacity. Thick strokes ensure that some pixels are not antialiased.
_HIDDEN_TEXT_CSS = """* { -webkit-text-fill-color: transparent !important; }
    svg text { fill: none !important; stroke: none !important; }"""
_THICK_TEXT_CSS = """* { -webkit-text-stroke-width: 2px !important; }
    svg text { stroke: var(--fill) !important; stroke-width: 2px !important;
      vector-effect: non-scaling-stroke; }"""


class Browser:
    """A Chromium instance that opens local files."""

    def __init__(self, chromium: Any) -> None:
        self._chromium = chromium
        self.errors: list[str] = []  # For the most recently opened page.

    @contextmanager
    def open(
        self, path: Path, width: int = VIEWPORT_WIDTHS[0], scheme: str = "light"
    ) -> Iterator[Any]:
        """Open a file and yield its Playwright page.

        Network requests are blocked. They are recorded in `errors`, along with console errors.
        """
        errors = self.errors = []

        def block_request(route: Any) -> None:
            errors.append(f"asks the network for {route.request.url}")
            route.abort()

        page = self._chromium.new_page(
            viewport={"width": width, "height": 900}, color_scheme=scheme
        )
        try:
            page.set_default_timeout(120_000)
            page.route(lambda url: not url.startswith("file:"), block_request)
            page.on("pageerror", lambda error: errors.append(f"error: {error}"))
            page.on("console", lambda m: m.type == "error" and errors.append(f"error: {m.text}"))
            page.add_init_script(path=_MEASUREMENT_SCRIPT)
            page.goto(path.absolute().as_uri())
            yield page
        finally:
            page.close()

    def find_problems(self, path: Path, screenshots: Path | None = None) -> list[str]:
        """Return a page's problems at each width and color scheme, with <details> expanded.

        If `screenshots` is given, the page's initial state is saved as
        `{screenshots}-WIDTH-SCHEME.png`.
        """
        problems = []
        for width in VIEWPORT_WIDTHS:
            with self.open(path, width) as page:
                if screenshots:
                    for scheme in COLOR_SCHEMES:
                        page.emulate_media(color_scheme=scheme)
                        page.screenshot(path=f"{screenshots}-{width}-{scheme}.png", full_page=True)
                page.evaluate("document.querySelectorAll('details').forEach(d => d.open = true)")
                problems += [f"{width}: {problem}" for problem in find_layout_problems(page)]
                for scheme in COLOR_SCHEMES:
                    page.emulate_media(color_scheme=scheme)
                    problems += [
                        f"{width}, {scheme}: {problem}" for problem in find_low_contrast_text(page)
                    ]
                problems += [
                    f"{width}: {problem}"
                    for problem in (*find_keyboard_problems(page), *self.errors)
                ]
        return list(dict.fromkeys(problems))


def find_layout_problems(page: Any) -> list[str]:
    """Report horizontal scrolling, shrunken plots, and clipped, tiny or overlapping text."""
    page.evaluate("measures.loadImages()")
    return list(page.evaluate("measures.misplaced()"))


@contextmanager
def _show_whole_page(page: Any) -> Iterator[None]:
    """Make the viewport as tall as the page.

    To capture more than the viewport, Chromium briefly resizes it to one pixel. A page that redraws
    itself on resizing is then sometimes captured with another layout than was measured.
    """
    original = page.viewport_size
    for _ in range(2):  # Elements whose height is limited by the viewport's grow in the first pass.
        height = page.evaluate("document.documentElement.scrollHeight")
        page.set_viewport_size({**original, "height": height})
        page.evaluate(
            "async () => { for (const _ of [1, 2]) await new Promise(requestAnimationFrame); }"
        )
    try:
        yield
    finally:
        page.set_viewport_size(original)


def find_low_contrast_text(page: Any) -> list[str]:
    with _show_whole_page(page):
        texts = page.evaluate("measures.inView()")
        background = _capture_pixels(page, _HIDDEN_TEXT_CSS)
        foreground = _capture_pixels(page, _THICK_TEXT_CSS)
    problems = []
    for text, left, top, right, bottom in texts:
        a, b = (
            _relative_luminance(image[top:bottom, left:right]) + 0.05
            for image in (background, foreground)
        )
        ratios = np.maximum(a / b, b / a)[a != b]
        ratio = np.quantile(ratios, 0.9) if ratios.size else 1.0
        if ratio < MIN_CONTRAST_RATIO:
            problems.append(f"{text!r} has a contrast of {ratio:.2f}")
    return problems


def find_keyboard_problems(page: Any) -> list[str]:
    """Report controls that Tab does not reach, or that have no focus indicator."""
    for _ in range(MAX_TAB_PRESSES):
        page.keyboard.press("Tab")
        if not page.evaluate("measures.noteFocus()"):
            break
    return list(page.evaluate("measures.outOfReach()"))


def _capture_pixels(page: Any, style: str) -> Any:
    from PIL import Image

    screenshot = page.screenshot(full_page=True, style=style)
    return np.asarray(Image.open(BytesIO(screenshot)).convert("RGB"))


def _relative_luminance(pixels: Any) -> Any:
    srgb = pixels / 255
    linear = np.where(srgb <= 0.04045, srgb / 12.92, ((srgb + 0.055) / 1.055) ** 2.4)
    return linear @ (0.2126, 0.7152, 0.0722)


@contextmanager
def launch_browser() -> Iterator[Browser]:
    """Launch the system's Chromium, or skip the test if it is not installed."""
    executable = shutil.which("chromium") or shutil.which("chromium-browser")
    if executable is None:
        pytest.skip("chromium is not installed: run .ci/install")
    with pytest.importorskip("playwright.sync_api").sync_playwright() as playwright:
        chromium = playwright.chromium.launch(
            executable_path=executable, args=["--disable-gpu", "--disable-lcd-text"]
        )
        try:
            yield Browser(chromium)
        finally:
            chromium.close()


@pytest.fixture
def browser() -> Iterator[Browser]:
    """Provide a Chromium instance for one test.

    While it is open, the test's thread cannot start an event loop, so perform live runs in an
    earlier fixture.
    """
    with launch_browser() as instance:
        yield instance


if __name__ == "__main__":
    screenshot_dir, *pages = map(Path, sys.argv[1:])
    with launch_browser() as instance:
        for number, path in enumerate(pages, 1):
            lines = [
                str(path),
                *instance.find_problems(path, screenshot_dir / f"{number}-{path.stem}"),
            ]
            sys.stdout.write("\n  ".join(lines) + "\n")
