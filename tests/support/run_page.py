"""Write a run's page from a history, and read the data that it embeds."""

from __future__ import annotations

import re
from pathlib import Path

import msgspec

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.build.describe.plan_info import describe_system
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.report.extensions import ReportAdditions
from weaklink.harness.report.page.page_data import PageData
from weaklink.harness.report.page.run_page import write_run_page
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.outcomes import compare_all_with_expected
from weaklink.harness.results.run_directory import REPORT_FILE

HOSTILE_TEXT = "</script><img src=x onerror=alert(1)>\"'<!--<script>\u2028 &amp; ü ∀"
PLAN = Plan(name="example", system=ComponentSpec("raft"), workload=ComponentSpec("register"))


def write_page(
    run_dir: Path, history: History, result: CheckResult | Anomaly | None = None
) -> Path:
    """Write a page without plots. Without a `result`, the run has passed."""
    if isinstance(result, Anomaly):
        result = CheckResult(Verdict.INVALID, result.description, anomalies=(result,))
    results = {"linearizable": CheckResult(Verdict.VALID) if result is None else result}
    run = CheckedRun(
        run_dir,
        PLAN,
        history,
        results,
        system=describe_system(PLAN),
        outcomes=compare_all_with_expected(results, PLAN),
        duration_s=1,
        command="weaklink run example",
    )
    write_run_page(run, ReportAdditions())
    return run_dir / REPORT_FILE


def read_page_data(page: Path) -> PageData:
    """Decode what the page's script receives."""
    match = re.search(r'id="run-data">(.*?)</script>', page.read_text(), re.DOTALL)
    assert match
    return msgspec.json.decode(match[1], type=PageData)
