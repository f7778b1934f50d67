"""A plan has the same meaning for a simulated program as for a live one."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.apps.codes import AppNoteCode
from weaklink.harness.base.durations import MS, SECOND, parse_duration
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build import build
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.random_plans import generate_plan

STORE_SOURCE = """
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
BACKUP_COMMANDS = {
    "backup": ["cp", "{data}/value", "{backup}"],
    "restore": ["cp", "{backup}", "{data}/value"],
}


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "store.py").write_text(STORE_SOURCE)
    monkeypatch.chdir(tmp_path)


def make_store_plan(
    on_start: str = "", on_request: str = "", system: Any = None, **overrides: Any
) -> Plan:
    """Build a plan for a single-value store.

    The store executes the Python code `on_start` at startup and `on_request` before each request.
    """
    read = {"send": "get\n", "response": "is {value}\n", "not_found_on": "none\n"}
    plan = {
        "system": {
            "command": [sys.executable, "store.py", "{client}", "{data}"],
            "environment": {"FIRST": on_start, "EACH": on_request},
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
    Path("plan.yaml").write_text(yaml.safe_dump({**plan, **overrides}))
    return build.load_built_plan(Path("plan.yaml")).plan


def run_without_report(plan: Plan, retention: Retention = Retention.HISTORIES) -> RunResult:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])
        return run_plan(plan, RunOptions(results_dir=Path("results"), retention=retention))


def read_node_log(result: RunResult, node: str = "n1") -> str:
    assert result.directory
    return (result.directory / node / "node.log").read_text()


def test_node_crash_fails_the_run_and_its_log_is_saved() -> None:
    result = run_without_report(
        make_store_plan(on_request="time.monotonic() < 100_001.9 or os._exit(os.write(1, b'bye'))"),
        Retention.FAILURES,
    )
    assert result.exit_code == 1
    assert "n1 exited unexpectedly (exit code 3)" in str(result.results["node-crashes"].message)
    assert read_node_log(result) == "bye"
    assert result.directory
    calls = load_run(result.directory).history.calls
    last_success = max(call.invoke.time for call in calls if call.outcome == "ok")
    crash_time = result.results["node-crashes"].findings[0].details["time_ns"]
    assert 0 < crash_time - last_success < SECOND // 2


def test_crash_before_any_operation_succeeds_is_not_blamed_on_the_plan() -> None:
    result = run_without_report(make_store_plan(on_request="os._exit(3)", time_limit="11s", rate=8))
    assert result.exit_code == 1 and "node-crashes" in result.signature
    assert "n1 exited unexpectedly (exit code 3)" in str(result.results["node-crashes"].message)


def test_node_that_stays_unavailable_after_kill_fails_the_run() -> None:
    stuck = "is_new = not os.path.exists(file)", "is_new or time.sleep(1000)"
    result = run_without_report(
        make_store_plan(*stuck, nemesis={"fault": "kill", "at": "1s", "duration": "500ms"})
    )
    assert result.results["availability"].verdict == "invalid"


def test_restore_and_exec_faults_run_in_simulated_time() -> None:
    source = "import socket, time; time.sleep(50); port = int('{n1}'.split(':')[2])"
    source += "; socket.create_connection(('localhost', port)); exit(time.strftime('%F'))"
    faults = [
        {"fault": "restore", "at": "500ms", "duration": "500ms"},
        {"fault": "exec", "command": [sys.executable, "-c", source], "at": "1900ms"},
    ]
    result = run_without_report(
        make_store_plan(
            system=BACKUP_COMMANDS,
            nemesis=faults,
            driver_options={"start_time": "2031-05-06"},
            rate=4,
        )
    )
    assert result.results["faults-applied"].data["restore"]["restored"] == 1
    assert "exited with code 1: 2031-05-06" in str(result.results["node-crashes"].message)
    assert result.results["linearizable"].verdict != "invalid"


def test_violation_between_backup_and_restore_fails_the_run() -> None:
    corrupt_value = "100_001 < time.monotonic() < 100_001.5 and open(file, 'w').write('999999')"
    restore = {"fault": "restore", "at": "500ms", "duration": "1500ms"}
    for on_request, verdict in (("", "valid"), (corrupt_value, "invalid")):
        result = run_without_report(
            make_store_plan(
                on_request=on_request, system=BACKUP_COMMANDS, nemesis=restore, time_limit="3s"
            )
        )
        assert result.results["linearizable"].verdict == verdict


def test_generated_plans_keep_the_node_count_of_a_program() -> None:
    assert {generate_plan([make_store_plan()], seed).nodes for seed in range(1, 12)} == {1}


