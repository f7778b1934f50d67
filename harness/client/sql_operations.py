"""The SQL of the built-in operations, for any server with PostgreSQL's or MySQL's dialect.

- read, write, cas (old, new) and txn use the table `kv`, with one row per key. The key is in both
  `k`, the primary key, and `sk`. The micro-operations of txn are ["r", key, None], ["w", key, x]
  and ["append", key, x]. A list is stored as ",1,2", so that an append needs no read.
- add and elements use the table `element`, with one row per element.

A `SqlVariety` selects among equivalent statements. None of them relies on the isolation level: a
write changes its row exactly once or aborts the transaction, and it computes the new value either
in the server or from a locked row. An anomaly in the history is therefore the server's.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from functools import cached_property
from random import Random
from typing import Any, Literal, Protocol, TypeVar

from msgspec import Struct, json

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.client.read_ops import is_read
from weaklink.harness.client.sql_session import SqlPreconditionError, SqlSession, SqlStatementError
from weaklink.harness.client.stored_values import (
    decode_register_or_list,
    decode_stored_value,
    sort_elements,
)
from weaklink.harness.history.op import Op

T = TypeVar("T")
SqlIsolation = Literal["read uncommitted", "read committed", "repeatable read", "serializable"]
RowLookup = Literal["primary-key", "secondary-key", "scan"]
UpsertForm = Literal["on-conflict", "update-first", "insert-first", "locking-read"]

BUILT_IN_SQL_OPERATIONS = frozenset({"read", "write", "cas", "add", "elements", "txn"})
# The value of the writes that are rolled back to a savepoint. No workload writes it, so a checker
# reports any read that returns it.
ROLLED_BACK_VALUE = "rolled-back"
_CONDITIONS = {"primary-key": "k = %s", "secondary-key": "sk = %s", "scan": "concat(sk, '') = %s"}
_INSERT = "insert into kv (k, sk, v) values (%s, %s, %s)"


class SqlVariety(Protocol):
    """The options of a database or a program's client that choose the statements."""

    @property
    def lookup(self) -> Sequence[RowLookup]: ...

    @property
    def upsert(self) -> Sequence[UpsertForm]: ...

    @property
    def savepoints(self) -> bool: ...

    @property
    def statement_pause(self) -> Nanos: ...

    @property
    def isolation(self) -> SqlIsolation | None: ...


def check_variety(options: SqlVariety) -> Iterator[OptionError]:
    """Yield an error for each option that leaves no choice, or would fail a correct server."""
    for name, choices in (("lookup", options.lookup), ("upsert", options.upsert)):
        if not choices:
            yield OptionError((name,), "expected at least one value")
    if options.savepoints and options.isolation == "read uncommitted":
        message = (
            "at read uncommitted, a client may see a write before it is rolled back to a "
            "savepoint; remove this option, or choose a stronger `isolation`"
        )
        yield OptionError(("savepoints",), message, OptionCode.CONFLICT)


class SqlDialect(Struct, frozen=True, kw_only=True):
    """The syntax that differs between databases.

    Attributes:
        text_type: The column type for long strings.
        conflict_clause: The end of an INSERT that updates an existing row, up to the assignment.
        appended_value: The expression for a row's value, followed by a parameter.
        set_session: The start of a statement that configures a session's transactions.
        has_inline_indexes: Whether CREATE TABLE can define a secondary index.
    """

    text_type: str
    conflict_clause: str
    appended_value: str
    set_session: str
    has_inline_indexes: bool


POSTGRES_DIALECT = SqlDialect(
    text_type="text",
    conflict_clause="on conflict (k) do update set",
    appended_value="kv.v || %s",
    set_session="set session characteristics as transaction",
    has_inline_indexes=False,
)
MYSQL_DIALECT = SqlDialect(
    text_type="mediumtext",
    conflict_clause="on duplicate key update",
    appended_value="concat(v, %s)",
    set_session="set session transaction",
    has_inline_indexes=True,
)


async def is_standby(session: SqlSession) -> bool:
    """Return whether a PostgreSQL server is a standby."""
    return bool((await session.execute("select pg_is_in_recovery()"))[0][0])


