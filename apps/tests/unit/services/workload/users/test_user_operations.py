"""The outcomes of Python operations, as apps/docs/reference/python-workloads.md defines them.

A script of responses stands in for the network, below the user's HTTP client.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from textwrap import indent
from typing import Any

import httpx
import pytest
from msgspec.structs import replace

from weaklink.apps.services.errors import WorkloadCodeError
from weaklink.apps.services.operation_report import get_operation_report
from weaklink.apps.services.workload.users import client, loader, session
from weaklink.apps.services.workload.users.session import ServiceUrls
from weaklink.harness.base.captured_secrets import subscribe_to_secrets
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.options import OptionError
from weaklink.harness.history.op import Op, invoke
from weaklink.nemesis.actions import INJECTED_RESPONSE_HEADER

URLS = ServiceUrls("api1", "http://api", {"api1": "http://api"}, {"api": ["api1"]})
MODULE = """\
import heapq, weaklink
class Shopper(weaklink.User):
    @weaklink.operation({options})
    def act(self):
{body}
    def on_start(self):
        {on_start}
"""
POST = "self.http.post('/orders')"
GET = "self.http.get('/orders')"
IN_THREAD = f"import threading; t = threading.Thread(target=lambda: {POST}); t.start(); t.join()"
REFUSED = httpx.ConnectError("refused")
RESET = httpx.ReadError("reset")
INJECTED = {"status_code": 503, "headers": {INJECTED_RESPONSE_HEADER: "true"}, "json": {}}
ENVELOPE = {"status_code": 200, "json": {"errors": [{"message": "no"}], "data": None}}
Perform = Callable[..., list[Op]]


def redirect(status: int, location: str) -> dict[str, Any]:
    return {"status_code": status, "headers": {"location": location}}


@pytest.fixture
def requests() -> list[httpx.Request]:
    return []


@pytest.fixture
def perform(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, requests: list[httpx.Request]
) -> Perform:
    """Return a function that performs an operation whose requests get the responses in `script`."""
    monkeypatch.setattr(sys, "path", sys.path[:])
    monkeypatch.delitem(sys.modules, "shopper", raising=False)
    monkeypatch.setattr(client, "START_RETRY_DELAY_S", 0)

    def perform(body: str, script: Sequence[Any] = (), *, times: int = 1, **parts: str) -> list[Op]:
        remaining = list(script)

        def respond(_: object, request: httpx.Request) -> httpx.Response:
            requests.append(request)
            if isinstance(step := remaining.pop(0), Exception):
                raise step
            return httpx.Response(**step) if isinstance(step, dict) else httpx.Response(step)

        async def run() -> list[Op]:
            user_class, _ = loader.load_user_class("shopper:Shopper", str(tmp_path))
            operations = loader.describe_operations(user_class)
            user = await client.UserClientFactory(user_class, operations, 0, 60 * SECOND).open(URLS)
            try:
                return [
                    await user.invoke(replace(invoke("act", {}), index=i)) for i in range(times)
                ]
            finally:
                await user.close()

        monkeypatch.setattr(httpx.HTTPTransport, "handle_request", respond)
        parts = {"options": "", "on_start": "pass", "body": indent(body, 8 * " "), **parts}
        (tmp_path / "shopper.py").write_text(MODULE.format(**parts))
        try:
            completions = asyncio.run(run())
        finally:
            sys.modules.pop("shopper", None)
        assert not remaining
        return completions

    return perform


def summarize(op: Op) -> str:
    return f"{op.type} {op.code or ''}".strip()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "script", "expected"),
    [
        (POST, [201], "ok"),
        (POST, [409], "info status-409"),
        (POST, [202], "info status-202"),
        (f"{GET}; {GET}", [202, 200], "ok"),
        (POST, [408], "info status-408"),
        (POST, [500], "info status-500"),
        (POST, [REFUSED], "fail unavailable"),
        (POST, [RESET], "info connection-lost"),
        (POST, [httpx.ReadTimeout("")], "info timeout"),
        (POST, [ENVELOPE], "info suspected-error"),
        (GET, [RESET], "info connection-lost"),
        (f"{POST}.raise_for_status()", [400], "info status-400"),
        (f"{POST}; raise weaklink.Rejected('sold out')", [200], "fail refused"),
        ("raise ConnectionRefusedError", [], "info connection-lost"),
        # Injected responses.
        (POST, [INJECTED], "fail unavailable"),
        (f"{POST}.json()['id']", [INJECTED], "fail unavailable"),
        (f"self.accept_response({POST})", [INJECTED], "fail unavailable"),
        (f"{POST}; self.http.post('/pay')", [201, INJECTED], "info unavailable"),
        (f"{POST}; {POST}", [INJECTED, 201], "ok unavailable"),
        # Several requests.
        (f"{GET}; {POST}", [200, 422], "info status-422"),
        (f"{GET}; self.http.get('/upload')", [200, INJECTED], "info unavailable"),
        (f"{POST}; {GET}", [201, 404], "info status-404"),
        (f"{GET}; {POST}", [404, 201], "ok status-404"),
        (f"assert {GET}.status_code == 404", [404], "ok"),
        (f"{GET}.raise_for_status()", [404], "fail unexplained-exception"),
        (f"{POST}; raise weaklink.Indeterminate", [500], "info unconfirmed"),
        (f"{POST}; {POST}", [401, 201], "ok"),
        (f"{GET}; {POST}", [503, 201], "info status-503"),
        (f"{POST}; {POST}", [500, 201], "ok status-500"),
        (f"{POST}; {POST}", [500, 409], "info status-500"),
        (f"{POST}; self.http.post('/orders', json=1)", [500, 201], "info status-500"),
        (f"self.accept_response({POST})", [409], "ok"),
        (f"self.url(); {POST}", [409], "info status-409"),
        (f"self.http.base_url; {POST}", [409], "info status-409"),
        ("self.http.base_url = 'http://api/v1'; " + POST, [409], "info status-409"),
        # The request of another thread is not a retry.
        (f"{POST}; {IN_THREAD}; assert False", [INJECTED, 201], "info assertion-failed"),
        # Exceptions that no response explains.
        (f"{POST}; raise RuntimeError('wrong')", [200], "info unexplained-exception"),
        ("next(iter(()))", [], "info unexplained-exception"),
        ("self.url(); next(iter(()))", [], "info unexplained-exception"),
        ("self.url(); import json; json.dumps(self)", [], "info failed"),
        ("open('/no/such/fixture')", [], "info unexplained-exception"),
        (f"{POST}; raise TimeoutError", [200], "info timeout"),
        (f"{POST}.json()", [200], "info malformed-response"),
        (f"self.url(); {POST}; raise RuntimeError", [200], "info unexplained-exception"),
        (f"{POST}; {POST}; raise RuntimeError", [500, 200], "info unexplained-exception"),
        # Redirects.
        (POST, [redirect(302, "/orders/1"), 200], "info status-302"),
        (POST, [redirect(303, "/orders/1"), 200], "info status-303"),
        (f"self.accept_response({POST})", [redirect(303, "/orders/1"), 200], "ok"),
        (POST, [redirect(307, "/orders/"), 201], "ok"),
        (POST, [redirect(307, "/orders/"), 400], "info status-400"),
        (POST, [redirect(301, "/orders/"), 200], "info status-301"),
        (POST, [redirect(302, "/accounts/login/?next=/"), 200], "info suspected-error"),
        (GET, [redirect(302, "/sign-in"), 200], "info suspected-error"),
        (
            "self.http.post('/orders', follow_redirects=False)",
            [redirect(307, "/orders/")],
            "info status-307",
        ),
        # Assertions.
        (f"assert {POST}.status_code == 201", [200], "info assertion-failed"),
        (f"assert {POST}.status_code == 201", [404], "info assertion-failed"),
        ("import unittest; unittest.TestCase().assertEqual(1, 2)", [], "info assertion-failed"),
        ("import pytest; pytest.fail('wrong')", [], "info assertion-failed"),
        ("import pytest\nwith pytest.raises(KeyError): pass", [], "info assertion-failed"),
        # An `assert` inside a library says nothing about the system.
        ("self.url(); import http.cookiejar as j; j.split_header_words('a')", [], "info failed"),
    ],
)
def test_outcome(perform: Perform, body: str, script: list[Any], expected: str) -> None:
    assert list(map(summarize, perform(body, script))) == [expected]


@pytest.mark.parametrize(
    ("script", "served"),
    [
        ([200], True),
        ([404], True),
        ([503], False),
        ([429], False),
        ([INJECTED], False),
    ],
)
def test_false_assertion_records_whether_its_requests_were_served(
    perform: Perform, script: list[Any], served: bool
) -> None:
    (op,) = perform(len(script) * f"{POST}; " + "assert False", script)
    assert (op.code, op.served) == ("assertion-failed", served)


CAUGHT = f"try: {POST}\nexcept Exception: pass\n"
OTHER_CLIENT = "import httpx; other = httpx.Client(base_url=self.url(), verify=False)\n"


@pytest.mark.parametrize(
    ("body", "script", "default", "strict"),
    [
        (f"assert {GET}.is_success", [500], "excused", "violation"),
        (f"assert {GET}.is_success", [INJECTED], "excused", "excused"),
        (f"{POST}; assert {GET}.is_success", [503, 404], "excused", "violation"),
        (f"a = {POST}; {GET}; assert a.is_success, a", [503, 200], "excused", "violation"),
        (f"assert {POST}.text == {POST}.text", [INJECTED, 201], "excused", "violation"),
        (f"if {POST}.is_error: assert {GET}.is_error", [502, 200], "question", "violation"),
        (
            f"if {POST}.is_error: assert {GET}.text",
            [502, INJECTED | {"json": None}],
            "excused",
            "excused",
        ),
        (f"{CAUGHT}assert {GET}.is_error", [RESET, 200], "question", "violation"),
        (f"{POST}; {POST}; assert {GET}.text", [502, 201, 200], "question", "violation"),
        (f"{CAUGHT}assert {POST}.text", [RESET, 201], "violation", "violation"),
        (
            f"while {POST}.is_error: pass\nassert {GET}.text",
            [502, 201, 200],
            "violation",
            "violation",
        ),
        (f"{OTHER_CLIENT}a = other.get('/'); assert a.text", [503], "excused", "violation"),
        (
            f"{OTHER_CLIENT}a = other.get('/'); assert {GET}.text",
            [503, 200],
            "question",
            "violation",
        ),
        (f"{OTHER_CLIENT}assert other.get('/').status_code == 200", [503], "excused", "violation"),
        (
            f"{OTHER_CLIENT}assert other.get('/').status_code == 503",
            [200],
            "violation",
            "violation",
        ),
    ],
)
def test_false_assertion_after_an_error(
    perform: Perform, body: str, script: list[Any], default: str, strict: str
) -> None:
    for options, expected in (("", default), ("strict=True", strict)):
        (op,) = perform(body, script, options=options)
        if_unserved = "question" if get_operation_report(op).is_error_handled else "excused"
        assert op.code == "assertion-failed"
        assert ("violation" if op.served else if_unserved) == expected


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (500, "info unexplained-exception"),
        (INJECTED, "fail unavailable"),
        (REFUSED, "fail unavailable"),
    ],
)
def test_exception_in_a_strict_operation(perform: Perform, response: Any, expected: str) -> None:
    (op,) = perform(f"{GET}.raise_for_status()", [response], options="strict=True")
    assert (summarize(op), op.served) == (expected, response == 500)


@pytest.mark.parametrize(
    ("body", "checks"),
    [
        (f"assert {POST}.is_success", 0),
        (f"assert self.unique() > 0; {POST}", 0),
        (f"code = {POST}.status_code; assert code in (200, 201)", 0),
        (f"if {GET}.is_error: assert 1", 0),
        (f"assert {POST}.json()['stock'] >= 0", 1),
        (f"assert {GET}.is_success", 1),
    ],
)
def test_only_executed_assertions_about_results_are_counted(
    perform: Perform, body: str, checks: int
) -> None:
    (op,) = perform(body, [{"status_code": 200, "json": {"stock": 1}}])
    assert get_operation_report(op).checks == checks


@pytest.mark.parametrize("refusal", [[401], [redirect(302, "/entrar"), 200]])
def test_session_that_is_refused_right_after_its_login_has_not_expired(
    perform: Perform, refusal: list[Any]
) -> None:
    login = {"status_code": 200, "headers": {"set-cookie": "sid=a"}}
    ops = perform(POST, 2 * [login, *refusal], times=2, on_start="self.http.post('/entrar')")
    assert [get_operation_report(op).session_expired for op in ops] == [True, False]


@pytest.mark.parametrize("response", [RESET, 500, INJECTED])
def test_read_only_operation_is_never_indeterminate(perform: Perform, response: Any) -> None:
    assert perform(POST, [response], options="read_only=True")[0].type == "fail"


@pytest.mark.parametrize(
    ("body", "script", "fields"),
    [
        (f"self.record(ref=(1, 2)); {POST}", [RESET], {"ref": [1, 2]}),
        ("self.record(ref=1); return {'id': 2}", [], {"ref": 1, "id": 2}),
        ("return 0", [], {"result": 0}),
        (f"return {POST}", [201], {}),
    ],
)
def test_fields(perform: Perform, body: str, script: list[Any], fields: dict[str, Any]) -> None:
    assert perform(body, script)[0].value == fields


def test_failed_assertion_shows_its_location_and_values(perform: Perform) -> None:
    (completion,) = perform(f"status = {POST}.status_code\nassert status == 201", [200])
    assert completion.error[1].endswith("shopper.py:6: assert status == 201 (status is 200)")


def test_abandoned_operation_is_indeterminate_and_sends_nothing_more(
    perform: Perform, monkeypatch: pytest.MonkeyPatch, requests: list[httpx.Request]
) -> None:
    release = threading.Event()
    threads = set(threading.enumerate())
    monkeypatch.setattr(session, "UNWIND_TIMEOUT_S", 0)
    monkeypatch.setattr(session.User, "release", release, raising=False)
    try:
        (completion,) = perform(f"self.release.wait(); {POST}", options="timeout='10ms'")
    finally:
        release.set()
        for thread in set(threading.enumerate()) - threads:
            thread.join()
    assert (summarize(completion), requests) == ("info timeout", [])


def test_user_logs_in_again_after_its_session_has_expired(
    perform: Perform, requests: list[httpx.Request]
) -> None:
    first, second = (
        {"status_code": 200, "headers": {"set-cookie": f"sid={sid}; Domain=shop.example; Secure"}}
        for sid in "ab"
    )
    script = [503, first, 401, second, 201]
    completions = perform(POST, script, times=2, on_start="self.http.post('/login')")

    assert list(map(summarize, completions)) == ["info status-401", "ok"]
    assert [request.headers.get("cookie") for request in requests] == [
        None,
        None,
        "sid=a",
        None,
        "sid=b",
    ]


def test_user_reconnects_after_repeated_exceptions_from_another_client(perform: Perform) -> None:
    connect = "Shopper.starts = getattr(self, 'starts', 0) + 1"
    body = "if self.starts == 1: raise BrokenPipeError"
    completions = perform(body, times=4, on_start=connect)

    assert list(map(summarize, completions)) == [*3 * ["info connection-lost"], "ok"]


def test_tokens_and_cookies_are_registered_for_redaction(perform: Perform) -> None:
    cookies = [("set-cookie", "id=long-cookie-1; Path=/"), ("set-cookie", "PHPSESSID=42")]
    login = {"status_code": 200, "headers": cookies, "json": {"access_token": "in-the-body"}}
    body = "self.http.post('/login', headers={'Authorization': 'Bearer in-a-header'})"
    secrets: list[str] = []
    with subscribe_to_secrets(secrets.append):
        perform(body, [login])
    assert set(secrets) >= {"long-cookie-1", "PHPSESSID=42", "in-the-body", "in-a-header"}


def test_rejected_login_is_not_retried(perform: Perform) -> None:
    with pytest.raises(InfrastructureError, match="on_start failed: status-401: POST /login"):
        perform(POST, [401], on_start="self.http.post('/login')")


def test_conflict_in_on_start_is_tolerated(perform: Perform) -> None:
    assert perform(POST, [409, 201], on_start="self.http.post('/users')")[0].type == "ok"


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("undefined", "NameError"),
        ("import no_such_module", "ModuleNotFoundError"),
        ("raise SystemExit", "SystemExit"),
        ("self.htp", "AttributeError"),
        ("self.http.pots('/')", "AttributeError"),
        ("heapq.heappsh", "AttributeError"),
        ("self.url('apj')", "there is no service or node 'apj'"),
        ("self.record({'ref': 1})", "TypeError"),
    ],
)
def test_certain_bug_ends_the_run_at_once(perform: Perform, body: str, message: str) -> None:
    with pytest.raises(WorkloadCodeError, match=rf"shopper\.py:5: {message}.*in the operation act"):
        perform(body)


def test_possible_bug_ends_the_run_only_if_it_repeats_without_a_success(perform: Perform) -> None:
    body = f"{POST}.json()['id']"
    empty = {"status_code": 200, "json": {}}
    complete = {"status_code": 200, "json": {"id": 1}}

    assert set(map(summarize, perform(body, 4 * [empty], times=4))) == {
        "info unexplained-exception"
    }
    assert len(perform(body, [complete, *9 * [empty]], times=10)) == 10
    assert len(perform(body, 9 * [INJECTED], times=9)) == 9
    with pytest.raises(WorkloadCodeError, match=r"shopper\.py:5: KeyError: 'id'"):
        perform(body, 5 * [empty], times=5)


def test_possible_bug_in_on_start_ends_the_run(perform: Perform) -> None:
    with pytest.raises(WorkloadCodeError, match=r"shopper\.py:7: KeyError: 'token' \(in on_start"):
        perform(POST, on_start="{}['token']")


@pytest.mark.parametrize(
    ("body", "options", "message"),
    [
        ("return (", "", r"shopper\.py:5: SyntaxError"),
        ("assert (1, 'why')", "", r"shopper\.py:5: .*always true"),
        ("yield", "", r"shopper\.py:3: .*must not use"),
        ("pass", "weight=0", r"shopper\.py:3: .*positive number"),
        ("pass", "timeout=5", r"shopper\.py:3: .*expected a duration"),
        ("pass\nreturn\n", "3", r"shopper\.py:3: .*pass options by name"),
    ],
)
def test_invalid_definition_is_reported_with_its_line(
    perform: Perform, body: str, options: str, message: str
) -> None:
    with pytest.raises(OptionError, match=message):
        perform(body, options=options)
