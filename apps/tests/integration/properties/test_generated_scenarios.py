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
from functools import cache
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from apps.tests.support.generators import order_store
from apps.tests.support.generators.order_store import Request, Scenario, draw_scenario
from apps.tests.support.oracles.order_store import (
    VALID,
    QueryTimes,
    describe_outcome,
    predict_outcomes,
)
from tests.support.fakes.virtual_time import VirtualTimeSelector
from tests.support.seeds import Seeds
from weaklink.apps.services.checkers.properties import PropertyChecker
from weaklink.apps.services.op_templates import parse_custom_operations
from weaklink.apps.services.properties import (
    absence,
    counting,
    evidence,
    expectations,
    operations,
    result_shapes,
    timing,
    values,
)
from weaklink.apps.services.properties.query_types import QueryResult
from weaklink.apps.services.properties.syntax import QueryProperty, parse_properties
from weaklink.apps.services.workload.poller import PropertyPoller
from weaklink.checker.base.budget import default_budget
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.json_path import parse_body, select_path
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.history.history import encode_jsonl_line, load_line_by_line
from weaklink.harness.history.op import NEMESIS, Op

pytestmark = pytest.mark.quick

# The first five seeds expose mutants that the others miss. If a mutant survives after a change to
# the generator, widen the range to 10,000 to find a new seed.
SEEDS = (2504, 2671, 2981, 5080, 6701, *range(1000))
QUERY_LATENCY_S = 0.1
OPERATIONS = parse_custom_operations(
    {"operations": {"order": {"post": "/", "json": {"id": "{unique}", "item": "{unique}"}}}}
)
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


