"""Detect a pass that says nothing, because the history has no successful operation."""

from __future__ import annotations

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK


def find_no_success(history: History, result: CheckResult) -> CheckResult | None:
    """Return an unknown result in place of such a pass, or None if `result` stands."""
    if result.verdict != Verdict.VALID or _has_ok_op(history):
        return None
    message = "nothing to check: no operation succeeded"
    return CheckResult.unknown(FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message))


def _has_ok_op(history: History) -> bool:
    if history.columns is not None:
        return history.columns.has_ok()
    return any(op.type == OK and op.is_client for op in history.ops)
