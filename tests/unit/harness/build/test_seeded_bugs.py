"""Tests for injecting seeded bugs by name, and for validating the pipeline depth."""

from __future__ import annotations

from collections.abc import Iterator
from types import ModuleType

import pytest
from msgspec.structs import replace

from tests.support.options import plan_errors
from weaklink import systems, workloads
from weaklink.harness.base.errors import PlanError, UserError
from weaklink.harness.build import components
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.workload import CORRECT, SeededVariant
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.systems.zookeeper.system import BundledZooKeeper


def double_timeout(system: BundledZooKeeper) -> BundledZooKeeper:
    system.timeout *= 2
    return system


@pytest.fixture
def registered_bug(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Register a module with one seeded variant, named "slower"."""
    module = ModuleType("fake_bug_module")
    variant = SeededVariant("waits longer", CORRECT, double_timeout, ())
    module.VARIANTS = {"slower": variant}  # type: ignore[attr-defined]
    monkeypatch.setitem(__import__("sys").modules, "fake_bug_module", module)
    monkeypatch.setitem(systems.SEEDED_BUG_MODULES, "zookeeper", ("fake_bug_module",))
    monkeypatch.setitem(workloads.SEEDED_BUG_MODULES, "zookeeper-lock", "fake_bug_module")
    yield


@pytest.mark.usefixtures("registered_bug")
def test_system_bug_is_injected_by_name() -> None:
    options = {"timeout": "3s", "bug": "slower"}
    built = components.build_system(SystemSpec("zookeeper", 3, options))
    assert isinstance(built, BundledZooKeeper) and built.timeout == 6_000_000_000


@pytest.mark.usefixtures("registered_bug")
def test_unknown_bug_is_rejected_with_a_suggestion() -> None:
    with pytest.raises(UserError, match="bug: unknown bug 'slowr': did you mean 'slower'"):
        components.build_system(SystemSpec("zookeeper", 3, {"bug": "slowr"}))
    with pytest.raises(PlanError, match=r"workload.*bug: unknown bug 'slowr'"):
        load_plan(find_bundled_plan("lock-simple"), ["workload.bug=slowr"])


def test_concurrency_not_divisible_by_pipeline_depth_is_rejected() -> None:
    plan = load_plan(find_bundled_plan("zookeeper-sync-reads"))
    plan = replace(plan, concurrency=10, workload=replace(plan.workload, name="tree", options={}))
    options = {"pipeline": 4}
    plan = replace(plan, workload=replace(plan.workload, options=options))
    assert ("concurrency", "conflict") in plan_errors(plan)
