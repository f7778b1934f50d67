"""Tests of how the built-in SQL statements are chosen, and of what they reveal about a server."""

import asyncio
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Any
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from tests.support.builders.programs import make_program, option_errors
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.transactions import TransactionChecker
from weaklink.harness.base.options import convert_options
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.client import (
    DRIVERS_BY_SCHEME,
    POSTGRES_DRIVER,
    SqlClientFactory,
    SqlClientOptions,
)
from weaklink.systems.databases.sql.postgres.options import PostgresOptions
from weaklink.systems.databases.sql.postgres.server import PostgresSystem
from weaklink.systems.databases.sql.session import SqlStatementError

ADDRESSES = {name: NodeAddress(name, name, {"client": 1}) for name in ("n1", "n2")}
APPENDS = [invoke("txn", [["append", 1, value], ["r", 1, None]]) for value in range(20)]


class SqliteSession:
    """Stands in for PostgreSQL, with n2 as a standby. It skips the statements in `ignored`."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self.node = "n1"
        self.rows_affected: int | None = None
        self.columns: Sequence[Any] = ()
        self.sent: list[str] = []
        self.ignored: tuple[str, ...] = ()
        self._connection = connection
        connection.create_function("pg_is_in_recovery", 0, lambda: self.node == "n2")

    async def connect(self, url: str, node: NodeAddress) -> "SqliteSession":
        self.node = node.name
        return self

    async def execute(self, statement: str, *values: Any) -> Sequence[Any]:
        self.sent.append(statement)
        if statement.startswith(("set session", *self.ignored)):
            return ()
        cursor = self._connection.execute(statement.replace("%s", "?"), values)
        self.rows_affected = cursor.rowcount
        return cursor.fetchall()

    def close(self) -> None:
        pass


@pytest.fixture
def session(monkeypatch: pytest.MonkeyPatch) -> Iterator[SqliteSession]:
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        session = SqliteSession(connection)
        monkeypatch.setitem(DRIVERS_BY_SCHEME, "postgresql", (POSTGRES_DRIVER[0], session.connect))
        yield session


def run_ops(ops: Sequence[Op], **options: Any) -> list[Op]:
    """Return the history of a client of n2."""
    parsed = convert_options(SqlClientOptions, {"url": "postgresql://", **options})
    factory = SqlClientFactory(parsed, ADDRESSES.get)

    async def main() -> list[Op]:
        await factory.run_setup(ADDRESSES["n1"])
        client = await factory.open(ADDRESSES["n2"])
        events = []
        for op in ops:
            events += [op, await client.invoke(op)]
        return [replace(op, index=i, time=i, process=0) for i, op in enumerate(events)]

    return asyncio.run(main())


def test_client_without_statements_has_the_built_in_operations(session: SqliteSession) -> None:
    ops = [invoke("write", 5, key=1), invoke("add", 6, key=1)]
    history = run_ops([*ops, invoke("read", key=1), invoke("elements", key=1)])
    assert [op.value for op in history[5::2]] == [5, [6]]


def test_default_transaction_has_one_statement_per_micro_op(session: SqliteSession) -> None:
    run_ops(APPENDS[:1])
    verbs = [statement.split()[0] for statement in session.sent]
    assert verbs == ["create", "create", "begin", "insert", "select", "commit"]


def test_same_operations_get_the_same_statements(session: SqliteSession) -> None:
    for _ in range(2):
        run_ops(APPENDS, spellings=["savepoints", "primary-key", "secondary-key"])
    half = len(session.sent) // 2
    assert session.sent[:half] == session.sent[half:]
    assert {f"select v from kv where {key} = %s" for key in ("k", "sk")} <= set(session.sent)


@pytest.mark.parametrize("f", ["append", "w"])
@pytest.mark.parametrize("rolls_back", [True, False])
def test_write_that_survives_its_savepoint_is_an_anomaly(
    session: SqliteSession, f: str, rolls_back: bool
) -> None:
    session.ignored = () if rolls_back else ("rollback to",)
    ops = []
    for value in range(20):
        ops += [invoke("txn", [[f, 1, value]]), invoke("txn", [["r", 1, None]])]
    result = TransactionChecker().check(
        History(run_ops(ops, spellings="savepoints")), UnlimitedBudget()
    )
    assert result.verdict == ("valid" if rolls_back else "invalid")


@pytest.mark.parametrize("damaged", [",0?", "?0", ",0,", ""])
@pytest.mark.parametrize("f", ["append", "w"])
def test_damaged_row_is_an_anomaly(session: SqliteSession, f: str, damaged: str) -> None:
    setup = [
        "create table kv (k primary key, sk, v)",
        f"create trigger damage after insert on kv begin update kv set v = '{damaged}'; end",
    ]
    ops = [invoke("txn", [[f, 1, 0]]), invoke("txn", [["r", 1, None]])]
    history = History(run_ops(ops, setup=setup))
    assert TransactionChecker("serializable").check(history, UnlimitedBudget()).verdict == "invalid"


def test_key_with_two_rows_does_not_read_as_a_written_value(session: SqliteSession) -> None:
    setup = ["create table kv (k, sk, v)", "insert into kv values ('1', '1', '5'), ('1', '1', '5')"]
    assert run_ops([invoke("read", key=1)], setup=setup)[1].value == ["one of 2 rows: 5"] * 2


@pytest.mark.parametrize(("replica_reads", "reader"), [(True, "n2"), (False, "n1")])
def test_only_operations_that_name_a_replica_reach_it(
    session: SqliteSession, replica_reads: bool, reader: str
) -> None:
    ops = [invoke("write", 5, key=1), invoke("read", key=1, node="n2")]
    history = run_ops(ops, node="n1", replica_reads=replica_reads)
    assert [op.node for op in history[1::2]] == ["n1", reader]


@pytest.mark.parametrize(
    ("node", "isolation", "level"),
    [
        ("n1", "serializable", "serializable"),
        ("n2", "serializable", "repeatable read, read only"),
        ("n2", "read committed", "read committed"),
    ],
)
def test_pinned_client_has_the_configured_level_unless_a_standby_lacks_it(
    session: SqliteSession, monkeypatch: pytest.MonkeyPatch, node: str, isolation: Any, level: str
) -> None:
    system = PostgresSystem(2, PostgresOptions(isolation=isolation))
    monkeypatch.setattr(system, "connect", lambda address: session.connect("", address))
    session.ignored = ("select v",)

    async def main() -> None:
        client = await system.open_client("c1", node, ADDRESSES, print, pinned=True)
        await client.invoke(invoke("read", key=1))

    asyncio.run(main())
    assert session.sent[-2].endswith(f"isolation level {level}")


FOLLOWS_LEADER: dict[str, Any] = {
    "command": ["db", "{client}"],
    "client": {"sql": {"url": "postgresql://", "node": "leader"}},
}


def test_following_the_leader_needs_roles() -> None:
    ((path, _),) = option_errors(lambda: make_program(**FOLLOWS_LEADER))
    assert path == "client.sql.node"


def test_client_moves_to_the_new_leader_only_after_an_error(session: SqliteSession) -> None:
    program = make_program(2, role={"get": "/", "names": {"rw": "leader"}}, **FOLLOWS_LEADER)
    roles = {"n1": "ro", "n2": "rw"}
    write = invoke("write", 5, key=1)

    async def main() -> None:
        for node in ADDRESSES.values():
            program.launch(node, ADDRESSES, "")
        await program.ready(ADDRESSES["n2"])
        assert await program.ready(ADDRESSES["n1"])
        assert session.node == "n2"  # It ran the setup.
        client = await program.open_client("c1", "n1", ADDRESSES, Mock(), pinned=False)
        assert (await client.invoke(write)).node == "n2"

        roles["n1"] = "rw"  # n2 has not withdrawn its claim.
        await program.role(ADDRESSES["n1"])
        assert (await client.invoke(write)).node == "n2"
        refusal = SqlStatementError(OSError("read-only"), "not-leader")
        with patch.object(session, "execute", side_effect=[refusal]):
            assert (await client.invoke(write)).code == "not-leader"
        completion = await client.invoke(write)
        assert (completion.type, completion.node) == ("ok", "n1")

        roles.update(n1="ro", n2="ro")
        for node in ADDRESSES.values():
            await program.role(node)
        client = await program.open_client("c2", "n1", ADDRESSES, Mock(), pinned=False)
        assert (await client.invoke(write)).code == "unavailable"

    with patch.object(program, "_http_get", side_effect=lambda node, path: roles[node.name]):
        asyncio.run(main())
