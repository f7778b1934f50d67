"""Tests for the `queue` checker of the queue recipe."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.rules import Rule
from weaklink.checker.zookeeper.recipes.queue import (
    COPIED_ITEM,
    ITEM_LOST,
    PREMATURE_ITEM,
    REJECTED_ITEM,
    RENUMBERED_ITEM,
    UNEXPECTED_ITEM,
    QueueRecipeChecker,
)

EPOCH_1 = 1 << 32
KEY = {"key": 1}


def ok_op(f: str, start: float, end: float, process: int, item: list[int], zxid: int) -> Any:
    return keyed_op(
        start, end, process, f, item[1] if f == "put" else None, item, position=EPOCH_1 | zxid
    )


def put(start: float, end: float, number: int, zxid: int) -> Any:
    return ok_op("put", start, end, 10 + number, [number, number + 100], zxid)


def take(start: float, end: float, process: int, number: int, zxid: int, value: int = 0) -> Any:
    return ok_op("take", start, end, process, [number, value or number + 100], zxid)


def unsuccessful_op(
    f: str, start: float, end: float, process: int, outcome: str, value: Any = None
) -> Any:
    invoked = value if f == "put" else None
    return keyed_op(start, end, process, f, invoked, value, outcome, error="timeout")


def empty_take(start: float, end: float, process: int = 9, zxid: int | None = None) -> Any:
    fields: dict[str, Any] = {"key": 1, "error": ["no-node", "empty"]}
    if zxid is not None:
        fields["position"] = EPOCH_1 | zxid
    return keyed_op(start, end, process, "take", None, None, "fail", **fields)


def check_queue(*parts: Any) -> CheckResult:
    return QueueRecipeChecker().check(build_history(*parts), UnlimitedBudget())


PUT_A = put(0, 1, 0, 3)
PUT_B = put(2, 3, 1, 5)
TAKE_A = take(4, 5, 0, 0, 7)
TAKE_B = take(6, 7, 1, 1, 9)
DRAINED = empty_take(20, 21)


@pytest.mark.parametrize(
    "parts",
    [
        [PUT_A, PUT_B, TAKE_A, TAKE_B, DRAINED],
        # The responses arrive out of order.
        [PUT_A, PUT_B, take(4, 9, 0, 0, 7), take(4.5, 5, 1, 1, 9), DRAINED],
        # The indeterminate take removed item 0.
        [PUT_A, PUT_B, unsuccessful_op("take", 4, 5, 3, "info", [0, 100]), TAKE_B, DRAINED],
        [PUT_A, PUT_B, unsuccessful_op("take", 4, 5, 3, "info"), TAKE_B, DRAINED],
        [PUT_A, unsuccessful_op("put", 2, 3, 7, "info", 101), TAKE_A, DRAINED],  # Not applied.
        [PUT_A, unsuccessful_op("put", 2, 3, 7, "info", 101), TAKE_A, TAKE_B, DRAINED],  # Applied.
        # The indeterminate take had no effect.
        [PUT_A, unsuccessful_op("take", 4, 5, 3, "info", [0, 100]), take(6, 7, 1, 0, 9), DRAINED],
        [PUT_A, unsuccessful_op("put", 2, 3, 7, "fail", 101), TAKE_A, DRAINED],
        [empty_take(0, 0.5), PUT_A, TAKE_A, DRAINED],
        [PUT_A, empty_take(3.5, 6), TAKE_A, DRAINED],  # Concurrent with a take.
        [PUT_A, empty_take(3.5, 6, zxid=7), TAKE_A, DRAINED],
        [PUT_A, empty_take(0.5, 2, zxid=2), TAKE_A, DRAINED],
        [PUT_A, empty_take(0.5, 2), TAKE_A, DRAINED],  # Concurrent with the put.
    ],
)
def test_lossless_fifo_histories_are_valid(parts: list[Any]) -> None:
    result = check_queue(*parts)
    assert (result.verdict, result.data["violations"]) == ("valid", {})


@pytest.mark.parametrize(
    ("parts", "rule"),
    [
        ([PUT_A, TAKE_A, take(6, 7, 1, 0, 9), DRAINED], FindingCode.DUPLICATE_DELIVERY.rule),
        # One value is delivered as two items.
        (
            [PUT_A, TAKE_A, take(6, 7, 1, 1, 9, value=100), DRAINED],
            FindingCode.DUPLICATE_DELIVERY.rule,
        ),
        ([PUT_A, TAKE_A, take(6, 7, 1, 5, 9), DRAINED], UNEXPECTED_ITEM),
        # The take returns the other item's value.
        ([PUT_A, PUT_B, take(4, 5, 0, 0, 7, value=101), DRAINED], COPIED_ITEM),
        # Taken before its put.
        ([PUT_A, take(1.2, 1.5, 0, 1, 7), PUT_B, DRAINED], PREMATURE_ITEM),
        (
            [PUT_A, unsuccessful_op("put", 2, 3, 7, "fail", 101), TAKE_A, TAKE_B, DRAINED],
            REJECTED_ITEM,
        ),
        # Item 0 was in the queue, but was skipped.
        ([PUT_A, PUT_B, take(4, 5, 0, 1, 7), take(6, 7, 1, 0, 9), DRAINED], ITEM_LOST),
        (
            [PUT_A, PUT_B, take(4, 5, 0, 1, 7), take(4, 7, 1, 0, 9), DRAINED],
            FindingCode.OUT_OF_ORDER_DELIVERY.rule,
        ),
        (
            [PUT_A, PUT_B, take(4, 5, 0, 0, 9), take(6, 7, 1, 1, 7), DRAINED],
            FindingCode.OUT_OF_ORDER_DELIVERY.rule,
        ),
        (
            [put(0, 1, 1, 3), put(2, 3, 0, 5), take(4, 5, 0, 0, 7), take(6, 7, 1, 1, 9), DRAINED],
            FindingCode.OUT_OF_ORDER_DELIVERY.rule,
        ),
        ([PUT_A, PUT_B, TAKE_A, DRAINED], ITEM_LOST),
        ([PUT_A, PUT_B, TAKE_B, DRAINED], ITEM_LOST),
        # The indeterminate take cannot account for item 1.
        ([PUT_A, PUT_B, unsuccessful_op("take", 4, 5, 3, "info", [0, 100]), DRAINED], ITEM_LOST),
        ([PUT_A, empty_take(3, 3.5), TAKE_A, DRAINED], ITEM_LOST),
        # The item was in the queue at the zxid of the empty take.
        ([PUT_A, empty_take(3.5, 6, zxid=6), TAKE_A, DRAINED], ITEM_LOST),
        # The item was not yet in the queue at the zxid of the take.
        ([PUT_A, take(0.5, 5, 0, 0, 2), DRAINED], PREMATURE_ITEM),
        (
            [
                PUT_B,
                unsuccessful_op("put", 4, 5, 7, "info", 100),
                take(6, 7, 0, 0, 7),
                TAKE_B,
                DRAINED,
            ],
            RENUMBERED_ITEM,
        ),
        (
            [put(0, 1, 0, 9), put(2, 3, 1, 10), take(4, 5, 0, 0, 11), put(6, 7, 2, 10)],
            FindingCode.OUT_OF_ORDER_DELIVERY.rule,
        ),
        # A put reuses the zxid of a take.
        (
            [PUT_A, TAKE_A, put(6, 7, 1, 7), take(8, 9, 1, 1, 9), DRAINED],
            FindingCode.OUT_OF_ORDER_DELIVERY.rule,
        ),
        # Two takes share a zxid.
        (
            [PUT_A, PUT_B, TAKE_A, take(4.5, 7, 1, 1, 7), DRAINED],
            FindingCode.OUT_OF_ORDER_DELIVERY.rule,
        ),
        # Two puts share a zxid.
        (
            [PUT_A, put(0.5, 3, 1, 3), TAKE_A, TAKE_B, DRAINED],
            FindingCode.OUT_OF_ORDER_DELIVERY.rule,
        ),
    ],
)
def test_lost_duplicated_or_reordered_item_reports_its_rule(parts: list[Any], rule: Rule) -> None:
    result = check_queue(*parts)
    assert result.verdict == "invalid"
    assert result.message is not None and result.message.startswith(rule.label)


def test_duplicate_take_report_shows_both_takes() -> None:
    history = build_history(PUT_A, TAKE_A, take(4.5, 7, 1, 0, 9), DRAINED)
    result = QueueRecipeChecker().check(history, UnlimitedBudget())
    assert result.message == (
        "taken twice: process 0 and process 1 both took item 0 of queue 1, at zxid 1:7 and "
        "at zxid 1:9"
    )
    [anomaly] = result.anomalies
    assert history.ops[anomaly.proof.culprit].process == 1 and {
        e.kind for e in anomaly.proof.cycle
    } == {"rw"}


def test_lost_item_report_includes_evidence() -> None:
    result = check_queue(PUT_A, PUT_B, TAKE_A, DRAINED)
    assert result.message == (
        "item lost: process 11 had put 101 as item 1 of queue 1 at zxid 1:5, but process 9"
        " found the queue empty, and no client had tried to take item 1 by then"
    )


@pytest.mark.parametrize(
    "parts",
    [
        [],
        [PUT_A],
        [PUT_A, PUT_B, TAKE_A],  # Not drained.
        [PUT_A, TAKE_A, empty_take(0.5, 6)],  # The empty take began before the put returned.
        [
            PUT_A,
            [(4, 0, "invoke", "take", None, KEY), (5, 0, "ok", "take", [0, 100], KEY)],
            DRAINED,
        ],
    ],
)
def test_history_with_insufficient_information_is_unknown(parts: list[Any]) -> None:
    assert check_queue(*parts).verdict == "unknown"


def random_valid_ops(rng: Random) -> list[Any]:
    """Generate a linearizable queue history with some lost responses, drained at the end."""
    parts = []
    items = list[list[int]]()
    number = 0
    for step in range(rng.randrange(4, 40)):
        time = 10 * step
        start = time - rng.randrange(1, 60)
        end = time + rng.randrange(1, 60)
        is_indeterminate = rng.random() < 0.15
        has_item = True
        if rng.random() < 0.5:
            if not is_indeterminate or rng.random() < 0.5:
                items.append([number, 100 + step])
                number += rng.randrange(1, 3)
            item = items[-1] if items else [0, 0]
            completion = ("info", 100 + step) if is_indeterminate else ("ok", item)
            f = "put"
            invoked = 100 + step
        else:
            f = "take"
            invoked = None
            has_item = bool(items)
            item = items[0] if items else [0, 0]
            if items and (not is_indeterminate or rng.random() < 0.5):
                items.pop(0)
            completion = ("info", item) if is_indeterminate else ("ok", item)
        fields: dict[str, Any] = {"key": 1, "position": EPOCH_1 | step + 1}
        if not has_item:
            parts.append(empty_take(start, end, step, zxid=step + 1))
            continue
        if is_indeterminate:
            fields = {"key": 1, "error": "timeout"}
        parts.append(
            [
                (start, step, "invoke", f, invoked, KEY),
                (end, step, completion[0], f, completion[1], fields),
            ]
        )
    for item in items:
        time += 100
        parts.append(take(time, time + 1, 1000 + time, item[0], time, value=item[1]))
    return [*parts, empty_take(time + 200, time + 201, 9999)]


@pytest.mark.slow
def test_correct_histories_have_no_false_positives(seeds: Seeds) -> None:
    for seed in seeds(400):
        parts = random_valid_ops(Random(seed))
        result = check_queue(*parts)
        if result.message != "nothing was taken":
            assert result.verdict == "valid", (result.message, parts)


@pytest.mark.slow
@pytest.mark.parametrize("mutation", ["again", "never", "swapped"])
def test_single_mutated_take_is_always_detected(mutation: str, seeds: Seeds) -> None:
    checked = 0
    for seed in seeds(150):
        rng = Random(f"{mutation}/{seed}")
        parts = random_valid_ops(rng)
        ok_takes = [part for part in parts if part[1][2:4] == ("ok", "take")]
        put_numbers = {part[1][4][0] for part in parts if part[1][2:4] == ("ok", "put")}
        maybe_taken = {part[1][4][0] for part in parts if part[1][2:4] == ("info", "take")}
        ok_takes = [part for part in ok_takes if part[1][4][0] in put_numbers - maybe_taken]
        if len(ok_takes) < 2:
            continue
        checked += 1
        first, second = rng.sample(ok_takes, 2)
        if mutation == "again":
            parts.append(take(9e4, 9e4 + 1, 8888, first[1][4][0], 90_000, value=first[1][4][1]))
        elif mutation == "never":
            parts.remove(first)
        else:
            parts = [part for part in parts if part is not first and part is not second]
            parts += [_with_item(first, second[1][4]), _with_item(second, first[1][4])]
        assert check_queue(*parts).verdict == "invalid", (first, second, parts)
    assert checked > seeds.case_count / 2


def _with_item(part: Any, item: Any) -> Any:
    return [part[0], (*part[1][:4], item, *part[1][5:])]
