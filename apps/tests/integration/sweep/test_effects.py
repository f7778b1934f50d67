"""Sweeps that compare effects, of programs with known bugs."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

import weaklink
from apps.tests.support.sweep_runs import list_outcomes
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.apps.codes import AppGapCode
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.cli.main import main

pytestmark = pytest.mark.usefixtures("in_process_runs")

SHOP = [sys.executable, str(Path(__file__).with_name("outbox_shop.py"))]
EFFECTS = ("lose-reply", "reset")
EVERYTHING = {"ignore": ["api.*", "pay.*"]}


def sweep_shop(
    directory: Path,
    bug: str,
    *,
    order: str = "o{unique}",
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
        services=["pay"],
        jobs=1,
        results_dir=directory / "results",
    )


@pytest.mark.parametrize(
    ("bug", "expected"),
    [
        pytest.param("none", set(), marks=NIGHT_ONLY),
        ("late-retry", {("doubled", "lose-reply")}),
        pytest.param("stranded", {("lost", "reset"), ("extra", "lose-reply")}, marks=NIGHT_ONLY),
    ],
)
def test_findings_name_the_case_that_caused_them(
    tmp_path: Path, bug: str, expected: set[tuple[str, str]]
) -> None:
    result = sweep_shop(tmp_path, bug)

    assert list_outcomes(result) == expected, result.summary
    assert result.exit_code == (EXIT_FAILED if expected else EXIT_OK), result.summary
    for finding in result.findings[:1]:
        assert main(["check", str(result.results_dir / finding.directory)]) == EXIT_FAILED


@pytest.mark.parametrize("behavior", ["period-in-text", "period-counter"])
@pytest.mark.real
@pytest.mark.nightly
def test_effect_that_depends_on_the_time_is_no_finding(tmp_path: Path, behavior: str) -> None:
    result = sweep_shop(tmp_path, behavior, recovery_time="2m")
    assert {case.status for case in result.cases} == {"passed"}, result.summary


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
def test_scenario_that_works_only_once_is_swept_without_a_test_of_recovery(tmp_path: Path) -> None:
    result = sweep_shop(tmp_path, "late-retry", order="fixed")
    assert list_outcomes(result) == {("doubled", "lose-reply")}
    assert GapCode.RECOVERY_NOT_CHECKED in {gap.code for gap in result.untested}


@pytest.mark.real
@pytest.mark.nightly
def test_request_without_observed_effects_does_not_pass(tmp_path: Path) -> None:
    result = sweep_shop(tmp_path, "stranded", observe=EVERYTHING)
    assert result.exit_code == EXIT_UNKNOWN
    assert [gap.code for gap in result.gaps] == [AppGapCode.NO_OBSERVED_EFFECTS]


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


def sweep_route(directory: Path, path: str, effect: str, **request: Any) -> weaklink.SweepResult:
    program = [sys.executable, str(Path(__file__).with_name("provider_app.py"))]
    route = {"idempotency_key": "Idempotency-Key"}
    services = {
        "provider": {"stub": {"POST /charges": route, "POST /send": route}},
        "api": {"command": [*program, "{client}", "{data}", "{provider}"]},
    }
    plan = {
        "system": {"services": services},
        "workload": {"operations": {"add": {"post": path, "json": {"id": "r{unique}"}, **request}}},
        "rate": 2,
        "settle": "5s",
        "recovery_time": "20s",
    }
    (directory / "app.yaml").write_text(yaml.safe_dump(plan))
    results = directory / "results"
    return weaklink.sweep(directory / "app.yaml", effects=[effect], jobs=1, results_dir=results)


@pytest.mark.real
@pytest.mark.nightly
def test_member_of_a_reply_means_an_error_only_if_the_plan_declares_it(tmp_path: Path) -> None:
    result = sweep_route(tmp_path, "/tips", "reset", fail_if={"path": "accepted", "equals": False})
    assert result.passed, result.summary
    assert list_outcomes(sweep_route(tmp_path, "/tips", "reset")) == {("lost", "reset")}


@pytest.mark.real
@pytest.mark.nightly
def test_finding_names_the_missing_charge_before_the_order_that_a_retry_adds(
    tmp_path: Path,
) -> None:
    (finding,) = sweep_route(tmp_path, "/orders", "reset").findings
    assert finding.summary.index("POST /charges") < finding.summary.index("retry")


@pytest.mark.real
@pytest.mark.nightly
def test_only_a_backlog_shows_that_a_relay_drops_mails(tmp_path: Path) -> None:
    result = sweep_route(tmp_path, "/mails", "outage")
    assert [case.status for case in result.cases] == ["passed", "different"], result.summary
    (finding,) = result.findings
    assert finding.outcome == "lost"
    assert finding.example and finding.example.kind == "backlog"
