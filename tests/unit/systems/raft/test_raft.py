"""Tests for a single Raft node, which feed it messages and timers and inspect its effects."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any
from unittest.mock import ANY

import pytest
from msgspec import Struct

from weaklink.harness.base.durations import MS
from weaklink.harness.interfaces.state_machine import (
    Persist,
    ReportState,
    Send,
    SetTimer,
    WalRecord,
)
from weaklink.systems.raft.identity import FOUNDER
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    CommitNotice,
    HardState,
    IdentityRecord,
    LogSuffix,
    RaftEntry,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    RequestVoteReply,
    make_position,
)
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.timing import ELECTION_TIMER, HEARTBEAT_TIMER

MEMBERS = ("n1", "n2", "n3")


class DummyCommand(Struct, frozen=True):
    """A command with no semantics."""

    value: int


def make_entry(term: int, seq: int = 0) -> RaftEntry[DummyCommand]:
    return RaftEntry(term, "c1", seq, DummyCommand(seq))


def make_node(
    *terms: int, term: int = 0, vote: str | None = None, members: Sequence[str] = MEMBERS
) -> RaftNode[DummyCommand]:
    """Start n1 with one log entry for each of `terms`."""
    stored: list[WalRecord] = [HardState(term or max((0, *terms)), vote)]
    if terms:
        stored.append(LogSuffix(1, tuple(make_entry(t, i) for i, t in enumerate(terms, 1))))
    return start_node(stored, members)


def start_node(
    stored: Sequence[WalRecord], members: Sequence[str] = MEMBERS
) -> RaftNode[DummyCommand]:
    raft: RaftNode[DummyCommand] = RaftNode("n1", members, Random(1))
    raft.start((IdentityRecord(1, FOUNDER), *stored), 0)
    raft.take_effects()
    return raft


def deliver(raft: RaftNode[DummyCommand], source: str, message: Any, now: int = 0) -> list[Any]:
    """Deliver a message, and return the `(destination, message)` pairs that the node sends."""
    raft.receive(source, message, now)
    return sent_messages(raft)


def sent_messages(raft: RaftNode[DummyCommand]) -> list[Any]:
    return [(e.to, e.message) for e in raft.take_effects() if isinstance(e, Send)]


def persisted_records(effects: Sequence[Any]) -> list[WalRecord]:
    return [e.record for e in effects if isinstance(e, Persist)]


def win_election(raft: RaftNode[DummyCommand], now: int = 1_000 * MS) -> list[Any]:
    """Make the node win an election with n2's votes, and return its effects."""
    raft.on_timer(ELECTION_TIMER, now)
    raft.receive("n2", RequestVoteReply(raft.term + 1, True, True), now)
    raft.receive("n2", RequestVoteReply(raft.term, True, False), now)
    assert raft.is_active_leader
    return raft.take_effects()


def log_terms(raft: RaftNode[DummyCommand]) -> list[int]:
    return [e.term for e in raft.log.entries]


# Elections


def test_node_votes_once_per_term() -> None:
    raft = make_node(1)
    assert deliver(raft, "n2", RequestVote(5, 1, 1, False)) == [
        ("n2", RequestVoteReply(5, True, False))
    ]
    assert deliver(raft, "n3", RequestVote(5, 9, 4, False)) == [
        ("n3", RequestVoteReply(5, False, False))
    ]
    assert deliver(raft, "n2", RequestVote(5, 1, 1, False)) == [
        ("n2", RequestVoteReply(5, True, False))
    ]


def test_vote_is_persisted_before_it_is_sent() -> None:
    raft = make_node(1)
    raft.receive("n2", RequestVote(5, 1, 1, False), 0)
    effects = raft.take_effects()
    assert effects == [Persist(HardState(5, "n2")), Send("n2", RequestVoteReply(5, True, False))]


