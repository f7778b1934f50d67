"""A sweep says which data it could not compare, and between which commits it cannot crash."""

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

import weaklink
from apps.tests.support.sweep_runs import running_out_of_time
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.apps.codes import AppGapCode

pytestmark = pytest.mark.usefixtures("in_process_runs")

APP = [sys.executable, str(Path(__file__).with_name("sqlite_app.py")), "{client}", "{data}"]
INSERT = "insert into t values (1);"


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def sweep_without_cases(script: str, setup: str = "select 1", **keys: Any) -> weaklink.SweepResult:
    plan = {
        "system": {"services": {"app": {"command": [*APP, setup, script]}}},
        "workload": {"operations": {"write": {"post": "/"}}},
        "driver": "sim",
        "time_limit": "1s",
        "settle": "1s",
        "accept_gaps": ["cases-not-run", "no-fault-injected", "traffic-not-observed"],
    }
    Path("plan.yaml").write_text(yaml.safe_dump(plan | keys))
    with running_out_of_time(weaklink.StepsRecorded):
        result = weaklink.sweep("plan.yaml", thorough=True, jobs=1)
    assert result.requests, result.summary
    return result


def list_gaps(*scripts: str, **keys: Any) -> list[str]:
    return [gap.code for gap in sweep_without_cases(*scripts, **keys).gaps if not gap.is_accepted]


def list_untested(*scripts: str, **keys: Any) -> list[str]:
    """Return the codes in the coverage table of a sweep that has no gap."""
    result = sweep_without_cases(*scripts, **keys)
    assert result.passed, result.summary
    return [gap.code for gap in result.untested]


@pytest.mark.parametrize(
    ("script", "setup", "has_gap"),
    [
        (INSERT * 2, "pragma synchronous = full", False),
        (INSERT * 2, "pragma journal_mode = wal; pragma synchronous = normal", True),
        pytest.param(
            f"begin; {INSERT * 2} commit", "pragma synchronous = off", False, marks=NIGHT_ONLY
        ),
    ],
)
def test_simulated_commits_need_syncs_between_them(script: str, setup: str, has_gap: bool) -> None:
    expected = [AppGapCode.COMMITS_NOT_SEPARATED] if has_gap else []
    assert list_gaps(script, setup) == expected


@pytest.mark.real
def test_live_commits_have_no_step_between_them() -> None:
    assert list_gaps(INSERT * 2, driver="live") == [AppGapCode.COMMITS_NOT_SEPARATED]


def make_table(rows: int) -> str:
    numbers = f"with recursive s(n) as (select 1 union select n + 1 from s limit {rows})"
    return f"create table if not exists u as {numbers} select n as id, 0 as n from s"


@pytest.mark.real
@pytest.mark.nightly
def test_table_that_is_only_counted_is_a_gap_unless_it_is_ignored() -> None:
    assert list_gaps(INSERT, make_table(50_001)) == [AppGapCode.STORE_NOT_OBSERVED]
    assert list_gaps(INSERT, make_table(50_001), observe={"ignore": ["app.u"]}) == []


@pytest.mark.real
@pytest.mark.nightly
def test_values_beyond_the_recorded_rows_and_columns_are_listed() -> None:
    assert list_untested("update u set n = n + 1", make_table(201)) == [AppGapCode.EFFECTS_MASKED]
    wide = f"create table if not exists u ({', '.join(f'c{column}' for column in range(101))})"
    assert list_untested("insert into u (c100) values (1)", wide) == [AppGapCode.EFFECTS_MASKED]


def test_only_a_check_of_data_excuses_a_write_without_effects() -> None:
    assert list_gaps("select 1", checkers=["availability"])[0] == AppGapCode.NO_OBSERVED_EFFECTS
    operations = {"write": {"post": "/", "expect": "ok"}}
    assert list_gaps("select 1", workload={"operations": operations}) == []


@pytest.mark.real
@pytest.mark.nightly
def test_worker_without_a_step_is_listed_unless_it_is_ignored() -> None:
    cron = {"command": [sys.executable, "-c", "import time; time.sleep(9999)"]}
    system = {"services": {"app": {"command": [*APP, "select 1", INSERT]}, "cron": cron}}
    assert list_untested("", system=system) == [AppGapCode.SERVICE_NOT_SWEPT]
    assert list_untested("", system=system, observe={"ignore": ["cron.*"]}) == []


def make_counter(commands: str) -> dict[str, Any]:
    script = str(Path(__file__).with_name("counter_app.py"))
    command = [sys.executable, script, "{client}", "{data}", "{cache}", commands]
    return {"services": {"app": {"command": command}, "cache": {"redis": {}}}}


@pytest.mark.parametrize(
    ("commands", "observe", "is_listed"),
    [
        ("DECR credits", {}, True),
        pytest.param("DECR credits", {"redis": ["credits"]}, False, marks=pytest.mark.real),
        pytest.param("DECR credits", {"ignore": ["cache.*"]}, False, marks=pytest.mark.real),
        pytest.param("INCR rate; EXPIRE rate 600", {}, False, marks=pytest.mark.real),
        ("LPUSH jobs 1; RPOP jobs", {}, False),
    ],
)
def test_redis_keys_that_last_and_change_must_be_named(
    commands: str, observe: dict[str, Any], is_listed: bool
) -> None:
    untested = list_untested("", system=make_counter(commands), observe=observe)
    assert (AppGapCode.STORE_NOT_OBSERVED in untested) == is_listed


def test_read_that_finds_nothing_gets_a_reset() -> None:
    cases = sweep_without_cases("", system=make_counter("GET missing")).cases
    assert any("reset the connection when app sends GET" in case.description for case in cases)


# The stages of its job fall into the request's window, the short idle watch and the first long one.
SLOW_JOB_APP = """\
import sqlite3, sys, threading
from http.server import BaseHTTPRequestHandler, HTTPServer
def execute(statement):
    sqlite3.connect(sys.argv[2] + "/app.db", isolation_level=None).execute(statement)
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        for delay in (0, 30, 80):
            threading.Timer(delay, execute, ["insert into stages values (1)"]).start()
        self.send_response(202)
        self.end_headers()
execute("create table if not exists stages (n)")
HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""


def test_slow_job_is_not_mistaken_for_periodic_work() -> None:
    app = {
        "command": [sys.executable, "app.py", "{client}", "{data}"],
        "files": {"app.py": SLOW_JOB_APP},
    }
    (request,) = sweep_without_cases("", system={"services": {"app": app}}).requests
    assert request.normal == ("+3 stages",)


REDIRECTING_USER = """import weaklink
class Clerk(weaklink.User):
    @weaklink.operation
    def write(self):
        self.http.post("/")
"""


@pytest.mark.parametrize("status", [202, 302, 303])
def test_python_operation_with_an_open_outcome_is_swept(status: int) -> None:
    source = SLOW_JOB_APP.replace("send_response(202)", f"send_response({status})")
    app = {"command": [sys.executable, "app.py", "{client}", "{data}"], "files": {"app.py": source}}
    Path("clerk.py").write_text(REDIRECTING_USER)
    result = sweep_without_cases("", system={"services": {"app": app}}, workload="clerk:Clerk")
    assert [request.normal for request in result.requests] == [("+3 stages",)]
