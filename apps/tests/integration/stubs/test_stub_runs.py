"""Whole runs of a shop that calls a stubbed payment provider."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

import weaklink
from weaklink.apps.services.stubs.calls import StubCall, decode_stub_call
from weaklink.harness.build import build
from weaklink.harness.history.history import History
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

SHOP = [sys.executable, str(Path(__file__).with_name("shop.py"))]
CHARGED_ONCE = "every order is charged once"
CHARGE = {"status": 201, "json": {"id": "ch_{unique}"}, "idempotency_key": "Idempotency-Key"}
KILL_AFTER_CHARGE = {
    "fault": "kill",
    "targets": "worker",
    "trigger": {"logs": "POST /charges"},
    "not_before": "500ms",
    "duration": "300ms",
}
LOSE_RESPONSES = {
    "fault": "http",
    "links": [["worker", "payments"]],
    "effect": "lose-reply",
    "at": "100ms",
    "duration": "1500ms",
}
DRIVERS = [
    pytest.param({"driver": "sim"}, id="sim"),
    pytest.param({"driver": "live"}, id="live", marks=pytest.mark.real),
    pytest.param(
        {"driver": "live", "driver_options": {"network_backend": "proxy"}},
        id="relays",
        marks=pytest.mark.real,
    ),
]


class ShopRun(NamedTuple):
    result: RunResult
    history: History
    calls: list[StubCall]


def run_shop(
    directory: Path, *, key_header: str = "", route: str = "POST /charges", **keys: Any
) -> ShopRun:
    query = {"applied": route, "value_path": "[*].json.order", "settle": "2s", "within": "3s"}
    plan = {
        "system": {
            "services": {
                "payments": {"stub": {route: CHARGE}},
                "api": {"command": [*SHOP, "api", "{client}"]},
                "worker": {"command": [*SHOP, "worker", "{api}", "{payments}", key_header]},
            }
        },
        "workload": {"operations": {"order": {"post": "/orders", "json": {"id": "{unique}"}}}},
        "properties": [
            {
                "name": CHARGED_ONCE,
                "eventually": {**query, "expect": {"contains_each": "{order.id}"}},
            }
        ],
        "driver": "sim",
        "seed": 1,
        "concurrency": 1,
        "rate": 5,
        "time_limit": "4s",
        **keys,
    }
    directory.mkdir(exist_ok=True)
    (directory / "shop.yaml").write_text(yaml.safe_dump(plan))
    histories: list[History] = []
    options = RunOptions(
        results_dir=directory / "results",
        replay_failure=True,
        on_checked=lambda history, _: histories.append(history),
    )
    result = run_plan(build.load_built_plan(directory / "shop.yaml"), options)
    assert not result.error
    return ShopRun(
        result, histories[0], list(filter(None, map(decode_stub_call, histories[0].ops)))
    )


@pytest.mark.parametrize("driver", DRIVERS)
def test_stub_remembers_calls_and_keys_through_faults(
    driver: dict[str, Any], tmp_path: Path
) -> None:
    faults = [
        {"fault": "pause", "targets": "payments", "at": "100ms", "duration": "1500ms"},
        {"fault": "kill", "targets": "payments", "at": "2s", "duration": "300ms"},
        {"fault": "partition", "links": [["worker", "payments"]], "at": "3s", "duration": "2s"},
    ]
    run = run_shop(
        tmp_path, key_header="Idempotency-Key", nemesis=faults, time_limit="6s", **driver
    )

    assert run.result.exit_code == 0, run.result.results
    assert {call.caller for call in run.calls} == {"worker1"}
    assert {call.headers["authorization"] for call in run.calls} == {"[redacted]"}
    responses = {call.idempotency_key: call.response for call in run.calls if call.is_applied}
    repeated = [call for call in run.calls if not call.is_applied]
    assert repeated  # The pause made the worker time out.
    assert all(call.response == responses[call.idempotency_key] for call in repeated)
    ordered = {call.invoke.value["id"]: call.invoke.time for call in run.history.calls}
    assert all(call.time > ordered[call.json["order"]] for call in run.calls)


def test_double_charge_is_found_and_reproduced(tmp_path: Path) -> None:
    run = run_shop(tmp_path, nemesis=KILL_AFTER_CHARGE)

    assert [finding.code for finding in run.result.results[CHARGED_ONCE].findings] == [
        "property-items-duplicated"
    ]
    assert run.result.replay and run.result.replay.status == "identical"
    assert run.result.directory
    sequence = json.loads((run.result.directory / "failure.json").read_text())["sequence"]
    order = sequence["item"].removeprefix("order ")
    kinds = [step["kind"] for step in sequence["steps"] if step["kind"] != "log"]
    assert kinds[2:] == ["stub-call", "fault", "heal", "stub-call", "violation"]
    lines = [step["text"] for step in sequence["steps"] if step["kind"] == "log"]
    assert lines.count(f"charging order {order}") == 2
    assert not any("started" in line for line in lines)
    for name, plot in (("failure.md", "sequence.png"), ("report.html", "sequence.svg")):
        page = (run.result.directory / name).read_text()
        assert page.count("applied: 201") == 2
        assert plot in page


def test_request_without_a_route_is_recorded_and_is_a_gap(tmp_path: Path) -> None:
    run = run_shop(tmp_path, route="POST /v1/charges", time_limit="1s", properties=[])

    assert {(call.route, call.status, call.is_applied) for call in run.calls} == {
        (None, 404, False)
    }
    (gap,) = run.result.gaps
    assert gap.code == "stub-route-missing" and "POST /charges" in gap.remedy


def test_stub_that_is_never_called_is_a_gap(tmp_path: Path) -> None:
    server = {"command": [sys.executable, "-m", "http.server", "{client}"]}
    plan = {
        "system": {"services": {"mail": {"stub": {"POST /send": {}}}, "api": server}},
        "workload": {"operations": {"browse": {"get": "/"}}},
        "properties": [{"name": "no mail", "always": {"applied": "POST /send", "expect": "empty"}}],
        "time_limit": "1s",
        "rate": 5,
    }
    result = weaklink.run(plan, "driver=sim", results_dir=tmp_path)
    assert (result.exit_code, [gap.code for gap in result.gaps]) == (2, ["stub-not-called"])


@pytest.mark.parametrize("driver", DRIVERS[:2])
@pytest.mark.slow
@pytest.mark.linux
def test_call_is_applied_although_its_response_is_lost(
    driver: dict[str, Any], tmp_path: Path
) -> None:
    run = run_shop(
        tmp_path, key_header="Idempotency-Key", nemesis=LOSE_RESPONSES, time_limit="2s", **driver
    )

    assert run.result.exit_code == 0, run.result.results
    assert {(call.caller, call.is_applied) for call in run.calls} == {
        ("worker1", True),
        ("worker1", False),
    }
