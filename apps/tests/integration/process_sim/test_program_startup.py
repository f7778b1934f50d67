"""The steps of a simulated program's start: `init`, health checks and role commands."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from tests.integration.live.test_program_startup import RESTARTS, check_init_after_restart
from tests.integration.live.test_run_isolation import SERVER_SOURCE, run_plan, write_plan
from weaklink.harness.base.exit_codes import EXIT_OK


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "server.py").write_text(SERVER_SOURCE)
    monkeypatch.chdir(tmp_path)


def test_commands_report_roles_and_health_also_after_restarts() -> None:
    record = "import os, sys; print(sys.argv[1], file=open(os.environ['RECORD'], 'a'))"
    report_role = "import json, sys; print(json.dumps(dict(primary=sys.argv[1] == 'api2')))"
    service = {
        "replicas": 2,
        "environment": {"RECORD": "{data}/../steps"},
        "healthcheck": {"command": [sys.executable, "-c", record, "checked"]},
        "post_start": [sys.executable, "-c", record, "formed"],
        "role": {
            "command": [sys.executable, "-c", report_role, "{node}"],
            "name": "primary",
            "names": {"true": "leader", "false": "follower"},
        },
    }
    nemesis = [
        {"fault": "restart", "targets": "all", "at": "100ms"},
        {"fault": "pause", "targets": "leader", "at": "3s", "duration": "500ms"},
    ]
    write_plan(service=service, nemesis=nemesis, time_limit="4s", rate=20)
    process = run_plan("sim")
    assert process.returncode == EXIT_OK, process.stdout
    steps = [Path(f"results/latest/{node}/steps").read_text().split() for node in ("api1", "api2")]
    assert [lines.count("checked") for lines in steps] == [2, 2]
    assert sum(lines.count("formed") for lines in steps) == 1
    events = map(json.loads, Path("results/latest/history.jsonl").read_text().splitlines())
    pauses = str([event["value"] for event in events if event["f"] == "pause"])
    assert "api2" in pauses and "api1" not in pauses


def test_a_restart_waits_for_a_new_occurrence_of_the_logged_text() -> None:
    setup = "import threading; threading.Timer(2, print, ['ready']).start()"
    nemesis = [{"fault": "restart", "at": "100ms"}]
    write_plan(setup, {"healthcheck": {"log": "ready"}}, nemesis=nemesis, time_limit="3s", rate=5)
    run_plan("sim")
    events = map(json.loads, Path("results/latest/history.jsonl").read_text().splitlines())
    (healed,) = (event for event in events if "'healed'" in str(event["value"]))
    assert healed["time"] > 2 * 10**9


@pytest.mark.parametrize(("fault", "restart_log"), RESTARTS)
def test_init_runs_again_only_if_its_data_is_wiped(
    fault: dict[str, object], restart_log: list[str]
) -> None:
    check_init_after_restart("sim", fault, restart_log)
