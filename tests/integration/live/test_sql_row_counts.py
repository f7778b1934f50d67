"""Real servers report a row count of 0 for statements that succeed."""

from __future__ import annotations

import pytest

from weaklink.harness.runner.build import load_built_plan
from weaklink.harness.runner.smoke import make_smoke_plan, run_smoke
from weaklink.harness.runner.subprocess_run import run_in_user_namespace


@pytest.mark.real
@pytest.mark.live
@pytest.mark.parametrize(
    "database",
    [pytest.param(it, marks=pytest.mark.needs(f"system: {it}")) for it in ("postgres", "galera")],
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
