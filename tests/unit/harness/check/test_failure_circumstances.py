"""The circumstances that a run records for its violations."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.failure_circumstances import find_circumstances
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, WATCH, Op
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.circumstances import Circumstances
from weaklink.harness.results.outcomes import compare_with_expected
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

PARTITION = {"fault": "partition", "targets": "leader"}


def find_in_run(system: dict[str, Any], *nemesis: dict[str, Any], **keys: Any) -> Circumstances:
    plan = {
        "system": system,
        "workload": {"name": "register", "keys": 1, "round_robin_reads": True},
        "driver_options": {"invariants": False},
        "nemesis": list(nemesis),
        "rate": 60,
        "time_limit": "4s",
        "seed": 1,
    }
    result = run_plan(load_plan(plan | keys), RunOptions())
    return result.circumstances[result.signature][0]


@pytest.mark.parametrize(
    ("time_ms", "node"),
    [
        (1000, "at a follower"),
        (1900, "at a new leader"),  # The next poll of its role has not happened yet.
        (2100, "at a new leader"),
        (3900, "at a leader"),
        (4100, "at a witness"),
    ],
)
def test_node_is_named_by_its_role_at_the_time(time_ms: int, node: str) -> None:
    roles = [(0, "follower"), (2000, "leader"), (4000, "witness")]
    history = History(
        [
            Op(index, reported_ms * MS, WATCH, INFO, "role", [role, index], node="n1")
            for index, (reported_ms, role) in enumerate(roles)
        ]
    )
    finding = Finding("broken", "", details={"time_ns": time_ms * MS, "node": "n1"})
    result = CheckResult.invalid(finding)
    plan = Plan("plan", ComponentSpec("raft"), ComponentSpec("register"))
    outcome = compare_with_expected("data", result, {})
    found = find_circumstances(plan, history, {"data": result}, {"data": outcome})
    assert found == {"raft: data: broken": (Circumstances("before any fault", node),)}


def test_read_from_a_deposed_leader_is_during_its_partition() -> None:
    system = {"name": "raft", "bug": "reads-without-round"}
    found = find_in_run(system, {**PARTITION, "at": "1s", "duration": "2500ms"})
    assert found == Circumstances(
        "during partition", "at a targeted leader", "against other operations"
    )


def test_episode_of_a_plan_takes_the_place_of_the_faults() -> None:
    system = {"name": "raft", "bug": "reads-without-round"}
    found = find_in_run(system, {**PARTITION, "episode": "cut-off-17", "duration": "2s"})
    assert (found.episode, found.faults) == ("cut-off-17", "")


def test_drawn_episode_is_named_among_the_faults_without_its_number() -> None:
    system = {"name": "raft", "bug": "reads-without-round"}
    episode = {**PARTITION, "episode": "cut-off-17", "duration": "2s"}
    found = find_in_run(system, episode, name="fuzz-a", thresholds={"all_faults_applied": False})
    assert (found.episode, found.faults) == ("", "in episode cut-off")
