"""What the client of a custom operation records for the checkers, besides its outcome."""

from __future__ import annotations

from msgspec import Struct, ValidationError, convert

from weaklink.harness.history.op import Op

INCOMPARABLE = "incomparable"  # The error code of a response that `expect` cannot compare.
ASSERTION_FAILED = "assertion-failed"  # The error code of an operation whose `assert` failed.
# The error code of an operation that raised an exception although none of its requests failed.
UNEXPLAINED_EXCEPTION = "unexplained-exception"
CAPTURE_FAILED = "capture-failed"  # The error code of an `ok` completion that lacks a field.


class OperationReport(Struct, frozen=True, omit_defaults=True):
    """The `report` of a completion. Except for `checks`, it describes the cause of the error.

    Attributes:
        checks: How many `assert` statements and `expect` keys held that examined a result.
        is_read: Whether the request has a safe HTTP method, such as GET.
        status: The HTTP status, or 0.
        condition: A value of `fail_if` that matches the response, in YAML. Empty without one.
        session_expired: Whether the server refused a session that an earlier login had opened. The
            next operation logs in again.
        remedy: For `INCOMPARABLE`, how to change the request.
        is_error_handled: For a false assertion, whether the code knowingly continued after each
            request that was not served. The assertion may then be meant to hold all the same.
        is_rejection: Whether the outcome is unknown only because the plan does not say that a 4xx
            status means "no effect".
    """

    checks: int = 0
    is_read: bool = False
    status: int = 0
    condition: str = ""
    session_expired: bool = False
    remedy: str = ""
    is_error_handled: bool = False
    is_rejection: bool = False


def get_operation_report(completion: Op) -> OperationReport:
    """Return the report of a completion. It is empty if the history has none."""
    try:
        return convert(completion.report or {}, OperationReport)
    except ValidationError:
        return OperationReport()