def test_term_is_persisted_before_its_entries() -> None:
    raft = make_node(1)
    raft.receive("n2", AppendEntries(5, 1, 1, (make_entry(5),), 1, 1), 0)
    assert persisted_records(raft.take_effects()) == [
        HardState(5, None),
        LogSuffix(2, (make_entry(5),)),
    ]


def test_vote_survives_a_restart() -> None:
    raft = make_node(1)
    raft.receive("n2", RequestVote(5, 1, 1, False), 0)
    restarted = start_node(persisted_records(raft.take_effects()))
    assert (restarted.term, restarted.voted_for) == (5, "n2")
    assert deliver(restarted, "n3", RequestVote(5, 9, 4, False)) == [
        ("n3", RequestVoteReply(5, False, False))
    ]


@pytest.mark.parametrize(
    ("last", "last_term", "granted"),
    [(2, 2, False), (9, 1, False), (3, 2, True), (1, 3, True)],
    ids=["shorter", "older-term", "equal", "newer-term-though-shorter"],
)
def test_candidate_with_outdated_log_is_rejected(last: int, last_term: int, granted: bool) -> None:
    for is_pre_vote in (False, True):
        raft = make_node(1, 1, 2)
        ((_, response),) = deliver(raft, "n2", RequestVote(7, last, last_term, is_pre_vote))
        assert response.granted is granted


def test_candidate_from_older_term_is_rejected_with_current_term() -> None:
    assert deliver(make_node(1, term=6), "n2", RequestVote(5, 9, 5, False)) == [
        ("n2", RequestVoteReply(6, False, False))
    ]


def test_pre_vote_changes_no_state() -> None:
    raft = make_node(1)
    raft.receive("n2", RequestVote(9, 1, 1, True), 0)
    assert raft.take_effects() == [Send("n2", RequestVoteReply(9, True, True))]
    assert (raft.term, raft.voted_for) == (1, None)


def test_pre_vote_is_rejected_while_leader_is_alive() -> None:
    raft = make_node(1)
    raft.receive("n2", AppendEntries(1, 1, 1, (), 0, 1), 0)
    raft.take_effects()
    assert deliver(raft, "n3", RequestVote(2, 1, 1, True), 100 * MS) == [
        ("n3", RequestVoteReply(1, False, True))
    ]
    assert deliver(raft, "n3", RequestVote(2, 1, 1, True), 300 * MS) == [
        ("n3", RequestVoteReply(2, True, True))
    ]


def test_election_starts_with_pre_vote_without_raising_term() -> None:
    raft = make_node(1)
    raft.on_timer(ELECTION_TIMER, 1_000 * MS)
    assert raft.term == 1
    assert sent_messages(raft) == [(n, RequestVote(2, 1, 1, True)) for n in ("n2", "n3")]


def test_votes_of_another_term_do_not_count() -> None:
    raft = make_node(1)
    raft.on_timer(ELECTION_TIMER, 1_000 * MS)
    raft.receive("n2", RequestVoteReply(2, True, True), 1_000 * MS)
    raft.receive("n2", RequestVoteReply(1, True, False), 1_000 * MS)
    assert (raft.role, raft.term) == ("candidate", 2)


def test_election_timeout_is_random_within_bounds() -> None:
    delays = set()
    for seed in range(20):
        raft: RaftNode[DummyCommand] = RaftNode("n1", MEMBERS, Random(seed))
        raft.start((IdentityRecord(1, FOUNDER),), 0)
        (delay,) = [e.delay for e in raft.take_effects() if isinstance(e, SetTimer)]
        assert 300 * MS <= delay < 600 * MS
        delays.add(delay)
    assert len(delays) > 10


def test_follower_with_live_leader_starts_no_election() -> None:
    raft = make_node(1)
    raft.receive("n2", AppendEntries(1, 1, 1, (), 0, 1), 290 * MS)
    raft.take_effects()
    raft.on_timer(ELECTION_TIMER, 590 * MS)
    (effect,) = raft.take_effects()
    assert isinstance(effect, SetTimer) and raft.role == "follower"


