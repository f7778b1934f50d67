"""Whole simulated runs, in which the poller and the checker must agree on a property."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
import yaml

from weaklink.harness.base.durations import SECOND
from weaklink.harness.build import build
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

API_SOURCE = """
import json, sys, threading
from http.server import BaseHTTPRequestHandler, HTTPServer
ids = [900]

class Api(BaseHTTPRequestHandler):
    def do_POST(self):
        ids.append(len(ids))
        if sys.argv[2] == "duplicate later":
            threading.Timer(12, ids.append, [ids[-1]]).start()
        self.reply({"id": ids[-1]})
    def do_GET(self):
        self.reply(ids)
    def reply(self, body):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

HTTPServer(("", int(sys.argv[1])), Api).serve_forever()
"""


@pytest.mark.parametrize(
    ("behavior", "codes"), [("correct", []), ("duplicate later", ["property-items-duplicated"])]
)
def test_run_settles_and_recheck_agrees(behavior: str, codes: list[str], tmp_path: Path) -> None:
    api = {"command": [sys.executable, "api.py", "{client}", behavior]}
    query = {"get": "/", "expect": {"contains_each": "{order.id}"}, "within": "2s"}
    plan = {
        "system": {"services": {"api": api | {"files": {"api.py": API_SOURCE}}}},
        "workload": {"operations": {"order": {"post": "/", "capture": {"id": "id"}}}},
        "properties": [{"name": "stored", "eventually": query}],
        "driver": "sim",
        "time_limit": "1s",
    }
    (tmp_path / "plan.yaml").write_text(yaml.safe_dump(plan))
    built = build.load_built_plan(tmp_path / "plan.yaml")
    run = run_plan(built, RunOptions(results_dir=tmp_path / "results"))
    outcome = run.results["stored"]
    assert [finding.code for finding in outcome.findings] == codes
    assert outcome.data.get("settle_ns") == (None if codes else 30 * SECOND)
    assert run.directory is not None
    assert recheck_run(run.directory).results["stored"].findings == outcome.findings
