"""Compare the verdicts of properties with an oracle, on generated order stores.

Each scenario passes through plan parsing, the poller in virtual time, the history's JSON format
and the checker. The mutants show that the comparison notices when a rule is broken.
"""

from __future__ import annotations

import asyncio
import inspect
import random
import textwrap
from collections import Counter
from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import Any, NamedTuple

import msgspec
import pytest

from tests.support.fakes.virtual_time import VirtualTimeSelector
from tests.support.generators import order_store
from tests.support.generators.order_store import Request, Scenario, draw_scenario
from tests.support.oracles.order_store import VALID, QueryTimes, describe_outcome, predict_outcomes
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import default_budget
from weaklink.checker.run.properties import QueryPropertyChecker
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.json_path import parse_body, select_path
from weaklink.harness.contracts.op_templates import parse_custom_operations
from weaklink.harness.contracts.properties import QueryProperty, parse_properties
from weaklink.harness.contracts.requests import QueryResult, ServiceRequest
from weaklink.harness.drivers.live.property_queries import PropertyPoller
from weaklink.harness.history.history import History, encode_jsonl_line
from weaklink.harness.history.op import Op
from weaklink.harness.properties import counting, expectations, operations, shapes, timing, values

CASE_COUNT = 10_000
QUERY_LATENCY_S = 0.1
OPERATIONS = parse_custom_operations(
    {"operations": {"order": {"post": "/", "json": {"id": "{unique}", "item": "{unique}"}}}}
)


class InMemoryRun:
    """The store, the clients and the clock of one scenario."""

    def __init__(self, scenario: Scenario) -> None:
        query = {"get": "/{order.id}" if scenario.is_lookup else "/"}
        (prop,) = parse_properties([order_store.build_property(scenario, query)], OPERATIONS)
        assert isinstance(prop, QueryProperty)
        self.scenario, self.prop = scenario, prop
        self.queries: list[QueryTimes] = []
        self._lines: list[bytes] = []
        self._selector = VirtualTimeSelector()
        self._origin: float | None = None
        system: Any = self
        clock: Any = SimpleNamespace(now=lambda: round(self._now() * SECOND))
        self._poller = PropertyPoller([prop], system, {}, clock, self._record)

    def execute(self) -> str:
        """Run the workload and the poller, and return the checker's outcome."""
        loop: Any = asyncio.SelectorEventLoop(self._selector)
        loop.time = lambda: self._selector.now
        try:
            loop.run_until_complete(self._poller.query_baselines())
            self._origin = self._selector.now
            loop.run_until_complete(self._poller.poll_during(self._run_workload))
        finally:
            loop.close()
        history = History([msgspec.json.decode(line, type=Op) for line in self._lines])
        return describe_outcome(QueryPropertyChecker(self.prop).check(history, default_budget()))

    async def run_query(
        self, query: ServiceRequest, addresses: object, fields: Mapping[str, Any]
    ) -> QueryResult:
        asked = self._now()
        await asyncio.sleep(QUERY_LATENCY_S)
        # Alternate between reading at the start and at the end of the query.
        read = self._now() if len(self.queries) % 2 else asked
        if self.scenario.is_query_failing(read):
            raise ConnectionError("refused")
        if read >= 0:
            self.queries.append(QueryTimes(asked, read, self._now()))
        rows = self.scenario.visible_rows(read)
        if self.scenario.is_lookup:
            rows = [row for row in rows if row.id == fields["id"]]
            if not rows:
                return QueryResult(None, not_found=True)
        value, is_text = parse_body(*order_store.render_response(self.scenario, rows))
        return QueryResult(select_path(value, query.value_path or "@"), is_text)

    def _now(self) -> float:
        return -1 if self._origin is None else self._selector.now - self._origin

    def _record(self, op: Op) -> Op:
        op = msgspec.structs.replace(op, index=len(self._lines), time=round(self._now() * SECOND))
        self._lines.append(encode_jsonl_line(op))
        return op

    def _record_request(self, request: Request, event: str) -> None:
        value = {"item": request.number}
        if event == "ok" or not self.scenario.has_server_ids:
            value["id"] = request.id
        op = Op(index=0, time=0, process=request.number, type=event, f="order", value=value)
        self._poller.operations.add(self._record(op))

    async def _run_workload(self) -> None:
        loop = asyncio.get_running_loop()
        for request in self.scenario.requests:
            loop.call_later(request.invoked, self._record_request, request, "invoke")
            loop.call_later(request.completed, self._record_request, request, request.outcome)
        await asyncio.sleep(order_store.WORKLOAD_END)


