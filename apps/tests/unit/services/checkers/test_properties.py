"""Properties are checked from the query results and acknowledgments in a history."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders import histories
from tests.support.seeds import Seeds
from weaklink.apps.services.checkers.properties import PropertyChecker
from weaklink.apps.services.op_templates import parse_custom_operations
from weaklink.apps.services.properties.syntax import QueryProperty, parse_properties
from weaklink.checker.base.budget import default_budget
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.history.history import History
from weaklink.harness.history.op import PROPERTY_F, Op, fail, info, invoke, observation, ok
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.results.outcomes import compare_with_expected

OPERATIONS = parse_custom_operations(
    {
        "operations": {
            "order": {"put": "/orders/{id=unique}"},
            "never-run": {"delete": "/drafts/{order.id}"},
        }
    }
)
EVENTUALLY_PROPERTY = {
    "name": "each order is there",
    "eventually": {"sql": "select", "expect": {"contains_each": "{order.id}"}},
}
ALWAYS_PROPERTY = {
    "name": "each order is there",
    "always": {"sql": "select", "expect": {"contains_each": "{order.id}"}},
}


def order_ops(process: int, number: int, at: int, complete: Any, duration_s: int = 1) -> list[Op]:
    """Return the invocation, at second `at`, and the completion of an order."""
    invocation = invoke("order", {"id": number}, process=process, time=at * SECOND)
    completion = (
        complete(invocation, {"id": number}) if complete is ok else complete(invocation, "timeout")
    )
    return [invocation, replace(completion, time=(at + duration_s) * SECOND)]


def query_result(at: int, rows: Any, sent_at: int | None = None, **fields: Any) -> Op:
    """Return a query's result at second `at`. By default it was sent one second earlier."""
    line = {"property": "each order is there", "started": (sent_at or at - 1) * SECOND, **fields}
    return replace(
        observation(PROPERTY_F, line if fields else {**line, "phase": "final", "result": rows}),
        time=at * SECOND,
    )


def check_property(spec: dict[str, Any], *ops: Op) -> CheckResult:
    (prop,) = parse_properties([spec], OPERATIONS)
    assert isinstance(prop, QueryProperty)
    if "eventually" in spec and ops and ops[-1].f == PROPERTY_F:
        # Repeat the last result until it decides the property.
        last = ops[-1]
        delay = prop.within + SECOND
        value = last.value | {"started": last.value["started"] + delay}
        ops += (replace(last, time=last.time + delay, value=value),)
    return PropertyChecker(prop).check(build_history(*ops), default_budget())


def build_history(*ops: Op) -> History:
    lines = sorted(ops, key=lambda op: op.time)
    return History([replace(op, index=i) for i, op in enumerate(lines)])


def test_acknowledged_orders_are_required_and_indeterminate_optional() -> None:
    orders = [*order_ops(0, 1, 1, ok), *order_ops(1, 2, 2, info), *order_ops(2, 3, 3, fail)]
    assert check_property(EVENTUALLY_PROPERTY, *orders, query_result(20, [[1]])).verdict == "valid"
    assert (
        check_property(EVENTUALLY_PROPERTY, *orders, query_result(20, [[1], [2]])).verdict
        == "valid"
    )
    result = check_property(EVENTUALLY_PROPERTY, *orders, query_result(20, [[2]]))
    assert result.verdict == "invalid" and "1 of 1 missing: 1, still after 30 s" in result.message
    (anomaly,) = result.anomalies
    assert anomaly.proof.label == "missing" and anomaly.proof.ops == (0,)


def test_plot_of_lost_order_extends_to_the_next_fault() -> None:
    kills = [
        Op(
            index=0,
            process="nemesis",
            type="info",
            f="kill",
            time=at * SECOND,
            value={"description": target},
        )
        for at, target in ((5, "worker1"), (5, "worker1"), (9, "worker2"), (9, "worker2"))
    ]
    lines = [*order_ops(0, 1, 1, ok), *kills, query_result(20, [])]
    (anomaly,) = check_property(EVENTUALLY_PROPERTY, *lines).anomalies
    assert anomaly.message.endswith(" was acknowledged at 2 s, 3 s before kill worker1")
    start, end = ProofView(anomaly, build_history(*lines)).window
    assert start < 1 * SECOND and 5 * SECOND < end < 9 * SECOND


