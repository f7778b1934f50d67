"""The table "Errors in successful responses" of apps/docs/reference/scenarios.md."""

from __future__ import annotations

import json
import pickle
from typing import Any

import h11
import httpx
import pytest

from weaklink.apps.sweep.scenario.gate_exchange import BufferedRequest
from weaklink.apps.sweep.scenario.reply_errors import collect_conditions
from weaklink.harness.clients.requests import HttpRequest, ResponseCondition

GRAPHQL = {"query": "mutation { pay }"}
RPC = {"jsonrpc": "2.0", "method": "pay", "id": 1}
ERRORS = {"errors": [{"message": "no"}]}
ERROR = {"error": {"code": -32603, "message": "no"}}


def make_request(body: Any, **conditions: Any) -> BufferedRequest:
    content = json.dumps(body).encode()
    headers = [
        ("Host", "h"),
        ("Content-Type", "application/json"),
        ("Content-Length", str(len(content))),
        ("Accept-Encoding", "gzip, deflate, br, zstd"),
        ("Cookie", "a=1; b=2"),
    ]
    request = BufferedRequest(h11.Request(method="POST", target="/", headers=headers), content, ())
    request.declared = collect_conditions(HttpRequest(post="/", **conditions))
    restored: BufferedRequest = pickle.loads(pickle.dumps(request))
    return restored


@pytest.mark.parametrize(
    ("sent", "received", "is_error"),
    [
        ({}, {"ok": False, "success": False, "status": "error", **ERROR, **ERRORS}, False),
        ({"query": "green tea"}, ERRORS, False),
        ({"method": "card"}, ERROR, False),
        (GRAPHQL, ERRORS, True),
        (GRAPHQL | {"variables": {"text": "x" * 100_000}}, ERRORS, True),
        (GRAPHQL, {"data": ERRORS, "errors": [], **ERROR}, False),
        ([GRAPHQL, GRAPHQL], [{"data": {}}, ERRORS], True),
        (RPC, ERROR, True),
        (RPC, {"result": ERROR, "error": None, **ERRORS}, False),
        ([RPC, RPC], [{"result": 1}, ERROR], True),
    ],
)
def test_only_a_standard_gives_a_member_meaning(sent: Any, received: Any, is_error: bool) -> None:
    assert make_request(sent).is_error(httpx.Response(200, json=received)) == is_error


@pytest.mark.parametrize("key", ["fail_if", "unknown_if", "not_found_if"])
@pytest.mark.parametrize("path", ["headers.location", "cookies.b", "cookies.c"])
def test_conditions_see_redirects_and_cookies(key: str, path: str) -> None:
    response = httpx.Response(302, headers={"Location": "/2", "Set-Cookie": "c=2; Path=/"})
    for text, is_error in (("2", True), ("3", False)):
        request = make_request({}, **{key: (ResponseCondition(path=path, contains=text),)})
        assert request.is_error(response) == is_error


def test_ok_if_takes_precedence_over_the_standard() -> None:
    request = make_request(GRAPHQL, ok_if=(ResponseCondition(path="data.pay"),))
    assert not request.is_error(httpx.Response(200, json={"data": {"pay": 1}, **ERRORS}))
    assert request.is_error(httpx.Response(200, json={"data": {"pay": None}}))


def test_browser_request_asks_only_for_a_readable_encoding() -> None:
    assert b"Accept-Encoding: gzip\r\n" in make_request({}).encode(h11.Connection(h11.CLIENT))
