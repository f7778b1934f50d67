"""Run the tasks of the SQL databases, which are lists of statements."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from enum import Enum, auto
from typing import Any, Protocol

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.session import SqlSession, SqlStatementError
from weaklink.systems.databases.tasks import Task, TaskContext, TaskFunction

MAX_STATEMENT_ATTEMPTS = 5
BULK_TABLE = "weaklink_bulk"  # `bulk-delete` drops it, so no plan may use the name by accident.
BULK_KEY_SUFFIX = "-bulk"  # Of the unchecked rows between the workload's keys.


class TableScope(Enum):
    """The tables for which a task repeats those of its statements that have `{table}`."""

    ALL = auto()  # Also those that the plan creates.
    BUILT_IN = auto()  # Only Weaklink's own, because the plan's statements may rely on the columns.
    KEYS = auto()  # The built-in tables with the columns `k`, `sk` and `v`.
    KEY_PARTITIONS = auto()  # The same, but with its partitions in place of a partitioned table.
    PARTITIONED = auto()  # The table of the spelling `partitioned-table`, if that is enabled.


class SqlServers(Protocol):
    """What the tasks need from the system. `SqlDatabase` describes these."""

    lock_timeout_statement: str

    def find_writer(self, node: NodeId, cluster: ClusterContext) -> NodeId: ...

    async def connect(self, node: NodeAddress) -> SqlSession: ...

    async def execute_task(self, session: SqlSession, statement: str) -> Sequence[Any]: ...

    async def list_tables(self, session: SqlSession, scope: TableScope) -> list[str]: ...


def run_sql(
    *templates: str, scope: TableScope = TableScope.ALL, runs_on_replicas: bool = False
) -> TaskFunction[SqlServers]:
    """Return a task's function, which executes statements in one session with autocommit.

    Args:
        templates: The statements. `{table}` is each table of the scope in turn. `{number}` is new
            for each attempt, so that what an interrupted one has left is not in the way.
        scope: The values of `{table}`.
        runs_on_replicas: Whether it runs on its target. Otherwise the primary runs it, and the
            replicas replay it.
    """

    async def run(task: TaskContext[SqlServers]) -> None:
        async with _open_session(task, on_target=runs_on_replicas) as session:
            tables = await task.database.list_tables(session, scope)
            for template in templates:
                for table in tables if "{table}" in template else [""]:
                    statement = template.format(table=table, number=task.number)
                    await _retry_conflicts(task.database, session, statement)

    return run


async def run_statements(statements: Sequence[str], task: TaskContext[SqlServers]) -> None:
    """Run the statements of one of the plan's tasks on the primary, with `{number}` replaced."""
    async with _open_session(task, on_target=False) as session:
        for template in statements:
            statement = template.replace("{number}", str(task.number))
            await task.database.execute_task(session, statement)


@asynccontextmanager
async def _open_session(
    task: TaskContext[SqlServers], *, on_target: bool
) -> AsyncIterator[SqlSession]:
    database = task.database
    node = task.node if on_target else database.find_writer(task.node, task.cluster)
    with closing(await database.connect(task.cluster.addresses[node])) as session:
        await session.execute(database.lock_timeout_statement)
        yield session


async def _retry_conflicts(database: SqlServers, session: SqlSession, statement: str) -> None:
    """Execute a built-in task's statement, again after a deadlock or a lock timeout."""
    for attempt in range(1, MAX_STATEMENT_ATTEMPTS + 1):
        try:
            await database.execute_task(session, statement)
            return
        except SqlStatementError as error:
            is_transient = error.is_reply and error.code in ("busy", None)
            if not is_transient or attempt == MAX_STATEMENT_ATTEMPTS:
                raise


BULK_DELETE = Task(
    "bulk-delete",
    "Deletes what `bulk-load` has written.",
    run_sql(
        f"delete from {{table}} where k like '%{BULK_KEY_SUFFIX}'",
        f"drop table if exists {BULK_TABLE}",
        scope=TableScope.KEYS,
    ),
)
BULK_LOAD_DESCRIPTION = (
    "Writes 8 MB of random data to another table, and 500 rows between the workload's keys."
)