def get_checked_level(isolation: SqlIsolation, *, has_snapshot_isolation: bool) -> str:
    """Return the checker's level for a server's `isolation`.

    The levels include real-time order, without which a lost commit could count as a late one.
    PostgreSQL's serial order need not follow real time, although its snapshots do.

    Args:
        isolation: The level that clients ask for.
        has_snapshot_isolation: Whether the server's repeatable read is snapshot isolation. By
            default, InnoDB's writes bypass the snapshot, which leaves only read committed.
    """
    if isolation == "serializable":
        return "serializable,strong-snapshot-isolation"
    if isolation == "repeatable read" and has_snapshot_isolation:
        return "strong-snapshot-isolation"
    if isolation == "read uncommitted":
        return "strong-read-uncommitted"
    return "strong-read-committed"


async def set_isolation(
    session: SqlSession, dialect: SqlDialect, level: SqlIsolation, *, may_be_standby: bool
) -> None:
    """Select the isolation level of a new session, or close the session if that fails.

    A PostgreSQL standby refuses serializable transactions, so it gets repeatable read instead. That
    session is read-only, so that it cannot write at the weaker level after a promotion.

    Raises:
        SqlStatementError: If a statement fails.
    """
    statement = f"{dialect.set_session} isolation level"
    may_refuse = may_be_standby and dialect is POSTGRES_DIALECT and level == "serializable"
    try:
        if may_refuse and await is_standby(session):
            await session.execute(f"{statement} repeatable read, read only")
        else:
            await session.execute(f"{statement} {level}")
    except BaseException:
        session.close()
        raise


class BuiltInSqlExecutor:
    """Executes the built-in operations for a `SqlClient`."""

    def __init__(self, dialect: SqlDialect, variety: SqlVariety) -> None:
        self._dialect = dialect
        self._variety = variety

    def schema_statements(self) -> dict[str, str]:
        """Return the statement that creates each table and index, unless it exists, by name."""
        columns = f"k varchar(99) primary key, sk varchar(99), v {self._dialect.text_type} not null"
        indexes = {}
        if "secondary-key" in self._variety.lookup:
            if self._dialect.has_inline_indexes:
                columns += ", index kv_sk (sk)"
            else:
                indexes["kv_sk"] = "create index if not exists kv_sk on kv (sk)"
        element_columns = "k varchar(99), e varchar(99), primary key (k, e)"
        return {
            "kv": f"create table if not exists kv ({columns})",
            **indexes,
            "element": f"create table if not exists element ({element_columns})",
        }

    def is_read_only(self, op: Op) -> bool:
        return is_read(op)

    def is_single_read(self, op: Op) -> bool:
        return (op.f != "txn" or len(op.value) == 1) and is_read(op)

    async def execute_op(self, session: SqlSession, op: Op) -> Any:
        """Execute an operation, and return its result, or the completed micro-operations of a txn.

        Raises:
            SqlPreconditionError: If a cas finds a different value, or a write loses a race.
        """
        transaction = _SqlTransaction(session, self._dialect, self._variety, op)
        if op.f != "txn":
            return await transaction.perform(op.f, str(op.key), op.value)
        return [[f, key, await transaction.perform(f, str(key), x)] for f, key, x in op.value]


class _RowWrite(Struct, frozen=True):
    """A change to a row of `kv`: `text` is appended to the row's value, or replaces it."""

    key: str
    text: str
    is_append: bool

    @classmethod
    def encode(cls, key: str, value: Any, *, is_append: bool = False) -> _RowWrite:
        text = json.encode(value).decode()
        return cls(key, f",{text}" if is_append else text, is_append)