def test_leader_reports_its_role_and_starts_term_with_no_op() -> None:
    raft = make_node(1)
    effects = win_election(raft)
    assert ReportState("role", {"role": "leader", "epoch": 2, "reason": ANY}) in effects
    assert raft.log.entry_at(2) == RaftEntry(2, "", 0, None, 1_000)
    assert persisted_records(effects) == [
        HardState(2, "n1"),
        LogSuffix(2, (RaftEntry(2, "", 0, None, 1_000),)),
    ]


# Log replication


def test_follower_rejects_append_from_older_term() -> None:
    raft = make_node(1, 2, term=3)
    assert deliver(raft, "n2", AppendEntries(2, 2, 2, (make_entry(2),), 3, 1)) == [
        ("n2", AppendRejected(3, 2, 0, 0))
    ]
    assert log_terms(raft) == [1, 2] and raft.commit_index == 0


def test_follower_persists_entries_before_replying() -> None:
    raft = make_node(1)
    raft.receive("n2", AppendEntries(1, 1, 1, (make_entry(1, 2),), 1, 4), 0)
    effects = [e for e in raft.take_effects() if not isinstance(e, ReportState)]
    assert effects == [
        Persist(LogSuffix(2, (make_entry(1, 2),))),
        Send("n2", AppendAccepted(1, 2, 4)),
    ]


def test_follower_rejects_entries_after_a_gap() -> None:
    assert deliver(make_node(1), "n2", AppendEntries(1, 3, 1, (make_entry(1),), 0, 1)) == [
        ("n2", AppendRejected(1, 3, 2, 1))
    ]


def test_follower_rejects_term_mismatch_with_first_index_of_that_term() -> None:
    raft = make_node(1, 2, 2, 2)
    assert deliver(raft, "n2", AppendEntries(5, 4, 4, (make_entry(5),), 0, 1)) == [
        ("n2", AppendRejected(5, 4, 2, 1))
    ]
    assert log_terms(raft) == [1, 2, 2, 2]


def test_follower_durably_replaces_conflicting_entries() -> None:
    stored: list[WalRecord] = [
        HardState(2, None),
        LogSuffix(1, (make_entry(1), make_entry(2), make_entry(2))),
    ]
    raft = start_node(stored)
    raft.receive("n2", AppendEntries(4, 1, 1, (make_entry(4),), 0, 1), 0)
    assert log_terms(raft) == [1, 4]
    assert log_terms(start_node([*stored, *persisted_records(raft.take_effects())])) == [1, 4]


def test_late_append_does_not_truncate_log() -> None:
    raft = make_node(1)
    raft.receive("n2", AppendEntries(1, 1, 1, (make_entry(1, 2), make_entry(1, 3)), 0, 1), 0)
    raft.take_effects()
    raft.receive("n2", AppendEntries(1, 1, 1, (make_entry(1, 2),), 0, 1), 0)
    assert raft.take_effects() == [Send("n2", AppendAccepted(1, 2, 1))]
    assert log_terms(raft) == [1, 1, 1]


def test_follower_commits_only_entries_matched_with_leader() -> None:
    raft = make_node(1, 2, 2, term=3)
    raft.receive("n2", AppendEntries(3, 1, 1, (), 3, 1), 0)
    assert raft.commit_index == 1
    raft.receive("n2", CommitNotice(3, 3), 0)
    assert raft.commit_index == 1
    raft.receive("n2", AppendEntries(3, 1, 1, (make_entry(3), make_entry(3)), 1, 1), 0)
    assert raft.commit_index == 3 and log_terms(raft) == [1, 3, 3]


