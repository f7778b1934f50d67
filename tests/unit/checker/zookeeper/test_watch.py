"""Tests that a move or a lost reply excuses only the watch events that it can explain."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from tests.support.builders.histories import history_from_rows
from tests.support.fakes.zookeeper_ensemble import FakeZkEnsemble
from tests.support.seeds import Seeds
from weaklink import History, check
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


# Without the servers' log, and without zxids in events.


def strip_to_apache(history: History) -> History:
    """Return what a client of Apache ZooKeeper 3.8 can record of a history."""
    return History([replace(op, position=UNSET) if op.f == "watch" else op for op in history])


def check_names(history: History) -> set[str]:
    stages = ZooKeeperChecker().check_in_stages(history, UnlimitedBudget())
    return set(next(stages).data["names"])


def test_correct_watches_pass_without_log_or_zxids(seeds: Seeds) -> None:
    for seed in seeds(12):
        rng = Random(seed)
        ensemble = FakeZkEnsemble(
            seed,
            sessions=rng.randint(1, 4),
            pipeline=rng.randint(1, 4),
            unknown=rng.choice((0, 0.02, 0.1)),
            expiry_probability=rng.choice((0, 0.03)),
            move_probability=rng.choice((0, 0.02, 0.05)),
            paths=rng.randint(1, 3),
        )
        assert not check_names(strip_to_apache(ensemble.run(150)))


@pytest.mark.parametrize(
    ("bug", "name"),
    [
        ("watch-after-reply", "event after reply"),
        ("watch-twice", "event twice"),
        ("watch-wrong-type", "event without a change"),
        ("watch-lost", "lost watch"),
        ("watch-lost-on-move", "lost watch"),
        ("watch-of-others", "event without a watch"),
    ],
)
def test_watch_bug_is_found_without_log_or_zxids(bug: str, name: str) -> None:
    histories = (FakeZkEnsemble(seed, bug=bug, paths=2).run(300) for seed in range(40))
    assert any(name in check_names(strip_to_apache(history)) for history in histories)


def write(f: str, value: list[Any], index: int | None) -> list[Any]:
    """Return a write of another session at a log index, or one without a reply."""
    if index is None:
        return [(2, "invoke", f, value), (2, "info", f, None)]
    result = [value[0], {}] if f == "create" else {}
    fields = {"session": "b", "position": 1 << 32 | index}
    return [(1, "invoke", f, value), (1, "ok", f, result, fields)]


def notice(kind: str, path: str = "/x") -> list[Any]:
    return [("watch", "info", "watch", [kind, path], SESSION)]


def build_without_log(*steps: list[Any]) -> History:
    return history_from_rows(*((time, *row) for time, step in enumerate(steps) for row in step))


CREATE = write("create", ["/x", 1], 2)
CHANGE = write("setData", ["/x", 2, -1], 4)
DELETE = write("delete", ["/x", -1], 6)
WATCH_X = read(2, watch=True)
RESET = [("watch", "info", "session", "disconnected", SESSION)]


@pytest.mark.parametrize(
    ("steps", "names"),
    [
        ([CREATE, WATCH_X, CHANGE, notice("changed"), read(4)], set()),
        ([CREATE, WATCH_X, CHANGE, read(3)], set()),
        ([CREATE, WATCH_X, CHANGE, read(4)], {"lost watch"}),
        ([CREATE, WATCH_X, CHANGE, MOVE, read(4)], {"lost watch"}),
        ([CREATE, WATCH_X, CHANGE, RESET, read(4)], set()),
        ([CREATE, WATCH_X, CHANGE, read(4), notice("changed")], {"event after reply"}),
        ([CREATE, WATCH_X, write("setData", ["/x", 2, -1], None), read(4)], set()),
        ([CREATE, WATCH_X, write("setData", ["/x", 2, -1], None), notice("changed")], set()),
        ([CREATE, WATCH_X, notice("changed"), CHANGE], {"event without a change"}),
        ([CREATE, WATCH_X, CHANGE, notice("deleted")], {"event without a change"}),
        ([CREATE, WATCH_X, CHANGE, notice("changed"), notice("changed")], {"event twice"}),
        ([read(1, watch=True), CREATE, DELETE, MOVE, read(6)], set()),
        ([read(1, watch=True), CREATE, DELETE, read(6)], {"lost watch"}),
    ],
)
def test_only_certain_changes_require_an_event(steps: list[Any], names: set[str]) -> None:
    assert check_names(build_without_log(*steps)) == names


def test_events_follow_the_order_of_certain_changes() -> None:
    fields = {**SESSION, "position": 1 << 32 | 2}
    watch_y = [(0, "invoke", "exists", ["/y", True]), (0, "ok", "exists", None, fields)]
    changes = [CREATE, WATCH_X, watch_y, CHANGE, write("create", ["/y", 1], 5)]
    first = notice("changed")
    second = notice("created", "/y")
    assert not check_names(build_without_log(*changes, first, second, read(5)))
    assert not check_names(build_without_log(*changes, MOVE, second, first, read(5)))
    reordered = build_without_log(*changes, second, first, read(5))
    assert check_names(reordered) == {"events out of order"}


@pytest.mark.parametrize("field", ["position", "session"])
def test_watches_that_cannot_be_checked_are_a_gap(field: str) -> None:
    history = build_without_log(CREATE, WATCH_X, CHANGE, read(4))
    result = check([replace(op, **{field: UNSET}) for op in history], "zookeeper")
    assert result.verdict == "unknown"
    assert [gap.code for gap in result.gaps] == ["check-skipped", "logs-not-checked"]
