"""Tests for stub services: their responses, their validation, and their HTTP server."""

from __future__ import annotations

import asyncio
import gzip
import json
import socket
import zlib
from typing import Any

import pytest

from tests.support.options import option_errors
from weaklink.apps.services.stubs.calls import StubCall, StubRequest
from weaklink.apps.services.stubs.options import StubService
from weaklink.apps.services.stubs.query import StubQuery
from weaklink.apps.services.stubs.server import StubServer, serve_http
from weaklink.apps.services.stubs.system import StubSystem
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.options import convert_options
from weaklink.harness.build.build import load_plan
from weaklink.systems.programs.service_options import ServicesOptions
from weaklink.systems.programs.system import ServicesSystem

FORM = {"content-type": "application/x-www-form-urlencoded"}


def make_stub(routes: dict[str, Any]) -> StubSystem:
    return StubSystem("payments", convert_options(StubService, {"stub": routes}))


def send(stub: StubSystem, line: str, body: str = "", headers: Any = None) -> StubCall:
    method, target = line.split()
    return stub.respond(StubRequest(method, target, tuple((headers or {}).items()), body.encode()))[
        0
    ]


@pytest.mark.parametrize(
    ("line", "route", "params"),
    [
        ("GET /charges/7?x=1", "GET /charges/{id}", {"id": "7"}),
        ("GET http://example.com/charges/7", "GET /charges/{id}", {"id": "7"}),
        ("GET /charges/a%2Fb%2520", "GET /charges/{id}", {"id": "a/b%20"}),
        ("GET /charges/new", "GET /charges/new", {}),
        ("GET /charges/7/", None, {}),
        ("GET /charges/", None, {}),
        ("POST /charges/7", None, {}),
    ],
)
def test_request_matches_the_most_specific_route(line: str, route: Any, params: Any) -> None:
    call = send(make_stub({"GET /charges/{id}": None, "GET /charges/new": None}), line)
    assert (call.route, call.params) == (route, params)
    assert (call.status, call.is_applied) == ((200, True) if route else (404, False))


def test_response_uses_parts_of_the_request() -> None:
    template = {
        "ids": ["{unique}", "ch_{unique}", "{id}"],
        "sent": ["{json.order.id}", "{query.page}", "{headers.X-Trace}", "{json.none}"],
        "text": "{{id}} {json.none}{json.order}",
    }
    stub = make_stub({"PUT /c/{id}": {"json": template}})
    call = send(stub, "PUT /c/9?page=2", '{"order": {"id": 7}}', {"x-trace": "t"})
    assert call.response == {
        "ids": [1000001, "ch_1000001", "9"],
        "sent": [7, "2", "t", None],
        "text": '{id} {"id": 7}',
    }
    assert send(stub, "PUT /c/9").response["ids"][0] == 1000002


@pytest.mark.parametrize(
    ("headers", "body"),
    [
        (FORM, "metadata%5Border%5D=7"),
        (
            {"content-type": "multipart/form-data; boundary=b"},
            '--b\r\nContent-Disposition: form-data; name="metadata[order]"\r\n\r\n7\r\n--b--\r\n',
        ),
    ],
)
def test_form_fields_are_recorded(headers: dict[str, str], body: str) -> None:
    stub = make_stub({"POST /c": {"text": "{form.metadata.order}"}})
    call = send(stub, "POST /c", body, headers)
    assert (call.form, call.json, call.response) == ({"metadata[order]": "7"}, None, "7")


@pytest.mark.parametrize(
    ("encoding", "body", "expected"),
    [
        ("gzip", gzip.compress(b"[7]", mtime=0), [7]),
        ("deflate", zlib.compress(b"[7]"), [7]),
        ("gzip", gzip.compress(b"[7]", mtime=0)[:-4], None),
        ("gzip", b"[7]", [7]),
    ],
    ids=["gzip", "deflate", "truncated", "mislabeled"],
)
def test_compressed_body_is_decoded(encoding: str, body: bytes, expected: Any) -> None:
    request = StubRequest("POST", "/c", (("content-encoding", encoding),), body)
    assert make_stub({"POST /c": None}).respond(request)[0].json == expected


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("[NaN, 1e999, 1.5]", ["NaN", "1e999", 1.5]),
        ("\ufeff[1]", [1]),
        ('"\\ud800"', "?"),
        ("[" * 5000, None),
        (f"[{2**64}]", [str(2**64)]),
    ],
)
def test_values_that_a_history_cannot_hold_are_replaced(body: str, expected: Any) -> None:
    assert send(make_stub({"POST /c": None}), "POST /c", body).json == expected