def test_match_with_earlier_leader_does_not_apply_to_new_leader() -> None:
    raft = make_node(1)
    raft.receive("n2", AppendEntries(1, 1, 1, (make_entry(1), make_entry(1)), 1, 1), 0)
    # The new leader's log is longer, and may differ at earlier indexes.
    raft.receive("n3", AppendEntries(2, 4, 2, (), 1, 1), 0)
    raft.receive("n3", CommitNotice(2, 3), 0)
    assert raft.commit_index == 1


def test_follower_acknowledges_only_matched_entries() -> None:
    raft = make_node(1, 2, 2, term=3)
    assert deliver(raft, "n2", AppendEntries(3, 1, 1, (), 0, 1)) == [
        ("n2", AppendAccepted(3, 1, 1))
    ]


def test_leader_repairs_follower_log_from_point_of_divergence() -> None:
    raft = make_node(1, 1, 1)
    win_election(raft)
    ((to, append),) = deliver(raft, "n3", AppendRejected(2, 3, 2, 1), 1_000 * MS)
    assert (to, append.prev_log_index, append.prev_log_term, len(append.entries)) == ("n3", 1, 1, 3)


def test_late_rejection_does_not_rewind_follower_progress() -> None:
    raft = make_node(1, 1, 1)
    win_election(raft)
    deliver(raft, "n3", AppendAccepted(2, 4, 1), 1_000 * MS)
    assert deliver(raft, "n3", AppendRejected(2, 3, 1, 1), 1_000 * MS) == []


def test_duplicate_rejection_triggers_no_further_append() -> None:
    """Replying to each duplicate amplifies traffic: one run sent 20 million messages in 18 s."""
    raft = make_node(1, 1, 1)
    win_election(raft)
    rejection = AppendRejected(2, 3, 3, 1)
    assert len(deliver(raft, "n3", rejection, 1_000 * MS)) == 1
    assert deliver(raft, "n3", rejection, 1_000 * MS) == []
    assert len(deliver(raft, "n3", AppendRejected(2, 2, 2, 1), 1_000 * MS)) == 1


def test_leader_detects_lost_append_and_resends() -> None:
    raft = make_node(1)
    win_election(raft)
    for n in range(1, 6):
        raft.propose("c1", n, DummyCommand(n), 0)
    raft.take_effects()
    raft.on_timer(HEARTBEAT_TIMER, 1_060 * MS)
    heartbeat = next(m for to, m in sent_messages(raft) if to == "n3")
    ((_, append),) = deliver(
        raft, "n3", AppendRejected(2, heartbeat.prev_log_index, 2, 1), 1_061 * MS
    )
    assert append.prev_log_index == 1 and len(append.entries) == 6


# Commitment


def test_leader_commits_entries_replicated_on_a_majority() -> None:
    raft = make_node(1)
    win_election(raft)
    messages = deliver(raft, "n2", AppendAccepted(2, 2, 0), 1_000 * MS)
    assert raft.commit_index == 2
    assert ("n2", CommitNotice(2, 2)) in messages and ("n3", CommitNotice(2, 2)) in messages


def test_leader_does_not_commit_entry_on_two_of_five_nodes() -> None:
    raft = make_node(1, members=("n1", "n2", "n3", "n4", "n5"))
    raft.on_timer(ELECTION_TIMER, 1_000 * MS)
    for is_pre_vote in (True, False):
        for peer in ("n2", "n3"):
            raft.receive(peer, RequestVoteReply(2, True, is_pre_vote), 1_000 * MS)
    assert raft.is_active_leader
    raft.receive("n2", AppendAccepted(2, 2, 0), 1_000 * MS)
    assert raft.commit_index == 0
    raft.receive("n4", AppendAccepted(2, 2, 0), 1_000 * MS)
    assert raft.commit_index == 2


def test_leader_does_not_commit_entries_of_an_older_term_by_counting() -> None:
    """Figure 8 of the Raft paper: entry 2 is on a majority, but may still be overwritten."""
    raft = make_node(1, 2, term=3)
    win_election(raft)
    raft.receive("n2", AppendAccepted(4, 2, 0), 1_000 * MS)
    assert raft.commit_index == 0
    raft.receive("n2", AppendAccepted(4, 3, 0), 1_000 * MS)
    assert raft.commit_index == 3


