"""A sweep does not pass if it could not compare the data, or crash between two commits."""

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

import weaklink
from weaklink.harness.contracts.gaps import GapCode

pytestmark = pytest.mark.usefixtures("skip_plots")

APP = [sys.executable, str(Path(__file__).with_name("sqlite_app.py")), "{client}", "{data}"]
INSERT = "insert into t values (1);"


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def list_gaps(script: str, setup: str = "select 1", **keys: Any) -> list[GapCode]:
    plan = {
        "system": {"services": {"app": {"command": [*APP, setup, script]}}},
        "workload": {"operations": {"write": {"post": "/"}}},
        "driver": "sim",
        "time_limit": "1s",
        "settle": "1s",
        "accept_gaps": ["cases-not-run", "no-fault-injected", "traffic-not-observed"],
    }
    Path("plan.yaml").write_text(yaml.safe_dump(plan | keys))
    result = weaklink.sweep("plan.yaml", max_time="0s", jobs=1)
    assert result.requests, result.summary
    return [gap.code for gap in result.gaps if not gap.is_accepted]


@pytest.mark.parametrize(
    ("script", "setup", "has_gap"),
    [
        (INSERT * 2, "pragma synchronous = full", False),
        (INSERT * 2, "pragma journal_mode = wal; pragma synchronous = normal", True),
        (f"begin; {INSERT * 2} commit", "pragma synchronous = off", False),
    ],
)
def test_simulated_commits_need_syncs_between_them(script: str, setup: str, has_gap: bool) -> None:
    assert list_gaps(script, setup) == [GapCode.COMMITS_NOT_SEPARATED] * has_gap


@pytest.mark.real
def test_live_commits_have_no_step_between_them() -> None:
    assert list_gaps(INSERT * 2, driver="live") == [GapCode.COMMITS_NOT_SEPARATED]


def make_table(rows: int) -> str:
    numbers = f"with recursive s(n) as (select 1 union select n + 1 from s limit {rows})"
    return f"create table if not exists u as {numbers} select n as id, 0 as n from s"


def test_table_that_is_only_counted_is_a_gap_unless_it_is_ignored() -> None:
    assert list_gaps(INSERT, make_table(50_001)) == [GapCode.STORE_NOT_OBSERVED]
    assert list_gaps(INSERT, make_table(50_001), observe={"ignore": ["app.u"]}) == []


def test_values_beyond_the_recorded_rows_and_columns_are_a_gap() -> None:
    assert list_gaps("update u set n = n + 1", make_table(201)) == [GapCode.EFFECTS_MASKED]
    wide = f"create table if not exists u ({', '.join(f'c{it}' for it in range(101))})"
    assert list_gaps("insert into u (c100) values (1)", wide) == [GapCode.EFFECTS_MASKED]


def test_only_a_check_of_data_excuses_a_write_without_effects() -> None:
    assert list_gaps("select 1", checkers=["availability"])[0] is GapCode.NO_OBSERVED_EFFECTS
    operations = {"write": {"post": "/", "expect": "ok"}}
    assert list_gaps("select 1", workload={"operations": operations}) == []


def test_worker_without_a_step_is_a_gap_unless_it_is_ignored() -> None:
    cron = {"command": [sys.executable, "-c", "import time; time.sleep(9999)"]}
    system = {"services": {"app": {"command": [*APP, "select 1", INSERT]}, "cron": cron}}
    assert list_gaps("", system=system) == [GapCode.SERVICE_NOT_SWEPT]
    assert list_gaps("", system=system, observe={"ignore": ["cron.*"]}) == []


def make_counter(commands: str, interval_s: int = 99_999) -> dict[str, Any]:
    script = str(Path(__file__).with_name("counter_app.py"))
    command = [sys.executable, script, "{client}", "{data}", "{cache}", commands, str(interval_s)]
    return {"services": {"app": {"command": command}, "cache": {"redis": {}}}}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands", "observe", "has_gap"),
    [
        ("DECR credits", {}, True),
        ("DECR credits", {"redis": ["credits"]}, False),
        ("DECR credits", {"ignore": ["cache.*"]}, False),
        ("INCR rate; EXPIRE rate 600", {}, False),
        ("SADD queues jobs; LPUSH jobs 1; RPOP jobs", {}, False),
    ],
)
def test_redis_keys_that_last_and_change_must_be_named(
    commands: str, observe: dict[str, Any], has_gap: bool
) -> None:
    gaps = list_gaps("", system=make_counter(commands), observe=observe)
    assert gaps == [GapCode.STORE_NOT_OBSERVED] * has_gap


@pytest.mark.slow
def test_read_that_finds_nothing_gets_a_reset() -> None:
    assert list_gaps("", system=make_counter("GET missing")) == []
    cases = weaklink.sweep("plan.yaml", list_only=True, jobs=1).cases
    assert any("reset the connection when app sends GET" in it.description for it in cases)


@pytest.mark.slow
def test_rows_that_a_job_finishes_after_the_survey_are_a_gap() -> None:
    assert list_gaps("", system=make_counter("GET missing", interval_s=180), settle="2m") == []
    result = weaklink.sweep("plan.yaml", effects=["outage", "silence"], jobs=1)
    assert [it.code for it in result.gaps] == [GapCode.EFFECTS_MASKED], result.summary
