"""The service's state machine: sessions and their writes, snapshots, and random requests."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec import json

from tests.support.seeds import Seeds
from weaklink.systems.raft.message import Entry
from weaklink.systems.zookeeper.message import (
    Attach,
    Check,
    Close,
    Create,
    Delete,
    Expire,
    Found,
    Multi,
    OpenSession,
    Refused,
    SetData,
    Txn,
    session_id,
)
from weaklink.systems.zookeeper.state_machine import KEPT, SLICE_SESSIONS, Answered, Machine
from weaklink.systems.zookeeper.znodes import FRAME, Znodes, split

EXPIRED, MOVED = Refused("SessionExpired"), Refused("SessionMoved")
LOST = Refused("OutOfOrder")


class Log:
    """A machine, and what is put into its log, at zxids 1, 2, ...; session 0x1 is open."""

    def __init__(self, machine: Machine | None = None) -> None:
        self.machine = machine or Machine()
        self.zxid = 0
        self.put("c0", 1, OpenSession(6000, "n1"))

    def put(self, client: str, seq: int, command: Any) -> Answered:
        self.zxid += 1
        entry = Entry(1, client, seq, command, 10 * self.zxid)
        self.last = entry, self.zxid, self.machine.apply(entry, self.zxid)
        return self.last[2]

    def txn(self, seq: int, op: Any, *, prev: int | None = None, attach: int = 1) -> Any:
        """A write of session 0x1; its result."""
        before = self.machine.sessions.get("0x1")
        if prev is None:
            prev = before.last if before else 0
        return self.put("0x1", seq, Txn(attach, prev, op)).result

    @property
    def line(self) -> dict[str, Any]:
        """The last entry as a dump shows it."""
        return self.machine.describe(*self.last)


def test_session_is_named_after_the_entry_that_opened_it() -> None:
    log = Log()
    assert log.put("c1", 1, OpenSession(500, "n2")).result == Found("0x2")
    assert log.machine.sessions["0x2"].timeout_ms == 500
    assert log.line["type"] == "createSession"


def test_time_of_a_znode_is_the_entrys() -> None:
    log = Log()
    assert log.txn(1, Create("/a")).value[1].ctime == 20


def test_write_that_is_in_the_log_twice_is_done_once_and_answered_alike() -> None:
    log = Log()
    first = log.put("0x1", 1, Txn(1, 0, Create("/q-", None, "s")))
    again = log.put("0x1", 1, Txn(1, 0, Create("/q-", None, "s")))
    assert again == first and len(log.machine.znodes.nodes) == 2
    assert log.line["error"] == "duplicate"


def test_write_whose_answer_is_forgotten_is_not_done_again() -> None:
    log = Log()
    for seq in range(1, KEPT + 2):
        log.txn(seq, Create(f"/{seq}"))
    assert log.txn(1, Create("/1")) == LOST


def test_write_behind_one_that_was_lost_is_refused_and_all_later_ones_are() -> None:
    log = Log()
    log.txn(1, Create("/a"))
    assert log.txn(3, Create("/c"), prev=2) == LOST
    assert log.txn(4, Create("/d"), prev=3) == LOST
    assert log.txn(2, Create("/b"), prev=1) == Found(["/b", log.machine.znodes.nodes["/b"].stat(0)])


def test_write_that_the_tree_refuses_counts_as_the_one_before() -> None:
    log = Log()
    assert log.txn(1, SetData("/a", 1)) == Refused("NoNode")
    assert isinstance(log.txn(2, Create("/a"), prev=1), Found)


def test_server_that_the_session_has_left_is_fenced() -> None:
    log = Log()
    log.put("0x1", 0, Attach(2, "n2"))
    assert log.txn(1, Create("/a"), attach=1) == MOVED
    assert isinstance(log.txn(1, Create("/a"), attach=2), Found)


def test_earlier_try_to_connect_that_comes_late_moves_nothing() -> None:
    log = Log()
    log.put("0x1", 0, Attach(3, "n3"))
    assert log.put("0x1", 0, Attach(2, "n2")).result == MOVED
    assert log.put("0x1", 0, Attach(3, "n3")).result == Found("0x1")  # the same, twice
    assert log.machine.sessions["0x1"].server == "n3"


@pytest.mark.parametrize(("end", "was_expired"), [(Expire(), True), (Txn(1, 1, Close()), False)])
def test_ephemerals_go_in_the_entry_that_ends_their_session(end: Any, was_expired: bool) -> None:
    log = Log()
    log.txn(1, Create("/e", 1, "e"))
    log.put("0x1", 2, end)
    assert log.machine.ended == "0x1" and log.machine.sessions == {}
    assert log.machine.changes == [("deleted", "/e"), ("child", "/")]
    assert (log.line["type"], log.line["expired"]) == ("closeSession", was_expired)


def test_session_that_is_over_writes_and_moves_no_more() -> None:
    log = Log()
    log.put("0x1", 0, Expire())
    assert log.txn(1, Create("/a")) == EXPIRED
    assert log.put("0x1", 0, Attach(2, "n2")).result == EXPIRED
    assert log.put("0x1", 0, Expire()).result == EXPIRED
    assert list(log.machine.znodes.nodes) == ["/"]


def saved_and_loaded(machine: Machine) -> Machine:
    parts = list(machine.save())
    other = Machine()
    other.load(parts)
    return other


def test_snapshot_holds_tree_sessions_owners_and_answers() -> None:
    log = Log()
    log.txn(1, Create("/a", [1, "x"]))
    log.txn(2, Create("/a/e", None, "e"))
    other = saved_and_loaded(log.machine)
    assert (other.digest, other.state()) == (log.machine.digest, log.machine.state())
    assert other.znodes.size == log.machine.znodes.size
    log.machine = other
    assert log.txn(2, Create("/a/e", None, "e"), prev=1).value[0] == "/a/e"  # as before
    log.put("0x1", 0, Expire())
    assert sorted(other.znodes.nodes) == ["/", "/a"]


def test_snapshot_of_many_sessions_is_cut_into_parts() -> None:
    log = Log()
    for client in range(2, 2 * SLICE_SESSIONS + 2):
        name = log.put(f"c{client}", 1, OpenSession(6000, "n1")).result.value
        assert log.put(name, 1, Txn(1, 0, Create(f"/{name}", 1, "e"))).result.value
    parts = list(log.machine.save())
    assert len(parts) > 6
    other = saved_and_loaded(log.machine)
    assert (other.digest, other.state()) == (log.machine.digest, log.machine.state())
    assert list(other.sessions) == list(log.machine.sessions)
    assert other.znodes.ephemerals == log.machine.znodes.ephemerals


def test_snapshot_is_of_when_it_was_begun_whatever_is_done_meanwhile() -> None:
    log = Log()
    for seq in range(1, 20):
        log.txn(seq, Create(f"/{seq}"))
    digest, parts = log.machine.digest, log.machine.save()
    first = next(parts)
    log.txn(20, Delete("/3"))
    log.txn(21, SetData("/4", 1))
    log.put("0x1", 0, Expire())
    other = Machine()
    other.load([first, *parts])
    assert other.digest == digest != log.machine.digest


# --- random requests


PATHS = ("/a", "/b", "/a/x", "/a/y", "/b/x", "/a/x/q", "/", "/a//", "/c")


def one(rng: Random) -> Any:
    path, dice = rng.choice(PATHS), rng.random()
    if dice < 0.45:
        data = rng.choice([None, "v" * rng.randrange(40), [1, 2]])
        return Create(path, data, rng.choice(["", "", "e", "s", "es"]))
    if dice < 0.65:
        return SetData(path, "w" * rng.randrange(60), rng.choice([-1, -1, 0, 1]))
    if dice < 0.9:
        return Delete(path, rng.choice([-1, -1, -1, 0]))
    return Check(path, rng.choice([-1, 0]))


def write(rng: Random) -> Any:
    if rng.random() < 0.5:
        return one(rng)
    return Multi(tuple(one(rng) for _ in range(rng.randrange(6))))


def check_sums(tree: Znodes) -> None:
    """Size, digest, children and owners are what the znodes say."""
    children: dict[str, set[str]] = {}
    owned: dict[str, set[str]] = {}
    size = digest = 0
    for path, znode in tree.nodes.items():
        size += len(path) + znode.length + FRAME
        digest ^= znode.mark
        if path != "/":
            parent, name = split(path)
            children.setdefault(parent, set()).add(name)
            assert tree.nodes[parent].owner is None
        if znode.owner is not None:
            owned.setdefault(znode.owner, set()).add(path)
    assert (tree.size, tree.digest) == (size, digest) and size <= tree.limit
    assert {p: set(names) for p, names in tree.children.items() if names} == children
    assert {o: set(paths) for o, paths in tree.ephemerals.items() if paths} == owned


def test_tree_adds_up_and_what_is_refused_changes_nothing(seeds: Seeds) -> None:
    for seed in seeds(30):
        rng = Random(seed)
        tree = Znodes(rng.choice([900, 1_500, 1_000_000]))
        for zxid in range(1, 60):
            before = dict(tree.nodes)
            if rng.random() < 0.05:
                tree.delete_all(rng.choice("st"), zxid)
            elif isinstance(tree.write(write(rng), zxid, 10 * zxid, rng.choice("st")), Refused):
                assert (tree.nodes, tree.changes) == (before, [])
            check_sums(tree)


class Requests:
    """Entries of a log: sessions that come, go and move, and writes in and out of their order."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._last: dict[str, int] = {}  # by session: its last write

    def entry(self, zxid: int) -> Entry[Any]:
        rng, dice = self._rng, self._rng.random()
        if dice < 0.1 or not self._last:
            self._last[session_id(zxid)] = 0
            return Entry(1, f"c{zxid}", 1, OpenSession(100, "n1"), zxid)
        name = rng.choice(list(self._last))
        if dice < 0.13:
            return Entry(1, name, 0, Expire(), zxid)
        if dice < 0.23:
            return Entry(1, name, 0, Attach(rng.randrange(5), "n2"), zxid)
        last = self._last[name]
        seq = last + 1 if rng.random() < 0.8 else rng.randrange(1, last + 3)
        prev = last if rng.random() < 0.9 else rng.randrange(last + 2)
        if seq > last and prev == last:
            self._last[name] = seq
        what = Close() if rng.random() < 0.03 else write(rng)
        return Entry(1, name, seq, Txn(rng.choice([9, 9, 9, 3]), prev, what), zxid)


def test_machine_that_is_saved_and_loaded_all_the_time_does_the_same(seeds: Seeds) -> None:
    for seed in seeds(15):
        rng = Random(seed)
        requests = Requests(rng)
        plain = Machine(rng.choice([2_000, 1_000_000]))
        other = Machine(plain.znodes.limit)
        for zxid in range(1, 150):
            entry = requests.entry(zxid)
            answers = [json.encode(m.apply(entry, zxid)) for m in (plain, other)]
            assert answers[0] == answers[1]
            assert (plain.changes, plain.ended) == (other.changes, other.ended)
            assert (plain.digest, plain.state()) == (other.digest, other.state())
            if rng.random() < 0.1:
                parts, other = list(other.save()), Machine(plain.znodes.limit)
                other.load(parts)
                check_sums(other.znodes)
