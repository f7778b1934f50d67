"""The SQL of the built-in operations, for any server with PostgreSQL's or MySQL's dialect.

- read, write, cas (old, new), delete and txn use the table `kv`, or a variant of it, with one row
  per key. The key is in both `k`, the primary key, and `sk`. The micro-operations of txn are
  ["r", key, None], ["w", key, x], ["append", key, x] and ["d", key, None]. A list is stored as
  ",1,2", so that an append needs no read.
- add, remove and elements use the table `element`, with one row per element.

The option `spellings` selects among the equivalent statements of spellings.py. None of them
relies on the isolation level: a write changes its row exactly once or aborts the transaction, and
it computes the new value either in the server or from a locked row. An anomaly in the history is
therefore the server's.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import cache
from itertools import count
from typing import Any

from msgspec import Struct, json

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.clients.declarations import NO_DECLARATIONS, OutcomeDeclarations
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.stored_values import (
    decode_register_or_list,
    decode_stored_value,
    sort_elements,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.systems.databases.spellings import OperationSpellings, Spelling, SpellingChooser, Step
from weaklink.systems.databases.sql import spellings as forms
from weaklink.systems.databases.sql.options import SqlIsolation
from weaklink.systems.databases.sql.session import (
    SqlClient,
    SqlPreconditionError,
    SqlSession,
    SqlStatementError,
)
from weaklink.systems.databases.sql.spellings import INSERT, SqlDialect, TwoPhaseStatements

SqlConnector = Callable[[], Awaitable[SqlSession]]

BUILT_IN_SQL_OPERATIONS = frozenset(
    {"read", "write", "cas", "delete", "add", "remove", "elements", "txn"}
)
ELEMENT_TABLE = "element"
# The value of the writes that are rolled back to a savepoint. No workload writes it, so a checker
# reports any read that returns it.
ROLLED_BACK_VALUE = "rolled-back"
_TRANSACTION_PREFIX = "weaklink-"
_PARAMETER = re.compile(r"%\((\w+)\)s")


def list_sql_operations(dialect: SqlDialect, isolation: SqlIsolation | None) -> frozenset[str]:
    """Return the built-in operations whose keys a server isolates at this level.

    PostgreSQL's repeatable read isolates rows, and a key that is deleted and inserted again is
    another row. The insert does not conflict with the delete, and its transaction sees both rows.
    """
    if dialect.is_postgres and isolation == "repeatable read":
        return BUILT_IN_SQL_OPERATIONS - {"delete"}
    return BUILT_IN_SQL_OPERATIONS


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
    may_refuse = may_be_standby and dialect.is_postgres and level == "serializable"
    try:
        if may_refuse and await is_standby(session):
            await session.execute(f"{statement} repeatable read, read only")
        else:
            await session.execute(f"{statement} {level}")
    except BaseException:
        session.close()
        raise


class BuiltInSql:
    """The tables and the clients of the built-in operations.

    Args:
        dialect: The server's dialect.
        chooser: The enabled spellings of that dialect.
        statement_pause: The longest random pause after each statement, in nanoseconds.
        declarations: What the plan says about the server's errors.

    Attributes:
        owned_transactions: The identifiers with which open sessions prepare their transactions.
    """

    def __init__(
        self,
        dialect: SqlDialect,
        chooser: SpellingChooser,
        statement_pause: Nanos,
        declarations: OutcomeDeclarations = NO_DECLARATIONS,
    ) -> None:
        self.declarations = declarations
        self.dialect = dialect
        self.chooser = chooser
        self.statement_pause = statement_pause
        self.owned_transactions: set[str] = set()
        self._session_numbers = count(1)

    def list_key_tables(self) -> list[str]:
        """Return the names of the tables that hold registers and lists."""
        return [table.name for table in self._list_tables()]

    def schema_statements(self) -> dict[str, str]:
        """Return the statements that create the tables and indexes, by a name for each.

        The statements must run in order, and may be repeated.
        """
        lookups = [lookup.payload for lookup in self.chooser.list_enabled(self.dialect.lookup)]
        indexes = list(dict.fromkeys(lookup.index for lookup in lookups if lookup.index))
        columns = f"sk varchar(99), v {self.dialect.text_type} not null"
        index_statements = []
        for number, index in enumerate(indexes, 1):
            name = f"{{table}}_index_{number}"
            if self.dialect.has_inline_indexes:
                columns += f", index {index}"
            else:
                index_statements.append(f"create index if not exists {name} on {{table}} {index}")

        statements = {}
        for table in self._list_tables():
            for number, template in enumerate((*table.schema, *index_statements), 1):
                name = table.name if number == 1 else f"{table.name} ({number})"
                statements[name] = template.format(
                    table=table.name, columns=f"{table.key_columns}, {columns}"
                )
        columns = "k varchar(99), e varchar(99), primary key (k, e)"
        statements[ELEMENT_TABLE] = f"create table if not exists {ELEMENT_TABLE} ({columns})"
        return statements

    def make_client(self, node: NodeId, connect: SqlConnector) -> SqlClient:
        """Return a client that opens its sessions with `connect`, and starts out at `node`."""
        return _BuiltInSqlClient(node, self, connect)

    def reserve_transaction_name(self) -> str:
        """Return a new identifier for prepared transactions, and add it to those that are owned."""
        name = f"{_TRANSACTION_PREFIX}{next(self._session_numbers)}"
        self.owned_transactions.add(name)
        return name

    def _list_tables(self) -> list[forms.SqlTable]:
        return [table.payload for table in self.chooser.list_enabled(self.dialect.table)]


class _BuiltInSqlClient(SqlClient):
    """A client of the built-in operations. It is its own executor, because it makes the choices."""

    def __init__(self, node: NodeId, sql: BuiltInSql, connect: SqlConnector) -> None:
        super().__init__(node, self, connect, declarations=sql.declarations)
        self._sql = sql
        self._transaction_name = ""
        self._two_phase: TwoPhaseStatements | None = None  # If the current operation uses them.
        self._choices: OperationSpellings

    def is_read_only(self, op: Op) -> bool:
        return is_read(op)

    def is_single_read(self, op: Op) -> bool:
        return (op.f != "txn" or len(op.value) == 1) and is_read(op)

    async def execute_op(self, session: SqlSession, op: Op) -> Any:
        """Execute an operation, and return its result, or the completed micro-operations of a txn.

        Raises:
            SqlPreconditionError: If a cas finds a different value, or a write loses a race.
        """
        transaction = _SqlTransaction(session, self._sql, self._choices)
        if op.f != "txn":
            return await transaction.perform(op.f, str(op.key), op.value)
        await self._open_tables(session, op)
        return [[f, key, await transaction.perform(f, str(key), x)] for f, key, x in op.value]

    async def close(self) -> None:
        self._sql.owned_transactions.discard(self._transaction_name)
        await super().close()

    async def _open_tables(self, session: SqlSession, op: Op) -> None:
        """Lock the definitions of a transaction's tables before any row, if the server needs that.

        Otherwise most schema changes would stop all clients, and then time out.
        """
        if self._sql.dialect.detects_table_deadlocks:
            return
        chooser, step = self._sql.chooser, self._sql.dialect.table
        tables = {chooser.choose_for_key(step, key).payload.name for _, key, _ in op.value}
        if len(tables) > 1:
            names = ", ".join(sorted(tables))
            locking_clause = "" if is_read(op) else " for update"
            await session.execute(f"select 1 from {names} limit 0{locking_clause}")

    async def _invoke(self, op: Op) -> Op:
        self._choices = self._sql.chooser.start_operation(op)
        commit = self._sql.dialect.commit
        self._two_phase = None if is_read(op) else self._choices.choose(commit).payload
        return self._choices.record(await super()._invoke(op))

    async def _prepare_session(self, session: SqlSession) -> None:
        """Commit the prepared transactions of lost sessions, which would keep their locks."""
        commits = self._sql.chooser.list_enabled(self._sql.dialect.commit)
        two_phase = next((commit.payload for commit in commits if commit.payload), None)
        if two_phase is None:
            return
        self._transaction_name = self._sql.reserve_transaction_name()
        [(is_replica,)] = await session.execute(two_phase.is_replica)
        if is_replica:  # MySQL would commit it even there, and the source's commit would then fail.
            return
        for *_, data in await session.execute(two_phase.list_prepared):
            name = data.decode() if isinstance(data, bytes) else data
            if name.startswith(_TRANSACTION_PREFIX) and name not in self._sql.owned_transactions:
                # Another client may be faster.
                with suppress(SqlStatementError):
                    await session.execute(two_phase.commit.format(name=name))

    async def _send_begin(self, session: SqlSession) -> None:
        if self._two_phase:
            await self._send_named(session, self._two_phase.begin)
        else:
            await super()._send_begin(session)

    async def _send_rollback(self, session: SqlSession) -> None:
        if self._two_phase:
            await self._send_named(session, *self._two_phase.abort)
        else:
            await super()._send_rollback(session)

    async def _send_commit(self, session: SqlSession) -> None:
        if not self._two_phase:
            await super()._send_commit(session)
            return
        await self._send_named(session, *self._two_phase.prepare)
        try:
            await self._send_named(session, self._two_phase.commit)
        except SqlStatementError as error:
            error.code = None  # No error undoes a prepared transaction.
            raise

    async def _send_named(self, session: SqlSession, *templates: str) -> None:
        for template in templates:
            await session.execute(template.format(name=self._transaction_name))


class _RowWrite(Struct, frozen=True):
    """A change to the row of a key: `text` is appended to the row's value, or replaces it."""

    key: str
    text: str
    is_append: bool

    @classmethod
    def encode(cls, key: str, value: Any, *, is_append: bool = False) -> _RowWrite:
        text = json.encode(value).decode()
        return cls(key, f",{text}" if is_append else text, is_append)


