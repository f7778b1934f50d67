"""A plan's system and workload are constructed once, and shared with variants where possible."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.options import OptionErrors
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.schema import ComponentSpec


@pytest.fixture
def resolved() -> ResolvedPlan:
    return ResolvedPlan(load_plan({"system": "raft", "workload": "register", "nodes": 3}))


@pytest.mark.parametrize(("target", "is_valid"), [("n3", True), ("n4", False)])
def test_other_faults_are_validated_against_the_same_system(
    resolved: ResolvedPlan, target: str, is_valid: bool
) -> None:
    variant = resolved.with_changes(nemesis=(ComponentSpec("kill", {"targets": target}),))
    assert variant.system is resolved.system and variant.workload is resolved.workload
    assert is_runnable(variant) == is_valid
    assert is_runnable(resolved) and not resolved.plan.nemesis


@pytest.mark.parametrize(
    "changes", [{"nodes": 5}, {"seed": 7}, {"system": ComponentSpec("raft", {"timeout": "2s"})}]
)
def test_change_to_the_system_or_workload_is_resolved_again(
    resolved: ResolvedPlan, changes: dict[str, Any]
) -> None:
    variant = resolved.with_changes(rate=10, **changes)
    assert variant.system is not resolved.system and variant.workload is not resolved.workload


def test_invalid_system_raises_only_when_it_is_used(resolved: ResolvedPlan) -> None:
    variant = resolved.with_changes(system=ComponentSpec("raft", {"unknown": 1}))
    assert [error.path for error in variant.errors] == [("system", "unknown")]
    with pytest.raises(OptionErrors):
        _ = variant.system
