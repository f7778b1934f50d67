"""Tests for each workload's verdicts on small histories in Jepsen's EDN format."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaklink.checker.interface import CheckResult
from weaklink.checker.lookup import jepsen_workload_names
from weaklink.checker.proof.findings import Finding
from weaklink.checker.properties import WORKLOAD_CHECKERS
from weaklink.checker.selection import build_checker
from weaklink.harness.cli.commands.check import parse_check_options
from weaklink.harness.results.history_loader import load

VALID = "valid"
INVALID = "invalid"
UNKNOWN = "unknown"


class UnlimitedBudget:
    def exceeded_limit(self) -> Finding | None:
        return None


def check_ops(directory: Path, model: str, *ops: str, split_key: bool = False) -> CheckResult:
    """Check operations such as "0 invoke read nil". `split_key` means `--partition-by key`."""
    lines = []
    for time, op in enumerate(ops):
        process, type_, f, value = op.split(" ", 3)
        value, _, extra_fields = value.partition(" ; ")
        lines.append(
            f"{{:process {process}, :type :{type_}, :f :{f}, :value {value}, "
            f":time {time * 1_000_000}, :index {time} {extra_fields}}}"
        )
    path = directory / "history.edn"
    path.write_text("\n".join(lines))
    name = f"jepsen:{model}" if f"jepsen:{model}" in jepsen_workload_names() else model
    options = parse_check_options(name, "10s", "1GB", "key" if split_key else "")
    history = load(path, split_key=split_key)
    checker = build_checker(options, history)
    result = checker.check(history, UnlimitedBudget())
    assert (result.verdict == INVALID) == bool(result.anomalies)
    return result


def ok_op(process: int, f: str, value: str, result: str | None = None) -> tuple[str, str]:
    """Return the invocation and ok completion of an operation."""
    return (
        f"{process} invoke {f} {value}",
        f"{process} ok {f} {value if result is None else result}",
    )


TRANSFER = ok_op(0, "transfer", "{:from 0, :to 1, :amount 5}")
WRITES = (*ok_op(0, "write", "[[:w 0 1]]"), *ok_op(0, "write", "[[:w 1 1]]"))
ADDS = (*ok_op(0, "add", "1"), *ok_op(0, "add", "2"))
ENQUEUES = (*ok_op(0, "enqueue", "1"), *ok_op(0, "enqueue", "2"))
REGISTER_WRITE = ok_op(0, "txn", "[[:w 0 1]]")
LIST_APPEND = ok_op(0, "txn", "[[:append 0 1]]")
INSERTS = ok_op(0, "write", "7")


CASES: list[tuple[str, str, tuple[str, ...]]] = [
    ("bank:10", VALID, (*ok_op(0, "read", "nil", "{0 5, 1 5}"), *TRANSFER)),
    ("bank:10", INVALID, ok_op(0, "read", "nil", "{0 5, 1 4}")),
    ("bank:10", INVALID, ok_op(0, "read", "nil", "{0 5, 1 nil}")),
    ("bank:10", INVALID, ok_op(0, "read", "nil", "{0 11, 1 -1}")),
    ("bank:10", INVALID, ok_op(0, "read", "nil", "nil")),
    ('bank:{"negative": true}', VALID, ok_op(0, "read", "nil", "{0 11, 1 -1}")),
    ('bank:{"accounts": [0]}', INVALID, ok_op(0, "read", "nil", "{0 5, 1 5}")),
    ("bank", VALID, ok_op(0, "read", "nil", "{0 5, 1 5}") * 2),
    ("bank", INVALID, (*ok_op(0, "read", "nil", "{0 5, 1 5}"), *ok_op(0, "read", "nil", "{0 5}"))),
    ("bank", UNKNOWN, (*TRANSFER, "0 invoke read nil", "0 fail read nil")),
    ("bank", UNKNOWN, ok_op(0, "read", "nil", "5")),
    (
        "bank",
        INVALID,
        (*ok_op(0, "read", "nil", "[5 5]"), *ok_op(0, "read", "nil", "[[0 5] [1 4]]")),
    ),
    (
        'bank:{"accounts": []}',
        VALID,
        ok_op(0, "read", "nil", "{0 5}") + ok_op(0, "read", "nil", "{0 4, 1 1, 2 nil}"),
    ),
    ("bank", UNKNOWN, ok_op(0, "withdraw", "5")),
    (
        "long-fork",
        VALID,
        (*WRITES, *ok_op(0, "read", "[[:r 0 nil] [:r 1 nil]]", "[[:r 0 1] [:r 1 nil]]")),
    ),
    (
        "long-fork",  # The order of the keys within a read is irrelevant.
        INVALID,
        (
            *WRITES,
            *ok_op(1, "read", "[[:r 0 nil] [:r 1 nil]]", "[[:r 0 1] [:r 1 nil]]"),
            *ok_op(2, "read", "[[:r 1 nil] [:r 0 nil]]", "[[:r 1 1] [:r 0 nil]]"),
        ),
    ),
    ("long-fork", UNKNOWN, (*WRITES, *WRITES, *ok_op(0, "read", "[[:r 0 nil]]", "[[:r 0 1]]"))),
    ("long-fork", UNKNOWN, WRITES),
    (
        "long-fork",  # Key 1 belongs to two groups.
        UNKNOWN,
        (
            *ok_op(0, "read", "[[:r 0 nil] [:r 1 nil]]", "[[:r 0 1] [:r 1 nil]]"),
            *ok_op(0, "read", "[[:r 1 nil] [:r 2 nil]]", "[[:r 1 1] [:r 2 nil]]"),
        ),
    ),
    ("set", VALID, (*ADDS, *ok_op(0, "read", "nil", "[2 1]"))),
    ("set", VALID, (*ADDS, *ok_op(1, "read", "nil", "#{}"), *ok_op(1, "read", "nil", "#{1 2}"))),
    ("set", VALID, ("0 invoke add 1", "0 info add 1", *ok_op(1, "read", "nil", "[1]"))),
    ("set", VALID, (*ok_op(0, "read", "nil", "nil"), *ADDS)),  # The last read precedes the adds.
    ("set", INVALID, (*ADDS, *ok_op(0, "read", "nil", "[1]"))),
    ("set", INVALID, (*ADDS, *ok_op(0, "read", "nil", "nil"))),
    ("set", INVALID, (*ADDS, *ok_op(0, "read", "nil", "[1 2 3]"))),
    ("set", UNKNOWN, (*ADDS, "0 invoke read nil", "0 info read nil")),
    ("set", UNKNOWN, (*ok_op(0, "add", "[0 1]"), *ok_op(0, "read", "[0 nil]", "[0 [1]]"))),
    (
        "set-full",
        VALID,
        (*ADDS, *ok_op(0, "read", "nil", "[1]"), *ok_op(0, "read", "nil", "[1 2]")),
    ),
    (
        "set-full",
        INVALID,
        (*ADDS, *ok_op(0, "read", "nil", "[1 2]"), *ok_op(0, "read", "nil", "[1]")),
    ),
    ("set-full", INVALID, (*ADDS, *ok_op(0, "read", "nil", "[1 2 2]"))),
    ("set-full", UNKNOWN, ADDS),
    ("set-full", UNKNOWN, ("0 invoke add 1", "0 info add 1", *ok_op(1, "read", "nil", "[]"))),
    (
        "set-full:linearizable",
        INVALID,
        (*ADDS, *ok_op(0, "read", "nil", "[1]"), *ok_op(0, "read", "nil", "[1 2]")),
    ),
    ("counter", VALID, (*ADDS, "1 invoke add 4", *ok_op(0, "read", "nil", "7"))),
    (
        "counter",
        VALID,
        (*ok_op(0, "read", "nil", "nil"), "1 invoke add -4", *ok_op(0, "read", "nil", "-4")),
    ),
    ("counter", INVALID, (*ADDS, *ok_op(0, "read", "nil", "2"))),
    ("counter", INVALID, (*ADDS, *ok_op(0, "read", "nil", "4"))),
    ("counter", INVALID, ("1 invoke add 4", "1 fail add 4", *ok_op(0, "read", "nil", "4"))),
    ("counter", UNKNOWN, ADDS),
    ("counter", UNKNOWN, ok_op(0, "add", "1.5")),
    (
        "total-queue",
        VALID,
        (*ENQUEUES, *ok_op(0, "dequeue", "nil", "2"), *ok_op(0, "drain", "nil", "[1]")),
    ),
    (
        "total-queue",
        VALID,
        (*ENQUEUES, *ok_op(0, "dequeue", "nil", "2"), *ok_op(0, "drain", "nil", "[1 2]")),
    ),
    ("total-queue", INVALID, (*ENQUEUES, *ok_op(0, "drain", "nil", "[1]"))),
    ("total-queue", INVALID, (*ENQUEUES, *ok_op(0, "drain", "nil", "[1 2 3]"))),
    (
        "total-queue",
        INVALID,
        (*ENQUEUES, "0 invoke dequeue nil", "0 fail dequeue nil ; :error :empty"),
    ),
    ("total-queue", UNKNOWN, (*ENQUEUES, *ok_op(0, "dequeue", "nil", "1"))),  # 2 may remain queued.
    ("total-queue", UNKNOWN, (*ENQUEUES, "0 invoke drain nil", "0 info drain nil")),
    (
        "total-queue",
        VALID,  # The indeterminate dequeue may have removed 2.
        ("1 invoke dequeue nil", "1 info dequeue nil", *ENQUEUES, *ok_op(0, "drain", "nil", "[1]")),
    ),
    (
        "total-queue",
        INVALID,  # It cannot have removed both 1 and 2.
        ("1 invoke dequeue nil", "1 info dequeue nil", *ENQUEUES, *ok_op(0, "drain", "nil", "[]")),
    ),
    (
        "total-queue",
        INVALID,  # It removed 1, so 2 is lost.
        ("1 invoke dequeue nil", "1 info dequeue 1", *ENQUEUES, *ok_op(0, "drain", "nil", "[1]")),
    ),
    ("unordered-queue", VALID, ("1 invoke enqueue 3", *ok_op(0, "dequeue", "nil", "3"))),
    ("unordered-queue", INVALID, (*ENQUEUES, *ok_op(0, "dequeue", "nil", "1") * 2)),
    ("unordered-queue", INVALID, ok_op(0, "dequeue", "nil", "1")),
    ("unordered-queue", INVALID, (*ok_op(0, "dequeue", "nil", "1"), *ENQUEUES)),
    (
        "unordered-queue",
        INVALID,
        ("1 invoke enqueue 3", "1 fail enqueue 3", *ok_op(0, "dequeue", "nil", "3")),
    ),
    ("unordered-queue", UNKNOWN, ENQUEUES),
    (
        "causal-reverse",
        VALID,
        (*ok_op(0, "write", "1"), *ok_op(0, "write", "2"), *ok_op(0, "read", "nil", "[1]")),
    ),
    (
        "causal-reverse",
        INVALID,
        (*ok_op(0, "write", "1"), *ok_op(0, "write", "2"), *ok_op(0, "read", "nil", "[2]")),
    ),
    (
        "comments",
        VALID,
        ("0 invoke write 1", *ok_op(1, "write", "2"), *ok_op(1, "read", "nil", "#{2 9}")),
    ),
    (
        "comments",
        INVALID,
        (*ok_op(0, "write", "1"), "1 invoke write 2", *ok_op(0, "read", "nil", "#{2}")),
    ),
    ("comments", UNKNOWN, ok_op(0, "write", "1")),
    ("causal-reverse", UNKNOWN, ok_op(0, "read", "nil", "7")),
    ("sequential", VALID, (*INSERTS, *ok_op(1, "read", "7", '[7 [nil "7_1" "7_0"]]'))),
    ("sequential", VALID, (*INSERTS, *ok_op(1, "read", "7", "[7 [nil nil nil]]"))),
    ("sequential", INVALID, (*INSERTS, *ok_op(1, "read", "7", '[7 ["7_2" nil "7_0"]]'))),
    ("sequential", UNKNOWN, INSERTS),
    (
        "adya",
        VALID,
        (
            "0 invoke insert [4 [1 nil]]",
            *ok_op(1, "insert", "[4 [nil 2]]"),
            "0 fail insert [4 [1 nil]]",
        ),
    ),
    (
        "adya",
        INVALID,
        (
            "0 invoke insert [4 [1 nil]]",
            *ok_op(1, "insert", "[4 [nil 2]]"),
            "0 ok insert [4 [1 nil]]",
        ),
    ),
    ("adya", UNKNOWN, ("0 invoke insert [4 [1 nil]]", "0 info insert [4 [1 nil]]")),
    ("rw-register", VALID, (*REGISTER_WRITE, *ok_op(1, "txn", "[[:r 0 nil]]", "[[:r 0 1]]"))),
    ("rw-register", INVALID, (*REGISTER_WRITE, *ok_op(1, "txn", "[[:r 0 nil]]"))),
    ("rw-register:serializable", VALID, (*REGISTER_WRITE, *ok_op(1, "txn", "[[:r 0 nil]]"))),
    ("rw-register", UNKNOWN, ok_op(0, "txn", "[[:append 0 1] [:w 0 1]]")),
    ("list-append", VALID, (*LIST_APPEND, *ok_op(1, "txn", "[[:r 0 nil]]", "[[:r 0 [1]]]"))),
    ("list-append", INVALID, (*LIST_APPEND, *ok_op(1, "txn", "[[:r 0 nil]]", "[[:r 0 []]]"))),
    ("list-append", UNKNOWN, (*LIST_APPEND, *ok_op(1, "txn", "[[:r 0 nil]]", "[[:r 0 1]]"))),
]


@pytest.mark.parametrize(("model", "verdict", "ops"), CASES)
def test_workload_checker_returns_expected_verdict(
    model: str, verdict: str, ops: tuple[str, ...], tmp_path: Path
) -> None:
    result = check_ops(tmp_path, model, *ops)
    assert result.verdict == verdict, result


def test_every_workload_has_a_history_of_each_verdict() -> None:
    for name in set(WORKLOAD_CHECKERS) - {"causal", "kafka"}:  # These have separate tests.
        verdicts = {verdict for model, verdict, _ in CASES if model.partition(":")[0] == name}
        assert verdicts == {VALID, INVALID, UNKNOWN}, name


def causal_op(value: str, link: str, f: str = "read", position: int = 0) -> tuple[str, str]:
    """Return the invocation and completion of a `causal` workload operation on key 3."""
    invoked = f"[3 {value}]" if f == "write" else "[3 nil]"
    return f"0 invoke {f} {invoked}", f"0 ok {f} [3 {value}] ; :position {position} :link {link}"


@pytest.mark.parametrize(
    ("verdict", "ops"),
    [
        (VALID, ()),
        (INVALID, causal_op("0", "12", position=13)),
        (INVALID, causal_op("nil", "12", position=13)),
        (INVALID, causal_op("1", "11", position=13)),
        (VALID, ("0 invoke read-init [4 nil]", "0 fail read-init [4 nil]")),  # No information.
        (
            VALID,
            (
                "0 invoke write [3 2]",
                "0 info write [3 2]",
                *causal_op("2", "12"),
                *causal_op("2", "0"),
            ),
        ),
        (
            INVALID,
            (
                "0 invoke write [3 2]",
                "0 info write [3 2]",
                *causal_op("2", "12"),
                *causal_op("1", "0"),
            ),
        ),
    ],
)
def test_causal_requires_reading_the_latest_write(
    verdict: str, ops: tuple[str, ...], tmp_path: Path
) -> None:
    start = (*causal_op("0", ":init", "read-init", 10), *causal_op("1", "10", "write", 11))
    result = check_ops(
        tmp_path, "causal", *start, *causal_op("1", "11", position=12), *ops, split_key=True
    )
    assert result.verdict == verdict, result


def test_keys_are_checked_independently_as_in_jepsen(tmp_path: Path) -> None:
    adds = (*ok_op(0, "add", "[5 1]"), *ok_op(0, "add", "[6 1]"))
    reads = (*ok_op(0, "read", "[5 nil]", "[5 [1]]"), *ok_op(0, "read", "[6 nil]", "[6 []]"))
    result = check_ops(tmp_path, "set", *adds, *reads, split_key=True)
    assert result.verdict == INVALID
    assert result.message == "key 6: process 0 did not read 1, though process 0 had added it before"
    assert result.data["failures"] == [6]
    assert result.data["results"]["5"]["ok"] == "#{1}"


def test_reports_have_jepsens_fields(tmp_path: Path) -> None:
    def data(model: str, *ops: str) -> dict[str, Any]:
        return check_ops(tmp_path, model, *ops).data

    reads = [ok_op(0, "read", "nil", value) for value in ("{0 5, 1 5}", "{0 5, 1 8}", "{0 0, 1 5}")]
    bank = data("bank", *TRANSFER, *sum(reads, ()))
    assert (bank["read-count"], bank["error-count"]) == (3, 2)
    totals = bank["errors"]["wrong-total"]
    assert [totals[name]["total"] for name in ("first", "worst", "lowest", "highest")] == [
        13,
        5,
        5,
        13,
    ]
    assert data("set", *ADDS, *ok_op(0, "read", "nil", "[1 2]"))["ok"] == "#{1..2}"
    full = data(
        "set-full", *ADDS, *ok_op(0, "read", "nil", "[1]"), *ok_op(0, "read", "nil", "[1 2]")
    )
    assert (full["stable-count"], full["stale"], full["stable-latencies"]["1"]) == (2, [2], 1)
    assert data("counter", *ADDS, *ok_op(0, "read", "nil", "4"))["errors"] == [[3, 4, 3]]
    queue = data("total-queue", *ENQUEUES, *ok_op(0, "drain", "nil", "[1 1 3]"))
    assert (queue["lost"], queue["duplicated"], queue["unexpected"]) == ([2], [1], [3])


def test_value_drained_twice_is_reported_as_duplicate(tmp_path: Path) -> None:
    result = check_ops(tmp_path, "unordered-queue", *ENQUEUES, *ok_op(0, "drain", "nil", "[1 1]"))
    assert result.summary == "the queue delivered 1 more often than it was enqueued"


def test_bank_reports_partially_observed_transfer(tmp_path: Path) -> None:
    result = check_ops(
        tmp_path, "bank:10", TRANSFER[0], *ok_op(1, "read", "nil", "{0 0, 1 5}"), TRANSFER[1]
    )
    assert (
        result.message is not None
        and "may have seen only one side of a transfer: process 0's" in result.message
    )
    assert result.anomalies[0].proof.ops == (0, 1)
