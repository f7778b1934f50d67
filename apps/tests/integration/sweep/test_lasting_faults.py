"""The verdicts after faults that make a program back off, exit repeatedly, or hang."""

import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.suites_plugin import list_variant_params
from weaklink.apps.codes import AppFindingCode
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build import build
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = pytest.mark.usefixtures("skip_plots")

# Stores orders, and charges them in the background. It rejects new ones while it has a backlog.
SHOP = """\
import http.client, os, sys, threading, time
from http.server import BaseHTTPRequestHandler, HTTPServer
_, port, data, pay, mode = sys.argv
os.makedirs(jobs := data + "/jobs", exist_ok=True)
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if has_room := len(os.listdir(jobs)) < 5:
            open(jobs + self.path, "w").close()
        self.send_response(204 if has_room else 503)
        self.end_headers()
threading.Thread(target=HTTPServer(("", int(port)), Handler).serve_forever, daemon=True).start()
connection = http.client.HTTPConnection(pay[7:], timeout=None if mode == "hang" else 120)
delay = 1
while True:
    time.sleep(delay)
    try:
        for job in os.listdir(jobs):
            connection.request("POST", "/charges", job, {"Content-Type": "application/json"})
            with connection.getresponse() as response:
                assert response.read() and response.status == 200
            os.remove(os.path.join(jobs, job))
        delay = 1
    except (OSError, AssertionError):
        if mode == "exit":
            raise
        connection.close()
        delay *= 5
"""


def make_step_fault(effect: str, **options: str) -> dict[str, Any]:
    step = {"sender": "api", "receiver": "pay", "occurrence": 2}
    return {"fault": "step", "effect": effect, **step, **options}


def run_shop(
    directory: Path, mode: str, fault: dict[str, Any], limit: str = "", **keys: str
) -> RunResult:
    api = {
        "command": [sys.executable, "shop.py", "{client}", "{data}", "{pay}", mode],
        "files": {"shop.py": SHOP},
        "restart": "always",
    }
    query = {
        "applied": "POST /charges",
        "value_path": "[*].json",
        "expect": {"contains_each": "{order.id}"},
        "occurs": "at_least_once",
        **({"within": limit} if limit else {}),
    }
    plan = {
        "system": {"services": {"pay": {"stub": {"POST /charges": {"json": {}}}}, "api": api}},
        "workload": {"operations": {"order": {"post": "/{id=unique}", "service": "api"}}},
        "properties": [{"name": "charged", "eventually": query}],
        "nemesis": [fault],
        "driver": "sim",
        "concurrency": 1,
        "rate": 1,
        "time_limit": "45s",
        **({"recovery_time": limit} if limit else {}),
        **keys,
    }
    return run_plan(build.load_plan(plan), RunOptions(results_dir=directory))


@pytest.mark.parametrize("mode", ["backoff", "exit"])
@pytest.mark.parametrize(
    "effect", list_variant_params(["outage", "silence", "persistent-error"], slow=["outage"])
)
def test_program_that_resumes_late_passes(tmp_path: Path, effect: str, mode: str) -> None:
    result = run_shop(tmp_path, mode, make_step_fault(effect))
    assert result.exit_code == EXIT_OK, result.summary


@pytest.mark.parametrize(("mode", "limit"), [("hang", ""), ("backoff", "10s")])
def test_hang_fails_beyond_ten_minutes_or_a_limit(tmp_path: Path, mode: str, limit: str) -> None:
    result = run_shop(tmp_path, mode, make_step_fault("silence"), limit)
    assert result.exit_code == EXIT_FAILED
    assert result.results["charged"].has_code(AppFindingCode.PROPERTY_ITEMS_MISSING)
    assert ("10 s" if limit else "600 s") in result.results["charged"].data["warning"]
    assert result.results["availability"].has_code(FindingCode.SERVICE_STOPPED)


# After an error, it uses a new connection. The old one stays in its pool, unless it is discarded.
POOLING_API = """\
import redis, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
_, port, url, mode = sys.argv
pool = [redis.from_url(url)]
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            pool[-1].incr("orders")
        except redis.ReadOnlyError:
            if mode == "discard":
                pool.pop().close()
            pool.append(redis.from_url(url))
        self.send_response(204)
        self.end_headers()
HTTPServer(("", int(port)), Handler).serve_forever()
"""


@pytest.mark.parametrize("driver", ["sim", pytest.param("live", marks=pytest.mark.real)])
@pytest.mark.parametrize(("mode", "gaps"), [("keep", ["broken-connection-kept"]), ("discard", [])])
def test_read_only_connection_that_a_pool_hides_does_not_pass(
    tmp_path: Path, driver: str, mode: str, gaps: list[str]
) -> None:
    command = [sys.executable, "api.py", "{client}", "{db}", mode]
    plan = {
        "system": {
            "services": {
                "db": "valkey",
                "api": {"command": command, "files": {"api.py": POOLING_API}},
            }
        },
        "workload": {"operations": {"order": {"post": "/"}}},
        "checkers": ["availability"],
        "nemesis": make_step_fault("error", receiver="db", error="read-only"),
        "driver": driver,
        "rate": 10,
        "time_limit": "3s",
    }
    result = run_plan(build.load_plan(plan), RunOptions(results_dir=tmp_path))
    assert [gap.code for gap in result.gaps] == gaps
    assert result.exit_code == (EXIT_UNKNOWN if gaps else EXIT_OK), result.summary


@pytest.mark.real
def test_live_hang_without_a_limit_is_unknown(tmp_path: Path) -> None:
    result = run_shop(tmp_path, "hang", make_step_fault("silence"), driver="live", time_limit="15s")
    assert result.exit_code == EXIT_UNKNOWN
    for name in ("charged", "availability"):
        assert [finding.code for finding in result.results[name].findings] == [
            AppFindingCode.HANG_WITHOUT_LIMIT
        ]


@pytest.mark.parametrize(
    ("scope", "exit_code"),
    [
        ({"links": [["api", "pay"]]}, EXIT_OK),
        ({"targets": "api", "clients": False}, EXIT_OK),
        ({"links": [["clients", "pay"]]}, EXIT_UNKNOWN),
    ],
)
def test_scheduled_reset_needs_a_connection(
    tmp_path: Path, scope: dict[str, Any], exit_code: int
) -> None:
    result = run_shop(tmp_path, "exit", {"fault": "reset", "at": "5s", **scope})
    assert result.exit_code == exit_code and result.directory, result.summary
    log = (result.directory / "api1/node.log").read_text()
    assert ("ConnectionResetError" in log) == (exit_code == EXIT_OK)
