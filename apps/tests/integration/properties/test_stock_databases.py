"""Properties of database services that have their stock settings."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.integration.live.test_stock_databases import run
from weaklink.checker.interface import Verdict

pytestmark = pytest.mark.real


@pytest.mark.needs("system: redis")
@pytest.mark.parametrize(
    ("options", "verdict"),
    [({}, Verdict.INVALID), ({"settings": {"appendonly": True}}, Verdict.VALID)],
)
def test_killed_redis_loses_jobs_unless_it_is_made_durable(
    options: dict[str, Any], verdict: Verdict, tmp_path: Path
) -> None:
    kept = {"redis": ["LRANGE", "jobs", 0, -1], "expect": {"contains_each": "{job.unique}"}}
    result = run(
        tmp_path,
        system={"services": {"queue": {"redis": options}}},
        workload={"operations": {"job": {"redis": ["LPUSH", "jobs", "{unique}"]}}},
        properties=[{"name": "jobs are kept", "eventually": kept}],
        nemesis=[{"fault": "kill", "targets": "queue", "at": "1s", "duration": "200ms"}],
        driver="sim",
        time_limit="3s",
    )
    assert result.results["jobs are kept"].verdict == verdict


@pytest.mark.needs("system: postgres")
def test_oneshot_request_waits_for_a_slow_setup(tmp_path: Path) -> None:
    services = {
        "db": {"postgres": {"setup": ["select pg_sleep(2)", "create table t (n int)"]}},
        "seed": {"sql": "insert into t values (1)", "oneshot": True},
    }
    result = run(
        tmp_path,
        system={"services": services},
        workload={"operations": {"ping": {"sql": "select 1"}}},
        properties=[{"name": "seeded", "eventually": {"sql": "select n from t", "expect": 1}}],
    )
    assert result.results["seeded"].verdict == Verdict.VALID
