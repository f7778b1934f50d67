"""Whole runs with request-level faults, against services that log what they apply."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any

import pytest

import weaklink
from weaklink.apps.intercept.request_faults import find_affected_requests
from weaklink.apps.intercept.steps import REPEATABLE_EFFECTS
from weaklink.harness.history.history import History, load_jsonl
from weaklink.harness.results.run_result import RunResult

SOURCE = Path(__file__).with_name("service.py").read_text()
EFFECTS = [effect.value for effect in REPEATABLE_EFFECTS]
DELAY_S = 0.1
SIMULATED = {"driver": "sim"}
# `make test-slow` covers live HTTP faults more cheaply, in tests/integration/cluster.
LIVE_DRIVERS = [
    pytest.param(
        {"driver": "live", "driver_options": {"network_backend": "proxy"}},
        id="shared network",
        marks=[pytest.mark.live, pytest.mark.real],
    ),
    pytest.param(
        {"driver": "live"},
        id="namespaces",
        marks=[pytest.mark.live, pytest.mark.real, pytest.mark.needs("network isolation")],
    ),
]


def make_service(*arguments: str) -> dict[str, Any]:
    command = [sys.executable, "service.py", "{client}", *arguments]
    return {"command": command, "files": {"service.py": SOURCE}, "healthcheck": {"get": "/"}}


def make_plan(services: dict[str, Any], link: list[str], **operation: Any) -> dict[str, Any]:
    """Return a plan with one fault of each effect, and an operation that only that fault hits."""
    schedule = {"at": "300ms", "duration": "1m"}
    faults = [
        {"fault": "http", "links": [link], "effect": effect, "path": f"/{effect}/*", **schedule}
        | ({"status": 429} if effect == "error" else {})
        | ({"delay": DELAY_S} if effect in ("delay-reply", "hold") else {})
        for effect in EFFECTS
    ]
    operation |= {"service": "api", "min_ok_ops": 0}
    operations = {name: {"post": f"/{name}/{{unique}}", **operation} for name in [*EFFECTS, "safe"]}
    return {
        "system": {"services": services, "timeout": "1m"},
        "workload": {"operations": operations},
        "nemesis": faults,
        "concurrency": 2,
        "rate": 40,
        "time_limit": "1500ms",
    }


def run(plan: dict[str, Any], tmp_path: Path) -> tuple[RunResult, History]:
    result = weaklink.run(plan, results_dir=tmp_path)
    assert result.directory is not None
    return result, load_jsonl(result.directory / "history.jsonl")


def read_applied_paths(result: RunResult, node: str) -> list[str]:
    assert result.directory is not None
    return sorted(re.findall(r"applied (\S+)", (result.directory / node / "node.log").read_text()))


def find_completions(history: History) -> dict[str, Any]:
    """Return the completion of each operation, by the path of its request."""
    return {f"/{op.f}/{op.value['unique']}": op for op in history.ops if op.is_client}


@pytest.mark.parametrize(
    "driver", [pytest.param(SIMULATED, id="sim", marks=pytest.mark.real), *LIVE_DRIVERS]
)
def test_evidence_matches_what_both_services_saw(driver: dict[str, Any], tmp_path: Path) -> None:
    services = {"store": make_service(), "api": make_service("{store}")}
    plan = make_plan(services, ["api", "store"], capture={"saw": "saw", "took": "took"})
    result, history = run(plan | driver, tmp_path)
    effects = {request.path: request.effect for request in find_affected_requests(history.ops)}
    completions = find_completions(history)
    assert effects and all(path.startswith(f"/{effect}/") for path, effect in effects.items())
    seen = {"error": "status 429", "reset": "reset", "lose-reply": "reset"}
    for path, op in completions.items():
        assert op.value["saw"] == seen.get(effects.get(path, ""), "intact"), path
        assert effects.get(path) not in ("delay-reply", "hold") or op.value["took"] > DELAY_S / 2
    forwarded = [path for path in completions if effects.get(path) not in ("error", "reset")]
    assert read_applied_paths(result, "store1") == sorted(forwarded)
    counts = result.results["faults-applied"].data.values()
    assert sum(count.get("requests", 0) for count in counts) == len(effects)
    if driver is SIMULATED:
        assert set(effects.values()) == set(EFFECTS)
        assert run(plan | driver, tmp_path)[1].ops == history.ops


@pytest.mark.parametrize("driver", [pytest.param(SIMULATED, id="sim"), *LIVE_DRIVERS])
def test_faults_on_clients_cause_no_false_verdict_and_spare_queries(
    driver: dict[str, Any], tmp_path: Path
) -> None:
    plan = make_plan({"api": make_service()}, ["clients", "api"], ok_on=429)
    plan["nemesis"].append({"fault": "http", "method": "get", "at": "1ms", "duration": "1m"})
    query = {"get": "/", "expect": {"contains_each": "{safe.unique}"}, "every": "200ms"}
    plan["properties"] = [{"name": "stored", "always": query | {"ignore_others": True}}]
    result, history = run(plan | driver, tmp_path)
    effects = {request.path: request.effect for request in find_affected_requests(history.ops)}
    completions = find_completions(history)
    outcomes = {"error": "fail", "reset": "info", "lose-reply": "info"}
    for path, op in completions.items():
        assert op.type == outcomes.get(effects.get(path, ""), "ok"), path
    forwarded = [path for path in completions if effects.get(path) not in ("error", "reset")]
    assert effects and read_applied_paths(result, "api1") == sorted(forwarded)
    assert result.results["stored"].verdict == "valid"
    # Only the queries use GET, so the last fault has no effect.
    assert result.results["faults-applied"].data["http http-7"] == {"scheduled": 1, "installed": 1}
    assert "fault-without-effect" in [f.code for f in result.results["faults-applied"].findings]


@pytest.mark.parametrize(
    ("effect", "outcome"),
    [("error", "fail"), pytest.param("lose-reply", "info", marks=pytest.mark.real)],
)
def test_failing_all_client_requests_is_not_blamed_on_the_system(
    effect: str, outcome: str, tmp_path: Path
) -> None:
    query = {"get": "/", "expect": {"contains_each": "{add.unique}"}}
    plan = {
        "system": {"services": {"api": make_service()}},
        "workload": {"operations": {"add": {"post": "/add/{unique}"}}},
        "properties": [{"name": "stored", "always": query}],
        "nemesis": {"fault": "http", "targets": "api", "effect": effect, "at": 0, "duration": "1m"},
        "time_limit": "1s",
    }
    result, history = run(plan | SIMULATED, tmp_path)
    affected = {request.path for request in find_affected_requests(history.ops)}
    completions = find_completions(history)
    assert len(affected) >= 10 and {completions[path].type for path in affected} == {outcome}
    # The verdict rests on the operations that succeed after the fault is healed.
    last_affected = max(completions[path].time for path in affected)
    assert any(op.type == "ok" and op.time > last_affected for op in completions.values())
    assert result.exit_code == 0 and result.results["stored"].verdict == "valid"
