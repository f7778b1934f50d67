"""A run waits for its workers, and fails if one of them is in a crash loop."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.build import build
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

# The API answers 503 until a worker has registered.
API = """
import socket, sys
server, has_worker = socket.create_server(("", int(sys.argv[1]))), False
while True:
    with server.accept()[0] as connection:
        request = connection.recv(4096)
        has_worker |= request == b"register"
        if request.startswith(b"POST"):
            status = b"200 OK" if has_worker else b"503 Unavailable"
            connection.sendall(b"HTTP/1.0 %s\\r\\nContent-Length: 0\\r\\n\\r\\n" % status)
"""
REGISTER = """
import os, socket, sys, time
def register():
    with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
        connection.sendall(b"register")
"""


def run_with_worker(
    tmp_path: Path, source: str, worker: dict[str, Any], **overrides: Any
) -> RunResult:
    services = {
        "api": {"command": [sys.executable, "api.py", "{client}"], "files": {"api.py": API}},
        "worker": {
            "command": [sys.executable, "worker.py", "{api_port}"],
            "files": {"worker.py": REGISTER + source},
            **worker,
        },
    }
    plan = {
        "system": {"services": services},
        "workload": {"operations": {"order": {"post": "/orders"}}},
        "checkers": ["availability"],
        "driver": "sim",
        "concurrency": 1,
        "rate": 5,
        "time_limit": "2s",
        **overrides,
    }
    path = tmp_path / "plan.yaml"
    path.write_text(yaml.safe_dump(plan))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])
        return run_plan(build.load_built_plan(path).plan, RunOptions(results_dir=tmp_path / "runs"))


@pytest.mark.parametrize("delay_s", [4, 12])
def test_workload_waits_for_a_slow_worker(tmp_path: Path, delay_s: int) -> None:
    """A first connection is awaited only for 10 s. A longer start needs a health check."""
    source = f"time.sleep({delay_s}); register(); time.sleep(999)"
    probe = [sys.executable, "-c", f"import time; time.sleep({delay_s + 1})"]
    worker = {"healthcheck": {"command": probe}} if delay_s > 10 else {}
    result = run_with_worker(tmp_path, source, worker)
    assert result.exit_code == 0
    assert result.results["availability"].data["longest_ns"] < 100_000_000
    assert delay_s <= result.metrics["ready_s"] < delay_s + 3


@pytest.mark.parametrize(("stays_broken", "codes"), [(False, []), (True, ["crash-loop"])])
def test_exits_during_a_fault_are_a_crash_loop_only_if_they_continue(
    tmp_path: Path, stays_broken: bool, codes: list[str]
) -> None:
    source = f"""
assert not ({stays_broken} and os.path.exists("started"))
open("started", "w").close()
while True:
    register()
    time.sleep(0.3)
"""
    kill = {"fault": "kill", "targets": "api", "at": "1s", "duration": "5s"}
    result = run_with_worker(tmp_path, source, {"restart": "always"}, nemesis=kill, time_limit="6s")
    assert [finding.code for finding in result.results["node-crashes"].findings] == codes
    assert "node-restarted" in [note.code for note in result.notes]


def test_clean_exits_are_not_a_crash_loop(tmp_path: Path) -> None:
    source = """
register()
time.sleep(0.1 if os.path.exists("started") else 3)
open("started", "w").close()
"""
    result = run_with_worker(tmp_path, source, {"restart": "always"}, time_limit="9s")
    assert result.exit_code == 0
    assert "node-restarted" in [note.code for note in result.notes]
