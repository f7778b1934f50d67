"""The tasks of the SQL databases, as data. They come from the manuals' lists of statements.

In a statement, `{table}` is each table of the task's scope in turn, and `{number}` is new for each
run of a task, so that what an interrupted run has left is not in the way.
"""

from __future__ import annotations

from enum import Enum, auto

from weaklink.harness.interfaces.features import BULK_LOAD, Task

BULK_TABLE = "weaklink_bulk"  # `bulk-delete` drops it, so no plan may use the name by accident.
BULK_KEY_SUFFIX = "-bulk"  # Of the unchecked rows between the workload's keys.


class TableScope(Enum):
    """The tables for which a task repeats those of its statements that have `{table}`."""

    ALL = auto()  # Also those that the plan creates.
    BUILT_IN = auto()  # Only Weaklink's own, because the plan's statements may rely on the columns.
    KEYS = auto()  # The built-in tables with the columns `k`, `sk` and `v`.
    KEY_PARTITIONS = auto()  # The same, but with its partitions in place of a partitioned table.
    PARTITIONED = auto()  # The table of the spelling `partitioned-table`, if that is enabled.


class SqlTask(Task, frozen=True, kw_only=True):
    """A task with its statements, which run in one session with autocommit.

    Attributes:
        statements: The templates of the statements.
        scope: The values of `{table}`.
        runs_on_replicas: Whether it runs on its target. Otherwise the primary runs it, and the
            replicas replay it.
    """

    statements: tuple[str, ...]
    scope: TableScope = TableScope.ALL
    runs_on_replicas: bool = False


BULK_DELETE = SqlTask(
    "bulk-delete",
    "Deletes what `bulk-load` has written.",
    scope=TableScope.KEYS,
    statements=(
        f"delete from {{table}} where k like '%{BULK_KEY_SUFFIX}'",
        f"drop table if exists {BULK_TABLE}",
    ),
)
_BULK_LOAD_DESCRIPTION = (
    "Writes 8 MB of random data to another table, and 500 rows between the workload's keys."
)