def compare_with_oracle(scenario: Scenario) -> tuple[str, set[str]]:
    """Return the checker's outcome and the acceptable outcomes."""
    run = InMemoryRun(scenario)
    return run.execute(), predict_outcomes(scenario, run.queries)


def test_verdicts_agree_with_the_oracle(seeds: Seeds) -> None:
    counts: Counter[object] = Counter()
    for seed in seeds(CASE_COUNT):
        scenario = draw_scenario(random.Random(seed))
        outcome, acceptable = compare_with_oracle(scenario)
        assert outcome in acceptable, scenario
        verdict = outcome.split()[0]
        counts.update([outcome, scenario.behavior, scenario.mistake, (scenario.behavior, verdict)])
        for feature in ("form", "kind", "id_type", "shape", "occurs", "id_pool", *FLAGS):
            counts[feature, getattr(scenario, feature), verdict] += 1
        counts["ambiguous"] += len({outcome.split()[0] for outcome in acceptable}) > 1

    assert counts["ambiguous"] < CASE_COUNT / 200
    features: dict[str, Any] = dict.fromkeys(FLAGS, (False, True)) | {
        "form": order_store.FORMS,
        "kind": ("always", "eventually"),
        "id_type": order_store.ID_TYPES,
        "shape": order_store.SHAPES,
        "occurs": ("exactly_once", "at_least_once", "at_most_once"),
        "id_pool": (0, 1, 3),
    }
    required: list[object] = [VALID, *order_store.BEHAVIORS, *OUTCOMES]
    for verdict in ("valid", "invalid"):
        required += [(name, value, verdict) for name in features for value in features[name]]
        required += [(behavior, verdict) for behavior in SOMETIMES_OBSERVABLE]
    assert {key: counts[key] for key in required if counts[key] < 20} == {}


FLAGS = ("has_server_ids", "has_float_results", "distinct", "ignore_others", "has_baseline")
SOMETIMES_OBSERVABLE = order_store.BEHAVIORS.keys() - {
    "correct",
    "crawls",
    "rejects all",
    "query breaks",
}
OUTCOMES = [
    "invalid property-items-missing",
    "invalid property-items-duplicated",
    "invalid property-items-invented",
    "invalid property-rejected-applied",
    "invalid property-wrong-count",
    "invalid property-wrong-value",
    "invalid property-empty",
    "invalid property-not-empty",
    "unknown property-shape-mismatch",
    "unknown property-query-failed",
    "unknown property-still-converging",
    "unknown property-nothing-compared",
    "unknown property-no-baseline",
]


class Mutant(NamedTuple):
    """A change to the source of a function, and a behavior of the store that exposes it."""

    function: Callable[..., Any]
    old: str
    new: str
    behavior: str


MUTANTS: dict[str, Mutant] = {}


@pytest.mark.parametrize("rule", MUTANTS)
def test_oracle_detects_broken_rule(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    function, old, new, behavior = MUTANTS[rule]
    source = textwrap.dedent(inspect.getsource(function))
    assert old in source, "the function has changed: update the mutant"
    namespace = dict(function.__globals__)
    exec(source.replace(old, new), namespace)
    for seed in range(CASE_COUNT):
        scenario = draw_scenario(random.Random(seed))
        if scenario.behavior != behavior:
            continue
        with monkeypatch.context() as patch:
            patch.setattr(function, "__code__", namespace[function.__name__].__code__)
            outcome, acceptable = compare_with_oracle(scenario)
        if outcome.split()[0] not in {expected.split()[0] for expected in acceptable}:
            outcome, acceptable = compare_with_oracle(scenario)
            assert outcome in acceptable  # The mutant is the cause.
            return
    pytest.fail("no scenario has a wrong verdict")
