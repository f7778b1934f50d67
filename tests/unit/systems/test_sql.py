"""What comes of an operation in SQL, whose connection may fail at any statement."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest

from weaklink.harness.history.op import FAIL, INFO, Op, invoke
from weaklink.systems.external import galera, postgres
from weaklink.systems.external.database_options import GaleraOptions
from weaklink.systems.external.sql import Failed, SqlClient


class Connection:
    """Holds one row, and fails at a statement."""

    node = "n1"
    changed: int | None = None

    def __init__(self, at: str = "never", code: str | None = None) -> None:
        self.at, self.code, self.statements = at, code, list[str]()

    async def run(self, statement: str, *values: str) -> Sequence[Any]:
        self.statements.append(statement.split()[0])
        if statement.startswith(self.at):
            raise Failed(OSError("lost"), self.code)
        return [["5"]] if statement.startswith("select") else ()

    def close(self) -> None:
        self.statements.append("close")


def done(op: Op, connection: Connection) -> Op:
    async def connect() -> Connection:
        return connection

    return asyncio.run(SqlClient("n1", postgres.WORDS, connect).invoke(op))


WRITE = invoke("write", 1, key=1)
READS = invoke("txn", [["r", 1, None], ["r", 2, None]])


@pytest.mark.parametrize(
    ("op", "at", "code", "outcome"),
    [
        (WRITE, "insert", None, (FAIL, "unavailable")),
        (WRITE, "commit", None, (INFO, "connection-lost")),
        (WRITE, "commit", "busy", (FAIL, "busy")),
        (READS, "commit", None, (FAIL, "unavailable")),
    ],
)
def test_only_a_lost_commit_leaves_a_write_open(
    op: Op, at: str, code: str | None, outcome: tuple[str, str]
) -> None:
    connection = Connection(at, code)
    came = done(op, connection)
    assert (came.type, came.error[0]) == outcome
    assert connection.statements[-1] == "close"


def test_refused_cas_says_what_was_there_and_changes_nothing() -> None:
    connection = Connection()
    came = done(invoke("cas", (4, 6), key=1), connection)
    assert (came.type, came.error, came.observed) == (FAIL, "precondition-failed", 5)
    assert connection.statements == ["begin", "select", "rollback"]


def test_errors_of_postgres_that_say_that_nothing_was_done() -> None:
    asyncpg = pytest.importorskip("asyncpg")
    assert postgres.definite(asyncpg.SerializationError("")) == "busy"
    assert postgres.definite(asyncpg.ReadOnlySQLTransactionError("")) == "not-leader"
    assert postgres.definite(asyncpg.AdminShutdownError("")) is None
    assert postgres.definite(asyncpg.ConnectionDoesNotExistError("")) is None


def test_errors_of_galera_that_say_that_nothing_was_done() -> None:
    errors = pytest.importorskip("asyncmy.errors")
    assert galera.definite(errors.OperationalError(1213, "Deadlock found")) == "busy"
    assert galera.definite(errors.OperationalError(1180, "Not connected to Primary")) is None
    assert galera.definite(errors.OperationalError(2013, "Lost connection")) is None


def test_percent_sign_in_a_setup_stands_for_no_value() -> None:
    database, connection = (
        galera.Galera(options=GaleraOptions(setup=("select(5%2)",))),
        Connection(),
    )
    asyncio.run(database.prepare(connection))
    assert connection.statements[-1] == "select(5%%2)"
