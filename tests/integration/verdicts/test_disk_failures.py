"""Verdicts on a small server after I/O errors, and after power failures with strict directories."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.disk_backends import BACKENDS
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.disks import io_errors, seccomp
from weaklink.harness.drivers.live.disks.tracker_names import REPORT_ONLY
from weaklink.harness.drivers.live.programs.probes import ReadinessProbe
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = [pytest.mark.live, pytest.mark.needs("disk faults (databases)")]

# A set that stores each element in a file of its own. Its arguments end with two pieces of code.
SERVER_SOURCE = """
import ctypes, json, os, signal, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer
from socketserver import TCPServer

port, data, on_error, after_write = sys.argv[1:]
os.chdir(data)

def sync_directory():
    os.fsync(os.open(".", os.O_RDONLY))

def has_fault():
    return any(open("../disk", "rb").read()[48:56])

def wait_for_heal():
    while has_fault():
        time.sleep(0.01)

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            fd = os.open(self.path[1:], os.O_WRONLY | os.O_CREAT)
            os.write(fd, b"added")
            os.fsync(fd)
        except OSError:
            if on_error == "reject":
                return self.send_error(500)
            exec(on_error)
        os.close(fd)
        exec(after_write)
        self.send_response(200)
        self.end_headers()

    def do_GET(self):
        elements = [int(name) for name in os.listdir() if open(name).read() == "added"]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(elements).encode())

