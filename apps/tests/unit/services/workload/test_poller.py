"""Tests of the polling of properties in virtual time, with the verdict on what is recorded."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from tests.support.fakes.virtual_time import VirtualTimeSelector
from tests.support.seeds import Seeds
from weaklink.apps.services.checkers.properties import PropertyChecker
from weaklink.apps.services.properties.query_types import QueryFailure, QueryResult
from weaklink.apps.services.properties.syntax import parse_properties
from weaklink.apps.services.properties.watch_periods import apply_default_periods
from weaklink.apps.services.workload.http_query import QueryError
from weaklink.apps.services.workload.poller import PropertyPoller
from weaklink.checker.base.budget import default_budget
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.durations import SECOND
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.drivers.live.clocks import clocks_and_timers
from weaklink.harness.history.history import History
from weaklink.harness.history.op import PROPERTY_F, Op, invoke, ok

ERROR = ConnectionError("refused")
DECLARED = QueryError("busy", QueryFailure.DECLARED)
SERVED = QueryError("not yet", QueryFailure.SERVED)
Timeline = Callable[[float], Any]  # The result of a query, or its error, at a time in seconds.


class PolledRun(NamedTuple):
    result: CheckResult  # Of the first property.
    duration_s: float
    queries: int
    records: int

    @property
    def code(self) -> str:
        return self.result.findings[0].code if self.result.findings else "valid"


def poll(
    timeline: Timeline,
    *specs: dict[str, Any],
    workload_s: float = 0,
    is_live: bool = False,
    has_faults: bool = False,
    other: Timeline = lambda t: 0,
) -> PolledRun:
    """Poll properties during and after a workload that begins with one acknowledged order."""
    selector = VirtualTimeSelector()
    history = list[Op]()
    query_times = []
    entries = [{"name": str(index), **spec} for index, spec in enumerate(specs)]
    properties = [
        apply_default_periods(prop, None, is_simulated=not is_live, has_faults=has_faults)
        for prop in parse_properties(entries, None)
    ]
    clock = clocks_and_timers.ControllerClock()
    loop = asyncio.SelectorEventLoop(selector)

    def record(op: Op) -> None:
        history.append(replace(op, index=len(history), time=clock.now()))

    async def run_query(query: ServiceRequest, *_: Any) -> QueryResult:
        query_times.append(selector.now)
        result = (other if query.get == "/other" else timeline)(selector.now)
        await asyncio.sleep(0.01)
        if isinstance(result, Exception):
            raise result
        return QueryResult(result)

    async def run_workload() -> None:
        order = invoke("order", {"id": 1}, process=0)
        for op in (order, ok(order, {"id": 1})):
            record(op)
            poller.operations.add(history[-1])
        while selector.now < workload_s:
            await asyncio.sleep(0.25)
            clock.now()

    system: Any = SimpleNamespace(run_query=run_query, list_replicas=lambda *_: [])
    poller = PropertyPoller(properties, system, {}, clock, record)
    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=lambda: loop) as runner:
        time = SimpleNamespace(monotonic_ns=lambda: round(selector.now * SECOND))
        patch.setattr(clocks_and_timers, "time", time)
        patch.setattr(loop, "time", lambda: selector.now)
        runner.run(poller.query_baselines())
        clock.start(0)
        runner.run(poller.poll_during(run_workload))
    assert not clock.stalled_time
    result = PropertyChecker(properties[0], is_live=is_live).check(
        History(history), default_budget()
    )
    records = sum(op.f == PROPERTY_F for op in history)
    return PolledRun(result, selector.now, len(query_times), records)


def eventually(**query: Any) -> dict[str, Any]:
    return {"eventually": {"get": "/", "expect": 0, "within": "5s", "settle": "30s", **query}}


def always(**query: Any) -> dict[str, Any]:
    return {"always": {"get": "/", "expect": 0, "within": "5s", **query}}


@pytest.mark.parametrize(
    ("timeline", "code"),
    [
        pytest.param(lambda t: 0, "valid", id="holds"),
        pytest.param(lambda t: max(0, 60 - int(t)), "valid", id="slow progress"),
        pytest.param(lambda t: SERVED if t < 3 else 0, "valid", id="not yet"),
        pytest.param(lambda t: max(3, 60 - int(t)), "property-wrong-value", id="stuck"),
        pytest.param(lambda t: 1 + int(t) % 2, "property-wrong-value", id="oscillates"),
        pytest.param(lambda t: 999 - int(t), "property-still-converging", id="too slow"),
        pytest.param(lambda t: int(t > 25), "property-wrong-value", id="breaks late"),
        pytest.param(lambda t: int(10 < t < 17), "valid", id="breaks briefly"),
        pytest.param(lambda t: int(t % 10 > 6), "property-wrong-value", id="keeps breaking"),
        pytest.param(
            lambda t: ERROR if 10 < t < 17 else 0, "property-query-failed", id="fails briefly"
        ),
        pytest.param(lambda t: ERROR if t > 10 else 0, "property-query-failed", id="fails late"),
        pytest.param(lambda t: ERROR if 4 < t < 7 else 1, "property-wrong-value", id="flaky"),
        pytest.param(lambda t: {"n": 0}, "property-shape-mismatch", id="wrong shape"),
    ],
)
def test_verdict_of_eventually(timeline: Timeline, code: str) -> None:
    assert poll(timeline, eventually()).code == code


@pytest.mark.parametrize(
    ("timeline", "code"),
    [
        pytest.param(lambda t: 0, "valid", id="holds"),
        pytest.param(lambda t: int(3 < t < 5), "property-wrong-value", id="during the workload"),
        pytest.param(lambda t: int(20 < t < 22), "property-wrong-value", id="while settling"),
        pytest.param(lambda t: ERROR if t > 3 else 0, "property-query-failed", id="fails late"),
        pytest.param(
            lambda t: DECLARED if 38 < t < 43 else 0, "valid", id="final query is retried"
        ),
        pytest.param(lambda t: ERROR if t < 4 else 0, "valid", id="starts slowly"),
        pytest.param(lambda t: ERROR if t < 25 else 0, "property-query-failed", id="starts late"),
        pytest.param(
            lambda t: ERROR if int(t) == 4 else 0, "property-query-failed", id="fails once"
        ),
        pytest.param(lambda t: ERROR if int(t) % 2 else 0, "property-query-failed", id="flaky"),
        pytest.param(lambda t: "NaN" if t < 2 else 0, "property-wrong-value", id="shape is known"),
    ],
)
def test_verdict_of_always(timeline: Timeline, code: str) -> None:
    assert poll(timeline, always(), eventually(get="/other"), workload_s=10).code == code


def test_polling_backs_off_and_ends_at_the_deadline() -> None:
    run = poll(lambda t: 1, eventually(within="100s"))
    assert 100 <= run.duration_s < 101 and run.records == 2 and run.queries < 30


@pytest.mark.slow
@pytest.mark.parametrize("result", [0, 1, DECLARED])
def test_long_run_records_few_evaluations_but_counts_all(result: Any) -> None:
    run = poll(lambda t: result, always(), workload_s=600)
    assert run.records < 15
    assert run.result.data["evaluated"] + run.result.data["failed_queries"] == run.queries > 500


EACH_ORDER = {"get": "/", "expect": {"contains_each": "{order.id}"}}
ZERO = {"get": "/", "expect": 0}


def charged_at(*times_s: float) -> Timeline:
    return lambda t: [1 for time_s in times_s if t > time_s]


@pytest.mark.slow
def test_simulation_passes_exactly_if_order_is_charged_once_in_time(seeds: Seeds) -> None:
    for seed in seeds(12):
        rng = random.Random(seed)
        first = rng.choice([0, rng.uniform(1, 599), rng.uniform(602, 900)])
        charges = [first, first + rng.uniform(0, 120)][: rng.randint(1, 2)]
        run = poll(charged_at(*charges), {"eventually": EACH_ORDER}, has_faults=True)
        is_correct = len(charges) == 1 and first < 600
        assert run.result.verdict == ("valid" if is_correct else "invalid")
        assert run.queries < 80 and run.records < 8
        if is_correct:
            assert first - 1 <= run.result.data.get("delay_ns", 0) / SECOND <= 1.2 * first + 1


def test_explicit_periods_are_not_extended() -> None:
    spec = {"eventually": EACH_ORDER | {"within": "30s", "settle": "2s"}}
    assert poll(charged_at(60), spec, has_faults=True).code == "property-items-missing"
    assert poll(charged_at(0, 60), spec, has_faults=True).code == "valid"


def test_only_surplus_of_stub_calls_is_reported_early() -> None:
    def compensated(t: float) -> list[int]:
        if t > 90:
            return [1]
        return [1, 1] if t else []

    assert poll(compensated, {"eventually": EACH_ORDER}).code == "valid"
    calls = {"applied": "POST /charges", "expect": EACH_ORDER["expect"]}
    run = poll(charged_at(0, 0), {"eventually": calls})
    assert run.code == "property-items-duplicated" and run.duration_s < 32


def test_always_alone_watches_after_faults_until_it_is_violated() -> None:
    late = poll(lambda t: int(t > 120), {"always": ZERO}, workload_s=4, has_faults=True)
    assert late.code == "property-wrong-value" and late.queries < 50
    early = poll(lambda t: int(1 < t < 3), {"always": ZERO}, workload_s=4, has_faults=True)
    assert early.code == "property-wrong-value" and early.duration_s < 5


def test_late_work_for_another_property_revokes_a_pass() -> None:
    specs = {"eventually": EACH_ORDER}, {"eventually": ZERO | {"get": "/other"}}
    for charges, code in (([0], "valid"), ([0, 300], "property-items-duplicated")):
        assert poll(charged_at(*charges), *specs, other=lambda t: int(t < 300)).code == code


def test_live_run_names_the_key_that_extends_its_watch() -> None:
    for spec in ({"eventually": ZERO}, {"always": ZERO}):
        data = poll(lambda t: 0, spec, is_live=True, has_faults=True).result.data
        assert data["settle_ns"] == 2 * SECOND and "`settle`" in data["evidence"]
    failed = poll(charged_at(60), {"eventually": EACH_ORDER}, is_live=True)
    assert failed.duration_s < 32 and "`within: 2m`" in failed.result.data["warning"]
    longer = {"eventually": EACH_ORDER | {"within": "2m"}}
    assert poll(charged_at(60), longer, is_live=True).code == "valid"


def test_baseline_is_subtracted() -> None:
    run = poll(lambda t: [7, 1] if t else [7], eventually(expect={"contains_each": "{order.id}"}))
    assert run.code == "valid"
    assert (run.result.data["compared"], run.result.data["settle_ns"]) == (1, 30 * SECOND)
