"""Tests of the `transfer` fault."""

from __future__ import annotations

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

PLAN = {
    "workload": "register",
    "time_limit": "3500ms",
    "nemesis": [{"fault": "transfer", "every": "1s"}],
}


def test_each_transfer_starts_a_term() -> None:
    result = run_plan(load_plan({"system": "raft", **PLAN}), RunOptions())
    assert result.exit_code == 0, result.summary
    assert result.results["faults-applied"].data["transfer"]["installed"] == 3
    assert result.results["single-leader"].data["terms"] == 4


def test_system_without_transfers_rejects_the_plan() -> None:
    with pytest.raises(PlanError, match="transfer"):
        load_plan({"system": "craq", **PLAN})
