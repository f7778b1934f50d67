"""The option `delete_ratio`: which plans accept it, and whole runs of the bundled systems."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan


@pytest.mark.parametrize(
    ("system", "workload"),
    [
        ("zookeeper", {"name": "register"}),  # Its `delete` takes a path.
        ("toy", {"name": "register"}),
        ("craq", {"name": "kv", "read_mode": "eventual"}),
        ("raft", {"name": "append", "allow": "internal"}),
    ],
)
def test_plan_that_cannot_check_deletes_is_rejected(system: str, workload: dict[str, Any]) -> None:
    load_plan({"system": system, "workload": workload})
    with pytest.raises(UserError, match=r"workload\.delete_ratio"):
        load_plan({"system": system, "workload": {**workload, "delete_ratio": 0.1}})


@pytest.mark.slow
@pytest.mark.parametrize("system", ["raft", "craq"])
@pytest.mark.parametrize("name", ["cas-register", "kv", "append", "rw-register"])
def test_bundled_system_passes_with_deletes_and_a_crash(system: str, name: str) -> None:
    plan = {
        "system": system,
        "driver": "sim",
        "seed": 0,
        "workload": {"name": name, "delete_ratio": 0.3},
        "nemesis": [{"fault": "kill", "targets": "one", "at": "2s", "duration": "1s"}],
        "time_limit": "6s",
    }
    run = run_plan(load_plan(plan), RunOptions(findings_only=True))
    assert run.exit_code == EXIT_OK, run.summary
