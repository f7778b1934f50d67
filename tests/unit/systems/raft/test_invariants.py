"""Tests that the Raft invariant checker detects each violation, without false positives."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.raft_network import RaftTestCluster
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.contracts.state_machine import WalRecord
from weaklink.systems.raft.identity import FOUNDER
from weaklink.systems.raft.invariants import RaftInvariants
from weaklink.systems.raft.kv_state_machine import KvStateMachine, Put
from weaklink.systems.raft.kv_store import KvReplica
from weaklink.systems.raft.log import with_learner
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    HardState,
    IdentityRecord,
    LogSuffix,
    RaftConfiguration,
    RaftEntry,
    ReadIndexReply,
    RequestVoteReply,
    make_position,
)
from weaklink.systems.raft.timing import ELECTION_TIMER

MEMBERS = ("n1", "n2", "n3")
BIRTH_RECORD = IdentityRecord(1, FOUNDER)
NOOP: RaftEntry[Any] = RaftEntry(1, "", 0, None)


def make_replica(node_id: str, *stored: WalRecord) -> KvReplica:
    replica = KvReplica(node_id, MEMBERS, KvStateMachine(), Random(node_id))
    replica.start((BIRTH_RECORD, *stored), 0)
    return replica


def put_entry(term: int, seq: int, value: int) -> RaftEntry[Any]:
    return RaftEntry(term, "c1", seq, Put("x", value))


def make_leader(node_id: str, *stored: WalRecord) -> KvReplica:
    replica = make_replica(node_id, *stored)
    peer = "n2" if node_id == "n1" else "n1"
    replica.on_timer(ELECTION_TIMER, 1_000 * MS)
    replica.receive(peer, RequestVoteReply(replica.raft.term + 1, True, True), 1_000 * MS)
    replica.receive(peer, RequestVoteReply(replica.raft.term, True, False), 1_000 * MS)
    assert replica.raft.is_active_leader
    return replica


def make_follower(
    node_id: str, source: str, *entries: RaftEntry[Any], commit: int = 0
) -> KvReplica:
    replica = make_replica(node_id)
    replica.receive(source, AppendEntries(entries[-1].term, 0, 0, entries, commit, 1), 0)
    return replica


def check_invariants(*observations: dict[str, KvReplica]) -> None:
    invariants = RaftInvariants()
    for replicas in observations:
        invariants.check(replicas)


def make_candidate(node_id: str, voter: str) -> KvReplica:
    """Return a candidate for term 1 in a five-node cluster, with its own vote and `voter`'s."""
    replica = KvReplica(node_id, ("n1", "n2", "n3", "n4", "n5"), KvStateMachine(), Random(node_id))
    replica.start((BIRTH_RECORD,), 0)
    replica.on_timer(ELECTION_TIMER, 1_000 * MS)
    for peer in ("n4", "n5"):
        replica.receive(peer, RequestVoteReply(1, True, True), 1_000 * MS)
    replica.receive(voter, RequestVoteReply(1, True, False), 1_000 * MS)
    assert replica.raft.votes == {node_id, voter}
    return replica


def test_detects_two_votes_in_one_term() -> None:
    with pytest.raises(InvariantViolationError, match="n3 voted for n1 and for n2 in term 1"):
        check_invariants({"n1": make_candidate("n1", "n3")}, {"n2": make_candidate("n2", "n3")})


def test_different_nodes_may_vote_for_different_candidates() -> None:
    check_invariants({"n1": make_candidate("n1", "n3"), "n2": make_candidate("n2", "n4")})


def test_consistent_logs_have_no_violation() -> None:
    entries = (NOOP, put_entry(1, 1, 5))
    replicas = {
        "n2": make_follower("n2", "n1", *entries, commit=2),
        "n3": make_follower("n3", "n1", *entries, commit=1),
    }
    check_invariants(replicas, replicas)


def test_detects_committed_entry_that_is_not_applied() -> None:
    idle = make_follower("n2", "n1", NOOP, put_entry(1, 1, 5))
    idle.raft.commit_index = 2
    with pytest.raises(InvariantViolationError, match="n2 has not applied committed entry 1"):
        check_invariants({"n2": idle})


def test_detects_two_leaders_of_one_term_at_different_times() -> None:
    with pytest.raises(InvariantViolationError, match="both lead term 1"):
        check_invariants({"n1": make_leader("n1")}, {"n2": make_leader("n2")})


def test_leaders_of_different_terms_may_be_up_together() -> None:
    check_invariants({"n1": make_leader("n1"), "n2": make_leader("n2", HardState(1, "n1"))})


