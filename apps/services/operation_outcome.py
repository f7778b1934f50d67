"""Derive the completion of a custom operation from the outcomes of its requests."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET, to_builtins
from msgspec.structs import asdict, replace

from weaklink.apps.services.operation_report import OperationReport
from weaklink.harness.clients.request_codes import SUSPECTED_ERROR
from weaklink.harness.clients.request_outcome import RequestOutcome
from weaklink.harness.clients.response import ServiceResponse
from weaklink.harness.history.op import FAIL, INFO, OK, Op


class AssertionOutcome(RequestOutcome, frozen=True):
    """An outcome after an `expect` or a Python assertion has been evaluated.

    Attributes:
        is_checked: Whether the request has an `expect` that held.
        remedy: As in `OperationReport`.
        is_error_handled: As in `OperationReport`.
    """

    is_checked: bool = False
    remedy: str = ""
    is_error_handled: bool = False

    @classmethod
    def from_outcome(cls, outcome: RequestOutcome) -> AssertionOutcome:
        """Return a copy of `outcome`, with defaults for the fields that it lacks."""
        return cls(**asdict(outcome))


def may_be_truncated(response: ServiceResponse) -> bool:
    """Return whether a successful response may have been cut off without the client noticing.

    That is possible if only the end of the connection marks the end of a body that is not JSON.
    """
    is_framed = "content-length" in response.headers or "transfer-encoding" in response.headers
    is_json = not response.is_text and response.body is not None
    return 200 <= response.status < 204 and not (is_framed or is_json)


def combine_outcomes(requests: Sequence[RequestOutcome]) -> RequestOutcome:
    """Return the outcome of an operation: its type, and the most serious error of its requests.

    The operation had no effect if the plan declares that, or if each request either had none or was
    a successful read. It is a rejection if only rejected writes keep that from being known.
    """
    cause = max(
        (request for request in requests if request.code),
        key=lambda request: (
            request.type != OK,
            not request.is_declared,
            request.code == SUSPECTED_ERROR,
            not request.is_served,
            not request.is_read,
        ),
        default=RequestOutcome(),
    )
    if cause.type == OK or cause.is_declared:
        return cause
    possible_writes = [request for request in requests if _may_have_written(request)]
    if not possible_writes:
        return replace(cause, type=FAIL)
    is_rejection = all(request.is_rejection for request in possible_writes)
    return replace(cause, type=INFO, is_rejection=is_rejection)


def _may_have_written(request: RequestOutcome) -> bool:
    return request.type == INFO or (request.type == OK and not request.is_read)


def complete_operation(
    op: Op, outcome: RequestOutcome, *, checks: int = 0, reuses_login: bool = False
) -> Op:
    """Return the completion of a custom operation.

    Args:
        op: The invocation, with the fields and the node of the completion.
        outcome: The outcome of the whole operation.
        checks: As in `OperationReport`.
        reuses_login: Whether the client logged in before this operation began. A session that is
            refused right after its login has not expired.
    """
    outcome = AssertionOutcome.from_outcome(outcome)
    has_expired = reuses_login and outcome.needs_login and not outcome.is_served
    report = OperationReport(
        checks,
        outcome.is_read,
        outcome.status,
        outcome.condition,
        has_expired,
        outcome.remedy,
        outcome.is_error_handled,
        outcome.is_rejection,
    )
    return replace(
        op,
        type=outcome.type,
        error=[outcome.code, outcome.detail] if outcome.detail else outcome.code or UNSET,
        served=(outcome.is_served or has_expired) if outcome.code else UNSET,
        declared=outcome.is_declared or UNSET,
        report=to_builtins(report) or UNSET,
    )
