"""A run that did too little, or whose results nothing checked, has the verdict unknown."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op, pending_op
from tests.unit.checker.run.test_faults_applied import partition_events
from tests.unit.checker.run.test_thresholds import failed_op, run_checker
from tests.unit.nemesis.recorded.test_intervals import nemesis_op
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.recheck import build_recheck_checkers
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import Plan

ORDER = {"post": "/orders", "json": {"id": "{unique}"}}
PAY = {"post": "/orders/{order.id}/payment"}
PROPERTY = {"name": "no debt", "always": {"get": "/debt", "expect": 0}}
ORDERED = ok_op(0, 1, 0, "order", {"id": 1}, node="api1")
PARTITION = partition_events(10, 20, dropped=1)


def make_plan(operations: dict[str, Any] | None = None, **keys: Any) -> Plan:
    return load_plan(
        {
            "name": "shop",
            "system": {"services": {"api": {"command": ["api", "{client}"], "replicas": 2}}},
            "workload": {"operations": operations or {"order": ORDER}},
            "properties": [PROPERTY],
            "driver": "live",
            **keys,
        }
    )


def check(plan: Plan, *rows: list[Any], name: str = "evidence") -> CheckResult:
    history = build_history(*rows)
    result = run_checker(build_recheck_checkers(plan, history)[name], history)
    assert result.verdict == (Verdict.UNKNOWN if result.findings else Verdict.VALID)
    return result


def list_codes(result: CheckResult) -> list[str]:
    return [finding.code for finding in result.findings]


def test_one_success_is_enough_by_default() -> None:
    sold_out = [failed_op(t, t + 1, 0, "order", ["status-409", "sold out"]) for t in (12, 14)]
    assert not check(make_plan(), ORDERED, PARTITION, *sold_out).findings


def test_operation_that_never_succeeded_is_reported_with_its_errors() -> None:
    rejected = [failed_op(t, t + 1, 0, "pay", ["status-401", "log in"]) for t in (2, 4)]
    plan = make_plan({"order": ORDER, "pay": PAY})
    result = check(plan, ORDERED, *rejected, pending_op(6, 1, "pay", {}))
    [finding] = result.findings
    assert (finding.code, finding.identity) == ("no-successful-operations", {"operation": "pay"})
    assert finding.details["errors"] == {"status-401": 2, "open": 1}
    assert "status-401" in finding.message


def test_blocked_operation_is_reported_after_its_cause() -> None:
    plan = make_plan({"pay": PAY, "order": ORDER})
    cause, effect = check(plan, failed_op(0, 1, 0, "order", "status-400")).findings
    assert cause.identity == {"operation": "order"}
    assert (effect.code, effect.details) == ("operation-never-invoked", {"blocked_by": ["order"]})


def test_operation_that_was_never_chosen_is_reported() -> None:
    [finding] = check(make_plan({"order": ORDER, "pay": PAY}), ORDERED).findings
    assert (finding.code, finding.details) == ("operation-never-invoked", {"blocked_by": []})


def test_operation_can_be_exempt_from_the_minimum() -> None:
    operations = {"order": ORDER, "pay": {**PAY, "min_ok_ops": 0}}
    plan = make_plan(operations, thresholds={"min_ok_ops": 1})
    assert not check(plan, ORDERED).findings
    assert not check(plan, ORDERED, failed_op(2, 3, 0, "pay", "status-403")).findings


@pytest.mark.parametrize(
    ("threshold", "minimum", "missing"),
    [
        ("min_ok_ops", 2, ok_op(30, 31, 0, "order", {})),
        ("reads_per_node", 1, ok_op(30, 31, 0, "order", {}, node="api2")),
        ("min_ok_ops_during_faults", 1, ok_op(12, 13, 0, "order", {})),
    ],
)
def test_thresholds_of_the_plan_apply(threshold: str, minimum: int, missing: list[Any]) -> None:
    plan = make_plan(thresholds={threshold: minimum})
    [finding] = check(plan, ORDERED, PARTITION).findings
    assert (finding.code, finding.details["threshold"]) == ("too-few-operations", threshold)
    assert not check(plan, ORDERED, PARTITION, missing).findings


def test_saved_plan_does_not_turn_defaults_into_explicit_thresholds() -> None:
    assert "min_ok_ops" not in dump_plan(make_plan())
    assert "min_ok_ops: 10" in dump_plan(make_plan(thresholds={"min_ok_ops": 10}), compact=True)


@pytest.mark.parametrize(
    ("keys", "codes"),
    [
        ({}, ["nothing-checked"]),
        ({"checkers": ["stats"]}, ["nothing-checked"]),
        ({"checkers": ["availability"]}, []),
        ({"logs": {"forbid": ["PANIC"]}}, []),
        ({"expect": {"node-crashes": "invalid"}}, []),
    ],
)
def test_plan_without_properties_needs_another_check(keys: Any, codes: list[str]) -> None:
    assert list_codes(check(make_plan(properties=[], **keys), ORDERED)) == codes


@pytest.mark.parametrize(
    ("attempt", "codes"),
    [
        (ok_op(30, 31, 0, "order", {}), ["no-operation-during-faults"]),
        (failed_op(12, 13, 0, "order", "unavailable"), []),
        (ok_op(5, 30, 0, "order", {}), []),
        (pending_op(5, 0, "order", {}), []),
    ],
)
def test_some_operation_must_overlap_a_fault(attempt: list[Any], codes: list[str]) -> None:
    result = check(make_plan(), ORDERED, PARTITION, attempt, name="faults-applied")
    assert list_codes(result) == codes


def test_fault_at_a_step_of_a_background_job_needs_no_overlapping_operation() -> None:
    fault = nemesis_op(10, "start-step", "installed"), nemesis_op(20, "stop-step", "healed")
    result = check(make_plan(), ORDERED, *fault, name="faults-applied")
    assert (result.verdict, result.data["step"]["installed"]) == (Verdict.VALID, 1)
