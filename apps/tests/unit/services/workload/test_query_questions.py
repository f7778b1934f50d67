"""Ambiguous responses to queries never give a wrong verdict, and the suggested line resolves them.

Each test knows what its server lost. The responses pass through the HTTP client, the poller, the
history's JSON format and the checker.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
import yaml
from msgspec.structs import replace

from tests.support.fakes.virtual_time import VirtualTimeSelector
from weaklink.apps.services.checkers.properties import PropertyChecker
from weaklink.apps.services.properties.syntax import parse_properties
from weaklink.apps.services.workload import http_query
from weaklink.apps.services.workload.login import SessionKeeper
from weaklink.apps.services.workload.poller import PropertyPoller
from weaklink.apps.services.workload.queries import send_query
from weaklink.checker.base.budget import default_budget
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.history import encode_jsonl_line, load_line_by_line
from weaklink.harness.history.op import Op

# Returns a body or a whole response, given the request's URL and the stored IDs.
Server = Callable[[httpx.URL, list[int]], Any]
LOOKUP = {"get": "/{order.id}", "expect": "not_empty"}
LISTING = {"get": "/", "value_path": "rows", "expect": {"contains_each": "{order.id}"}}
WITH_AND_WITHOUT_LOSS = pytest.mark.parametrize(("lost", "verdict"), [(0, "valid"), (2, "invalid")])


def check(
    server: Server,
    query: dict[str, Any],
    lost: int = 0,
    kind: str = "eventually",
    orders: int = 5,
    assigns: Callable[[int], int] | None = None,
) -> CheckResult:
    """Check a property after a workload whose order with the ID `lost` was not stored.

    With `assigns`, the server chooses the ID of each order from its number.
    """
    timing = {"within": "0s"} | ({"settle": "0s"} if kind == "eventually" else {})
    (prop,) = parse_properties([{"name": "kept", kind: query | timing}], None)
    selector = VirtualTimeSelector()
    lines = list[bytes]()
    stored = list[int]()

    def respond(request: httpx.Request) -> httpx.Response:
        body = server(request.url, stored)
        return body if isinstance(body, httpx.Response) else httpx.Response(200, json=body)

    def connect(*_: Any, **__: Any) -> httpx.AsyncClient:
        return httpx.AsyncClient(base_url="http://api", transport=httpx.MockTransport(respond))

    async def run_query(request: Any, _: Any, fields: Any, replica: int) -> Any:
        return await send_query(request, lambda _: fake, fields, {}, SessionKeeper())

    def record(op: Op) -> None:
        op = replace(op, index=len(lines), time=fake.now())
        lines.append(encode_jsonl_line(op))
        poller.on_operation(op)

    async def run_workload() -> None:
        for number in range(1, orders + 1):
            await asyncio.sleep(1.01)
            stored.extend({number} - {lost})
            for event in ("invoke", "ok"):
                fields = {"id": number, "item": "tea"}
                if assigns:
                    fields = {"id": assigns(number)} if event == "ok" else {"item": number}
                record(Op(index=0, time=0, process=0, type=event, f="order", value=fields))

    fake: Any = SimpleNamespace(
        node=None,
        run_query=run_query,
        list_replicas=lambda *_: [],
        now=lambda: round(selector.now * SECOND),
    )
    poller = PropertyPoller([prop], fake, {}, fake, record)
    loop = asyncio.SelectorEventLoop(selector)
    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=lambda: loop) as runner:
        patch.setattr(loop, "time", lambda: selector.now)
        patch.setattr(http_query, "NodeHttpConnection", connect)
        runner.run(poller.query_baselines())
        runner.run(poller.poll_during(run_workload))
    history = load_line_by_line(b"".join(lines), "history.jsonl")
    return PropertyChecker(prop).check(history, default_budget())


def suggested_keys(result: CheckResult, choice: int = 0) -> dict[str, Any]:
    assert result.verdict == "unknown"
    line = re.findall(r"`(\w+: [^`]+)`", result.findings[0].remedy)[choice]
    return dict(yaml.safe_load(f"{{{line}}}"))


def serve_records(absent: Callable[[int], Any]) -> Server:
    def respond(url: httpx.URL, stored: list[int]) -> Any:
        number = int(url.path[1:])
        return {"id": number, "item": "tea", "tags": []} if number in stored else absent(number)

    return respond


@WITH_AND_WITHOUT_LOSS
@pytest.mark.parametrize("keys", [{}, {"value_path": "id", "expect": "{order.id}"}])
def test_lookup_needs_no_declaration_if_absence_is_404(keys: Any, lost: int, verdict: str) -> None:
    server = serve_records(lambda n: httpx.Response(404))
    assert check(server, LOOKUP | keys, lost).verdict == verdict


@WITH_AND_WITHOUT_LOSS
@pytest.mark.parametrize(
    ("absent", "keys"),
    [
        (lambda n: {"id": n, "message": "introuvable"}, {}),
        (lambda n: {"id": n, "message": "introuvable"}, {"not_found_on": 404}),
        (lambda n: {"id": n}, {}),
        (lambda n: {"id": n}, {"value_path": "id", "expect": "{order.id}"}),
        (lambda n: {"id": n, "item": None, "tags": []}, {}),
        (lambda n: {"a": {"b c": f"keine Bestellung {n}"}}, {}),
        (lambda n: {"hits": [], "took": 3}, {}),
        (lambda n: httpx.Response(200, text=f"{n} ontbreekt"), {}),
    ],
)
def test_disguised_absence_is_a_question(absent: Any, keys: Any, lost: int, verdict: str) -> None:
    server = serve_records(absent)
    query = LOOKUP | keys
    answer = suggested_keys(check(server, query, lost))
    assert check(server, query | answer, lost).verdict == verdict


def test_disguised_absence_does_not_violate_empty() -> None:
    def server(*_):
        return {"state": "weg"}

    query = LOOKUP | {"expect": "empty"}
    assert check(server, query | suggested_keys(check(server, query))).verdict == "valid"


def test_failed_control_lookup_is_a_question() -> None:
    server = serve_records(lambda n: httpx.Response(422))
    assert check(server, LOOKUP | suggested_keys(check(server, LOOKUP))).verdict == "valid"


@pytest.mark.parametrize(("choice", "verdict"), [(0, "invalid"), (1, "valid")])
def test_empty_wrapper_is_a_question_despite_a_404_for_the_control(
    choice: int, verdict: str
) -> None:
    def server(url: httpx.URL, stored: list[int]) -> Any:
        number = int(url.path[1:])
        charges = [9] if number in stored else []
        return {"order": number, "charges": charges} if number < 99 else httpx.Response(404)

    answer = suggested_keys(check(server, LOOKUP, lost=2), choice)
    assert check(server, LOOKUP | answer, lost=2).verdict == verdict


def serve_pages(sign: Callable[[int, int], Any]) -> Server:
    def respond(url: httpx.URL, stored: list[int]) -> Any:
        start = int(url.params.get("offset", 0))
        return {"rows": stored[start : start + 3], "x": sign(start + 3, len(stored))}

    return respond


@WITH_AND_WITHOUT_LOSS
@pytest.mark.parametrize(
    "sign",
    [
        lambda end, total: end < total,
        lambda end, total: end >= total,
        lambda end, total: {"y": total},
        lambda end, total: end if end < total else None,
        lambda end, total: f"/?offset={end}" if end < total else None,
    ],
)
def test_page_is_a_question_whatever_its_names(sign: Any, lost: int, verdict: str) -> None:
    server = serve_pages(sign)
    answer = suggested_keys(check(server, LISTING, lost), -1)
    assert check(server, LISTING | answer, lost).verdict == verdict


def test_violation_on_an_unread_page_does_not_pass() -> None:
    server = serve_pages(lambda end, total: end < total)
    query = {"get": "/", "value_path": "rows[?@ > `4`]", "expect": "empty"}
    assert check(server, query | suggested_keys(check(server, query), -1)).verdict == "invalid"


@pytest.mark.parametrize("next_page", [{"path": "typo"}, {"offset_parameter": "typo"}])
def test_misspelled_next_page_is_no_loss(next_page: Any) -> None:
    server = serve_pages(lambda end, total: end < total)
    assert check(server, LISTING | {"next_page": next_page}).verdict == "unknown"


@WITH_AND_WITHOUT_LOSS
def test_constants_and_the_length_are_no_signs_of_a_page(lost: int, verdict: str) -> None:
    def server(url: httpx.URL, stored: list[int]) -> Any:
        return {"rows": stored, "ok": True, "has_more": False, "total": len(stored), "next": None}

    assert check(server, LISTING, lost).verdict == verdict


@pytest.mark.parametrize(
    "server",
    [
        lambda _, stored: {"rows": stored[:10]},
        lambda _, stored: httpx.Response(
            200, json={"rows": stored[:3]}, headers={"Content-Range": f"0-2/{len(stored)}"}
        ),
    ],
)
def test_list_can_be_declared_complete(server: Server) -> None:
    answer = suggested_keys(check(server, LISTING, orders=12))
    assert check(server, LISTING | answer, orders=12).verdict == "invalid"


@pytest.mark.parametrize(
    ("response", "choice", "verdict"),
    [
        ({"rows": [], "error": "busy"}, 0, "unknown"),  # No fault excuses it.
        ({"rows": [], "error": "busy"}, 1, "invalid"),
        ({"rows": [], "error": "busy"}, 2, "invalid"),
        (httpx.Response(404), 0, "invalid"),
        (httpx.Response(409), 0, "valid"),
        (httpx.Response(503), 0, "valid"),
    ],
)
def test_single_error_is_not_dropped(response: Any, choice: int, verdict: str) -> None:
    def server(url: httpx.URL, stored: list[int]) -> Any:
        return response if len(stored) == 3 else {"rows": stored}

    answer = suggested_keys(check(server, LISTING, kind="always"), choice)
    assert check(server, LISTING | answer, kind="always").verdict == verdict


def test_reused_id_is_a_question() -> None:
    def server(url: httpx.URL, stored: list[int]) -> Any:
        number = int(url.path[1:])
        return {"id": number, "item": number} if number in stored else httpx.Response(404)

    def check_reused(keys: dict[str, Any]) -> CheckResult:
        return check(server, LOOKUP | keys, assigns=lambda number: min(number, 4))

    assert check(server, LOOKUP, assigns=lambda number: number).verdict == "valid"
    question = check_reused({})
    assert check_reused(suggested_keys(question, 0)).verdict == "invalid"
    assert check_reused(suggested_keys(question, 1)).verdict == "valid"
