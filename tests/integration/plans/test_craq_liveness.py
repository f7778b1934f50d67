"""CRAQ's liveness rule agrees with what clients observe, and reports the seeded liveness bugs."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.paths import ROOT
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

OPTIONS = RunOptions(findings_only=True)


def check_liveness(fault: dict[str, Any], *overrides: str) -> CheckResult:
    settings = {
        "system": {"name": "craq", "managers": 1, "ensemble": 0},
        "workload": "register",
        "nemesis": [{"at": "1s", "duration": "7s", **fault}],
        "time_limit": "9s",
        "concurrency": 3,
        "rate": 20,
    }
    return run_plan(load_plan(settings, overrides), OPTIONS).results["liveness"]


@pytest.mark.parametrize(
    ("bug", "fault"),
    [
        ("eviction-needs-majority", {"fault": "kill", "targets": "majority"}),
        ("link-stays-closed", {"fault": "kill", "targets": "head", "duration": "50ms"}),
    ],
)
def test_stall_is_reported_only_with_the_bug(bug: str, fault: dict[str, Any]) -> None:
    assert check_liveness(fault).verdict is Verdict.VALID
    assert check_liveness(fault, f"system.bug={bug}").findings[0].code == "cluster-stalled"


def test_no_progress_is_required_without_a_manager() -> None:
    assert check_liveness({"fault": "partition", "targets": "m1"}).verdict is Verdict.VALID


def test_lost_member_fails_liveness_and_does_not_converge() -> None:
    path = ROOT / "tests/data/regressions/craq-late-remove.yaml"
    results = run_plan(load_plan(path, ["system.bug=late-remove"]), OPTIONS).results
    assert results["liveness"].findings[0].code == "member-not-back"
    assert results["convergence"].verdict is Verdict.UNKNOWN
