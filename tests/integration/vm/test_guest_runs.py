"""Tests of `run` and `replay` with the driver `vm`, on a small server in Python."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN

pytestmark = pytest.mark.needs("driver: vm")

SERVER = """
import os, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer

values = {}
requests = 0

class Store(BaseHTTPRequestHandler):
    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        values[self.path] = value
        self.answer(b"")

    def do_GET(self):
        self.answer(values.get(self.path, b"null"))

    def answer(self, text):
        global requests
        requests += 1
        time.sleep(os.urandom(1)[0] / 100_000)
        if requests == 60:
            pass  # The test's change goes here.
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

print("token", os.environ.get("TOKEN"), "other", os.environ.get("OTHER"), flush=True)
HTTPServer((sys.argv[1], int(sys.argv[2])), Store).serve_forever()
"""
PLAN: dict[str, Any] = {
    "system": {
        "client": {
            "http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "text": "{value}"}}
        }
    },
    "nodes": 1,
    "driver": "vm",
    "workload": {"name": "register", "keys": 1},
    "time_limit": "4s",
    "recovery_time": "1s",
    "concurrency": 3,
    "rate": 30,
}
WEAKLINK = [sys.executable, "-m", "weaklink.harness.cli.main"]


def write_project(directory: Path, change: str = "pass", **system: Any) -> None:
    """Write the server, which executes `change` at its 60th request, and its plan."""
    server = directory / "server.py"
    server.write_text(SERVER.replace("pass  #", f"{change}  #"))
    command = [sys.executable, "-S", str(server), "{address}", "{client}"]
    plan = {**PLAN, "system": {**PLAN["system"], "command": command, **system}}
    (directory / "store.yaml").write_text(json.dumps(plan))


def run_weaklink(directory: Path, *arguments: str, **variables: str) -> tuple[int, str]:
    process = subprocess.run(
        [*WEAKLINK, *arguments],
        cwd=directory,
        env={**os.environ, **variables},
        capture_output=True,
        text=True,
    )
    return process.returncode, " ".join((process.stdout + process.stderr).split())


def read_history(directory: Path) -> bytes:
    return (directory / "results/current/history.jsonl").read_bytes()


def test_seed_determines_the_history(tmp_path: Path) -> None:
    write_project(tmp_path)
    histories = []
    for seed in ("1", "2", "1"):
        exit_code, output = run_weaklink(tmp_path, "run", "store.yaml", "--seed", seed)
        assert exit_code == EXIT_OK, output
        histories.append(read_history(tmp_path))
    assert histories[0] == histories[2] != histories[1]


def test_replay_is_verified_and_names_a_changed_input(tmp_path: Path) -> None:
    write_project(tmp_path, "values.clear(); text = b'null'")
    exit_code, output = run_weaklink(tmp_path, "run", "store.yaml")
    assert exit_code == EXIT_FAILED, output
    run_dir = (tmp_path / "results/latest").resolve()

    (tmp_path / "unrelated.txt").write_text("new")
    os.utime(tmp_path / "server.py", (1, 1))
    exit_code, output = run_weaklink(tmp_path, "replay", str(run_dir))
    assert exit_code == EXIT_FAILED
    assert "identical to the recording" in output and "every system call" in output
    assert [path for path in run_dir.parent.iterdir() if not path.is_symlink()] == [run_dir]

    write_project(tmp_path)
    exit_code, output = run_weaklink(tmp_path, "replay", str(run_dir))
    assert exit_code == EXIT_UNKNOWN and "weaklink verify" in output
    assert f"another run, because of changes to {tmp_path}/server.py" in output


def test_replay_reports_a_difference_that_no_file_explains(tmp_path: Path) -> None:
    write_project(
        tmp_path,
        "time.sleep(len(os.environ['TOKEN']) / 100)",
        environment={"TOKEN": "${API_TOKEN}"},
    )
    secret = "hunter2-hunter2"
    exit_code, output = run_weaklink(tmp_path, "run", "store.yaml", API_TOKEN=secret, OTHER="leak")
    assert exit_code == EXIT_OK, output
    run_dir = (tmp_path / "results/latest").resolve()
    assert "token ${API_TOKEN} other None" in (run_dir / "n1/node.log").read_text()
    recording = subprocess.check_output(["gzip", "-dc", run_dir / "guest.json.gz"])
    assert secret.encode() not in recording and b"leak" not in recording.split(b'"inputs"')[0]

    assert run_weaklink(tmp_path, "replay", str(run_dir), API_TOKEN=secret)[0] == EXIT_OK
    exit_code, output = run_weaklink(tmp_path, "replay", str(run_dir), API_TOKEN=2 * secret)
    assert exit_code == EXIT_FAILED
    assert "differs from the recording at line" in output
    assert "a secret has another value (API_TOKEN)" in output


def test_guest_without_memory_gives_an_unknown_verdict_and_the_history_so_far(
    tmp_path: Path,
) -> None:
    write_project(tmp_path, "values['large'] = [b'x' * (1 << 20) * n for n in range(99)]")
    memory = "driver_options.guest_memory=256MB"
    exit_code, output = run_weaklink(tmp_path, "run", "store.yaml", "--set", memory)
    assert exit_code == EXIT_UNKNOWN, output
    assert "the guest ran out of memory" in output and "guest_memory" in output
    assert read_history(tmp_path).count(b'"invoke"') >= 50
    assert "token" in (tmp_path / "results/latest/n1/node.log").read_text()


def test_server_that_does_not_start_is_reported_with_its_log(tmp_path: Path) -> None:
    write_project(tmp_path)
    (tmp_path / "server.py").write_text("raise SystemExit('no license')")
    _, output = run_weaklink(tmp_path, "run", "store.yaml")
    assert "no license" in output and "/run/weaklink" not in output
    assert "no license" in (tmp_path / "results/current/n1/node.log").read_text()


def list_descendants(pid: int) -> list[int]:
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except OSError:
        return []
    return [found for child in map(int, children) for found in (child, *list_descendants(child))]


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_signal_leaves_nothing_behind_but_the_history(tmp_path: Path, signum: int) -> None:
    write_project(tmp_path)
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    history = tmp_path / "results/current/history.jsonl"
    with subprocess.Popen(
        [*WEAKLINK, "run", "store.yaml", "--time-limit", "1h"],
        cwd=tmp_path,
        env={**os.environ, "TMPDIR": str(temporary)},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as process:
        try:
            while not (history.exists() and history.stat().st_size > 2000):
                assert process.poll() is None
                time.sleep(0.05)
            guest_processes = list_descendants(process.pid)
            assert len(guest_processes) >= 4  # The kernel, init, the controller and the node.
            process.send_signal(signum)
            process.wait()
        finally:
            process.kill()
    while any(map(is_running, guest_processes)):  # The test's time limit ends this.
        time.sleep(0.05)
    assert not list(temporary.iterdir())
    assert b'"ok"' in history.read_bytes()
