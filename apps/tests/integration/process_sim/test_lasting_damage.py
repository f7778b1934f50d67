"""Damage that outlasts a fault never passes, however late in the run the fault is."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import yaml

from weaklink.harness.build.build import load_plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

API = """
import itertools, os, socket, sys
server = socket.create_server(("", int(sys.argv[1])))
statuses = itertools.cycle(os.getenv("STATUSES", "200").encode().split())
while True:
    with server.accept()[0] as connection:
        if connection.recv(4096).startswith(b"POST"):
            connection.sendall(b"HTTP/1.0 %s X\\r\\nContent-Length: 0\\r\\n\\r\\n" % next(statuses))
"""


def run_late_upgrade(tmp_path: Path, statuses: str, **declarations: Any) -> RunResult:
    """Upgrade an API, just before the time limit, to a version that cycles through `statuses`."""
    api = {"command": [sys.executable, "api.py", "{client}"], "files": {"api.py": API}}
    version = {"environment": {"STATUSES": statuses}}
    plan = {
        "system": {"services": {"api": api}},
        "workload": {"operations": {"order": {"post": "/orders", **declarations}}},
        "checkers": ["availability"],
        "nemesis": {"fault": "upgrade", "targets": "api", "to": version, "at": "1900ms"},
        "driver": "sim",
        "rate": 10,
        "time_limit": "2s",
    }
    return run_plan(load_plan(plan), RunOptions(results_dir=tmp_path))


def test_upgrade_that_never_recovers_fails(tmp_path: Path) -> None:
    result = run_late_upgrade(tmp_path, "200 " * 10 + "503 " * 999)
    assert result.results["availability"].has_code("service-stopped")


def test_rare_errors_after_a_late_fault_are_not_excused(tmp_path: Path) -> None:
    result = run_late_upgrade(tmp_path, "200 " * 9 + "500")
    assert result.results["operation-assertions"].has_code("operation-not-served")


def test_lasting_rejection_passes_once_it_is_declared(tmp_path: Path) -> None:
    (finding,) = run_late_upgrade(tmp_path, "409").results["availability"].findings
    line = yaml.safe_load(finding.remedy.split("`")[1])
    assert run_late_upgrade(tmp_path, "409", **line).exit_code == 0
