"""Whole runs in which faults start and heal while others are pending."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.builders.quorum_store import STORE_SOURCE, make_quorum_store_plan
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.intervals import NemesisEvent, nemesis_events

BASE_PLAN = {
    "name": "concurrent",
    "system": "raft",
    "nodes": 5,
    "driver": "sim",
    "workload": {"name": "register", "keys": 1},
    "seed": 1,
    "rate": 30,
    "time_limit": "5s",
    "thresholds": {"min_ok_ops_during_faults": 0, "reads_per_node": 0, "all_faults_applied": False},
}


def make_plan(*faults: str, **fields: Any) -> Plan:
    nemesis = [yaml.safe_load(f"{{fault: {fault}}}") for fault in faults]
    return load_plan(BASE_PLAN | fields | {"nemesis": nemesis})


def run_passing(plan: Plan, directory: Path) -> list[NemesisEvent]:
    """Run a plan, assert that it passes and notes any delay, and return its faults."""
    result = run_plan(plan, RunOptions(results_dir=directory, retention=Retention.HISTORIES))
    assert not {name: check.message for name, check in result.results.items() if check.exit_code}
    assert result.directory is not None
    events = nemesis_events(load_run(result.directory).history)
    has_note = any(note.code == NoteCode.FAULT_DELAYED for note in result.notes)
    assert has_note == any(event.delay >= 10 * MS for event in events)
    return events


def select(events: list[NemesisEvent], f: str) -> list[NemesisEvent]:
    return [event for event in events if event.f == f]


def is_during(inner: NemesisEvent, outer: NemesisEvent) -> bool:
    assert inner.completed_at and outer.completed_at
    return outer.invoked_at < inner.invoked_at and inner.completed_at < outer.completed_at


@pytest.mark.quick
def test_leader_is_killed_on_time_during_a_removal(tmp_path: Path) -> None:
    plan = make_plan(
        "packet, targets: all, delay: 90ms, at: 1500ms, duration: 2s",
        "membership, targets: follower, at: 2s, duration: 1s",
        "kill, targets: leader, at: 2120ms, duration: 300ms",
    )
    events = run_passing(plan, tmp_path)
    (kill,) = select(events, "kill")
    (shrink,) = select(events, "shrink")
    assert kill.invoked_at == 2120 * MS and kill.state == "installed" and is_during(kill, shrink)
    assert run_passing(plan, tmp_path) == events


def test_bundled_plan_kills_leaders_during_removals_and_additions(tmp_path: Path) -> None:
    events = run_passing(load_plan(find_bundled_plan("raft-reconfigure-kill")), tmp_path)
    kills = [kill for kill in select(events, "kill") if kill.state == "installed"]
    assert {event.f for event in events for kill in kills if is_during(kill, event)} == {
        "shrink",
        "grow",
    }


def test_end_of_run_heals_the_fault_that_blocks_a_pending_addition(tmp_path: Path) -> None:
    plan = make_plan(
        "membership, targets: n5, at: 1s, duration: 3s",
        "partition, targets: n5, at: 3s, duration: 60s",
    )
    events = run_passing(plan, tmp_path)
    grow = select(events, "grow")[0]
    assert grow.nodes == ("n5",) and is_during(select(events, "stop-partition")[0], grow)
    assert events[-1].invoked_at < 7 * SECOND


def test_late_faults_say_what_they_waited_for(tmp_path: Path) -> None:
    plan = make_plan(
        "membership, targets: n5, at: 1s, duration: 100ms, every: 1s",
        "membership, targets: n4, at: 1500ms, duration: 100ms",
        "pause, targets: all, at: 1000010us, duration: 1500ms",
    )
    first, other, repeated, *_ = select(run_passing(plan, tmp_path), "shrink")
    assert (first.nodes, first.delay) == (("n5",), 0)
    assert (other.nodes, other.delayed_by) == (("n4",), "membership-1") and other.delay > SECOND
    assert repeated.delay >= repeated.invoked_at - 2 * SECOND > 0


def test_wipe_spares_a_member_that_a_shrunken_cluster_needs(tmp_path: Path) -> None:
    plan = make_plan(
        "membership, targets: n3, at: 1s, duration: 2s",
        "kill, targets: n1, silent_wipe: true, at: 2s, duration: 100ms, every: 2s",
        nodes=3,
    )
    while_shrunken, afterwards, *_ = select(run_passing(plan, tmp_path), "start")
    assert "wiped" not in while_shrunken.evidence and "wiped" in afterwards.evidence


def test_node_that_was_removed_as_a_learner_is_added_again(tmp_path: Path) -> None:
    plan = make_plan(
        "packet, targets: n5, delay: 50ms, at: 500ms, duration: 3s",
        "kill, targets: n5, silent_wipe: true, at: 1s, duration: 100ms",
        "kill, wipe: true, trigger: member-removed, not_before: 1s, duration: 500ms",
    )
    assert select(run_passing(plan, tmp_path), "start")[1].evidence["added"] == 1


@pytest.mark.parametrize("fault", ["partition", "pause"])
def test_corruption_spares_the_last_usable_node_of_a_chain(fault: str, tmp_path: Path) -> None:
    plan = make_plan(
        f"{fault}, targets: n1, at: 1s, duration: 2s",
        "corrupt, targets: n2, at: 2s, duration: 2s",
        system={"name": "craq", "chains": 2},
        workload={"name": "register", "keys": 6},
        nodes=4,
    )
    assert select(run_passing(plan, tmp_path), "corrupt")[0].state == "skipped"


def check_wait_for_start(fault: str, other: dict[str, str], driver: str, tmp_path: Path) -> None:
    plan = make_quorum_store_plan(
        system={"files": {"store.py": "import time; time.sleep(2)" + STORE_SOURCE}},
        nemesis=[
            {"fault": fault, "targets": "n1", "at": "1s", "duration": "100ms"},
            other | {"targets": "n3"},
        ],
        driver=driver,
    )
    _, start = [event for event in run_passing(plan, tmp_path) if event.nodes == ("n1",)]
    assert start.completed_at and start.completed_at - start.invoked_at >= 2 * SECOND


@pytest.mark.live
def test_unrelated_fault_does_not_end_the_wait_for_a_start(tmp_path: Path) -> None:
    check_wait_for_start(
        "kill", {"fault": "pause", "at": "2s", "duration": "100ms"}, "live", tmp_path
    )


@pytest.mark.parametrize(
    ("fault", "problem"),
    [
        (
            "kill, targets: all, until: 2s",
            "never applied (n3 is paused): it overlapped with `pause` on n3",
        ),
        ("kill, targets: all", None),
        ("kill, targets: all, every: 2s", None),
        ("kill, targets: majority", None),
        ("bump-clock, targets: [n1, n3], until: 2s", "never applied (n3 is paused): it overlapped"),
        (
            "bump-clock, targets: n3, until: 2s",
            "bump-clock was attempted once but never applied (n3 is paused): it overlapped",
        ),
        ("restart, targets: all, node_interval: 100ms", None),
        ("restart, targets: [n1, n2], node_interval: 9s", "the rollout did not finish"),
    ],
)
def test_fault_must_reach_its_targets(fault: str, problem: str | None, tmp_path: Path) -> None:
    plan = make_plan(
        "pause, targets: n3, at: 500ms, duration: 2s",
        f"{fault}, at: 1s, duration: 100ms",
        thresholds={},
    )
    options = RunOptions(results_dir=tmp_path, retention=Retention.HISTORIES)
    findings = run_plan(plan, options).results["faults-applied"].findings
    assert len(findings) == bool(problem)
    assert all(
        str(problem) in finding.message and "doctor" not in finding.remedy for finding in findings
    )
