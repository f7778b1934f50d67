"""Tests for the health check that aborts a run in which an operation never succeeds."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.analysis.health_check import OperationHealthCheck
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.history.op import NEMESIS, Op, fail, info, invoke, ok

MALFORMED_RESPONSE_ERROR = [
    "malformed-response",
    "there is no 'value' in the answer to GET /kv/3: '{}'",
]


def failed_ops(count: int, error: Any, f: str = "read") -> list[Op]:
    return [fail(invoke(f, process=1), error) for _ in range(count)]


def ok_op(value: Any, f: str = "read") -> Op:
    return ok(invoke(f, process=1), value)


def fault_ops(f: str) -> list[Op]:
    invocation = invoke(f, process=NEMESIS)
    return [invocation, info(invocation, None)]


def run_health_check(ops: list[Op], seconds: int) -> None:
    OperationHealthCheck().poll(ops, seconds * SECOND)


def test_malformed_responses_abort_run_early_with_an_example() -> None:
    ops = [ok_op(None), *failed_ops(30, MALFORMED_RESPONSE_ERROR), *failed_ops(2, "timeout")]
    run_health_check(ops, 4)
    with pytest.raises(InfrastructureError) as raised:
        run_health_check(ops, 6)
    assert (
        str(raised.value)
        == f"no 'read' operation has succeeded; 30 of 32 failed with: {MALFORMED_RESPONSE_ERROR[1]}"
    )


def test_system_without_leader_gets_a_grace_period() -> None:
    ops = failed_ops(300, ["status-503", "no leader"])
    run_health_check(ops, 9)
    with pytest.raises(InfrastructureError, match="all 300 failed with: status-503: no leader"):
        run_health_check(ops, 11)


@pytest.mark.parametrize(
    "ops",
    [
        [ok_op(5), *failed_ops(100, MALFORMED_RESPONSE_ERROR)],
        failed_ops(100, "precondition-failed", "cas"),  # A legitimate CAS result.
        failed_ops(100, ["busy", "another has it"], "acquire"),
        failed_ops(100, "refused", "acquire"),
        [*failed_ops(15, "timeout"), *failed_ops(15, "connection-lost")],  # No dominant error.
        failed_ops(10, MALFORMED_RESPONSE_ERROR),
        [*fault_ops("kill"), *failed_ops(100, "timeout")],
        [
            ok_op(1, "write"),
            *fault_ops("kill"),
            *fault_ops("start"),
            *failed_ops(100, "timeout", "drain"),
        ],
    ],
)
def test_intermittent_expected_or_fault_induced_failures_do_not_abort(ops: list[Op]) -> None:
    run_health_check(ops, 60)


def test_grace_period_restarts_after_a_fault() -> None:
    health_check = OperationHealthCheck()
    ops = [*fault_ops("kill"), *failed_ops(100, "timeout"), *fault_ops("start")]
    health_check.poll(ops, 20 * SECOND)
    ops += failed_ops(100, "timeout")
    health_check.poll(ops, 29 * SECOND)
    with pytest.raises(InfrastructureError, match="all 100 failed with: timed out"):
        health_check.poll(ops, 31 * SECOND)


def test_custom_operation_aborts_the_run_only_for_an_invalid_statement() -> None:
    invalid = failed_ops(30, ["invalid-statement", "syntax error"], "pay")
    with pytest.raises(InfrastructureError, match="syntax error"):
        OperationHealthCheck({"pay": 1}).poll(invalid, 11 * SECOND)
    OperationHealthCheck({"pay": 0}).poll(invalid, 11 * SECOND)
    OperationHealthCheck({"pay": 1}).poll([*invalid, ok_op({}, "order")], 11 * SECOND)
    OperationHealthCheck({"pay": 1}).poll(failed_ops(30, "status-401", "pay"), 11 * SECOND)
