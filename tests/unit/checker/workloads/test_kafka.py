"""The workload `kafka`: each error by its name, after the tests of Jepsen's own checker."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink.checker.workloads.kafka import Kafka
from weaklink.harness.contracts.checker import Result
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op


class Forever:
    """A budget that is never spent."""

    def expired(self) -> Finding | None:
        """It is not."""
        return None


Row = tuple[int, str, str, Any]


def check(*rows: Row, details: dict[int, dict[str, Any]] | None = None) -> Result:
    """Judge rows (process, type, f, value)."""
    history = History([Op(i, i, *row) for i, row in enumerate(rows)])
    history.details = details or {}
    return Kafka().check(history, Forever())


def errors(*rows: Row) -> set[str]:
    """The kinds of errors, without that of messages which nobody polled."""
    return set(check(*rows).data["error-types"]) - {"unseen"}


def send(process: int, *messages: Any, type_: str = "ok", key: str = "x") -> tuple[Row, Row]:
    """Send messages: each an offset and a value, or a value alone."""
    asked = [["send", key, m[1] if isinstance(m, tuple) else m] for m in messages]
    told = [["send", key, list(m) if isinstance(m, tuple) else m] for m in messages]
    return (process, "invoke", "send", asked), (process, type_, "send", told)


def poll(process: int, *polls: dict[str, Any], type_: str = "ok") -> tuple[Row, Row]:
    """Poll: of each key the offsets and values."""
    asked, told = [["poll"] for _ in polls], [["poll", some] for some in polls]
    return (process, "invoke", "poll", asked), (process, type_, "poll", told)


def assign(process: int, *keys: str, f: str = "assign") -> tuple[Row, Row]:
    """Assign keys to a process, or subscribe it to them."""
    return (process, "invoke", f, list(keys)), (process, "ok", f, list(keys))


def x(*pairs: tuple[int, Any]) -> dict[str, Any]:
    """What a poll returned of the log x."""
    return {"x": [list(pair) for pair in pairs]}


ABC = send(9, (0, "a"), (1, "b"), (2, "c"))
ALL = poll(8, x((0, "a"), (1, "b"), (2, "c")))


@pytest.mark.parametrize(
    ("error", "rows"),
    [
        (set(), (*ABC, *ALL)),
        (set(), (*ABC, *poll(0, x((0, "a"))), *poll(0, x((1, "b"), (2, "c"))))),
        ({"G1a"}, (*send(0, "a", type_="fail"), *poll(1, x((0, "a"))))),
        ({"inconsistent-offsets"}, (*send(0, (7, "a")), *send(1, (7, "b")))),
        (set(), (*send(0, (7, "a"), type_="info"), *send(1, (7, "b")))),
        ({"duplicate"}, (*send(0, (1, "a")), *send(1, "b"), *poll(2, x((2, "b"), (3, "a"))))),
        (
            {"duplicate"},
            (
                *send(0, (1, 0)),
                *send(0, (2, 1), type_="fail"),  # which was never there
                *poll(1, x((11, 0), (12, 1)), type_="fail"),
            ),
        ),
        ({"lost-write"}, (*send(0, (0, "a")), *send(1, "c", type_="info"), *poll(2, x((2, "c"))))),
        (  # who was not answered must have sent both, since one was polled
            {"lost-write"},
            (
                (0, "invoke", "send", []),
                (0, "info", "send", [["send", "y", 1], ["send", "x", [0, "b"]]]),
                *send(1, "c", type_="info"),
                *poll(2, {"y": [[0, 1]], "x": [[1, "c"]]}),
            ),
        ),
        (
            {"inconsistent-offsets", "lost-write"},
            (*send(0, (0, "a")), *send(1, (0, "b"), (2, "c")), *poll(1, x((0, "b"), (2, "c")))),
        ),
        ({"int-poll-skip"}, (*ABC, *ALL, *poll(0, x((0, "a")), x((2, "c"))))),
        ({"int-nonmonotonic-poll"}, (*ABC, *ALL, *poll(0, x((2, "c"), (0, "a"))))),
        ({"int-nonmonotonic-poll"}, (*ABC, *ALL, *poll(0, x((1, "b")), x((1, "b"))))),
        ({"int-send-skip"}, (*send(0, (0, "a"), "c"), *send(1, "b"), *ALL)),
        ({"int-nonmonotonic-send"}, send(0, (3, "c"), (1, "a"))),
        ({"nonmonotonic-send"}, (*send(0, (3, "c"), (4, "d")), *send(0, (1, "a"), (2, "b")))),
        ({"poll-skip"}, (*ABC, *ALL, *poll(0, x((0, "a"))), *poll(0, x((2, "c"))))),
        (set(), (*ABC, *ALL, *poll(0, x((0, "a"))), *assign(0, "y"), *poll(0, x((2, "c"))))),
        (
            {"poll-skip"},
            (*ABC, *ALL, *poll(0, x((0, "a"))), *assign(0, "x"), *poll(0, x((2, "c")))),
        ),
        ({"nonmonotonic-poll"}, (*ABC, *ALL, *poll(0, x((1, "b"))), *poll(0, x((0, "a"))))),
        # who fails polls the same again
        (set(), (*ABC, *poll(8, x((0, "a"), (1, "b")), type_="fail"), *ALL)),
        (
            {"precommitted-read"},
            (
                (0, "invoke", "txn", []),
                (0, "ok", "txn", [["send", "x", [0, 1]], ["poll", x((0, 1))]]),
            ),
        ),
        (
            {"G1c"},  # each polls what the other sends
            (
                (0, "invoke", "txn", []),
                (1, "invoke", "txn", []),
                (0, "ok", "txn", [["send", "x", [0, 1]], ["poll", {"y": [[0, 2]]}]]),
                (1, "ok", "txn", [["send", "y", [0, 2]], ["poll", x((0, 1))]]),
            ),
        ),
        (
            {"G1c-realtime"},  # 1 polled from 0, which polls from 2, which began after 1
            (
                (0, "invoke", "txn", []),
                *poll(1, x((0, 1))),
                *send(2, (0, 2), key="y"),
                (0, "ok", "txn", [["send", "x", [0, 1]], ["poll", {"y": [[0, 2]]}]]),
            ),
        ),
    ],
)
def test_errors_have_jepsens_names(error: set[str], rows: tuple[Row, ...]) -> None:
    assert errors(*rows) == error


def test_some_errors_are_allowed() -> None:
    skip = (*ABC, *ALL, *poll(0, x((0, "a"))), *poll(0, x((2, "c"))))
    assert check(*skip).verdict == "invalid"
    subscribed = check(*assign(0, "x", f="subscribe"), *skip)
    assert (subscribed.verdict, subscribed.data["error-types"]) == ("valid", ["poll-skip"])
    within = (*ABC, *ALL, *poll(0, x((0, "a")), x((2, "c"))))
    assert check(*within).verdict == "invalid"
    log = {len(within) - 1: {"rebalance-log": [{"keys": ["x"]}]}}
    assert check(*within, details=log).verdict == "valid"


def test_what_nobody_polled_is_lost_only_where_somebody_polled_to_the_end() -> None:
    first = (*assign(0, "x"), *ABC, *poll(0, x((0, "a"))))
    assert check(*first).verdict == "unknown"
    result = check(*first, *poll(0, {}))
    assert result.verdict == "invalid"
    assert result.cause is not None and result.cause.startswith('unseen: nobody polled message "b"')
    assert result.data["unseen"] == {"unseen": {"x": 2}, "messages": {"x": ["b", "c"]}}


def test_lag_is_how_long_a_poll_lacks_what_was_there() -> None:
    rows = (*assign(0, "x"), *send(1, (0, "a")), *poll(0, {}), *poll(0, x((0, "a"))))
    history = History([Op(i, i * 1_000_000_000, *row) for i, row in enumerate(rows)])
    lag = Kafka().check(history, Forever()).data["worst-realtime-lag"]
    assert lag == {"time": 4.0, "process": 0, "key": "x", "lag": 1.0}


def logs(rng: Random) -> list[Row]:
    """What clients of correct logs see: some sends fail, and in the end all have polled all."""
    messages: dict[str, list[int]] = {"x": [], "y": []}
    places = {process: dict.fromkeys(messages, 0) for process in range(3)}
    rows: list[Row] = [row for process in places for row in assign(process, *messages)]
    for value in range(60):
        process, key = rng.randrange(3), rng.choice("xy")
        if rng.random() < 0.5:
            rows += _poll(process, messages, places[process], rng.randrange(1, 4))
        elif rng.random() < 0.2:
            rows += send(process, value, type_="fail", key=key)
        else:
            rows += send(process, (len(messages[key]), value), key=key)
            messages[key].append(value)
    for process, place in places.items():
        for _ in range(2):  # the second finds nothing more
            rows += _poll(process, messages, place, 60)
    return rows


def _poll(process: int, messages: dict[str, list[int]], place: dict[str, int], most: int) -> Any:
    """Poll at most so many messages of each log from a place on, and move on."""
    got = {key: list(enumerate(log))[place[key] :][:most] for key, log in messages.items()}
    for key, some in got.items():
        place[key] += len(some)
    return poll(process, {key: list(map(list, some)) for key, some in got.items() if some})


def _without(row: Row, message: int) -> Row:
    """The row as if this message had not been there to be polled."""
    process, type_, f, parts = row
    if f != "poll" or type_ == "invoke":
        return row
    got = {key: [m for m in some if m[1] != message] for key, some in parts[0][1].items()}
    return process, type_, f, [["poll", got]]


def test_correct_logs_are_never_accused_and_a_lost_message_is_found(seeds: Seeds) -> None:
    for seed in seeds(20):
        rows = logs(Random(seed))
        right = check(*rows)
        assert (right.verdict, right.data["error-types"]) == ("valid", [])
        message = next(row[3][0][2][1] for row in rows if row[1:3] == ("ok", "send"))
        lost = check(*(_without(row, message) for row in rows))
        assert (lost.verdict, lost.data["error-types"]) == ("invalid", ["lost-write", "unseen"])
