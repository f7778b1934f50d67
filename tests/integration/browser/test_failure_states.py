"""The index page in Chromium, on the nights after a failure was first seen."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import Browser, find_layout_problems, launch_browser
from tests.unit.harness.results.test_triage import (
    FAILS_OFTEN,
    LOST,
    NEVER_FAILS,
    PASS,
    STALE,
    write_campaign,
)
from weaklink.harness.report import write_results_index

pytestmark = pytest.mark.xdist_group("failure-states")

REASON = "Known: <b>issue 7</b>"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with launch_browser() as instance:
        yield instance


def write_nights(results: Path, *nights: dict[str, int]) -> Path:
    """Save one plan's runs for each night, and return the index page."""
    for number, runs in enumerate(nights):
        write_campaign(results, 24 * number, {"a": runs})
    return write_results_index(results)


def list_sections(page: Any) -> list[str]:
    return list(page.locator("section.failures h2").all_inner_texts())


def read_history(page: Any) -> list[str]:
    """Return the cells of the only failure in the table of sessions, the latest first."""
    return list(page.locator("#sessions tbody:last-child td").all_inner_texts())


def test_ongoing_failure_is_no_news_but_still_has_its_command(
    browser: Browser, tmp_path: Path
) -> None:
    with browser.open(write_nights(tmp_path, FAILS_OFTEN, {LOST: 7, PASS: 93})) as page:
        assert page.inner_text("h1") == "Nothing new: 1 ongoing"
        assert list_sections(page) == ["Ongoing"]
        assert "Seen in 7 runs in the latest session, and in 17 since" in page.inner_text("article")
        assert page.locator("#ongoing pre.command").is_visible()
        assert read_history(page) == ["7", "new: 10"]


def test_resolved_failure_says_why_and_folds_its_details(browser: Browser, tmp_path: Path) -> None:
    with browser.open(write_nights(tmp_path, FAILS_OFTEN, NEVER_FAILS, NEVER_FAILS)) as page:
        assert page.inner_text("h1") == "Nothing failed: 1 resolved"
        assert list_sections(page) == ["Resolved"]
        assert "Since then, 200 runs passed." in page.inner_text("article")
        command = page.locator("#resolved pre.command")
        assert command.is_hidden()
        page.click("#resolved summary")
        assert command.is_visible()
        assert read_history(page)[0] == "resolved"


def test_regressed_failure_is_news_and_says_when_it_was_last_seen(
    browser: Browser, tmp_path: Path
) -> None:
    index = write_nights(tmp_path, FAILS_OFTEN, NEVER_FAILS, NEVER_FAILS, FAILS_OFTEN)
    with browser.open(index) as page:
        assert page.inner_text("h1") == "Failures: 1 regressed"
        assert list_sections(page) == ["Regressed"]
        assert "Before that, it was last seen on 4 Jan" in page.inner_text("article")
        assert page.locator("#regressed pre.command").is_visible()
        assert read_history(page)[:2] == ["regressed: 10", "resolved"]


def test_accepted_failure_shows_its_reason_as_text(browser: Browser, tmp_path: Path) -> None:
    write_campaign(tmp_path, 0, {"a": FAILS_OFTEN})
    write_campaign(tmp_path, 24, {"a": FAILS_OFTEN}, accepted={LOST: REASON})
    with browser.open(write_results_index(tmp_path)) as page:
        assert page.inner_text("h1") == "Nothing new: 1 accepted"
        assert list_sections(page) == ["Accepted"]
        assert f"Accepted: {REASON}" in page.inner_text("article")
        assert read_history(page) == ["accepted: 10", "new: 10"]


@pytest.mark.timeout(900)
def test_page_with_all_four_states_puts_news_first_and_fits_a_phone(
    browser: Browser, tmp_path: Path
) -> None:
    ongoing = {STALE: 10, PASS: 90}
    accepted = {"kv: node-crashes: node-crashed": 10, PASS: 90}
    fixed = {"kv: convergence: replicas-differ": 10, PASS: 90}
    for night in range(4):
        runs = {
            "a": FAILS_OFTEN if night in (0, 3) else NEVER_FAILS,
            "b": ongoing,
            "c": accepted,
            "d": NEVER_FAILS if night else fixed,
        }
        write_campaign(tmp_path, 24 * night, runs, accepted=dict.fromkeys(accepted, REASON))
    index = write_results_index(tmp_path)
    for width in (1280, 360):
        with browser.open(index, width) as page:
            assert list_sections(page) == ["Regressed", "Ongoing", "Accepted", "Resolved"]
            assert find_layout_problems(page) == []
            page.click("nav a.resolved")
            assert 0 <= page.locator("#resolved h2").bounding_box()["y"] < 900
        assert browser.errors == []
