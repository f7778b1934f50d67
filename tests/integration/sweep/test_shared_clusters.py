"""Sweeps without properties. The isolated mode is the oracle for shared clusters."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
import yaml

import weaklink
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_UNKNOWN
from weaklink.harness.cli.main import main
from weaklink.harness.contracts.gaps import GapCode
from weaklink.harness.sweep.scheduler import CaseScheduler

pytestmark = pytest.mark.usefixtures("skip_plots")

SHOP = [sys.executable, str(Path(__file__).with_name("outbox_shop.py"))]
EFFECTS = ("lose-reply", "reset", "fragment-reply")
EVERYTHING = {"ignore": ["api.*", "pay.*"]}


def sweep_shop(
    directory: Path,
    bug: str,
    *,
    order: str = "o{unique}",
    isolated: bool = False,
    steps: Sequence[str] = (),
    **keys: Any,
) -> weaklink.SweepResult:
    services = {
        "pay": {"stub": {"POST /charges": {"idempotency_key": "Idempotency-Key"}}},
        "api": {"command": [*SHOP, "{client}", "{data}", "{pay}"], "environment": {"BUG": bug}},
    }
    operations = {"order": {"post": "/orders", "json": {"id": order}}}
    plan = {"system": {"services": services}, "workload": {"operations": operations}, **keys}
    (directory / "shop.yaml").write_text(yaml.safe_dump(plan))
    return weaklink.sweep(
        directory / "shop.yaml",
        effects=EFFECTS,
        steps=steps,
        isolated=isolated,
        jobs=1,
        results_dir=directory / "results",
    )


def list_outcomes(result: weaklink.SweepResult) -> set[tuple[str, str]]:
    effects = {case.description: case.fault.effect for case in result.cases}
    return {
        (finding.check or finding.differences[0].outcome, effects[case])
        for finding in result.findings
        for case in finding.cases
    }


@pytest.mark.parametrize("isolated", [False, pytest.param(True, marks=pytest.mark.real)])
@pytest.mark.parametrize(
    ("bug", "expected"),
    [
        ("none", set()),
        ("late-retry", {("doubled", "lose-reply")}),
        ("stranded", {("lost", "reset"), ("extra", "lose-reply")}),
    ],
)
def test_findings_name_the_case_that_caused_them(
    tmp_path: Path, bug: str, expected: set[tuple[str, str]], isolated: bool
) -> None:
    result = sweep_shop(tmp_path, bug, isolated=isolated)

    assert list_outcomes(result) == expected, result.summary
    assert result.exit_code == EXIT_FAILED * bool(expected), result.summary
    for finding in result.findings[:1]:
        assert main(["check", str(result.results_dir / finding.directory)]) == EXIT_FAILED


@pytest.mark.real
@pytest.mark.nightly
def test_damage_that_accumulates_is_confirmed_after_the_same_cases(tmp_path: Path) -> None:
    result = sweep_shop(tmp_path, "leak", recovery_time="40s")
    assert ("lost", "reset") in list_outcomes(result) and "only after" in result.summary


@pytest.mark.real
@pytest.mark.nightly
def test_scenario_that_runs_out_without_faults_has_no_finding(tmp_path: Path) -> None:
    result = sweep_shop(tmp_path, "sold-out")
    assert result.passed, result.summary


@pytest.mark.real
@pytest.mark.nightly
def test_value_that_was_constant_only_in_the_survey_is_no_finding(tmp_path: Path) -> None:
    result = sweep_shop(tmp_path, "rare-value")
    assert result.passed, result.summary


@pytest.mark.parametrize("behavior", ["period-in-text", "period-counter"])
@pytest.mark.real
@pytest.mark.nightly
def test_effect_that_depends_on_the_time_is_no_finding(tmp_path: Path, behavior: str) -> None:
    result = sweep_shop(tmp_path, behavior, isolated=True, steps=["/charges"], recovery_time="2m")
    assert {it.status for it in result.cases} == {"passed"}, result.summary


POLLING_USER = """
import time, uuid, weaklink

