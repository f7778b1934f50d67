"""Tests for the login step, cookies, forms and request lists, against a scripted HTTP server."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from random import Random
from typing import Any, NamedTuple

import httpx
import pytest

from weaklink.apps.services.op_templates import parse_custom_operations, parse_login
from weaklink.apps.services.properties.query_types import QueryResult
from weaklink.apps.services.properties.syntax import QueryProperty, parse_properties
from weaklink.apps.services.workload.login import SessionKeeper, log_in
from weaklink.apps.services.workload.operations import ServiceClient
from weaklink.apps.services.workload.queries import send_query
from weaklink.apps.services.workload.sampler import OperationSampler
from weaklink.apps.services.workload.service_request import RequestSender
from weaklink.harness.base.captured_secrets import subscribe_to_secrets
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.clients.http_session import HttpSession
from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.clients.outcome import DefiniteFailureError
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.clients.services import RequestTarget
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.programs.commands import capture_command

TARGET = RequestTarget(NodeAddress("n1", "127.0.0.1", {"client": 1}), "", capture_command)
LOGIN = {"post": "/login", "capture": {"key": "key"}}
ORDER = {"post": "/orders", "headers": {"Authorization": "{login.key}"}}
LOST = httpx.ReadError("reset")
REFUSED = httpx.ConnectError("refused")


def respond(status: int = 200, *cookies: str, to: str = "", **body: Any) -> httpx.Response:
    headers = [("Set-Cookie", cookie) for cookie in cookies] + ([("Location", to)] if to else [])
    return httpx.Response(status, headers=headers, json=body)


class Server(NamedTuple):
    """The responses that remain to be sent, and the requests that were received."""

    script: list[httpx.Response | Exception]
    requests: list[httpx.Request]

    @property
    def paths(self) -> list[str]:
        return [request.url.path for request in self.requests]

    def header(self, name: str) -> list[str]:
        return [request.headers.get(name, "") for request in self.requests]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    server = Server([], [])

    async def send(_: object, request: httpx.Request) -> httpx.Response:
        server.requests.append(request)
        if isinstance(response := server.script.pop(0), Exception):
            raise response
        response.request = request
        return response

    monkeypatch.setattr(NodeHttpConnection, "send", send)
    yield server
    assert not server.script


def make_sender() -> RequestSender:
    return RequestSender(lambda _: TARGET, {})


@asynccontextmanager
async def keep_sessions(login: Any) -> AsyncIterator[SessionKeeper]:
    template = parse_login({"login": login, "operations": {"order": ORDER}})
    keeper = SessionKeeper(template and (lambda: log_in(make_sender(), template.requests, {})))
    try:
        yield keeper
    finally:
        keeper.close()


def perform(operation: Any, times: int = 1, login: Any = None) -> list[Op]:
    """Perform an operation repeatedly with one client, and return the completions."""
    templates = parse_custom_operations({"login": login, "operations": {"order": operation}})
    sampler = OperationSampler(templates, Random(0))
    requests = templates["order"].requests

    async def main() -> list[Op]:
        async with keep_sessions(login) as sessions:
            client = ServiceClient({"order": requests}, make_sender(), sessions)
            try:
                return [await client.invoke(invoke(*sampler.sample())) for _ in range(times)]
            finally:
                await client.close()

    return asyncio.run(main())


def query(written: Any, login: Any = None, **fields: Any) -> QueryResult:
    (prop,) = parse_properties([{"name": "p", "eventually": written}], None, has_login=bool(login))
    assert isinstance(prop, QueryProperty)

    async def main() -> QueryResult:
        async with keep_sessions(login) as sessions:
            return await send_query(prop.query, lambda _: TARGET, fields, {}, sessions)

    return asyncio.run(main())


def test_form_is_encoded_and_its_generated_fields_are_recorded(server: Server) -> None:
    server.script.append(respond())
    (op,) = perform({"post": "/", "form": {"id": "a&b {unique}", "tag": [1, True]}})
    assert server.requests[0].read() == b"id=a%26b+1&tag=1&tag=true"
    assert server.header("content-type") == ["application/x-www-form-urlencoded"]
    assert op.value["id"] == "a&b 1"


def test_cookies_ignore_domain_and_secure_but_not_path_and_expiry(server: Server) -> None:
    cookies = "a=1; Domain=example.com; Secure", "b=2", "c=3; Path=/other"
    server.script.extend([respond(200, *cookies), respond(200, "b=; Max-Age=0"), respond()])
    perform({"get": "/"}, 3)
    assert [sorted(header.split("; ")) for header in server.header("cookie")[1:]] == [
        ["a=1", "b=2"],
        ["a=1"],
    ]


@pytest.mark.parametrize(("explicit", "sent"), [("a=9", "a=9; b=2"), ("", "")])
def test_cookie_header_overrides_the_jar(server: Server, explicit: str, sent: str) -> None:
    server.script.extend([respond(200, "a=1", "b=2"), respond()])
    perform({"get": "/", "headers": {"Cookie": explicit}}, 2)
    assert server.header("cookie")[1] == sent


def test_later_request_uses_what_an_earlier_one_captured(server: Server) -> None:
    server.script.extend([respond(200, "app.sid=a%3Ab", id=7), respond(id=8)])
    capture = {"cart": "id", "sid": 'cookies."app.sid"'}
    first = {"post": "/carts", "json": {"item": "{unique}"}, "capture": capture}
    (op,) = perform([first, {"post": "/carts/{cart}", "json": "{item}", "capture": {"id": "id"}}])
    assert (server.paths[1], json.loads(server.requests[1].read())) == ("/carts/7", 1)
    assert (op.type, op.value) == ("ok", {"item": 1, "cart": 7, "sid": "a:b", "id": 8})


GET = {"get": "/"}
POST = {"post": "/"}
CAPTURE = {"capture": {"id": "id"}}


@pytest.mark.parametrize(
    ("requests", "script", "outcome"),
    [
        ([POST, POST], [respond(409)], "info"),
        ([POST | {"fail_on": 409}, POST], [respond(409)], "fail"),
        ([POST, POST], [respond(202), respond()], "info"),
        ([POST, POST], [respond(500)], "info"),
        ([POST, POST], [LOST], "info"),
        ([POST, POST], [respond(), respond(409)], "info"),
        ([POST, POST], [respond(), REFUSED], "info"),
        ([POST, POST | {"fail_on": 409}], [respond(), respond(409)], "fail"),
        ([POST, GET, POST], [respond(), LOST], "info"),
        ([POST, GET, POST], [respond(), respond(), respond(409)], "info"),
        ([POST | CAPTURE, POST], [respond()], "info"),
        ([POST, POST | CAPTURE], [respond(), respond()], "ok"),
        ([GET, POST], [respond(500)], "fail"),
        ([GET, POST], [LOST], "fail"),
        ([GET | CAPTURE, POST], [respond()], "fail"),
        ([GET, POST], [respond(), respond(409)], "info"),
        ([GET, POST], [respond(), REFUSED], "fail"),
        ([GET, POST], [respond(), LOST], "info"),
    ],
)
def test_request_list_fails_only_if_nothing_was_written(
    server: Server, requests: Any, script: Any, outcome: str
) -> None:
    server.script.extend(script)
    assert perform(requests)[0].type == outcome
    assert len(server.requests) == len(script)


def test_client_logs_in_once_and_keeps_the_login_out_of_the_history(server: Server) -> None:
    server.script.extend([respond(200, "a=1", "b=2", key="k"), respond(), respond()])
    ops = perform(ORDER, 2, LOGIN)
    assert server.paths == ["/login", "/orders", "/orders"]
    assert server.header("authorization")[1:] == ["k", "k"]
    assert server.header("cookie")[1:] == ["a=1; b=2"] * 2
    assert [(op.type, op.value) for op in ops] == [("ok", {})] * 2


@pytest.mark.parametrize("failure", [respond(401), respond(500), respond(), LOST, REFUSED])
def test_operation_is_not_sent_until_a_login_succeeds(server: Server, failure: Any) -> None:
    server.script.extend([failure, respond(key="k"), respond()])
    first, second = perform(ORDER, 2, LOGIN)
    assert (first.type, first.code, second.type) == ("fail", "unavailable", "ok")
    assert "the login failed" in str(first.error)
    assert server.paths == ["/login", "/login", "/orders"]


TO_LOGIN = {"path": "headers.location", "contains": "login"}


@pytest.mark.parametrize(
    ("keys", "response", "outcome"),
    [
        ({}, respond(401), "info"),
        ({}, respond(403), "info"),
        ({}, respond(303, to="/login"), "info"),
        ({}, respond(303, to="login"), "info"),
        ({"ok_on": 302}, respond(302, to="https://example.com/login/?next=/"), "info"),
        ({"ok_on": 302, "fail_if": TO_LOGIN}, respond(302, to="/login"), "fail"),
        ({"ok_if": TO_LOGIN}, respond(302, to="/login"), "ok"),
    ],
)
def test_expired_session_is_replaced_without_repeating_the_operation(
    server: Server, keys: Mapping[str, Any], response: httpx.Response, outcome: str
) -> None:
    server.script.extend([respond(200, "old=1", key="k1"), response, respond(key="k2"), respond()])
    assert perform({**ORDER, **keys}, 2, LOGIN)[0].type == outcome
    assert server.header("authorization") == ["", "k1", "", "k2"]
    assert server.header("cookie") == ["", "old=1", "", ""]


@pytest.mark.parametrize(("page", "outcome"), [("/sign-in", "info"), ("/home", "ok")])
def test_page_that_a_login_reads_is_recognized_by_its_name(
    server: Server, page: str, outcome: str
) -> None:
    server.script.extend([respond(), respond(key="k"), respond(303, to=page)])
    assert perform(ORDER | {"ok_on": 303}, login=[{"get": page}, LOGIN])[0].type == outcome


@pytest.mark.parametrize("response", [respond(202), respond(303, to="/home")])
def test_login_needs_no_declaration(server: Server, response: httpx.Response) -> None:
    server.script.extend([response, respond(key="k"), respond()])
    assert perform(ORDER, login=[{"post": "/register"}, LOGIN])[0].type == "ok"


def test_registration_may_redirect_to_the_login(server: Server) -> None:
    server.script.extend([respond(303, to="/login"), respond(key="k"), respond()])
    assert perform(ORDER, login=[{"post": "/register"}, LOGIN])[0].type == "ok"


def test_expected_403_keeps_the_session(server: Server) -> None:
    server.script.extend([respond(key="k"), respond(403), respond()])
    perform({**ORDER, "fail_on": 403}, 2, LOGIN)
    assert server.paths == ["/login", "/orders", "/orders"]


def test_value_is_a_secret_even_if_the_rest_of_the_login_fails(server: Server) -> None:
    server.script.extend([respond(key="first factor"), respond(401)])
    secrets: list[str] = []
    with subscribe_to_secrets(secrets.append):
        perform(ORDER, login=[LOGIN, POST])
    assert secrets == ["first factor"]


def test_slow_login_outlives_the_operation_that_started_it() -> None:
    async def main() -> None:
        response = asyncio.Event()
        attempts = list[HttpSession]()

        async def log_in_slowly() -> HttpSession:
            attempts.append(HttpSession())
            await response.wait()
            return attempts[-1]

        keeper = SessionKeeper(log_in_slowly)
        requests = [ServiceRequest(get="/")]
        with pytest.raises(DefiniteFailureError, match="not-sent"):
            await keeper.get_session(requests, wait_s=0)
        await keeper.get_session([ServiceRequest(sql="select 1")])  # Needs no login.
        response.set()
        assert [await keeper.get_session(requests)] == attempts

    asyncio.run(main())


COUNT = {"get": "/count", "value_path": "n", "expect": 5}


@pytest.mark.parametrize("expired", [respond(401), respond(302, to="/login")])
@pytest.mark.parametrize("earlier", [[], [GET]])
def test_query_is_repeated_after_a_new_login(server: Server, expired: Any, earlier: Any) -> None:
    server.script.extend([respond(key="k1"), expired, respond(key="k2")])
    server.script.extend([*(respond() for _ in earlier), respond(n=5)])
    last = {**COUNT, "headers": ORDER["headers"]}
    assert query([*earlier, last], LOGIN).value == 5
    assert server.header("authorization")[-1] == "k2"


def test_query_fails_if_the_new_session_is_rejected_too(server: Server) -> None:
    server.script.extend([respond(key="k1"), respond(401), respond(key="k2"), respond(401)])
    with pytest.raises(InfrastructureError, match="returned 401"):
        query(COUNT, LOGIN)


def test_query_uses_lookup_fields_and_captured_values(server: Server) -> None:
    server.script.extend([respond(invoice=9), respond(n=5)])
    first = {"get": "/orders/{order.id}", "capture": {"invoice": "invoice"}}
    assert query([first, {**COUNT, "get": "/invoices/{invoice}"}], id=7).value == 5
    assert server.paths == ["/orders/7", "/invoices/9"]


@pytest.mark.parametrize("earlier", [[], [POST]])
def test_declared_absence_ends_a_query(server: Server, earlier: Any) -> None:
    server.script.extend([*(respond() for _ in earlier), respond(404)])
    assert query([*earlier, GET | CAPTURE | {"not_found_on": 404}, COUNT]).not_found


@pytest.mark.parametrize(
    ("response", "reason"),
    [(respond(404), "status-404"), (respond(), "cannot capture id"), (LOST, "reset")],
)
def test_query_fails_with_its_earlier_request(server: Server, response: Any, reason: str) -> None:
    server.script.append(response)
    with pytest.raises((InfrastructureError, OSError), match=reason):
        query([GET | CAPTURE, COUNT])
