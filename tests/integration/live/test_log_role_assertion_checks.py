"""Tests of the log, role and assertion checks on real processes."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import weaklink
from tests.support.builders.programs import REGISTER_CLIENT
from tests.support.paths import ROOT
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.results.run_result import RunResult
from weaklink.nemesis.recorded.intervals import find_fault_intervals

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]
FAKE_NODE = str(Path(__file__).with_name("fake_node.py"))


def fake_node_plan(behavior: str) -> dict[str, Any]:
    """Return a plan with two fake nodes, in which n2 is killed twice."""
    pytest.importorskip("antithesis")
    return {
        "system": {
            "command": [
                sys.executable,
                FAKE_NODE,
                "{address}:{client}",
                "{node}",
                "{data}",
                behavior,
            ],
            "client": REGISTER_CLIENT,
            "role": {"get": "/status", "name": "role", "epoch": "term"},
            "logs": {"forbid": ["data inconsistency"]},
            "timeout": "20s",
        },
        "nodes": 2,
        "workload": "load",
        "nemesis": [
            {"fault": "kill", "targets": "n2", "at": at, "duration": "100ms"} for at in (2, 4)
        ],
        "time_limit": "5s",
        "recovery_time": "1s",
        "rate": 20,
        "thresholds": {"min_ok_ops_during_faults": 0},
    }


def assert_restart_violations_reported(run: RunResult) -> None:
    """Assert that the log and assertion checks report n2's restart, also when rechecked."""
    assert run.directory
    kill = find_fault_intervals(load_run(run.directory).history)[0]
    rechecked = recheck_run(run.directory).outcomes
    for name in ("logs", "assertions"):
        [excerpt] = run.results[name].log_excerpts
        assert excerpt.node == "n2" and excerpt.time > kill.start
        assert rechecked[name] == run.results[name]
    assert any(line.endswith("after") for line in run.results["logs"].log_excerpts[0].lines)
    assert run.results["assertions"].log_excerpts[0].lines[1] == 'details: {"node": "n2"}'


def test_logs_and_assertions_of_restarted_node_fail_the_run(tmp_path: Path) -> None:
    assert_restart_violations_reported(
        weaklink.run(fake_node_plan("broken"), "driver=live", results_dir=tmp_path)
    )


def test_assertions_of_maelstrom_program_are_checked(tmp_path: Path) -> None:
    pytest.importorskip("antithesis")
    program = tmp_path / "node"
    examples = ROOT / "docs/examples/maelstrom"
    assertion_source = "from antithesis.assertions import unreachable; unreachable('here', {})"
    python = sys.executable
    program.write_text(
        f'#!/bin/sh\n{python} -c "{assertion_source}" >&2\nexec {python} {examples}/echo.py'
    )
    program.chmod(0o755)
    system = {"name": "maelstrom", "bin": str(program)}
    plan = {
        "system": system,
        "workload": "maelstrom-echo",
        "driver": "live",
        "nodes": 1,
        "time_limit": "1s",
    }
    run = weaklink.run(plan, "rate=50", results_dir=tmp_path)
    assert run.results["assertions"].message == (
        'the unreachable code "here" was reached on n0 while the nodes started'
    )


@pytest.fixture(scope="module")
def journal_binary(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the Go example, with the SDK from $GOPATH if available, or else from Go modules."""
    directory = tmp_path_factory.mktemp("go") / "journal"
    shutil.copytree(ROOT / "docs/examples/journal", directory)
    build = "GO111MODULE=off go build -o journal . || (go mod tidy && go build -o journal .)"
    process = subprocess.run(build, shell=True, cwd=directory, capture_output=True, text=True)
    if process.returncode:
        pytest.skip(f"needs Go 1.24 and Antithesis' SDK for it: {process.stderr[-300:]}")
    return directory / "journal"


@pytest.mark.parametrize(
    ("bug", "failure"),
    [
        ("false", ""),
        (
            "true",
            'journal: assertions: assertion-failed(assertion="records are numbered in order")',
        ),
    ],
)
def test_assertions_of_go_program_are_checked(
    bug: str, failure: str, journal_binary: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(journal_binary.parent)
    monkeypatch.setenv("BUG", bug)
    run = weaklink.run(ROOT / "docs/examples/journal.yaml", results_dir=tmp_path)
    assert (run.signature, run.results["linearizable"].verdict) == (failure, "valid")