def test_order_pending_at_query_time_may_be_absent() -> None:
    orders = [*order_ops(0, 1, 1, ok), *order_ops(1, 2, 2, ok, duration_s=5)]
    assert check_property(ALWAYS_PROPERTY, *orders, query_result(5, [[1]])).verdict == "valid"
    assert (
        check_property(ALWAYS_PROPERTY, *orders, query_result(5, [[1], [2], [2]])).verdict
        == "invalid"
    )
    assert check_property(ALWAYS_PROPERTY, *orders, query_result(9, [[1]])).verdict == "invalid"


def test_failed_query_is_excused_at_startup_but_not_at_the_end() -> None:
    orders = order_ops(0, 1, 1, ok)
    failed_query = query_result(4, None, error="connection refused")
    assert (
        check_property(ALWAYS_PROPERTY, *orders, failed_query, query_result(6, [[1]])).verdict
        == "valid"
    )
    result = check_property(ALWAYS_PROPERTY, *orders, query_result(3, [[1]]), failed_query)
    assert result.verdict == "unknown" and result.has_code("property-query-failed")
    result = check_property(ALWAYS_PROPERTY, *orders, failed_query)
    assert result.verdict == "unknown" and "every query failed: connection" in result.message
    assert check_property(ALWAYS_PROPERTY, *orders).message == "the query never ran"


def test_headline_counts_in_the_users_own_nouns() -> None:
    orders = [*order_ops(0, 1, 1, ok), *order_ops(1, 2, 1, ok), *order_ops(2, 3, 1, info)]
    breaks = ', which breaks "each order is there"'
    lost, twice = (
        check_property(EVENTUALLY_PROPERTY, *orders, query_result(9, rows))
        for rows in ([2], [1, 2, 2])
    )
    assert lost.anomalies[0].headline == f"1 of 2 acknowledged orders lost{breaks}"
    assert twice.anomalies[0].headline == f"1 of 3 orders duplicated{breaks}"


def test_all_missing_orders_are_marked() -> None:
    orders = [*order_ops(0, 1, 1, ok), *order_ops(1, 2, 2, ok), *order_ops(2, 3, 3, ok)]
    (anomaly,) = check_property(EVENTUALLY_PROPERTY, *orders, query_result(9, [2])).anomalies
    assert len(anomaly.proof.blamed) == 2 and set(anomaly.proof.blamed) == set(anomaly.proof.ops)


def test_property_without_an_acknowledged_operation_is_unknown() -> None:
    result = check_property(EVENTUALLY_PROPERTY, *order_ops(0, 1, 1, fail), query_result(9, []))
    assert result.verdict == "unknown" and result.has_code("property-nothing-compared")


def test_operation_without_the_field_prevents_a_pass() -> None:
    invocation = invoke("order", {}, process=1, time=SECOND)
    lacking = [invocation, replace(ok(invocation, {}), time=2 * SECOND)]
    some = check_property(
        EVENTUALLY_PROPERTY, *order_ops(0, 1, 1, ok), *lacking, query_result(9, [1, 2])
    )
    assert some.verdict == "unknown" and some.has_code("missing-field")
    every = check_property(EVENTUALLY_PROPERTY, *lacking, query_result(9, [2]))
    assert every.has_code("property-shape-mismatch")


def test_shape_error_is_unknown_so_that_it_hides_no_violation() -> None:
    orders = order_ops(0, 1, 1, ok)
    result = check_property(EVENTUALLY_PROPERTY, *orders, query_result(9, [[1, "paid"]]))
    assert compare_with_expected("p", result, {"p": "invalid"}).exit_code == EXIT_UNKNOWN


