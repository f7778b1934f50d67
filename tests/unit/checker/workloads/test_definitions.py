"""Each workload's verdicts on small histories, written as Jepsen writes them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaklink.checker.workloads import WORKLOADS
from weaklink.harness.cli.commands.check import _checker, terms, workloads
from weaklink.harness.contracts.checker import Result
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.store.history_loader import load

VALID, INVALID, UNKNOWN = "valid", "invalid", "unknown"


class Forever:
    """A budget that is never spent."""

    def expired(self) -> Finding | None:
        """It is not."""
        return None


def check(folder: Path, model: str, *ops: str, split_key: bool = False) -> Result:
    """Judge ops such as "0 invoke read nil", a line each; `split_key` as --split key."""
    lines = []
    for time, op in enumerate(ops):
        process, type_, f, value = op.split(" ", 3)
        value, _, more = value.partition(" ; ")
        lines.append(
            f"{{:process {process}, :type :{type_}, :f :{f}, :value {value}, "
            f":time {time * 1_000_000}, :index {time} {more}}}"
        )
    path = folder / "history.edn"
    path.write_text("\n".join(lines))
    name = f"jepsen:{model}" if f"jepsen:{model}" in workloads() else model
    how = terms(name, "10s", "1GB", "key" if split_key else "")
    history = load(path, split_key=split_key)
    result = _checker(how, history.values, None).check(history, Forever())  # type: ignore[arg-type]
    assert (result.verdict == INVALID) == bool(result.anomalies)
    return result


def both(process: int, f: str, asked: str, told: str | None = None) -> tuple[str, str]:
    """An operation and its answer."""
    return (f"{process} invoke {f} {asked}", f"{process} ok {f} {asked if told is None else told}")


TRANSFER = both(0, "transfer", "{:from 0, :to 1, :amount 5}")
WRITES = (*both(0, "write", "[[:w 0 1]]"), *both(0, "write", "[[:w 1 1]]"))
ADDS = (*both(0, "add", "1"), *both(0, "add", "2"))
PUTS = (*both(0, "enqueue", "1"), *both(0, "enqueue", "2"))
REGISTER = both(0, "txn", "[[:w 0 1]]")
LIST = both(0, "txn", "[[:append 0 1]]")
INSERTS = both(0, "write", "7")


CASES: list[tuple[str, str, tuple[str, ...]]] = [
    ("bank:10", VALID, (*both(0, "read", "nil", "{0 5, 1 5}"), *TRANSFER)),
    ("bank:10", INVALID, both(0, "read", "nil", "{0 5, 1 4}")),
    ("bank:10", INVALID, both(0, "read", "nil", "{0 5, 1 nil}")),
    ("bank:10", INVALID, both(0, "read", "nil", "{0 11, 1 -1}")),
    ("bank:10", INVALID, both(0, "read", "nil", "nil")),
    ('bank:{"negative": true}', VALID, both(0, "read", "nil", "{0 11, 1 -1}")),
    ('bank:{"accounts": [0]}', INVALID, both(0, "read", "nil", "{0 5, 1 5}")),
    ("bank", VALID, both(0, "read", "nil", "{0 5, 1 5}") * 2),
    ("bank", INVALID, (*both(0, "read", "nil", "{0 5, 1 5}"), *both(0, "read", "nil", "{0 5}"))),
    ("bank", UNKNOWN, (*TRANSFER, "0 invoke read nil", "0 fail read nil")),
    ("bank", UNKNOWN, both(0, "read", "nil", "5")),
    ("bank", INVALID, (*both(0, "read", "nil", "[5 5]"), *both(0, "read", "nil", "[[0 5] [1 4]]"))),
    (
        'bank:{"accounts": []}',
        VALID,
        both(0, "read", "nil", "{0 5}") + both(0, "read", "nil", "{0 4, 1 1, 2 nil}"),
    ),
    ("bank", UNKNOWN, both(0, "withdraw", "5")),
    (
        "long-fork",
        VALID,
        (*WRITES, *both(0, "read", "[[:r 0 nil] [:r 1 nil]]", "[[:r 0 1] [:r 1 nil]]")),
    ),
    (
        "long-fork",  # whatever the order in which keys are read
        INVALID,
        (
            *WRITES,
            *both(1, "read", "[[:r 0 nil] [:r 1 nil]]", "[[:r 0 1] [:r 1 nil]]"),
            *both(2, "read", "[[:r 1 nil] [:r 0 nil]]", "[[:r 1 1] [:r 0 nil]]"),
        ),
    ),
    ("long-fork", UNKNOWN, (*WRITES, *WRITES, *both(0, "read", "[[:r 0 nil]]", "[[:r 0 1]]"))),
    ("long-fork", UNKNOWN, WRITES),
    (
        "long-fork",  # two groups have key 1
        UNKNOWN,
        (
            *both(0, "read", "[[:r 0 nil] [:r 1 nil]]", "[[:r 0 1] [:r 1 nil]]"),
            *both(0, "read", "[[:r 1 nil] [:r 2 nil]]", "[[:r 1 1] [:r 2 nil]]"),
        ),
    ),
    ("set", VALID, (*ADDS, *both(0, "read", "nil", "[2 1]"))),
    ("set", VALID, (*ADDS, *both(1, "read", "nil", "#{}"), *both(1, "read", "nil", "#{1 2}"))),
    ("set", VALID, ("0 invoke add 1", "0 info add 1", *both(1, "read", "nil", "[1]"))),
    ("set", VALID, (*both(0, "read", "nil", "nil"), *ADDS)),  # the last read came too early
    ("set", INVALID, (*ADDS, *both(0, "read", "nil", "[1]"))),
    ("set", INVALID, (*ADDS, *both(0, "read", "nil", "nil"))),
    ("set", INVALID, (*ADDS, *both(0, "read", "nil", "[1 2 3]"))),
    ("set", UNKNOWN, (*ADDS, "0 invoke read nil", "0 info read nil")),
    ("set", UNKNOWN, (*both(0, "add", "[0 1]"), *both(0, "read", "[0 nil]", "[0 [1]]"))),
    ("set-full", VALID, (*ADDS, *both(0, "read", "nil", "[1]"), *both(0, "read", "nil", "[1 2]"))),
    (
        "set-full",
        INVALID,
        (*ADDS, *both(0, "read", "nil", "[1 2]"), *both(0, "read", "nil", "[1]")),
    ),
    ("set-full", INVALID, (*ADDS, *both(0, "read", "nil", "[1 2 2]"))),
    ("set-full", UNKNOWN, ADDS),
    ("set-full", UNKNOWN, ("0 invoke add 1", "0 info add 1", *both(1, "read", "nil", "[]"))),
    (
        "set-full:linearizable",
        INVALID,
        (*ADDS, *both(0, "read", "nil", "[1]"), *both(0, "read", "nil", "[1 2]")),
    ),
    ("counter", VALID, (*ADDS, "1 invoke add 4", *both(0, "read", "nil", "7"))),
    (
        "counter",
        VALID,
        (*both(0, "read", "nil", "nil"), "1 invoke add -4", *both(0, "read", "nil", "-4")),
    ),
    ("counter", INVALID, (*ADDS, *both(0, "read", "nil", "2"))),
    ("counter", INVALID, (*ADDS, *both(0, "read", "nil", "4"))),
    ("counter", INVALID, ("1 invoke add 4", "1 fail add 4", *both(0, "read", "nil", "4"))),
    ("counter", UNKNOWN, ADDS),
    ("counter", UNKNOWN, both(0, "add", "1.5")),
    (
        "total-queue",
        VALID,
        (*PUTS, *both(0, "dequeue", "nil", "2"), *both(0, "drain", "nil", "[1]")),
    ),
    (
        "total-queue",
        VALID,
        (*PUTS, *both(0, "dequeue", "nil", "2"), *both(0, "drain", "nil", "[1 2]")),
    ),
    ("total-queue", INVALID, (*PUTS, *both(0, "drain", "nil", "[1]"))),
    ("total-queue", INVALID, (*PUTS, *both(0, "drain", "nil", "[1 2 3]"))),
    ("total-queue", INVALID, (*PUTS, "0 invoke dequeue nil", "0 fail dequeue nil ; :error :empty")),
    ("total-queue", UNKNOWN, (*PUTS, *both(0, "dequeue", "nil", "1"))),  # 2 may still be there
    ("total-queue", UNKNOWN, (*PUTS, "0 invoke drain nil", "0 info drain nil")),
    (
        "total-queue",
        VALID,  # somebody may have got 2
        ("1 invoke dequeue nil", "1 info dequeue nil", *PUTS, *both(0, "drain", "nil", "[1]")),
    ),
    (
        "total-queue",
        INVALID,  # not both
        ("1 invoke dequeue nil", "1 info dequeue nil", *PUTS, *both(0, "drain", "nil", "[]")),
    ),
    (
        "total-queue",
        INVALID,  # it had got 1
        ("1 invoke dequeue nil", "1 info dequeue 1", *PUTS, *both(0, "drain", "nil", "[1]")),
    ),
    ("unordered-queue", VALID, ("1 invoke enqueue 3", *both(0, "dequeue", "nil", "3"))),
    ("unordered-queue", INVALID, (*PUTS, *both(0, "dequeue", "nil", "1") * 2)),
    ("unordered-queue", INVALID, both(0, "dequeue", "nil", "1")),
    ("unordered-queue", INVALID, (*both(0, "dequeue", "nil", "1"), *PUTS)),
    (
        "unordered-queue",
        INVALID,
        ("1 invoke enqueue 3", "1 fail enqueue 3", *both(0, "dequeue", "nil", "3")),
    ),
    ("unordered-queue", UNKNOWN, PUTS),
    (
        "causal-reverse",
        VALID,
        (*both(0, "write", "1"), *both(0, "write", "2"), *both(0, "read", "nil", "[1]")),
    ),
    (
        "causal-reverse",
        INVALID,
        (*both(0, "write", "1"), *both(0, "write", "2"), *both(0, "read", "nil", "[2]")),
    ),
    (
        "comments",
        VALID,
        ("0 invoke write 1", *both(1, "write", "2"), *both(1, "read", "nil", "#{2 9}")),
    ),
    (
        "comments",
        INVALID,
        (*both(0, "write", "1"), "1 invoke write 2", *both(0, "read", "nil", "#{2}")),
    ),
    ("comments", UNKNOWN, both(0, "write", "1")),
    ("causal-reverse", UNKNOWN, both(0, "read", "nil", "7")),
    ("sequential", VALID, (*INSERTS, *both(1, "read", "7", '[7 [nil "7_1" "7_0"]]'))),
    ("sequential", VALID, (*INSERTS, *both(1, "read", "7", "[7 [nil nil nil]]"))),
    ("sequential", INVALID, (*INSERTS, *both(1, "read", "7", '[7 ["7_2" nil "7_0"]]'))),
    ("sequential", UNKNOWN, INSERTS),
    (
        "adya",
        VALID,
        (
            "0 invoke insert [4 [1 nil]]",
            *both(1, "insert", "[4 [nil 2]]"),
            "0 fail insert [4 [1 nil]]",
        ),
    ),
    (
        "adya",
        INVALID,
        (
            "0 invoke insert [4 [1 nil]]",
            *both(1, "insert", "[4 [nil 2]]"),
            "0 ok insert [4 [1 nil]]",
        ),
    ),
    ("adya", UNKNOWN, ("0 invoke insert [4 [1 nil]]", "0 info insert [4 [1 nil]]")),
    ("rw-register", VALID, (*REGISTER, *both(1, "txn", "[[:r 0 nil]]", "[[:r 0 1]]"))),
    ("rw-register", INVALID, (*REGISTER, *both(1, "txn", "[[:r 0 nil]]"))),
    ("rw-register:serializable", VALID, (*REGISTER, *both(1, "txn", "[[:r 0 nil]]"))),
    ("rw-register", UNKNOWN, both(0, "txn", "[[:append 0 1] [:w 0 1]]")),
    ("list-append", VALID, (*LIST, *both(1, "txn", "[[:r 0 nil]]", "[[:r 0 [1]]]"))),
    ("list-append", INVALID, (*LIST, *both(1, "txn", "[[:r 0 nil]]", "[[:r 0 []]]"))),
    ("list-append", UNKNOWN, (*LIST, *both(1, "txn", "[[:r 0 nil]]", "[[:r 0 1]]"))),
]


@pytest.mark.parametrize(("model", "verdict", "ops"), CASES)
def test_verdict_is_as_defined(
    model: str, verdict: str, ops: tuple[str, ...], tmp_path: Path
) -> None:
    result = check(tmp_path, model, *ops)
    assert result.verdict == verdict, result


def test_every_workload_has_a_history_of_each_verdict() -> None:
    for name in set(WORKLOADS) - {"causal", "kafka"}:  # which have tests of their own
        verdicts = {verdict for model, verdict, _ in CASES if model.partition(":")[0] == name}
        assert verdicts == {VALID, INVALID, UNKNOWN}, name


def causal(value: str, link: str, f: str = "read", position: int = 0) -> tuple[str, str]:
    """An operation of the workload `causal` on key 3."""
    asked = f"[3 {value}]" if f == "write" else "[3 nil]"
    return f"0 invoke {f} {asked}", f"0 ok {f} [3 {value}] ; :position {position} :link {link}"


@pytest.mark.parametrize(
    ("verdict", "ops"),
    [
        (VALID, ()),
        (INVALID, causal("0", "12", position=13)),
        (INVALID, causal("nil", "12", position=13)),
        (INVALID, causal("1", "11", position=13)),
        (VALID, ("0 invoke read-init [4 nil]", "0 fail read-init [4 nil]")),  # tells nothing
        (
            VALID,
            ("0 invoke write [3 2]", "0 info write [3 2]", *causal("2", "12"), *causal("2", "0")),
        ),
        (
            INVALID,
            ("0 invoke write [3 2]", "0 info write [3 2]", *causal("2", "12"), *causal("1", "0")),
        ),
    ],
)
def test_causal_reads_what_was_written_last(
    verdict: str, ops: tuple[str, ...], tmp_path: Path
) -> None:
    start = (*causal("0", ":init", "read-init", 10), *causal("1", "10", "write", 11))
    result = check(
        tmp_path, "causal", *start, *causal("1", "11", position=12), *ops, split_key=True
    )
    assert result.verdict == verdict, result


def test_keys_are_judged_one_by_one_as_jepsens_independent_checker_does(tmp_path: Path) -> None:
    adds = (*both(0, "add", "[5 1]"), *both(0, "add", "[6 1]"))
    reads = (*both(0, "read", "[5 nil]", "[5 [1]]"), *both(0, "read", "[6 nil]", "[6 []]"))
    result = check(tmp_path, "set", *adds, *reads, split_key=True)
    assert result.verdict == INVALID
    assert result.cause == "key 6: process 0 did not read 1, though process 0 had added it before"
    assert result.data["failures"] == [6]
    assert result.data["results"]["5"]["ok"] == "#{1}"


def test_reports_have_jepsens_fields(tmp_path: Path) -> None:
    def data(model: str, *ops: str) -> dict[str, Any]:
        return check(tmp_path, model, *ops).data

    reads = [both(0, "read", "nil", value) for value in ("{0 5, 1 5}", "{0 5, 1 8}", "{0 0, 1 5}")]
    bank = data("bank", *TRANSFER, *sum(reads, ()))
    assert (bank["read-count"], bank["error-count"]) == (3, 2)
    totals = bank["errors"]["wrong-total"]
    assert [totals[name]["total"] for name in ("first", "worst", "lowest", "highest")] == [
        13,
        5,
        5,
        13,
    ]
    assert data("set", *ADDS, *both(0, "read", "nil", "[1 2]"))["ok"] == "#{1..2}"
    full = data("set-full", *ADDS, *both(0, "read", "nil", "[1]"), *both(0, "read", "nil", "[1 2]"))
    assert (full["stable-count"], full["stale"], full["stable-latencies"]["1"]) == (2, [2], 1)
    assert data("counter", *ADDS, *both(0, "read", "nil", "4"))["errors"] == [[3, 4, 3]]
    queue = data("total-queue", *PUTS, *both(0, "drain", "nil", "[1 1 3]"))
    assert (queue["lost"], queue["duplicated"], queue["unexpected"]) == ([2], [1], [3])


def test_value_that_one_drain_has_twice_is_not_said_to_have_failed(tmp_path: Path) -> None:
    result = check(tmp_path, "unordered-queue", *PUTS, *both(0, "drain", "nil", "[1 1]"))
    assert result.headline == "the queue delivered 1 more often than it was put in"


def test_bank_names_the_transfer_that_was_seen_by_half(tmp_path: Path) -> None:
    result = check(
        tmp_path, "bank:10", TRANSFER[0], *both(1, "read", "nil", "{0 0, 1 5}"), TRANSFER[1]
    )
    assert (
        result.cause is not None and "may have seen half of a transfer: process 0's" in result.cause
    )
    assert result.anomalies[0].core == (0, 1)
