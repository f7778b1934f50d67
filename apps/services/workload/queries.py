"""Validate and send the queries of a plan's properties."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import closing
from http import HTTPStatus
from typing import Any

import httpx
from msgspec.structs import replace

from weaklink.apps.services.op_templates import OperationTemplate
from weaklink.apps.services.operation_report import CAPTURE_FAILED
from weaklink.apps.services.properties.evaluations import QueryAnswer
from weaklink.apps.services.properties.query_types import (
    EXIT_STATUS,
    ChainedQuery,
    QueryFailure,
    QueryResult,
)
from weaklink.apps.services.stubs.query import StubQuery
from weaklink.apps.services.stubs.system import StubSystem, find_stubs
from weaklink.apps.services.workload.headers import add_default_headers, omit_login_headers
from weaklink.apps.services.workload.http_query import QueryError, fetch_pages
from weaklink.apps.services.workload.login import LoginStep, SessionKeeper
from weaklink.apps.services.workload.response_lists import outline_list
from weaklink.apps.services.workload.service_request import (
    RequestSender,
    TargetResolver,
    capture_values,
    resolve_request,
)
from weaklink.harness.base.errors import InfrastructureError, suggest_spelling
from weaklink.harness.base.json_path import PathNotFoundError, select_path
from weaklink.harness.base.options import OptionCode, OptionError, collect_errors, raise_errors
from weaklink.harness.clients.http import NO_CONTENT
from weaklink.harness.clients.http_session import HttpSession
from weaklink.harness.clients.outcome import (
    DeclaredFailureError,
    DefiniteFailureError,
    IndeterminateError,
    describe_failure,
)
from weaklink.harness.clients.redis import SCAN_COMMANDS
from weaklink.harness.clients.request_codes import NO_ROWS, SUSPECTED_ERROR
from weaklink.harness.clients.request_rendering import render_text, render_value
from weaklink.harness.clients.requests import RequestKind, ServiceRequest
from weaklink.harness.clients.response import (
    NOT_FOUND_CODE,
    DeclaredOutcome,
    ServiceResponse,
    classify_response,
)
from weaklink.harness.clients.served import ERROR_REPLY
from weaklink.harness.clients.services import MultiServiceSystem, RequestTarget
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import format_client_error
from weaklink.harness.interfaces.node_address import NodeAddresses
from weaklink.systems.databases.sql.client import IdleSqlSessions, SqlRequestExecutor
from weaklink.systems.programs.request_validation import check_request
from weaklink.systems.programs.service_connection import (
    is_served_redis_error,
    make_redis_client,
    parse_output,
    run_on_target,
)

MAX_IDLE_SQL_SESSIONS = 16  # A Python property may build a different statement for each query.
_SERVED_CODES = (CAPTURE_FAILED, ERROR_REPLY, NO_ROWS, SUSPECTED_ERROR)
_DATA_SQLSTATES = ("21", "22")  # Such as a subquery with several rows, or a division by zero.


class QueryExecutor:
    """Sends the queries of one run. They share a login at each replica, and SQL connections."""

    def __init__(
        self,
        system: MultiServiceSystem,
        login: LoginStep,
        headers: Mapping[str, str] | None = None,
        ok_on: Collection[int] = (),
    ) -> None:
        self._system = system
        self._login = login
        self._headers = headers or {}
        self._trusts_accepted = HTTPStatus.ACCEPTED in ok_on  # The workload declares it.
        self._sessions: dict[int, SessionKeeper] = {}
        self._idle_sessions: IdleSqlSessions = {}

    def validate_query(self, query: ServiceRequest, placeholders: Collection[str]) -> None:
        """Raise OptionErrors unless a service can answer a query that is built during the run."""
        validate_query(self._system, query, placeholders, self._login.template)

    def list_replicas(self, query: ServiceRequest, addresses: NodeAddresses) -> list[NodeId]:
        """Return the nodes at which clients could send a query. A command or a stub has none."""
        if isinstance(query, StubQuery) or query.kind is RequestKind.RUN:
            return []
        routed = replace(query, service=self._system.route_request(query))
        targets = (self._system.resolve_target(routed, addresses, i) for i in range(len(addresses)))
        return list(dict.fromkeys(target.node.name for target in targets))

    async def run_query(
        self,
        query: ServiceRequest,
        addresses: NodeAddresses,
        placeholders: Mapping[str, Any],
        replica: int = 0,
    ) -> QueryResult:
        """Send a query to replica number `replica`, and return its result as `send_query` does."""
        system = self._system
        if isinstance(query, StubQuery):
            return _find_stub(find_stubs(system), query).run_stub_query(query, placeholders)

        def resolve(request: ServiceRequest) -> RequestTarget:
            routed = replace(request, service=system.route_request(request))
            return system.resolve_target(routed, addresses, replica)

        placeholders = {**system.url_placeholders(addresses), **placeholders}
        if replica not in self._sessions:
            self._sessions[replica] = self._login.make_session_keeper(addresses, replica)
        while len(self._idle_sessions) > MAX_IDLE_SQL_SESSIONS:
            self._idle_sessions.pop(next(iter(self._idle_sessions))).close()
        query = add_default_headers(query, self._headers)
        if self._trusts_accepted and not query.ok_if:
            query = replace(query, ok_on=(*query.ok_on, HTTPStatus.ACCEPTED))
        return await send_query(
            query, resolve, placeholders, self._idle_sessions, self._sessions[replica]
        )

    async def render_headers(self, addresses: NodeAddresses, replica: int = 0) -> dict[str, str]:
        """Return the workload's `headers` for another client, with a new login if necessary.

        Raises:
            DefiniteFailureError: If the login fails.
        """
        if not self._headers:
            return {}
        values = {**self._system.url_placeholders(addresses)}
        if omit_login_headers(self._headers) != self._headers:
            with closing(self._login.make_session_keeper(addresses, replica)) as sessions:
                values.update((await sessions.get_session([ServiceRequest(get="/")])).placeholders)
        return {name: render_text(template, values) for name, template in self._headers.items()}

    def close(self) -> None:
        """Close the connections that `run_query` has left open."""
        while self._sessions:
            self._sessions.popitem()[1].close()
        while self._idle_sessions:
            self._idle_sessions.popitem()[1].close()


def validate_query(
    system: MultiServiceSystem,
    query: ServiceRequest,
    placeholders: Collection[str],
    login: OperationTemplate | None,
) -> None:
    """Raise OptionErrors unless a service can answer the query."""
    message = "does not apply to the query of a property"
    preceding = query.preceding if isinstance(query, ChainedQuery) else ()
    known_names = list(placeholders)
    errors = list[OptionError]()
    for index, request in enumerate(preceding):
        with collect_errors(errors, index):
            resolve_request(system, request, known_names, login)
        known_names += request.capture
    position = (len(preceding),) if isinstance(query, ChainedQuery) else ()
    errors += query.reject_keys(("capture", "on_no_rows"), message, position)
    with collect_errors(errors, *position):
        if isinstance(query, StubQuery):
            errors += check_request(query, placeholders)
            _find_stub(find_stubs(system), query)
        else:
            resolve_request(system, query, known_names, login)
    raise_errors(errors)


def _find_stub(stubs: Mapping[str, StubSystem], query: StubQuery) -> StubSystem:
    """Return the stub whose calls a query selects, or raise OptionError."""
    path = (query.selector_key,)
    if not stubs:
        raise OptionError(path, "no service is a stub", OptionCode.UNSUPPORTED)
    if query.service:
        if query.service not in stubs:
            message = f"expected the name of a stub: {suggest_spelling(query.service, list(stubs))}"
            raise OptionError(("service",), message, OptionCode.UNKNOWN_NAME)
        stubs = {query.service: stubs[query.service]}
    matching = [stub for stub in stubs.values() if query.selector in (stub.name, *stub.routes)]
    if not matching:
        known = [name for stub in stubs.values() for name in (*stub.routes, stub.name)]
        hint = suggest_spelling(query.selector, known)
        message = f"there is no route or stub {query.selector!r}: {hint}"
        raise OptionError(path, message, OptionCode.UNKNOWN_NAME)
    if len(matching) > 1:
        names = " and ".join(stub.name for stub in matching)
        message = f"required, because {names} have this route"
        raise OptionError(("service",), message, OptionCode.MISSING_KEY)
    return matching[0]


async def send_query(
    query: ServiceRequest,
    resolve_target: TargetResolver,
    placeholders: Mapping[str, Any],
    idle_sessions: IdleSqlSessions,
    sessions: SessionKeeper,
) -> QueryResult:
    """Send a query that checks one of the plan's properties, and return its result.

    An SQL query may leave its connection in `idle_sessions`, which the caller must close. If the
    server no longer accepts the session from `sessions`, the query is repeated after a new login.

    Returns:
        The rows of an SQL statement, the reply to a Redis command, the body of an HTTP response, or
            the output of a command; or the part of these at `value_path`. If `value_path` is
            `EXIT_STATUS`, a command's result is its error message, or None if it succeeded.

    Raises:
        PathNotFoundError: If `value_path` does not fit the response.
        Exception: Whatever the client library raises if the query cannot be executed.
    """
    preceding = query.preceding if isinstance(query, ChainedQuery) else ()
    target = resolve_target(query)

    async def send(session: HttpSession) -> QueryResult:
        values = {**session.placeholders, **placeholders}
        if preceding:
            try:
                sender = RequestSender(resolve_target, values)
                values |= await capture_values(sender, preceding, {}, session)
            except (DefiniteFailureError, IndeterminateError) as error:
                if error.args[0] == NOT_FOUND_CODE:
                    return QueryResult(None, not_found=True)
                raise
        path = render_text(query.value_path, values)
        if query.kind is RequestKind.HTTP:
            return await _send_http_query(query, target, values, path, session)
        return await _send_other_query(query, target, values, path, idle_sessions)

    try:
        session = await sessions.get_session([*preceding, query])
        try:
            return await send(session)
        except (InfrastructureError, DefiniteFailureError, IndeterminateError):
            if not (sessions.has_login and session.is_rejected):
                raise
        return await send(await sessions.get_session([*preceding, query]))
    except (DefiniteFailureError, IndeterminateError) as error:
        raise _to_query_error(error) from error


def _to_query_error(error: DefiniteFailureError | IndeterminateError) -> QueryError:
    code = str(error.args[0])
    if code.startswith("status-"):
        return QueryError.from_status(describe_failure(error), int(code.removeprefix("status-")))
    message = error.args[-1] if len(error.args) > 1 else describe_failure(error)
    if isinstance(error, DeclaredFailureError):
        return QueryError(message, QueryFailure.DECLARED)
    if code in _SERVED_CODES:
        return QueryError(message, QueryFailure.SERVED)
    return QueryError(message, QueryFailure.TIMEOUT if code == "timeout" else QueryFailure.UNSERVED)


def describe_query_error(error: Exception) -> QueryAnswer:
    """Return the answer of a query that raised `error`."""
    answer = QueryAnswer(error=format_client_error(error))
    if isinstance(error, QueryError):
        return replace(answer, failure=error.failure, status=error.status)
    if isinstance(error, TimeoutError | httpx.TimeoutException):
        return replace(answer, failure=QueryFailure.TIMEOUT)
    if str(getattr(error.__cause__, "sqlstate", "")).startswith(_DATA_SQLSTATES):
        return replace(answer, failure=QueryFailure.SERVED)
    return answer


async def _send_http_query(
    query: ServiceRequest,
    target: RequestTarget,
    placeholders: Mapping[str, Any],
    path: str,
    session: HttpSession,
) -> QueryResult:
    """Send an HTTP query to `target`, and return the selected part of the response.

    `placeholders` has the values to substitute into the query. `path` selects a header or a part of
    the body.
    """
    pages = await fetch_pages(query, target.node, placeholders, path, session)
    if pages is None:
        return QueryResult(None, not_found=True)
    response = pages.response
    if pages.suspected_error:
        return QueryResult(response.body, suspected_error=pages.suspected_error)
    if (header := response.select_header(path)) is not None:
        return QueryResult(header, is_text=True)
    if response.status == NO_CONTENT:
        return QueryResult(None, is_text=True)
    try:
        value = select_path(response.body, path)
    except PathNotFoundError:
        if response.status in query.not_found_on:
            return QueryResult(None, not_found=True)
        raise
    outline = None if pages.is_complete else outline_list(response, path)
    return QueryResult(value, response.is_text, outline=outline)


async def _send_other_query(
    query: ServiceRequest,
    target: RequestTarget,
    placeholders: Mapping[str, Any],
    path: str,
    idle_sessions: IdleSqlSessions,
) -> QueryResult:
    """Execute a non-HTTP query on `target`: SQL, a Redis command or a local command.

    `placeholders` has the values to substitute into the query. `path` selects the part of the
    response to return, and "" selects the whole response.
    """
    if query.kind is RequestKind.RUN:
        result = await run_on_target(target, render_value(query.run, placeholders))
        response = parse_output(result)
        outcome = classify_response(query, response, is_success=not result.exit_status)
        if path == EXIT_STATUS:
            is_ok = outcome is DeclaredOutcome.OK
            return QueryResult(None if is_ok else str(result.to_error()), is_text=True)
        if outcome is None:
            raise result.to_error()
        whole = response.body
    elif query.kind is RequestKind.SQL:
        executor = SqlRequestExecutor(query, target.url, target.node, placeholders)
        whole, response = await executor.fetch_rows(idle_sessions)
        outcome = classify_response(query, response, is_success=True)
    else:
        whole, body = await _send_redis_query(render_value(query.redis, placeholders), target)
        response = ServiceResponse(body, is_text=True)
        outcome = classify_response(query, response, is_success=True)
    if outcome is DeclaredOutcome.NOT_FOUND:
        return QueryResult(None, not_found=True)
    if not path:
        return QueryResult(whole, response.is_text)
    try:
        value = select_path(response.body, path)
    except PathNotFoundError:
        if whole not in (None, []):
            raise
        value = whole
    # A path such as `[0].status` must not turn "no rows" into a row with a null.
    return QueryResult(whole if value is None and whole == [] else value, response.is_text)


async def _send_redis_query(command: list[Any], target: RequestTarget) -> tuple[Any, Any]:
    """Send a Redis command, and repeat a scan until its cursor is 0.

    Returns:
        The result, and the reply to which paths apply. These differ only for a scan, whose result
            is its distinct elements, and whose reply is `["0", elements]`.
    """
    client = make_redis_client(target)
    try:
        _, reply = await client.execute(command)
        if str(command[0]).upper() not in SCAN_COMMANDS:
            return reply, reply
        elements = await client.finish_scan(command, reply)
    except (DefiniteFailureError, IndeterminateError) as error:
        if is_served_redis_error(*error.args):
            raise QueryError(error.args[1], QueryFailure.SERVED) from error
        raise
    finally:
        await client.close()
    return elements, ["0", elements]
