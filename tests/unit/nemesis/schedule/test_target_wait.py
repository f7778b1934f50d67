"""A fault waits for its whole target, and takes turns with others to keep a quorum."""

from __future__ import annotations

from itertools import combinations
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.intervals import FaultInterval, find_fault_intervals, nemesis_events

N1_DOWN = {"fault": "kill", "targets": "n1", "at": "1s", "duration": "1s"}
DURING = {"at": "1.5s", "duration": "200ms"}


def run(*faults: dict[str, Any], **keys: Any) -> tuple[int, History]:
    """Return the exit code and the history of a simulation."""
    base = {"system": "raft", "workload": "register", "time_limit": "4s", "rate": 20, "seed": 1}
    plan = load_plan({**base, "nemesis": list(faults), **keys})
    histories: list[History] = []
    options = RunOptions(findings_only=True, on_checked=lambda ops, _: histories.append(ops))
    return run_plan(plan, options).exit_code, histories[0]


def list_faults(*faults: dict[str, Any], **keys: Any) -> list[FaultInterval]:
    return find_fault_intervals(run(*faults, **keys)[1])


@pytest.mark.parametrize("fault", ["kill", "pause", "partition", "restart"])
@pytest.mark.parametrize("target", ["leader", "primaries"])
def test_fault_hits_the_leader_as_soon_as_there_is_one(fault: str, target: str) -> None:
    _, history = run({"fault": fault, "targets": target, "at": "0s", "duration": "500ms"})
    election = next(op for op in history.observations("role") if op.value[0] == "leader")
    (interval,) = find_fault_intervals(history)
    assert interval.nodes == (election.node,)
    assert interval.end - interval.start >= 500 * MS

    start = nemesis_events(history)[0]  # The attempts before the election are not listed.
    assert start.state == "installed" and start.invoked_at == election.time + MS
    assert start.delay == start.invoked_at and "waiting for its target" in start.lateness


@pytest.mark.parametrize(
    ("fault", "targets", "nodes"),
    [
        ("lose-unsynced", "all", ("n1", "n2", "n3")),
        ("slow-disk", "all", ("n1", "n2", "n3")),
        ("pause", "n1", ("n1",)),
        ("bump-clock", {"together": ["n1", "n2"]}, ("n1", "n2")),
    ],
)
def test_fault_waits_for_a_node_that_is_down(
    fault: str, targets: Any, nodes: tuple[str, ...]
) -> None:
    first, second = list_faults(N1_DOWN, {"fault": fault, "targets": targets, **DURING})
    assert second.nodes == nodes
    assert first.end <= second.start < first.end + 100 * MS


@pytest.mark.parametrize(
    ("fault", "targets"),
    [("partition", "n1"), ("slow", "all"), ("slow-disk", "n1"), ("pause", "majority")],
)
def test_fault_does_not_wait_for_a_node_that_it_does_not_need(fault: str, targets: str) -> None:
    _, second = list_faults(N1_DOWN, {"fault": fault, "targets": targets, **DURING})
    assert second.start == 1501 * MS


@pytest.mark.parametrize("targets", ["one", "minority", "one-way", "follower"])
def test_partition_isolates_a_running_node(targets: str) -> None:
    down = {"fault": "kill", "targets": "n1", "at": "0s"}
    _, *partitions = list_faults(down, {"fault": "partition", "targets": targets, "interval": 0.1})
    assert len(partitions) > 10 and all("n1" not in fault.nodes for fault in partitions)


@pytest.mark.parametrize("nodes", [3, 5])
def test_quorum_safe_faults_keep_a_majority_and_share_no_node(nodes: int, seeds: Seeds) -> None:
    names = ("kill", "partition", "pause")
    entries = [{"fault": name, "targets": "quorum-safe", "interval": "400ms"} for name in names]
    for seed in seeds(3):
        faults = list_faults(*entries, nodes=nodes, seed=seed, time_limit="6s")
        assert {fault.kind for fault in faults} == set(names)
        active = [[f for f in faults if f.start <= fault.start < f.end] for fault in faults]
        assert max(map(len, active)) == nodes // 2
        assert all(a.nodes != b.nodes for group in active for a, b in combinations(group, 2))


@pytest.mark.parametrize(
    "selection",
    [
        {"fault": "partition", "groups": [["leader", "follower"], ["majority"]]},
        {"fault": "partition", "groups": [["leader"], ["primaries"]]},
        {"fault": "kill", "targets": {"together": ["leader", "follower", "majority"]}},
    ],
)
def test_fault_that_cannot_have_its_nodes_gives_no_verdict(selection: dict[str, Any]) -> None:
    exit_code, history = run(selection | DURING)
    assert exit_code == EXIT_UNKNOWN and not find_fault_intervals(history)


def test_groups_that_fit_are_applied() -> None:
    groups = [["leader", "follower"], ["majority"]]
    (fault,) = list_faults({"fault": "partition", "groups": groups, **DURING}, nodes=5)
    assert [len(group) for group in fault.groups] == [2, 3]


def test_wait_ends_at_until() -> None:
    assert (
        len(list_faults(N1_DOWN, {"fault": "pause", "targets": "n1", "until": 1.9, **DURING})) == 1
    )


def test_triggered_fault_does_not_wait() -> None:
    once = {"trigger": {"sends": "AppendEntries"}, "not_before": "1.5s", "duration": "1s"}
    _, history = run(N1_DOWN, {"fault": "pause", "targets": "n1", **once})
    pauses = [event for event in nemesis_events(history) if event.f == "pause"]
    assert [(event.state, event.reason) for event in pauses] == [("skipped", "n1 is down")]


@pytest.mark.parametrize("schedule", [{"interval": "300ms"}, {"every": "500ms", "duration": 0.1}])
def test_recurring_fault_moves_on_to_its_other_targets(schedule: dict[str, Any]) -> None:
    down = {"fault": "kill", "targets": "n1", "at": "0s"}
    pause = {"fault": "pause", "targets": {"one_of": ["n1", "n2"]}, **schedule}
    _, *pauses = list_faults(down, pause)
    assert {fault.nodes for fault in pauses} == {("n2",)} and pauses[-1].start > 2 * SECOND


@pytest.mark.parametrize(
    ("schedule", "expected", "exit_code"),
    [
        ({"at": "1s"}, "valid", EXIT_OK),
        ({"at": "1s"}, "invalid", EXIT_FAILED),
        ({"trigger": "snapshot"}, "invalid", EXIT_UNKNOWN),
    ],
)
def test_missing_anomaly_fails_only_if_the_faults_happened(
    schedule: dict[str, str], expected: str, exit_code: int
) -> None:
    fault = {"fault": "partition", "targets": "follower", "duration": "2s", **schedule}
    assert run(fault, expect={"linearizable": expected})[0] == exit_code
