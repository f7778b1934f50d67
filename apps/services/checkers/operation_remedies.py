"""Tell the user which line declares an error of a custom operation as expected."""

from __future__ import annotations

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.operation_report import get_operation_report
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.rules import BaseFindingCode
from weaklink.harness.clients.request_codes import NO_ROWS
from weaklink.harness.history.op import OK, Op

_SEE_LOGS = "Look for the cause in the logs of the nodes."


def suggest_remedy(code: BaseFindingCode, op: Op, *, is_python: bool) -> str:
    """Return how to resolve the finding with `code` about the completion `op`."""
    if remedy := get_operation_report(op).remedy:
        return remedy
    if op.code == "timeout":
        line = (
            f'`@weaklink.operation(timeout="30s")` on `{op.f}`'
            if is_python
            else "`timeout: 30s` in the plan's `system`"
        )
        return f"{_SEE_LOGS} If the operation may take this long, set {line}."
    return _suggest_python(code, op) if is_python else _suggest_yaml(code, op)


def _suggest_yaml(code: BaseFindingCode, op: Op) -> str:
    condition = get_operation_report(op).condition
    if not condition and op.code != NO_ROWS:
        return f"{_SEE_LOGS} `weaklink run --smoke` shows the requests of `{op.f}`."
    rejection = f"`fail_if: {condition}`" if condition else "`on_no_rows: fail`"
    where = f"to that request of `{op.f}`"
    if code is FindingCode.RECOVERY_NOT_OBSERVED:
        return f"If this answer is normal, add {rejection} {where}. Otherwise it is a bug."
    if code is AppFindingCode.OPERATION_FOUND_NOTHING:
        return (
            f"If a correct system can answer this, as after a deletion, add {rejection} {where}. "
            "Otherwise it has lost data, or shows it late."
        )
    remedy = (
        f"If this response guarantees that the operation had no effect, add {rejection} {where}."
    )
    status = get_operation_report(op).status
    if 300 <= status < 400:
        remedy += f" If it is a success, add `ok_if: {{status: {status}}}`."
    elif status and op.code != "unconfirmed" and code is not AppFindingCode.OPERATION_NOT_SERVED:
        remedy += f" If it is a success, add `ok_on: {status}`."
    if condition:
        remedy += (
            f" If it may have had an effect, as after a timeout, add `unknown_if: {condition}`."
        )
    return f"{remedy} If it is not expected, the system has a bug."


def _suggest_python(code: BaseFindingCode, op: Op) -> str:
    report = get_operation_report(op)
    if code is AppFindingCode.OPERATION_ASSERTION_UNDECIDED:
        return (
            "If the assertion must hold despite the error, the system has a bug: set "
            f"`@weaklink.operation(strict=True)` on `{op.f}` to report it. Otherwise "
            "`raise weaklink.Indeterminate()` instead of continuing."
        )
    if not report.status:
        return (
            f"If this is expected, catch it in `{op.f}`, and `raise weaklink.Rejected()` if the "
            "operation had no effect, or `raise weaklink.Indeterminate()` if it may have had one. "
            "If it shows that the system is wrong, use `assert`."
        )
    where = f"after that request in `{op.f}`"
    if op.code == f"status-{report.status}" and report.status < 400:
        return (
            f"If status {report.status} is always a success, add `ok_on: {report.status}` "
            f"to the plan's `workload`. Otherwise examine the response {where}, and call "
            "`self.accept_response(response)` or `raise weaklink.Rejected()`."
        )
    if report.status < 400:
        return (
            "If this response is a success, add "
            f"`if response.is_success: self.accept_response(response)` {where}. If a "
            f"response that matches {report.condition} had no effect, `raise weaklink.Rejected()`."
        )
    test = f"if response.status_code == {report.status}:"
    remedy = (
        "If this response is expected and the operation had no effect, add "
        f"`{test} raise weaklink.Rejected()` {where}."
    )
    if report.status in (401, 403, 429):
        return f"{remedy} If it is what you test, add `{test} self.accept_response(response)`."
    if code is AppFindingCode.OPERATION_NOT_SERVED:
        return f"{remedy} If it may have had one, add `{test} raise weaklink.Indeterminate()`."
    if code is AppFindingCode.OPERATION_RESPONSE_UNCLASSIFIED or op.type == OK:
        remedy += f" If the operation can succeed, add `{test} self.accept_response(response)`."
    return f"{remedy} If the system is wrong, add `assert response.status_code != {report.status}`."
