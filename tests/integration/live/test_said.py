"""Real processes are judged by their logs, roles and assertions, wherever they run."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import weaklink
from tests.support.paths import ROOT
from weaklink.harness.analysis.fault_intervals import intervals
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.recheck import recheck_run
from weaklink.harness.runner.run import run_plan
from weaklink.harness.store.run_directory import load_run
from weaklink.harness.store.run_result import RunResult

pytestmark = [pytest.mark.live, pytest.mark.real, pytest.mark.ci, pytest.mark.timeout(600)]
TALKER = str(Path(__file__).with_name("fake_node.py"))


def talkers(mood: str) -> dict[str, Any]:
    """A plan of two talkers, of which n2 is killed twice."""
    pytest.importorskip("antithesis")
    return {
        "system": {
            "command": [sys.executable, TALKER, "{address}:{client}", "{node}", "{data}", mood],
            "role": {"get": "/status", "name": "role", "epoch": "term"},
            "logs": {"forbid": ["data inconsistency"]},
            "timeout": "20s",
        },
        "nodes": 2,
        "workload": {"operations": {"ask": {"get": "/"}}},
        "nemesis": [
            {"fault": "kill", "targets": "n2", "at": at, "duration": "100ms"} for at in (2, 4)
        ],
        "time_limit": "5s",
        "recovery_time": "1s",
        "rate": 20,
        "thresholds": {"min_ok_ops_during_faults": 0},
    }


def assert_is_broken(run: RunResult) -> None:
    """Both the log and the assertion are of n2's first restart, and are judged alike later."""
    assert run.folder
    kill = intervals(load_run(run.folder).history)[0]
    again = recheck_run(run.folder).judged
    for name in ("logs", "assertions"):
        [quote] = run.results[name].quotes
        assert quote.node == "n2" and quote.time > kill.start
        assert again[name] == run.results[name]
    assert any(line.endswith("after") for line in run.results["logs"].quotes[0].lines)
    assert run.results["assertions"].quotes[0].lines[1] == 'details: {"node": "n2"}'


@pytest.mark.parametrize("driver", ["live", "sim"])
def test_what_a_restarted_node_logs_and_asserts_fails_the_run(driver: str, tmp_path: Path) -> None:
    assert_is_broken(weaklink.run(talkers("broken"), f"driver={driver}", results=tmp_path))


@pytest.mark.parametrize(("mood", "verdict"), [("usurper", "invalid"), ("hasty", "valid")])
def test_a_second_leader_counts_unless_it_is_one_for_a_single_answer(
    mood: str, verdict: str
) -> None:
    plan = load_plan(talkers(mood), ["driver=sim"])
    run = run_plan(plan)  # and keeps no folder
    verdicts = [run.results[name].verdict for name in ("single-leader", "logs", "assertions")]
    assert verdicts == [verdict, "valid", "valid"]
    assert not any("assertions-" in note.message for note in run.notes)
    assert run.reached == {
        "pigs fly": "never true",
        "a node restarts": "seen",
        "a node starts once": "seen",
    }


def test_a_program_for_maelstrom_is_heard_too(tmp_path: Path) -> None:
    pytest.importorskip("antithesis")
    program, examples = tmp_path / "node", ROOT / "docs/examples/maelstrom"
    asserts = "from antithesis.assertions import unreachable; unreachable('here', {})"
    python = sys.executable
    program.write_text(f'#!/bin/sh\n{python} -c "{asserts}" >&2\nexec {python} {examples}/echo.py')
    program.chmod(0o755)
    system = {"name": "maelstrom", "bin": str(program)}
    plan = {
        "system": system,
        "workload": "echo",
        "driver": "live",
        "nodes": 1,
        "time_limit": "1s",
    }
    run = weaklink.run(plan, "rate=50", results=tmp_path)
    assert run.results["assertions"].cause == (
        'the unreachable code "here" was reached on n0 while the nodes started'
    )


@pytest.fixture(scope="module")
def journal(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The example in Go, built with the SDK in $GOPATH, or else with the one that Go fetches."""
    folder = tmp_path_factory.mktemp("go") / "journal"
    shutil.copytree(ROOT / "docs/examples/journal", folder)
    build = "GO111MODULE=off go build -o journal . || (go mod tidy && go build -o journal .)"
    done = subprocess.run(build, shell=True, cwd=folder, capture_output=True, text=True)
    if done.returncode:
        pytest.skip(f"needs Go 1.24 and Antithesis' SDK for it: {done.stderr[-300:]}")
    return folder / "journal"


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
def test_a_program_in_go_is_judged_by_its_assertions(
    bug: str, failure: str, journal: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(journal.parent)
    monkeypatch.setenv("BUG", bug)
    run = weaklink.run(ROOT / "docs/examples/journal.yaml", results=tmp_path)
    assert (run.failure, run.results["linearizable"].verdict) == (failure, "valid")
