"""The checker of `acked-queue`, and its agreement with a search through all executions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import MS, build_history, keyed_op, pending_op
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.properties.acked_queue import AckedQueueChecker
from weaklink.harness.history.history import Call

REDELIVERY_MS = 100


def send(start: float, f: str, value: int, outcome: str = "ok") -> list[Any]:
    return keyed_op(start, start + 1, int(start), f, value, value, outcome)


def receive(start: float, value: int | None, outcome: str = "ok", **fields: Any) -> list[Any]:
    return keyed_op(start, start + 1, int(start), "receive", None, value, outcome, **fields)


def check(*ops: list[Any], confirmed: bool = True, is_declared: bool = True) -> CheckResult:
    redelivery_time = REDELIVERY_MS * MS if is_declared else None
    checker = AckedQueueChecker(redelivery_time, confirmed_acks=confirmed)
    return checker.check(build_history(*ops), UnlimitedBudget())


PUT = send(0, "enqueue", 1)
GET = receive(2, 1)
ACK = send(4, "ack", 1)
QUIET = [receive(50, None), receive(151, None, "fail", error="empty")]


@pytest.mark.parametrize(
    ("ops", "code"),
    [
        ([PUT, GET, ACK, QUIET[0]], None),
        ([PUT, GET, send(4, "ack", 1, "info"), *QUIET], None),
        ([PUT, GET, send(4, "ack", 1, "info"), receive(6, 1), *QUIET], None),
        ([PUT, GET, receive(3.5, 1), ACK, *QUIET], None),
        ([PUT, GET, ACK, send(6, "enqueue", 2, "info"), *QUIET], None),
        ([PUT, *QUIET], "element-lost"),
        ([PUT, GET, send(4, "reject", 1), *QUIET], "element-lost"),
        ([PUT, GET, send(4, "abandon", 1, "info"), *QUIET], "element-lost"),
        ([PUT, GET, send(4, "ack", 1, "fail"), *QUIET], "element-lost"),
        ([PUT, receive(2, None, "info"), *QUIET], "element-lost"),
        ([PUT, GET, ACK, receive(6, 1)], "delivery-after-ack"),
        ([PUT, receive(2, 7)], "element-unexpected"),
        ([send(0, "enqueue", 1, "fail"), GET], "element-unexpected"),
        ([GET, send(4, "enqueue", 1)], "element-unexpected"),
        ([PUT, GET, ACK], "no-final-read"),
        ([PUT, QUIET[0], receive(150, None)], "no-final-read"),
        ([PUT, receive(70, None, "info"), *QUIET], "no-final-read"),
        ([PUT, receive(70, None, "fail", error="unavailable"), *QUIET], "no-final-read"),
        ([PUT, pending_op(2, 2, "receive", None, key=1), *QUIET], "no-final-read"),
        (QUIET, "no-successful-operations"),
        ([PUT, send(2, "enqueue", 1)], "malformed-history"),
    ],
)
def test_history_gets_its_code(ops: list[list[Any]], code: str | None) -> None:
    assert [finding.code for finding in check(*ops).findings] == ([code] if code else [])


def test_unconfirmed_ack_allows_another_delivery() -> None:
    assert check(PUT, GET, ACK, receive(6, 1), *QUIET, confirmed=False).verdict == "valid"


def test_missing_value_is_unknown_without_a_redelivery_time() -> None:
    result = check(PUT, *QUIET, is_declared=False)
    assert result.verdict == "unknown"
    assert "redelivery_time" in result.findings[0].remedy


def test_proof_of_a_loss_shows_the_last_delivery() -> None:
    (anomaly,) = check(PUT, GET, receive(4, 1), *QUIET).anomalies
    assert anomaly.proof.ops == (0, 4, 8)
    assert [(edge.source.op, edge.target.op) for edge in anomaly.proof.cycle] == [(0, 8), (8, 0)]


def can_execute(
    calls: Sequence[Call], queue: frozenset[int], *, confirmed: bool, gone: frozenset[int]
) -> bool:
    """Try every order of the calls on a correct queue, with and without each uncertain effect.

    The values in `gone` must not remain in the queue.
    """
    if not calls:
        return queue.isdisjoint(gone)
    certain = [call for call in calls if call.is_ok and (confirmed or call.invoke.f != "ack")]
    for call in calls:
        if any(other.end_time < call.invoke.time for other in certain):
            continue
        f = call.invoke.f
        states = set()
        if f == "receive" and call.is_ok and call.result not in (None, *queue):
            continue
        if f == "enqueue" and not call.is_failed:
            states.add(queue | {call.invoke.value})
        if f == "ack" and not call.is_failed:
            states.add(queue - {call.invoke.value})
        if not (states and call in certain):
            states.add(queue)
        rest = [other for other in calls if other is not call]
        if any(can_execute(rest, s, confirmed=confirmed, gone=gone) for s in states):
            return True
    return False


def generate_calls(rng: Random) -> list[list[Any]]:
    """Return concurrent calls on two values, in which only a receiver settles a value."""
    ops: list[list[Any]] = []

    def add(start: int, f: str, value: int | None, result: int | None) -> tuple[int, bool]:
        end = start + rng.randint(1, 6)
        outcome = rng.choice(["ok", "ok", "ok", "ok", "info", "fail"])
        ops.append(keyed_op(start, end, len(ops), f, value, result, outcome))
        return end, outcome == "ok"

    for value in (1, 2)[: rng.randint(1, 2)]:
        add(rng.randint(0, 6), "enqueue", value, value)
    for _ in range(rng.randint(0, 3)):
        result = rng.choice([1, 1, 1, 2, None])
        end, is_ok = add(rng.randint(0, 25), "receive", None, result)
        if is_ok and result:
            add(end + 1, rng.choice(["ack", "ack", "ack", "reject"]), result, result)
    return ops


@pytest.mark.parametrize("count", [40, pytest.param(3000, marks=pytest.mark.slow)])
def test_verdicts_agree_with_brute_force(count: int, seeds: Seeds) -> None:
    verdicts: Counter[str] = Counter()
    for seed in seeds(count):
        rng = Random(seed)
        ops = generate_calls(rng)
        confirmed = rng.random() < 0.5
        ending = QUIET[: rng.choice([0, 1, 2, 2])]
        calls = build_history(*ops).calls
        durable = frozenset(c.invoke.value for c in calls if c.is_ok and c.invoke.f == "enqueue")
        is_safe = can_execute(calls, frozenset(), confirmed=confirmed, gone=frozenset())
        can_be_empty = can_execute(calls, frozenset(), confirmed=confirmed, gone=durable)
        verdict = check(*ops, *ending, confirmed=confirmed).verdict
        verdicts[verdict] += 1
        if not is_safe or (ending == QUIET and not can_be_empty):
            assert verdict == "invalid", seed
        elif not (can_be_empty and durable):
            assert verdict == "unknown", seed
        elif ending:
            assert verdict == "valid", seed
        else:
            assert verdict != "invalid", seed
    assert len(verdicts) == 3 or verdicts.total() < 40
