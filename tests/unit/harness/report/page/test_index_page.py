"""Tests for the triage page and the run list, including corrupt run directories."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import pytest
from PIL import Image

from tests.support.browser import Browser
from weaklink.harness import report
from weaklink.harness.plan.migration import FORMAT_VERSION
from weaklink.harness.results.campaign_stats import REVIEW_REASON, RunTally, SavedRunSummary
from weaklink.harness.results.job_status import JobStatus, MergedJob
from weaklink.harness.results.run_directory import write_json


def write_run(root: Path, plan: str, started: str, **overrides: Any) -> Path:
    directory = root / plan / started
    directory.mkdir(parents=True)
    fields = {
        "format_version": FORMAT_VERSION,
        "plan": plan, "title": "A <title>", "seed": 3, "driver": "sim", "started": started,
        "duration_s": 1.5, "reproduce": "", "exit_code": 0, "ops": 1234, "signature": "",
        "results": {"linearizable": {"verdict": "valid", "expected": "valid", "message": None}},
    }  # fmt: skip
    (directory / "results.json").write_text(json.dumps({**fields, **overrides}))
    return directory


class TableRowParser(HTMLParser):
    """A parser that collects the text of each table row, and all links."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.rows: list[str] = []
        self.links: list[str] = []
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag == "tr":
            self.rows.append("")
        self.links += [value or "" for name, value in attrs if name in ("href", "src")]

    def handle_data(self, data: str) -> None:
        if self.rows:
            self.rows[-1] += data + " "


def read_table(results_dir: Path, table_id: str) -> TableRowParser:
    page = report.write_results_index(results_dir).read_text()
    start = page.index(f'<table id="{table_id}"')
    return TableRowParser(page[start : page.index("</table>", start)])


def add_report(run_dir: Path) -> None:
    """Give a run a stand-in for its page, and the thumbnail of an anomaly."""
    (run_dir / "report.html").write_text("<h1>The run</h1>")
    (run_dir / "anomalies").mkdir()
    Image.new("RGB", (150, 120), "white").save(run_dir / "anomalies/k #5.png")


def test_runs_are_listed_newest_first_with_their_details(tmp_path: Path) -> None:
    write_run(tmp_path, "old", "2026-01-01T10:00:00+00:00")
    new = write_run(
        tmp_path,
        "new one",
        "20260201T100000.250+0000",
        exit_code=1,
        summary="key 5 is not linearizable",
    )
    (new / "report.html").write_text("")
    table = read_table(tmp_path, "runs")
    header, first, second = table.rows
    assert "plan" in header
    for fragment in ("2026-02-01 10:00:00", "new one", "failed", "5 is not", "1.5 s"):
        assert fragment in first
    assert "passed" in second and "1,234" in second
    assert "new%20one/20260201T100000.250%2B0000/report.html" in table.links
    assert not any("//" in link or link.startswith("http") for link in table.links)


@pytest.mark.parametrize(
    ("reason", "state"), [(REVIEW_REASON, "for review"), ("Issue 7", "accepted")]
)
def test_only_a_failure_that_the_user_accepted_is_shown_as_accepted(
    tmp_path: Path, reason: str, state: str
) -> None:
    started = "20260201T100000.250+0000"
    write_run(tmp_path, "shop", started, exit_code=1, signature="extra", accepted_reason=reason)
    page = report.write_results_index(tmp_path).read_text()
    assert f"Nothing new: 1 {state}" in page
    assert ("Accepted" in page) == (state == "accepted")


def test_cause_of_an_accepted_failure_is_not_folded(tmp_path: Path) -> None:
    run_dir = write_run(tmp_path, "a", "20270101", exit_code=1, signature="s", accepted_reason="7")
    add_report(run_dir)
    write_json(run_dir / "failure.json", {"cause": "A kill did it."})
    unfolded, _, folded = report.write_results_index(tmp_path).read_text().partition("<details>")
    assert "A kill did it." in unfolded
    assert "<img" in folded


def list_images(page: str) -> list[str]:
    return re.findall(r'<img [^>]*src="([^"]*)"', page)


def test_each_failure_has_one_graph_and_its_cause(tmp_path: Path) -> None:
    for second, signature in enumerate(["stale", "stale", "lost"]):
        run_dir = write_run(
            tmp_path, signature, f"20270101T00000{second}", exit_code=1, signature=signature
        )
        add_report(run_dir)
        write_json(run_dir / "failure.json", {"cause": f"`<kill>` made it {signature}."})
    page = report.write_results_index(tmp_path).read_text()
    assert [link.partition("/")[0] for link in list_images(page)] == ["stale", "lost"]
    assert page.count("<code>&lt;kill&gt;</code> made it stale.") == 1