class _SqlTransaction:
    """Chooses and executes the statements of one operation."""

    def __init__(self, session: SqlSession, sql: BuiltInSql, choices: OperationSpellings) -> None:
        self._session = session
        self._sql = sql
        self._dialect = sql.dialect
        self._choices = choices

    async def perform(self, f: str, key: str, value: Any) -> Any:
        """Execute one micro-operation, and return what it read, or else `value`."""
        if f in ("read", "r"):
            return decode_register_or_list(await self._select(key, self._choose_sql(forms.READ)))
        if f == "elements":
            rows = await self._execute("select e from element where k = %s", key)
            return sort_elements(decode_stored_value(element.encode()) for (element,) in rows)
        if f == "add":
            element = json.encode(value).decode()
            await self._execute("insert into element (k, e) values (%s, %s)", key, element)
        elif f == "remove":
            element = json.encode(value).decode()
            await self._execute("delete from element where k = %s and e = %s", key, element)
        elif f in ("delete", "d"):
            await self._delete(key)
        elif f == "cas":
            await self._compare_and_set(key, *value)
        else:
            await self._write(_RowWrite.encode(key, value, is_append=f == "append"))
        return value

    def _choose_sql(self, step: Step[str]) -> str:
        return self._choices.choose(step).payload

    async def _execute(self, statement: str, *values: str) -> Sequence[Any]:
        rows = await self._session.execute(statement, *values)
        if self._sql.statement_pause:
            await asyncio.sleep(self._choices.rng.random() * self._sql.statement_pause / SECOND)
        return rows

    async def _execute_on_row(self, template: str, row: _RowWrite) -> Sequence[Any]:
        """Complete a template of spellings.py for a row, and execute it."""
        table = self._choices.choose_for_key(self._dialect.table, row.key).payload.name
        where = ""
        if "{where}" in template:
            where = self._choices.choose(self._dialect.lookup).payload.condition
        value = self._dialect.appended_value if row.is_append else "%(text)s"
        statement, names = _render_statement(template, table, where, value)
        values = {"key": row.key, "next_key": f"{row.key}!", "text": row.text}
        return await self._execute(statement, *(values[name] for name in names))

    async def _select(self, key: str, template: str) -> str | None:
        """Return a key's text, or None if it has no row."""
        rows = await self._execute_on_row(template, _RowWrite(key, "", is_append=False))
        if len(rows) > 1:
            # A broken index can return a key twice. Record a value that no client wrote.
            return json.encode([f"one of {len(rows)} rows: {row[0]}" for row in rows]).decode()
        return rows[0][0] if rows else None

    async def _select_for_update(self, key: str) -> str | None:
        return await self._select(key, f"{forms.SELECT} for update")

    async def _compare_and_set(self, key: str, old: Any, new: Any) -> None:
        text = await self._select_for_update(key)
        replaces_rows = any(map(self._sql.chooser.is_enabled, (forms.DELETE_INSERT, forms.REPLACE)))
        may_be_replaced = text is None and replaces_rows
        # A statement that has waited for a deleted row does not see the row that replaced it.
        if may_be_replaced and await self._select(key, forms.SELECT):
            raise SqlPreconditionError(["busy", "the row was replaced"])
        if (current := decode_register_or_list(text)) != old:
            raise SqlPreconditionError("precondition-failed", observed=current)
        await self._write_locked(_RowWrite.encode(key, new), text, forms.LOCKING_READ)

    async def _delete(self, key: str) -> None:
        """Delete a key's row. If there is none, lock the key by inserting a row to delete."""
        row = _RowWrite.encode(key, None)
        await self._execute_on_row(self._choose_sql(self._dialect.delete), row)
        if not self._session.rows_affected:
            await self._execute_on_row(INSERT, row)
            await self._execute_on_row(self._choose_sql(self._dialect.delete), row)

    async def _write(self, write: _RowWrite) -> None:
        """Apply a write. With `savepoints`, it may be in one, or next to writes that are undone."""
        if self._choices.choose(forms.NESTING) is not forms.SAVEPOINTS:
            await self._upsert(write)
            return
        is_nested = self._choices.rng.random() < 0.5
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
        if self._choices.rng.random() < 0.25:
            write = _RowWrite.encode(like.key, ROLLED_BACK_VALUE, is_append=like.is_append)
            await self._execute("savepoint undone")
            await self._upsert(write)
            await self._execute("rollback to savepoint undone")
            await self._execute("release savepoint undone")

    async def _upsert(self, write: _RowWrite) -> None:
        form = self._choices.choose(self._dialect.write)
        if form.payload:
            await self._execute_on_row(form.payload, write)
        elif form is forms.INSERT_FIRST:
            await self._insert_or_update(write)
        elif form is forms.UPDATE_FIRST:
            if not await self._try_update(write):
                await self._insert_or_update(write)
        else:
            await self._write_locked(write, await self._select_for_update(write.key), form)

    async def _write_locked(
        self, write: _RowWrite, current: str | None, form: Spelling[Any]
    ) -> None:
        """Apply a write to the text that SELECT FOR UPDATE returned."""
        if current is None:
            # A missing row is not locked, but this fails if another client has created it since.
            await self._execute_on_row(INSERT, write)
            return
        if write.is_append:
            write = _RowWrite(write.key, current + write.text, is_append=False)
        if form is forms.DELETE_INSERT:
            await self._execute_on_row(self._choose_sql(self._dialect.delete), write)
            await self._execute_on_row(INSERT, write)
        elif form is forms.REPLACE:
            await self._execute_on_row(INSERT.replace("insert", "replace", 1), write)
        else:
            await self._update(write)

    async def _insert_or_update(self, write: _RowWrite) -> None:
        await self._execute("savepoint inserting")
        try:
            await self._execute_on_row(INSERT, write)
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
        await self._execute_on_row(self._choose_sql(self._dialect.update), write)
        return bool(self._session.rows_affected)


@cache
def _render_statement(template: str, table: str, where: str, value: str) -> tuple[str, list[str]]:
    """Return a statement with `%s` markers, and the name of the parameter for each marker."""
    assignment = f"v = {value.format(table=table)}"
    text = template.format(table=table, where=where, assignment=assignment)
    return _PARAMETER.sub("%s", text), _PARAMETER.findall(text)