def test_lookups_are_checked() -> None:
    query = {"get": "/{order.id}", "expect": "{order.id}", "not_found_on": 404}
    spec = {"name": "each order is there", "eventually": query}
    orders = order_ops(0, 1, 1, ok)
    assert (
        check_property(
            spec, *orders, query_result(9, None, lookups=[{"fields": {"id": 1}, "result": 1}])
        ).verdict
        == "valid"
    )
    result = check_property(
        spec, *orders, query_result(9, None, lookups=[{"fields": {"id": 1}, "result": None}])
    )
    assert result.findings[0].identity == {"found": "nothing"}


def test_failed_queries_are_excused_as_documented(seeds: Seeds) -> None:
    faults = histories.build_history(
        histories.fault_op(8200, "kill", fault="kill", state="installed", targets=["n1"]),
        histories.fault_op(10_200, "start", fault="kill", state="healed"),
    )
    (prop,) = parse_properties([{"name": "p", "always": {"get": "/", "expect": 0}}], None)
    verdicts = Counter[bool]()
    for seed in seeds(150):
        rng = Random(seed)
        is_live = rng.random() < 0.5
        recovery_s = rng.choice([None, 2, 8])
        kind = rng.choice(["unserved", "timeout", "served", "declared"])
        first = rng.randint(2, 20)
        failing = range(first, first + rng.choice([1, 1, 2, 4]))
        evaluations = [
            query_result(
                at,
                None,
                sent_at=at,
                property="p",
                phase="final" if at == 25 else "poll",
                **({"error": "x", "failure": kind} if at in failing else {"result": 0}),
            )
            for at in range(1, 26)
        ]
        window = range(9, 11 + (recovery_s or 5))
        outside = [at for at in failing if at not in window]
        is_excused = kind == "declared" or (
            kind != "served"
            and (
                len(outside) <= (is_live and kind == "timeout")
                or (recovery_s is None and first in window)
            )
        )
        checker = PropertyChecker(prop, recovery_s and recovery_s * SECOND, is_live=is_live)
        result = checker.check(build_history(*faults.ops, *evaluations), default_budget())
        assert result.verdict == ("valid" if is_excused else "unknown")
        assert all(finding.remedy for finding in result.findings)
        verdicts[is_excused] += 1
    assert min(verdicts[True], verdicts[False]) > 30


NOT_FOUND = {"result": None, "not_found": True}


@pytest.mark.parametrize(
    ("options", "answers", "verdict"),
    [
        ({"expect": "empty"}, [NOT_FOUND], "unknown"),
        ({"expect": "empty", "not_found_on": 404}, [NOT_FOUND], "valid"),
        ({"expect": "empty", "get": "/orders/{order.id}"}, [NOT_FOUND], "valid"),
        ({"expect": "empty", "get": "/oders/{order.id}"}, [NOT_FOUND], "unknown"),
        ({"expect": "empty", "get": "/drafts/{order.id}"}, [NOT_FOUND], "unknown"),
        ({"expect": "empty"}, [{"result": {"id": 1}}, NOT_FOUND], "valid"),
        ({"expect": "empty"}, [{"result": []}], "valid"),
        ({}, [NOT_FOUND], "invalid"),
        ({}, [{"result": {"id": 1}}], "unknown"),  # The history has no control lookup.
    ],
)
def test_lookups_that_may_have_found_nothing_do_not_pass_silently(
    options: dict[str, Any], answers: list[Any], verdict: str
) -> None:
    query = {"get": "/{order.id}", "expect": "not_empty", "settle": "1s", **options}
    results = [
        query_result(9 + 40 * n, None, phase="poll", lookups=[{"fields": {"id": 1}, **answer}])
        for n, answer in enumerate([*answers, answers[-1]])
    ]
    spec = {"name": "each order is there", "eventually": query}
    result = check_property(spec, *order_ops(0, 1, 1, ok), *results)
    assert result.verdict == verdict