# Section 13.6 of PostgreSQL's manual: a rewritten table looks empty to an older snapshot.
REWRITE_TABLE = SqlTask(
    "rewrite-table",
    "Adds a column with a volatile default, which rewrites each table. Only at read committed, "
    "because older snapshots see such a table as empty.",
    scope=TableScope.BUILT_IN,
    statements=("alter table {table} add column extra_{number} float default random()",),
)
POSTGRES_TASKS = (
    SqlTask("checkpoint", "`CHECKPOINT`.", statements=("checkpoint",), runs_on_replicas=True),
    SqlTask("switch-wal", "Starts a new log file.", statements=("select pg_switch_wal()",)),
    SqlTask(
        "vacuum",
        "`VACUUM (FREEZE, ANALYZE)` of each table.",
        statements=("vacuum (freeze, analyze) {table}",),
    ),
    SqlTask(
        "vacuum-database", "A plain `VACUUM`, which includes the catalogs.", statements=("vacuum",)
    ),
    SqlTask("vacuum-full", "`VACUUM FULL` of each table.", statements=("vacuum full {table}",)),
    SqlTask(
        "cluster",
        "`CLUSTER` of each table by its primary key.",
        scope=TableScope.BUILT_IN,
        since="15",
        statements=("cluster {table} using {table}_pkey",),
    ),
    SqlTask("reindex", "`REINDEX` of each table.", statements=("reindex table {table}",)),
    SqlTask(
        "reindex-concurrently",
        "`REINDEX CONCURRENTLY` of each table.",
        statements=("reindex table concurrently {table}",),
    ),
    SqlTask(
        "create-index",
        "`CREATE INDEX CONCURRENTLY`, of an index that lookups can use, and that each write "
        "changes. It replaces the previous one.",
        scope=TableScope.KEY_PARTITIONS,
        statements=(
            "drop index concurrently if exists {table}_extra",
            "create index concurrently {table}_extra on {table} (sk, length(v))",
        ),
    ),
    SqlTask(
        "add-column",
        "Adds a column with a default to each table.",
        scope=TableScope.BUILT_IN,
        statements=("alter table {table} add column extra_{number} int default {number}",),
    ),
    SqlTask(
        "drop-column",
        "Adds a column to each table, and drops it a moment later.",
        scope=TableScope.BUILT_IN,
        statements=(
            "alter table {table} add column extra_{number} text default 'extra'",
            "select pg_sleep(0.2)",
            "alter table {table} drop column extra_{number}",
        ),
    ),
    REWRITE_TABLE,
    SqlTask(
        "lock-rows",
        "Holds a `FOR KEY SHARE` lock on all rows for a moment, so that writes create multixacts.",
        statements=(
            "begin isolation level read committed",
            "select from {table} for key share skip locked",
            "select pg_sleep(0.3)",
            "commit",
        ),
    ),
    SqlTask(
        "hold-snapshot",
        "Keeps a snapshot open for a second, which holds back the removal of old rows.",
        runs_on_replicas=True,
        statements=("select pg_sleep(1)",),
    ),
    SqlTask(
        "subtransactions",
        "Uses 5,000 subtransactions, and keeps their transaction open for a moment. Snapshots "
        "then have to look up the parents of subtransactions.",
        statements=(
            "do $$ begin create temp table numbers (n int) on commit drop; "
            "for i in 1..5000 loop begin insert into numbers values (i); "
            "exception when unique_violation then null; end; end loop; "
            "perform pg_sleep(0.3); end $$",
        ),
    ),
    SqlTask(
        "create-database",
        "Creates another database, and drops it.",
        statements=("create database extra_{number}", "drop database extra_{number}"),
    ),
    SqlTask(
        "end-sessions",
        "Terminates the sessions of all clients and standbys.",
        runs_on_replicas=True,
        statements=(
            "select pg_terminate_backend(pid) from pg_stat_activity "
            "where backend_type in ('client backend', 'walsender') and pid <> pg_backend_pid()",
        ),
    ),
    SqlTask(
        BULK_LOAD,
        _BULK_LOAD_DESCRIPTION,
        scope=TableScope.KEYS,
        statements=(
            f"create table if not exists {BULK_TABLE} (k int primary key, v bytea)",
            f"insert into {BULK_TABLE} select i, "
            "(select string_agg(sha512(format('{number}/%s/%s', i, j)::bytea), '') "
            "from generate_series(1, 16) as j) from generate_series(1, 8000) as i "
            "on conflict (k) do update set v = excluded.v",
            f"insert into {{table}} (k, sk, v) select i || '{BULK_KEY_SUFFIX}', "
            f"i || '{BULK_KEY_SUFFIX}', md5('{{number}}/' || i) from generate_series(1, 500) as i "
            "on conflict (k) do update set v = excluded.v",
        ),
    ),
    BULK_DELETE,
)