def test_acks_from_older_term_do_not_count() -> None:
    raft = make_node(1)
    win_election(raft)
    raft.receive("n2", AppendAccepted(1, 2, 9), 1_000 * MS)
    assert raft.commit_index == 0


def test_single_node_leader_commits_immediately_after_persisting() -> None:
    raft = start_node((), members=("n1",))
    raft.on_timer(ELECTION_TIMER, 1_000 * MS)
    assert raft.is_active_leader and raft.commit_index == 1
    assert persisted_records(raft.take_effects()) == [
        HardState(1, "n1"),
        LogSuffix(1, (RaftEntry(1, "", 0, None, 1_000),)),
    ]


# Leadership


def test_leader_without_quorum_contact_steps_down() -> None:
    raft = make_node(1)
    win_election(raft)
    raft.on_timer(HEARTBEAT_TIMER, 1_500 * MS)
    assert raft.is_active_leader
    raft.on_timer(HEARTBEAT_TIMER, 1_700 * MS)
    assert not raft.is_active_leader and raft.leader is None and raft.term == 2
    assert ReportState("role", {"role": "follower", "epoch": 2}) in raft.take_effects()


def test_leader_in_contact_with_one_of_two_followers_stays_leader() -> None:
    raft = make_node(1)
    win_election(raft)
    deliver(raft, "n3", AppendAccepted(2, 1, 0), 1_600 * MS)
    raft.on_timer(HEARTBEAT_TIMER, 1_700 * MS)
    assert raft.is_active_leader


def test_leader_follows_a_higher_term() -> None:
    raft = make_node(1)
    win_election(raft)
    raft.receive("n3", AppendEntries(5, 1, 1, (), 0, 1), 1_000 * MS)
    assert (raft.term, raft.role, raft.leader) == (5, "follower", "n3")


# Read index


def leader_ready_for_reads() -> RaftNode[DummyCommand]:
    """Return a leader that has committed an entry in its own term."""
    raft = make_node(1)
    win_election(raft)
    raft.receive("n2", AppendAccepted(2, 2, 0), 1_000 * MS)
    raft.take_effects()
    return raft


def test_read_waits_for_heartbeat_round_started_after_it() -> None:
    raft = leader_ready_for_reads()
    raft.on_timer(HEARTBEAT_TIMER, 1_060 * MS)
    raft.read_index(7, 0)
    rounds = [m.round for to, m in sent_messages(raft) if to == "n2"]
    assert rounds == [1, 2]
    deliver(raft, "n2", AppendAccepted(2, 2, 1), 1_061 * MS)
    assert raft.confirmed_reads == []
    deliver(raft, "n2", AppendAccepted(2, 2, 2), 1_061 * MS)
    assert raft.confirmed_reads == [(7, make_position(2, 2))]


def test_reads_arriving_during_a_round_share_the_next_round() -> None:
    raft = leader_ready_for_reads()
    raft.read_index(7, 0)
    raft.take_effects()
    raft.read_index(8, 0)
    raft.read_index(9, 0)
    assert raft.take_effects() == []
    deliver(raft, "n2", AppendAccepted(2, 2, 1), 1_000 * MS)
    assert [token for token, _ in raft.confirmed_reads] == [7]
    deliver(raft, "n3", AppendAccepted(2, 2, 2), 1_000 * MS)
    assert [token for token, _ in raft.confirmed_reads] == [7, 8, 9]


