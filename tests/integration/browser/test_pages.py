"""The pages of a run in Chromium: at a desk and on a phone, light and dark, and by keyboard."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import Browser
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions

pytestmark = [pytest.mark.real, pytest.mark.ci]

CUT = {"fault": "partition", "targets": ["n1"], "at": "1s", "duration": "2s"}
BRIEF = {"time_limit": "4s", "rate": 40, "concurrency": 6, "nemesis": CUT}
PLANS: dict[str, dict[str, Any]] = {
    "register": {
        "system": "toy",
        "nodes": 2,
        "workload": {"name": "register", "keys": 2, "round_robin_reads": True},
    },
    "transactions": {"system": {"name": "raft", "bug": "txn-reads-first"}, "workload": "append"},
    "passing": {"system": "raft", "workload": "register"},
}


def ran(name: str, results: Path) -> tuple[Path, str]:
    """The folder of a run of this plan, and its headline."""
    plan = load_plan({"name": name, **BRIEF, **PLANS[name]})
    outcome = run_plan(plan, RunOptions(results=results, command="again"))
    assert outcome.folder and bool(outcome.headline) == (name != "passing")
    return outcome.folder, outcome.headline


@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", PLANS)
def test_pages_have_no_flaws(browser: Browser, name: str, tmp_path: Path) -> None:
    folder, headline = ran(name, tmp_path)
    with browser.open(folder / "report.html") as page:
        assert page.inner_text("h1") == (headline or "All checks passed")
        assert page.title().startswith(headline or "All checks passed")
    pages = sorted(folder.glob("anomalies/*.html"))
    for path in dict.fromkeys([folder / "report.html", *pages[:1], *pages[-1:]]):
        assert browser.flaws(path) == [], path


def test_error_can_be_explored_by_keyboard_on_a_phone(browser: Browser, tmp_path: Path) -> None:
    folder, _ = ran("register", tmp_path)
    with browser.open(folder / "report.html", 390, "dark") as page:
        assert page.is_visible(".narrow ol")  # the operations in words, since the picture is wider
        with page.expect_navigation():
            page.get_by_text("Explore it step by step").first.press("Enter")
        page.keyboard.press("f")
        assert page.inner_text("#facts h3").startswith(page.get_attribute(".op.at", "aria-label"))
        page.keyboard.press("Escape")
        assert page.inner_text("#facts") == ""
        page.locator(".shown tr[data-op]").first.press("Enter")
        assert "step 1 of order 1" in page.inner_text("#facts")
        assert browser.errors == []
