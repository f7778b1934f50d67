"""Tests for the ZooKeeper state machine: sessions, write order, snapshots and random requests."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec import json

from tests.support.seeds import Seeds
from weaklink.systems.raft.message import RaftEntry
from weaklink.systems.zookeeper.data_tree import ZNODE_OVERHEAD_BYTES, DataTree, split_path
from weaklink.systems.zookeeper.limits import DEFAULT_LIMITS
from weaklink.systems.zookeeper.message import (
    AttachSession,
    CheckVersion,
    Close,
    Create,
    Delete,
    ExpireSession,
    Multi,
    OpenSession,
    SessionTxn,
    SetData,
    ZkFailure,
    ZkSuccess,
    format_session_id,
)
from weaklink.systems.zookeeper.state_machine import AppliedWrite, ZooKeeperStateMachine

EXPIRED = ZkFailure("SessionExpired")
MOVED = ZkFailure("SessionMoved")
OUT_OF_ORDER = ZkFailure("OutOfOrder")


class StateMachineFixture:
    """A state machine that applies entries at zxids 1, 2, ... Session 0x1 is already open."""

    def __init__(self, machine: ZooKeeperStateMachine | None = None) -> None:
        self.machine = machine or ZooKeeperStateMachine()
        self.zxid = 0
        self.apply("c0", 1, OpenSession(6000, "n1"))

    def apply(self, client: str, seq: int, command: Any) -> AppliedWrite:
        self.zxid += 1
        entry = RaftEntry(1, client, seq, command, 10 * self.zxid)
        self.last_applied = entry, self.zxid, self.machine.apply(entry, self.zxid)
        return self.last_applied[2]

    def txn(self, seq: int, op: Any, *, prev: int | None = None, attach: int = 1) -> Any:
        """Apply a write of session 0x1, and return its result."""
        session = self.machine.sessions.get("0x1")
        if prev is None:
            prev = session.last_write_seq if session else 0
        return self.apply("0x1", seq, SessionTxn(attach, prev, op)).result

    @property
    def last_dump_entry(self) -> dict[str, Any]:
        """The last applied entry, as it appears in a dump."""
        return self.machine.describe_entry(*self.last_applied)


def test_session_is_named_after_the_entry_that_opened_it() -> None:
    fixture = StateMachineFixture()
    assert fixture.apply("c1", 1, OpenSession(500, "n2")).result == ZkSuccess("0x2")
    assert fixture.machine.sessions["0x2"].timeout_ms == 500
    assert fixture.last_dump_entry["type"] == "createSession"


def test_znode_time_comes_from_the_log_entry() -> None:
    fixture = StateMachineFixture()
    assert fixture.txn(1, Create("/a")).value[1].ctime == 20


def test_write_logged_twice_is_applied_once_with_the_same_result() -> None:
    fixture = StateMachineFixture()
    first = fixture.apply("0x1", 1, SessionTxn(1, 0, Create("/q-", None, "s")))
    duplicate = fixture.apply("0x1", 1, SessionTxn(1, 0, Create("/q-", None, "s")))
    assert duplicate == first and len(fixture.machine.tree.znodes) == 2
    assert fixture.last_dump_entry["error"] == "duplicate"


def test_write_whose_result_was_evicted_is_not_reapplied() -> None:
    fixture = StateMachineFixture()
    for seq in range(1, DEFAULT_LIMITS.cached_results + 2):
        fixture.txn(seq, Create(f"/{seq}"))
    assert fixture.txn(1, Create("/1")) == OUT_OF_ORDER


def test_all_writes_after_a_missing_write_are_rejected() -> None:
    fixture = StateMachineFixture()
    fixture.txn(1, Create("/a"))
    assert fixture.txn(3, Create("/c"), prev=2) == OUT_OF_ORDER
    assert fixture.txn(4, Create("/d"), prev=3) == OUT_OF_ORDER
    assert fixture.txn(2, Create("/b"), prev=1) == ZkSuccess(
        ["/b", fixture.machine.tree.znodes["/b"].stat(0)]
    )


def test_rejected_write_still_advances_session_sequence() -> None:
    fixture = StateMachineFixture()
    assert fixture.txn(1, SetData("/a", 1)) == ZkFailure("NoNode")
    assert isinstance(fixture.txn(2, Create("/a"), prev=1), ZkSuccess)


def test_server_that_the_session_has_left_is_fenced() -> None:
    fixture = StateMachineFixture()
    fixture.apply("0x1", 0, AttachSession(2, "n2"))
    assert fixture.txn(1, Create("/a"), attach=1) == MOVED
    assert isinstance(fixture.txn(1, Create("/a"), attach=2), ZkSuccess)


def test_late_attach_does_not_move_the_session() -> None:
    fixture = StateMachineFixture()
    fixture.apply("0x1", 0, AttachSession(3, "n3"))
    assert fixture.apply("0x1", 0, AttachSession(2, "n2")).result == MOVED
    # A repeated attach would create the connection again, without its later watches.
    assert fixture.apply("0x1", 0, AttachSession(3, "n3")).result == MOVED
    assert fixture.machine.sessions["0x1"].server == "n3"


@pytest.mark.parametrize(
    ("end", "was_expired"), [(ExpireSession(), True), (SessionTxn(1, 1, Close()), False)]
)
def test_ephemerals_are_deleted_by_entry_that_ends_their_session(
    end: Any, was_expired: bool
) -> None:
    fixture = StateMachineFixture()
    fixture.txn(1, Create("/e", 1, "e"))
    fixture.apply("0x1", 2, end)
    assert fixture.machine.ended_session == "0x1" and fixture.machine.sessions == {}
    assert fixture.machine.changes == [("deleted", "/e"), ("child", "/")]
    assert (fixture.last_dump_entry["type"], fixture.last_dump_entry["expired"]) == (
        "closeSession",
        was_expired,
    )


def test_expired_session_cannot_write_or_move() -> None:
    fixture = StateMachineFixture()
    fixture.apply("0x1", 0, ExpireSession())
    assert fixture.txn(1, Create("/a")) == EXPIRED
    assert fixture.apply("0x1", 0, AttachSession(2, "n2")).result == EXPIRED
    assert fixture.apply("0x1", 0, ExpireSession()).result == EXPIRED
    assert list(fixture.machine.tree.znodes) == ["/"]


def snapshot_round_trip(machine: ZooKeeperStateMachine) -> ZooKeeperStateMachine:
    chunks = list(machine.snapshot())
    restored = ZooKeeperStateMachine()
    restored.restore(chunks)
    return restored


def test_snapshot_holds_tree_sessions_owners_and_results() -> None:
    fixture = StateMachineFixture()
    fixture.txn(1, Create("/a", [1, "x"]))
    fixture.txn(2, Create("/a/e", None, "e"))
    restored = snapshot_round_trip(fixture.machine)
    assert (restored.digest, restored.dump_state()) == (
        fixture.machine.digest,
        fixture.machine.dump_state(),
    )
    assert restored.tree.size_bytes == fixture.machine.tree.size_bytes
    fixture.machine = restored
    # The cached result.
    assert fixture.txn(2, Create("/a/e", None, "e"), prev=1).value[0] == "/a/e"
    fixture.apply("0x1", 0, ExpireSession())
    assert sorted(restored.tree.znodes) == ["/", "/a"]


def test_snapshot_of_many_sessions_is_split_into_chunks() -> None:
    fixture = StateMachineFixture()
    for client in range(2, 2 * DEFAULT_LIMITS.chunk_sessions + 2):
        name = fixture.apply(f"c{client}", 1, OpenSession(6000, "n1")).result.value
        assert fixture.apply(name, 1, SessionTxn(1, 0, Create(f"/{name}", 1, "e"))).result.value
    chunks = list(fixture.machine.snapshot())
    assert len(chunks) > 6
    restored = snapshot_round_trip(fixture.machine)
    assert (restored.digest, restored.dump_state()) == (
        fixture.machine.digest,
        fixture.machine.dump_state(),
    )
    assert list(restored.sessions) == list(fixture.machine.sessions)
    assert restored.tree.ephemerals == fixture.machine.tree.ephemerals


def test_snapshot_is_unaffected_by_concurrent_writes() -> None:
    fixture = StateMachineFixture()
    for seq in range(1, 20):
        fixture.txn(seq, Create(f"/{seq}"))
    digest = fixture.machine.digest
    chunks = fixture.machine.snapshot()
    first = next(chunks)
    fixture.txn(20, Delete("/3"))
    fixture.txn(21, SetData("/4", 1))
    fixture.apply("0x1", 0, ExpireSession())
    restored = ZooKeeperStateMachine()
    restored.restore([first, *chunks])
    assert restored.digest == digest != fixture.machine.digest


# Random requests


PATHS = ("/a", "/b", "/a/x", "/a/y", "/b/x", "/a/x/q", "/", "/a//", "/c")


def random_op(rng: Random) -> Any:
    path = rng.choice(PATHS)
    roll = rng.random()
    if roll < 0.45:
        data = rng.choice([None, "v" * rng.randrange(40), [1, 2]])
        return Create(path, data, rng.choice(["", "", "e", "s", "es"]))
    if roll < 0.65:
        return SetData(path, "w" * rng.randrange(60), rng.choice([-1, -1, 0, 1]))
    if roll < 0.9:
        return Delete(path, rng.choice([-1, -1, -1, 0]))
    return CheckVersion(path, rng.choice([-1, 0]))


def random_write(rng: Random) -> Any:
    if rng.random() < 0.5:
        return random_op(rng)
    return Multi(tuple(random_op(rng) for _ in range(rng.randrange(6))))


def assert_tree_consistent(tree: DataTree) -> None:
    """Assert that size, digest, children and ephemeral owners agree with the znodes."""
    children: dict[str, set[str]] = {}
    owned: dict[str, set[str]] = {}
    size = digest = 0
    for path, znode in tree.znodes.items():
        size += len(path) + znode.data_length + ZNODE_OVERHEAD_BYTES
        digest ^= znode.digest
        if path != "/":
            parent, name = split_path(path)
            children.setdefault(parent, set()).add(name)
            assert tree.znodes[parent].ephemeral_owner is None
        if znode.ephemeral_owner is not None:
            owned.setdefault(znode.ephemeral_owner, set()).add(path)
    assert (tree.size_bytes, tree.digest) == (size, digest) and size <= tree.max_bytes
    assert {p: set(names) for p, names in tree.children.items() if names} == children
    assert {o: set(paths) for o, paths in tree.ephemerals.items() if paths} == owned


def test_tree_stays_consistent_and_rejected_writes_change_nothing(seeds: Seeds) -> None:
    for seed in seeds(30):
        rng = Random(seed)
        tree = DataTree(rng.choice([900, 1_500, 1_000_000]))
        for zxid in range(1, 60):
            before = dict(tree.znodes)
            if rng.random() < 0.05:
                tree.delete_ephemerals(rng.choice("st"), zxid)
            elif isinstance(
                tree.apply_write(random_write(rng), zxid, 10 * zxid, rng.choice("st")), ZkFailure
            ):
                assert (tree.znodes, tree.changes) == (before, [])
            assert_tree_consistent(tree)


class RandomEntryGenerator:
    """A generator of log entries that open, move and end sessions, and write in or out of order."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._last_seq: dict[str, int] = {}  # The last write of each session.

    def next_entry(self, zxid: int) -> RaftEntry[Any]:
        rng = self._rng
        roll = self._rng.random()
        if roll < 0.1 or not self._last_seq:
            self._last_seq[format_session_id(zxid)] = 0
            return RaftEntry(1, f"c{zxid}", 1, OpenSession(100, "n1"), zxid)
        session = rng.choice(list(self._last_seq))
        if roll < 0.13:
            return RaftEntry(1, session, 0, ExpireSession(), zxid)
        if roll < 0.23:
            return RaftEntry(1, session, 0, AttachSession(rng.randrange(5), "n2"), zxid)
        last = self._last_seq[session]
        seq = last + 1 if rng.random() < 0.8 else rng.randrange(1, last + 3)
        prev = last if rng.random() < 0.9 else rng.randrange(last + 2)
        if seq > last and prev == last:
            self._last_seq[session] = seq
        op = Close() if rng.random() < 0.03 else random_write(rng)
        return RaftEntry(1, session, seq, SessionTxn(rng.choice([9, 9, 9, 3]), prev, op), zxid)


@pytest.mark.slow
def test_repeated_snapshot_round_trips_do_not_change_behavior(seeds: Seeds) -> None:
    for seed in seeds(15):
        rng = Random(seed)
        generator = RandomEntryGenerator(rng)
        reference = ZooKeeperStateMachine(rng.choice([2_000, 1_000_000]))
        restored = ZooKeeperStateMachine(reference.tree.max_bytes)
        for zxid in range(1, 150):
            entry = generator.next_entry(zxid)
            results = [json.encode(m.apply(entry, zxid)) for m in (reference, restored)]
            assert results[0] == results[1]
            assert (reference.changes, reference.ended_session) == (
                restored.changes,
                restored.ended_session,
            )
            assert (reference.digest, reference.dump_state()) == (
                restored.digest,
                restored.dump_state(),
            )
            if rng.random() < 0.1:
                chunks = list(restored.snapshot())
                restored = ZooKeeperStateMachine(reference.tree.max_bytes)
                restored.restore(chunks)
                assert_tree_consistent(restored.tree)