class Buyer(weaklink.User):
    @weaklink.operation
    def order(self):
        self.http.post("/orders", json={"id": str(uuid.uuid4())})
        for _ in range(15):
            if self.http.get("/").status_code == 204:
                break
            time.sleep(2)
"""


@pytest.mark.real
@pytest.mark.nightly
def test_work_for_which_the_client_polls_belongs_to_its_request(tmp_path: Path) -> None:
    (tmp_path / "polling_user.py").write_text(POLLING_USER)
    result = sweep_shop(tmp_path, "slow", workload="polling_user:Buyer", recovery_time="60s")
    assert ("lost", "reset") in list_outcomes(result), result.summary


@pytest.mark.real
@pytest.mark.nightly
def test_no_recovery_within_the_declared_time_is_a_failure(tmp_path: Path) -> None:
    result = sweep_shop(tmp_path, "dead-relay", recovery_time="20s")
    assert {("effects", "reset"), ("not-recovered", "reset")} <= list_outcomes(result)


def test_property_is_decided_before_a_request_can_resume_stranded_work(tmp_path: Path) -> None:
    query = {"applied": "pay", "value_path": "[*].json.id", "within": "60s"}
    charged = {"name": "charged", "eventually": query | {"expect": {"contains_each": "{order.id}"}}}
    result = sweep_shop(tmp_path, "stranded", properties=[charged], observe=EVERYTHING)
    assert list_outcomes(result) == {("charged", "reset")}


@pytest.mark.real
def test_scenario_that_works_only_once_gets_a_cluster_for_each_case(tmp_path: Path) -> None:
    result = sweep_shop(tmp_path, "late-retry", order="fixed")
    assert list_outcomes(result) == {("doubled", "lose-reply")}
    assert "works only once" in result.summary


def test_request_without_observed_effects_does_not_pass(tmp_path: Path) -> None:
    result = sweep_shop(tmp_path, "stranded", observe=EVERYTHING)
    assert result.exit_code == EXIT_UNKNOWN
    assert [gap.code for gap in result.gaps] == [GapCode.NO_OBSERVED_EFFECTS]


def test_suspect_that_is_never_confirmed_is_unknown_even_if_cases_may_be_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    take_task, budget = CaseScheduler.take_task, iter([True])
    monkeypatch.setattr(
        CaseScheduler, "take_task", lambda self: take_task(self) if next(budget, False) else None
    )
    result = sweep_shop(tmp_path, "stranded", accept_gaps=["cases-not-run", "no-fault-injected"])
    assert result.exit_code == EXIT_UNKNOWN and "has not run alone" in result.summary


@pytest.mark.parametrize(("status", "message"), [(0, "sent no HTTP request"), (3, "status 3")])
def test_useless_command_is_one_error_with_its_output(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int, message: str
) -> None:
    monkeypatch.chdir(tmp_path)
    system = {"command": [*SHOP, "{client}", "{data}", "none"], "environment": {"BUG": "none"}}
    Path("shop.yaml").write_text(yaml.safe_dump({"system": {"services": {"api": system}}}))
    with pytest.raises(UserError, match=f"(?s){message}.*some output"):
        weaklink.sweep(
            "shop.yaml", command=["sh", "-c", f"echo some output; exit {status}"], jobs=1
        )


ORDER_AND_TEARDOWN = """
import json, os, uuid
from urllib.request import Request, urlopen
url = os.environ["BASE_URL"] + "/orders"
urlopen(url, json.dumps({"id": uuid.uuid4().hex}).encode())
urlopen(Request(url, method="DELETE"))
urlopen(Request(url, method="DELETE"))  # It has no effect, which is no gap.
"""


@pytest.mark.real
def test_rows_that_a_missed_teardown_leaves_are_no_finding(tmp_path: Path) -> None:
    workload = {"command": [sys.executable, str(tmp_path / "scenario.py")]}
    (tmp_path / "scenario.py").write_text(ORDER_AND_TEARDOWN)
    result = sweep_shop(
        tmp_path,
        "none",
        workload=workload,
        driver="live",
        steps=["/orders"],
        settle="1s",
        observe={"ignore": ["heartbeats"]},
        accept_gaps=["no-fault-injected"],
    )
    assert result.passed and "did not recur" not in result.summary, result.summary
