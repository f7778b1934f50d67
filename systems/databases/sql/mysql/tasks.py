"""The maintenance tasks of MariaDB, Galera and MySQL, from their manuals' lists of statements."""

from __future__ import annotations

from weaklink.harness.interfaces.features import BULK_LOAD
from weaklink.systems.databases.sql.tasks import (
    BULK_DELETE,
    BULK_KEY_SUFFIX,
    BULK_LOAD_DESCRIPTION,
    BULK_TABLE,
    SqlServers,
    TableScope,
    run_sql,
)
from weaklink.systems.databases.tasks import Task, TaskContext

ADMIN_CLIENT = ("mariadb", "--no-defaults", "--socket=my.sock", "--user=root", "--execute")
_NUMBERS = (
    "with recursive numbers (i) as (select 1 union all select i + 1 from numbers where i < 500)"
)
_RANDOM_KILOBYTE = "unhex(concat({}))".format(
    ", ".join(f"sha2(concat('{{number}}/{part}/', a.i, '/', b.i), 512)" for part in range(16))
)
# Without ALGORITHM, the server chooses the cheapest one that its version has, such as INSTANT.
INNODB_TASKS: tuple[Task[SqlServers], ...] = (
    Task("optimize", "`OPTIMIZE TABLE` of each table.", run_sql("optimize table {table}")),
    Task("analyze", "`ANALYZE TABLE` of each table.", run_sql("analyze table {table}")),
    Task(
        "check-table",
        "`CHECK TABLE` of each table. The server refuses to use an index that it finds corrupt.",
        run_sql("check table {table}", runs_on_replicas=True),
    ),
    Task(
        "copy-table",
        "Rebuilds each table with `ALGORITHM=COPY`.",
        run_sql("alter table {table} force, algorithm=copy"),
    ),
    Task(
        "add-column",
        "Adds a column with a default to the end of each table.",
        run_sql(
            "alter table {table} add column extra_{number} int default {number}",
            scope=TableScope.BUILT_IN,
        ),
    ),
    Task(
        "add-first-column",
        "Adds a column in front of the others.",
        run_sql(
            "alter table {table} add column extra_{number} int first", scope=TableScope.BUILT_IN
        ),
    ),
    Task(
        "drop-column",
        "Adds a column to the middle of each table, and drops it a moment later.",
        run_sql(
            "alter table {table} add column extra_{number} varchar(9) default 'extra' after k",
            "do sleep(0.2)",
            "alter table {table} drop column extra_{number}",
            scope=TableScope.BUILT_IN,
        ),
    ),
    Task(
        "backfill-column",
        "Adds a column to the middle of each table, and then sets and increments it in all rows.",
        run_sql(
            "alter table {table} add column extra_{number} int after k",
            "update {table} set extra_{number} = 0",
            "update {table} set extra_{number} = extra_{number} + 1",
            scope=TableScope.BUILT_IN,
        ),
    ),
    Task(
        "reorder-columns",
        "Moves a column to the front of each table, and back.",
        run_sql(
            "alter table {table} modify column sk varchar(99) first",
            "alter table {table} modify column sk varchar(99) after k",
            scope=TableScope.KEYS,
        ),
    ),
    Task(
        "repartition",
        "Adds a partition to the table of `partitioned-table`, and merges it into the others.",
        run_sql(
            "alter table {table} add partition partitions 1",
            "alter table {table} coalesce partition 1",
            scope=TableScope.PARTITIONED,
        ),
    ),
    Task(
        "create-index",
        "Builds an index that lookups can use while writes continue, and drops it a moment later.",
        run_sql(
            "create index extra_{number} on {table} (sk, v(20))",
            "do sleep(0.5)",
            "drop index extra_{number} on {table}",
            scope=TableScope.KEYS,
        ),
    ),
    Task(
        "rename-table",
        "Renames each table and renames it back, in one statement.",
        run_sql(
            "rename table {table} to extra_{number}, extra_{number} to {table}",
            scope=TableScope.BUILT_IN,
        ),
    ),
    Task(
        "hold-snapshot",
        "Keeps a snapshot open for a second, which holds back the purge of old rows.",
        run_sql(
            "set transaction isolation level repeatable read",
            "start transaction with consistent snapshot",
            "do sleep(1)",
            "commit",
            runs_on_replicas=True,
        ),
    ),
    Task(
        BULK_LOAD,
        BULK_LOAD_DESCRIPTION,
        run_sql(
            f"create table if not exists {BULK_TABLE} (k int primary key, v blob)",
            f"replace into {BULK_TABLE} {_NUMBERS} select a.i * 16 + b.i, {_RANDOM_KILOBYTE} "
            "from numbers as a, numbers as b where b.i <= 16",
            f"replace into {{table}} (k, sk, v) {_NUMBERS} select concat(i, '{BULK_KEY_SUFFIX}'), "
            f"concat(i, '{BULK_KEY_SUFFIX}'), sha2(concat('{{number}}/', i), 224) from numbers",
            scope=TableScope.KEYS,
        ),
    ),
    BULK_DELETE,
)
# FLUSH TABLES is not among them: even if it times out, the table stays blocked until all
# statements that use it have ended, and those may wait 50 s for a row lock.
MYSQL_TASKS: tuple[Task[SqlServers], ...] = (
    *INNODB_TASKS,
    Task("flush-logs", "`FLUSH LOGS`.", run_sql("flush logs", runs_on_replicas=True)),
    Task(
        "create-table",
        "Copies each table with `CREATE TABLE ... SELECT`, and truncates and drops the copy.",
        run_sql(
            "create table extra_{number}_{table} as select k, v from {table}",
            "truncate table extra_{number}_{table}",
            "drop table extra_{number}_{table}",
            scope=TableScope.KEYS,
        ),
        since="8.0.21",  # Earlier versions refuse this statement if GTIDs are on.
    ),
    Task(
        "resize-buffer-pool",
        "Doubles the buffer pool, and shrinks it again.",
        run_sql(
            "set @size = @@innodb_buffer_pool_size",
            "set global innodb_buffer_pool_size = @size * 2",
            "do sleep(0.5)",
            "set global innodb_buffer_pool_size = @size",
            runs_on_replicas=True,
        ),
    ),
    Task(
        "resize-redo-log",
        "Sets the capacity of the redo log to 8 MB or 32 MB.",
        run_sql(
            "set global innodb_redo_log_capacity = (8 + {number} % 2 * 24) * 1048576",
            runs_on_replicas=True,
        ),
        since="8.0.30",
    ),
)


async def _desync(task: TaskContext[SqlServers]) -> None:
    """Make the target stop applying transactions. The other nodes do not wait for it."""
    statements = "flush tables with read lock; do sleep(1); unlock tables"
    await task.cluster.run(task.node, (*ADMIN_CLIENT, statements))


GALERA_TASKS: tuple[Task[SqlServers], ...] = (
    *INNODB_TASKS,
    Task("desync", "`FLUSH TABLES WITH READ LOCK` for one second, as in a backup.", _desync),
)
