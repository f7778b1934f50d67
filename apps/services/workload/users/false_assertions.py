"""Decide whether a request that was not served can explain a false assertion in Python code.

The rules are under "Assertions during faults" in apps/docs/reference/python-workloads.md.
"""

from __future__ import annotations

import re
from traceback import walk_tb

from msgspec.structs import replace

from weaklink.apps.services.operation_outcome import AssertionOutcome
from weaklink.apps.services.workload.users.assertions import is_instrumented
from weaklink.apps.services.workload.users.http_tracking import RequestLog
from weaklink.apps.services.workload.users.session import CallResult
from weaklink.harness.clients.request_outcome import RequestOutcome, is_served_status
from weaklink.harness.history.op import INFO, OK
from weaklink.nemesis.actions import INJECTED_RESPONSE_HEADER


def relate_assertion_to_errors(
    outcome: RequestOutcome, requests: RequestLog, result: CallResult, *, is_strict: bool
) -> AssertionOutcome:
    """Return the outcome of a false assertion, with `is_served` and `is_error_handled` decided.

    Args:
        outcome: The outcome according to the operation's requests.
        requests: What the operation sent with the user's HTTP client.
        result: The call that the assertion ended.
        is_strict: Whether the operation declares that its assertions hold despite errors.
    """
    outcome = AssertionOutcome.from_outcome(outcome)
    exchanges = requests.exchanges[:]
    if is_strict:
        last = exchanges[-1].response if exchanges else None
        is_injected = last is not None and INJECTED_RESPONSE_HEADER in last.headers
        return replace(outcome, is_served=not is_injected, needs_login=False)
    if find_untracked_error_status(requests, result):
        return replace(outcome, is_served=False)
    if find_untracked_error_status(requests, result, in_any_variable=True):
        return replace(outcome, is_served=False, is_error_handled=True)

    outcomes = [exchange.classify() for exchange in exchanges]
    handled = []  # For each error that may explain the assertion, whether the code handled it.
    for index, (exchange, error) in enumerate(zip(exchanges, outcomes, strict=True)):
        later = list(zip(exchanges, outcomes, strict=True))[index + 1 :]
        is_repeated = any(
            other.identity == exchange.identity and end.type == OK for other, end in later
        )
        if error.is_served or (is_repeated and error.needs_login):
            continue
        if exchange.is_resent:
            # Unless another request followed, the assertion is about the response to a duplicate.
            has_moved_on = is_repeated and exchanges[-1].request is not exchange.request
            if exchange.is_write and error.type == INFO and not has_moved_on:
                handled.append(False)
            continue
        # If the repetition is the last request, the assertion may compare the two responses.
        is_retried_write = is_repeated and exchange.is_write
        is_retried_write &= exchange.response is None or not exchanges[-1].is_write
        if not (is_retried_write and exchange.is_noticed):
            handled.append(bool(later) and (is_retried_write or exchange.is_noticed))
    return replace(outcome, is_served=False, is_error_handled=all(handled)) if handled else outcome


def find_untracked_error_status(
    requests: RequestLog, result: CallResult, *, in_any_variable: bool = False
) -> int:
    """Return the status of another HTTP client's unserved response at a false assertion, or 0.

    The assertion must compare that status, or name the local variable that has the response. With
    `in_any_variable`, the other local variables count too.
    """
    assert result.error is not None
    tracked = [
        exchange.response.status_code for exchange in requests.exchanges[:] if exchange.response
    ]
    operands = result.failed_assertion.operands if result.failed_assertion else []
    statuses = [value for source, value in operands if source.endswith((".status_code", ".status"))]
    names = re.findall(r"\w+", result.failed_assertion.source) if result.failed_assertion else []
    for frame, _ in walk_tb(result.error.__traceback__):
        if not is_instrumented(frame):
            continue
        for name, value in frame.f_locals.items():
            members = getattr(value, "__dict__", {})
            if "headers" in members and (in_any_variable or name in names):
                statuses.append(members.get("status_code", members.get("status")))
    untracked = (
        status
        for status in statuses
        if isinstance(status, int) and status < 600 and status not in tracked
    )
    return next((status for status in untracked if not is_served_status(status)), 0)
