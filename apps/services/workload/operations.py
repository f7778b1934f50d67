"""Perform the operations that a plan writes as requests."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from weaklink.apps.intercept.request_faults import REPEATABLE_REQUEST_HEADER
from weaklink.apps.services.op_templates import (
    LOGIN,
    OperationOptions,
    OperationTemplate,
    parse_custom_operations,
    parse_login,
)
from weaklink.apps.services.properties.response_expectations import (
    check_response,
    validate_expectation,
)
from weaklink.apps.services.workload.headers import (
    add_default_headers,
    omit_login_headers,
    parse_default_headers,
)
from weaklink.apps.services.workload.login import LoginStep, SessionKeeper
from weaklink.apps.services.workload.sampler import OWNER
from weaklink.apps.services.workload.scripts import SCRIPT_TIMEOUT_S, ScriptedRandom
from weaklink.apps.services.workload.service_request import (
    RequestSender,
    make_sender,
    resolve_request,
)
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import OptionError, collect_errors, raise_errors
from weaklink.harness.clients.http_session import HttpSession
from weaklink.harness.clients.outcome import DefiniteFailureError
from weaklink.harness.clients.request_outcome import UNDECLARED, HttpDeclarations
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, fail
from weaklink.harness.interfaces.external_settings import ClientSettings
from weaklink.harness.interfaces.external_system import ExternalClient, ObservationCallback
from weaklink.harness.interfaces.node_address import NodeAddresses


class RoutedOperations(NamedTuple):
    """The requests of each operation, and the login step, with their `service` filled in."""

    requests: Mapping[str, Sequence[OperationOptions]]
    login: OperationTemplate | None
    headers: Mapping[str, str]  # The workload's defaults, which these requests already have.


def route_operations(system: MultiServiceSystem, options: Mapping[str, Any]) -> RoutedOperations:
    """Parse and validate the requests in a workload's `options`, and choose their services.

    Raises:
        OptionErrors: With paths relative to the workload.
    """
    templates = parse_custom_operations(options)
    login = parse_login(options)
    requests: dict[str, Sequence[OperationOptions]] = {}
    errors: list[OptionError] = []
    headers: Mapping[str, str] = {}
    if templates:
        with collect_errors(errors):
            headers = parse_default_headers(system, options, login)
    if login:
        with collect_errors(errors, LOGIN):
            routed = _route_template(system, login, login, omit_login_headers(headers))
            login = replace(login, requests=routed)
    for name, template in templates.items():
        with collect_errors(errors, "operations", name):
            requests[name] = _route_template(system, template, login, headers)
    raise_errors(errors)
    return RoutedOperations(requests, login, headers)


def _route_template(
    system: MultiServiceSystem,
    template: OperationTemplate,
    login: OperationTemplate | None,
    headers: Mapping[str, str],
) -> tuple[OperationOptions, ...]:
    known_names = [*template.expressions, *template.composed_fields]
    resolved = list[OperationOptions]()
    errors = list[OptionError]()
    for index, request in enumerate(template.requests):
        with collect_errors(errors, *([index] if template.is_list else [])):
            resolved.append(resolve_request(system, request, known_names, login))
            validate_expectation(request)
        known_names += request.capture
    raise_errors(errors)
    marked = {**headers, REPEATABLE_REQUEST_HEADER: "true"}
    return tuple(
        add_default_headers(request, marked if request.retry_for else headers)
        for request in resolved
    )


class OperationClients:
    """The `ClientProvider` of operations that consist of routed `requests`."""

    def __init__(
        self,
        system: MultiServiceSystem,
        requests: Mapping[str, Sequence[OperationOptions]],
        login: LoginStep,
        declarations: HttpDeclarations,
    ) -> None:
        self._declarations = declarations
        self._system = system
        self._requests = requests
        self._login = login
        timeout = system.client_settings.timeout
        self.client_settings = ClientSettings(
            read_operations=frozenset(),  # Even a GET may write.
            timeout=timeout,
            operation_timeouts={
                name: timeout
                + sum(request.retry_for + timeout for request in listed if request.retry_for)
                for name, listed in requests.items()
            },
        )

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client. The position of `node` selects its replica of every program."""
        node_index = self._system.nodes.index(node)
        settings = self.client_settings
        return ServiceClient(
            self._requests,
            make_sender(self._system, addresses, node_index),
            self._login.make_session_keeper(addresses, node_index),
            login_wait_s=settings.timeout / SECOND / 2,  # Leave time for the operation itself.
            owners=self._login,
            declarations=self._declarations,
        )

    def create_scripted_client(self, addresses: NodeAddresses, variation: int) -> ServiceClient:
        """Create a `ScriptedClient` of the first replica of every program."""
        return ServiceClient(
            self._requests,
            make_sender(self._system, addresses, timeout_s=SCRIPT_TIMEOUT_S),
            self._login.make_session_keeper(addresses, script_rng=ScriptedRandom(variation, 0)),
            declarations=self._declarations,
        )


class ServiceClient:
    """A client that performs custom operations in one session.

    Args:
        requests: The requests of each operation.
        sender: Sends the requests.
        sessions: Provides the session.
        login_wait_s: How long an operation waits for the login before it fails, in seconds.
        owners: Provides the session for an operation that refers to a generated user's record.
        declarations: What the workload declares about all HTTP responses.
    """

    def __init__(
        self,
        requests: Mapping[str, Sequence[ServiceRequest]],
        sender: RequestSender,
        sessions: SessionKeeper,
        login_wait_s: float | None = None,
        owners: LoginStep | None = None,
        declarations: HttpDeclarations = UNDECLARED,
    ) -> None:
        self._declarations = declarations
        self._owners = owners
        self._requests = requests
        self._sender = sender
        self._sessions = sessions
        self._login_wait_s = login_wait_s
        self._lock = asyncio.Lock()

    async def log_in(self, operations: Sequence[str]) -> str:
        """Log in ahead of these operations. See `ScriptedClient`."""
        try:
            await self._sessions.get_session(
                [request for name in operations for request in self._requests[name]]
            )
        except DefiniteFailureError as error:
            return str(error.args[-1])
        return ""

    def abandon(self, op: Op) -> Op:
        """Return `op`, which already has all generated values."""
        return op

    async def invoke(self, op: Op) -> Op:
        """Log in if necessary, and then perform `op` as `RequestSender.perform` does."""
        requests = self._requests[op.f]
        async with self._lock:  # An operation that timed out may still be using a connection.
            try:
                session = await self._get_session(op)
            except DefiniteFailureError as error:
                return fail(op, list(error.args), served=False)
            completion = await self._sender.perform(
                op, requests, session, self._declarations, check=check_response
            )
        owner = self._owners.find_owner(session) if self._owners else None
        if owner is None or completion.type != OK:
            return completion
        return replace(completion, value={**completion.value, OWNER: owner})

    async def _get_session(self, op: Op) -> HttpSession:
        requests = self._requests[op.f]
        if self._owners and OWNER in op.value:
            return await self._owners.get_owner_session(
                op.value[OWNER], requests, self._login_wait_s
            )
        return await self._sessions.get_session(requests, self._login_wait_s)

    async def close(self) -> None:
        """Close all connections."""
        self._sessions.close()
        await self._sender.close()
