"""The statements of the built-in operations in the dialect of MySQL and MariaDB."""

from __future__ import annotations

from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.spellings import Spelling, Step
from weaklink.systems.databases.sql.spellings import (
    CREATE_TABLE,
    INSERT,
    LOOKUPS,
    MULTI_STATEMENT_WRITES,
    ONE_PHASE,
    OTHER_ROWS,
    PARTITIONED_TABLE,
    PLAIN_DELETE,
    PLAIN_TABLE,
    PLAIN_UPDATE,
    REPLACE,
    TWO_PHASE_DESCRIPTION,
    SqlDialect,
    SqlTable,
    TwoPhaseStatements,
    make_surrogate_key_table,
)

TWO_PHASE = Spelling(
    "two-phase",
    TWO_PHASE_DESCRIPTION,
    TwoPhaseStatements(
        begin="xa start '{name}'",
        prepare=("xa end '{name}'", "xa prepare '{name}'"),
        commit="xa commit '{name}'",
        abort=("xa end '{name}'", "xa rollback '{name}'"),
        list_prepared="xa recover",
        is_replica="select @@read_only",
    ),
    # Earlier manuals say that an XA transaction and the binary log may differ after a crash.
    since={"mysql": "8.0.30"},
    needs=(
        Requirement("is not supported by Galera", lambda deployment: deployment.system != "galera"),
    ),
)
MYSQL_DIALECT = SqlDialect(
    is_postgres=False,
    text_type="mediumtext",
    appended_value="concat(v, %(text)s)",
    set_session="set session transaction",
    has_inline_indexes=True,
    detects_table_deadlocks=False,
    table=Step(
        "table",
        PLAIN_TABLE,
        Spelling(
            "partitioned-table",
            "It is in a table with two hash partitions.",
            SqlTable(
                PARTITIONED_TABLE, schema=(f"{CREATE_TABLE} partition by key (k) partitions 2",)
            ),
        ),
        Spelling(
            "wide-rows",
            "Its row has a generated column that is too long for the page.",
            SqlTable(
                "kv_wide",
                schema=(
                    "create table if not exists {table} "
                    "({columns}, padding mediumtext as (rpad(v, 9000, v)) stored)",
                ),
            ),
        ),
        Spelling(
            "virtual-column",
            "Its table has an index on a virtual column, which changes with each write.",
            SqlTable(
                "kv_virtual",
                schema=(
                    "create table if not exists {table} "
                    "({columns}, ending varchar(20) as (right(v, 20)) virtual, index (ending))",
                ),
            ),
        ),
        Spelling(
            "redundant-rows",
            "Its table has `ROW_FORMAT=REDUNDANT`.",
            SqlTable("kv_redundant", schema=(f"{CREATE_TABLE} row_format=redundant",)),
        ),
        make_surrogate_key_table("bigint auto_increment"),
    ),
    lookup=Step("lookup", *LOOKUPS),
    write=Step[str | None](
        "write",
        Spelling(
            "on-conflict",
            "`INSERT ... ON DUPLICATE KEY UPDATE`.",
            f"{INSERT} on duplicate key update {{assignment}}",
        ),
        *MULTI_STATEMENT_WRITES,
        REPLACE,
    ),
    update=Step(
        "update",
        PLAIN_UPDATE,
        Spelling(
            "update-with-join",
            "A multiple-table `UPDATE`, of the table and a subquery.",
            f"update {{table}} join {OTHER_ROWS} on other_k = k set {{assignment}} where {{where}}",
        ),
    ),
    delete=Step(
        "delete",
        PLAIN_DELETE,
        Spelling(
            "delete-with-join",
            "A multiple-table `DELETE`.",
            "delete {table} from {table} join (select 1) as other where {where}",
        ),
    ),
    commit=Step[TwoPhaseStatements | None]("commit", ONE_PHASE, TWO_PHASE),
)

# MariaDB or Galera lacks these kinds of table, or has another syntax for them.
MYSQL_ONLY_TABLES = Step(
    "table",
    Spelling(
        "compressed-rows",
        "Its table has `ROW_FORMAT=COMPRESSED`.",
        SqlTable(
            "kv_compressed",
            schema=(
                f"{CREATE_TABLE} row_format=compressed key_block_size=4 "
                "tablespace=innodb_file_per_table",
            ),
        ),
    ),
    Spelling(
        "descending-key",
        "Its table's primary key is in descending order.",
        SqlTable("kv_descending", key_columns="k varchar(99), primary key (k desc)"),
    ),
    # `k` is nullable, because InnoDB would cluster by a unique NOT NULL column.
    Spelling(
        "no-primary-key",
        "Its table has no primary key, so a replica has to search for the rows that it changes.",
        SqlTable("kv_keyless", key_columns="k varchar(99) null unique"),
    ),
    Spelling(
        "json-column",
        "Its table has a generated JSON array with a multi-valued index.",
        SqlTable(
            "kv_json",
            schema=(
                "create table if not exists {table} "
                "({columns}, tags json as (json_array(length(v), crc32(v))) stored, "
                "index ((cast(tags as unsigned array))))",
            ),
        ),
        since="8.0.17",
    ),
)
