"""What an operation is in SQL, for the databases that speak it.

Each operation is one transaction, at the level of isolation that the database is set to, and a read
alone is one statement:
- read, write, cas (old, new), and txn with parts ["r", key, None], ["w", key, x] and ["append",
  key, x]: table `kv`, a row for each key. A list is kept as ",1,2", so that an append reads
  nothing. A cas locks its row: `precondition-failed` with what was there.
- add, elements: table `element`, a row for each element.

COMMIT is sent by itself. Whatever goes wrong before it, nothing was done. If it fails, nothing was
done only where the database documents the error as a rollback; otherwise nobody knows. The errors
are in docs/reference/databases.md.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing
from typing import Any, Protocol

from msgspec import Struct, json
from msgspec.structs import replace

from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    NodeAddress,
    database_password,
    format_client_error,
    sort_elements,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.systems.external.database_options import SqlOptions

# operations and parts of them that change nothing
READ_MICRO_OPS = frozenset({"read", "elements", "r"})
CONNECT_TIMEOUT_S = 1  # seconds


class SqlDialect(Struct, frozen=True):
    """What databases say differently: the type of long texts, and how an insert ends that finds a
    row of its key: with its value `overwrite_clause` of the one that is there, or `append_clause` it."""

    text_type: str
    overwrite_clause: str
    append_clause: str

    def create_table_statements(self) -> tuple[str, ...]:
        """The statements that make the tables."""
        return (
            f"create table if not exists kv (k varchar(99) primary key, v {self.text_type} not null)",
            "create table if not exists element (k varchar(99), e varchar(99), primary key (k, e))",
        )

    def is_read_only(self, op: Op) -> bool:
        """Whether no part of an operation changes anything."""
        return all(f in READ_MICRO_OPS for f, *_ in _micro_ops(op))

    def is_single_read(self, op: Op) -> bool:
        """Whether it is a read alone."""
        return len(_micro_ops(op)) == 1 and self.is_read_only(op)

    async def execute_op(self, session: SqlSession, op: Op) -> Any:
        """Do all parts; a transaction's with their answers. Raises Differs."""
        results = [await self._execute_micro_op(session, *micro_op) for micro_op in _micro_ops(op)]
        return results if op.f == "txn" else results[0][2]

    async def _execute_micro_op(
        self, session: SqlSession, f: str, key: Any, value: Any
    ) -> list[Any]:
        """Do one part; the part with its answer. Raises Differs."""
        row_key, insert = str(key), "insert into kv values (%s, %s)"
        if f in ("read", "r"):
            return [
                f,
                key,
                _decode_value(await session.execute("select v from kv where k = %s", row_key)),
            ]
        if f == "elements":
            rows = await session.execute("select e from element where k = %s", row_key)
            return [f, key, sort_elements(json.decode(element) for (element,) in rows)]
        if f == "cas":
            rows = await session.execute("select v from kv where k = %s for update", row_key)
            old, new = value
            if (current := _decode_value(rows)) != old:
                raise SqlPreconditionError("precondition-failed", observed=current)
            # Where there is no row nothing is locked, and another may have made one meanwhile.
            await session.execute(
                f"{insert} {self.overwrite_clause}" if rows else insert, row_key, _encode_json(new)
            )
        elif f == "add":
            await session.execute(
                "insert into element values (%s, %s)", row_key, _encode_json(value)
            )
        elif f == "append":
            await session.execute(
                f"{insert} {self.append_clause}", row_key, f",{_encode_json(value)}"
            )
        else:
            await session.execute(f"{insert} {self.overwrite_clause}", row_key, _encode_json(value))
        return [f, key, value]


def _micro_ops(op: Op) -> Sequence[Any]:
    return op.value if op.f == "txn" else [[op.f, op.key, op.value]]


class SqlStatementError(Exception):
    """A statement failed. `code` is set where the transaction is certainly undone, even if the
    statement was its COMMIT."""

    def __init__(self, error: Exception, code: str | None) -> None:
        super().__init__(format_client_error(error))
        self.code = code


class SqlStringLiteral(str):
    """A text of a statement, with words in it: what is in it may be JSON."""

    __slots__ = ()


class SqlSession(Protocol):
    """One connection of a database's library, to `node`. `rows_affected` is how many rows the last
    statement changed; None if it was one that returns rows."""

    node: NodeId
    rows_affected: int | None

    async def execute(self, statement: str, *values: Any) -> Sequence[Any]:
        """The rows that a statement returns. %s stands for a value, %% for %. Raises Failed."""
        ...

    def close(self) -> None:
        """Close the connection at once, whatever it is doing."""
        ...