@pytest.mark.parametrize(
    ("signature", "images"),
    [
        ("raft: limits: throughput-too-low", ["rate.svg"]),
        ("raft: limits: latency-too-high", ["latency.svg"]),
        ("raft: mine: custom", []),
    ],
)
def test_failure_without_a_picture_shows_a_chart_only_if_that_is_its_evidence(
    tmp_path: Path, signature: str, images: list[str]
) -> None:
    run_dir = write_run(tmp_path, "a", "20270101", exit_code=1, signature=signature, summary="Bad")
    for name in ("report.html", "timeline.svg", "rate.svg", "latency.svg"):
        (run_dir / name).touch()
    write_json(run_dir / "failure.json", {"details": "bad; n2 said why"})
    page = report.write_results_index(tmp_path).read_text()
    assert list_images(page) == [f"a/20270101/{name}" for name in images]
    assert ">n2 said why<" in page


@pytest.mark.parametrize("has_failure", [False, True])
def test_page_points_to_the_output_of_a_job_only_if_it_shows_no_failure(
    tmp_path: Path, has_failure: bool
) -> None:
    write_run(tmp_path, "a", "20270101")
    if has_failure:
        write_run(tmp_path, "b", "20270101", exit_code=1, signature="lost")
    jobs = (MergedJob("one", exit_code=1), MergedJob("two", problem="left no results"))
    status = JobStatus(has_results=True, merged_jobs=jobs)
    page = report.write_results_index(tmp_path, job=status).read_text()
    assert ("See its output" in page) != has_failure
    assert 'one <b class="bad">failed</b>' in page
    assert "The job two left no results" in page


def test_failure_counts_as_failed_only_in_the_plan_that_does_not_accept_it(tmp_path: Path) -> None:
    write_run(tmp_path, "a", "20270101", exit_code=1, signature="s", accepted_reason="Issue 7")
    write_run(tmp_path, "b", "20270101", exit_code=1, signature="s")
    rows = read_table(tmp_path, "plans").rows[1:]
    assert [" ".join(row.split()) for row in rows] == ["b 1 failed", "a 1 accepted"]


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["", "Issue 7", REVIEW_REASON])
def test_nothing_is_red_on_a_page_with_only_tolerated_failures(
    browser: Browser, tmp_path: Path, reason: str
) -> None:
    for day in ("20270101", "20270102"):
        add_report(
            write_run(tmp_path, "a", day, exit_code=1, signature="s", accepted_reason=reason)
        )
    with browser.open(report.write_results_index(tmp_path)) as page:
        colors = page.eval_on_selector_all(
            "main *",
            "all => all.map(e => getComputedStyle(e)).flatMap(s => [s.color, s.borderLeftColor])",
        )
    assert ("rgb(196, 30, 41)" in colors) == (not reason)


def test_corrupt_and_partial_run_directories_are_listed_as_unfinished(tmp_path: Path) -> None:
    for name, text in (
        ("cut", '{"plan": "x", "exi'),
        ("list", "[1, 2]"),
        ("odd", '{VERSION, "exit_code": "x", "results": [], "ops": null, "duration_s": {}}'),
        ("deep", '{VERSION, "exit_code": 0, "plan": {"x": 1}, "results": {"a": null, "b": 7}}'),
        ("binary", "\x00\x01"),
    ):
        directory = tmp_path / "p" / name
        directory.mkdir(parents=True)
        (directory / "results.json").write_text(
            text.replace("VERSION", f'"format_version": {FORMAT_VERSION}')
        )
    only_history = tmp_path / "p" / "running"
    only_history.mkdir()
    (only_history / "history.jsonl").write_text("")
    (tmp_path / "p" / "stranger").mkdir()
    (tmp_path / "p" / "latest").symlink_to("cut")
    (tmp_path / "file.txt").write_text("")
    _, *rows = read_table(tmp_path, "runs").rows
    assert len(rows) == 6 and all("unfinished" in row for row in rows)
    assert any("deep/results.json: Expected str, got object" in row for row in rows)
    assert sum("results.json" not in row for row in rows) == 1  # The run that is still in progress.


def test_thumbnail_is_the_anomaly_or_else_the_timeline(tmp_path: Path) -> None:
    for plan in ("anomaly", "none"):
        run_dir = write_run(tmp_path, plan, "20270101")
        (run_dir / "report.html").touch()
        (run_dir / "timeline.svg").touch()
    add_report(tmp_path / "anomaly/20270101")
    links = TableRowParser(report.write_results_index(tmp_path).read_text()).links
    assert [link for link in links if link.endswith((".svg", ".png"))] == [
        "none/20270101/timeline.svg",
        "anomaly/20270101/anomalies/k%20%235.png",
    ]


