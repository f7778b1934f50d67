"""The base class of the SQL databases.

Each operation is one transaction, at the database's configured isolation level. A single read is
one statement, without an explicit transaction. operations.py has the statements.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from functools import cached_property
from hashlib import sha256
from typing import Any, Self, TypeVar

from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by
from weaklink.harness.base.options import OptionError, raise_errors
from weaklink.harness.clients.outcome import ClassifyingClient, WrittenStrings
from weaklink.harness.clients.request_rendering import (
    READ_OPERATIONS,
    example_placeholders,
    find_keyless_requests,
    find_value_requests,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.external_system import ExternalClient
from weaklink.harness.interfaces.features import Feature
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.server_settings import ServerSetting, SettingReason
from weaklink.systems.databases.bootstrap import BootstrapTasks
from weaklink.systems.databases.server import OBJECTS, BuiltInDatabase, make_settings
from weaklink.systems.databases.sql.client import PlanStatements, check_statements
from weaklink.systems.databases.sql.operations import (
    BUILT_IN_SQL_OPERATIONS,
    ELEMENT_TABLE,
    BuiltInSql,
    SqlConnector,
    list_sql_operations,
)
from weaklink.systems.databases.sql.options import SqlOptions
from weaklink.systems.databases.sql.session import SqlSession, SqlStatementError, execute_setup
from weaklink.systems.databases.sql.spellings import PARTITIONED_TABLE, SqlDialect
from weaklink.systems.databases.sql.tasks import (
    BULK_KEY_SUFFIX,
    BULK_TABLE,
    TableScope,
    run_statements,
)
from weaklink.systems.databases.tasks import TaskContext

SqlOptionsT = TypeVar("SqlOptionsT", bound=SqlOptions)


class SqlDatabase(BuiltInDatabase[SqlOptionsT]):
    """Base class of the SQL databases. The users' password is generated for each run.

    Raises:
        OptionErrors: If one of the plan's own statements has an unknown placeholder.

    Attributes:
        dialect: The SQL dialect, whose steps must be among `steps`.
        table_query: A query for the names of all tables, quoted where necessary.
        digest_expression: A hash of the column `v`.
        lock_timeout_statement: Limits how long a task waits for a lock. All clients may queue up
            behind a task that waits.
    """

    supports = BUILT_IN_SQL_OPERATIONS
    dialect: SqlDialect
    table_query: str
    digest_expression: str
    lock_timeout_statement: str

    def __init__(self, nodes: int | Sequence[NodeId], options: SqlOptionsT) -> None:
        super().__init__(nodes, options)
        self._setup = list(options.setup)
        self._bootstrap_tasks = BootstrapTasks()
        self._written_strings = WrittenStrings()
        self.supports = list_sql_operations(self.dialect, options.isolation)
        if options.client:
            statements = options.client.sql
            raise_errors(self._check_own_statements())
            self.supports = frozenset(statements)
            self.client_settings = replace(
                self.client_settings,
                user_defined_operations=self.supports,
                keyless_operations=find_keyless_requests(statements),
                value_operations=find_value_requests(statements),
            )

    @cached_property
    def _built_in(self) -> BuiltInSql:
        return BuiltInSql(self.dialect, self.spellings, self.options.statement_pause)

    def _check_own_statements(self) -> Iterator[OptionError]:
        assert self.options.client
        for f, statements in self.options.client.sql.items():
            yield from check_statements(("client", "sql", f), statements, example_placeholders(f))

    def describe_spellings(self) -> Sequence[Feature]:
        """Return the spellings, each with a conflict if the plan has its own statements."""
        spellings = super().describe_spellings()
        if not self.options.client:
            return spellings
        conflict = "applies only to the built-in statements, which `client` replaces"
        return [replace(spelling, conflict=conflict) for spelling in spellings]

    def make_client(self, node: NodeId, connect: SqlConnector) -> ExternalClient:
        """Return a client of the plan's statements, or else of the built-in ones."""

        async def connect_in_turn() -> SqlSession:
            try:
                return await self.connection_throttle.connect(node, connect)
            except TimeoutError as error:
                raise SqlStatementError(error, None) from error

        if self.options.client is None:
            return self._built_in.make_client(node, connect_in_turn)
        statements = PlanStatements(self.options.client.sql, self.options.client)
        client = statements.make_client(node, connect_in_turn)
        return ClassifyingClient(client, READ_OPERATIONS, self._written_strings)

    def import_state(self, password: str) -> None:
        """Use the restored password, and skip the `setup` statements."""
        super().import_state(password)
        self._setup.clear()

    def table_settings(self) -> list[ServerSetting]:
        """Return the tables that the built-in workloads need, as ServerSetting objects.

        Each setting's name starts with that of a table, and its value is a SQL statement that
        creates the table or one of its parts.
        """
        return make_settings(SettingReason.WORKLOAD, self._built_in.schema_statements(), OBJECTS)

    async def poll_setup(self, node: NodeAddress, session: SqlSession) -> bool:
        """Advance the database's setup on `node`, and return whether it has finished.

        Each call creates the built-in workloads' tables through `session`, if they are needed and
        missing. The plan's `setup` statements run in a background task, because they may take
        longer than one readiness check.

        Raises:
            InfrastructureError: If a `setup` statement fails.
        """
        if self.serves_workload:
            await self._create_missing_tables(session)

        async def connect_and_run() -> None:
            with closing(await self.connect(node)) as own_session:
                await self.run_setup(own_session)

        return not self._setup or await self._bootstrap_tasks.poll_task("setup", connect_and_run)

    async def _create_missing_tables(self, session: SqlSession) -> None:
        """Create the tables unless the last one exists. The statements would block clients."""
        tables = [table.strip("`") for (table,) in await session.execute(self.table_query)]
        if ELEMENT_TABLE not in tables:
            for setting in self.table_settings():
                await session.execute(setting.value)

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

    def find_writer(self, node: NodeId, cluster: ClusterContext) -> NodeId:
        """Return the node that runs a task which writes, if the task's target is `node`."""
        return cluster.leader or node

    async def run_statements(self, statements: Sequence[str], task: TaskContext[Self]) -> None:
        """Run the statements of one of the plan's tasks on the primary, with autocommit."""
        await run_statements(statements, task)

    async def execute_task(self, session: SqlSession, statement: str) -> Sequence[Any]:
        """Execute a statement of a task, and return its rows. Raise SqlStatementError."""
        return await session.execute(statement.replace("%", "%%"))

    async def list_tables(self, session: SqlSession, scope: TableScope) -> list[str]:
        """Return the names of the tables in a task's scope, on the server of `session`."""
        if scope is TableScope.KEYS:
            return self._built_in.list_key_tables()
        if scope is TableScope.PARTITIONED:
            key_tables = self._built_in.list_key_tables()
            return [table for table in key_tables if table == PARTITIONED_TABLE]
        if scope is TableScope.BUILT_IN:
            return [*self._built_in.list_key_tables(), ELEMENT_TABLE]
        tables = [table for (table,) in await session.execute(self.table_query)]
        if scope is TableScope.KEY_PARTITIONS:
            key_tables = self._built_in.list_key_tables()
            return [table for table in tables if table.rstrip("_0123456789") in key_tables]
        return [table for table in tables if table.strip("`") != BULK_TABLE]

    async def dump(self, node: NodeAddress) -> Any:
        """Return the contents of the workload's tables on this node, and digests of bulk data."""
        with closing(await self.connect(node)) as session:
            tables = [table for (table,) in await session.execute(self.table_query)]
            values = await self._dump_built_in_tables(session)
            for table in tables:
                if table.strip("`") == BULK_TABLE:
                    rows = await session.execute(
                        f"select k, {self.digest_expression} from {BULK_TABLE}"
                    )
                    values[BULK_TABLE] = _summarize_rows(rows)
                elif self.options.client:
                    rows = await session.execute(f"select * from {table}")
                    values.update(_index_rows(table.strip("`"), rows))
            return values

    async def _dump_built_in_tables(self, session: SqlSession) -> dict[str, Any]:
        values: dict[str, Any] = {}
        for table in self._built_in.list_key_tables():
            bulk_rows = []
            for key, text in await session.execute(f"select k, v from {table}"):
                if key.endswith(BULK_KEY_SUFFIX):
                    bulk_rows.append((key, text))
                else:
                    values[f"k{key}"] = text
            if bulk_rows:
                values[f"{BULK_TABLE} in {table}"] = _summarize_rows(bulk_rows)
        for key, element in await session.execute("select k, e from element order by k, e"):
            values.setdefault(f"s{key}", []).append(element)
        return values


def _index_rows(table: str, rows: Sequence[Sequence[Any]]) -> dict[str, Any]:
    """Return a table's size, and its rows by their first column, so that a difference is short.

    >>> _index_rows("stock", [("a", 1), ("b", 2), ("b", 0)])
    {'rows of stock': 3, "stock['a']": "('a', 1)", "stock['b']": "('b', 0), ('b', 2)"}
    """
    values: dict[str, Any] = {f"rows of {table}": len(rows)}
    for first, group in group_by(rows, lambda row: repr(row[0])).items():
        values[f"{table}[{first}]"] = ", ".join(sorted(str(tuple(row)) for row in group))
    return values


def _summarize_rows(rows: Iterable[Sequence[Any]]) -> str:
    texts = sorted(str(tuple(row)) for row in rows)
    return f"{len(texts)} rows with the digest {sha256(''.join(texts).encode()).hexdigest()[:16]}"