def test_detects_different_entries_with_same_index_and_term() -> None:
    with pytest.raises(InvariantViolationError, match="log matching"):
        check_invariants(
            {
                "n2": make_follower("n2", "n1", NOOP, put_entry(1, 1, 5)),
                "n3": make_follower("n3", "n1", NOOP, put_entry(1, 2, 5)),
            }
        )


def test_detects_same_entry_after_different_prefixes() -> None:
    with pytest.raises(InvariantViolationError, match="log matching"):
        check_invariants(
            {
                "n2": make_follower("n2", "n1", NOOP, put_entry(1, 1, 5), put_entry(3, 9, 5)),
                "n3": make_follower("n3", "n1", NOOP, put_entry(2, 1, 5), put_entry(3, 9, 5)),
            }
        )


def test_detects_two_committed_entries_at_one_index() -> None:
    with pytest.raises(InvariantViolationError, match="committed a conflicting entry at index 1"):
        check_invariants(
            {"n2": make_follower("n2", "n1", NOOP, commit=1)},
            {"n3": make_follower("n3", "n1", put_entry(2, 1, 5), commit=1)},
        )


def test_detects_leader_missing_a_committed_entry() -> None:
    entries = (NOOP, put_entry(1, 1, 5))
    with pytest.raises(
        InvariantViolationError, match="leader of term 2, but lacks committed entry 2"
    ):
        check_invariants(
            {"n2": make_follower("n2", "n1", *entries, commit=2)},
            {"n1": make_leader("n1", HardState(1, None), LogSuffix(1, (NOOP,)))},
        )


def test_detects_committed_entry_lost_by_a_majority() -> None:
    entries = (NOOP, put_entry(1, 1, 5))
    with pytest.raises(InvariantViolationError, match="committed entry 2 is lost at n2, n3"):
        check_invariants(
            {"n2": make_follower("n2", "n1", *entries, commit=2)},
            {"n2": make_replica("n2"), "n3": make_replica("n3")},
        )


def test_detects_different_states_after_the_same_entries() -> None:
    replicas = {n: make_follower(n, "n1", NOOP, put_entry(1, 1, 5), commit=2) for n in ("n2", "n3")}
    replicas["n3"]._digests[2] ^= 1
    with pytest.raises(InvariantViolationError, match=r"n3's state differs .* after entry 2"):
        check_invariants(replicas)


def test_late_commit_of_entries_compacted_elsewhere_is_no_violation() -> None:
    log = (NOOP, *(put_entry(1, n, n) for n in range(1, 5)))
    ahead = make_follower("n2", "n1", *log, commit=5)
    late = make_follower("n3", "n1", *log[:3], commit=1)
    invariants = RaftInvariants()
    invariants.check({"n3": late})
    ahead.raft.compact(5, tuple(ahead.machine.snapshot()))
    invariants.check({"n2": ahead})
    late.receive("n1", AppendEntries(1, 3, 1, log[3:], 4, 2), 0)
    invariants.check({"n3": late})
    replicas = {"n2": make_follower("n2", "n1", *log[:3], put_entry(1, 9, 9), commit=4)}
    with pytest.raises(InvariantViolationError, match="log matching"):
        invariants.check(replicas)


def test_check_is_incremental() -> None:
    replica = make_leader("n1")
    invariants = RaftInvariants()
    for seq in range(1, 500):
        replica.receive("c1", make_write(seq), 1_000 * MS)
    replica.receive("n2", AppendAccepted(1, replica.raft.log.last_index, 0), 1_000 * MS)
    invariants.check({"n1": replica})
    entries = AccessCountingList(replica.raft.log.entries)
    replica.raft.log.entries = entries
    replica.receive("c1", make_write(500), 1_000 * MS)
    entries.count = 0
    invariants.check({"n1": replica})
    assert entries.count < 20


class AccessCountingList(list[Any]):
    """A list that counts how often it is indexed."""

    count = 0

    def __getitem__(self, item: Any) -> Any:
        self.count += 1
        return super().__getitem__(item)


def make_write(seq: int) -> Any:
    from weaklink.systems.raft.kv_store import KvWrite

    return KvWrite("c1", seq, Put("x", seq))


def test_detects_decreasing_terms_in_a_log() -> None:
    """The last entry is unchanged since the previous check, so it does not reveal the change."""
    replica = make_follower("n2", "n1", NOOP, put_entry(1, 1, 5), put_entry(1, 2, 5))
    invariants = RaftInvariants()
    invariants.check({"n2": replica})
    replica.raft.log.entries[1] = put_entry(2, 7, 5)
    with pytest.raises(InvariantViolationError, match="n2's log decreases to 1 at index 3"):
        invariants.check({"n2": replica})


