"""Tests that a move or a lost reply excuses only the watch events that it can explain."""

from __future__ import annotations

from typing import Any

from tests.support.builders.histories import history_from_rows
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.zookeeper.checker import ZooKeeperChecker
from weaklink.harness.history.node_state import NodeState

# The log, from index 1.
UPDATES = [
    ("noop", None),
    ("create", ["/x", 1]),
    ("noop", None),
    ("setData", ["/x", 2, -1]),
    ("noop", None),
    ("delete", ["/x", -1]),
]
SESSION = {"session": "a", "node": "n1"}
MOVE = [("watch", "info", "session", "moved", SESSION)]


def read(index: int, *, watch: bool = False) -> list[Any]:
    stat: Any = {} if 2 <= index < 6 else None
    return [
        (0, "invoke", "exists", ["/x", watch]),
        (0, "ok", "exists", stat, {**SESSION, "position": 1 << 32 | index}),
    ]


def lost_read(f: str) -> list[Any]:
    return [(0, "invoke", f, ["/x", True]), (0, "fail", f, None, {"error": "timeout"})]


def event(kind: str, index: int) -> list[Any]:
    return [("watch", "info", "watch", [kind, "/x"], {**SESSION, "position": 1 << 32 | index})]


def find_anomalies(*steps: list[Any]) -> set[str]:
    common = {"term": 1, "session": None, "seq": 0}
    log = [
        {**common, "index": index, "position": 1 << 32 | index, "type": type_, "value": value}
        for index, (type_, value) in enumerate(UPDATES, 1)
    ]
    rows = [(time, *row) for time, step in enumerate(steps) for row in step]
    history = history_from_rows(*rows, dumps={"n1": NodeState(log, None, "d")})
    return set(ZooKeeperChecker().check(history, UnlimitedBudget()).data["names"])


def test_move_excuses_a_later_zxid_only_until_the_next_read() -> None:
    watch = read(2, watch=True)
    assert not find_anomalies(watch, MOVE, event("changed", 5))
    assert find_anomalies(watch, MOVE, read(3), event("changed", 5)) == {"event without a change"}


def test_move_does_not_excuse_an_event_without_any_change() -> None:
    anomalies = find_anomalies(read(2, watch=True), MOVE, event("changed", 3))
    assert anomalies == {"event without a change"}


def test_move_excuses_a_missed_creation_only_until_the_next_read() -> None:
    watch = read(1, watch=True)
    assert not find_anomalies(watch, read(1), MOVE, read(6))
    assert find_anomalies(watch, MOVE, read(1), read(6)) == {"lost watch"}


def test_lost_reply_excuses_one_later_event_of_its_kind() -> None:
    unrequested = {"event without a watch"}
    created = event("created", 2)
    assert not find_anomalies(read(1), lost_read("exists"), created)
    assert find_anomalies(read(1), created, lost_read("exists")) == unrequested
    assert find_anomalies(read(1), lost_read("getChildren"), created) == unrequested
    assert find_anomalies(read(1), lost_read("exists"), created, event("changed", 4)) == unrequested