def test_failed_run_of_an_earlier_session_is_not_among_the_latest(tmp_path: Path) -> None:
    add_report(write_run(tmp_path, "a", "20270101", exit_code=1, signature="kv: lost"))
    write_run(tmp_path, "a", "20270102")
    page = report.write_results_index(tmp_path).read_text()
    assert page.index('id="plan-verdicts"') < page.index("a/20270101")


def test_index_is_written_when_there_are_no_runs(tmp_path: Path) -> None:
    path = report.write_results_index(tmp_path / "none")
    assert "No run yet" in path.read_text()


def test_page_lists_assertions_that_no_run_in_the_session_covered(tmp_path: Path) -> None:
    write_run(
        tmp_path,
        "a",
        "2026-01-01T10:00:00+00:00",
        assertion_coverage={"<x>": "never true", "y": "seen"},
    )
    write_run(tmp_path, "a", "2026-01-01T10:01:00+00:00", assertion_coverage={"y": "never reached"})
    page = report.write_results_index(tmp_path).read_text()
    assert "<li>&lt;x&gt; " in page and "(never true)" in page and "never reached" not in page


def test_verdicts_of_each_plan_include_runs_that_were_not_kept(tmp_path: Path) -> None:
    (tmp_path / "sessions").mkdir()
    nights = [{"a": [0, 0], "b": [0, 1], "c": [255]}, {"a": [0, 0, 0], "b": [0, 1, 1, 2]}]
    for day, night in enumerate(nights, 1):
        started = datetime(2027, 1, day, tzinfo=UTC)
        tally = RunTally(started, started)
        for plan, exit_codes in night.items():
            for code in exit_codes:
                run = SavedRunSummary(plan=plan, exit_code=code)
                if code:
                    run.signature = f"failure {code}"
                    tally.add_failure(run, started, "")
                tally.add_test([run])
        write_json(tmp_path / f"sessions/{day}.json", tally)
    add_report(write_run(tmp_path, "b", "20270102T010000.000+0000", exit_code=1))

    table = read_table(tmp_path, "plans")
    assert [" ".join(row.split()) for row in table.rows[1:]] == [
        "b 3 failed 1 unknown 1 passed 1 failed 1 passed",
        "a 3 passed 2 passed",
        "c not run 1 error",
    ]
    assert table.links == ["b/20270102T010000.000%2B0000/report.html"]


def write_triage_page(root: Path) -> Path:
    """Write a triage page with sixteen sessions and one failure group in each state."""
    recent_sessions = {"new": "......x", "regressed": "xxxxxxxx.......x", "ongoing": "xxxxxxx"}
    recent_sessions |= {"not seen": ".....x.", "not run": "xxxxxx ", "resolved": "xxxxxxxx......"}
    for state, days in recent_sessions.items():
        for day, symbol in enumerate(days.rjust(16, "."), 1):
            started = f"202701{day:02}T020000.000+0000"
            if symbol == ".":
                write_run(root, state, started)
            elif symbol == "x":
                headline = f"19 of 336 acknowledged <jobs> lost in {'a_long_name' * 6}"
                command = f"weaklink run plans/{'long-' * 12}name.yaml --driver sim --seed {day}"
                overrides = {"signature": f"kv: {state}", "summary": headline, "reproduce": command}
                directory = write_run(root, state, started, exit_code=1, **overrides)
                add_report(directory)
                (directory / "failure.md").touch()
    links = {
        "kv: new": {"link": "https://example.org/7"},
        "kv: regressed": {"link": "javascript:x()"},
    }
    (root / "failures.json").write_text(json.dumps(links))
    return report.write_results_index(root)


@pytest.mark.slow
def test_page_starts_with_failure_groups_and_has_no_broken_links(tmp_path: Path) -> None:
    page = write_triage_page(tmp_path).read_text()
    assert (
        "<h1>Failures: 1 new, 1 regressed, 1 ongoing, 1 not seen, 1 not run, 1 resolved</h1>"
        in page
    )
    assert page.index("&lt;jobs&gt; lost") < page.index("<table")
    assert "<jobs>" not in page and "2 earlier sessions are omitted" in page
    for link in set(TableRowParser(page).links) - {"https://example.org/7"}:
        assert f'id="{link[1:]}"' in page or (tmp_path / unquote(link)).exists(), link
    runs = next(row for row in TableRowParser(page).rows if row.startswith("Runs"))
    assert runs.split()[1:] == ["5", *["6"] * 13]


