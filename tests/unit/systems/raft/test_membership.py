"""Tests for single-server membership changes and leadership transfer."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.raft_network import RaftTestCluster, state_digests
from tests.support.random_faults import DEFAULT_FAULT_KINDS, register_op_factory, run_stress_test
from tests.support.seeds import Seeds
from weaklink import CasRegisterModel, check
from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.state_machine import ReportState
from weaklink.harness.interfaces.system import System
from weaklink.systems.raft.kv_state_machine import KvGet, KvResult
from weaklink.systems.raft.message import Enroll
from weaklink.systems.raft.timing import ELECTION_TIMER


def test_spare_node_does_not_take_part_until_it_is_added() -> None:
    net = RaftTestCluster(nodes=4, spares=1)
    net.elect()
    net.write(5)
    assert net.voters() == ["n1", "n2", "n3"]
    assert net.up["n4"].last_applied == 0 and not net.up["n4"].raft.has_leader_role
    assert net.administer("add-node", "n4").voters == ("n1", "n2", "n3", "n4")
    net.run(200 * MS)
    assert len(state_digests(net)) == 1
    assert net.up["n4"].machine.query(KvGet("x")) == KvResult(net.seq - 1)


def test_node_that_is_added_catches_up_before_it_votes() -> None:
    net = RaftTestCluster(nodes=4, spares=1, snapshot_every=20)
    leader = net.elect()
    net.write(50)
    net.isolated = {"n4"}
    with pytest.raises(AssertionError, match="timed out"):
        net.administer("add-node", "n4", 1 * SECOND)
    members = net.up[leader].raft.config
    assert sorted(members.voters) == ["n1", "n2", "n3"] and members.learners == ("n4",)
    net.isolated = set()
    net.run(1 * SECOND)
    assert net.voters() == ["n1", "n2", "n3", "n4"]


def test_learner_is_made_a_voter_by_the_next_leader() -> None:
    net = RaftTestCluster(nodes=4, spares=1)
    leader = net.elect()
    net.isolated = {"n4"}
    with pytest.raises(AssertionError, match="timed out"):
        net.administer("add-node", "n4", 1 * SECOND)
    net.kill(leader)
    net.elect()
    net.isolated = set()
    net.run(1 * SECOND)
    assert net.voters() == ["n1", "n2", "n3", "n4"]


def test_adding_a_member_or_removing_a_non_member_is_a_no_op() -> None:
    net = RaftTestCluster(nodes=4, spares=1)
    leader = net.elect()
    last = net.up[leader].raft.config.index
    assert net.administer("add-node", "n2").done
    assert net.administer("remove-node", "n4").done
    assert net.up[leader].raft.config.index == last


def test_adding_unknown_node_or_removing_last_member_is_rejected() -> None:
    net = RaftTestCluster(nodes=2)
    net.elect("n1")
    assert "no node n7" in net.administer("add-node", "n7").error
    net.administer("remove-node", "n2")
    assert "the last" in net.administer("remove-node", "n1").error
    assert net.voters() == ["n1"]


def test_removed_node_is_not_needed_and_does_not_disrupt_leader() -> None:
    net = RaftTestCluster(nodes=3)
    leader = net.elect()
    removed = next(n for n in net.up if n != leader)
    assert net.administer("remove-node", removed).voters == tuple(n for n in net.up if n != removed)
    term = net.up[leader].raft.term
    net.run(5 * SECOND)
    assert net.leader == leader and net.up[leader].raft.term == term
    net.isolated = {removed}
    net.write(5)
    net.isolated = set()
    net.run(5 * SECOND)
    assert net.leader == leader and net.up[leader].raft.term == term


def test_node_unaware_of_its_removal_does_not_disrupt_leader() -> None:
    net = RaftTestCluster(nodes=3)
    leader = net.elect()
    removed = next(n for n in net.up if n != leader)
    net.isolated = {removed}
    net.administer("remove-node", removed)
    term = net.up[leader].raft.term
    net.isolated = set()
    net.restart(removed)
    net.run(5 * SECOND)
    assert net.leader == leader and net.up[leader].raft.term == term


def test_removed_leader_steps_down_once_removal_commits() -> None:
    net = RaftTestCluster(nodes=3)
    leader = net.elect()
    before = net.now
    net.send(leader, net.prepare_admin_request(leader, "remove-node", leader), "admin")
    assert net.up[leader].raft.has_leader_role
    assert net.run(5 * SECOND, lambda: net.leader not in (None, leader))
    # Faster than an election timeout: leadership was transferred.
    assert net.now - before < 200 * MS
    net.run(1 * SECOND)
    assert not net.up[leader].raft.has_leader_role
    net.kill(leader)
    net.write(3)
    assert leader not in net.voters()


def test_node_with_only_copy_of_its_own_removal_can_commit_it() -> None:
    net = RaftTestCluster(nodes=2)
    net.elect("n1")
    net.isolated = {"n2"}
    net.send("n1", net.prepare_admin_request("n1", "remove-node", "n1"), "admin")
    net.run(100 * MS)
    net.restart("n1")
    net.isolated = set()
    assert net.run(10 * SECOND, lambda: net.leader == "n2")
    net.write(1)
    assert net.voters() == ["n2"]


def test_change_waits_for_previous_change_to_commit() -> None:
    net = RaftTestCluster(nodes=5, spares=2)
    leader = net.elect()
    net.isolated = set(net.up) - {leader}
    net.send(leader, net.prepare_admin_request(leader, "add-node", "n4"), "admin")
    net.send(leader, net.prepare_admin_request(leader, "add-node", "n5"), "admin")
    assert net.up[leader].raft.config.learners == ("n4",)


def test_new_leader_changes_nothing_before_it_has_committed_in_its_term() -> None:
    """Without this correction to the Raft dissertation, two disjoint majorities could exist."""
    net = RaftTestCluster(nodes=4, spares=1)
    net.elect()
    new_leader = next(
        n for n, replica in net.up.items() if n != "n4" and not replica.raft.has_leader_role
    )
    replica = net.up[new_leader]
    term = replica.raft.term
    replica.on_timer(ELECTION_TIMER, net.now + 5 * SECOND)
    from weaklink.systems.raft.message import RequestVoteReply

    voter = next(n for n in ("n1", "n2", "n3") if n != new_leader)
    net.send(new_leader, RequestVoteReply(term + 1, True, True), voter)
    net.send(new_leader, RequestVoteReply(term + 1, True, False), voter)
    assert replica.raft.has_leader_role
    replica.receive("admin", net.prepare_admin_request(new_leader, "add-node", "n4"), net.now)
    assert replica.raft.config.learners == ()


def test_uncommitted_change_is_undone_when_its_entry_is_truncated() -> None:
    net = RaftTestCluster(nodes=4, spares=1)
    leader = net.elect()
    net.isolated = {leader}
    net.send(leader, net.prepare_admin_request(leader, "add-node", "n4"), "admin")
    assert net.up[leader].raft.config.learners == ("n4",)
    net.elect()
    net.isolated = set()
    net.write(2)
    net.run(1 * SECOND)
    assert net.up[leader].raft.config.learners == ()


@pytest.mark.parametrize("every", [0, 20])
def test_members_are_remembered_after_a_restart(every: int) -> None:
    net = RaftTestCluster(nodes=4, spares=1, snapshot_every=every)
    net.elect()
    net.administer("add-node", "n4")
    net.administer("remove-node", "n1")
    net.write(40)
    net.run(1 * SECOND)
    for node in list(net.up):
        net.restart(node)
        if node != "n1":
            assert net.voters(node) == ["n2", "n3", "n4"]
    net.elect()
    net.write(3)
    assert net.voters() == ["n2", "n3", "n4"]


def test_node_that_catches_up_by_a_snapshot_learns_the_members_from_it() -> None:
    net = RaftTestCluster(nodes=4, spares=1, snapshot_every=20)
    net.elect("n1")
    net.isolated = {"n3"}
    net.administer("add-node", "n4")
    net.write(50)
    net.isolated = set()
    net.run(2 * SECOND)
    assert net.up["n3"].raft.log.snapshot_index >= 40
    assert net.voters("n3") == ["n1", "n2", "n3", "n4"]


def test_every_node_reports_committed_membership() -> None:
    net = RaftTestCluster(nodes=4, spares=1)
    net.elect()
    net.administer("add-node", "n4")
    net.run(200 * MS)
    reports = {n: note.data for n, note in net.state_reports if note.kind == "members"}
    (membership,) = {(*data["members"], data["epoch"]) for data in reports.values()}
    assert membership[:-1] == ("n1", "n2", "n3", "n4") and set(reports) == set(net.up)
    first = next(note for _, note in net.state_reports if note.kind == "members")
    assert first == ReportState("members", {"members": ["n1", "n2", "n3"], "epoch": 0})


def test_leadership_transfers_promptly_to_the_target() -> None:
    net = RaftTestCluster(nodes=3)
    leader = net.elect()
    net.write(5)
    successor = next(n for n in net.up if n != leader)
    before = net.now
    net.send(leader, net.prepare_admin_request(leader, "transfer", successor), "admin")
    assert net.run(5 * SECOND, lambda: net.leader == successor)
    assert net.now - before < 30 * MS
    assert net.administer("transfer", successor).leader == successor


def test_lagging_transfer_target_catches_up_first() -> None:
    net = RaftTestCluster(nodes=3)
    net.elect("n1")
    net.isolated = {"n3"}
    net.write(20)
    net.isolated = set()
    assert net.administer("transfer", "n3").leader == "n3"
    assert net.up["n3"].last_applied > 20


def test_leader_resumes_if_transfer_target_is_down() -> None:
    net = RaftTestCluster(nodes=3)
    net.elect("n1")
    net.kill("n3")
    net.send("n1", net.prepare_admin_request("n1", "transfer", "n3"), "admin")
    assert net.up["n1"].raft.has_leader_role and not net.up["n1"].raft.is_active_leader
    assert net.run(1 * SECOND, lambda: net.leader == "n1")
    net.write(1)


def test_spare_node_may_not_lead() -> None:
    net = RaftTestCluster(nodes=4, spares=1)
    net.elect()
    assert "is not a voter" in net.administer("transfer", "n4").error


def test_only_founding_members_enroll_but_they_ask_spares_too() -> None:
    net = RaftTestCluster(nodes=4, spares=1)
    net.run(1 * SECOND)
    assert net.delivered_counts[Enroll] == 3 * 3


def ops_with_admin_changes() -> Any:
    """Return a factory of register operations, membership changes and leadership transfers."""
    make_register_op = register_op_factory(pin_probability=0.1)

    def make_op(rng: Random, number: int, system: System, thread: int) -> Op:
        if thread == 0 and rng.random() < 0.3:
            f = rng.choice(("add-node", "add-node", "remove-node", "transfer"))
            return invoke(f, rng.choice(system.nodes))
        return make_register_op(rng, number, system, thread)

    return make_op


@pytest.mark.slow
def test_membership_changes_are_safe_under_random_faults(seeds: Seeds) -> None:
    ok_fs = set()
    for seed in seeds(6):
        spares = seed % 3
        run = run_stress_test(
            "raft",
            seed,
            nodes=3 + spares,
            make_op=ops_with_admin_changes(),
            kinds=DEFAULT_FAULT_KINDS if seed % 4 else ("calm",),
            recovery=4 * SECOND,
            options={"spares": spares, "snapshot_every": (0, 20)[seed % 2]},
        )
        assert run.result.violation is None
        ok_fs |= {op.f for op in run.client_ops if op.type == "ok"}
        assert run.recovery_time < 2 * SECOND
        ops = [op for op in run.history if op.f in ("read", "write", "cas")]
        assert check(ops, CasRegisterModel()).verdict == Verdict.VALID
    assert ok_fs == {"read", "write", "cas", "add-node", "remove-node", "transfer"}
