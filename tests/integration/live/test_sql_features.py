"""The spellings, tasks and user's statements of the SQL databases, on real servers."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.live.feature_runs import assert_all_features_work
from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.build.build import load_built_plan, load_plan
from weaklink.harness.history.op import OK
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.features import group_by_step
from weaklink.harness.results.run_directory import load_history

pytestmark = [pytest.mark.real, pytest.mark.live, pytest.mark.timeout(900)]

STEPS = ("table", "lookup", "read", "write", "update", "delete", "nesting", "commit")
SYSTEMS = [
    pytest.param({"name": "postgres", "version": "18"}, 2, id="postgres-18"),
    pytest.param({"name": "postgres", "version": "12"}, 2, id="postgres-12"),
    pytest.param({"name": "mysql", "version": "9"}, 2, id="mysql-9"),
    pytest.param({"name": "mysql", "version": "8.0.33"}, 1, id="mysql-8.0"),
    pytest.param({"name": "mariadb"}, 1, id="mariadb", marks=pytest.mark.needs("system: mariadb")),
    pytest.param({"name": "galera"}, 3, id="galera", marks=pytest.mark.needs("system: galera")),
]


def list_galera_spellings() -> list[str]:
    system = load_built_plan({"system": "galera", "driver": "live", "workload": "register"}).system
    assert isinstance(system, ExternalSystem)
    groups = group_by_step(system.capabilities.features)
    return [spelling.name for step in STEPS for spelling in groups[step] if not spelling.conflict]


@pytest.mark.parametrize(("system", "nodes"), SYSTEMS)
def test_spellings_and_tasks_change_nothing(
    system: dict[str, Any], nodes: int, tmp_path: Path
) -> None:
    if "version" in system:
        pytest.importorskip("rattler")
    options: dict[str, Any] = {"spellings": "all", "isolation": "read committed"}
    if system["name"] == "galera":
        options["settings"] = {"wsrep_sync_wait": 15}
        # With a virtual column, schema changes make the server use up the machine's memory; see
        # docs/bugs-found.md. The next test covers that spelling without tasks.
        options["spellings"] = [
            name for name in list_galera_spellings() if name != "virtual-column"
        ]
    plan = {
        "system": system | options,
        "driver": "live",
        "nodes": nodes,
        "workload": {"name": "cas-register", "keys": 12, "delete_ratio": 0.2},
        "nemesis": [{"fault": "kill", "targets": "n1", "at": "21s", "duration": "500ms"}],
        "rate": 60,
        "time_limit": "45s",
    }
    if system["name"] in ("postgres", "mysql"):  # Their replicas may lag.
        plan["workload"] = {"name": "rw-register", "keys": 12, "delete_ratio": 0.2}
    assert_all_features_work(plan, STEPS, tmp_path, task_period_s=20)


@pytest.mark.needs("system: galera")
def test_virtual_column_changes_nothing_in_galera(tmp_path: Path) -> None:
    plan = {
        "system": {"name": "galera", "spellings": "all", "settings": {"wsrep_sync_wait": 15}},
        "driver": "live",
        "workload": {"name": "cas-register", "keys": 12, "delete_ratio": 0.2},
        "rate": 60,
        "time_limit": "10s",
    }
    result = run_until_conclusive(load_plan(plan), tmp_path)
    assert result.exit_code == 0, result.results
    assert result.directory
    history = load_history(result.directory, {})
    assert any(op.type == OK and "virtual-column" in op.spellings for op in history.ops)


@pytest.mark.needs("system: postgres")
@pytest.mark.parametrize(
    ("task", "exit_code"), [("create index c_{number} on c (n)", 0), ("update c set n = 0", 1)]
)
def test_own_statements_and_tasks_are_checked(task: str, exit_code: int, tmp_path: Path) -> None:
    plan = {
        "system": {
            "name": "postgres",
            "setup": ["create table c (n int)", "insert into c values (0)"],
            "client": {"sql": {"add": "update c set n = n + {value}", "read": "select n from c"}},
            "tasks": {"mine": task},
        },
        "driver": "live",
        "nodes": 2,
        "workload": "counter",
        "nemesis": {"fault": "maintenance", "task": "mine", "every": "1s"},
        "time_limit": "4s",
    }
    result = run_until_conclusive(load_plan(plan), tmp_path)
    assert result.exit_code == exit_code
    assert "already exists" not in result.evidence.warnings.get("maintenance", "")


def test_client_of_a_replica_leaves_prepared_transactions_to_the_source(tmp_path: Path) -> None:
    pytest.importorskip("rattler")
    transaction = "'weaklink-0'"  # It looks like that of a lost session.
    prepare = [
        f"xa start {transaction}",
        "insert into kv (k, sk, v) values ('other', 'other', '1')",
        f"xa end {transaction}",
        f"xa prepare {transaction}",
    ]
    plan = {
        "system": {"name": "mysql", "version": "9", "spellings": "two-phase", "setup": prepare},
        "driver": "live",
        "nodes": 2,
        "workload": "register",
        "ops": [
            {"at": "2s", "client": 0, "f": "write", "key": 1, "value": 1, "node": "n2"},
            {"at": "4s", "client": 1, "f": "write", "key": 1, "value": 2, "node": "n1"},
        ],
        "concurrency": 2,
        "time_limit": "5s",
    }
    result = run_until_conclusive(load_plan(plan), tmp_path)
    assert result.results["convergence"].verdict == "valid"
