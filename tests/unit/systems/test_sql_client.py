"""Clients in SQL, as a plan has them: what is sent, and what comes of an operation."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest

from tests.support.builders.programs import make_program, option_errors
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.options import convert_options
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.history.op import Op, invoke
from weaklink.systems.external.clients.sql import DRIVERS, POSTGRES, BySql, SqlClientOptions
from weaklink.systems.external.sql import Failed, SqlClient

URL = {"url": "postgresql://me@{address}:{client}/postgres"}
SPEECH = BySql(
    convert_options(
        SqlClientOptions,
        {
            **URL,
            "read": "select v from kv where k = {key}",
            "write": "update kv set v = {value} where k = 'k{key}'",
            "cas": "update kv set v = {new} where k = {key} and v = {old}",
            "transfer": ["update a set b = b - {amount} where id = {from}", "update a set b = 0"],
            "acquire": "select pg_try_advisory_lock({key})",
            "dequeue": "delete from job returning v",
        },
    )
)


class Connection:
    """Answers each statement with these rows, or with how many it changed; and fails at one."""

    node = "n1"

    def __init__(self, answer: Any = 1, fails: str = "never") -> None:
        self.answer, self.fails, self.sent = answer, fails, list[Any]()
        self.changed: int | None = None

    async def run(self, statement: str, *values: Any) -> Sequence[Any]:
        self.sent.append((statement, *values) if values else statement)
        if statement.startswith(self.fails):
            raise Failed(OSError("lost"), None)
        is_change = isinstance(self.answer, int)
        self.changed = self.answer if is_change else None
        return () if is_change else self.answer

    def close(self) -> None:
        self.sent.append("close")


def done(op: Op, connection: Connection) -> Any:
    async def connect() -> Connection:
        return connection

    came = asyncio.run(SqlClient("n1", SPEECH, connect).invoke(op))
    return came.type, came.value if came.type == "ok" else came.error


AT = NodeAddress("n1", "127.0.0.1", {"client": 1})
READ, WRITE, TAKE = invoke("read", key=3), invoke("write", 7, key=3), invoke("dequeue", key=1)
CAS, LOCK = invoke("cas", (7, 8), key=3), invoke("acquire", key=3)
TRANSFER = invoke("transfer", {"from": 1, "to": 2, "amount": 5})


def test_words_are_values_that_the_driver_hands_over() -> None:
    connection = Connection()
    assert done(WRITE, connection) == ("ok", 7)
    assert connection.sent == ["begin", ("update kv set v = %s where k = %s", 7, "k3"), "commit"]


def test_what_found_no_row_to_change_did_nothing() -> None:
    connection = Connection(0)
    assert done(TRANSFER, connection)[0] == "fail"
    assert connection.sent[-1] == "rollback"  # or money that was not there would arrive
    assert done(CAS, Connection(0)) == ("fail", "precondition-failed")
    assert done(LOCK, Connection([[False]])) == ("fail", "busy")


def test_rows_are_answers() -> None:
    assert done(READ, Connection([["5"]])) == ("ok", "5")
    assert done(READ, Connection([])) == ("ok", None)
    assert done(TAKE, Connection([[5]])) == ("ok", 5)
    assert done(invoke("read"), Connection([(0, 5), (1, 7)])) == ("ok", {"0": 5, "1": 7})


def test_only_a_lost_commit_leaves_a_change_open() -> None:
    assert done(WRITE, Connection(fails="update"))[0] == "fail"
    assert done(WRITE, Connection(fails="commit"))[0] == "info"


@pytest.mark.parametrize(
    ("sql", "key", "code"),
    [
        ({"read": "select 1"}, "url", "missing-key"),
        ({"url": "sqlite://", "read": "select 1"}, "url", "invalid-value"),
        ({"url": "mysql://{n1}/", "read": "select 1"}, "url", "unknown-name"),
        ({**URL, "node": "n9", "read": "select 1"}, "node", "unknown-name"),
        ({**URL, "read": "select {kye}"}, "read", "unknown-name"),
        ({**URL, "read": ["select 1", 'select "v{key}"']}, "read.1", "invalid-value"),
    ],
)
def test_error_has_the_path_of_its_option(sql: Any, key: str, code: str) -> None:
    errors = option_errors(lambda: make_program(2, command=["x", "{client}"], client={"sql": sql}))
    assert errors == [(f"client.sql.{key}", code)]


def test_a_node_is_ready_once_a_login_works(monkeypatch: pytest.MonkeyPatch) -> None:
    starting = [Failed(OSError("the database system is starting up"), None)]

    async def connect(url: str, place: NodeAddress) -> Connection:
        if starting:
            raise starting.pop()
        return Connection()

    monkeypatch.setitem(DRIVERS, "postgresql", (POSTGRES[0], connect))
    client = {"sql": {**URL, "read": "select 1"}}
    made = make_program(2, command=["postgres", "{client}"], client=client)
    with pytest.raises(InfrastructureError, match="no login"):
        asyncio.run(made.ready(AT))
    assert asyncio.run(made.ready(AT))


def test_all_clients_can_go_to_one_node(monkeypatch: pytest.MonkeyPatch) -> None:
    urls = []

    async def connect(url: str, place: NodeAddress) -> Connection:
        urls.append(url)
        return Connection([[5]])

    monkeypatch.setitem(DRIVERS, "postgresql", (POSTGRES[0], connect))
    places = {name: NodeAddress(name, name, {"client": 1}) for name in ("n1", "n2")}
    way = BySql(
        convert_options(SqlClientOptions, {**URL, "node": "n1", "read": "select 1"}), places.get
    )

    async def ask() -> Op:
        return await (await way.open(places["n2"])).invoke(READ)

    assert asyncio.run(ask()).value == 5
    assert urls == ["postgresql://me@n1:1/postgres"]