@pytest.mark.parametrize("location", ["X-Request-Token", "json.key", "query.key"])
def test_repeated_key_replays_the_first_response(location: str) -> None:
    route = {"json": "{unique}", "idempotency_key": location}
    stub = make_stub({"POST /c": route, "POST /refunds": route})
    calls = [
        send(stub, f"POST {path}?key={key}", json.dumps({"key": key}), {"x-request-token": key})
        for path, key in zip(["/c"] * 5 + ["/refunds"], ["a", "b", "a", "", "", "a"], strict=True)
    ]
    assert [call.is_applied for call in calls] == [True, True, False, True, True, True]
    assert calls[2].response == calls[0].response != calls[1].response
    counts = [
        stub.run_stub_query(StubQuery(**query, value_path="length(@)"), {}).value
        for query in ({"applied": "POST /c"}, {"received": "POST /c"}, {"applied": "payments"})
    ]
    assert counts == [4, 5, 5]


def test_call_with_an_error_status_is_not_applied() -> None:
    assert not send(make_stub({"POST /c": {"status": 402}}), "POST /c").is_applied


def test_credentials_in_headers_are_neither_recorded_nor_echoed() -> None:
    secrets = ["authorization", "cookie", "x-api-key", "apikey", "x-amz-security-token"]
    headers = dict.fromkeys(secrets, "hunter2") | {"idempotency-key": "k", "accept": "*/*"}
    call = send(make_stub({"GET /c": {"json": "{headers}"}}), "GET /c", "", headers)
    assert call.headers == headers | dict.fromkeys(secrets, "[redacted]")
    assert "hunter2" not in repr(call)


@pytest.mark.parametrize(
    ("routes", "query", "path"),
    [
        ({"/c": None}, {}, "stub"),
        ({"GET /c/:id": None}, {}, "GET /c/:id"),
        ({"GET /{a}/{a}": None}, {}, "GET /{a}/{a}"),
        ({"GET /{a}": None, "GET /{b}": None}, {}, "GET /{b}"),
        ({"GET /c": {"json": {"id": "{uniqe}"}}}, {}, "json.id"),
        ({"GET /c": {"status": 204, "text": "a"}}, {}, "text"),
        ({"GET /c": {"idempotency_key": "body.key"}}, {}, "idempotency_key"),
        ({"GET /c": None}, {"applied": "GET /d"}, "always.applied"),
        ({"GET /c": None}, {"service": "api"}, "always.service"),
        ({"GET /c": None}, {"headers": {"a": "b"}}, "always.headers"),
    ],
)
def test_mistake_is_reported_once_with_its_path(routes: Any, query: Any, path: str) -> None:
    plan = {
        "system": {
            "services": {"payments": {"stub": routes}, "api": {"command": ["api", "{client}"]}}
        },
        "workload": {"operations": {"order": {"post": "/orders"}}},
        "properties": [
            {"name": "p", "always": {"applied": "payments", "expect": "empty", **query}}
        ],
    }
    with pytest.raises(PlanError) as error:
        load_plan(plan)
    (issue,) = error.value.issues
    assert path in issue.path


def exchange(data: bytes) -> tuple[bytes, list[StubCall], list[str]]:
    """Send `data` to a server, and return its output, its calls, and the reasons for rejections."""
    stub = make_stub({"POST /c": {"text": "done"}})
    rejected = list[str]()

    async def run() -> bytes:
        server = StubServer()
        listener = socket.create_server(("127.0.0.1", 0))
        await server.open(
            listener,
            lambda connection: serve_http(
                connection, lambda request: stub.respond(request)[1], rejected.append
            ),
        )
        try:
            reader, writer = await asyncio.open_connection(*listener.getsockname())
            writer.write(data)
            writer.write_eof()
            output = await reader.read()
            writer.close()
            return output
        finally:
            await server.reap()

    return asyncio.run(run()), stub.calls, rejected


def test_server_handles_each_complete_request_of_a_connection() -> None:
    output, calls, rejected = exchange(
        b"POST /c HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n7\r\n0\r\n\r\n"
        b"HEAD /c HTTP/1.1\r\nHost: a\r\n\r\n"
        b"POST /c HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n8"
        b"POST /c HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\ntorn"
    )
    assert [(call.json, call.status) for call in calls] == [(7, 200), (None, 404), (8, 200)]
    assert output.count(b"done") == 2
    assert not rejected


def test_server_rejects_a_tls_handshake() -> None:
    output, calls, rejected = exchange(b"\x16\x03\x01\x02\x00\x01")
    assert (output[:12], calls, len(rejected)) == (b"HTTP/1.1 400", [], 1)


def test_hosts_are_rejected_outside_compose() -> None:
    services = {"mail": {"stub": "smtp", "hosts": "mail.example"}}
    options = convert_options(ServicesOptions, {"services": services})
    assert option_errors(ServicesSystem, 1, options) == [("services.mail.hosts", "unsupported")]
