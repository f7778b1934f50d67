"""A plan means the same for a simulated program as for a live one."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.base.durations import MS, SECOND, duration
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.notes import NoteCode
from weaklink.harness.fuzz import drawn
from weaklink.harness.mutation import LIES
from weaklink.harness.mutation.client import Lie
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import build
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_result import RunResult

STORE = """
import os, socket, sys, time
port, file = int(sys.argv[1]), sys.argv[2] + "/value"
exec(os.environ["FIRST"])
server = socket.create_server(("", port))

def serve(line):
    for words in map(str.split, line):
        exec(os.environ["EACH"])
        if words[0] == "set":
            with open(file + ".new", "w") as new:
                new.write(words[1])
            os.replace(file + ".new", file)
        line.write(f"is {open(file).read()}\\n" if os.path.exists(file) else "none\\n")
        line.flush()

import threading
while True:
    threading.Thread(target=serve, args=[server.accept()[0].makefile("rw")]).start()
"""
COPIES = {
    "backup": ["cp", "{data}/value", "{backup}"],
    "restore": ["cp", "{backup}", "{data}/value"],
}


@pytest.fixture(autouse=True)
def there(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "store.py").write_text(STORE)
    monkeypatch.chdir(tmp_path)


def store(first: str = "", each: str = "", system: Any = None, **more: Any) -> Plan:
    """A plan for a store of one value, which does this `first`, and that at `each` request."""
    read = {"send": "get\n", "response": "is {value}\n", "not_found_on": "none\n"}
    plan = {
        "system": {
            "command": [sys.executable, "store.py", "{client}", "{data}"],
            "environment": {"FIRST": first, "EACH": each},
            "client": {"text": {"read": read, "write": {**read, "send": "set {value}\n"}}},
            **(system or {}),
        },
        "workload": {"name": "register", "keys": 1},
        "nodes": 1,
        "concurrency": 2,
        "rate": 20,
        "time_limit": "2s",
        "recovery_time": "0s",
        "thresholds": {"min_ok_ops_during_faults": 0},
    }
    Path("plan.yaml").write_text(yaml.safe_dump({**plan, **more}))
    return build.load_built_plan(Path("plan.yaml")).plan


def run(
    plan: Plan, retention: Retention = Retention.HISTORIES, lie: Lie | None = None
) -> RunResult:
    """Nothing is drawn."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("weaklink.harness.runner.run._draw", lambda *_: [])
        return run_plan(plan, RunOptions(results=Path("results"), retention=retention, hook=lie))


def log(came: RunResult, node: str = "n1") -> str:
    assert came.folder
    return (came.folder / node / "node.log").read_text()


def test_a_node_that_ends_by_itself_fails_the_run_and_a_campaign_keeps_its_log() -> None:
    came = run(
        store(each="time.monotonic() < 100_001.9 or os._exit(os.write(1, b'bye'))"),
        Retention.FAILURES,
    )
    assert came.exit == 1
    assert "n1 ended by itself (exit code 3)" in str(came.results["node-crashes"].cause)
    assert log(came) == "bye"


def test_a_node_that_serves_nobody_after_a_kill_fails_the_run() -> None:
    stuck = "is_new = not os.path.exists(file)", "is_new or time.sleep(1000)"
    came = run(store(*stuck, nemesis={"fault": "kill", "at": "1s", "duration": "500ms"}))
    assert came.results["availability"].verdict == "invalid"


def test_operators_restore_a_backup_and_run_a_command_in_simulated_time() -> None:
    asks = "import socket, time; time.sleep(50); port = int('{n1}'.split(':')[2])"
    asks += "; socket.create_connection(('localhost', port)); exit(time.strftime('%F'))"
    faults = [
        {"fault": "restore", "at": "500ms", "duration": "500ms"},
        {"fault": "exec", "command": [sys.executable, "-c", asks], "at": "1900ms"},
    ]
    came = run(
        store(system=COPIES, nemesis=faults, driver_options={"start_time": "2031-05-06"}, rate=4)
    )
    assert came.results["faults-applied"].data["restore"]["restored"] == 1
    assert "ended with code 1: 2031-05-06" in str(came.results["node-crashes"].cause)
    assert came.results["linearizable"].verdict != "invalid"


