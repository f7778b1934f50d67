"""Compare `QueueChecker` with a brute-force search for an execution of a correct queue."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import permutations
from random import Random
from typing import Any, NamedTuple

import pytest

from tests.support.builders.histories import build_history, keyed_op
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.properties.queues import QueueChecker, TotalQueueChecker

END = 100  # When a client finds the queue empty.


class Request(NamedTuple):
    f: str
    value: int | None
    outcome: str
    start: int
    end: int


def has_execution(requests: Sequence[Request], *, duplicates: bool) -> bool:
    """Try each order of the requests that did not fail, on a queue that must end up empty."""
    possible = [request for request in requests if request.outcome != "fail"]
    return any(
        _obeys_real_time(order) and _can_end_empty(order, frozenset(), duplicates)
        for order in permutations(possible)
    )


def _obeys_real_time(order: Sequence[Request]) -> bool:
    return not any(
        later.outcome == "ok" and later.end < earlier.start
        for i, earlier in enumerate(order)
        for later in order[i + 1 :]
    )


def _can_end_empty(order: Sequence[Request], queue: frozenset[Any], duplicates: bool) -> bool:
    if not order:
        return not queue
    request = order[0]
    states = [queue] if request.outcome == "info" else []
    if request.f == "enqueue":
        states.append(queue | {request.value})
    elif request.outcome == "info":
        states += [queue - {value} for value in queue]
    elif request.value in queue:
        states.append(queue - {request.value})
        if duplicates:
            states.append(queue)
    return any(_can_end_empty(order[1:], state, duplicates) for state in states)


def check(requests: Sequence[Request], checker: TotalQueueChecker) -> CheckResult:
    rows = [keyed_op(END, END + 1, len(requests), "dequeue")]
    for process, (f, value, outcome, start, end) in enumerate(requests):
        argument = value if f == "enqueue" else None
        rows.append(keyed_op(start, end, process, f, argument, value, outcome, error="refused"))
    return checker.check(build_history(*rows), UnlimitedBudget())


def draw_request(f: str, value: int, earliest: int, rng: Random) -> Request:
    outcome = rng.choice(["ok", "ok", "ok", "info", "fail"])
    start = earliest + rng.randrange(10)
    is_known = f == "enqueue" or outcome == "ok"
    return Request(f, value if is_known else None, outcome, start, start + rng.randint(1, 5))


@pytest.mark.parametrize("duplicates", [False, True])
def test_checker_agrees_with_brute_force(seeds: Seeds, duplicates: bool) -> None:
    verdicts: Counter[bool] = Counter()
    for seed in seeds(300):
        rng = Random(seed)
        requests = [draw_request("enqueue", value, 0, rng) for value in (1, 2)]
        delivered = rng.choices((1, 2), k=rng.randint(1, 3))
        requests += [draw_request("dequeue", value, 3, rng) for value in delivered]
        is_correct = has_execution(requests, duplicates=duplicates)
        verdict = check(requests, QueueChecker(duplicates=duplicates)).verdict
        assert (verdict != "invalid") == is_correct, requests
        verdicts[is_correct] += 1
    assert verdicts.total() < 300 or min(verdicts[False], verdicts[True]) > 20


@pytest.mark.parametrize(
    ("enqueue", "delivery_count", "code"),
    [
        (Request("enqueue", 2, "fail", 0, 1), 1, FindingCode.ELEMENT_UNEXPECTED),
        (Request("enqueue", 2, "ok", 20, 21), 1, FindingCode.ELEMENT_UNEXPECTED),
        (Request("enqueue", 2, "ok", 0, 1), 2, FindingCode.DUPLICATE_DELIVERY),
    ],
    ids=["rejected", "premature", "repeated"],
)
def test_queue_forbids_what_total_queue_allows(
    enqueue: Request, delivery_count: int, code: FindingCode
) -> None:
    requests = [Request("enqueue", 1, "ok", 0, 1), Request("dequeue", 1, "ok", 2, 3), enqueue]
    requests += [Request("dequeue", 2, "ok", 10, 11)] * delivery_count

    result = check(requests, QueueChecker())

    assert check(requests, TotalQueueChecker()).verdict == "valid"
    assert result.findings[0].code == code and result.anomalies
    names_key = "duplicates: true" in result.findings[0].remedy
    assert names_key == (code is FindingCode.DUPLICATE_DELIVERY)
