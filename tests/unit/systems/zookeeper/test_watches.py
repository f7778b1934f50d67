"""Tests for watches: which changes trigger them, and events missed while disconnected."""

from __future__ import annotations

import pytest

from weaklink.systems.zookeeper.data_tree import Znode
from weaklink.systems.zookeeper.message import CHILD_WATCH, DATA_WATCH, EXIST_WATCH, WatchKey
from weaklink.systems.zookeeper.server import WatchManager, distinct_watches, find_missed_event

WATCH_KINDS = (DATA_WATCH, EXIST_WATCH, CHILD_WATCH)
# Created at zxid 3, with the last data change at 7 and the last child change at 5.
ZNODE_A: Znode = Znode(None, 3, 7, 5, 0, 0, None, 0, 0, 0)


def make_watches(*registrations: tuple[str, WatchKey]) -> WatchManager:
    watches = WatchManager()
    for session, watch in registrations:
        watches.add(session, watch)
    return watches


@pytest.mark.parametrize(
    ("kind", "expected_kinds"),
    [
        ("created", {EXIST_WATCH}),
        ("changed", {DATA_WATCH}),
        ("deleted", {DATA_WATCH, CHILD_WATCH}),
        ("child", {CHILD_WATCH}),
    ],
)
def test_change_fires_the_watches_of_its_kind_and_path_and_no_others(
    kind: str, expected_kinds: set[str]
) -> None:
    watches = make_watches(
        *((name, (name, "/a")) for name in WATCH_KINDS), *(("b", (n, "/b")) for n in WATCH_KINDS)
    )
    assert {session for session, _ in watches.pop_triggered([(kind, "/a")])} == expected_kinds
    assert {name for name in WATCH_KINDS if watches.list_watches(name)} == set(
        WATCH_KINDS
    ) - expected_kinds
    assert len(watches.list_watches("b")) == 3


def test_watch_fires_once() -> None:
    watches = make_watches(("s", (DATA_WATCH, "/a")))
    assert list(watches.pop_triggered([("changed", "/a")] * 2)) == [("s", ("changed", "/a"))]
    assert (
        list(watches.pop_triggered([("changed", "/a")])) == [] and watches.list_watches("s") == ()
    )


def test_session_with_data_and_child_watch_gets_one_deletion_event() -> None:
    watches = make_watches(
        ("s", (DATA_WATCH, "/a")), ("s", (CHILD_WATCH, "/a")), ("t", (CHILD_WATCH, "/a"))
    )
    assert list(watches.pop_triggered([("deleted", "/a")])) == [
        ("s", ("deleted", "/a")),
        ("t", ("deleted", "/a")),
    ]


def test_watch_set_twice_fires_once() -> None:
    watches = make_watches(("s", (DATA_WATCH, "/a")), ("s", (DATA_WATCH, "/a")))
    assert len(list(watches.pop_triggered([("changed", "/a")]))) == 1


def test_sessions_are_notified_in_registration_order() -> None:
    watches = make_watches(*((f"s{i}", (EXIST_WATCH, "/a")) for i in (3, 1, 2)))
    assert [session for session, _ in watches.pop_triggered([("created", "/a")])] == [
        "s3",
        "s1",
        "s2",
    ]


def test_removing_a_session_removes_only_its_watches() -> None:
    watches = make_watches(("s", (DATA_WATCH, "/a")), ("t", (DATA_WATCH, "/a")))
    watches.remove_session("s")
    watches.remove_session("nobody")
    assert [session for session, _ in watches.pop_triggered([("changed", "/a")])] == ["t"]


def test_deletion_missed_by_data_and_child_watch_is_reported_once() -> None:
    both = ((CHILD_WATCH, "/a"), (DATA_WATCH, "/a"))
    assert distinct_watches(both, {}) == [(DATA_WATCH, "/a")]
    assert distinct_watches(both, {"/a": ZNODE_A}) == list(both)
    assert distinct_watches(((CHILD_WATCH, "/a"), (DATA_WATCH, "/b")), {}) == [
        (CHILD_WATCH, "/a"),
        (DATA_WATCH, "/b"),
    ]


@pytest.mark.parametrize(
    ("kind", "znode", "last_seen_zxid", "expected_event"),
    [
        (EXIST_WATCH, None, 9, None),
        (EXIST_WATCH, ZNODE_A, 2, "created"),
        (DATA_WATCH, None, 9, "deleted"),
        (DATA_WATCH, ZNODE_A, 7, None),
        (DATA_WATCH, ZNODE_A, 6, "changed"),
        (CHILD_WATCH, None, 9, "deleted"),
        (CHILD_WATCH, ZNODE_A, 5, None),
        (CHILD_WATCH, ZNODE_A, 4, "child"),
    ],
)
def test_missed_event_is_derived_from_current_znode_state(
    kind: str, znode: Znode | None, last_seen_zxid: int, expected_event: str | None
) -> None:
    assert find_missed_event((kind, "/a"), znode, last_seen_zxid) == expected_event
