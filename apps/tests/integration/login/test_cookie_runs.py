"""Whole runs of a program whose login sets two cookies, and whose orders need both."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.cli.main import main

PROGRAM = """
import http.server, sys

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        cookies = set(self.headers.get("Cookie", "").split("; "))
        self.send_response(200 if self.path == "/login" or cookies == {"a=1", "b=2"} else 401)
        for cookie in ("a=1", "b=2") if self.path == "/login" else ():
            self.send_header("Set-Cookie", cookie)
        self.send_header("Content-Length", "0")
        self.end_headers()

http.server.HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""
LOGIN = {"post": "/login"}
ORDER = {"post": "/orders"}


def run(directory: Path, workload: Any, *flags: str) -> int:
    program = directory / "api.py"
    program.write_text(PROGRAM)
    plan = {
        "system": {"services": {"api": {"command": [sys.executable, str(program), "{client}"]}}},
        "workload": workload,
        "properties": [{"name": "it answers", "always": {**LOGIN, "expect": "empty"}}],
        "driver": "sim",
        "seed": 1,
        "time_limit": "1s",
    }
    (directory / "plan.yaml").write_text(yaml.safe_dump(plan, sort_keys=False))
    results = str(directory / "results")
    return main(["run", str(directory / "plan.yaml"), "--results-dir", results, *flags])


def test_login_step_keeps_both_cookies(tmp_path: Path) -> None:
    assert run(tmp_path, {"login": LOGIN, "operations": {"order": ORDER}}) == 0
    history = (tmp_path / "results/latest/history.jsonl").read_text()
    assert "status-401" not in history


def test_rejected_orders_make_the_verdict_unknown(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    one_cookie = {**ORDER, "headers": {"Cookie": "a=wrong"}}
    run(tmp_path, {"operations": {"login": LOGIN, "order": one_cookie}})
    output = capsys.readouterr().out
    assert "UNKNOWN" in output
    assert "status-401" in output


def test_smoke_run_skips_an_operation_whose_dependency_failed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    operations = {"pay": {"post": "/{order.id}"}, "order": {**ORDER, "json": {"id": "{unique}"}}}
    assert run(tmp_path, {"operations": operations}, "--smoke") == 2
    output = capsys.readouterr().out
    assert "operation order: info (outcome unknown): status-401" in output
    assert "operation pay: skipped: it needs the values of `order`" in output
