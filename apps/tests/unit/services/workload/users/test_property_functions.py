"""Evaluations of Python properties, as apps/docs/reference/python-workloads.md defines them."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from http import cookiejar
from itertools import product
from random import Random
from typing import Any, NamedTuple

import httpx
import pytest
from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.apps.services.errors import WorkloadCodeError
from weaklink.apps.services.properties.assessment import Assessment, AssessmentStatus
from weaklink.apps.services.properties.evaluations import Evaluation, EvaluationPhase
from weaklink.apps.services.properties.functions import EvaluationContext, assess_function
from weaklink.apps.services.properties.operations import OperationLog
from weaklink.apps.services.properties.syntax import PythonProperty
from weaklink.apps.services.workload.login import LoginStep
from weaklink.apps.services.workload.queries import QueryExecutor
from weaklink.apps.services.workload.users.api import Indeterminate, User
from weaklink.apps.services.workload.users.client import UserClientFactory
from weaklink.apps.services.workload.users.property_run import (
    PropertyEvaluator,
    PropertyRun,
    PropertyTarget,
)
from weaklink.apps.services.workload.users.session import ServiceUrls
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.op import invoke

PROPERTY = PythonProperty("stored", "shop:stored")
URLS = ServiceUrls("api1", "http://api", {"api1": "http://api"}, {"api": ["api1"]})
ASKED = 10
RETURNED = 20
Function = Callable[[PropertyRun], Any]


class Order(NamedTuple):
    """An operation. `id` is None if its response was lost, and `end` if it is in progress."""

    outcome: str
    id: int | None
    start: int = 1
    end: int | None = 2


def build_log(orders: Sequence[Order]) -> OperationLog:
    log = OperationLog()
    for number, order in enumerate(orders):
        op = replace(invoke("order", {}, process=number, time=order.start), index=number)
        log.add(op)
        if order.end is not None:
            fields = {} if order.id is None else {"id": order.id}
            log.add(replace(op, type=order.outcome, value=fields, time=order.end))
    return log


class Evaluator:
    """Calls functions as the poller does: once before the workload, and once after it."""

    def __init__(self, runner: asyncio.Runner) -> None:
        system: Any = None
        users = UserClientFactory(User, (), 0, SECOND)
        queries = QueryExecutor(system, LoginStep(system, None))
        target = PropertyTarget(queries, {}, URLS, users, frozenset({"order"}), frozenset({"pay"}))
        self.inner = PropertyEvaluator(PROPERTY, lambda run: self._function(run), target)
        self._runner = runner

    def assess(
        self, function: Function, orders: Sequence[Order] = (), before: Function | None = None
    ) -> Assessment:
        log = build_log(orders)
        answers = []
        for self._function, operations in ((before or function, OperationLog()), (function, log)):
            context = EvaluationContext(ASKED, operations, ())
            answers.append(self._runner.run(self.inner.evaluate(context)))
        evaluation = Evaluation(EvaluationPhase.POLL, ASKED, RETURNED, answers[1])
        return assess_function(PROPERTY, evaluation, log, answers[0])


@pytest.fixture
def evaluator() -> Iterator[Evaluator]:
    async def close() -> None:
        evaluator.inner.close()

    with asyncio.Runner() as runner:
        evaluator = Evaluator(runner)
        yield evaluator
        runner.run(close())


def list_possible_effects(orders: Sequence[Order]) -> Iterator[list[Order]]:
    """Yield each set of operations that a correct system may have applied when it was read."""

    def list_choices(order: Order) -> list[bool]:
        if order.start > RETURNED:
            return [False]
        if order.end is None or order.outcome == "info" or order.end > ASKED:
            return [False, True]
        return [order.outcome == "ok"]

    for choices in product(*map(list_choices, orders)):
        yield [order for order, is_applied in zip(orders, choices, strict=True) if is_applied]


def is_explained(method: str, orders: Sequence[Order], added: Sequence[int]) -> bool:
    """Search for applied operations, and for IDs that lost responses had, which yield `added`."""
    known = {order.id for order in orders if order.start <= RETURNED}
    fresh = [*(set(added) - known), -1]
    seen = Counter(added)
    for applied in list_possible_effects(orders):
        if method == "assert_count":
            if len(applied) == len(added):
                return True
            continue
        for ids in product(*([order.id] if order.id else fresh for order in applied)):
            stored = Counter(ids)
            if {
                "assert_exactly_once": seen == stored,
                "assert_at_least_once": seen >= stored and set(seen) == set(stored),
                "assert_at_most_once": seen <= stored,
            }[method]:
                return True
    return False


def generate_orders(rng: Random) -> list[Order]:
    """Return operations that either send repeating IDs, or receive unique ones."""
    are_sent = rng.random() < 0.5
    orders = []
    for number in range(1, rng.randint(1, 4) + 1):
        outcome = rng.choice(["ok", "ok", "fail", "info"])
        start, end = rng.choice([(1, 2), (1, 2), (1, 2), (1, 15), (12, 25), (22, 25)])
        received = number if outcome == "ok" else None
        orders.append(Order(outcome, rng.randint(1, 3) if are_sent else received, start, end))
    return orders


@pytest.mark.slow
@pytest.mark.parametrize(
    "method", ["assert_exactly_once", "assert_at_least_once", "assert_at_most_once", "assert_count"]
)
def test_assertion_agrees_with_brute_force(evaluator: Evaluator, seeds: Seeds, method: str) -> None:
    def compare(values: list[int]) -> Function:
        if method == "assert_count":
            return lambda run: run.assert_count("order", [(len(values),)])  # type: ignore[arg-type]
        return lambda run: getattr(run, method)("order.id", [(value,) for value in values])

    verdicts = Counter[bool]()
    for seed in seeds(80):
        rng = Random(seed)
        orders = generate_orders(rng)
        initial = rng.choice([[], [50], [50, 50]])
        added = [order.id or 90 + n for n, order in enumerate(orders) if rng.random() < 0.7]
        added += rng.choice([[], [], added[:1], [99]])
        assessment = evaluator.assess(compare(initial + added), orders, before=compare(initial))
        is_correct = is_explained(method, orders, added)
        expected = AssessmentStatus.HOLDS if is_correct else AssessmentStatus.WRONG
        assert assessment.status is expected, (orders, added, assessment)
        verdicts[is_correct] += 1
    assert min(verdicts[True], verdicts[False]) > 15


def test_operations_are_grouped_by_their_state_when_the_evaluation_began(
    evaluator: Evaluator,
) -> None:
    found: dict[str, list[int | None]] = {}

    def function(run: PropertyRun) -> None:
        for name in ("acknowledged", "rejected", "open", "operations"):
            found[name] = [order.get("id") for order in getattr(run, name)("order")]

    late = Order("ok", 4, end=15)
    pending = Order("ok", None, end=None)
    evaluator.assess(function, [Order("ok", 1), Order("fail", 2), Order("info", 3), late, pending])
    assert found == {
        "acknowledged": [1],
        "rejected": [2],
        "open": [3, 4, None],
        "operations": [1, 2, 3, 4, None],
    }


@pytest.mark.parametrize(
    ("function", "message"),
    [
        (lambda run: run.sq1, "AttributeError"),
        (lambda run: run.stub("pai"), "no stub service 'pai'"),
        (lambda run: run.stub("pay").aplied, "AttributeError"),
        (lambda run: run.acknowledged("orders"), "no operation 'orders'"),
        (lambda run: run.acknowledged(), "TypeError"),
        (lambda run: run.assert_exactly_once("order.id"), "TypeError"),
        (lambda run: run.assert_exactly_once("order.id", [], unique=True), "TypeError"),
        (lambda run: run.assert_exactly_once([1], [1]), "must name a field"),
        (lambda run: run.assert_exactly_once("order.id", [object()]), "one of its fields"),
        (lambda run: run.redis("GET key"), "each word separately"),
        (lambda run: False, "must use `assert`"),
    ],
)
def test_bug_ends_the_run(evaluator: Evaluator, function: Function, message: str) -> None:
    with pytest.raises(WorkloadCodeError, match=rf"test_property_functions\.py:\d+: .*{message}"):
        evaluator.assess(function)


def test_other_exception_is_a_failed_query_with_a_location(evaluator: Evaluator) -> None:
    assessment = evaluator.assess(lambda run: run.stub("pay").calls[0])
    assert assessment.status is AssessmentStatus.UNDECIDED  # No fault excuses it.
    assert "test_property_functions.py:" in assessment.message
    assert "IndexError" in assessment.message


def test_assertion_inside_a_library_is_a_failed_query(evaluator: Evaluator) -> None:
    assessment = evaluator.assess(lambda run: vars(cookiejar)["split_header_words"](run.url()))
    assert assessment.status is AssessmentStatus.FAILED


@pytest.mark.parametrize(
    ("status", "expected"), [(404, AssessmentStatus.WRONG), (503, AssessmentStatus.FAILED)]
)
def test_outage_discards_assertions(
    evaluator: Evaluator, monkeypatch: pytest.MonkeyPatch, status: int, expected: AssessmentStatus
) -> None:
    def function(run: PropertyRun) -> None:
        assert run.http.get("/orders").status_code == 200

    monkeypatch.setattr(httpx.HTTPTransport, "handle_request", lambda *_: httpx.Response(status))
    assert evaluator.assess(function).status is expected


def test_expired_login_is_renewed_within_the_evaluation(
    evaluator: Evaluator, monkeypatch: pytest.MonkeyPatch
) -> None:
    def function(run: PropertyRun) -> None:
        run.http.get("/orders")

    responses = map(httpx.Response, (200, 401, 200))
    monkeypatch.setattr(httpx.HTTPTransport, "handle_request", lambda *_: next(responses))
    assert evaluator.assess(function).status is AssessmentStatus.HOLDS


def test_response_that_looks_like_an_error_is_a_question(
    evaluator: Evaluator, monkeypatch: pytest.MonkeyPatch
) -> None:
    def ignore(run: PropertyRun) -> None:
        run.http.get("/orders")

    def accept(run: PropertyRun) -> None:
        run.user.accept_response(run.http.get("/orders"))

    def give_up(run: PropertyRun) -> None:
        if run.http.get("/orders").json()["error"]:
            raise Indeterminate

    monkeypatch.setattr(
        httpx.HTTPTransport, "handle_request", lambda *_: httpx.Response(200, json={"error": "x"})
    )
    assert evaluator.assess(ignore).code == "property-ambiguous-result"
    assert evaluator.assess(accept).status is AssessmentStatus.HOLDS
    assert evaluator.assess(give_up).is_unserved


@pytest.mark.parametrize("method", ["assert_exactly_once", "assert_at_most_once"])
@pytest.mark.parametrize(
    "page",
    [
        {"json": {"ids": [1], "weiter": True}},
        {"json": {"ids": [1]}, "headers": {"link": '</orders?page=2>; rel="next"'}},
    ],
)
def test_single_page_is_a_question(
    evaluator: Evaluator, monkeypatch: pytest.MonkeyPatch, method: str, page: dict[str, Any]
) -> None:
    def assess(*, accepts: bool) -> Assessment:
        def function(run: PropertyRun) -> None:
            response = run.http.get("/orders")
            if accepts:
                run.user.accept_response(response)
            getattr(run, method)("order.id", response.json()["ids"])

        orders = [Order("ok", 1), Order("ok", 2)]
        return evaluator.assess(function, orders, lambda run: getattr(run, method)("order.id", []))

    monkeypatch.setattr(
        httpx.HTTPTransport, "handle_request", lambda *_: httpx.Response(200, **page)
    )
    assert assess(accepts=False).code == "property-ambiguous-result"
    loss = "property-items-missing" if method == "assert_exactly_once" else None
    assert assess(accepts=True).code == loss


def test_misspelled_field_is_no_violation(evaluator: Evaluator) -> None:
    assessment = evaluator.assess(
        lambda run: run.assert_exactly_once("order.idd", []), [Order("ok", 1)]
    )
    assert assessment.status is AssessmentStatus.UNDECIDED
    assert "they have id" in assessment.message