class SqlDatabase(ExternalSystem):
    """Base class of the SQL databases. The users' password is generated for each run.

    Attributes:
        dialect: The SQL dialect.
        table_statements: The statements that create the tables of the built-in operations. Empty if the plan
            defines its own operations.
    """

    supports = frozenset({"read", "write", "cas", "add", "elements", "txn"})
    dialect: SqlDialect

    def __init__(self, nodes: int | Sequence[NodeId], options: SqlOptions) -> None:
        super().__init__(nodes)
        self.client_settings = replace(self.client_settings, timeout=options.timeout)
        self._settings = format_settings(options.settings)
        self._password = database_password()
        self.table_statements = self.dialect.create_table_statements()
        self._setup = list(options.setup)

    async def run_setup(self, session: SqlSession) -> None:
        """Run what is left of the setup. Raises Failed."""
        for statement in self.table_statements:
            await session.execute(statement)
        while self._setup:
            await session.execute(self._setup[0].replace("%", "%%"))
            del self._setup[0]

    async def has_tables(self, session: SqlSession) -> bool:
        """Whether this node has them, too. Raises Failed where it does not."""
        await session.execute(
            "select 1 from element limit 1" if self.table_statements else "select 1"
        )
        return True

    @abstractmethod
    async def connect(self, node: NodeAddress) -> SqlSession:
        """A connection to this node. Raises Failed."""

    async def dump(self, node: NodeAddress) -> Any:
        """Return the contents of the built-in tables on this node."""
        with closing(await self.connect(node)) as session:
            values: dict[str, Any] = {
                f"k{key}": text for key, text in await session.execute("select k, v from kv")
            }
            for key, element in await session.execute("select k, e from element order by k, e"):
                values.setdefault(f"s{key}", []).append(element)
            return values


class SqlPreconditionError(Exception):
    """Nothing is to be done, and why: the error of the operation, and what else it is told."""

    def __init__(self, error: Any, **op_fields: Any) -> None:
        super().__init__(error)
        self.error, self.op_fields = error, op_fields


class SqlOpExecutor(Protocol):
    """What operations are in SQL."""

    def is_read_only(self, op: Op) -> bool:
        """Whether an operation changes nothing."""
        ...

    def is_single_read(self, op: Op) -> bool:
        """Whether it is one statement that reads, and so needs no transaction."""
        ...

    async def execute_op(self, session: SqlSession, op: Op) -> Any:
        """Run the statements; the operation's answer. Raises Failed and Differs."""
        ...


class SqlClient:
    """A client with one connection, which `connect` makes, mostly to `node`; that may raise
    Failed."""

    def __init__(
        self, node: NodeId, executor: SqlOpExecutor, connect: Callable[[], Awaitable[SqlSession]]
    ) -> None:
        self._node, self._executor, self._connect = node, executor, connect
        self._session: SqlSession | None = None
        self._is_committing = False
        self._lock = asyncio.Lock()  # one whose time is over may not have let go yet

    async def invoke(self, op: Op) -> Op:
        """One operation; its outcome by the table of docs/reference/databases.md."""
        async with self._lock:
            return replace(await self._invoke(op), node=self._node)

    async def _invoke(self, op: Op) -> Op:
        self._is_committing = False
        try:
            if self._session is None:
                self._session = await self._connect()
                self._node = self._session.node
            result = await self._transact(self._session, op)
        except SqlPreconditionError as rejection:
            return fail(op, rejection.error, **rejection.op_fields)
        except SqlStatementError as error:
            await self.close()
            if self._is_committing and not error.code and not self._executor.is_read_only(op):
                return info(op, ["connection-lost", str(error)])
            return fail(op, [error.code or "unavailable", str(error)])
        except BaseException:
            await self.close()  # its answer would be taken for that of the next statement
            raise
        return ok(op, result)

    async def _transact(self, session: SqlSession, op: Op) -> Any:
        """Do all of it at once; the answer. Raises Differs."""
        if self._executor.is_single_read(op):
            return await self._executor.execute_op(session, op)
        await session.execute("begin")
        try:
            result = await self._executor.execute_op(session, op)
        except SqlPreconditionError:
            await session.execute("rollback")
            raise
        self._is_committing = True
        await session.execute("commit")
        return result

    async def close(self) -> None:
        """Close the connection; the next operation makes another."""
        session, self._session = self._session, None
        if session is not None:
            session.close()


def format_settings(settings: Mapping[str, Any]) -> dict[str, str]:
    """A database's own settings as its files have them; YAML takes on and off for truth values.

    >>> format_settings({"synchronous_commit": False, "port": 1})
    {'synchronous_commit': 'off', 'port': '1'}
    """
    on_off = {True: "on", False: "off"}
    return {
        name: on_off[value] if isinstance(value, bool) else str(value)
        for name, value in settings.items()
    }


def _encode_json(value: Any) -> str:
    return json.encode(value).decode()


def _decode_value(rows: Sequence[Sequence[str]]) -> Any:
    """A key's value; None where it has no row.

    >>> _decode_value([["5"]]), _decode_value([[",5,6"]]), _decode_value([])
    (5, [5, 6], None)
    """
    if not rows:
        return None
    text = rows[0][0]
    return json.decode(f"[{text[1:]}]" if text.startswith(",") else text)