@pytest.mark.slow
def test_page_supports_mobile_keyboard_and_dark_mode(browser: Browser, tmp_path: Path) -> None:
    assert browser.find_problems(write_triage_page(tmp_path)) == []


@pytest.mark.slow
def test_expected_anomalies_are_on_the_first_screen_of_a_moved_directory(
    browser: Browser, tmp_path: Path
) -> None:
    hostile = '"></script><img src=//example.org onerror=x()>'
    check = {"verdict": "invalid", "expected": "invalid", "summary": hostile}
    plans = ["javascript:x()", "<b>a #?%41"]
    for second, plan in enumerate(plans):
        started = f"20270101T02000{second}.000+0000"
        add_report(write_run(tmp_path / "results", plan, started, results={"linearizable": check}))
    report.write_results_index(tmp_path / "results")
    moved = (tmp_path / "results").rename(tmp_path / "moved")

    with browser.open(moved / "index.html", width=1366) as page:
        for number, plan in enumerate(reversed(plans)):
            card = page.locator(".card").nth(number)
            assert plan in card.inner_text() and hostile in card.inner_text()
            thumbnail = card.locator("img")
            thumbnail.evaluate("image => image.decode()")
            box = thumbnail.bounding_box()
            assert box["width"] > 500 and box["y"] + box["height"] <= 768
            for link in (thumbnail, page.locator("#plans tr", has_text=plan).locator("a")):
                link.click()
                page.get_by_role("heading", name="The run").wait_for()
                assert unquote(page.url).startswith(f"file://{moved.resolve()}/{plan}/")
                page.go_back()
    assert browser.errors == []


@pytest.mark.slow
def test_run_list_can_be_opened_filtered_and_sorted_by_keyboard(
    browser: Browser, tmp_path: Path
) -> None:
    hostile = "</script><img src=x onerror=x()>"
    for seed in range(90):
        write_run(
            tmp_path, f"p{seed % 3}", f"20270101T020000.{seed:03}+0000", seed=seed, summary=hostile
        )
    with browser.open(report.write_results_index(tmp_path)) as page:
        page.get_by_role("link", name="All runs", exact=True).press("Enter")
        page.wait_for_url("**/index.html#saved-runs")
        seeds = page.locator("#runs td.seed:visible")
        assert (seeds.count(), seeds.first.inner_text()) == (20, "89")
        for _ in range(2):
            page.get_by_role("button", name="seed").press("Enter")
        assert seeds.all_inner_texts()[:3] == ["0", "1", "2"]
        page.get_by_role("button", name="Show more").press("Enter")
        assert seeds.count() == 90
        assert set(page.locator("#runs td.what").all_inner_texts()) == {hostile}
        page.get_by_role("searchbox").fill("P1 sim")
        assert seeds.all_inner_texts() == [str(seed) for seed in range(1, 90, 3)]
    assert browser.errors == []


def test_card_of_a_violated_rule_also_shows_its_harm(tmp_path: Path) -> None:
    run_dir = write_run(tmp_path, "a", "20270101T000000", exit_code=1, signature="rule")
    (run_dir / "anomalies").mkdir()
    (run_dir / "anomalies/rule.png").touch()
    (run_dir / "anomalies/rule-harm.svg").write_text("<svg><desc>A read &lt; 3</desc></svg>")
    page = report.write_results_index(tmp_path).read_text()
    assert [Path(link).name for link in list_images(page)] == ["rule.png", "rule-harm.svg"]
    assert "<p>A read &lt; 3</p>" in page


@pytest.mark.parametrize(
    ("plot", "signature", "component", "has_cause"),
    [
        ("rule", "s", "system", False),
        ("outage", "s", "system", False),
        ("1", "zookeeper: progress: no-progress", "system", False),
        ("1", "s", "system", True),
        ("crash", "s", "machine", True),
    ],
)
def test_card_names_its_system_and_has_one_account_of_the_faults(
    tmp_path: Path, plot: str, signature: str, component: str, has_cause: bool
) -> None:
    run_dir = write_run(tmp_path, "a", "20270101T000000", exit_code=1, signature=signature)
    (run_dir / "anomalies").mkdir()
    (run_dir / f"anomalies/{plot}.png").touch()
    attribution = {"component": component, "reason": ""}
    saved = {"cause": "A guess.", "run": "raft, plan a, seed 1", "attribution": attribution}
    write_json(run_dir / "failure.json", saved)
    page = report.write_results_index(tmp_path).read_text()
    assert "System raft, plan a" in page
    assert ("A guess." in page) == has_cause
