"""Retried operations and repeated requests, against a receiver with known bugs."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

import weaklink
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build import build
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = pytest.mark.usefixtures("skip_plots")

PROGRAM = [sys.executable, str(Path(__file__).with_name("webhook.py")), "{client}"]
SEND = {"post": "/webhook", "json": {"id": "{unique}"}, "service": "api", "fail_on": [409]}
RETRIED = SEND | {"retry_for": "20s"}
WEBHOOK = {"sender": "clients", "receiver": "api", "request": "POST /webhook"}
GRANT = {"sender": "api", "receiver": "store", "request": "POST /grants"}
PROVIDER = """
import weaklink

class Rejecting(weaklink.User):
    padding = ""

    @weaklink.operation(retry_for="20s")
    def send(self):
        self.record(id=(event := self.unique()))
        self.check(self.http.post("/webhook", json={"id": event, "padding": self.padding}))

    def check(self, response):
        if response.status_code == 409:
            raise weaklink.Rejected

class Large(Rejecting):
    padding = "x" * (1 << 20)

class Asserting(Rejecting):
    def check(self, response):
        assert response.status_code == 200

@weaklink.eventually(within="2s", settle="1s")
def once(run):
    run.assert_exactly_once("send.id", run.http.get(run.url("store") + "/grants").json())
"""


def write_plan(directory: Path, version: str, send: Any = RETRIED, **keys: Any) -> Path:
    """Write a plan whose operation `send` is a request, or else a class of `PROVIDER`."""
    workload: dict[str, Any] = {"operations": {"send": send}}
    if isinstance(send, str):
        (directory / f"{directory.name}.py").write_text(PROVIDER)
        workload = {"name": f"{directory.name}:{send}", "service": "api"}
        keys["properties"] = []
    services = {"store": {"command": PROGRAM}, "api": {"command": [*PROGRAM, "{store}", version]}}
    query = {"get": "/grants", "service": "store", "expect": {"contains_each": "{send.id}"}}
    plan = {
        "system": {"services": services, "timeout": "5s"},
        "workload": workload,
        "properties": [{"name": "once", "eventually": query | {"settle": "1s", "within": "2s"}}],
        "driver": "sim",
        "concurrency": 2,
        "rate": 4,
        "time_limit": "4s",
        **keys,
    }
    (directory / "webhook.yaml").write_text(yaml.safe_dump(plan, sort_keys=False))
    return directory / "webhook.yaml"


def run_fault(directory: Path, version: str, fault: dict[str, str], **keys: Any) -> RunResult:
    nemesis = {"fault": "step", "occurrence": 2, **fault}
    plan = build.load_built_plan(write_plan(directory, version, nemesis=nemesis, **keys))
    return run_plan(plan, RunOptions(results_dir=directory / "results"))


@pytest.mark.parametrize("driver", ["sim", pytest.param("live", marks=pytest.mark.real)])
@pytest.mark.parametrize(
    ("version", "step", "effect", "exit_code"),
    [
        ("duplicate", WEBHOOK, "repeat", EXIT_FAILED),
        ("race", WEBHOOK, "repeat", EXIT_OK),
        ("race", WEBHOOK, "repeat-concurrently", EXIT_FAILED),
        ("race", GRANT, "repeat", EXIT_FAILED),
        ("fixed", WEBHOOK, "repeat", EXIT_OK),
        ("fixed", WEBHOOK, "repeat-concurrently", EXIT_OK),
        ("fixed", GRANT, "repeat-concurrently", EXIT_OK),
    ],
)
def test_repeated_request_fails_only_broken_deduplication(
    tmp_path: Path, driver: str, version: str, step: dict[str, str], effect: str, exit_code: int
) -> None:
    result = run_fault(tmp_path, version, step | {"effect": effect}, send=SEND, driver=driver)
    assert result.exit_code == exit_code, result.summary


@pytest.mark.parametrize(
    "send", [RETRIED, "Rejecting", pytest.param("Asserting", marks=pytest.mark.real)]
)
@pytest.mark.parametrize(
    ("version", "fault", "outcome", "exit_code"),
    [
        ("marker", GRANT | {"effect": "crash-before"}, "ok", EXIT_FAILED),
        ("fixed", GRANT | {"effect": "crash-before"}, "ok", EXIT_OK),
        ("fixed", WEBHOOK | {"effect": "error"}, "ok", EXIT_OK),
        ("fixed", WEBHOOK | {"effect": "lose-reply"}, "info", EXIT_OK),  # The retry gets 409.
        ("race", WEBHOOK | {"effect": "delay-reply", "duration": "30s"}, "ok", EXIT_OK),
    ],
)
def test_retried_operation_is_delivered_again(
    tmp_path: Path, send: Any, version: str, fault: dict[str, str], outcome: str, exit_code: int
) -> None:
    result = run_fault(tmp_path, version, fault, send=send, time_limit="8s", rate=2)

    assert result.exit_code == exit_code, result.summary
    assert result.directory
    ops = map(json.loads, (result.directory / "history.jsonl").read_text().splitlines())
    assert {op["type"] for op in ops if op["f"] == "send" and "error" in op} == {outcome}


def test_request_that_cannot_be_repeated_makes_the_run_unknown(tmp_path: Path) -> None:
    result = run_fault(tmp_path, "duplicate", WEBHOOK | {"effect": "repeat"}, send="Large", rate=2)

    assert result.exit_code == EXIT_UNKNOWN
    (finding,) = result.results["faults-applied"].findings
    assert finding.code == FindingCode.FAULT_NOT_APPLIED


@pytest.mark.parametrize("send", [RETRIED, pytest.param("Rejecting", marks=NIGHT_ONLY)])
@pytest.mark.usefixtures("in_process_runs")
def test_sweep_repeats_a_declared_operation(tmp_path: Path, send: Any) -> None:
    plan = write_plan(tmp_path, "race", send)
    effects = ["repeat", "repeat-concurrently"]
    result = weaklink.sweep(plan, effects=effects, jobs=1, results_dir=tmp_path / "results")

    statuses = [(case.fault.effect, case.status) for case in result.cases]
    assert statuses == [("repeat", "passed"), ("repeat-concurrently", "failed")]


def test_only_http_requests_are_retried(tmp_path: Path) -> None:
    with pytest.raises(PlanError, match="retry_for"):
        build.load_built_plan(write_plan(tmp_path, "fixed", {"run": ["true"], "retry_for": "5s"}))
