"""Report pages in Chromium: desktop and phone widths, both color schemes, and keyboard use."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import (
    VIEWPORT_WIDTHS,
    Browser,
    find_layout_problems,
    find_low_contrast_text,
)
from tests.support.suites_plugin import list_variant_params
from weaklink.harness.runner.building.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions

PARTITION = {"fault": "partition", "targets": ["n1"], "at": "1s", "duration": "2s"}
SHORT_RUN_SETTINGS = {"time_limit": "4s", "rate": 40, "concurrency": 6, "nemesis": PARTITION}
PLANS: dict[str, dict[str, Any]] = {
    "register": {
        "system": "toy",
        "nodes": 2,
        "workload": {"name": "register", "keys": 2, "round_robin_reads": True},
    },
    "transactions": {"system": {"name": "raft", "bug": "txn-reads-first"}, "workload": "append"},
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
            for tab in ("charts", "checks", "plan"):
                page.click(f"[data-tab={tab}]")
                assert find_layout_problems(page) == [], (width, tab)
                if name == "register" and width == VIEWPORT_WIDTHS[0]:
                    assert find_low_contrast_text(page) == [], tab
            assert browser.errors == []
