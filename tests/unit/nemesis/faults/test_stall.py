"""The `stall` fault."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history
from tests.support.fakes.nemesis_cluster import FakeFaultCluster, make_fault_package
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Verdict
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.nemesis.actions import StallThreads, StopStalls


def test_stalls_start_with_their_options_and_heal() -> None:
    cluster = FakeFaultCluster()
    nemesis = make_fault_package("stall", one_in=7, max_length="3ms").nemesis

    report = cluster.inject_fault(nemesis, "start-stall", targets="n2")
    assert report.holds_for == 3 * MS
    assert not cluster.is_healed

    cluster.inject_fault(nemesis, "stop-stall")
    assert cluster.actions == [StallThreads("n2", 7, 3 * MS), StopStalls("n2")]
    assert cluster.is_healed


def test_node_that_is_down_can_be_stalled_and_healed() -> None:
    cluster = FakeFaultCluster()
    cluster.up.discard("n2")
    nemesis = make_fault_package("stall").nemesis
    assert cluster.inject_fault(nemesis, "start-stall", targets="n2").targets == ("n2",)
    assert cluster.inject_fault(nemesis, "stop-stall").targets == ("n2",)
    assert not cluster.node_faults.active


def test_overlapping_stall_faults_do_not_heal_each_other() -> None:
    cluster = FakeFaultCluster()
    first = make_fault_package("stall").nemesis
    second = make_fault_package("stall").nemesis
    cluster.inject_fault(first, "start-stall", targets="n1")

    assert cluster.inject_fault(second, "start-stall", targets="n1").state == "skipped"
    cluster.inject_fault(second, "stop-stall")
    assert cluster.node_faults.active == {("n1", "stalling")}


@pytest.mark.parametrize(
    ("evidence", "verdict"), [({}, Verdict.UNKNOWN), ({"stalls": 1}, Verdict.VALID)]
)
def test_fault_without_a_stall_had_no_effect(evidence: dict[str, int], verdict: Verdict) -> None:
    report = {"fault": "stall", "targets": ["n1"]}
    events = [
        ("start-stall", {"package": "stall"}),
        ("start-stall", {**report, "state": "installed"}),
        ("stop-stall", {"package": "stall"}),
        ("stop-stall", {**report, "state": "healed", "evidence": evidence}),
    ]
    history = build_history(
        [(time, "nemesis", "info", f, value) for time, (f, value) in enumerate(events)]
    )
    assert FaultsAppliedChecker(["stall"]).check(history, UnlimitedBudget()).verdict == verdict


@pytest.mark.parametrize("driver", ["sim", "live"])
def test_only_the_driver_vm_accepts_the_fault(driver: str) -> None:
    plan: dict[str, Any] = {"system": "raft", "workload": "register", "nemesis": ["stall"]}
    load_plan({**plan, "driver": "vm"})
    with pytest.raises(PlanError, match="--driver vm"):
        load_plan({**plan, "driver": driver})
