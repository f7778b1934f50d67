"""Outcomes that depend on the rows and row counts that real servers report."""

from __future__ import annotations

import pytest

from weaklink.harness.build.build import load_built_plan
from weaklink.harness.executors.subprocess_run import run_in_user_namespace
from weaklink.harness.run.smoke import make_smoke_plan, run_smoke


@pytest.mark.real
@pytest.mark.live
@pytest.mark.parametrize(
    "database",
    [
        pytest.param(system, marks=pytest.mark.needs(f"system: {system}"))
        for system in ("postgres", "galera")
    ],
)
def test_row_count_rejects_only_operations_that_should_change_rows(database: str) -> None:
    services = {
        "db": database,
        "tables": {"sql": "create table notes (id int)", "oneshot": True, "depends_on": "db"},
        "clean": {"sql": "delete from notes", "oneshot": True, "depends_on": "tables"},
    }
    operations = {
        "copy": {"sql": "create table copies as select * from notes"},
        "index": {"sql": "create index by_id on notes (id)", "on_no_rows": "fail"},
        "edit": {"sql": ["select 1", "/* No row matches. */ update notes set id = 1"]},
    }
    plan = {"system": {"services": services}, "workload": {"operations": operations}}
    built = load_built_plan({**plan, "driver": "live"})
    steps = run_in_user_namespace(run_smoke, make_smoke_plan(built)).steps
    assert [step.is_ok for step in steps if step.kind == "operation"] == [True, True, False]


@pytest.mark.real
@pytest.mark.live
@pytest.mark.parametrize(
    "database",
    [
        pytest.param(system, marks=pytest.mark.needs(f"system: {system}"))
        for system in ("postgres", "galera")
    ],
)
def test_expect_compares_the_rows_of_a_statement(database: str) -> None:
    tables = {"sql": "create table notes (id int)", "oneshot": True, "depends_on": "db"}
    missing = "select id from notes where id = 0"
    cases = [
        ({"sql": "select 1 as n, 2 as n", "expect": [1, 2]}, ""),
        ({"sql": "select 1 as a, 2 as b", "value_path": "b", "expect": 2}, ""),
        ({"sql": missing, "expect": "empty"}, ""),
        ({"sql": missing, "value_path": "id", "expect": 0}, "assertion-failed"),
        ({"sql": "delete from notes returning id", "expect": 1}, "assertion-failed"),
        ({"sql": missing, "on_no_rows": "fail", "expect": 1}, "on-no-rows"),
        ({"sql": "insert into notes values (1)", "expect": 1}, "incomparable"),
    ]
    operations = {f"case{index}": request for index, (request, _) in enumerate(cases)}
    system = {"services": {"db": database, "tables": tables}}
    plan = {"system": system, "workload": {"operations": operations}, "driver": "live"}
    steps = run_in_user_namespace(run_smoke, make_smoke_plan(load_built_plan(plan))).steps
    codes = [step.detail.partition(":")[0] for step in steps if step.kind == "operation"]
    assert codes == [code for _, code in cases]