HTTPServer.server_bind = TCPServer.server_bind  # Skip the DNS lookup.
HTTPServer(("", int(port)), Handler).serve_forever()
"""
REWRITE_AND_SYNC_ALL = (
    "os.unlink(self.path[1:]); file = open(self.path[1:], 'wb', 0); file.write(b'added');"
    "ctypes.CDLL(None).syncfs(file.fileno())"
)
IO_ERROR = {"fault": "io-error", "targets": "n1", "at": "300ms", "duration": "1s"}
AFTERWARDS = {"targets": "n1", "at": "5s", "duration": "100ms"}
KILL = {"fault": "kill", **AFTERWARDS}
POWER_FAILURE = {"fault": "lose-unsynced", **AFTERWARDS}


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])


def run_server(
    *nemesis: dict[str, Any], on_error: str = "pass", after_write: str = "pass", **overrides: Any
) -> RunResult:
    plan = {
        "system": {
            "command": [sys.executable, "server.py", "{client}", "{data}", on_error, after_write],
            "files": {"server.py": SERVER_SOURCE},
            "client": {"http": {"add": {"post": "/{value}"}, "elements": {"get": "/"}}},
        },
        "workload": "set",
        "nemesis": list(nemesis),
        "driver": "live",
        "nodes": 1,
        "concurrency": 2,
        "rate": 20,
        "time_limit": "6s",
        "recovery_time": "1s",
        "thresholds": {"min_ok_ops": 1, "min_ok_ops_during_faults": 0, "reads_per_node": 0},
        "seed": 1,
    }
    return run_plan(load_plan(plan | overrides), RunOptions(results_dir=Path("results")))


def list_problems(result: RunResult) -> dict[str, str]:
    return {
        name: check.verdict for name, check in result.results.items() if check.verdict != "valid"
    }


def has_note(result: RunResult, code: NoteCode) -> bool:
    return any(note.code == code for note in result.notes)


@pytest.mark.parametrize(
    ("call", "on_error"),
    [
        ("sync", "os._exit(1)"),
        pytest.param("write", "os.abort()", marks=pytest.mark.real),
        pytest.param("sync", "wait_for_heal(); time.sleep(2); os._exit(1)", marks=pytest.mark.real),
    ],
)
def test_server_may_stop_after_an_error(call: str, on_error: str) -> None:
    result = run_server(IO_ERROR | {"call": call}, on_error=on_error)
    assert list_problems(result) == {}
    assert result.results["faults-applied"].data["disk io-error"]["failed"] == 1
    assert has_note(result, NoteCode.IO_ERROR_EXIT)


@pytest.mark.real
def test_server_may_stop_after_an_error_while_it_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    sync_at_start = "open('started', 'w').write('yes'); os.fsync(os.open('started', os.O_RDWR))"
    source = SERVER_SOURCE.replace("os.chdir(data)", f"os.chdir(data); {sync_at_start}")
    monkeypatch.setitem(globals(), "SERVER_SOURCE", source)
    make_startup_error = ReadinessProbe.make_startup_error

    async def make_error_during_next_launch(probe: ReadinessProbe, member: Any, *args: Any) -> Any:
        error = await make_startup_error(probe, member, *args)
        io_errors.forget_last_error(member.directory)  # This is the first step of a launch.
        return error

    monkeypatch.setattr(ReadinessProbe, "make_startup_error", make_error_during_next_launch)
    result = run_server(IO_ERROR | {"files": "started", "duration": "3s"}, KILL | {"at": "600ms"})
    assert list_problems(result) == {}
    assert has_note(result, NoteCode.IO_ERROR_EXIT)


@pytest.mark.real
def test_server_may_reject_the_request_and_continue() -> None:
    result = run_server(IO_ERROR, POWER_FAILURE, on_error="reject")
    assert list_problems(result) == {}
    assert not has_note(result, NoteCode.IO_ERROR_EXIT)


@pytest.mark.parametrize("crash", [KILL, pytest.param(POWER_FAILURE, marks=pytest.mark.real)])
def test_server_that_retries_a_failed_sync_loses_writes(crash: dict[str, Any]) -> None:
    result = run_server(IO_ERROR | {"count": 1}, crash, on_error="os.fsync(fd)")
    assert list_problems(result) == {"lost-writes": "invalid"}
    assert result.results["lost-writes"].data["lost"] == 1


@pytest.mark.real
@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({}, {"on_error": "os.kill(os.getpid(), signal.SIGSEGV)"}),
        ({"files": "*.log"}, {"after_write": "if has_fault(): os._exit(1)"}),
        ({}, {"on_error": "wait_for_heal(); time.sleep(10.5); os._exit(1)"}),
        (
            {},
            {
                "on_error": "open('../failed', 'w'); os._exit(1)",
                "after_write": "if os.path.exists('../failed'): os._exit(1)",
            },
        ),
    ],
    ids=["crash", "exit-without-error", "exit-long-after-heal", "exit-of-next-process"],
)
def test_other_exits_are_not_excused(options: dict[str, Any], code: dict[str, str]) -> None:
    result = run_server(IO_ERROR | options, **code, time_limit="14s")
    assert list_problems(result)["node-crashes"] == "invalid"


@pytest.mark.real
@pytest.mark.parametrize(("delay_s", "is_allowed"), [(4, True), (13, False)])
def test_server_may_stop_only_shortly_after_a_full_disk_is_healed(
    delay_s: int, is_allowed: bool
) -> None:
    full_disk = IO_ERROR | {"fault": "fill-disk"}
    result = run_server(full_disk, on_error=f"time.sleep({delay_s}); os._exit(1)", time_limit="16s")
    assert list_problems(result).get("node-crashes") == (None if is_allowed else "invalid")
    assert (result.exit_code == 0) == has_note(result, NoteCode.IO_ERROR_EXIT) == is_allowed


@pytest.mark.real
def test_errors_that_hit_no_file_make_the_run_unknown() -> None:
    result = run_server(IO_ERROR | {"files": "*.log"}, time_limit="2s")
    assert list_problems(result) == {"faults-applied": "unknown"}


@pytest.mark.parametrize(
    ("is_strict", "after_write", "problems"),
    [
        (True, "pass", {"lost-writes": "invalid"}),
        (True, "sync_directory()", {}),
        pytest.param(False, "pass", {}, marks=pytest.mark.real),
    ],
)
def test_new_files_need_a_directory_sync_only_with_strict_directories(
    is_strict: bool, after_write: str, problems: dict[str, str]
) -> None:
    result = run_server(
        POWER_FAILURE | {"at": "1s"},
        after_write=after_write,
        driver_options={"strict_directories": is_strict},
        time_limit="2s",
    )
    assert list_problems(result) == problems
    if problems:
        assert has_note(result, NoteCode.DIRECTORY_CHANGES_UNDONE)
        assert result.directory and (result.directory / "n1/undone.log").read_text()


@pytest.mark.real
def test_power_failure_does_not_undo_a_wipe() -> None:
    wipe = KILL | {"silent_wipe": True, "at": "1s"}
    result = run_server(wipe, POWER_FAILURE, driver_options={"strict_directories": True})
    assert result.directory
    assert "delete" not in (result.directory / "n1/undone.log").read_text()


@pytest.mark.parametrize("backend", BACKENDS)
def test_server_that_cannot_be_observed_keeps_its_data_and_has_a_gap(
    backend: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A process can have only one seccomp listener, as under some runtimes of containers.
    make_command = seccomp.make_tracker_command
    monkeypatch.setattr(
        seccomp,
        "make_tracker_command",
        lambda node_dir: (*make_command(node_dir), REPORT_ONLY, *make_command(node_dir)),
    )
    result = run_server(
        POWER_FAILURE | {"at": "1s"},
        after_write=REWRITE_AND_SYNC_ALL,
        driver_options={"disk_backend": backend},
        time_limit="2s",
        recovery_time="20s",
    )
    assert list_problems(result) == {"completeness": "unknown"}
    assert [gap.code for gap in result.gaps] == [GapCode.DISK_NOT_OBSERVED]
