"""The standard episodes have their effects on a program's files."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.build.build import load_plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = [pytest.mark.live, pytest.mark.needs("disk faults (databases)")]

STORE = """
import asyncio, os, sys

port, directory, mode = sys.argv[1:]
path = os.path.join(directory, "log")
log = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND)
os.fsync(os.open(directory, os.O_RDONLY))
records = open(path).read().rpartition("\\n")[0].splitlines()
os.truncate(log, sum(len(record) + 1 for record in records))
values = dict(record.split()[:2] for record in records if "\\0" not in record)

async def serve(reader, writer):
    while words := (await reader.readline()).decode().split():
        if len(words) == 2:
            try:
                os.write(log, f"{words[0]} {words[1]} {'.' * 90}\\n".encode())
                os.fsync(log)
            except OSError:
                if mode == "careful":
                    os._exit(1)
            values[words[0]] = words[1]
        writer.write(f"is {values.get(words[0], 'none')}\\n".encode())

async def main():
    await (await asyncio.start_server(serve, "127.0.0.1", int(port))).serve_forever()

asyncio.run(main())
"""


def run_episode(episode: str, mode: str, directory: Path) -> RunResult:
    program = directory / "store.py"
    program.write_text(STORE)
    client = {
        "read": {"send": "{key}", "response": "is {value}", "not_found_on": "is none"},
        "write": {"send": "{key} {value}", "response": "is {value}"},
    }
    system = {
        "command": [sys.executable, str(program), "{client}", "{data}", mode],
        "client": {"text": client},
    }
    keys = {"driver": "live", "nodes": 1, "workload": "register", "time_limit": "1ms"}
    plan = load_plan({"name": "store", "system": system, "nemesis": "standard", **keys})
    faults = tuple(fault for fault in plan.nemesis if fault.options["episode"] == episode)
    return run_plan(replace(plan, nemesis=faults), RunOptions(findings_only=True))


@pytest.mark.parametrize("episode", ["failed-write", "failed-sync"])
@pytest.mark.parametrize(("mode", "exit_code"), [("careful", EXIT_OK), ("careless", EXIT_FAILED)])
def test_node_may_exit_but_must_not_acknowledge_what_it_could_not_store(
    episode: str, mode: str, exit_code: int, tmp_path: Path
) -> None:
    assert run_episode(episode, mode, tmp_path).exit_code == exit_code
