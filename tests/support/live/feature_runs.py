"""Run a built-in database with all its spellings and tasks."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.build.build import load_built_plan, load_plan
from weaklink.harness.history.op import OK
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.features import BULK_LOAD, group_by_step
from weaklink.harness.results.run_directory import load_history


def assert_all_features_work(
    plan: Mapping[str, Any], steps: Sequence[str], results: Path, *, task_period_s: int
) -> None:
    """Assert that `plan` passes with all tasks, and that its spellings of `steps` succeeded.

    The tasks start one after another, and repeat. A run passes only if each has succeeded.
    """
    system = load_built_plan(plan).system
    assert isinstance(system, ExternalSystem)
    # The slowest task starts first.
    tasks = sorted(system.capabilities.maintenance_tasks, key=lambda task: task != BULK_LOAD)
    faults = [
        {
            "fault": "maintenance",
            "task": task,
            "at": f"{1 + index * task_period_s / len(tasks):.1f}s",
            "every": f"{task_period_s}s",
        }
        for index, task in enumerate(tasks)
    ]
    extended = {**plan, "nemesis": [*faults, *plan.get("nemesis", ())]}
    result = run_until_conclusive(load_plan(extended), results)
    assert result.exit_code == 0, result.results

    assert result.directory
    history = load_history(result.directory, {})
    used = {name for op in history.ops if op.type == OK for name in op.spellings}
    groups = group_by_step(system.capabilities.features)
    version = plan["system"].get("version")
    expected = {
        spelling.name
        for step in steps
        for spelling in groups[step]
        if not spelling.explain_missing(version)
    }
    if plan["system"]["spellings"] != "all":
        expected &= set(plan["system"]["spellings"])
    assert expected <= used