def test_read_waits_for_the_leaders_first_commit_in_its_own_term() -> None:
    raft = make_node(1)
    win_election(raft)
    raft.read_index(7, 0)
    raft.on_timer(HEARTBEAT_TIMER, 1_060 * MS)
    deliver(raft, "n2", AppendAccepted(2, 1, 1), 1_061 * MS)
    assert raft.confirmed_reads == []
    deliver(raft, "n2", AppendAccepted(2, 2, 1), 1_062 * MS)
    deliver(raft, "n2", AppendAccepted(2, 2, 2), 1_063 * MS)
    assert raft.confirmed_reads == [(7, make_position(2, 2))]


def test_deposed_leaders_read_index_fails() -> None:
    raft = leader_ready_for_reads()
    raft.read_index(7, 0)
    deliver(raft, "n2", AppendRejected(3, 2, 0, 0), 1_000 * MS)
    deliver(raft, "n3", AppendAccepted(2, 2, 1), 1_000 * MS)
    assert raft.confirmed_reads == [] and not raft.is_active_leader


def test_leader_partitioned_from_majority_confirms_no_read() -> None:
    raft = leader_ready_for_reads()
    raft.read_index(7, 0)
    for now in range(1_060, 3_000, 60):
        raft.on_timer(HEARTBEAT_TIMER, now * MS)
    assert raft.confirmed_reads == [] and not raft.is_active_leader


def test_follower_requests_read_index_from_leader() -> None:
    raft = make_node(1)
    raft.read_index(7, 0)
    assert sent_messages(raft) == []
    deliver(raft, "n2", AppendEntries(1, 1, 1, (), 1, 1))
    raft.read_index(7, 0)
    assert sent_messages(raft) == [("n2", ReadIndex(7))]
    raft.receive("n2", ReadIndexReply(7, make_position(1, 1)), 0)
    assert raft.confirmed_reads == [(7, make_position(1, 1))]


def test_leader_sends_read_index_only_after_heartbeat_round() -> None:
    raft = leader_ready_for_reads()
    assert [type(m) for _, m in deliver(raft, "n3", ReadIndex(4), 1_000 * MS)] == [
        AppendEntries,
        AppendEntries,
    ]
    assert deliver(raft, "n2", AppendAccepted(2, 2, 1), 1_000 * MS) == [
        ("n3", ReadIndexReply(4, make_position(2, 2)))
    ]


def test_large_entries_are_sent_in_messages_of_bounded_size() -> None:
    raft = make_node(*[1] * 7)
    raft.estimate_size = lambda command: 25_000
    win_election(raft)
    response = AppendRejected(2, 7, 1, 1)
    sizes = []
    now = 1_001 * MS
    for _ in range(4):
        (message,) = [
            m for to, m in deliver(raft, "n2", response, now) if isinstance(m, AppendEntries)
        ]
        sizes.append(len(message.entries))
        response = AppendAccepted(2, message.prev_log_index + len(message.entries), 1)
    assert sizes == [2, 2, 2, 2]


def test_oversized_entry_is_sent_alone() -> None:
    raft = make_node(1, 1)
    raft.estimate_size = lambda command: 5_000_000
    win_election(raft)
    ((_, append),) = [
        x
        for x in deliver(raft, "n2", AppendRejected(2, 2, 1, 1), 1_001 * MS)
        if isinstance(x[1], AppendEntries)
    ]
    assert [e.term for e in append.entries] == [1]


def test_replies_to_heartbeats_do_not_widen_the_append_window() -> None:
    raft = make_node()
    win_election(raft)
    window = raft.limits.append_window
    for seq in range(window + 10):
        raft.propose("c1", seq, DummyCommand(seq), 0)
    raft.take_effects()

    def count_batches_sent_after(match_index: int) -> int:
        sent = deliver(raft, "n2", AppendAccepted(raft.term, match_index, 0))
        return sum(isinstance(message, AppendEntries) for _, message in sent)

    assert count_batches_sent_after(0) == 0
    assert count_batches_sent_after(1) == 1
    raft.propose("c1", 100, DummyCommand(100), 0)
    assert count_batches_sent_after(1) == 0
