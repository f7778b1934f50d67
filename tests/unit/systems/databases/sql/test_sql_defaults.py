"""Tests of the defaults with which a short plan tests a SQL database."""

from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.harness.build.components import create_workload
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.plan.parser import PlanDraft
from weaklink.systems.databases.sql.mysql.binlog_replication import MySqlSystem

OLD_POSTGRES = {"name": "postgres", "version": "12.3"}


@pytest.mark.parametrize(
    ("keys", "driver", "rate"),
    [
        ({"system": OLD_POSTGRES}, "live", 2000),
        ({"system": OLD_POSTGRES, "rate": 50}, "live", 50),
        ({"system": OLD_POSTGRES, "workload": "set"}, "live", 100),
        ({"system": OLD_POSTGRES, "driver": "sim"}, "sim", 100),
        ({"system": "zookeeper", "driver": "live"}, "live", 100),
    ],
)
def test_default_driver_and_rate(keys: dict[str, Any], driver: str, rate: int) -> None:
    plan = PlanDraft({"workload": "append", **keys}).parse().require_valid()
    workload = create_workload(plan, ["n1"])
    assert (plan.driver, plan.resolve_rate(workload.rate)) == (driver, rate)


def test_mysql_replicas_are_read_only_and_follow_the_first_node() -> None:
    system = MySqlSystem(2)
    addresses = {name: NodeAddress(name, f"{name}.test", {"client": 1}) for name in system.nodes}
    source, replica = (system.launch(node, addresses, "/d").files for node in addresses.values())
    assert "read_only" not in source["my.cnf"]
    assert not source["start.sql"]
    assert "read_only=on" in replica["my.cnf"]
    assert "source_host = 'n1.test'" in replica["start.sql"]


FIRST_APPEND = ok_op(0, 2, 0, "txn", [["r", 1, []], ["r", 2, []], ["append", 1, 1]])
# Each continues a history that starts with FIRST_APPEND.
ANOMALIES = {
    "write-skew": [ok_op(1, 3, 1, "txn", [["r", 1, []], ["append", 2, 2]])],
    "lost-update": [ok_op(1, 3, 1, "txn", [["r", 1, []], ["append", 1, 2]])],
    "stale-read": [ok_op(3, 4, 1, "txn", [["r", 1, []]])],
    "lost-write": [
        ok_op(3, 4, 1, "txn", [["append", 1, 2]]),
        ok_op(5, 6, 2, "txn", [["r", 1, [2]]]),
    ],
}
READ_COMMITTED = {"write-skew", "lost-update", "stale-read"}
REPEATABLE = {"isolation": "repeatable read"}
SNAPSHOTS = {"settings": {"innodb_snapshot_isolation": "ON"}}


def make_program(scheme: str, **options: str) -> dict[str, Any]:
    url = scheme + "://user@{address}:{client}/test"
    return {"command": ["server", "{client}"], "client": {"sql": {"url": url, **options}}}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "options", "allowed"),
    [
        ("postgres", {}, READ_COMMITTED),
        ("postgres", {"level": "strict-serializable"}, set()),
        ({"name": "postgres", **REPEATABLE}, {}, {"write-skew"}),
        ({"name": "patroni", "isolation": "serializable"}, {}, set()),
        ("mysql", {}, READ_COMMITTED),
        ({"name": "mariadb", **SNAPSHOTS}, {}, {"write-skew"}),
        (
            {"name": "galera", "isolation": "serializable", **SNAPSHOTS},
            {},
            {"write-skew", "stale-read"},
        ),
        ({"services": {"db": {"postgres": REPEATABLE}}}, {}, {"write-skew"}),
        (make_program("postgresql", **REPEATABLE), {}, {"write-skew"}),
        (make_program("mysql", **REPEATABLE), {}, READ_COMMITTED),
        (make_program("postgresql"), {}, set()),
        ("etcd", {}, set()),
    ],
)
def test_checked_level_follows_the_isolation_unless_the_plan_names_one(
    system: Any, options: dict[str, str], allowed: set[str]
) -> None:
    keys = {"system": system, "driver": "live", "workload": {"name": "append", **options}}
    if "services" not in system:
        keys["nodes"] = 1
    resolved = ResolvedPlan(PlanDraft(keys).parse().require_valid())
    assert not resolved.errors
    checker = resolved.workload.checkers["transactions"]
    for name, ops in ANOMALIES.items():
        result = checker.check(build_history(FIRST_APPEND, *ops), UnlimitedBudget())
        assert result.verdict == ("valid" if name in allowed else "invalid"), name
