"""Tests for the outcomes and values of custom operations, and for the results of queries."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from random import Random
from typing import Any
from uuid import UUID

import pytest
import yaml
from msgspec import UNSET

from tests.support.builders.programs import option_errors
from weaklink.apps.services.op_templates import parse_custom_operations
from weaklink.apps.services.operation_report import get_operation_report
from weaklink.apps.services.properties.query_types import QueryResult
from weaklink.apps.services.workload.http_query import QueryError
from weaklink.apps.services.workload.login import SessionKeeper
from weaklink.apps.services.workload.operations import ServiceClient
from weaklink.apps.services.workload.queries import send_query
from weaklink.apps.services.workload.sampler import OperationSampler
from weaklink.apps.services.workload.service_request import RequestSender
from weaklink.apps.services.workload_options import parse_declarations
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.json_path import PathNotFoundError
from weaklink.harness.base.options import convert_options, raise_errors
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.clients.services import RequestTarget
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.client import DRIVERS_BY_SCHEME, IdleSqlSessions
from weaklink.systems.databases.sql.session import SqlColumn, SqlStatementError
from weaklink.systems.programs.commands import capture_command
from weaklink.systems.programs.request_validation import check_request

Responses = bytes | Mapping[str, bytes]  # One response, or one for each HTTP path.


def http(status: int, body: Any = "", **headers: str) -> bytes:
    text = body if isinstance(body, str) else json.dumps(body)
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"HTTP/1.1 {status} X\r\n{lines}Content-Length: {len(text)}\r\n\r\n{text}".encode()


def with_server(responses: Responses, action: Callable[[RequestTarget], Awaitable[Any]]) -> Any:
    handlers: list[Any] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handlers.append(asyncio.current_task())
        try:
            while data := await reader.read(1 << 16):
                if isinstance(responses, bytes):
                    writer.write(responses)
                else:
                    writer.write(responses.get(data.split()[1].decode(), http(404)))
        finally:
            writer.close()

    async def main() -> Any:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            node = NodeAddress("n1", "127.0.0.1", {"client": server.sockets[0].getsockname()[1]})
            try:
                return await action(RequestTarget(node, "postgresql://db", capture_command))
            finally:
                await asyncio.gather(*handlers, return_exceptions=True)

    return asyncio.run(main())


def run_op(operation: Any, responses: Responses = b"", name: str = "order", **declared: Any) -> Op:
    templates = parse_custom_operations({"operations": {name: operation}})

    async def action(target: RequestTarget) -> Op:
        client = ServiceClient(
            {name: templates[name].requests},
            RequestSender(lambda _: target, {}),
            SessionKeeper(),
            declarations=parse_declarations(declared),
        )
        try:
            return await client.invoke(invoke(*OperationSampler(templates, Random(0)).sample()))
        finally:
            await client.close()

    completion: Op = with_server(responses, action)
    return completion


def run_query(query: Mapping[str, Any], responses: Responses = b"", **fields: Any) -> Any:
    request = convert_options(ServiceRequest, query)
    return with_server(
        responses, lambda target: send_query(request, lambda _: target, fields, {}, SessionKeeper())
    )


LOGIN = {"path": "headers.location", "contains": "/login"}
NOT_OK = {"path": "ok", "equals": False}


@pytest.mark.parametrize(
    ("keys", "response", "outcome"),
    [
        ({"ok_on": 202}, http(202), "ok"),
        ({}, http(204), "ok"),
        ({"fail_on": 409}, http(409), "fail"),
        ({"ok_on": 303}, http(303, Location="/orders/1"), "ok"),
        ({"fail_if": LOGIN}, http(303, Location="/login?next=/"), "fail"),
        ({"fail_if": LOGIN}, http(303, Location="/orders/1"), "info"),
        ({}, http(302, Location="/orders/1"), "info"),
        ({"ok_on": 302, "fail_if": LOGIN}, http(302, Location="/orders/1"), "ok"),
        ({"ok_on": 302, "fail_if": LOGIN}, http(302, Location="/login"), "fail"),
        ({"fail_on": 200}, http(200), "fail"),
        ({"fail_if": NOT_OK}, http(200, {"ok": False}), "fail"),
        ({"fail_if": NOT_OK}, http(200, {"ok": 0}), "ok"),
        ({"fail_if": NOT_OK}, http(500, {"ok": False}), "info"),
        ({"fail_if": {"status": 503, "contains": "full"}}, http(503, "queue full"), "fail"),
        ({"unknown_if": {"path": "errors"}}, http(200, {"errors": [{}]}), "info"),
        ({"unknown_if": {"path": "errors"}}, http(200, {"errors": []}), "ok"),
        ({"ok_if": {"path": "id"}}, http(200, "<html>"), "info"),
        ({"ok_if": {"status": 409, "contains": "exists"}}, http(201), "ok"),
        ({"ok_if": {"status": 409, "contains": "exists"}}, http(409, "exists"), "ok"),
        ({"not_found_on": 404}, http(404), "fail"),
    ],
)
def test_http_response_is_classified(keys: Any, response: bytes, outcome: str) -> None:
    op = run_op({"post": "/", "json": {"id": "{unique}"}, **keys}, response)
    assert (op.type, op.value) == (outcome, {"id": 1})


def test_status_alone_only_confirms_a_write() -> None:
    statuses = (*range(200, 209), *range(300, 309), *range(400, 432), 451, 499, *range(500, 505))
    outcomes = {status: run_op({"post": "/"}, http(status)).type for status in statuses}
    confirmed = (200, 201, 203, 204, 205, 208)
    assert outcomes == {status: "ok" if status in confirmed else "info" for status in statuses}


ALL_4XX = {"fail_if": {"status": "4xx"}}


@pytest.mark.parametrize(
    ("declared", "operation", "response", "expected"),
    [
        ({}, {"get": "/"}, http(409), ("fail", True)),
        ({}, {"get": "/"}, http(206), ("info", True)),
        (ALL_4XX, {"post": "/"}, http(409), ("fail", True)),
        (ALL_4XX, {"post": "/"}, http(429), ("fail", False)),
        (ALL_4XX, {"post": "/"}, http(500), ("info", False)),
        (ALL_4XX, {"post": "/", "ok_on": 409}, http(409), ("ok", UNSET)),
        (ALL_4XX, {"post": "/", "unknown_if": {"status": 409}}, http(409), ("info", False)),
        (ALL_4XX | {"unknown_if": {"status": 409}}, {"post": "/"}, http(409), ("info", True)),
        (ALL_4XX, [{"post": "/a"}, {"post": "/b"}], {"/a": http(201)}, ("info", True)),
        ({"fail_if": NOT_OK}, {"post": "/"}, http(200, {"ok": False}), ("fail", True)),
        ({"unknown_if": {"status": 202}}, {"post": "/"}, http(202), ("info", True)),
        ({"ok_on": 202}, {"post": "/"}, http(202), ("ok", UNSET)),
        ({"ok_on": 202}, {"post": "/", "fail_on": 202}, http(202), ("fail", True)),
        ({"ok_on": 303}, {"post": "/"}, http(303, Location="/1"), ("ok", UNSET)),
        ({"ok_on": 303}, {"post": "/"}, http(303, Location="/login"), ("info", True)),
        ({"ok_on": 303}, {"get": "/"}, http(303, Location="/1"), ("info", True)),
    ],
)
def test_workload_declares_what_the_request_does_not(
    declared: dict[str, Any], operation: Any, response: Responses, expected: tuple[str, object]
) -> None:
    op = run_op(operation, response, **declared)
    assert (op.type, op.served) == expected


@pytest.mark.parametrize(
    ("operation", "is_rejection"),
    [
        ({"post": "/b"}, True),
        ([{"get": "/a"}, {"post": "/b"}], True),
        ([{"post": "/a"}, {"post": "/b"}], False),
    ],
)
def test_half_done_operation_is_no_rejection(operation: Any, is_rejection: bool) -> None:
    op = run_op(operation, {"/a": http(200), "/b": http(409)})
    assert (op.type, get_operation_report(op).is_rejection) == ("info", is_rejection)


@pytest.mark.parametrize("value", ["007", "1e5", "true", "68312e65", "5", 2**70 + 1, 1.5, 0, False])
def test_captured_value_keeps_its_type(value: Any) -> None:
    captured = run_op({"post": "/", "capture": {"id": "id"}}, http(200, {"id": value})).value["id"]
    assert (captured, type(captured)) == (value, type(value))


@pytest.mark.parametrize("name", ["order", "read", "dequeue", "acquire", "cas"])
def test_value_path_does_not_replace_the_generated_fields(name: str) -> None:
    operation = {"post": "/", "json": {"id": "{unique}"}, "value_path": "n"}
    assert run_op(operation, http(200, {"n": 0}), name).value == {"id": 1, "result": 0}


@pytest.mark.parametrize("response", [http(204), http(200, {"id": None}), http(200, {"key": 1})])
def test_operation_without_its_capture_is_acknowledged_and_marked(response: bytes) -> None:
    op = run_op({"post": "/{unique}", "capture": {"id": "id"}}, response)
    assert (op.type, op.value, op.code) == ("ok", {"unique": 1}, "capture-failed")


def test_capture_reads_headers_redis_replies_and_standard_output() -> None:
    located = {"post": "/", "capture": {"id": "split(headers.Location, '/')[-1]"}}
    assert run_op(located, http(303, location="/orders/007")).value == {"id": "007"}
    assert run_op({"redis": ["INCR", "n"], "capture": {"id": "@"}}, b":7\r\n").value == {"id": 7}
    command = ["sh", "-c", "echo warning >&2; echo 1e5"]
    assert run_op({"run": command, "capture": {"id": "@"}}).value == {"id": "1e5"}


def test_exit_status_is_a_rejection_only_if_declared() -> None:
    command = ["sh", "-c", "exit 3"]
    assert run_op({"run": command}).type == "info"
    assert run_op({"run": command, "fail_if": {"status": 3}}).type == "fail"


@pytest.mark.parametrize(
    ("command", "keys", "reply", "outcome"),
    [
        ("SETNX k v", {}, b":0", "fail"),
        ("SETNX k v", {}, b":1", "ok"),
        ("SETNX k v", {"ok_if": {"equals": 0}}, b":0", "ok"),
        ("set k v nx", {}, b"$-1", "fail"),
        ("SET k v GET", {}, b"$-1", "ok"),
        ("SET k v NX GET", {}, b"$1\r\nx", "fail"),
        ("LPOP q", {}, b"$-1", "fail"),
        ("DECR n", {}, b":0", "ok"),
        ("SADD s v", {"fail_if": {"equals": 0}}, b":0", "fail"),
        ("EVAL s 0", {}, b"-sold out", "info"),
        ("EVAL s 0", {"fail_if": {"contains": "sold out"}}, b"-sold out", "fail"),
        ("EVAL s 0", {}, b"-WRONGTYPE script: abc, on @user_script:2.", "info"),
    ],
)
def test_redis_reply_is_classified(command: str, keys: Any, reply: bytes, outcome: str) -> None:
    assert run_op({"redis": command.split(), **keys}, reply + b"\r\n").type == outcome


class FakeDatabase:
    """A session whose `results` are a row count, a list of rows or an error, by first word."""

    node = "n1"

    def __init__(self) -> None:
        self.results: dict[str, Any] = {}
        self.sent: list[str] = []
        self.open_count = 0
        self.rows_affected: int | None = None
        self.columns: Sequence[SqlColumn] = ()

    async def execute(self, statement: str, *values: Any) -> Sequence[Any]:
        self.sent.append(statement.split()[0])
        result = self.results.get(self.sent[-1])
        if isinstance(result, Exception):
            raise result
        has_rows = isinstance(result, list)
        self.rows_affected = None if has_rows else result
        self.columns = [SqlColumn("id"), SqlColumn("data", "jsonb")] if has_rows else []
        return result if isinstance(result, list) else []

    def close(self) -> None:
        self.open_count -= 1


@pytest.fixture
def database(monkeypatch: pytest.MonkeyPatch) -> FakeDatabase:
    session = FakeDatabase()

    async def connect(url: str, node: NodeAddress) -> FakeDatabase:
        session.open_count += 1
        return session

    monkeypatch.setitem(DRIVERS_BY_SCHEME, "postgresql", (None, connect))
    return session


LOST = SqlStatementError(OSError("lost"), None)


@pytest.mark.parametrize(
    ("operation", "results", "outcome", "last_statement"),
    [
        ({"sql": "insert"}, {"insert": 0}, "fail", "rollback"),
        ({"sql": "insert returning id"}, {"insert": []}, "fail", "rollback"),
        ({"sql": ["update returning id", "insert"]}, {"update": []}, "fail", "rollback"),
        ({"sql": ["insert", "update"]}, {"insert": 0, "update": 1}, "ok", "commit"),
        ({"sql": ["insert", "update"], "on_no_rows": "fail"}, {"insert": 0}, "fail", "rollback"),
        ({"sql": ["select", "update"], "on_no_rows": "fail"}, {"select": []}, "fail", "rollback"),
        ({"sql": "with d as (delete returning id) insert"}, {"with": 1}, "ok", "commit"),
        ({"sql": "with d as (delete returning id) insert"}, {"with": 0}, "fail", "rollback"),
        ({"sql": "with (returning id) insert", "on_no_rows": "fail"}, {"with": 1}, "ok", "commit"),
        ({"sql": "delete", "on_no_rows": "ok"}, {"delete": 0}, "ok", "commit"),
        ({"sql": "select", "fail_if": {"path": "id"}}, {"select": [(1, None)]}, "fail", "rollback"),
        ({"sql": "insert"}, {"insert": LOST}, "fail", "insert"),
        ({"sql": ["insert", "commit"]}, {"insert": 1, "commit": LOST}, "info", "commit"),
    ],
)
def test_sql_result_is_classified(
    database: FakeDatabase, operation: Any, results: Any, outcome: str, last_statement: str
) -> None:
    database.results = results
    assert (run_op(operation).type, database.sent[-1]) == (outcome, last_statement)


def test_rejection_by_on_no_rows_names_the_statement(database: FakeDatabase) -> None:
    database.results = {"insert": 1, "update": 0}
    op = run_op({"sql": ["insert", "update"], "on_no_rows": "fail"})
    assert op.error == ["on-no-rows", "`on_no_rows`: statement 2 changed or returned no row"]


def test_capture_reads_columns_of_any_statement(database: FakeDatabase) -> None:
    database.results = {"insert": [(UUID(int=1), '{"n": "007"}')], "update": 1}
    op = run_op({"sql": ["insert returning *", "update"], "capture": {"id": "id", "n": "data.n"}})
    assert op.value == {"id": str(UUID(int=1)), "n": "007"}


@pytest.mark.parametrize(
    ("cell", "text"),
    [
        (datetime(2024, 1, 31, 9, 30, 0, 377200, UTC), "2024-01-31T09:30:00.3772+00:00"),
        (datetime(2024, 1, 31, 9, 30, 10, 0, UTC), "2024-01-31T09:30:10+00:00"),
        (datetime.fromisoformat("2024-01-31 09:30:00.000010"), "2024-01-31T09:30:00.00001"),
        (date(2020, 10, 10), "2020-10-10"),
        (time(9, 30), "09:30:00"),
        (time(9, 30, 0, 500000, UTC), "09:30:00.5+00"),
        (time(9, 30, tzinfo=timezone(timedelta(hours=5, minutes=30))), "09:30:00+05:30"),
    ],
)
def test_times_have_the_format_of_postgresql_json(
    database: FakeDatabase, cell: date | time, text: str
) -> None:
    database.results = {"select": [(cell, None)]}
    assert run_query({"sql": "select"}) == QueryResult([[text, None]])
    assert run_op({"sql": "select", "capture": {"at": "id"}}).value == {"at": text}


@pytest.mark.parametrize(
    ("statements", "kept"),
    [("select 1", 1), (["set x", "select 1"], 0), ("select pg_try_advisory_lock(1)", 0)],
)
def test_sql_query_keeps_its_connection_unless_the_session_may_have_state(
    database: FakeDatabase, statements: Any, kept: int
) -> None:
    query = convert_options(ServiceRequest, {"sql": statements})
    idle = IdleSqlSessions()
    for _ in range(3):
        with_server(
            b"", lambda target: send_query(query, lambda _: target, {}, idle, SessionKeeper())
        )
        assert database.open_count == len(idle) == kept


def test_sql_query_is_repeated_on_a_new_connection_if_the_idle_one_fails(
    database: FakeDatabase,
) -> None:
    query = convert_options(ServiceRequest, {"sql": "select"})
    idle = IdleSqlSessions()
    database.results = {"select": [(1, None)]}
    with_server(b"", lambda target: send_query(query, lambda _: target, {}, idle, SessionKeeper()))
    broken = FakeDatabase()
    broken.results = {"select": LOST}
    broken.open_count = 1
    idle.update(dict.fromkeys(idle, broken))
    result = with_server(
        b"", lambda target: send_query(query, lambda _: target, {}, idle, SessionKeeper())
    )
    assert (result, broken.open_count, list(idle.values())) == (
        QueryResult([[1, None]]),
        0,
        [database],
    )
    database.results = {"select": LOST}
    with pytest.raises(SqlStatementError):
        with_server(
            b"", lambda target: send_query(query, lambda _: target, {}, idle, SessionKeeper())
        )
    assert not idle


def test_sql_query_returns_rows_or_the_selected_part(database: FakeDatabase) -> None:
    database.results = {"select": [(Decimal("100.00"), "[1]"), (Decimal("0.10"), None)]}
    assert run_query({"sql": ["set x", "select"]}) == QueryResult([[100, [1]], [0.1, None]])
    assert run_query({"sql": "select", "value_path": "[*].id"}) == QueryResult([100, 0.1])
    database.results = {"select": []}
    assert run_query({"sql": "select", "value_path": "[0].id"}) == QueryResult([])


@pytest.mark.parametrize(
    ("keys", "response", "result"),
    [
        ({}, http(200, "1e5"), QueryResult("1e5", is_text=True)),
        ({}, http(200, "5", **{"Content-Type": "application/json"}), QueryResult(5)),
        ({}, http(410), QueryResult(None, not_found=True)),
        ({"ok_on": 202}, http(202, "done"), QueryResult("done", is_text=True)),
        (
            {"not_found_if": {"equals": "none"}},
            http(200, "none"),
            QueryResult(None, not_found=True),
        ),
        (
            {"value_path": "v", "not_found_on": 200},
            http(200, {}),
            QueryResult(None, not_found=True),
        ),
        ({"value_path": "v", "not_found_on": 200}, http(200, {"v": 1}), QueryResult(1)),
        ({"value_path": "headers.total"}, http(200, [], Total="3"), QueryResult("3", is_text=True)),
    ],
)
def test_http_query_result(keys: Any, response: bytes, result: QueryResult) -> None:
    assert run_query({"get": "/", **keys}, response) == result


def test_accepted_query_is_not_an_empty_result() -> None:
    with pytest.raises(QueryError, match="add `ok_on: 202`") as error:
        run_query({"get": "/"}, http(202, []))
    assert error.value.status == 202


def test_missing_key_in_a_query_is_not_an_empty_result() -> None:
    with pytest.raises(PathNotFoundError):
        run_query({"get": "/", "value_path": "[*].id"}, http(200, [{"key": 1}]))


def test_query_follows_a_redirect_only_to_a_trailing_slash() -> None:
    responses = {
        "/ids": http(308, Location="http://unreachable/ids/"),
        "/ids/": http(200, [1]),
        "/audit": http(302, Location="/login"),
        "/login": http(200, []),
    }
    assert run_query({"get": "/ids"}, responses).value == [1]
    with pytest.raises(InfrastructureError):
        run_query({"get": "/audit"}, responses)


def test_values_in_a_url_are_quoted_but_a_link_is_not() -> None:
    responses = {"/orders/a%2Fb%20c%3F": http(200, [1]), "/orders/7": http(200, [2])}
    assert run_query({"get": "/orders/{id}"}, responses, id="a/b c?").value == [1]
    assert run_query({"get": "{link}"}, responses, link="http://api/orders/7").value == [2]


@pytest.mark.parametrize(
    ("keys", "first"),
    [
        ({}, http(200, {"ids": [1]}, Link='</?page=2>; rel="next"')),
        (
            {"next_page": {"path": "next"}},
            http(200, {"ids": [1], "next": "http://api/?page=2", "has_more": True}),
        ),
        ({"next_page": {"path": "at", "parameter": "page"}}, http(200, {"ids": [1], "at": 2})),
    ],
)
def test_query_reads_all_pages(keys: Any, first: bytes) -> None:
    query = {"get": "/", "value_path": "ids", **keys}
    assert run_query(query, {"/": first, "/?page=2": http(200, {"ids": [2]})}).value == [1, 2]
    for second in (first, http(404)):  # A cycle, and a missing page.
        with pytest.raises(InfrastructureError):
            run_query(query, {"/": first, "/?page=2": second})


def test_first_page_is_not_taken_for_the_whole_list() -> None:
    page = http(200, {"ids": [1], "total": 2, "next_cursor": "x"})
    assert run_query({"get": "/", "value_path": "total"}, page) == QueryResult(2)
    assert run_query({"get": "/", "value_path": "ids[0]"}, page) == QueryResult(1)
    assert run_query({"get": "/", "value_path": "length(ids)"}, page).outline


@pytest.mark.parametrize(
    ("request_keys", "path"),
    [
        ({"sql": "select", "fail_on": 409}, "fail_on"),
        ({"sql": "select", "fail_if": {"status": 409}}, "fail_if"),
        ({"sql": ["insert", "commit", "insert"]}, "sql.1"),
        ({"redis": ["GET"], "json": None}, "json"),
        ({"post": "/", "on_no_rows": "ok"}, "on_no_rows"),
        ({"post": "/", "json": 1, "text": ""}, "text"),
        ({"get": "/", "value_path": "items[*"}, "value_path"),
        ({"run": ["x"], "capture": {"id": "first(@)"}}, "capture.id"),
    ],
)
def test_key_that_would_be_ignored_or_cannot_work_is_an_error(request_keys: Any, path: str) -> None:
    errors = option_errors(
        lambda: raise_errors(check_request(convert_options(ServiceRequest, request_keys), ()))
    )
    assert [error_path for error_path, _ in errors] == [path]


@pytest.mark.parametrize(("key", "second"), [("page_parameter", 1), ("offset_parameter", 2)])
def test_query_counts_pages(key: str, second: int) -> None:
    query = {"get": "/?at=0", "value_path": "ids", "next_page": {key: "at"}}
    first = http(200, {"ids": [1, 2], "has_more": True})
    responses = {"/?at=0": first, f"/?at={second}": http(200, {"ids": [3]})}
    assert run_query(query, responses).value == [1, 2, 3]
    assert run_query(query, first).outline  # The server ignores the parameter.


def test_scan_is_followed_without_duplicates() -> None:
    page = b"*2\r\n+%d\r\n*2\r\n+a\r\n+%b\r\n"

    class Replies(dict[str, bytes]):
        def get(self, key: str, default: Any = None) -> Any:
            return self.pop(next(iter(self)))

    replies = Replies(first=page % (7, b"b"), second=page % (0, b"c"))
    assert run_query({"redis": ["SCAN", 0]}, replies).value == ["a", "b", "c"]


def test_error_envelope_is_neither_a_success_nor_a_result() -> None:
    response = http(200, {"ok": False, "error": "busy"})
    assert run_op({"post": "/"}, response).type == "info"
    assert run_query({"get": "/"}, response).suspected_error
    assert run_query({"get": "/", "not_found_if": NOT_OK}, response).not_found


def test_decimal_alternatives_and_doubled_braces_are_expanded() -> None:
    body = {"price": "{1.50|1.5}", "job": '{{"id": {unique}}}'}
    value = run_op({"post": "/", "json": body}, http(200)).value
    assert (value["price"], value["job"]) == (1.5, '{"id": 1}')


@pytest.mark.parametrize(
    ("operation", "response", "expected"),
    [
        ({"post": "/"}, http(409), ("info", "status-409", True)),
        ({"post": "/"}, http(429), ("info", "status-429", False)),
        ({"post": "/"}, http(202), ("info", "status-202", True)),
        ({"post": "/"}, http(500), ("info", "status-500", False)),
        ({"post": "/"}, http(200, {"id": 7, "ok": False}), ("info", "suspected-error", True)),
        ({"post": "/"}, http(303, location="/sign-in?to=1"), ("info", "suspected-error", True)),
        ({"post": "/", "ok_if": {"path": "id"}}, http(200, {}), ("info", "unconfirmed", True)),
        ({"get": "/", "capture": {"id": "id"}}, http(200, {}), ("ok", "capture-failed", True)),
        ({"redis": ["GET", "k"]}, b"$-1\r\n", ("ok", "no-rows", True)),
        ({"redis": ["SETNX", "k", 1]}, b":0\r\n", ("fail", "refused", True)),
        ({"redis": ["INCR", "k"]}, b"-ERR item 7 is read only\r\n", ("info", "error-reply", True)),
        ({"redis": ["INCR", "k"]}, b"-LOADING please wait\r\n", ("fail", "refused", False)),
        ({"run": ["false"]}, b"", ("info", "failed", False)),
    ],
)
def test_reported_condition_declares_the_error(
    operation: dict[str, Any], response: bytes, expected: tuple[str, str, bool]
) -> None:
    op = run_op(operation, response)
    assert (op.type, op.code, op.served) == expected and not op.declared
    condition = yaml.safe_load(get_operation_report(op).condition)
    op = run_op(operation | {"fail_if": condition}, response)
    assert (op.type, op.declared) == ("fail", True)