def test_detects_use_of_truncated_configuration() -> None:
    replica = make_follower("n2", "n1", NOOP)
    replica.raft.config_log.replace_suffix(
        2, (RaftEntry(1, "", 0, None, 0, RaftConfiguration({"n2": 0}, (), 2)),)
    )
    with pytest.raises(
        InvariantViolationError, match="n2 uses a configuration that is not in its log"
    ):
        check_invariants({"n2": replica})


def test_detects_node_that_forgets_a_counted_vote() -> None:
    """The violation is detected even though the node never casts a second vote."""
    fresh = make_replica("n3")
    voted = make_replica("n3", HardState(1, "n1"))
    forgot_vote = make_replica("n3", HardState(1, None))
    check_invariants({"n3": fresh}, {"n1": make_candidate("n1", "n3"), "n3": voted}, {"n3": voted})
    with pytest.raises(InvariantViolationError, match="n3 forgot that it voted for n1 in term 1"):
        check_invariants({"n3": fresh}, {"n1": make_candidate("n1", "n3")}, {"n3": forgot_vote})


def test_wiped_node_may_forget_its_votes() -> None:
    wiped = KvReplica("n3", MEMBERS, KvStateMachine(), Random(3))
    wiped.start((IdentityRecord(2, FOUNDER), HardState(1, None)), 0)
    check_invariants(
        {"n3": make_replica("n3")}, {"n1": make_candidate("n1", "n3")}, {"n3": wiped}, {"n3": wiped}
    )


def test_vote_of_unobserved_node_may_belong_to_earlier_incarnation() -> None:
    check_invariants(
        {"n1": make_candidate("n1", "n3")}, *[{"n3": make_replica("n3", HardState(1, None))}] * 2
    )


@pytest.mark.parametrize(
    ("term", "index", "message"), [(1, 1, "an earlier leader confirmed"), (2, 0, "read index 0")]
)
def test_read_index_must_reflect_only_what_preceded_the_read(
    term: int, index: int, message: str
) -> None:
    invariants = RaftInvariants()
    reader = make_replica("n3")
    invariants.check({"n3": reader})
    concurrent_read = reader.request_read_index()
    leader = make_leader("n1", HardState(1, None))
    leader.receive("n2", AppendAccepted(2, 1, 0), 1_000 * MS)
    invariants.check({"n1": leader, "n3": reader})
    later_read = reader.request_read_index()

    reader.receive("n2", ReadIndexReply(concurrent_read, make_position(term, index)), 0)
    invariants.check({"n3": reader})
    reader.receive("n2", ReadIndexReply(later_read, make_position(term, index)), 0)
    with pytest.raises(InvariantViolationError, match=message):
        invariants.check({"n3": reader})


def test_detects_lease_that_outlasts_an_election_without_any_read() -> None:
    net = RaftTestCluster(read_mode="lease")
    leader = net.elect()
    net.run(200 * MS)
    net.isolated = {leader}
    net.clock_offset = -5_000 * MS
    net.run(100 * MS)
    net.clock_offset = -6_000 * MS
    with pytest.raises(InvariantViolationError, match="held its lease"):
        net.run(2_000 * MS)


@pytest.mark.parametrize("voters", [{"n1": 0}, {"n1": 0, "n2": 0, "n3": 7}])
def test_detects_change_of_two_voters(voters: dict[str, int]) -> None:
    entry: RaftEntry[Any] = RaftEntry(1, "", 0, None, config=RaftConfiguration(voters, (), 1))
    with pytest.raises(InvariantViolationError, match="more than one voter"):
        check_invariants({"n2": make_follower("n2", "n1", entry)})


@pytest.mark.parametrize("has_pending_change", [False, True])
def test_detects_change_that_starts_too_early(has_pending_change: bool) -> None:
    leader = make_leader("n1")
    raft = leader.raft
    if has_pending_change:
        leader.receive("n2", AppendAccepted(1, 1, 0), 1_000 * MS)
        raft.apply_admin_action("add-node", "n4", 0)
    check_invariants({"n1": leader})
    assert raft._leader_state is not None
    raft._leader_state.propose_config(with_learner(raft.config, "n5", raft.log.last_index + 1), 0)
    with pytest.raises(InvariantViolationError, match="before it had committed"):
        check_invariants({"n1": leader})


def test_detects_entry_that_was_stored_before_its_term() -> None:
    with pytest.raises(InvariantViolationError, match="has an entry of term 1"):
        check_invariants({"n1": make_replica("n1", LogSuffix(1, (NOOP,)))})
