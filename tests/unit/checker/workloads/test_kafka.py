"""The workload `kafka`: each error by its name, after the tests of Jepsen's own checker."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink.checker.workloads.kafka import KafkaChecker
from weaklink.harness.contracts.checker import CheckResult
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op


class UnlimitedBudget:
    """A budget that is never spent."""

    def exceeded_limit(self) -> Finding | None:
        """It is not."""
        return None


Row = tuple[int, str, str, Any]


def check_rows(*rows: Row, details: dict[int, dict[str, Any]] | None = None) -> CheckResult:
    """Judge rows (process, type, f, value)."""
    history = History([Op(i, i, *row) for i, row in enumerate(rows)])
    history.details = details or {}
    return KafkaChecker().check(history, UnlimitedBudget())


def error_types(*rows: Row) -> set[str]:
    """The kinds of errors, without that of messages which nobody polled."""
    return set(check_rows(*rows).data["error-types"]) - {"unseen"}


def send(process: int, *messages: Any, type_: str = "ok", key: str = "x") -> tuple[Row, Row]:
    """Send messages: each an offset and a value, or a value alone."""
    invoked = [["send", key, m[1] if isinstance(m, tuple) else m] for m in messages]
    completed = [["send", key, list(m) if isinstance(m, tuple) else m] for m in messages]
    return (process, "invoke", "send", invoked), (process, type_, "send", completed)


def poll(process: int, *polls: dict[str, Any], type_: str = "ok") -> tuple[Row, Row]:
    """Poll: of each key the offsets and values."""
    invoked, completed = [["poll"] for _ in polls], [["poll", batch] for batch in polls]
    return (process, "invoke", "poll", invoked), (process, type_, "poll", completed)


def assign(process: int, *keys: str, f: str = "assign") -> tuple[Row, Row]:
    """Assign keys to a process, or subscribe it to them."""
    return (process, "invoke", f, list(keys)), (process, "ok", f, list(keys))


def x(*pairs: tuple[int, Any]) -> dict[str, Any]:
    """What a poll returned of the log x."""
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
        # who fails polls the same again
        (set(), (*SEND_ABC, *poll(8, x((0, "a"), (1, "b")), type_="fail"), *POLL_ABC)),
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
    """What clients of correct logs see: some sends fail, and in the end all have polled all."""
    messages: dict[str, list[int]] = {"x": [], "y": []}
    positions = {process: dict.fromkeys(messages, 0) for process in range(3)}
    rows: list[Row] = [row for process in positions for row in assign(process, *messages)]
    for value in range(60):
        process, key = rng.randrange(3), rng.choice("xy")
        if rng.random() < 0.5:
            rows += _poll_from_offsets(process, messages, positions[process], rng.randrange(1, 4))
        elif rng.random() < 0.2:
            rows += send(process, value, type_="fail", key=key)
        else:
            rows += send(process, (len(messages[key]), value), key=key)
            messages[key].append(value)
    for process, offsets in positions.items():
        for _ in range(2):  # the second finds nothing more
            rows += _poll_from_offsets(process, messages, offsets, 60)
    return rows


def _poll_from_offsets(
    process: int, messages: dict[str, list[int]], offsets: dict[str, int], limit: int
) -> Any:
    """Poll at most so many messages of each log from a place on, and move on."""
    polled = {key: list(enumerate(log))[offsets[key] :][:limit] for key, log in messages.items()}
    for key, batch in polled.items():
        offsets[key] += len(batch)
    return poll(process, {key: list(map(list, batch)) for key, batch in polled.items() if batch})


def _drop_message(row: Row, message: int) -> Row:
    """The row as if this message had not been there to be polled."""
    process, type_, f, parts = row
    if f != "poll" or type_ == "invoke":
        return row
    polled = {key: [m for m in batch if m[1] != message] for key, batch in parts[0][1].items()}
    return process, type_, f, [["poll", polled]]


def test_correct_logs_are_valid_and_lost_message_is_detected(seeds: Seeds) -> None:
    for seed in seeds(20):
        rows = random_valid_history(Random(seed))
        valid = check_rows(*rows)
        assert (valid.verdict, valid.data["error-types"]) == ("valid", [])
        message = next(row[3][0][2][1] for row in rows if row[1:3] == ("ok", "send"))
        lost = check_rows(*(_drop_message(row, message) for row in rows))
        assert (lost.verdict, lost.data["error-types"]) == ("invalid", ["lost-write", "unseen"])