_NUMBERS = (
    "with recursive numbers (i) as (select 1 union all select i + 1 from numbers where i < 500)"
)
_RANDOM_KILOBYTE = "unhex(concat({}))".format(
    ", ".join(f"sha2(concat('{{number}}/{part}/', a.i, '/', b.i), 512)" for part in range(16))
)
# Without ALGORITHM, the server chooses the cheapest one that its version has, such as INSTANT.
INNODB_TASKS = (
    SqlTask("optimize", "`OPTIMIZE TABLE` of each table.", statements=("optimize table {table}",)),
    SqlTask("analyze", "`ANALYZE TABLE` of each table.", statements=("analyze table {table}",)),
    SqlTask(
        "check-table",
        "`CHECK TABLE` of each table. The server refuses to use an index that it finds corrupt.",
        runs_on_replicas=True,
        statements=("check table {table}",),
    ),
    SqlTask(
        "copy-table",
        "Rebuilds each table with `ALGORITHM=COPY`.",
        statements=("alter table {table} force, algorithm=copy",),
    ),
    SqlTask(
        "add-column",
        "Adds a column with a default to the end of each table.",
        scope=TableScope.BUILT_IN,
        statements=("alter table {table} add column extra_{number} int default {number}",),
    ),
    SqlTask(
        "add-first-column",
        "Adds a column in front of the others.",
        scope=TableScope.BUILT_IN,
        statements=("alter table {table} add column extra_{number} int first",),
    ),
    SqlTask(
        "drop-column",
        "Adds a column to the middle of each table, and drops it a moment later.",
        scope=TableScope.BUILT_IN,
        statements=(
            "alter table {table} add column extra_{number} varchar(9) default 'extra' after k",
            "do sleep(0.2)",
            "alter table {table} drop column extra_{number}",
        ),
    ),
    SqlTask(
        "backfill-column",
        "Adds a column to the middle of each table, and then sets and increments it in all rows.",
        scope=TableScope.BUILT_IN,
        statements=(
            "alter table {table} add column extra_{number} int after k",
            "update {table} set extra_{number} = 0",
            "update {table} set extra_{number} = extra_{number} + 1",
        ),
    ),
    SqlTask(
        "reorder-columns",
        "Moves a column to the front of each table, and back.",
        scope=TableScope.KEYS,
        statements=(
            "alter table {table} modify column sk varchar(99) first",
            "alter table {table} modify column sk varchar(99) after k",
        ),
    ),
    SqlTask(
        "repartition",
        "Adds a partition to the table of `partitioned-table`, and merges it into the others.",
        scope=TableScope.PARTITIONED,
        statements=(
            "alter table {table} add partition partitions 1",
            "alter table {table} coalesce partition 1",
        ),
    ),
    SqlTask(
        "create-index",
        "Builds an index that lookups can use while writes continue, and drops it a moment later.",
        scope=TableScope.KEYS,
        statements=(
            "create index extra_{number} on {table} (sk, v(20))",
            "do sleep(0.5)",
            "drop index extra_{number} on {table}",
        ),
    ),
    SqlTask(
        "rename-table",
        "Renames each table and renames it back, in one statement.",
        scope=TableScope.BUILT_IN,
        statements=("rename table {table} to extra_{number}, extra_{number} to {table}",),
    ),
    SqlTask(
        "hold-snapshot",
        "Keeps a snapshot open for a second, which holds back the purge of old rows.",
        runs_on_replicas=True,
        statements=(
            "set transaction isolation level repeatable read",
            "start transaction with consistent snapshot",
            "do sleep(1)",
            "commit",
        ),
    ),
    SqlTask(
        BULK_LOAD,
        _BULK_LOAD_DESCRIPTION,
        scope=TableScope.KEYS,
        statements=(
            f"create table if not exists {BULK_TABLE} (k int primary key, v blob)",
            f"replace into {BULK_TABLE} {_NUMBERS} select a.i * 16 + b.i, {_RANDOM_KILOBYTE} "
            "from numbers as a, numbers as b where b.i <= 16",
            f"replace into {{table}} (k, sk, v) {_NUMBERS} select concat(i, '{BULK_KEY_SUFFIX}'), "
            f"concat(i, '{BULK_KEY_SUFFIX}'), sha2(concat('{{number}}/', i), 224) from numbers",
        ),
    ),
    BULK_DELETE,
)
# FLUSH TABLES is not among them: even if it times out, the table stays blocked until all
# statements that use it have ended, and those may wait 50 s for a row lock.
MYSQL_TASKS = (
    SqlTask("flush-logs", "`FLUSH LOGS`.", statements=("flush logs",), runs_on_replicas=True),
    SqlTask(
        "create-table",
        "Copies each table with `CREATE TABLE ... SELECT`, and truncates and drops the copy.",
        scope=TableScope.KEYS,
        since="8.0.21",  # Earlier versions refuse this statement if GTIDs are on.
        statements=(
            "create table extra_{number}_{table} as select k, v from {table}",
            "truncate table extra_{number}_{table}",
            "drop table extra_{number}_{table}",
        ),
    ),
    SqlTask(
        "resize-buffer-pool",
        "Doubles the buffer pool, and shrinks it again.",
        runs_on_replicas=True,
        statements=(
            "set @size = @@innodb_buffer_pool_size",
            "set global innodb_buffer_pool_size = @size * 2",
            "do sleep(0.5)",
            "set global innodb_buffer_pool_size = @size",
        ),
    ),
    SqlTask(
        "resize-redo-log",
        "Sets the capacity of the redo log to 8 MB or 32 MB.",
        since="8.0.30",
        runs_on_replicas=True,
        statements=("set global innodb_redo_log_capacity = (8 + {number} % 2 * 24) * 1048576",),
    ),
)
