"""Verdicts about an API with private records, replicas, pages or a limited capacity."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.harness.build.build import load_plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

SERVER = Path(__file__).with_name("notes_server.py")
ADD = {"post": "/notes", "service": "api", "json": {"id": "{unique}"}}
LISTED = {
    "get": "/notes",
    "service": "api",
    "value_path": "[*].id",
    "expect": {"contains_each": "{add.id}"},
}


def make_service(**environment: str) -> dict[str, Any]:
    command = [sys.executable, str(SERVER), "{client}", "{data}"]
    return {"command": command, "environment": environment}


def run_notes(tmp_path: Path, services: dict[str, Any], **keys: Any) -> RunResult:
    plan = {
        "system": {"services": services},
        "workload": {"operations": {"add": ADD}},
        "properties": [{"name": "listed", "eventually": LISTED | {"within": "2s"}}],
        "nemesis": {"fault": "kill", "targets": "api", "at": "2s", "duration": "1s"},
        "driver": "sim",
        "rate": 10,
        "time_limit": "4s",
        "settle": "1s",
    }
    return run_plan(load_plan(plan | keys), RunOptions(results_dir=tmp_path))


def test_api_that_jams_before_the_fault_gets_a_question(tmp_path: Path) -> None:
    result = run_notes(tmp_path, {"api": make_service(CAPACITY="12")})
    assert result.results["availability"].has_code("operation-response-unclassified")


@pytest.mark.parametrize("node", [pytest.param("api1", marks=NIGHT_ONLY), "api2"])
def test_stale_replica_fails(node: str, tmp_path: Path) -> None:
    services = {"store": make_service(), "api": make_service(STORE="{store}") | {"replicas": 2}}
    cut = {"fault": "partition", "links": [[node, "store"]], "at": "2s", "duration": "1s"}
    outcome = run_notes(tmp_path, services, nemesis=cut).results["listed"]
    assert outcome.verdict == "invalid"
    assert f"on {node}" in outcome.message


@pytest.mark.parametrize("forgets", ["", pytest.param("yes", marks=NIGHT_ONLY)])
def test_records_are_read_by_their_owners_after_a_restart(forgets: str, tmp_path: Path) -> None:
    show = {"get": "/notes/{add.id}", "value_path": "id", "expect": "{add.id}"}
    workload = {
        "login": {"post": "/login", "json": {"user": "user-{unique}"}},
        "headers": {"X-User": "{login.user}"},
        "operations": {"add": ADD, "show": show},
    }
    services = {"api": make_service(FORGETS=forgets)}
    result = run_notes(tmp_path, services, workload=workload, properties=[])
    assert result.exit_code == (1 if forgets else 0), result.summary


def test_page_of_an_unusual_size_gets_a_question(tmp_path: Path) -> None:
    properties = [
        {"name": "always", "always": LISTED},
        {"name": "eventually", "eventually": LISTED | {"within": "1s"}},
        {"name": "complete", "always": LISTED | {"next_page": "none"}},
    ]
    results = run_notes(tmp_path, {"api": make_service(PAGE="12")}, properties=properties).results
    assert results["always"].has_code("property-ambiguous-result")
    assert results["eventually"].has_code("property-ambiguous-result")
    assert results["complete"].verdict == "invalid"


@pytest.mark.real
@pytest.mark.nightly
def test_list_that_a_restart_emptied_is_no_page(tmp_path: Path) -> None:
    result = run_notes(tmp_path, {"api": make_service(FORGETS="yes")})
    assert result.results["listed"].verdict == "invalid"