class _SqlTransaction:
    """Chooses and executes the statements of one operation."""

    def __init__(
        self, session: SqlSession, dialect: SqlDialect, variety: SqlVariety, op: Op
    ) -> None:
        self._session = session
        self._dialect = dialect
        self._variety = variety
        self._op = op

    @cached_property
    def _rng(self) -> Random:
        """The source of all choices, from which a history's statements can be reconstructed."""
        return Random(f"{self._op.index}/{self._op.key}/{self._op.value}")

    def _choose(self, choices: Sequence[T]) -> T:
        return choices[0] if len(choices) == 1 else self._rng.choice(choices)

    async def perform(self, f: str, key: str, value: Any) -> Any:
        """Execute one micro-operation, and return what it read, or else `value`."""
        if f in ("read", "r"):
            return decode_register_or_list(await self._select(key))
        if f == "elements":
            rows = await self._execute("select e from element where k = %s", key)
            return sort_elements(decode_stored_value(element.encode()) for (element,) in rows)
        if f == "add":
            element = json.encode(value).decode()
            await self._execute("insert into element (k, e) values (%s, %s)", key, element)
        elif f == "cas":
            await self._compare_and_set(key, *value)
        else:
            await self._write(_RowWrite.encode(key, value, is_append=f == "append"))
        return value

    async def _execute(self, statement: str, *values: str) -> Sequence[Any]:
        rows = await self._session.execute(statement, *values)
        if self._variety.statement_pause:
            await asyncio.sleep(self._rng.random() * self._variety.statement_pause / SECOND)
        return rows

    async def _select(self, key: str, locking_clause: str = "") -> str | None:
        """Return a key's text, or None if it has no row."""
        condition = _CONDITIONS[self._choose(self._variety.lookup)]
        rows = await self._execute(f"select v from kv where {condition}{locking_clause}", key)
        if len(rows) > 1:
            # A broken index can return a key twice. Record a value that no client wrote.
            return json.encode([f"one of {len(rows)} rows: {row[0]}" for row in rows]).decode()
        return rows[0][0] if rows else None

    async def _compare_and_set(self, key: str, old: Any, new: Any) -> None:
        text = await self._select(key, " for update")
        if (current := decode_register_or_list(text)) != old:
            raise SqlPreconditionError("precondition-failed", observed=current)
        await self._write_locked(_RowWrite.encode(key, new), text)

    async def _write(self, write: _RowWrite) -> None:
        """Apply a write. With `savepoints`, it may be in one, or next to writes that are undone."""
        if not self._variety.savepoints:
            await self._upsert(write)
            return
        is_nested = self._rng.random() < 0.5
        if is_nested:
            await self._execute("savepoint kept")
        await self._maybe_write_and_roll_back(write)
        await self._upsert(write)
        await self._maybe_write_and_roll_back(write)
        if is_nested:
            await self._execute("release savepoint kept")

    async def _maybe_write_and_roll_back(self, like: _RowWrite) -> None:
        # The row is one that the transaction writes anyway, so a lock that outlasts the rollback
        # causes no new conflict.
        if self._rng.random() < 0.25:
            write = _RowWrite.encode(like.key, ROLLED_BACK_VALUE, is_append=like.is_append)
            await self._execute("savepoint undone")
            await self._upsert(write)
            await self._execute("rollback to savepoint undone")
            await self._execute("release savepoint undone")

    async def _upsert(self, write: _RowWrite) -> None:
        form = self._choose(self._variety.upsert)
        if form == "on-conflict":
            statement = f"{_INSERT} {self._dialect.conflict_clause} {self._assignment(write)}"
            await self._execute(statement, write.key, write.key, write.text, write.text)
        elif form == "locking-read":
            await self._write_locked(write, await self._select(write.key, " for update"))
        elif form == "insert-first":
            await self._insert_or_update(write)
        elif not await self._try_update(write):
            await self._insert_or_update(write)

    async def _write_locked(self, write: _RowWrite, current: str | None) -> None:
        """Apply a write to the text that SELECT FOR UPDATE returned."""
        if current is None:
            # A missing row is not locked, but this fails if another client has created it since.
            await self._execute(_INSERT, write.key, write.key, write.text)
        elif write.is_append:
            await self._update(_RowWrite(write.key, current + write.text, is_append=False))
        else:
            await self._update(write)

    async def _insert_or_update(self, write: _RowWrite) -> None:
        await self._execute("savepoint inserting")
        try:
            await self._execute(_INSERT, write.key, write.key, write.text)
        except SqlStatementError as error:
            if error.code != "constraint-violated":
                raise
            # This fails if the server has rolled back the whole transaction instead.
            await self._execute("rollback to savepoint inserting")
            await self._update(write)
        await self._execute("release savepoint inserting")

    async def _update(self, write: _RowWrite) -> None:
        # The row that made an INSERT fail can be newer than the transaction's snapshot.
        if not await self._try_update(write):
            raise SqlPreconditionError(["busy", "the row exists, but UPDATE did not find it"])

    async def _try_update(self, write: _RowWrite) -> bool:
        condition = _CONDITIONS[self._choose(self._variety.lookup)]
        statement = f"update kv set {self._assignment(write)} where {condition}"
        await self._execute(statement, write.text, write.key)
        return bool(self._session.rows_affected)

    def _assignment(self, write: _RowWrite) -> str:
        return f"v = {self._dialect.appended_value}" if write.is_append else "v = %s"
