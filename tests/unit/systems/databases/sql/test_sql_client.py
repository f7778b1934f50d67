"""Tests for SQL clients defined in a plan: the statements sent and the outcomes of operations."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest

from tests.support.builders.programs import make_program, option_errors
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.options import OptionCode, convert_options
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.client import (
    DRIVERS_BY_SCHEME,
    POSTGRES_DRIVER,
    PlanStatements,
    SqlClientFactory,
    SqlClientOptions,
)
from weaklink.systems.databases.sql.session import SqlStatementError

URL_OPTION = {"url": "postgresql://me@{address}:{client}/postgres"}
SQL_OPERATIONS = PlanStatements(
    {
        "read": "select v from kv where k = {key}",
        "write": "update kv set v = {value} where k = 'k{key}'",
        "cas": "update kv set v = {new} where k = {key} and v = {old}",
        "transfer": ["update a set b = b - {amount} where id = {from}", "update a set b = 0"],
        "acquire": "select pg_try_advisory_lock({key})",
        "dequeue": "delete from job returning v",
    }
)


class FakeSqlConnection:
    """A connection that returns `result`, and fails at statements that start with `fail_at`.

    `result` is either a list of rows or the number of affected rows.
    """

    node = "n1"

    def __init__(self, result: Any = 1, fail_at: str = "never") -> None:
        self.result = result
        self.fail_at = fail_at
        self.sent = list[Any]()
        self.rows_affected: int | None = None
        self.columns: Sequence[Any] = ()

    async def execute(self, statement: str, *values: Any) -> Sequence[Any]:
        self.sent.append((statement, *values) if values else statement)
        if statement.startswith(self.fail_at):
            raise SqlStatementError(OSError("lost"), None)
        is_change = isinstance(self.result, int)
        self.rows_affected = self.result if is_change else None
        return () if is_change else self.result

    def close(self) -> None:
        self.sent.append("close")


def run_op(op: Op, connection: FakeSqlConnection) -> Any:
    async def connect() -> FakeSqlConnection:
        return connection

    completion = asyncio.run(SQL_OPERATIONS.make_client("n1", connect).invoke(op))
    return completion.type, completion.value if completion.type == "ok" else completion.error


NODE_ADDRESS = NodeAddress("n1", "127.0.0.1", {"client": 1})
READ = invoke("read", key=3)
WRITE = invoke("write", 7, key=3)
DEQUEUE = invoke("dequeue", key=1)
CAS = invoke("cas", (7, 8), key=3)
ACQUIRE = invoke("acquire", key=3)
TRANSFER = invoke("transfer", {"from": 1, "to": 2, "amount": 5})


def test_placeholders_are_sent_as_bound_parameters() -> None:
    connection = FakeSqlConnection()
    assert run_op(WRITE, connection) == ("ok", 7)
    assert connection.sent == ["begin", ("update kv set v = %s where k = %s", 7, "k3"), "commit"]


def test_update_matching_no_rows_fails() -> None:
    connection = FakeSqlConnection(0)
    assert run_op(TRANSFER, connection)[0] == "fail"
    assert connection.sent[-1] == "rollback"  # Otherwise the credit would create money.
    assert run_op(CAS, FakeSqlConnection(0)) == ("fail", "precondition-failed")
    assert run_op(ACQUIRE, FakeSqlConnection([[False]])) == ("fail", "busy")


def test_result_rows_become_op_value() -> None:
    assert run_op(READ, FakeSqlConnection([["5"]])) == ("ok", "5")
    assert run_op(READ, FakeSqlConnection([])) == ("ok", None)
    assert run_op(DEQUEUE, FakeSqlConnection([[5]])) == ("ok", 5)
    assert run_op(invoke("read"), FakeSqlConnection([(0, 5), (1, 7)])) == ("ok", {"0": 5, "1": 7})


def test_only_lost_commit_makes_write_indeterminate() -> None:
    assert run_op(WRITE, FakeSqlConnection(fail_at="update"))[0] == "fail"
    assert run_op(WRITE, FakeSqlConnection(fail_at="commit"))[0] == "info"


@pytest.mark.parametrize(
    ("sql", "key", "code"),
    [
        ({"read": "select 1"}, "url", "missing-key"),
        ({"url": "sqlite://", "read": "select 1"}, "url", "invalid-value"),
        ({"url": "mysql://{n1}/", "read": "select 1"}, "url", "unknown-name"),
        ({**URL_OPTION, "node": "n9", "read": "select 1"}, "node", "unknown-name"),
        ({**URL_OPTION, "read": "select {kye}"}, "read", "unknown-name"),
        ({**URL_OPTION, "read": ["select 1", 'select "v{key}"']}, "read.1", "invalid-value"),
        ({**URL_OPTION, "spellings": ["upsert"]}, "spellings.0", OptionCode.UNKNOWN_NAME),
        ({**URL_OPTION, "read": "select 1", "spellings": "scan"}, "spellings", OptionCode.CONFLICT),
        (
            {**URL_OPTION, "isolation": "read uncommitted", "spellings": ["savepoints"]},
            "spellings.0",
            OptionCode.UNSUPPORTED,
        ),
    ],
)
def test_error_has_the_path_of_its_option(sql: Any, key: str, code: str) -> None:
    errors = option_errors(lambda: make_program(2, command=["x", "{client}"], client={"sql": sql}))
    assert errors == [(f"client.sql.{key}", code)]


def test_a_node_is_ready_once_a_login_works(monkeypatch: pytest.MonkeyPatch) -> None:
    starting = [SqlStatementError(OSError("the database system is starting up"), None)]

    async def connect(url: str, address: NodeAddress) -> FakeSqlConnection:
        if starting:
            raise starting.pop()
        return FakeSqlConnection()

    monkeypatch.setitem(DRIVERS_BY_SCHEME, "postgresql", (POSTGRES_DRIVER[0], connect))
    client = {"sql": {**URL_OPTION, "read": "select 1"}}
    program = make_program(2, command=["postgres", "{client}"], client=client)
    with pytest.raises(InfrastructureError, match="cannot log in"):
        asyncio.run(program.ready(NODE_ADDRESS))
    assert asyncio.run(program.ready(NODE_ADDRESS))


def test_all_clients_can_go_to_one_node(monkeypatch: pytest.MonkeyPatch) -> None:
    urls = []

    async def connect(url: str, address: NodeAddress) -> FakeSqlConnection:
        urls.append(url)
        return FakeSqlConnection([[5]])

    monkeypatch.setitem(DRIVERS_BY_SCHEME, "postgresql", (POSTGRES_DRIVER[0], connect))
    addresses = {name: NodeAddress(name, name, {"client": 1}) for name in ("n1", "n2")}
    factory = SqlClientFactory(
        convert_options(SqlClientOptions, {**URL_OPTION, "node": "n1", "read": "select 1"}),
        addresses.get,
    )

    async def main() -> Op:
        return await (await factory.open(addresses["n2"])).invoke(READ)

    assert asyncio.run(main()).value == 5
    assert urls == ["postgresql://me@n1:1/postgres"]
