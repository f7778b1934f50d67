"""The steps of a program's start: `init`, health checks and role commands."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from tests.integration.live.test_run_isolation import SERVER_SOURCE, run_plan, write_plan
from weaklink.harness.base.exit_codes import EXIT_OK

# Counts its runs in the log, and leaves an unsynced file in the directory in its argument.
INIT_SOURCE = "import sys; print('init ran'); open(sys.argv[1] + '/made', 'x').write('by init')"
PRINT_FILE_SOURCE = "print('found', open(os.environ['DATA'] + '/made').read(), flush=True)"
INIT = {"init": [sys.executable, "-c", INIT_SOURCE, "{data}"], "environment": {"DATA": "{data}"}}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "server.py").write_text(SERVER_SOURCE)
    monkeypatch.chdir(tmp_path)


def read_log(node: str = "api1") -> list[str]:
    return Path(f"results/current/{node}/node.log").read_text().splitlines()


@pytest.mark.parametrize("driver", ["sim", pytest.param("live", marks=pytest.mark.real)])
@pytest.mark.parametrize(
    ("fault", "restart_log"),
    [
        ({"fault": "lose-unsynced"}, ["found by init"]),
        pytest.param(
            {"fault": "kill", "silent_wipe": True},
            ["init ran", "found by init"],
            marks=pytest.mark.real,
        ),
    ],
)
def test_init_runs_again_only_if_its_data_is_wiped(
    driver: str, fault: dict[str, object], restart_log: list[str]
) -> None:
    nemesis = [{**fault, "targets": "api1", "at": "300ms", "duration": "100ms"}]
    write_plan(PRINT_FILE_SOURCE, INIT, nemesis=nemesis)
    process = run_plan(driver)
    assert read_log() == ["init ran", "found by init", *restart_log], process.stdout


def test_a_failed_init_command_ends_the_run_with_its_output() -> None:
    commands = [["echo", "first"], ["sh", "-c", "echo no such table; exit 3"], ["echo", "third"]]
    write_plan("print('started')", {"init": commands})
    process = run_plan("live")
    assert "the `init` command of api1 exited with code 3" in process.stdout
    assert "no such table" in process.stdout
    assert read_log() == ["first", "no such table"]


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
