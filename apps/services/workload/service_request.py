"""Send requests to services, for a custom operation, a login or a property."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from weaklink.apps.services.op_templates import (
    LOGIN,
    LOGIN_PREFIX,
    OperationOptions,
    OperationTemplate,
    check_reference,
    find_login_references,
)
from weaklink.apps.services.operation_outcome import (
    AssertionOutcome,
    combine_outcomes,
    complete_operation,
    may_be_truncated,
)
from weaklink.apps.services.operation_report import CAPTURE_FAILED, get_operation_report
from weaklink.apps.services.workload.captures import CaptureProblem, capture_fields
from weaklink.apps.services.workload.retries import (
    RETRY_INTERVAL_S,
    find_indeterminate_attempt,
    should_retry,
)
from weaklink.harness.base.captured_secrets import register_captured_secret
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import OptionError, collect_errors, raise_errors
from weaklink.harness.clients.http_session import HttpSession
from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.clients.outcome import (
    DeclaredFailureError,
    DefiniteFailureError,
    IndeterminateError,
)
from weaklink.harness.clients.request_codes import SUSPECTED_ERROR
from weaklink.harness.clients.request_outcome import PREPARATION, HttpDeclarations, RequestOutcome
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.clients.response import NOT_FOUND_CODE, ServiceResponse
from weaklink.harness.clients.services import MultiServiceSystem, RequestTarget
from weaklink.harness.history.op import FAIL, INFO, OK, Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddresses
from weaklink.systems.programs.request_validation import (
    RequestT,
    check_and_route_request,
    check_request,
)
from weaklink.systems.programs.service_connection import ClassifiedResponse, ServiceConnection

TargetResolver = Callable[[ServiceRequest], RequestTarget]
# Revises the outcome of a request, given its response and its placeholders.
ResponseCheck = Callable[
    [ServiceRequest, RequestOutcome, ServiceResponse | None, Mapping[str, Any]], RequestOutcome
]


def _collect_placeholders(
    system: MultiServiceSystem,
    request: ServiceRequest,
    placeholders: Collection[str],
    login: OperationTemplate | None,
) -> tuple[list[str], list[OptionError]]:
    """Return the names that a request may use, and the errors in its references to the login."""
    known_names = [*placeholders, *system.placeholder_names]
    errors: list[OptionError] = []
    if login:
        for path, name in find_login_references(request):
            errors += check_reference(path, f"{LOGIN}.{name}", {LOGIN: login})
            known_names.append(LOGIN_PREFIX + name)
    return known_names, errors


def check_request_in_system(
    system: MultiServiceSystem,
    request: ServiceRequest,
    placeholders: Collection[str],
    login: OperationTemplate | None,
) -> list[OptionError]:
    """Apply `check_request` with `placeholders`, and those of the services and of the login."""
    known_names, errors = _collect_placeholders(system, request, placeholders, login)
    errors += check_request(request, known_names)
    return errors


def resolve_request(
    system: MultiServiceSystem,
    request: RequestT,
    placeholders: Collection[str] = (),
    login: OperationTemplate | None = None,
) -> RequestT:
    """Validate a request, and return it with its `service` filled in.

    Args:
        system: The services that could receive it.
        request: The request as the plan has it.
        placeholders: The placeholders that it may use, besides those of the services.
        login: The login step, whose fields it may use too.

    Raises:
        OptionErrors: With paths relative to the request.
    """
    known_names, errors = _collect_placeholders(system, request, placeholders, login)
    with collect_errors(errors):
        request = check_and_route_request(system, request, known_names)
    raise_errors(errors)
    return request


class _RetryingConnection(ServiceConnection):
    """A connection that can also send the requests that declare `retry_for`."""

    async def send_with_retries(
        self,
        placeholders: Mapping[str, Any],
        session: HttpSession,
        declarations: HttpDeclarations,
        period: Nanos,
        attempt_s: float | None,
    ) -> tuple[ClassifiedResponse, list[RequestOutcome]]:
        """Retry an HTTP request for `period`, and return the last attempt and the earlier ones.

        `attempt_s` is the time limit of each attempt.
        """
        self._http = self._http or NodeHttpConnection(self.target.node, attempt_s)
        deadline = time.monotonic() + period / SECOND
        retried = list[RequestOutcome]()
        while True:
            outcome, response = await self.send(placeholders, session, declarations)
            if not should_retry(outcome, deadline - time.monotonic()):
                return (outcome, response), retried
            retried.append(outcome)
            await asyncio.sleep(RETRY_INTERVAL_S)


class RequestSender:
    """Sends lists of requests to services, and keeps its connections open until it is closed.

    Args:
        resolve_target: Returns the destination of a request.
        placeholders: The placeholders that all requests share, such as the URLs of services.
        attempt_timeout_s: The time limit of each attempt at a request with `retry_for`.
    """

    def __init__(
        self,
        resolve_target: TargetResolver,
        placeholders: Mapping[str, Any],
        attempt_timeout_s: float | None = None,
    ) -> None:
        self._attempt_timeout_s = attempt_timeout_s
        self._resolve_target = resolve_target
        self._placeholders = placeholders
        # The connections, by operation name and position of the request.
        self._connections: dict[tuple[str, int], _RetryingConnection] = {}

    async def perform(
        self,
        op: Op,
        requests: Sequence[ServiceRequest],
        session: HttpSession,
        declarations: HttpDeclarations,
        *,
        captures_secrets: bool = False,
        check: ResponseCheck | None = None,
    ) -> Op:
        """Send the requests of `op` in order until one fails, and return its completion.

        The value of an `ok` completion is a mapping of the generated and the captured fields. With
        `captures_secrets`, each captured value is redacted, even if a later request fails.
        `check` evaluates the `expect` of each request.
        """
        connections = [
            self._get_connection(op.f, index, request) for index, request in enumerate(requests)
        ]
        fields = dict(op.value)
        outcomes = list[RequestOutcome]()
        checks = 0
        reuses_login = session.has_login and session.is_used
        session.is_used = True

        for connection in connections:
            request = connection.request
            is_last = connection is connections[-1]
            placeholders = {**self._placeholders, **session.placeholders, **fields}
            (outcome, response), retried = await self._send(
                connection, placeholders, session, declarations
            )
            # Keep the errors of retried attempts, but do not let them decide the outcome's type.
            outcomes += [replace(attempt, type=OK) for attempt in retried]

            unresolved = find_indeterminate_attempt(retried)
            if unresolved and outcome.type != OK:
                outcome = unresolved
            elif check and (outcome.is_read or not unresolved):
                outcome = check(request, outcome, response, placeholders)
            if isinstance(outcome, AssertionOutcome) and outcome.is_checked:
                checks += 1

            if response and _may_continue(outcome):
                captured, problem = capture_fields(request, response, placeholders)
                fields |= captured
                if captures_secrets:
                    for value in captured.values():
                        register_captured_secret(value)
                if problem:
                    failure = _fail_capture(request, response, outcome, problem, is_last)
                    outcomes.append(unresolved or failure)
                    break

            if outcome.is_read and not (is_last or outcome.is_served or outcome.is_declared):
                outcome = replace(outcome, type=FAIL)  # It only prepared the other requests.
            outcomes.append(outcome)
            if not _may_continue(outcome):
                break

        outcome = combine_outcomes(outcomes)
        nodes = [
            connection.target.node.name for connection in connections if not connection.request.run
        ]
        value = fields if _may_continue(outcome) else op.value
        op = replace(op, value=value, node=nodes[-1] if nodes else op.node)
        return complete_operation(op, outcome, checks=checks, reuses_login=reuses_login)

    async def _send(
        self,
        connection: _RetryingConnection,
        placeholders: Mapping[str, Any],
        session: HttpSession,
        declarations: HttpDeclarations,
    ) -> tuple[ClassifiedResponse, list[RequestOutcome]]:
        request = connection.request
        if isinstance(request, OperationOptions) and request.retry_for:
            return await connection.send_with_retries(
                placeholders, session, declarations, request.retry_for, self._attempt_timeout_s
            )
        return await connection.send(placeholders, session, declarations), []

    def _get_connection(
        self, name: str, index: int, request: ServiceRequest
    ) -> _RetryingConnection:
        if (name, index) not in self._connections:
            target = self._resolve_target(request)
            self._connections[name, index] = _RetryingConnection(request, target)
        return self._connections[name, index]

    async def close(self) -> None:
        """Close all connections."""
        for connection in self._connections.values():
            await connection.close()


def _may_continue(outcome: RequestOutcome) -> bool:
    """Return whether the next request is sent. A guess must not leave an operation half done."""
    return outcome.type == OK or outcome.is_unconfirmed or outcome.code == SUSPECTED_ERROR


def _fail_capture(
    request: ServiceRequest,
    response: ServiceResponse,
    outcome: RequestOutcome,
    problem: CaptureProblem,
    is_last: bool,
) -> RequestOutcome:
    """Return the outcome of a request that succeeded, but lacks a value to capture."""
    if response.status in request.not_found_on:
        return RequestOutcome(FAIL, NOT_FOUND_CODE, is_declared=True)
    if outcome.type != OK:  # It may not have succeeded at all.
        return outcome

    if is_last:
        outcome_type = OK
    elif outcome.is_read:
        outcome_type = FAIL
    else:
        outcome_type = INFO  # This write took effect, but the later requests cannot be sent.
    return RequestOutcome(
        outcome_type,
        CAPTURE_FAILED,
        problem.message,
        is_served=not may_be_truncated(response),
        is_read=outcome.is_read,
        condition=f"{{path: {json.dumps(problem.path)}, equals: null}}",
    )


def make_sender(
    system: MultiServiceSystem, addresses: NodeAddresses, node_index: int = 0, timeout_s: float = 0
) -> RequestSender:
    """Return a sender of routed requests. `node_index` selects among the replicas of a program."""
    resolve = partial(system.resolve_target, addresses=addresses, node_index=node_index)
    timeout_s = timeout_s or system.client_settings.timeout / SECOND
    return RequestSender(resolve, system.url_placeholders(addresses), timeout_s)


async def capture_values(
    sender: RequestSender,
    requests: Sequence[ServiceRequest],
    values: Mapping[str, Any],
    session: HttpSession,
    *,
    are_secret: bool = False,
) -> dict[str, Any]:
    """Send requests that prepare others, close `sender`, and return `values` with the captures."""
    try:
        completion = await sender.perform(
            invoke("prepare", values), requests, session, PREPARATION, captures_secrets=are_secret
        )
    finally:
        await sender.close()

    is_complete = all(name in completion.value for request in requests for name in request.capture)
    # A registration may lead to the login page, and the later requests then show if it worked.
    is_redirect = (
        completion.code == SUSPECTED_ERROR and get_operation_report(completion).status >= 300
    )
    if is_complete and (completion.type == OK or is_redirect):
        return dict(completion.value)

    args = completion.error if isinstance(completion.error, list) else [completion.error]
    if completion.code == SUSPECTED_ERROR:
        args = [args[0], f"{args[1]}; classify this response with `fail_if` or `ok_if`"]
    if completion.type != FAIL:
        raise IndeterminateError(*args)
    if completion.declared:
        raise DeclaredFailureError(*args)
    raise DefiniteFailureError(*args)
