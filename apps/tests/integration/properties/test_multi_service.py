"""Live tests of systems with several services, and of their properties."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.paths import ROOT
from weaklink.apps.intercept.observed_steps import get_steps
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.check_suite import CheckSuite
from weaklink.harness.check.recheck import build_recheck_checkers
from weaklink.harness.history.history import load_jsonl

pytestmark = pytest.mark.live


# An in-memory store. With STORE set, it is an API that forwards values to that store, and drops
# every tenth value if BAD is set.
SERVICE_SOURCE = """
import http.server, json, os, sys, urllib.request

kept = []

class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_): pass

    def say(self, status, what):
        text = json.dumps(what).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def do_GET(self):
        self.say(200, len(kept) if self.path.endswith("?") else kept)

    def do_POST(self):
        value = json.loads(self.rfile.read(int(self.headers["content-length"])))
        if "STORE" not in os.environ:
            kept.append(value["id"])
        elif not os.environ.get("BAD") or value["id"] % 10:
            sent = json.dumps(value).encode()
            urllib.request.urlopen(os.environ["STORE"] + "/", sent, timeout=1).read()
        self.say(201, value)

    def handle(self):
        try:
            super().handle()
        except OSError:
            pass

http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""


def api_and_store_plan(bad: str = "", **overrides: Any) -> dict[str, Any]:
    """Return a plan with two API replicas in front of one store."""
    program = {
        "command": [sys.executable, "program.py", "{client}"],
        "files": {"program.py": SERVICE_SOURCE},
        "healthcheck": {"get": "/"},
    }
    environment = {"STORE": "{store}", "BAD": bad}
    return {
        "title": "pair",
        "system": {
            "services": {
                "store": program,
                "seed": {"command": ["sh", "-c", "test {store_port} -gt 0"], "oneshot": True},
                "api": {
                    **program,
                    "environment": environment,
                    "replicas": 2,
                    "depends_on": "store",
                },
            },
            "timeout": "3s",
        },
        "workload": {
            "operations": {"note": {"post": "/", "json": {"id": "{unique}"}, "service": "api"}}
        },
        "properties": [
            {
                "name": "what was noted is kept",
                "eventually": {
                    "get": "/",
                    "service": "store",
                    "expect": {"contains_each": "{note.id}"},
                    "within": "3s",
                },
            },
            {
                "name": "the store answers",
                "always": {"get": "/?", "service": "store", "expect": {"min": 0}},
            },
        ],
        "driver": "live",
        "time_limit": "3s",
        "thresholds": {"min_ok_ops_during_faults": 0, "all_faults_applied": False},
        **overrides,
    }


def test_property_violation_names_the_affected_operations(tmp_path: Path) -> None:
    plan = load_plan(api_and_store_plan(bad="yes"))
    result = run_until_conclusive(plan, tmp_path)
    violation = result.results["what was noted is kept"]
    assert violation.verdict == "invalid"
    assert "missing: 10, 20" in str(violation.message)
    assert result.directory and (result.directory / "anomalies/1.png").exists()
    history = load_jsonl(result.directory / "history.jsonl")
    results = CheckSuite(build_recheck_checkers(plan, history), history).explain()  # No queries.
    assert results["what was noted is kept"].message == violation.message


@pytest.mark.needs("network isolation")
def test_property_queries_bypass_partitions(tmp_path: Path) -> None:
    partition = {"fault": "partition", "links": [["clients", "store"], ["api", "store"]]}
    plan = load_plan(api_and_store_plan(nemesis=[{**partition, "at": "0s", "duration": "60s"}]))
    result = run_until_conclusive(plan, tmp_path)
    check = result.results["the store answers"]
    assert check.verdict == "valid" and check.data["failed_queries"] == 0


@pytest.mark.needs("network isolation")
def test_program_can_use_the_address_that_an_installer_has_saved(tmp_path: Path) -> None:
    document = api_and_store_plan(record_steps=True)
    services = document["system"]["services"]
    saved = tmp_path / "store-url"
    services["seed"]["command"] = ["sh", "-c", f"echo {{store}} >{saved}"]
    start = f"STORE=$(cat {saved}) exec {sys.executable} program.py {{client}}"
    services["api"] |= {"command": ["sh", "-c", start], "depends_on": "seed"}
    result = run_until_conclusive(load_plan(document), tmp_path / "results")

    assert result.exit_code == 0, result.summary
    assert {event.step.sender for event in get_steps(result) if event.step.receiver == "store"} == {
        "api"
    }


VIOLATIONS_BY_BUG = {
    "twice": {"no order is charged twice", "no email is sent twice"},
    "money": {"the total balance is constant"},
    "gap": {"invoice numbers have no gap"},
    "lost": {"each order that was accepted is charged"},
    "miscounted": {"the order counter is correct"},
    "oversold": {"stock is never negative"},
    "lazy": {"no job is left", "each order that was accepted is charged"},
    "forgetful": {"every accepted order can be read"},
    "unbooked": {"the stock matches the orders"},
}


@pytest.mark.real
@pytest.mark.parametrize(
    "bugs",
    [
        pytest.param([], marks=pytest.mark.slow),
        ["twice", "money", "gap", "lost", "miscounted"],
        ["oversold", "lazy", "forgetful", "unbooked"],
    ],
    ids=lambda bugs: "-".join(bugs) or "none",
)
def test_shop_bugs_violate_exactly_the_expected_properties(
    bugs: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("BUG", ",".join(bugs))
    result = run_until_conclusive(load_plan(ROOT / "apps/docs/examples/shop.yaml"), tmp_path)
    properties = set().union(*VIOLATIONS_BY_BUG.values())
    assert len(properties) == 10 and properties <= result.results.keys()
    violated = {name for name in properties if result.results[name].verdict == "invalid"}
    assert violated == set().union(*(VIOLATIONS_BY_BUG[bug] for bug in bugs))
