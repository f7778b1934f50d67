"""Simulated runs wait for a retry that comes after a minute, without any setting in the plan."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.suites_plugin import list_variant_params
from weaklink.apps.codes import AppFindingCode
from weaklink.apps.intercept.observed_steps import get_steps
from weaklink.apps.services.building.workload_builder import list_properties
from weaklink.apps.sweep import sweep_cases
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.build import build
from weaklink.harness.report.fault_bands import find_activity_end
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = pytest.mark.usefixtures("skip_plots")

SHOP = [sys.executable, str(Path(__file__).with_name("late_shop.py")), "{client}", "{pay}"]
STUB = {"stub": {"POST /charges": {"status": 201, "idempotency_key": "Idempotency-Key"}}}
CHARGES = {
    "applied": "POST /charges",
    "value_path": "[*].json.id",
    "expect": {"contains_each": "{order.id}"},
}
PROPERTIES: dict[str, dict[str, Any]] = {
    "eventually": {"eventually": CHARGES},
    "always": {"always": CHARGES | {"occurs": "at_most_once"}},
    "python": {"python": "late_checks:charged"},
}
PYTHON_PROPERTY = """
import weaklink

@weaklink.eventually
def charged(run):
    run.assert_exactly_once("order.id", [call.json["id"] for call in run.stub("pay").applied])
"""
LOSE_RESPONSE = {"fault": "http", "targets": "pay", "effect": "lose-reply"}
REJECT = {"fault": "http", "targets": "pay", "status": 429}


def write_plan(
    directory: Path, version: str, fault: dict[str, Any], kind: str, **keys: Any
) -> Path:
    plan = {
        "system": {"services": {"pay": STUB, "api": {"command": [*SHOP, version]}}},
        "workload": {"operations": {"order": {"post": "/orders", "json": {"id": "{unique}"}}}},
        "properties": [{"name": "charged", **PROPERTIES[kind]}],
        "nemesis": fault | {"at": "500ms", "duration": "1s"},
        "time_limit": "2s",
        **keys,
    }
    (directory / "late_checks.py").write_text(PYTHON_PROPERTY)
    (directory / "shop.yaml").write_text(yaml.safe_dump(plan))
    return directory / "shop.yaml"


def run_shop(
    directory: Path, version: str, fault: dict[str, Any], kind: str, **keys: Any
) -> RunResult:
    built = build.load_built_plan(write_plan(directory, version, fault, kind, **keys))
    return run_plan(built, RunOptions(results_dir=directory / "results"))


@pytest.mark.parametrize("kind", list_variant_params(PROPERTIES, slow=["eventually"]))
def test_late_duplicate_is_found_after_a_quick_retry(tmp_path: Path, kind: str) -> None:
    result = run_shop(tmp_path, "fresh-key", LOSE_RESPONSE, kind)
    assert result.results["charged"].has_code(AppFindingCode.PROPERTY_ITEMS_DUPLICATED)


def test_settle_of_the_plan_replaces_the_default(tmp_path: Path) -> None:
    result = run_shop(tmp_path, "fresh-key", LOSE_RESPONSE, "always", settle="5s")
    assert result.results["charged"].data["settle_ns"] == 5 * SECOND


@pytest.mark.parametrize("kind", ["eventually", "python"])
def test_late_work_passes_and_shows_its_delay(tmp_path: Path, kind: str) -> None:
    result = run_shop(tmp_path, "correct", REJECT, kind)
    assert result.exit_code == EXIT_OK, result.summary
    assert 50 * SECOND < result.results["charged"].data["delay_ns"] < 75 * SECOND


def test_sweep_watches_long_only_where_a_service_may_retry(tmp_path: Path) -> None:
    plan = build.load_built_plan(write_plan(tmp_path, "correct", REJECT, "always")).plan
    recording = sweep_cases.make_recording_plan(plan)
    steps = get_steps(run_plan(recording, RunOptions(results_dir=tmp_path / "results")))
    targets = sweep_cases.SweepTargets({"pay": ""}, has_disks=True)
    periods = set()
    for case in sweep_cases.list_cases(steps, targets, recording.time_limit, depth=1):
        (prop,) = list_properties(build.build_plan(sweep_cases.make_case_plan(recording, case)))
        periods.add((case.faults[0].fault.step.sender, prop.settle // SECOND))
    assert periods == {("api", 120), ("clients", 30)}


def test_loss_is_reported_after_ten_minutes_that_plots_omit(tmp_path: Path) -> None:
    result = run_shop(tmp_path, "gives-up", REJECT, "eventually")
    assert result.results["charged"].has_code(AppFindingCode.PROPERTY_ITEMS_MISSING)
    assert result.directory
    history = load_run(result.directory).history
    assert history.end_time > 600 * SECOND and find_activity_end(history) < 20 * SECOND