def test_what_goes_wrong_between_a_backup_and_its_restore_fails_the_run() -> None:
    garbles = "100_001 < time.monotonic() < 100_001.5 and open(file, 'w').write('999999')"
    restore = {"fault": "restore", "at": "500ms", "duration": "1500ms"}
    for each, verdict in (("", "valid"), (garbles, "invalid")):
        came = run(store(each=each, system=COPIES, nemesis=restore, time_limit="3s"))
        assert came.results["linearizable"].verdict == verdict


def test_a_lie_is_told_to_the_clients_of_a_simulated_program() -> None:
    plan = store()
    lie = LIES["old"](plan)
    assert run(plan, lie=lie).results["linearizable"].verdict == "invalid"
    assert lie.effect


def test_drawn_plans_leave_a_program_its_number_of_nodes() -> None:
    assert {drawn([store()], seed).nodes for seed in range(1, 12)} == {1}


def test_drawn_faults_last_long_enough_for_a_program_to_start_and_to_time_out() -> None:
    faults = [fault.options for seed in range(30) for fault in drawn([store()], seed).nemesis]
    lasts = [duration(fault.get("interval") or fault["duration"]) for fault in faults]
    assert min(lasts) >= 300 * MS and max(lasts) > 5 * SECOND


def test_a_link_that_loses_everything_is_as_good_as_cut() -> None:
    fault = {"fault": "packet", "targets": "n1", "loss": 1.0, "at": "500ms", "duration": "1s"}
    came = run(store(nemesis=fault))
    assert came.exit == 0 and came.results["faults-applied"].data["packet"]["lost"]


def test_what_is_written_outside_its_data_is_kept_apart_and_named(tmp_path: Path) -> None:
    Path("old").write_text("old")
    Path("gone").touch()
    writes = f"""
import sqlite3, subprocess
open("mine", "w").close(), open(os.path.expanduser("~/.mine"), "w").write("x")
os.chdir({str(tmp_path)!r})
sqlite3.connect("db").execute("create table t (x)")
open("old", "a").write(", new"), os.unlink("gone"), subprocess.run(["cat", "old"])
"""
    came = run(store(writes, time_limit="100ms"))
    if why := [
        note.message for note in came.notes if note.code == NoteCode.NO_FILESYSTEM_ISOLATION
    ]:
        pytest.skip(why[0])
    assert sorted(os.listdir()) == ["gone", "old", "plan.yaml", "results", "store.py"]
    assert (Path("old").read_text(), log(came)) == ("old", "old, new")
    assert Path(f"{came.folder}/elsewhere/{tmp_path}/old").read_text() == "old, new"
    named = f"n1/mine, ~/.mine of n1, {tmp_path}/db, {tmp_path}/gone, {tmp_path}/old"
    assert any(note.message.endswith(f"gone in the next run: {named}") for note in came.notes)


def test_a_package_is_compiled_once_and_the_run_says_so(tmp_path: Path) -> None:
    Path("site-packages").mkdir()
    Path("site-packages/library.py").touch()
    imports = f"sys.path.append({str(tmp_path / 'site-packages')!r}); import library"
    came = run(store(imports, time_limit="100ms"))
    assert list(Path("site-packages").glob("__pycache__/library.*.pyc"))
    assert {NoteCode.PACKAGES_COMPILED, NoteCode.NO_FILESYSTEM_ISOLATION} & {
        note.code for note in came.notes
    }


def test_a_secret_is_given_again_and_in_no_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOKEN", "s3cret")
    monkeypatch.setenv("UNNAMED", "1")
    first = "print(os.environ['KEY'][::-1], 'UNNAMED' in os.environ, flush=True)"
    environment = {"FIRST": first, "EACH": "", "KEY": "${TOKEN}"}
    command = [sys.executable, "store.py", "{client}", "{data}", "--key=${TOKEN}"]
    came = run(store(system={"environment": environment, "command": command}, time_limit="100ms"))
    assert came.folder and log(came) == "terc3s False\n"
    assert not [f for f in came.folder.rglob("*") if f.is_file() and b"s3cret" in f.read_bytes()]
    monkeypatch.delenv("TOKEN")
    with pytest.raises(PlanError, match="TOKEN"):
        build.load_built_plan(came.folder / "plan.yaml")
