"""Whole runs with `headers`, with `expect`, and with the documented Python properties."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.cli.main import main

HERE = Path(__file__).parent
GUIDE = (HERE.parents[2] / "docs/how-to/python-properties.md").read_text()
EXAMPLE = yaml.safe_load(re.findall(r"```yaml\n(.*?)```", GUIDE, re.DOTALL)[0])
BUY = EXAMPLE["workload"]["operations"]["buy"]
# Both leave operations indeterminate. Only those whose response is lost take effect.
FAULTS = [
    {"fault": "http", "targets": "api", "effect": effect, "at": at, "duration": "400ms"}
    for effect, at in (("lose-reply", "1s"), ("reset", "2s"))
]


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path[:])
    monkeypatch.setitem(sys.modules, "checks", None)
    Path("checks.py").write_text("\n".join(re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)))


def run_shop(environment: dict[str, str], **keys: Any) -> int:
    command = [sys.executable, str(HERE / "ticket_server.py"), "{client}"]
    system = {"services": {"api": {"command": command, "environment": environment}}}
    plan = {"system": system, "seed": 1, "time_limit": "4s", **keys}
    Path("plan.yaml").write_text(yaml.safe_dump(plan))
    return main(["run", "plan.yaml"])


def test_documented_properties_allow_for_indeterminate_operations() -> None:
    assert run_shop({}, **EXAMPLE, nemesis=FAULTS) == EXIT_OK


@pytest.mark.parametrize(
    ("bug", "index"),
    [("overcharges", 0), ("drops", 1), pytest.param("keeps", 1, marks=pytest.mark.real)],
)
@pytest.mark.usefixtures("skip_reports")
def test_documented_property_finds_bug(bug: str, index: int) -> None:
    plan = {**EXAMPLE, "properties": [EXAMPLE["properties"][index]]}
    assert run_shop({"BUG": bug}, **plan, nemesis=FAULTS) == EXIT_FAILED


def test_headers_reach_every_request_and_are_not_saved(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TENANT_SECRET", "maple-{unique}-7c1d")
    workload = {
        "login": {"post": "/login", "capture": {"token": "token"}},
        "headers": {"Authorization": "{login.token}", "X-Tenant": "${TENANT_SECRET}"},
        # The server rejects a repeated header.
        "operations": {"buy": {**BUY, "headers": {"authorization": "{login.token}"}}},
    }
    count = {"get": "/tickets", "value_path": "length(tickets)", "expect": "{buy.count}"}
    counted = {"name": "counted", "eventually": [{"get": "/takings"}, count]}
    plan = {"workload": workload, "properties": [counted, EXAMPLE["properties"][0]]}
    assert run_shop({"LOGIN": "${TENANT_SECRET}"}, **plan) == EXIT_OK
    saved = b"".join(path.read_bytes() for path in Path("results").rglob("*") if path.is_file())
    assert b"X-Tenant" in saved
    assert b"maple-" not in saved and b"example-4f9a1c7e" not in saved


@pytest.mark.parametrize(
    ("bug", "status"), [("", EXIT_OK), ("drops", EXIT_FAILED), ("overcharges", EXIT_FAILED)]
)
@pytest.mark.usefixtures("skip_reports")
def test_expect_alone_decides_the_verdict(bug: str, status: int) -> None:
    show = {"get": "/tickets/{buy.id}", "value_path": "price", "expect": "{buy.price}"}
    workload = {"operations": {"buy": BUY, "show": show}}
    assert run_shop({"BUG": bug}, workload=workload, nemesis=FAULTS) == status
    assert main(["check", "results/latest"]) == status


def test_remedy_resolves_an_incomparable_response(capsys: pytest.CaptureFixture[str]) -> None:
    read = {"get": "/tickets/{id}", "expect": "{id}"}
    workload = {"operations": {"buy": [BUY, read]}}
    assert run_shop({}, workload=workload) == EXIT_UNKNOWN
    read |= yaml.safe_load(re.findall(r"`(value_path:[^`]+)`", capsys.readouterr().out)[0])
    assert run_shop({}, workload=workload) == EXIT_OK


def test_remedy_makes_a_missing_member_a_violation(capsys: pytest.CaptureFixture[str]) -> None:
    read = {"get": "/tickets/{id}", "value_path": "seat", "expect": 1}
    workload = {"operations": {"buy": [BUY, read]}}
    assert run_shop({}, workload=workload) == EXIT_UNKNOWN
    output = " ".join(capsys.readouterr().out.split())
    read |= yaml.safe_load(re.findall(r"write `(value_path:[^`]+)`", output)[0])
    assert run_shop({}, workload=workload) == EXIT_FAILED


def test_expect_that_is_never_evaluated_is_a_gap() -> None:
    show = {"get": "/tickets/0", "fail_on": 404, "min_ok_ops": 0, "expect": 1}
    workload = {"operations": {"buy": {**BUY, "value_path": "id", "expect": "{id}"}, "show": show}}
    assert run_shop({}, workload=workload) == EXIT_UNKNOWN
    assert run_shop({}, workload=workload, accept_gaps=["expect-not-evaluated"]) == EXIT_OK


LISTED = {"get": "/tickets", "value_path": "tickets[*].id", "expect": {"contains_each": "{buy.id}"}}


@pytest.mark.parametrize("kind", [pytest.param("always", marks=pytest.mark.real), "eventually"])
@pytest.mark.parametrize(
    ("lifetime", "keys", "status"),
    [
        ("60", {}, EXIT_UNKNOWN),
        ("60", {"settle": "2s"}, EXIT_OK),
        ("60", {"settle": "120s"}, EXIT_FAILED),
        ("20", {}, EXIT_UNKNOWN),
        ("7", {}, EXIT_FAILED),
    ],
)
@pytest.mark.usefixtures("skip_reports")
def test_data_that_may_have_expired(kind: str, lifetime: str, keys: Any, status: int) -> None:
    plan = {"workload": {"operations": {"buy": BUY}}, "nemesis": FAULTS, "driver": "sim", **keys}
    properties = [{"name": "listed", kind: LISTED}]
    assert run_shop({"LIFETIME": lifetime}, **plan, properties=properties) == status


@pytest.mark.parametrize(
    ("user", "defect", "status"),
    [
        ("u{unique}", {"LIFETIME": "0"}, EXIT_UNKNOWN),
        ("u{unique}", {"BUG": "drops"}, EXIT_FAILED),
        ("ann", {"LIFETIME": "0"}, EXIT_FAILED),
    ],
)
@pytest.mark.usefixtures("skip_reports")
def test_query_that_may_lack_access(user: str, defect: dict[str, str], status: int) -> None:
    workload = {
        "login": {"post": "/login", "json": {"user": user}, "capture": {"token": "token"}},
        "headers": {"Authorization": "{login.token}", "X-Tenant": "shop"},
        "operations": {"buy": BUY},
    }
    plan = {"workload": workload, "properties": [{"name": "listed", "eventually": LISTED}]}
    assert run_shop({"LOGIN": "shop", **defect}, **plan) == status
