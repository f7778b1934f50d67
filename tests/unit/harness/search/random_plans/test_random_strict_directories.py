"""The fuzzer sets strict directories only where they apply, and the shrinker drops them."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op
from tests.support.shrinking import shrink_run
from weaklink.harness.build.build import load_plan
from weaklink.harness.machine.doctor import host_probes
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans.strict_directories import add_strict_directories
from weaklink.harness.search.shrink.failing_run import FailingRun, make_failing_run

POWER_FAILURE = {
    "system": {"name": "redis", "fsync": "always"},
    "nodes": 1,
    "workload": "set",
    "driver": "live",
    "nemesis": [{"fault": "lose-unsynced"}],
}


@pytest.fixture(autouse=True)
def machine_with_fuse(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_probes, "has_fuse", lambda in_guest: True)


def list_choices(**changes: Any) -> set[bool]:
    base = load_plan(POWER_FAILURE | changes)
    plans = [add_strict_directories(replace(base, seed=seed)) for seed in range(8)]
    return {plan.driver_options.get("strict_directories", False) for plan in plans}


def test_some_runs_of_a_system_that_syncs_directories_are_strict() -> None:
    assert list_choices() == {False, True}


@pytest.mark.parametrize(
    "changes",
    [
        {"system": "zookeeper-server", "workload": "register"},
        {"nemesis": [{"fault": "kill"}]},
        {"driver_options": {"strict_directories": False}},
        {"driver_options": {"disk_backend": "syscalls"}},
        {"fuzz": {"excluded_faults": {"slow-disk": "The hosts have no FUSE."}}},
    ],
)
def test_other_runs_are_never_strict(changes: dict[str, Any]) -> None:
    assert list_choices(**changes) == {False}


def test_no_run_is_strict_on_a_machine_without_fuse(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_probes, "has_fuse", lambda in_guest: False)
    assert list_choices() == {False}


@pytest.mark.parametrize("is_needed", [False, True])
def test_shrinker_soon_drops_strict_directories_unless_they_are_needed(is_needed: bool) -> None:
    plan = load_plan(POWER_FAILURE | {"driver_options": {"strict_directories": True}})
    history = build_history(ok_op(0, 1, 0, "add", 1))
    attempts = []

    def reproduce(candidate: Plan) -> FailingRun | None:
        attempts.append(candidate)
        if is_needed or "strict_directories" in candidate.driver_options:
            return None
        return make_failing_run(candidate, history, None, None)

    original = make_failing_run(plan, history, None, None)
    shrunk = shrink_run(original, reproduce, lambda: len(attempts) / 10)
    assert ("strict_directories" in shrunk.plan.driver_options) == is_needed
