"""Disk faults reach a program's state where it is, and a store may promise no durability."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import LOST_WRITES
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import build_plan, load_plan
from weaklink.harness.executors.series import run_test
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.run.series import select_episodes

pytestmark = pytest.mark.live

# It appends to the file that conf/log names. Nodes that share that file form a correct cluster.
STORE = """
import asyncio, io, os, sys

port, mode = sys.argv[1:3]
if mode == "memory":
    log = io.StringIO()
else:
    log = open(open("conf/log").read(), "a+")

def read():
    log.seek(0)
    return [line.split() for line in log if line.endswith("\\n")]

async def serve(reader, writer):
    while words := (await reader.readline()).decode().split():
        if len(words) == 2:
            log.seek(0, os.SEEK_END)
            log.write(" ".join(words) + "\\n")
            log.flush()
            if mode == "sync":
                os.fsync(log.fileno())
        value = words[1] if len(words) == 2 else dict(read()).get(words[0], "none")
        writer.write(b"is %s\\n" % value.encode())

async def main():
    await (await asyncio.start_server(serve, "127.0.0.1", int(port))).serve_forever()

asyncio.run(main())
"""
CLIENT = {
    "read": {"send": "{key}", "response": "is {value}", "not_found_on": "is none"},
    "write": {"send": "{key} {value}", "response": "is {value}"},
}
POWER_FAILURE = [{"episode": "outage", "fault": "lose-unsynced", "duration": "0s"}]
needs_disks = pytest.mark.needs("disk faults (databases)")


def make_plan(mode: str, log: str = "log", system: Mapping[str, Any] = {}, **keys: Any) -> Plan:
    program = {
        "command": [sys.executable, "store.py", "{client}", mode],
        "files": {"store.py": STORE, "conf/log": log},
        "client": {"text": CLIENT},
    }
    defaults = {"name": "store", "nodes": 1, "workload": "register", "time_limit": "1ms"}
    return load_plan({"system": {**program, **system}, "driver": "live", **defaults, **keys})


def run(plan: Plan) -> RunResult:
    return run_plan(plan, RunOptions(findings_only=True))


def list_state_notes(result: RunResult) -> list[str]:
    codes = (NoteCode.NO_STORED_FILES, NoteCode.FILES_OUTSIDE_DATA)
    return [note.code for note in result.notes if note.code in codes]


@needs_disks
@pytest.mark.parametrize("backend", ["fuse", "syscalls"])
@pytest.mark.parametrize(("mode", "exit_code"), [("sync", EXIT_OK), ("no-sync", EXIT_FAILED)])
def test_power_failure_reaches_the_working_directory(
    backend: str, mode: str, exit_code: int
) -> None:
    result = run(make_plan(mode, nemesis=POWER_FAILURE, driver_options={"disk_backend": backend}))
    assert (result.exit_code, list_state_notes(result)) == (exit_code, [])
    assert not any(finding.remedy for finding in result.episode_table.findings)


@needs_disks
def test_program_with_a_data_directory_is_told_of_its_files_beside_it() -> None:
    system = {"environment": {"IGNORED": "{data}"}}
    result = run(make_plan("no-sync", system=system, nemesis=POWER_FAILURE))
    assert result.exit_code == EXIT_UNKNOWN
    assert list_state_notes(result) == [NoteCode.FILES_OUTSIDE_DATA]
    assert any("n1/log" in note.message for note in result.notes)
    assert "found no file" in str(result.results["faults-applied"].message)


@needs_disks
def test_files_of_the_plan_and_of_weaklink_are_not_state() -> None:
    result = run(make_plan("sync", log="{data}/log", nemesis=POWER_FAILURE))
    assert (result.exit_code, list_state_notes(result)) == (EXIT_OK, [])


@needs_disks
def test_file_that_a_power_failure_has_emptied_is_state() -> None:
    source = STORE.replace(
        "def read():", "assert not os.path.exists('ran')\nopen('ran', 'w')\ndef read():"
    )
    system = {"files": {"store.py": source, "conf/log": "{data}/log"}}
    result = run(make_plan("no-sync", system=system, nemesis=POWER_FAILURE))
    assert (result.exit_code, list_state_notes(result)) == (EXIT_FAILED, [])


def test_store_without_files_is_recognized() -> None:
    result = run(make_plan("memory", nemesis=[{"episode": "restart", "fault": "kill"}]))
    assert list_state_notes(result) == [NoteCode.NO_STORED_FILES]
    [finding] = result.episode_table.findings
    assert finding.symptom == LOST_WRITES
    assert any("`durable: false`" in note.message for note in result.notes)


def test_each_crash_without_a_return_gets_a_cluster(tmp_path: Path) -> None:
    log = tmp_path / "shared"
    plan = make_plan("no-sync", str(log), {"durable": False}, nodes=3, nemesis="standard")
    results = []

    def execute(runnable: Any, options: RunOptions) -> RunResult:
        log.write_text("")
        results.append(run_plan(runnable, options))
        return results[-1]

    selected = select_episodes(build_plan(plan), ["no-faults", "crash"])
    main = run_test(selected, RunOptions(findings_only=True), execute, fail_fast=True)
    assert [result.exit_code for result in results] == [EXIT_OK] * 4
    table = main.episode_table
    assert [(row.name, row.verdict) for row in table.rows] == [
        ("no-faults", Verdict.VALID),
        ("crash", Verdict.VALID),
    ]
    assert (len(table.rows[1].visits), table.unfinished) == (3, ())
