"""Tests for the error types of the `kafka` workload, based on the tests of Jepsen's checker."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.findings import Finding
from weaklink.checker.properties.kafka import KafkaChecker
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op


class UnlimitedBudget:
    def exceeded_limit(self) -> Finding | None:
        return None


Row = tuple[int, str, str, Any]


def check_rows(*rows: Row, details: dict[int, dict[str, Any]] | None = None) -> CheckResult:
    """Check a history given as (process, type, f, value) rows."""
    history = History([Op(i, i, *row) for i, row in enumerate(rows)])
    history.details = details or {}
    return KafkaChecker().check(history, UnlimitedBudget())


def error_types(*rows: Row) -> set[str]:
    """Return the reported error types, except "unseen" (messages that were never polled)."""
    return set(check_rows(*rows).data["error-types"]) - {"unseen"}


def send(process: int, *messages: Any, type_: str = "ok", key: str = "x") -> tuple[Row, Row]:
    """Return the rows of a send. Each message is an (offset, value) tuple or only a value."""
    invoked = [["send", key, m[1] if isinstance(m, tuple) else m] for m in messages]
    completed = [["send", key, list(m) if isinstance(m, tuple) else m] for m in messages]
    return (process, "invoke", "send", invoked), (process, type_, "send", completed)


def poll(process: int, *polls: dict[str, Any], type_: str = "ok") -> tuple[Row, Row]:
    """Return the rows of a poll. Each of `polls` maps keys to [offset, value] pairs."""
    invoked = [["poll"] for _ in polls]
    completed = [["poll", batch] for batch in polls]
    return (process, "invoke", "poll", invoked), (process, type_, "poll", completed)


def assign(process: int, *keys: str, f: str = "assign") -> tuple[Row, Row]:
    """Return the rows of an assign or subscribe operation."""
    return (process, "invoke", f, list(keys)), (process, "ok", f, list(keys))


def x(*pairs: tuple[int, Any]) -> dict[str, Any]:
    """Return a poll result with the given (offset, value) pairs for key "x"."""
    return {"x": [list(pair) for pair in pairs]}


SEND_ABC = send(9, (0, "a"), (1, "b"), (2, "c"))
POLL_ABC = poll(8, x((0, "a"), (1, "b"), (2, "c")))


@pytest.mark.parametrize(
    ("expected", "rows"),
    [
        (set(), (*SEND_ABC, *POLL_ABC)),
        (set(), (*SEND_ABC, *poll(0, x((0, "a"))), *poll(0, x((1, "b"), (2, "c"))))),
        ({"G1a"}, (*send(0, "a", type_="fail"), *poll(1, x((0, "a"))))),
        ({"inconsistent-offsets"}, (*send(0, (7, "a")), *send(1, (7, "b")))),
        (set(), (*send(0, (7, "a"), type_="info"), *send(1, (7, "b")))),
        ({"duplicate"}, (*send(0, (1, "a")), *send(1, "b"), *poll(2, x((2, "b"), (3, "a"))))),
        (
            {"duplicate"},
            (
                *send(0, (1, 0)),
                *send(0, (2, 1), type_="fail"),  # Never reaches the log.
                *poll(1, x((11, 0), (12, 1)), type_="fail"),
            ),
        ),
        ({"lost-write"}, (*send(0, (0, "a")), *send(1, "c", type_="info"), *poll(2, x((2, "c"))))),
        (  # One message of the indeterminate send was polled, so both must have been sent.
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
        ({"int-poll-skip"}, (*SEND_ABC, *POLL_ABC, *poll(0, x((0, "a")), x((2, "c"))))),
        ({"int-nonmonotonic-poll"}, (*SEND_ABC, *POLL_ABC, *poll(0, x((2, "c"), (0, "a"))))),
        ({"int-nonmonotonic-poll"}, (*SEND_ABC, *POLL_ABC, *poll(0, x((1, "b")), x((1, "b"))))),
        ({"int-send-skip"}, (*send(0, (0, "a"), "c"), *send(1, "b"), *POLL_ABC)),
        ({"int-nonmonotonic-send"}, send(0, (3, "c"), (1, "a"))),
        ({"nonmonotonic-send"}, (*send(0, (3, "c"), (4, "d")), *send(0, (1, "a"), (2, "b")))),
        ({"poll-skip"}, (*SEND_ABC, *POLL_ABC, *poll(0, x((0, "a"))), *poll(0, x((2, "c"))))),
        (
            set(),
            (*SEND_ABC, *POLL_ABC, *poll(0, x((0, "a"))), *assign(0, "y"), *poll(0, x((2, "c")))),
        ),
        (
            {"poll-skip"},
            (*SEND_ABC, *POLL_ABC, *poll(0, x((0, "a"))), *assign(0, "x"), *poll(0, x((2, "c")))),
        ),
        (
            {"nonmonotonic-poll"},
            (*SEND_ABC, *POLL_ABC, *poll(0, x((1, "b"))), *poll(0, x((0, "a")))),
        ),
        # After a failed poll, a client polls the same messages again.
        (set(), (*SEND_ABC, *poll(8, x((0, "a"), (1, "b")), type_="fail"), *POLL_ABC)),
        (
            {"precommitted-read"},
            (
                (0, "invoke", "txn", []),
                (0, "ok", "txn", [["send", "x", [0, 1]], ["poll", x((0, 1))]]),
            ),
        ),
        (
            {"G1c"},  # Each transaction polls the other's message.
            (
                (0, "invoke", "txn", []),
                (1, "invoke", "txn", []),
                (0, "ok", "txn", [["send", "x", [0, 1]], ["poll", {"y": [[0, 2]]}]]),
                (1, "ok", "txn", [["send", "y", [0, 2]], ["poll", x((0, 1))]]),
            ),
        ),
        (
            {"G1c-realtime"},  # 1 polls from 0, which polls from 2, which began after 1.
            (
                (0, "invoke", "txn", []),
                *poll(1, x((0, 1))),
                *send(2, (0, 2), key="y"),
                (0, "ok", "txn", [["send", "x", [0, 1]], ["poll", {"y": [[0, 2]]}]]),
            ),
        ),
    ],
)
def test_errors_have_jepsens_names(expected: set[str], rows: tuple[Row, ...]) -> None:
    assert error_types(*rows) == expected


def test_poll_skips_are_allowed_after_subscribe_or_rebalance() -> None:
    skip = (*SEND_ABC, *POLL_ABC, *poll(0, x((0, "a"))), *poll(0, x((2, "c"))))
    assert check_rows(*skip).verdict == "invalid"
    subscribed = check_rows(*assign(0, "x", f="subscribe"), *skip)
    assert (subscribed.verdict, subscribed.data["error-types"]) == ("valid", ["poll-skip"])
    within = (*SEND_ABC, *POLL_ABC, *poll(0, x((0, "a")), x((2, "c"))))
    assert check_rows(*within).verdict == "invalid"
    log = {len(within) - 1: {"rebalance-log": [{"keys": ["x"]}]}}
    assert check_rows(*within, details=log).verdict == "valid"


def test_unseen_message_is_lost_only_if_log_was_polled_to_end() -> None:
    first = (*assign(0, "x"), *SEND_ABC, *poll(0, x((0, "a"))))
    assert check_rows(*first).verdict == "unknown"
    result = check_rows(*first, *poll(0, {}))
    assert result.verdict == "invalid"
    assert result.message is not None and result.message.startswith(
        'unseen: no client polled message "b"'
    )
    assert result.data["unseen"] == {"unseen": {"x": 2}, "messages": {"x": ["b", "c"]}}


def test_lag_is_age_of_oldest_message_missing_from_poll() -> None:
    rows = (*assign(0, "x"), *send(1, (0, "a")), *poll(0, {}), *poll(0, x((0, "a"))))
    history = History([Op(i, i * 1_000_000_000, *row) for i, row in enumerate(rows)])
    lag = KafkaChecker().check(history, UnlimitedBudget()).data["worst-realtime-lag"]
    assert lag == {"time": 4.0, "process": 0, "key": "x", "lag": 1.0}


def random_valid_history(rng: Random) -> list[Row]:
    """Generate a valid history in which some sends fail and all clients finally poll everything."""
    messages: dict[str, list[int]] = {"x": [], "y": []}
    positions = {process: dict.fromkeys(messages, 0) for process in range(3)}
    rows: list[Row] = [row for process in positions for row in assign(process, *messages)]
    for value in range(60):
        process = rng.randrange(3)
        key = rng.choice("xy")
        if rng.random() < 0.5:
            rows += _poll_from_offsets(process, messages, positions[process], rng.randrange(1, 4))
        elif rng.random() < 0.2:
            rows += send(process, value, type_="fail", key=key)
        else:
            rows += send(process, (len(messages[key]), value), key=key)
            messages[key].append(value)
    for process, offsets in positions.items():
        for _ in range(2):  # The second poll returns nothing.
            rows += _poll_from_offsets(process, messages, offsets, 60)
    return rows


def _poll_from_offsets(
    process: int, messages: dict[str, list[int]], offsets: dict[str, int], limit: int
) -> Any:
    """Poll up to `limit` messages of each log, starting at `offsets`, and advance `offsets`."""
    polled = {key: list(enumerate(log))[offsets[key] :][:limit] for key, log in messages.items()}
    for key, batch in polled.items():
        offsets[key] += len(batch)
    return poll(process, {key: list(map(list, batch)) for key, batch in polled.items() if batch})


def _drop_message(row: Row, message: int) -> Row:
    """Return the row with `message` removed from its poll result."""
    process, type_, f, parts = row
    if f != "poll" or type_ == "invoke":
        return row
    polled = {key: [m for m in batch if m[1] != message] for key, batch in parts[0][1].items()}
    return process, type_, f, [["poll", polled]]


@pytest.mark.slow
def test_correct_logs_are_valid_and_lost_message_is_detected(seeds: Seeds) -> None:
    for seed in seeds(20):
        rows = random_valid_history(Random(seed))
        valid = check_rows(*rows)
        assert (valid.verdict, valid.data["error-types"]) == ("valid", [])
        message = next(row[3][0][2][1] for row in rows if row[1:3] == ("ok", "send"))
        lost = check_rows(*(_drop_message(row, message) for row in rows))
        assert (lost.verdict, lost.data["error-types"]) == ("invalid", ["lost-write", "unseen"])


@pytest.mark.parametrize(
    ("name", "processes"), [("inconsistent-offsets", [0, 2]), ("duplicate", [1, 2])]
)
def test_offset_anomaly_shows_the_operations_that_disagree(name: str, processes: list[int]) -> None:
    result = check_rows(*send(0, (0, "a")), *send(1, (1, "b")), *poll(2, x((0, "b"))))
    assert [op["process"] for op in result.data[name]["errs"][0]["ops"]] == processes
