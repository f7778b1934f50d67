"""The maintenance tasks of PostgreSQL, from its manual's list of statements."""

from __future__ import annotations

from weaklink.harness.interfaces.features import BULK_LOAD
from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.sql.options import SqlOptions
from weaklink.systems.databases.sql.tasks import (
    BULK_DELETE,
    BULK_KEY_SUFFIX,
    BULK_LOAD_DESCRIPTION,
    BULK_TABLE,
    SqlServers,
    TableScope,
    run_sql,
)
from weaklink.systems.databases.tasks import Task

# Section 13.6 of PostgreSQL's manual: a rewritten table looks empty to an older snapshot.
_READ_COMMITTED = Requirement[SqlOptions](
    "needs read committed", lambda deployment: deployment.options.isolation == "read committed"
)
TASKS: tuple[Task[SqlServers], ...] = (
    Task("checkpoint", "`CHECKPOINT`.", run_sql("checkpoint", runs_on_replicas=True)),
    Task("switch-wal", "Starts a new log file.", run_sql("select pg_switch_wal()")),
    Task(
        "vacuum",
        "`VACUUM (FREEZE, ANALYZE)` of each table.",
        run_sql("vacuum (freeze, analyze) {table}"),
    ),
    Task("vacuum-database", "A plain `VACUUM`, which includes the catalogs.", run_sql("vacuum")),
    Task("vacuum-full", "`VACUUM FULL` of each table.", run_sql("vacuum full {table}")),
    Task(
        "cluster",
        "`CLUSTER` of each table by its primary key.",
        run_sql("cluster {table} using {table}_pkey", scope=TableScope.BUILT_IN),
        since="15",
    ),
    Task("reindex", "`REINDEX` of each table.", run_sql("reindex table {table}")),
    Task(
        "reindex-concurrently",
        "`REINDEX CONCURRENTLY` of each table.",
        run_sql("reindex table concurrently {table}"),
    ),
    Task(
        "create-index",
        "`CREATE INDEX CONCURRENTLY`, of an index that lookups can use, and that each write "
        "changes. It replaces the previous one.",
        run_sql(
            "drop index concurrently if exists {table}_extra",
            "create index concurrently {table}_extra on {table} (sk, length(v))",
            scope=TableScope.KEY_PARTITIONS,
        ),
    ),
    Task(
        "add-column",
        "Adds a column with a default to each table.",
        run_sql(
            "alter table {table} add column extra_{number} int default {number}",
            scope=TableScope.BUILT_IN,
        ),
    ),
    Task(
        "drop-column",
        "Adds a column to each table, and drops it a moment later.",
        run_sql(
            "alter table {table} add column extra_{number} text default 'extra'",
            "select pg_sleep(0.2)",
            "alter table {table} drop column extra_{number}",
            scope=TableScope.BUILT_IN,
        ),
    ),
    Task(
        "rewrite-table",
        "Adds a column with a volatile default, which rewrites each table. Only at read committed, "
        "because older snapshots see such a table as empty.",
        run_sql(
            "alter table {table} add column extra_{number} float default random()",
            scope=TableScope.BUILT_IN,
        ),
        needs=(_READ_COMMITTED,),
    ),
    Task(
        "lock-rows",
        "Holds a `FOR KEY SHARE` lock on all rows for a moment, so that writes create multixacts.",
        run_sql(
            "begin isolation level read committed",
            "select from {table} for key share skip locked",
            "select pg_sleep(0.3)",
            "commit",
        ),
    ),
    Task(
        "hold-snapshot",
        "Keeps a snapshot open for a second, which holds back the removal of old rows.",
        run_sql("select pg_sleep(1)", runs_on_replicas=True),
    ),
    Task(
        "subtransactions",
        "Uses 5,000 subtransactions, and keeps their transaction open for a moment. Snapshots "
        "then have to look up the parents of subtransactions.",
        run_sql(
            "do $$ begin create temp table numbers (n int) on commit drop; "
            "for i in 1..5000 loop begin insert into numbers values (i); "
            "exception when unique_violation then null; end; end loop; "
            "perform pg_sleep(0.3); end $$"
        ),
    ),
    Task(
        "create-database",
        "Creates another database, and drops it.",
        run_sql("create database extra_{number}", "drop database extra_{number}"),
    ),
    Task(
        "end-sessions",
        "Terminates the sessions of all clients and standbys.",
        run_sql(
            "select pg_terminate_backend(pid) from pg_stat_activity "
            "where backend_type in ('client backend', 'walsender') and pid <> pg_backend_pid()",
            runs_on_replicas=True,
        ),
    ),
    Task(
        BULK_LOAD,
        BULK_LOAD_DESCRIPTION,
        run_sql(
            f"create table if not exists {BULK_TABLE} (k int primary key, v bytea)",
            f"insert into {BULK_TABLE} select i, "
            "(select string_agg(sha512(format('{number}/%s/%s', i, j)::bytea), '') "
            "from generate_series(1, 16) as j) from generate_series(1, 8000) as i "
            "on conflict (k) do update set v = excluded.v",
            f"insert into {{table}} (k, sk, v) select i || '{BULK_KEY_SUFFIX}', "
            f"i || '{BULK_KEY_SUFFIX}', md5('{{number}}/' || i) from generate_series(1, 500) as i "
            "on conflict (k) do update set v = excluded.v",
            scope=TableScope.KEYS,
        ),
    ),
    BULK_DELETE,
)
