"""Tests for leader leases: duration, revocation and leader stickiness."""

from __future__ import annotations

from random import Random
from typing import Any

from weaklink.harness.base.durations import MS
from weaklink.harness.interfaces.state_machine import Send
from weaklink.systems.raft.identity import FOUNDER
from weaklink.systems.raft.kv_store import RaftOptions, RaftStore
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    IdentityRecord,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
    position_to_index,
)
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.timing import RaftTimeouts

ELECTION_TIMEOUT = 300 * MS
TIMING = RaftTimeouts(ELECTION_TIMEOUT, 60 * MS, lease=200 * MS)
LEADER_STICKINESS = TIMING.leader_stickiness


def make_node(name: str = "n1", timing: RaftTimeouts = TIMING, now: int = 0) -> RaftNode[Any]:
    raft: RaftNode[Any] = RaftNode(name, ("n1", "n2", "n3"), Random(1), timing)
    raft.start([IdentityRecord(1, FOUNDER)], now)
    raft.take_effects()
    return raft


def sent_messages(raft: RaftNode[Any], kind: type) -> list[Any]:
    return [
        e.message
        for e in raft.take_effects()
        if isinstance(e, Send) and isinstance(e.message, kind)
    ]


def make_leader(timing: RaftTimeouts = TIMING, now: int = 1000 * MS) -> RaftNode[Any]:
    """Return n1 as leader of term 1, with its no-op committed and no heartbeat acknowledged."""
    raft = make_node(timing=timing)
    raft._election.on_timer(now)
    raft.receive("n2", RequestVoteReply(1, True, True), now)
    raft.receive("n2", RequestVoteReply(1, True, False), now)
    ack_append(raft, now)
    assert raft.commit_index == 1
    raft.take_effects()
    return raft


def ack_append(raft: RaftNode[Any], now: int, round_: int = 0) -> None:
    raft.receive("n2", AppendAccepted(1, raft.log.last_index, round_, 0), now)


def send_heartbeat(raft: RaftNode[Any], now: int) -> int:
    """Fire the heartbeat timer, and return the number of the heartbeat round."""
    raft.on_timer("heartbeat", now)
    return int(max(message.round for message in sent_messages(raft, AppendEntries)))


def confirms_read_at_once(raft: RaftNode[Any], now: int) -> bool:
    raft.confirmed_reads.clear()
    raft.read_index(7, now)
    return [token for token, _ in raft.confirmed_reads] == [7]


def test_lease_starts_when_the_acknowledged_heartbeat_was_sent() -> None:
    raft = make_leader()
    round_ = send_heartbeat(raft, 1060 * MS)
    assert not confirms_read_at_once(raft, 1060 * MS)
    ack_append(raft, 1150 * MS, round_)
    assert confirms_read_at_once(raft, 1150 * MS)
    assert confirms_read_at_once(raft, 1260 * MS - 1)
    assert not confirms_read_at_once(raft, 1260 * MS)


def test_lease_read_uses_commit_index_and_sends_nothing() -> None:
    raft = make_leader()
    ack_append(raft, 1061 * MS, send_heartbeat(raft, 1060 * MS))
    raft.take_effects()
    raft.read_index(7, 1100 * MS)
    assert [(token, position_to_index(position)) for token, position in raft.confirmed_reads] == [
        (7, 1)
    ]
    assert raft.take_effects() == []


def test_follower_read_index_request_is_served_under_lease() -> None:
    raft = make_leader()
    ack_append(raft, 1061 * MS, send_heartbeat(raft, 1060 * MS))
    raft.take_effects()
    raft.receive("n3", ReadIndex(9), 1100 * MS)
    assert [message.token for message in sent_messages(raft, ReadIndexReply)] == [9]


def test_without_leases_every_read_waits_for_a_round() -> None:
    raft = make_leader(RaftTimeouts(ELECTION_TIMEOUT, 60 * MS))
    ack_append(raft, 1061 * MS, send_heartbeat(raft, 1060 * MS))
    assert not confirms_read_at_once(raft, 1062 * MS)


def test_leadership_transfer_revokes_the_lease() -> None:
    raft = make_leader()
    ack_append(raft, 1061 * MS, send_heartbeat(raft, 1060 * MS))
    assert confirms_read_at_once(raft, 1062 * MS)
    raft.apply_admin_action("transfer", "n2", 1063 * MS)
    assert sent_messages(raft, TimeoutNow)
    assert not confirms_read_at_once(raft, 1064 * MS)
    ack_append(raft, 1500 * MS, send_heartbeat(raft, 1499 * MS))  # The target did not take over.
    assert raft.is_active_leader
    assert not confirms_read_at_once(raft, 1501 * MS)


def test_voter_with_live_leader_rejects_vote_and_keeps_its_term() -> None:
    raft = make_node("n2")
    raft.receive("n1", AppendEntries(1, 0, 0, (), 0, 1), 1000 * MS)
    raft.take_effects()
    raft.receive("n3", RequestVote(2, 9, 9, False), 1000 * MS + LEADER_STICKINESS - 1)
    assert sent_messages(raft, RequestVoteReply) == [RequestVoteReply(1, False, False)]
    assert raft.term == 1
    raft.receive("n3", RequestVote(2, 9, 9, False), 1000 * MS + LEADER_STICKINESS)
    assert sent_messages(raft, RequestVoteReply) == [RequestVoteReply(2, True, False)]


def test_append_from_stale_leader_does_not_extend_stickiness() -> None:
    raft = make_node("n2")
    raft.receive("n1", AppendEntries(3, 0, 0, (), 0, 1), 1000 * MS)
    raft.receive("n3", AppendEntries(2, 0, 0, (), 0, 1), 1400 * MS)
    assert sent_messages(raft, AppendRejected)[-1].round == 0
    raft.receive("n3", RequestVote(4, 9, 9, False), 1410 * MS)
    assert sent_messages(raft, RequestVoteReply) == [RequestVoteReply(4, True, False)]


def test_freshly_started_voter_grants_no_vote() -> None:
    raft = make_node("n2", now=500 * MS)
    raft.receive("n3", RequestVote(5, 9, 9, False), 500 * MS + LEADER_STICKINESS - 1)
    raft.receive("n3", RequestVote(5, 9, 9, True), 500 * MS + LEADER_STICKINESS - 1)
    assert not any(vote.granted for vote in sent_messages(raft, RequestVoteReply))


def test_transfer_target_gets_votes_immediately() -> None:
    raft = make_node("n2")
    raft.receive("n1", AppendEntries(1, 0, 0, (), 0, 1), 1000 * MS)
    raft.take_effects()
    raft.receive("n3", RequestVote(2, 9, 9, False, is_transfer=True), 1001 * MS)
    assert sent_messages(raft, RequestVoteReply) == [RequestVoteReply(2, True, False)]
    successor = make_node("n3")
    successor.receive("n1", AppendEntries(1, 0, 0, (), 0, 1), 1000 * MS)
    successor.take_effects()
    successor.receive("n1", TimeoutNow(1), 1001 * MS)
    assert {request.is_transfer for request in sent_messages(successor, RequestVote)} == {True}


def test_lease_is_shorter_than_stickiness_by_the_clock_drift() -> None:
    store = RaftStore(3, RaftOptions(read_mode="lease", drift=0.25))
    assert store.timeouts.lease == store.timeouts.leader_stickiness * 4 // 5
    assert RaftStore().timeouts.lease == 0
