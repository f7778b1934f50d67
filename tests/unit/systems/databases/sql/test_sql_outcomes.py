"""Tests for the outcome of an SQL operation whose connection fails at some statement."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import nullcontext
from typing import Any

import pytest

from weaklink.harness.base.options import convert_options
from weaklink.harness.clients.declarations import OutcomeDeclarations
from weaklink.harness.clients.served import Outcome, classify_outcome, is_outage_error
from weaklink.harness.history.op import FAIL, INFO, Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.client import PlanStatements
from weaklink.systems.databases.sql.mysql import client as mysql, galera
from weaklink.systems.databases.sql.mysql.options import MariaDbOptions
from weaklink.systems.databases.sql.postgres import client as postgres
from weaklink.systems.databases.sql.postgres.options import PostgresOptions
from weaklink.systems.databases.sql.postgres.server import PostgresSystem
from weaklink.systems.databases.sql.session import SqlStatementError


class FailingSqlConnection:
    """A connection to a one-row table that fails at statements that start with `fail_at`."""

    node = "n1"
    rows_affected: int | None = None
    columns: Sequence[Any] = ()

    def __init__(self, fail_at: str | tuple[str, ...] = "never", code: str | None = None) -> None:
        self.fail_at = fail_at
        self.code = code
        self.statements = list[str]()

    async def execute(self, statement: str, *values: str) -> Sequence[Any]:
        self.statements.append(statement.split()[0])
        if statement.startswith(self.fail_at):
            raise SqlStatementError(OSError("lost"), self.code)
        return [["5"]] if statement.startswith("select") else ()

    def close(self) -> None:
        self.statements.append("close")


def run_op(op: Op, connection: FailingSqlConnection, spellings: tuple[str, ...] = ()) -> Op:
    async def connect() -> FailingSqlConnection:
        return connection

    system = PostgresSystem(1, PostgresOptions(spellings=spellings))
    return asyncio.run(system.make_client("n1", connect).invoke(op))


WRITE = invoke("write", 1, key=1)
MISMATCH = "precondition-failed"
READ_ONLY_TXN = invoke("txn", [["r", 1, None], ["r", 2, None]])


@pytest.mark.parametrize(
    ("op", "fail_at", "code", "outcome"),
    [
        (WRITE, "insert", None, (FAIL, "unavailable")),
        (WRITE, "commit", None, (INFO, "connection-lost")),
        (WRITE, "commit", "busy", (FAIL, "busy")),
        (WRITE, "insert", "not-leader", (FAIL, "not-leader")),
        (WRITE, "commit", "not-leader", (INFO, "not-leader")),
        (WRITE, "commit", "unavailable", (INFO, "unavailable")),
        (READ_ONLY_TXN, "commit", None, (FAIL, "unavailable")),
    ],
)
def test_only_lost_commit_makes_write_indeterminate(
    op: Op, fail_at: str, code: str | None, outcome: tuple[str, str]
) -> None:
    connection = FailingSqlConnection(fail_at, code)
    completion = run_op(op, connection)
    assert (completion.type, completion.error[0]) == outcome


@pytest.mark.parametrize(
    ("fail_at", "code", "outcome"),
    [
        ("prepare", "busy", FAIL),
        ("prepare", None, INFO),
        ("commit prepared", None, INFO),
        ("commit prepared", "invalid-statement", INFO),  # Another client has committed it.
        ("commit prepared", "busy", INFO),
    ],
)
def test_no_error_undoes_a_prepared_transaction(
    fail_at: str, code: str | None, outcome: str
) -> None:
    assert run_op(WRITE, FailingSqlConnection(fail_at, code), ("two-phase",)).type == outcome


@pytest.mark.parametrize(
    ("fail_at", "code", "ending"),
    [
        ("insert", "busy", ["insert", "rollback"]),
        ("commit", "busy", ["commit", "rollback"]),
        ("insert", "not-leader", ["insert", "close"]),
        ("commit", None, ["commit", "close"]),
        (("insert", "rollback"), "busy", ["rollback", "close"]),
    ],
)
def test_connection_is_kept_only_after_rolling_back_a_conflict(
    fail_at: str | tuple[str, ...], code: str | None, ending: list[str]
) -> None:
    connection = FailingSqlConnection(fail_at, code)
    run_op(WRITE, connection)
    assert connection.statements[-2:] == ending


def test_failed_cas_reports_observed_value_and_rolls_back() -> None:
    connection = FailingSqlConnection()
    completion = run_op(invoke("cas", (4, 6), key=1), connection)
    assert (completion.type, completion.error, completion.observed) == (
        FAIL,
        "precondition-failed",
        5,
    )
    assert connection.statements == ["begin", "select", "rollback"]


def test_classifies_definite_postgres_errors() -> None:
    asyncpg = pytest.importorskip("asyncpg")
    assert postgres.definite_error_code(asyncpg.SerializationError("")) == "busy"
    assert postgres.definite_error_code(asyncpg.ReadOnlySQLTransactionError("")) == "not-leader"
    assert postgres.definite_error_code(asyncpg.AdminShutdownError("")) is None
    assert postgres.definite_error_code(asyncpg.ConnectionDoesNotExistError("")) is None


def test_classifies_definite_galera_errors() -> None:
    errors = pytest.importorskip("asyncmy.errors")
    assert mysql.definite_error_code(errors.OperationalError(1213, "Deadlock found")) == "busy"
    assert (
        mysql.definite_error_code(errors.OperationalError(1180, "Not connected to Primary")) is None
    )
    assert mysql.definite_error_code(errors.OperationalError(2013, "Lost connection")) is None


def run_plan_statement(statement: str, connection: Any, **declarations: Any) -> Op:
    async def connect() -> Any:
        return connection

    declared = convert_options(OutcomeDeclarations, declarations)
    client = PlanStatements({"cas": statement}, declared).make_client("n1", connect)
    return asyncio.run(client.invoke(invoke("cas", (1, 2), key=1)))


class FailingMySqlDriver:
    """Stands in for a connection of asyncmy and its cursor. One statement gets an error."""

    description = None
    rowcount = 1

    def __init__(self, fail_at: str, error: Exception) -> None:
        self._fail_at = fail_at
        self._error = error

    def cursor(self) -> Any:
        return nullcontext(self)

    async def execute(self, statement: str, parameters: Any) -> None:
        if statement.startswith(self._fail_at):
            raise self._error

    def close(self) -> None:
        return


@pytest.mark.parametrize(
    ("statement", "fail_at", "number", "declarations", "outcome"),
    [
        ("update t", "update", 2013, {}, (FAIL, "unavailable")),
        ("call p()", "call", 2013, {}, (INFO, "connection-lost")),
        ("call p()", "call", 1644, {}, (INFO, "constraint-violated")),
        ("call p()", "call", 1644, {"mismatch_if": {"contains": "no"}}, (FAIL, MISMATCH)),
        ("update t", "commit", 1180, {}, (INFO, "commit-error")),
        ("update t", "commit", 1180, {"fail_if": {"path": "code"}}, (FAIL, "refused")),
        ("update t", "commit", 2013, {"fail_if": {"path": "code"}}, (INFO, "connection-lost")),
        ("update t", "commit", 1213, {}, (FAIL, "busy")),
        ("update t", "commit", 1213, {"unknown_if": {"contains": "no"}}, (INFO, "error-reply")),
    ],
)
def test_outcome_of_a_plans_statement(
    statement: str, fail_at: str, number: int, declarations: Any, outcome: tuple[str, str]
) -> None:
    error = pytest.importorskip("asyncmy.errors").OperationalError(number, "no")
    session = mysql.MySqlSession(NodeAddress("n1", "", {}), FailingMySqlDriver(fail_at, error))
    completion = run_plan_statement(statement, session, **declarations)
    assert (completion.type, completion.code) == outcome


def test_percent_sign_in_setup_statement_is_escaped() -> None:
    database = galera.GaleraSystem(options=MariaDbOptions(setup=("select(5%2)",)))
    connection = FailingSqlConnection()
    asyncio.run(database.run_setup(connection))
    assert connection.statements[-1] == "select(5%%2)"


@pytest.mark.parametrize(
    ("library", "name", "argument", "code"),
    [
        ("asyncmy.errors", "OperationalError", 3100, "commit-error"),
        ("asyncmy.errors", "OperationalError", 2013, "connection-lost"),
        ("asyncpg", "DiskFullError", "full", "commit-error"),
        ("asyncpg", "ConnectionDoesNotExistError", "closed", "connection-lost"),
    ],
)
def test_error_reply_to_commit_differs_from_lost_connection_only_in_name(
    library: str, name: str, argument: object, code: str
) -> None:
    error = getattr(pytest.importorskip(library), name)(argument)
    translate = postgres.translate_errors if library == "asyncpg" else mysql.translate_errors

    class Connection(FailingSqlConnection):
        async def execute(self, statement: str, *values: str) -> Sequence[Any]:
            with translate():
                if statement == "commit":
                    raise error
            return ()

    completion = run_op(WRITE, Connection())
    assert (completion.type, completion.code) == (INFO, code)
    assert is_outage_error(completion)
    assert classify_outcome(completion) is Outcome.NO_ANSWER
