"""The SQL implementation of the built-in operations, shared by all SQL databases.

Each operation is one transaction, at the database's configured isolation level. A single read is
one statement, without an explicit transaction.

- read, write, cas (old, new) and txn use the table `kv`, with one row per key. The micro-operations
  of txn are ["r", key, None], ["w", key, x] and ["append", key, x]. A list is stored as ",1,2", so
  that an append needs no read. A cas locks its row, and on a mismatch fails with
  `precondition-failed` and the observed value.
- add and elements use the table `element`, with one row per element.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from contextlib import closing
from typing import Any, TypeVar

from msgspec import Struct, json

from weaklink.harness.client.sql_session import SqlPreconditionError, SqlSession, execute_setup
from weaklink.harness.client.stored_values import sort_elements
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.contracts.server_settings import ServerSetting, SettingReason
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.systems.databases.bootstrap import BootstrapTasks
from weaklink.systems.databases.database import OBJECTS, BuiltInDatabase, make_settings
from weaklink.systems.databases.database_options import SqlOptions

# The read-only operations and micro-operations.
READ_MICRO_OPS = frozenset({"read", "elements", "r"})

SqlOptionsT = TypeVar("SqlOptionsT", bound=SqlOptions)


class SqlDialect(Struct, frozen=True):
    """The SQL of the built-in operations, with the syntax that differs between databases.

    Attributes:
        text_type: The column type for long strings.
        overwrite_clause: The end of an INSERT that replaces the value of an existing row.
        append_clause: The end of an INSERT that appends to the value of an existing row.
    """

    text_type: str
    overwrite_clause: str
    append_clause: str

    def table_statements(self) -> dict[str, str]:
        """Return the statement that creates each of the tables `kv` and `element`."""
        columns = {
            "kv": f"k varchar(99) primary key, v {self.text_type} not null",
            "element": "k varchar(99), e varchar(99), primary key (k, e)",
        }
        return {name: f"create table if not exists {name} ({columns[name]})" for name in columns}

    def is_read_only(self, op: Op) -> bool:
        """Return whether all micro-operations of `op` are reads."""
        return all(f in READ_MICRO_OPS for f, *_ in _micro_ops(op))

    def is_single_read(self, op: Op) -> bool:
        """Return whether `op` consists of exactly one read."""
        return len(_micro_ops(op)) == 1 and self.is_read_only(op)

    async def execute_op(self, session: SqlSession, op: Op) -> Any:
        """Execute an operation, and return its result, or the completed micro-operations of a txn.

        Raises:
            SqlPreconditionError: If a cas finds a different value.
        """
        results = [await self._execute_micro_op(session, *micro_op) for micro_op in _micro_ops(op)]
        if op.f == "txn":
            return results
        _, _, value = results[0]
        return value

    async def _execute_micro_op(
        self, session: SqlSession, f: str, key: Any, value: Any
    ) -> list[Any]:
        """Execute one micro-operation, and return `[f, key, value]`, with the result of a read.

        Raises:
            SqlPreconditionError: If a cas finds a different value.
        """
        row_key = str(key)
        insert = "insert into kv values (%s, %s)"
        if f in ("read", "r"):
            rows = await session.execute("select v from kv where k = %s", row_key)
            return [f, key, _decode_value(rows)]
        if f == "elements":
            rows = await session.execute("select e from element where k = %s", row_key)
            return [f, key, sort_elements(json.decode(element) for (element,) in rows)]
        if f == "cas":
            rows = await session.execute("select v from kv where k = %s for update", row_key)
            old, new = value
            if (current := _decode_value(rows)) != old:
                raise SqlPreconditionError("precondition-failed", observed=current)
            # A missing row is not locked, so use a plain INSERT, which fails if another client has
            # created the row since.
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
    """Return an operation as a list of `[f, key, value]` micro-operations."""
    return op.value if op.f == "txn" else [[op.f, op.key, op.value]]


class SqlDatabase(BuiltInDatabase[SqlOptionsT]):
    """Base class of the SQL databases. The users' password is generated for each run.

    Attributes:
        dialect: The SQL dialect.
    """

    supports = frozenset({"read", "write", "cas", "add", "elements", "txn"})
    dialect: SqlDialect

    def __init__(self, nodes: int | Sequence[NodeId], options: SqlOptionsT) -> None:
        super().__init__(nodes, options)
        self._setup = list(options.setup)
        self._bootstrap_tasks = BootstrapTasks()

    def import_state(self, password: str) -> None:
        """Use the restored password, and skip the `setup` statements."""
        super().import_state(password)
        self._setup.clear()

    def table_settings(self) -> list[ServerSetting]:
        """Return the tables that the built-in workloads need, as ServerSetting objects.

        Each setting's name is a table name, and its value is the SQL statement that creates the
        table.
        """
        return make_settings(SettingReason.WORKLOAD, self.dialect.table_statements(), OBJECTS)

    async def poll_setup(self, node: NodeAddress, session: SqlSession) -> bool:
        """Advance the database's setup on `node`, and return whether it has finished.

        Each call creates the built-in workloads' tables through `session`, if they are needed. The
        plan's `setup` statements run in a background task, because they may take longer than one
        readiness check.

        Raises:
            InfrastructureError: If a `setup` statement fails.
        """
        if self.serves_workload:
            for table in self.table_settings():
                await session.execute(table.value)

        async def connect_and_run() -> None:
            with closing(await self.connect(node)) as own_session:
                await self.run_setup(own_session)

        return not self._setup or await self._bootstrap_tasks.poll_task("setup", connect_and_run)

    async def run_setup(self, session: SqlSession) -> None:
        """Run the `setup` statements that have not succeeded yet.

        Raises:
            InfrastructureError: If a statement fails.
        """
        while self._setup:
            await execute_setup(session, self._setup[0])
            del self._setup[0]

    async def has_tables(self, session: SqlSession) -> bool:
        """Check that the built-in workloads' tables exist on the server of `session`.

        Return True on success. If this database does not serve a built-in workload, only check that
        the server answers a query.

        Raises:
            SqlStatementError: If the tables are missing or the query fails.
        """
        await session.execute(
            "select 1 from element limit 1" if self.serves_workload else "select 1"
        )
        return True

    @abstractmethod
    async def connect(self, node: NodeAddress) -> SqlSession:
        """Open a session with `node`. Raise SqlStatementError on failure."""

    async def dump(self, node: NodeAddress) -> Any:
        """Return the contents of the built-in tables on this node."""
        with closing(await self.connect(node)) as session:
            values: dict[str, Any] = {
                f"k{key}": text for key, text in await session.execute("select k, v from kv")
            }
            for key, element in await session.execute("select k, e from element order by k, e"):
                values.setdefault(f"s{key}", []).append(element)
            return values


def _encode_json(value: Any) -> str:
    return json.encode(value).decode()


def _decode_value(rows: Sequence[Sequence[str]]) -> Any:
    """Decode the JSON value in the first row of a query result, or return None if empty.

    A list is stored as its items, each preceded by a comma.

    >>> _decode_value([["5"]]), _decode_value([[",5,6"]]), _decode_value([])
    (5, [5, 6], None)
    """
    if not rows:
        return None
    text = rows[0][0]
    return json.decode(f"[{text[1:]}]" if text.startswith(",") else text)
