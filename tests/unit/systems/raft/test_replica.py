"""Tests for a Raft replica: client requests, forwarding and deduplication."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS
from weaklink.harness.interfaces.state_machine import Persist, Send, WalRecord
from weaklink.systems.raft.identity import FOUNDER
from weaklink.systems.raft.kv_message import KvRead, KvReply, KvWrite
from weaklink.systems.raft.kv_state_machine import (
    MAX_CACHED_RESULTS,
    AppliedRequest,
    DeduplicationTable,
    KvGet,
    KvResult,
    KvStateMachine,
    Put,
    Swap,
)
from weaklink.systems.raft.kv_store import KvReplica
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    HardState,
    IdentityRecord,
    LogSuffix,
    RaftEntry,
    ReadIndex,
    ReadIndexReply,
    RequestVoteReply,
    make_position,
)
from weaklink.systems.raft.timing import ELECTION_TIMER

MEMBERS = ("n1", "n2", "n3")
NOW = 1_000 * MS
BIRTH_RECORD = IdentityRecord(1, FOUNDER)


def make_replica(*stored: WalRecord, members: Sequence[str] = MEMBERS) -> KvReplica:
    replica = KvReplica("n1", members, KvStateMachine(), Random(1))
    replica.start((BIRTH_RECORD, *stored), 0)
    return replica


def make_single_node_leader() -> KvReplica:
    replica = make_replica(members=("n1",))
    replica.on_timer(ELECTION_TIMER, NOW)
    return replica


def make_leader() -> KvReplica:
    """Return n1 as the leader of three nodes, with its no-op committed."""
    replica = make_replica()
    replica.on_timer(ELECTION_TIMER, NOW)
    replica.receive("n2", RequestVoteReply(1, True, True), NOW)
    replica.receive("n2", RequestVoteReply(1, True, False), NOW)
    replica.receive("n2", AppendAccepted(1, 1, 0), NOW)
    assert replica.raft.is_active_leader and replica.last_applied == 1
    return replica


def make_follower() -> KvReplica:
    """Return n1 as a follower of n2, with the first entry applied."""
    replica = make_replica()
    replica.receive("n2", AppendEntries(1, 0, 0, (RaftEntry(1, "", 0, None),), 1, 1), NOW)
    assert replica.last_applied == 1
    return replica


def sent_messages(effects: Iterable[Any]) -> list[Any]:
    return [(e.to, e.message) for e in effects if isinstance(e, Send)]


def client_replies(effects: Iterable[Any]) -> list[Any]:
    return [(to, m) for to, m in sent_messages(effects) if isinstance(m, KvReply)]


def make_write(seq: int, value: int) -> KvWrite[Any]:
    return KvWrite("c1", seq, Put("x", value))


def test_duplicate_request_is_applied_once_and_gets_the_same_reply() -> None:
    replica = make_single_node_leader()
    swap = KvWrite("c1", 1, Swap("x", None, 5))
    first = client_replies(replica.receive("c1", swap, NOW))
    replica.receive("c2", KvWrite("c2", 1, Put("x", None)), NOW)
    assert client_replies(replica.receive("c1", swap, NOW)) == first
    assert replica.machine.query(KvGet("x")) == KvResult(None)


def test_request_that_is_in_the_log_twice_is_applied_once() -> None:
    replica = make_follower()
    swap = RaftEntry(1, "c1", 1, Swap("x", None, 5))
    undo = RaftEntry(1, "c2", 1, Swap("x", 5, None))
    replica.receive("n2", AppendEntries(1, 1, 1, (swap, undo, swap), 4, 1), NOW)
    assert replica.last_applied == 4
    assert replica.machine.query(KvGet("x")) == KvResult(None)


def test_leader_appends_retried_request_once() -> None:
    replica = make_leader()
    replica.receive("c1", make_write(1, 5), NOW)
    replica.receive("c1", make_write(1, 5), NOW)
    assert replica.raft.log.last_index == 2


def test_request_older_than_the_window_is_not_applied() -> None:
    replica = make_single_node_leader()
    for seq in range(1, MAX_CACHED_RESULTS + 5):
        replica.receive("c1", make_write(seq, seq), NOW)
    last = replica.raft.log.last_index
    assert client_replies(replica.receive("c1", make_write(1, 1), NOW)) == []
    assert replica.raft.log.last_index == last
    assert replica.machine.query(KvGet("x")) == KvResult(MAX_CACHED_RESULTS + 4)


def test_window_evicts_oldest_requests_and_marks_them_old() -> None:
    window = DeduplicationTable()
    for seq in range(MAX_CACHED_RESULTS + 2):
        window.add("c", seq, AppliedRequest(seq, None))
    assert window.find("c", 1) is None and window.is_evicted("c", 1)
    assert window.find("c", 2) == AppliedRequest(2, None) and not window.is_evicted("c", 2)
    assert not window.is_evicted("c", MAX_CACHED_RESULTS + 2)


def test_write_is_acknowledged_only_after_commit() -> None:
    replica = make_leader()
    assert client_replies(replica.receive("c1", make_write(1, 5), NOW)) == []
    assert client_replies(replica.receive("n2", AppendAccepted(1, 2, 0), NOW)) == [
        ("c1", KvReply(1, make_position(1, 2), KvResult(None)))
    ]


def test_follower_forwards_write_and_replies_after_applying_it() -> None:
    replica = make_follower()
    assert sent_messages(replica.receive("c1", make_write(1, 5), NOW)) == [("n2", make_write(1, 5))]
    entry = RaftEntry(1, "c1", 1, Put("x", 5))
    assert client_replies(replica.receive("n2", AppendEntries(1, 1, 1, (entry,), 1, 1), NOW)) == []
    effects = replica.receive("n2", AppendEntries(1, 2, 1, (), 2, 1), NOW)
    assert client_replies(effects) == [("c1", KvReply(1, make_position(1, 2), KvResult(None)))]


def test_follower_forwards_pending_requests_to_new_leader() -> None:
    replica = make_follower()
    replica.receive("c1", make_write(1, 5), NOW)
    replica.receive("c2", KvRead("c2", 4, KvGet("x")), NOW)
    messages = [
        m
        for to, m in sent_messages(
            replica.receive("n3", AppendEntries(2, 1, 1, (), 1, 1), NOW + MS)
        )
    ]
    assert make_write(1, 5) in messages
    assert [type(m) for m in messages if isinstance(m, ReadIndex)] == [ReadIndex]


def test_follower_does_not_forward_a_forwarded_write() -> None:
    assert sent_messages(make_follower().receive("n3", make_write(1, 5), NOW)) == []


def test_read_at_a_follower_waits_for_the_index_and_for_the_entry() -> None:
    replica = make_follower()
    ((_, request),) = sent_messages(replica.receive("c1", KvRead("c1", 1, KvGet("x")), NOW))
    assert (
        sent_messages(
            replica.receive("n2", ReadIndexReply(request.token, make_position(1, 2)), NOW)
        )
        == []
    )
    entry = RaftEntry(1, "c2", 1, Put("x", 5))
    effects = replica.receive("n2", AppendEntries(1, 1, 1, (entry,), 2, 1), NOW)
    assert client_replies(effects) == [("c1", KvReply(1, make_position(1, 2), KvResult(5)))]


def test_read_index_for_earlier_incarnation_is_ignored() -> None:
    replica = make_follower()
    ((_, request),) = sent_messages(replica.receive("c1", KvRead("c1", 1, KvGet("x")), NOW))
    restarted = KvReplica("n1", MEMBERS, KvStateMachine(), Random(1))
    restarted.start((BIRTH_RECORD,), NOW)
    restarted.receive("n2", AppendEntries(1, 0, 0, (RaftEntry(1, "", 0, None),), 1, 1), NOW)
    restarted.receive("c1", KvRead("c1", 1, KvGet("x")), NOW)
    assert (
        sent_messages(
            restarted.receive("n2", ReadIndexReply(request.token, make_position(1, 1)), NOW)
        )
        == []
    )


def test_state_is_the_same_after_a_restart() -> None:
    replica = make_single_node_leader()
    stored = [HardState(1, "n1"), LogSuffix(1, (RaftEntry(1, "", 0, None, 1_000),))]
    for seq in range(1, 4):
        effects = replica.receive("c1", make_write(seq, seq), NOW)
        stored += [e.record for e in effects if isinstance(e, Persist)]
    restarted = make_replica(*stored, members=("n1",))
    assert restarted.last_applied == 0
    restarted.on_timer(ELECTION_TIMER, NOW)
    assert restarted.dump().digest == replica.dump().digest
    assert restarted.dump().log[:4] == replica.dump().log


def test_dump_holds_committed_entries_only() -> None:
    replica = make_leader()
    replica.receive("c1", make_write(1, 5), NOW)
    assert replica.raft.log.last_index == 2
    (line,) = replica.dump().log
    assert line == {
        "index": 1, "term": 1, "position": make_position(1, 1), "type": "noop", "time": 1_000,
        "session": None, "seq": 0, "value": None, "error": None,
    }  # fmt: skip


def test_digest_depends_on_state_not_on_history() -> None:
    first = KvStateMachine()
    second = KvStateMachine()
    for machine, values in ((first, (1, 2, 3)), (second, (3,))):
        for seq, value in enumerate(values, 1):
            machine.apply(RaftEntry(1, "c1", seq, Put("x", value)), 0)
        machine.apply(RaftEntry(1, "c2", 1, Put("y", 0)), 0)
    assert first.digest == second.digest
    second.apply(RaftEntry(1, "c2", 2, Put("y", 1)), 0)
    assert first.digest != second.digest