def test_generated_faults_last_long_enough_for_startup_and_timeouts() -> None:
    faults = [
        fault.options
        for seed in range(30)
        for fault in generate_plan([make_store_plan()], seed).nemesis
    ]
    durations = [parse_duration(fault.get("duration") or fault["interval"]) for fault in faults]
    assert min(durations) >= 300 * MS and max(durations) > 5 * SECOND


def test_link_with_total_packet_loss_acts_as_a_partition() -> None:
    fault = {"fault": "packet", "targets": "n1", "loss": 1.0, "at": "500ms", "duration": "1s"}
    result = run_without_report(make_store_plan(nemesis=fault))
    assert result.exit_code == 0 and result.results["faults-applied"].data["packet"]["lost"]


def test_writes_outside_data_directory_are_isolated_and_reported(tmp_path: Path) -> None:
    Path("old").write_text("old")
    Path("gone").touch()
    writes = f"""
import sqlite3, subprocess
open("mine", "w").close(), open(os.path.expanduser("~/.mine"), "w").write("x")
os.chdir({str(tmp_path)!r})
sqlite3.connect("db").execute("create table t (x)")
open("old", "a").write(", new"), os.unlink("gone"), subprocess.run(["cat", "old"])
"""
    result = run_without_report(make_store_plan(writes, time_limit="100ms"))
    if skip_reasons := [
        note.message for note in result.notes if note.code == NoteCode.NO_FILESYSTEM_ISOLATION
    ]:
        pytest.skip(skip_reasons[0])
    assert sorted(os.listdir()) == ["gone", "old", "plan.yaml", "results", "store.py"]
    assert (Path("old").read_text(), read_node_log(result)) == ("old", "old, new")
    assert Path(f"{result.directory}/outside-writes/{tmp_path}/old").read_text() == "old, new"
    listed_paths = f"n1/mine, ~/.mine of n1, {tmp_path}/db, {tmp_path}/gone, {tmp_path}/old"
    assert any(
        note.message.endswith(f"discarded after the run: {listed_paths}") for note in result.notes
    )


def test_package_is_compiled_once_and_noted(tmp_path: Path) -> None:
    Path("site-packages").mkdir()
    Path("site-packages/library.py").touch()
    imports = f"sys.path.append({str(tmp_path / 'site-packages')!r}); import library"
    result = run_without_report(make_store_plan(imports, time_limit="100ms"))
    assert list(Path("site-packages").glob("__pycache__/library.*.pyc"))
    assert {AppNoteCode.PACKAGES_COMPILED, NoteCode.NO_FILESYSTEM_ISOLATION} & {
        note.code for note in result.notes
    }


def test_secret_reaches_the_program_but_is_never_saved(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOKEN", "s3cret")
    monkeypatch.setenv("UNNAMED", "1")
    on_start = "print(os.environ['KEY'][::-1], 'UNNAMED' in os.environ, flush=True)"
    environment = {"FIRST": on_start, "EACH": "", "KEY": "${TOKEN}"}
    command = [sys.executable, "store.py", "{client}", "{data}", "--key=${TOKEN}"]
    result = run_without_report(
        make_store_plan(system={"environment": environment, "command": command}, time_limit="100ms")
    )
    assert result.directory and read_node_log(result) == "terc3s False\n"
    assert not [
        f for f in result.directory.rglob("*") if f.is_file() and b"s3cret" in f.read_bytes()
    ]
    monkeypatch.delenv("TOKEN")
    with pytest.raises(PlanError, match="TOKEN"):
        build.load_built_plan(result.directory / "plan.yaml")


@pytest.mark.parametrize("launcher", [[], ["sh", "-c", 'touch "$4/started" && exec "$@"', "sh"]])
def test_program_sees_the_same_paths_in_any_results_directory(
    launcher: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])
    on_start = "print(sys.argv, os.getcwd(), os.path.realpath(file), os.environ, flush=True)"
    command = [*launcher, sys.executable, "store.py", "{client}", "{data}"]
    plan = make_store_plan(on_start, system={"command": command}, time_limit="100ms")
    first, second = (
        run_plan(plan, RunOptions(results_dir=Path(name), retention=Retention.HISTORIES))
        for name in ("results", "other/results")
    )
    assert "/n1/data" in read_node_log(first)
    is_noted = any(note.code == AppNoteCode.UNSTABLE_PATHS for note in first.notes)
    assert (read_node_log(first) == read_node_log(second)) != is_noted


def test_crash_is_replayed_and_names_the_real_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])
    plan = make_store_plan(on_request="os._exit(os.write(1, b'bye'))", time_limit="300ms")
    result = run_plan(plan, RunOptions(results_dir=Path("results"), replay_failure=True))
    assert result.replay and result.replay.status == "identical"
    assert result.directory and read_node_log(result) == "bye"
    log_path = result.directory.resolve() / "n1/node.log"
    assert str(log_path) in str(result.results["node-crashes"])
