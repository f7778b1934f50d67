"""The list of role changes has one entry for each event, and agrees with the nodes' states."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from tests.support.builders.histories import history_from_rows
from weaklink.harness.analysis.role_changes import RoleChange, find_role_changes
from weaklink.harness.build.build import assemble_test, load_plan
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import History
from weaklink.harness.history.op import NO_TERM, Op
from weaklink.harness.report.text.evidence import describe_role_changes
from weaklink.nemesis.runtime.actions import RoleTracker
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.raft.node import RaftNode


def simulate(system: str, faults: list[dict[str, Any]], **keys: Any) -> History:
    defaults = {"workload": "register", "time_limit": "5s", "rate": 10, "recovery_time": "0s"}
    plan = load_plan({"system": system, "nemesis": faults, **defaults, **keys})
    test = assemble_test(plan)
    ops: list[Op] = []
    interpreter = Interpreter(test.generator, plan.concurrency, ops.append)
    test.driver.drive(test.driver_config, interpreter, lambda status: None)
    return History(ops)


@pytest.mark.parametrize(
    ("reports", "expected"),
    [
        ([("n1", "follower", 0), ("n1", "leader", 1), ("n2", "follower", 1)], []),
        ([("n1", "leader", 0), ("n2", "leader", 0)], []),  # Both have led since the start.
        ([("n1", "leader", 1, 0, NO_TERM), ("n1", "leader", 2, 0, NO_TERM)], []),
        ([("m1", "manager", 1), ("m1", "manager", 2)], []),
        ([("n1", "leader", 1), ("n2", "follower", 0, 1), ("n2", "leader", 1, 1)], []),
        ([("db1", "leader", 1), ("mq1", "follower", 0), ("mq1", "leader", 1)], []),
        ([("n1", "leader", 1), ("n1", "leader", 2)], [("n1", "")]),
        ([("n1", "leader", 1), ("n1", "follower", 1)], [("", "n1")]),
        (
            [
                ("n1", "leader", 0),
                ("n2", "follower", 0),
                ("n1", "follower", 0),
                ("n2", "leader", 0),
            ],
            [("n2", "n1")],
        ),
        (
            [("n1", "leader", 1), ("n2", "follower", 1), ("n2", "leader", 2), ("n1", "leader", 3)],
            [("n2", "n1"), ("n1", "n2")],
        ),
        ([("n3", "tail", 1), ("n2", "middle", 1), ("n2", "tail", 2)], [("n2", "n3")]),
    ],
)
def test_each_event_is_listed_once(reports: list[Any], expected: list[tuple[str, str]]) -> None:
    rows = [
        (time, "watch", "info", "role", value, {"node": node})
        for time, (node, *value) in enumerate(reports)
    ]
    changes = find_role_changes(history_from_rows(*rows))
    assert [("".join(change.gained_by), "".join(change.lost_by)) for change in changes] == expected


def test_malformed_entries_are_ignored() -> None:
    history = history_from_rows((0, "watch", "info", "members", 3), (1, "watch", "info", "role", 3))
    assert find_role_changes(history) == ()


def test_brief_description_counts_the_later_changes() -> None:
    changes = [RoleChange(0, "leader", ("n1",), (), "n1 became leader again")] * 20
    assert len(describe_role_changes(changes)) == 20
    *listed, count = describe_role_changes(changes, brief=True)
    assert len(listed) == 3
    assert "17" in count


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ({"fault": "slow", "targets": "n2", "delay": "200ms"}, "no timely reply"),
        ({"fault": "kill", "targets": "head"}, "not answered"),
        ({"fault": "partition", "links": [["n1", "n2"]]}, "lost contact with n1"),
        ({"fault": "membership"}, "administrator"),
    ],
)
def test_changes_of_a_chain_agree_with_the_replicas(
    fault: dict[str, Any], reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    chains: dict[int, set[str]] = {}
    receive = CraqNode.receive

    def inspect(node: CraqNode, *args: Any) -> Any:
        for chain in node.layout.chains:
            chains[chain.epoch] = set(chain.nodes)
        return receive(node, *args)

    monkeypatch.setattr(CraqNode, "receive", inspect)
    changes = find_role_changes(simulate("craq", [{**fault, "at": "1s", "duration": "2.5s"}]))
    expected = [(new - old, old - new) for old, new in pairwise(chains.values())]
    assert [(set(change.gained_by), set(change.lost_by)) for change in changes] == expected
    assert reason in changes[0].description


@pytest.mark.slow
@pytest.mark.parametrize("system", ["raft", "zookeeper"])
def test_leaders_and_voters_agree_with_the_nodes(
    system: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    leaders: dict[int, str] = {}
    voters: dict[int, set[str]] = {}
    receive = RaftNode.receive

    def inspect(node: RaftNode[Any], *args: Any) -> None:
        receive(node, *args)
        if node.has_leader_role:
            leaders[node.term] = node.node_id
        config = node.config_log.config_at(node.commit_index)
        voters[config.index] = set(config.voters)

    monkeypatch.setattr(RaftNode, "receive", inspect)
    faults = [
        {"fault": "partition", "targets": "leader", "at": "1s", "duration": "1.5s"},
        {"fault": "membership", "at": "3s", "duration": "1s"},
    ]
    changes = find_role_changes(simulate(system, faults, nodes=4))
    elections = [change for change in changes if change.role == "leader"]
    assert [change.gained_by[0] for change in elections] == list(leaders.values())[1:]
    assert "no leader" in elections[0].description
    others = [change for change in changes if change.role != "leader"]
    expected = [(new - old, old - new) for old, new in pairwise(voters.values()) if old != new]
    assert [(set(change.gained_by), set(change.lost_by)) for change in others] == expected
    assert "administrator" in others[0].description


@pytest.mark.slow
def test_recording_membership_changes_no_other_event(monkeypatch: pytest.MonkeyPatch) -> None:
    def list_events() -> list[tuple[Any, ...]]:
        history = simulate("craq", [{"fault": "kill", "at": "1s", "duration": "2s"}])
        return [(op.time, op.process, op.f, op.value) for op in history.ops if op.f != "members"]

    events = list_events()
    monkeypatch.setattr(RoleTracker, "record_membership", lambda *args: None)
    assert list_events() == events