class InMemoryRun:
    """The store, the clients and the clock of one scenario."""

    def __init__(self, scenario: Scenario) -> None:
        query = {"get": "/{order.id}" if scenario.is_lookup else "/"}
        (prop,) = parse_properties([order_store.build_property(scenario, query)], OPERATIONS)
        assert isinstance(prop, QueryProperty)
        self.scenario = scenario
        self.prop = prop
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
        history = load_line_by_line(b"".join(self._lines), "history.jsonl")
        return describe_outcome(PropertyChecker(self.prop).check(history, default_budget()))

    def list_replicas(self, query: ServiceRequest, addresses: object) -> list[str]:
        return []

    async def run_query(
        self, query: ServiceRequest, addresses: object, fields: Mapping[str, Any], replica: int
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
            response = order_store.render_lookup(self.scenario, rows, fields["id"])
        else:
            response = order_store.render_response(self.scenario, rows)
        if response is None:
            return QueryResult(None, not_found=True)
        value, is_text = parse_body(*response)
        return QueryResult(select_path(value, query.value_path or "@"), is_text)

    def _now(self) -> float:
        return -1 if self._origin is None else self._selector.now - self._origin

    def _record(self, op: Op) -> Op:
        op = replace(op, index=len(self._lines), time=round(self._now() * SECOND))
        self._lines.append(encode_jsonl_line(op))
        return op

    def _record_request(self, request: Request, event: str) -> None:
        value = {"item": request.number}
        if event == "ok" or not self.scenario.has_server_ids:
            value["id"] = request.id
        op = Op(index=0, time=0, process=request.number, type=event, f="order", value=value)
        self._poller.operations.add(self._record(op))

    def _record_fault(self) -> None:
        for value in (None, {"fault": "kill", "state": "installed", "targets": ["n1"]}):
            self._record(Op(index=0, time=0, process=NEMESIS, type="info", f="kill", value=value))

    async def _run_workload(self) -> None:
        loop = asyncio.get_running_loop()
        # In half of these scenarios, a fault excuses every failed query except the final one.
        if self.scenario.behavior == "query breaks" and len(self.scenario.requests) % 2 == 0:
            loop.call_later(order_store.QUERIES_BREAK_AT, self._record_fault)
        for request in self.scenario.requests:
            loop.call_later(request.invoked, self._record_request, request, "invoke")
            loop.call_later(request.completed, self._record_request, request, request.outcome)
        await asyncio.sleep(order_store.WORKLOAD_END)


def compare_with_oracle(scenario: Scenario) -> tuple[str, set[str]]:
    """Return the checker's outcome and the acceptable outcomes."""
    run = InMemoryRun(scenario)
    return run.execute(), predict_outcomes(scenario, run.queries)


@pytest.mark.slow
def test_verdicts_agree_with_the_oracle(seeds: Seeds) -> None:
    counts: Counter[object] = Counter()
    for seed in seeds(SEEDS):
        scenario = draw_scenario(random.Random(seed))
        outcome, acceptable = compare_with_oracle(scenario)
        assert outcome in acceptable, scenario
        verdict = outcome.split()[0]
        counts.update([outcome, scenario.behavior, scenario.mistake, (scenario.behavior, verdict)])
        for feature in ("form", "kind", "id_type", "shape", "occurs", "id_pool", *FLAGS):
            counts[feature, getattr(scenario, feature), verdict] += 1
        if len({outcome.split()[0] for outcome in acceptable}) > 1:
            counts["ambiguous"] += 1

    assert counts["ambiguous"] < len(SEEDS) / 100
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
    assert {key: counts[key] for key in required if counts[key] < 3} == {}


class Mutant(NamedTuple):
    """A change to the source of a function, and a behavior of the store that exposes it."""

    function: Callable[..., Any]
    old: str
    new: str
    behavior: str


_ELEMENTS = counting.assess_elements
_CLASSIFY = operations.OperationLog.classify
_ON_MISS = timing.EventuallyMonitor._on_miss
MUTANTS = {
    # Values
    "numbers compare by value": Mutant(
        values.equality_key, "str(int(value))", "str(value)", "correct"
    ),
    "large integers are exact": Mutant(
        values.equality_key, "int(value)", "int(float(value))", "mangles ids"
    ),
    "booleans are not numbers": Mutant(
        result_shapes._list_types, "is_number(value)", "isinstance(value, (int, float))", "correct"
    ),
    "strings are not parsed": Mutant(
        values.equality_key,
        "return value\n",
        "return value and (parse_numeral(str(value)) and str(parse_numeral(value)) or value)\n",
        "mangles ids",
    ),
    "text is read as the expected type": Mutant(
        values.parse_like, "if number is None else number", "", "correct"
    ),
    "text is a list of lines": Mutant(
        result_shapes.list_elements, "value.splitlines()", "[value]", "correct"
    ),
    "a row stands for its only column": Mutant(values.unwrap_single, "== 1", "< 0", "correct"),
    "a range has bounds": Mutant(
        expectations._check_range, "if distance else", "if False else", "loses"
    ),
    "a different shape is an error": Mutant(
        result_shapes.are_comparable, "return not", "return True or not", "correct"
    ),
    "a missing key is an error": Mutant(
        expectations._assess_emptiness,
        "if answer.path_missing:",
        "if answer.path_missing:\n        return HOLDS",
        "correct",
    ),
    "empty on a number is an error": Mutant(
        expectations._assess_emptiness,
        "isinstance(value, (int, float)) or is_zero_text",
        "False",
        "correct",
    ),
    # Counting
    "not lost": Mutant(_ELEMENTS, "find_lost(tally)", "none", "loses"),
    "not duplicated": Mutant(_ELEMENTS, "find_duplicated(tally)", "none", "duplicates"),
    "not applied after rejection": Mutant(
        _ELEMENTS, "find_applied_after_rejection(tally)", "none", "applies rejected"
    ),
    "not invented": Mutant(
        _ELEMENTS, "find_invented(tally, may_repeat=may_repeat)", "none", "invents"
    ),
    "a reused id needs two rows": Mutant(
        counting.find_lost, "if tally.distinct", "if True", "reuses ids"
    ),
    "at_most_once allows losses": Mutant(_ELEMENTS, "none if may_lose else", "", "loses"),
    "at_least_once allows duplicates": Mutant(
        _ELEMENTS, "none if may_repeat else", "", "duplicates"
    ),
    "distinct compares sets": Mutant(counting.tally_values, "prop.distinct", "False", "correct"),
    "ignore_others allows other values": Mutant(
        _ELEMENTS, "prop.ignore_others", "False", "invents"
    ),
    "the baseline is subtracted": Mutant(
        counting.tally_values, "result - initial", "result", "correct"
    ),
    "a surplus needs a baseline": Mutant(_ELEMENTS, "baseline is None", "False", "correct"),
    "a loss needs no baseline": Mutant(_ELEMENTS, " and not is_certain", "", "loses"),
    "an unknown id explains a row": Mutant(counting.find_invented, "> allowance", "> 0", "correct"),
    "an unknown id explains only one row": Mutant(
        counting.find_invented, "> allowance", "> 2 * allowance", "invents"
    ),
    "an unknown id may repeat if others do": Mutant(
        counting._allowance_for_repeats, "tally.values_repeat", "False", "correct"
    ),
    "an unknown id is otherwise new": Mutant(
        counting._allowance_for_repeats, "tally.values_repeat", "True", "duplicates"
    ),
    "an unknown outcome may have an effect": Mutant(
        _CLASSIFY, "call.is_indeterminate or", "", "correct"
    ),
    "a rejection has no effect": Mutant(
        _CLASSIFY, "call.is_indeterminate", "not call.is_ok", "applies rejected"
    ),
    "a concurrent operation may be missing": Mutant(_CLASSIFY, "> asked", "> returned", "correct"),
    "a concurrent operation may be present": Mutant(_CLASSIFY, "> returned", "> asked", "correct"),
    "a later operation explains nothing": Mutant(
        _CLASSIFY, "call.invoke.time > returned", "False", "duplicates briefly"
    ),
    "a count has a lower bound": Mutant(counting.assess_count, "low <= added", "added", "loses"),
    "a count has an upper bound": Mutant(
        counting.assess_count, "added <= high", "added", "duplicates"
    ),
    "a count includes the baseline": Mutant(
        counting.assess_count, "(baseline or 0)", "0", "correct"
    ),
    "a lookup that finds nothing is a loss": Mutant(
        expectations._assess_lookup,
        'wrong_result(AppFindingCode.PROPERTY_ITEMS_MISSING, "not found", is_shortfall=True)',
        "HOLDS",
        "loses",
    ),
    "a lookup compares the field": Mutant(
        expectations._assess_lookup, "return assessment", "return HOLDS", "reuses ids"
    ),
    "a lookup that never finds anything proves nothing": Mutant(
        evidence._question_url, "!= {True}", "is not None", "correct"
    ),
    "a not-found message is not a record": Mutant(
        absence.question_absence, "control and is_control_found", "False", "correct"
    ),
    "a pass needs compared values": Mutant(
        evidence._find_missing_query_evidence, "not name or compared", "True", "rejects all"
    ),
    # Time
    "always covers every evaluation": Mutant(
        timing.AlwaysMonitor.conclude, "in self._problems", "in ()", "duplicates briefly"
    ),
    "always needs its final evaluation": Mutant(
        timing.AlwaysMonitor.conclude,
        "return self._conclude_incomplete()",
        "return PropertyConclusion(Assessment(AssessmentStatus.HOLDS))",
        "query breaks",
    ),
    "eventually must keep holding": Mutant(
        timing.EventuallyMonitor._on_hold, "self._property.settle", "0", "duplicates later"
    ),
    "eventually tolerates a wrong result": Mutant(
        _ON_MISS, ">= self._timeout", ">= 0", "duplicates briefly"
    ),
    "progress extends the wait": Mutant(
        _ON_MISS, "assessment.distance < self._min_distance", "False", "slow"
    ),
    "within limits the time without progress": Mutant(
        _ON_MISS, "distance < self", "distance <= self", "stalls"
    ),
    "progress extends the wait only so far": Mutant(
        _ON_MISS, "self._total_timeout()", "inf", "crawls"
    ),
    "a result that still improves is unknown": Mutant(
        _ON_MISS, "self._relapses < 2", "False", "crawls"
    ),
}


@cache
def draw_default_scenarios() -> list[Scenario]:
    return [draw_scenario(random.Random(seed)) for seed in SEEDS]


@pytest.mark.parametrize("rule", MUTANTS)
@pytest.mark.real
@pytest.mark.nightly
def test_oracle_detects_broken_rule(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    function, old, new, behavior = MUTANTS[rule]
    source = textwrap.dedent(inspect.getsource(function))
    assert old in source, "the function has changed: update the mutant"
    namespace = dict(function.__globals__)
    exec(source.replace(old, new), namespace)
    for scenario in draw_default_scenarios():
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


def test_polling_does_not_repeat_every_lookup_while_one_stays_wrong() -> None:
    query = {"get": "/{order.id}", "expect": "not_empty"}
    (prop,) = parse_properties([{"name": "kept", "eventually": query}], OPERATIONS)
    assert isinstance(prop, QueryProperty)
    selector = VirtualTimeSelector()
    counts = Counter[int]()
    recorded = list[Op]()

    async def find_nothing(
        query: object, addresses: object, fields: Any, replica: int
    ) -> QueryResult:
        counts[fields["id"]] += 1
        return QueryResult(None, not_found=True)

    async def run_workload() -> None:
        for number in range(5):
            for event in ("invoke", "ok"):
                op = Op(index=0, time=0, process=0, type=event, f="order", value={"id": number})
                poller.operations.add(op)

    system: Any = SimpleNamespace(run_query=find_nothing, list_replicas=lambda *_: [])
    clock: Any = SimpleNamespace(now=lambda: round(selector.now * SECOND))
    poller = PropertyPoller([prop], system, {}, clock, recorded.append)
    loop: Any = asyncio.SelectorEventLoop(selector)
    loop.time = lambda: selector.now
    try:
        loop.run_until_complete(poller.poll_during(run_workload))
    finally:
        loop.close()
    assert [counts[number] for number in range(4)] == [2] * 4
    assert counts[4] > 10
    assert [len(op.value["lookups"]) for op in recorded] == [5, 5]
