"""Custom operations must recover completely from a fault."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from apps.tests.support.fakes.model_server import CUSTOM_DEFECTS, DEFECTS, run_model
from tests.support.builders.histories import build_history, fault_op
from tests.support.seeds import Seeds
from weaklink.apps.services.checkers.availability import ApplicationAvailabilityChecker
from weaklink.apps.services.checkers.operation_assertions import OperationAssertionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult

KILL_MS = 3000
RESTART_MS = 4000
END_MS = 15_000


def check_orders(fails: Callable[[int], bool], end: int = END_MS, **fields: Any) -> CheckResult:
    """Check a custom operation that fails with `fields` at the times that `fails` selects."""
    rows: list[list[Any]] = [
        fault_op(KILL_MS - 1, "kill", fault="kill", state="installed", targets=["n2"]),
        fault_op(RESTART_MS - 1, "start", fault="kill", state="healed"),
    ]
    for at in range(50, end, 100):
        value = {"id": at}
        outcome = ("fail", "order", value, fields) if fails(at) else ("ok", "order", value)
        rows.append([(at, 0, "invoke", "order", value), (at + 9, 0, *outcome)])
    checker = ApplicationAvailabilityChecker()
    return checker.check(build_history(*rows), UnlimitedBudget())


@pytest.mark.parametrize("error", ["status-409", "status-503", "anything"])
@pytest.mark.parametrize(
    ("since", "fields", "verdict"),
    [
        (KILL_MS, {"served": False}, "invalid"),
        (KILL_MS, {"served": True}, "unknown"),
        (KILL_MS, {"served": True, "declared": True}, "valid"),
        (KILL_MS - 500, {"served": True}, "unknown"),
        (RESTART_MS + 500, {"served": True}, "unknown"),
    ],
)
def test_verdict_follows_the_client_and_ignores_the_error_code(
    error: str, since: int, fields: Any, verdict: str
) -> None:
    result = check_orders(lambda at: at > since, error=error, **fields)
    assert result.verdict == verdict and not result.gaps and "warning" not in result.data


def test_rare_rejection_that_becomes_the_only_answer_is_a_question() -> None:
    result = check_orders(lambda at: at == 950 or at > KILL_MS, error="status-404", served=True)
    assert result.has_code("operation-response-unclassified")


@pytest.mark.parametrize(("end", "has_gap"), [(8000, True), (10_000, False)])
def test_error_after_service_resumed_needs_requests_after_the_window(
    end: int, has_gap: bool
) -> None:
    assert bool(check_orders(lambda at: at == 5050, end, served=False).gaps) == has_gap
    assert not check_orders(lambda at: KILL_MS < at < 5050, end, served=False).gaps


@pytest.mark.parametrize(
    ("error", "verdict"),
    [("invalid-statement", "invalid"), ("not-leader", "invalid"), ("constraint-violated", "valid")],
)
def test_history_without_served_flags_is_classified_by_error_codes(
    error: str, verdict: str
) -> None:
    assert check_orders(lambda at: at > 5000, error=[error, "message"]).verdict == verdict


def judge_model(seed: int, defect: str) -> set[str]:
    """Return the verdicts and the gaps of a run with custom operations."""
    history, placement = run_model(seed, defect)
    checker = ApplicationAvailabilityChecker(placement=placement)
    results = [checker.check(history, UnlimitedBudget())]
    if defect in ("", "rare errors"):
        results.append(OperationAssertionChecker({}).check(history, UnlimitedBudget()))
    return {result.verdict for result in results} | {gap.code for gap in results[0].gaps}


@pytest.mark.slow
def test_correct_model_server_passes(seeds: Seeds) -> None:
    for seed in seeds(6):
        assert judge_model(seed, "") == {"valid"}


@pytest.mark.slow
@pytest.mark.parametrize("defect", [*DEFECTS, *CUSTOM_DEFECTS])
def test_broken_model_server_never_passes(defect: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        assert ("invalid" if defect in DEFECTS else "unknown") in judge_model(seed, defect)
