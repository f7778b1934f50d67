"""`weaklink check` judges the exits of a saved run again, from the facts that the driver saved."""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.integration.verdicts.test_replicas import LogShipping
from weaklink import LaunchSpec, NodeAddress
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN, EXIT_USAGE
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.cli.main import main
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.saved_exits import EXITS_FILE
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = pytest.mark.live

SERVER = """
import os, signal, socket, time
signal.signal(signal.SIGTERM, lambda *_: os._exit(134))
server = socket.create_server(("{}", {}))
time.sleep(600)
"""


class AbortingStore(LogShipping):
    """A correct store, except that its nodes abort when they are asked to shut down."""

    def __init__(self, nodes: int) -> None:
        super().__init__(nodes, replica="behind")

    def launch(self, node: NodeAddress, addresses: Any, directory: str) -> LaunchSpec:
        source = SERVER.format(node.address, node.ports["client"])
        return LaunchSpec((sys.executable, "-Sc", source))


@pytest.fixture(scope="module")
def crashed(tmp_path_factory: pytest.TempPathFactory) -> RunResult:
    plan = {
        "system": f"{__name__}:AbortingStore",
        "nodes": 1,
        "driver": "live",
        "workload": "register",
        "nemesis": [{"fault": "restart", "targets": "n1", "at": "0s"}],
        "time_limit": "1s",
        "rate": 200,
        "recovery_time": "10ms",
        "thresholds": {"min_ok_ops": 1, "min_ok_ops_during_faults": 0, "reads_per_node": 0},
    }
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])
        return run_plan(load_plan(plan), RunOptions(results_dir=tmp_path_factory.mktemp("results")))


@pytest.fixture
def run_dir(crashed: RunResult, tmp_path: Path) -> Path:
    assert crashed.directory
    return Path(shutil.copytree(crashed.directory, tmp_path / "run"))


def edit_facts(run_dir: Path, edit: Callable[[dict[str, Any]], object]) -> None:
    saved = json.loads((run_dir / EXITS_FILE).read_text())
    edit(saved)
    (run_dir / EXITS_FILE).write_text(json.dumps(saved))


def alter_exit(run_dir: Path, **facts: Any) -> None:
    edit_facts(run_dir, lambda saved: saved["record"]["events"][0].update(facts))


def test_check_repeats_the_verdict(crashed: RunResult, run_dir: Path) -> None:
    original = crashed.results["node-crashes"]
    assert original.has_code("node-crashed")
    repeated = recheck_run(run_dir).outcomes["node-crashes"]
    assert (repeated.verdict, repeated.message) == (original.verdict, original.message)
    assert repeated.findings == original.findings
    assert main(["check", str(run_dir)]) == crashed.exit_code == EXIT_FAILED


def test_verdict_follows_the_saved_facts(run_dir: Path) -> None:
    alter_exit(run_dir, is_damaged=True)
    assert main(["check", str(run_dir)]) == EXIT_OK


def test_gaps_follow_the_saved_facts(run_dir: Path) -> None:
    error = {"code": "node-crashed", "message": "n1 exited", "fields": {"exit_status": 1}}
    alter_exit(run_dir, occasion="running", membership="joining", error=error)
    rechecked = recheck_run(run_dir)
    assert rechecked.outcomes["completeness"].has_code("member-exit-unexplained")
    assert rechecked.exit_code == EXIT_UNKNOWN


def test_run_whose_end_was_not_checked_does_not_come_to_pass(run_dir: Path) -> None:
    alter_exit(run_dir, is_damaged=True)
    edit_facts(run_dir, lambda saved: saved.update(is_complete=False))
    assert main(["check", str(run_dir)]) == EXIT_UNKNOWN


def test_run_without_the_facts_keeps_its_verdict(run_dir: Path) -> None:
    (run_dir / EXITS_FILE).unlink()
    assert main(["check", str(run_dir)]) == EXIT_FAILED


def test_unreadable_facts_are_an_error(run_dir: Path, capsys: pytest.CaptureFixture[str]) -> None:
    alter_exit(run_dir, occasion="sleeping")
    assert main(["check", str(run_dir)]) == EXIT_USAGE
    assert EXITS_FILE in capsys.readouterr().err
