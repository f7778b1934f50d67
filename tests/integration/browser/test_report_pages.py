"""Report pages in Chromium: desktop and phone widths, both color schemes, and keyboard use."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import (
    VIEWPORT_WIDTHS,
    Browser,
    find_layout_problems,
    find_low_contrast_text,
)
from tests.support.fakes.failing_store import FailingStore
from tests.support.suites_plugin import list_variant_params
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.accepted_failures import list_new_signatures
from weaklink.harness.cli.main import main
from weaklink.harness.report import write_results_index
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

PARTITION = {"fault": "partition", "targets": ["n1"], "at": "1s", "duration": "2s"}
SHORT_RUN_SETTINGS = {"time_limit": "4s", "rate": 40, "concurrency": 6, "nemesis": PARTITION}
PLANS: dict[str, dict[str, Any]] = {
    "register": {
        "system": "toy",
        "nodes": 2,
        "workload": {"name": "register", "keys": 2, "round_robin_reads": True},
    },
    "transactions": {"system": {"name": "raft", "bug": "txn-reads-first"}, "workload": "append"},
    "lost-writes": {
        "system": {"name": "craq", "bug": "ack-early", "timeout": "1s"},
        "workload": "set-full",
        "nemesis": {"fault": "partition", "targets": "head", "at": "1s", "duration": "6s"},
        "time_limit": "9s",
        "driver_options": {"invariants": False},
    },
    "passing": {"system": "raft", "workload": "register"},
}


def run_named_plan(name: str, results: Path) -> tuple[Path, str]:
    """Run one of `PLANS`, and return its run directory and its failure summary."""
    plan = load_plan({"name": name, **SHORT_RUN_SETTINGS, **PLANS[name]})
    outcome = run_plan(plan, RunOptions(results_dir=results, command="again", plot=True))
    assert outcome.directory and bool(outcome.summary) == (name != "passing")
    return outcome.directory, outcome.summary


@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", list_variant_params(PLANS, slow=["register"]))
def test_report_pages_have_no_layout_or_accessibility_defects(
    browser: Browser, name: str, tmp_path: Path
) -> None:
    run_dir, summary = run_named_plan(name, tmp_path)
    with browser.open(run_dir / "report.html") as page:
        assert page.inner_text("h1") == (summary or "All checks passed")
        assert page.title().startswith(summary or "All checks passed")
    assert browser.find_problems(run_dir / "report.html") == []
    for width in VIEWPORT_WIDTHS:
        with browser.open(run_dir / "report.html", width) as page:
            for tab in ("timeline", "charts", "checks", "plan"):
                page.click(f"[data-tab={tab}]")
                assert find_layout_problems(page) == [], (width, tab)
                if name == "register" and width == VIEWPORT_WIDTHS[0]:
                    assert find_low_contrast_text(page) == [], tab
            assert browser.errors == []


@pytest.mark.slow
def test_lost_writes_are_first_shown_by_the_plot_of_the_replicas(
    browser: Browser, tmp_path: Path
) -> None:
    run_dir, _ = run_named_plan("lost-writes", tmp_path)
    assert "(anomalies/replica-elements.png)" in (run_dir / "failure.md").read_text()
    with browser.open(write_results_index(tmp_path)) as page:
        plot = page.locator("img")  # Playwright rejects a second match.
        assert plot.get_attribute("src").endswith("/replica-elements.png")
        box = plot.bounding_box()
        assert box["width"] >= 1000
        assert box["y"] < 400
        assert "partition of n1" in page.inner_text(".cause")
        plot.click()
        first_plot = page.locator("#tab-charts img:visible").first
        assert first_plot.get_attribute("src") == "anomalies/replica-elements.svg"
    for width in VIEWPORT_WIDTHS:
        with browser.open(tmp_path / "index.html", width) as page:
            assert find_layout_problems(page) == [], width


@pytest.mark.slow
def test_page_of_an_accepted_failure_says_so_even_if_it_is_rendered_again(tmp_path: Path) -> None:
    plan = load_plan({"name": "a", **SHORT_RUN_SETTINGS, **PLANS["register"]})
    failed = run_plan(plan, RunOptions(results_dir=None))
    reasons = dict.fromkeys(list_new_signatures(plan, failed.results), "Issue 7")
    run_dir = run_plan(plan, RunOptions(results_dir=tmp_path, accepted_failures=reasons)).directory
    assert run_dir
    heading = 'class="headline accepted">Accepted (Issue 7): '
    assert heading in (run_dir / "report.html").read_text()
    (run_dir / "report.html").unlink()
    main(["report", str(run_dir)])
    assert heading in (run_dir / "report.html").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["register", "transactions"])
def test_phone_shows_a_whole_plot_and_its_proof_in_words(
    browser: Browser, name: str, tmp_path: Path
) -> None:
    run_dir, _ = run_named_plan(name, tmp_path)
    sentences = json.loads((run_dir / "failure.json").read_text())["conflict_edges"]
    with browser.open(write_results_index(tmp_path), 360) as page:
        image = page.locator("figure img").bounding_box()
        assert 0 < image["x"] < image["x"] + image["width"] < 360
        assert sentences and set(sentences) <= set(page.locator("figcaption p").all_inner_texts())
        assert find_layout_problems(page) == []


@pytest.mark.slow
def test_long_transaction_is_labeled_with_its_conflict_at_both_widths(
    browser: Browser, tmp_path: Path
) -> None:
    workload = {"name": "append", "max_txn_length": 8}
    plan = load_plan({**SHORT_RUN_SETTINGS, **PLANS["transactions"], "workload": workload})
    run_dir = run_plan(plan, RunOptions(results_dir=tmp_path)).directory
    assert run_dir
    operations = json.loads((run_dir / "failure.json").read_text())["operations"]
    labels = {f"{operation['name']}: {operation['description']}" for operation in operations}
    assert any("…" in label for label in labels)
    with browser.open(run_dir / "report.html") as page:
        assert labels <= set(page.locator("#lanes text").all_text_contents())
        assert page.locator(".txn-drawing").first.is_visible()
    with browser.open(run_dir / "report.html", 360) as page:
        assert set(page.locator(".txn-list button:visible").all_inner_texts()) == labels
        assert not page.locator("#proof .scroll:visible").count()


def make_failing_store_plan(defect: str, node: str, **keys: Any) -> dict[str, Any]:
    return {
        "system": {"name": f"{FailingStore.__module__}:FailingStore", "defect": defect},
        "workload": {"name": "register", "keys": 2},
        "nemesis": [{"fault": "kill", "targets": node, "at": "300ms", "duration": "100ms"}],
        "time_limit": "1s",
        "rate": 40,
        "seed": 1,
        **keys,
    }


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_pictures_of_every_kind_fit_both_widths(browser: Browser, tmp_path: Path) -> None:
    episode = {"episode": "crash", "fault": "kill", "targets": "n3", "duration": "100ms"}
    plans = {
        "crash": make_failing_store_plan("crash", "n2"),
        "outage": make_failing_store_plan("deaf", "n1", recovery_time="5s"),
        "replica-states": make_failing_store_plan("deaf", "n3", nemesis=[episode]),
        "rule": {**SHORT_RUN_SETTINGS, **PLANS["lost-writes"], "driver_options": {}},
    }
    for name, plan in plans.items():
        run_plan(load_plan({"name": name, **plan}), RunOptions(results_dir=tmp_path))
    for width in VIEWPORT_WIDTHS[:2]:
        with browser.open(write_results_index(tmp_path), width) as page:
            assert find_layout_problems(page) == []
            figures = page.locator("article figure").all()
            names = {Path(figure.locator("img").get_attribute("src")).stem for figure in figures}
            assert names == {*plans, "rule-harm"}
            for figure in figures:
                # The rule is broken by the first write, before any fault.
                is_rule = Path(figure.locator("img").get_attribute("src")).stem == "rule"
                assert ("Fault: " in figure.locator("figcaption").text_content()) != is_rule
                assert figure.locator("img").bounding_box()["width"] < width
                assert (figure.locator("figcaption p:visible").count() > 1) == (width < 1000)
        for name in plans:
            with browser.open(tmp_path / name / "latest/report.html", width) as page:
                for tab in ("timeline", "charts"):
                    page.click(f"[data-tab={tab}]")
                    assert find_layout_problems(page) == [], (name, width, tab)
            assert browser.errors == []


@pytest.mark.slow
def test_command_of_a_copied_index_repeats_the_failure_without_counting_it(
    browser: Browser, tmp_path: Path
) -> None:
    run_named_plan("register", tmp_path / "results")
    write_results_index(tmp_path / "results")
    copy = (tmp_path / "results").rename(tmp_path / "last night's")
    with browser.open(copy / "index.html") as page:
        before = page.inner_text("article")
        assert main(shlex.split(page.inner_text("article pre.command code"))[1:]) == 1
        page.reload()
        assert page.inner_text("#saved-runs") == "2 runs saved"
        assert page.inner_text("article") == before


@pytest.mark.slow
def test_table_of_runs_has_room_for_summaries_and_keeps_its_filter_after_back(
    browser: Browser, tmp_path: Path
) -> None:
    for name in ("register", "passing"):
        plan = {**SHORT_RUN_SETTINGS, **PLANS[name], "name": f"{name}{'-with-a-long-name' * 3}"}
        run_plan(load_plan(plan), RunOptions(results_dir=tmp_path))
    with browser.open(write_results_index(tmp_path), 1280) as page:
        assert page.locator("#runs td.what").first.bounding_box()["width"] > 400
        page.fill("#filter", "passing")
        page.click("#runs a")
        page.wait_for_selector("#lanes")
        page.go_back()
        page.wait_for_selector("#runs tbody tr:only-child")
        assert page.input_value("#filter") == "passing"


@pytest.fixture
def matrix_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    plan = {
        "system": "raft",
        "workload": {"name": "register", "cas_ratio": 0.2},
        "nemesis": {"fault": "pause", "targets": "n2", "at": "700ms", "duration": "1s"},
        "time_limit": "2s",
        "rate": 150,
    }
    Path("a.yaml").write_text(json.dumps(plan))
    dimensions = ["--matrix", "nodes=3,5", "--matrix", "system=craq,raft"]
    assert main(["run", "a.yaml", "--jobs", "1", *dimensions]) == 0
    (path,) = tmp_path.glob("results/matrices/*/report.html")
    return path


@pytest.mark.slow
def test_page_of_a_matrix_is_readable_on_a_phone_and_a_laptop(
    matrix_page: Path, browser: Browser
) -> None:
    assert browser.find_problems(matrix_page) == []
    with browser.open(matrix_page, 1280) as page:
        last = page.locator("#cells th").last.bounding_box()
        frame = page.locator(".scroll").bounding_box()
        assert page.locator("#cells th").count() >= 12
        assert last["x"] + last["width"] <= frame["x"] + frame["width"]
