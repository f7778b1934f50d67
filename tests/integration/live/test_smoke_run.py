"""A smoke run shows the requests of a built-in workload."""

from __future__ import annotations

import sys

import pytest

from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.run.smoke import make_smoke_plan, run_smoke

SERVER = """
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

values = dict()

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if self.path in values else 404)
        self.end_headers()
        self.wfile.write(values.get(self.path, b""))

    def do_PUT(self):
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""
REQUESTS = {
    "read": {"get": "/{key}", "not_found_on": 404},
    "write": {"put": "/{key}", "text": "{value}"},
}


def test_smoke_run_shows_a_request_of_each_operation() -> None:
    command = [sys.executable, "-c", SERVER, "{address}", "{client}"]
    services = {"store": {"command": command, "client": {"http": REQUESTS}}}
    workload = {"name": "register", "keys": 1}
    plan = {"system": {"services": services}, "workload": workload, "driver": "live"}

    result = run_smoke(make_smoke_plan(load_built_plan(plan)))

    assert result.exit_code == 0
    requests = {
        step.name: [line for line in step.trace if line[:1] == ">"] for step in result.steps
    }
    assert {name: lines[0] for name, lines in requests.items()} == {
        "read": "> GET /1",
        "write": "> PUT /1",
    }


@pytest.mark.live
def test_read_of_a_missing_key_does_not_hide_a_wrong_value_path(monkeypatch) -> None:
    monkeypatch.setattr("weaklink.harness.run.smoke.MAX_RANDOM_OPS", 60)
    command = [sys.executable, "-c", SERVER, "{address}", "{client}"]
    requests = REQUESTS | {"read": REQUESTS["read"] | {"value_path": "value"}}
    system = {"command": command, "client": {"http": requests}}
    plan = {"system": system, "nodes": 1, "workload": "register", "driver": "live"}

    result = run_smoke(make_smoke_plan(load_built_plan(plan)))

    assert result.exit_code == EXIT_UNKNOWN
    (read,) = (step for step in result.steps if step.name == "read")
    assert read.detail.startswith("malformed-response")


@pytest.mark.live
def test_smoke_run_waits_for_a_server_that_is_slower_than_the_default_timeout() -> None:
    source = SERVER.replace("def do_PUT(self):", "def do_PUT(self):\n        time.sleep(1.2)")
    command = [sys.executable, "-c", f"import time{source}", "{address}", "{client}"]
    system = {"command": command, "client": {"http": REQUESTS}}
    workload = {"name": "register", "keys": 1}
    plan = {"system": system, "nodes": 1, "workload": workload, "driver": "live"}
    assert run_smoke(make_smoke_plan(load_built_plan(plan))).exit_code == 0


@pytest.mark.live
def test_smoke_run_outlasts_more_refusals_than_it_sends_to_a_working_server(monkeypatch) -> None:
    monkeypatch.setattr("weaklink.harness.run.smoke.MAX_RANDOM_OPS", 20)
    refusal = "def do_GET(self):\n        if next(requests) < 30: return self.send_error(503)"
    source = SERVER.replace("def do_GET(self):", refusal)
    source = f"import itertools; requests = itertools.count(){source}"
    command = [sys.executable, "-c", source, "{address}", "{client}"]
    system = {"command": command, "client": {"http": REQUESTS}}
    workload = {"name": "register", "keys": 1}
    plan = {"system": system, "nodes": 1, "workload": workload, "driver": "live"}
    assert run_smoke(make_smoke_plan(load_built_plan(plan))).exit_code == 0
