"""The statements of the built-in SQL operations in PostgreSQL's and MySQL's dialect, as data.

The spellings come from the manuals' lists of statements, index types and table options. In a
template, `{table}` is the table of the key, `{where}` is the condition of a lookup, and
`{assignment}` sets or extends the value. `%(key)s` and `%(text)s` are parameters, and so is
`%(next_key)s`, which is slightly greater than the key.
"""

from __future__ import annotations

from msgspec import Struct

from weaklink.harness.interfaces.features import Spelling

TABLE = "table"
LOOKUP = "lookup"
READ = "read"
WRITE = "write"
UPDATE = "update"
DELETE = "delete"
NESTING = "nesting"
COMMIT = "commit"

INSERT = "insert into {table} (k, sk, v) values (%(key)s, %(key)s, %(text)s)"
TWO_PHASE = "two-phase"
PARTITIONED_TABLE = "kv_parts"


class SqlSpelling(Spelling, frozen=True, kw_only=True):
    """A spelling with its SQL.

    Attributes:
        sql: The template of a statement, the condition of a lookup, or the name of a table. It is
            empty if the client performs the step with several statements.
        schema: For a table, the statements that create it, in which `{columns}` are the usual
            ones. For a lookup, the definition of the index that it needs.
        key_columns: For a table, the first of those columns. They must make `k` unique.
        shows_intermediate_state: Whether a client that reads uncommitted data could see a state
            that no operation asked for.
    """

    sql: str = ""
    schema: tuple[str, ...] = ()
    key_columns: str = "k varchar(99) primary key"
    shows_intermediate_state: bool = False


class TwoPhaseStatements(Struct, frozen=True, kw_only=True):
    """The statements of a transaction that commits in two phases. `{name}` is its identifier.

    Attributes:
        begin: Starts the transaction.
        prepare: Make it durable, without committing it.
        commit: Commits a prepared transaction, in any session.
        abort: Roll back a transaction that is not prepared.
        list_prepared: A query whose last column has the identifiers of the prepared transactions.
        is_replica: A query for whether the server's transactions are those of another server.
    """

    begin: str
    prepare: tuple[str, ...]
    commit: str
    abort: tuple[str, ...]
    list_prepared: str
    is_replica: str


class SqlDialect(Struct, frozen=True, kw_only=True):
    """The syntax that differs between databases.

    Attributes:
        text_type: The column type for long strings.
        appended_value: The expression for a row's value, followed by `%(text)s`.
        set_session: The start of a statement that configures a session's transactions.
        has_inline_indexes: Whether CREATE TABLE can define a secondary index.
        detects_table_deadlocks: Whether the server detects a deadlock that involves both the lock
            of a table and that of a row.
        spellings: All spellings, with the default of each step first.
        two_phase: The statements of the spelling `two-phase`.
    """

    text_type: str
    appended_value: str
    set_session: str
    has_inline_indexes: bool
    detects_table_deadlocks: bool
    spellings: tuple[SqlSpelling, ...]
    two_phase: TwoPhaseStatements


_CREATE_TABLE = "create table if not exists {table} ({columns})"
_SECONDARY_INDEX = "(sk)"
_OTHER_ROWS = "(select k as other_k from {table} where k = %(key)s) as other"
_MERGE = "merge into {table} using (select %(key)s::text as wanted) as source on k = wanted"

_PLAIN_TABLE = SqlSpelling(
    "plain-table", "The key is in the table `kv`.", step=TABLE, sql="kv", schema=(_CREATE_TABLE,)
)
_LOOKUPS = (
    SqlSpelling("primary-key", "A row is found by `k`.", step=LOOKUP, sql="k = %(key)s"),
    SqlSpelling(
        "secondary-key",
        "It is found by `sk`, which gets an index.",
        step=LOOKUP,
        sql="sk = %(key)s",
        schema=(_SECONDARY_INDEX,),
    ),
    SqlSpelling(
        "scan", "No index supports the condition.", step=LOOKUP, sql="concat(sk, '') = %(key)s"
    ),
    SqlSpelling(
        "range",
        "It is found in a short range of `k`.",
        step=LOOKUP,
        sql="k >= %(key)s and k < %(next_key)s and concat(sk, '') = %(key)s",
    ),
    SqlSpelling(
        "in-list", "`k` is in a list of values.", step=LOOKUP, sql="k in (%(key)s, '!', '~')"
    ),
    SqlSpelling(
        "either-key",
        "`k` or `sk` matches, so the server may combine two indexes.",
        step=LOOKUP,
        sql="(k = %(key)s or sk = %(key)s)",
        schema=(_SECONDARY_INDEX,),
    ),
)
_READS = (
    SqlSpelling("select", "`SELECT v`.", step=READ, sql="select v from {table} where {where}"),
    SqlSpelling(
        "aggregate",
        "`SELECT max(v)`, with a count of the rows.",
        step=READ,
        sql="select case count(*) when 1 then max(v) else 'several rows' end "
        "from {table} where {where} having count(*) > 0",
    ),
    SqlSpelling(
        "self-join",
        "The table is joined with itself.",
        step=READ,
        sql=f"select v from {{table}} join {_OTHER_ROWS} on other_k = k where {{where}}",
    ),
    SqlSpelling(
        "descending",
        "`ORDER BY k DESC LIMIT 2`, which scans an index backward.",
        step=READ,
        sql="select v from {table} where {where} order by k desc limit 2",
    ),
)
_MULTI_STATEMENT_WRITES = (
    SqlSpelling(
        "insert-first",
        "`INSERT` in a savepoint. If the row exists, roll back to the savepoint and `UPDATE`.",
        step=WRITE,
    ),
    SqlSpelling(
        "update-first", "`UPDATE`. If there is no row, continue as `insert-first`.", step=WRITE
    ),
    SqlSpelling(
        "locking-read",
        "`SELECT ... FOR UPDATE`, compute the new value in the client, and `UPDATE` or `INSERT`.",
        step=WRITE,
    ),
    SqlSpelling(
        "delete-insert",
        "As `locking-read`, but `DELETE` the row, and `INSERT` a new one.",
        step=WRITE,
        shows_intermediate_state=True,
    ),
)
_PLAIN_UPDATE = SqlSpelling(
    "plain-update", "`UPDATE`.", step=UPDATE, sql="update {table} set {assignment} where {where}"
)
_PLAIN_DELETE = SqlSpelling(
    "plain-delete", "`DELETE`.", step=DELETE, sql="delete from {table} where {where}"
)
_TRANSACTIONS = (
    SqlSpelling("no-savepoints", "A write is not in a savepoint.", step=NESTING),
    SqlSpelling(
        "savepoints",
        'A write may be in a savepoint. Clients also write the value `"rolled-back"`, and undo it '
        "with `ROLLBACK TO SAVEPOINT`, so a read of that value is a violation.",
        step=NESTING,
        shows_intermediate_state=True,
    ),
    SqlSpelling("one-phase", "`COMMIT`.", step=COMMIT),
    SqlSpelling(
        TWO_PHASE,
        "A transaction that writes is prepared, and then committed. If its connection is lost in "
        "between, the next client that connects commits it.",
        step=COMMIT,
    ),
)


def _surrogate_key_table(id_type: str) -> SqlSpelling:
    return SqlSpelling(
        "surrogate-key",
        "Its table has a generated primary key, and `k` is in a unique secondary index.",
        step=TABLE,
        sql="kv_surrogate",
        schema=(_CREATE_TABLE,),
        key_columns=f"id {id_type} primary key, k varchar(99) not null unique",
    )


def _postgres_index_lookup(method: str, expression: str, operator: str) -> SqlSpelling:
    """Return a lookup through an index on `expression`, which is a function of `{0}`."""
    indexed = expression.format("k")
    return SqlSpelling(
        f"{method}-index",
        f"It is found through an index of the type `{method}` on an expression.",
        step=LOOKUP,
        sql=f"({indexed}) {operator} ({expression.format('%(key)s::text')})",
        schema=(f"using {method} (({indexed}))",),
    )


POSTGRES_DIALECT = SqlDialect(
    text_type="text",
    appended_value="{table}.v || %(text)s",
    set_session="set session characteristics as transaction",
    has_inline_indexes=False,
    detects_table_deadlocks=True,
    two_phase=TwoPhaseStatements(
        begin="begin",
        prepare=("prepare transaction '{name}'",),
        commit="commit prepared '{name}'",
        abort=("rollback",),
        list_prepared="select gid from pg_prepared_xacts",
        is_replica="select pg_is_in_recovery()",
    ),
    spellings=(
        _PLAIN_TABLE,
        SqlSpelling(
            "partitioned-table",
            "It is in a table with two hash partitions.",
            step=TABLE,
            sql=PARTITIONED_TABLE,
            schema=(
                f"{_CREATE_TABLE} partition by hash (k)",
                *(
                    f"create table if not exists {{table}}_{number} partition of {{table}} "
                    f"for values with (modulus 2, remainder {number})"
                    for number in range(2)
                ),
            ),
        ),
        SqlSpelling(
            "wide-rows",
            "Its row is so wide that longer values are moved to the TOAST table.",
            step=TABLE,
            sql="kv_wide",
            schema=(
                "create table if not exists {table} ({columns}, padding char(2100) default '')",
                "alter table {table} alter column padding set storage plain",
            ),
        ),
        SqlSpelling(
            "row-triggers",
            "Its table has a trigger that runs before each update, and a foreign key to itself.",
            step=TABLE,
            sql="kv_triggers",
            schema=(
                "create table if not exists {table} "
                "({columns}, foreign key (sk) references {table} (k))",
                "create or replace function keep_row() returns trigger language plpgsql "
                "as 'begin return new; end'",
                "drop trigger if exists keep_row on {table}",
                "create trigger keep_row before update on {table} "
                "for each row execute function keep_row()",
            ),
        ),
        _surrogate_key_table("bigint generated always as identity"),
        *_LOOKUPS,
        _postgres_index_lookup("hash", "{0} || 'h'", "="),
        _postgres_index_lookup("brin", "{0} || 'b'", "="),
        _postgres_index_lookup("spgist", "{0} || 's'", "="),
        _postgres_index_lookup("gin", "array[{0} || 'g']", "@>"),
        _postgres_index_lookup("gist", "point(hashtextextended({0}, 0), 0)", "~="),
        *_READS,
        SqlSpelling(
            "on-conflict",
            "`INSERT ... ON CONFLICT DO UPDATE`.",
            step=WRITE,
            sql=f"{INSERT} on conflict (k) do update set {{assignment}}",
        ),
        *_MULTI_STATEMENT_WRITES,
        SqlSpelling(
            "merge",
            "`MERGE`, which updates or inserts.",
            step=WRITE,
            since="15",
            sql=f"{_MERGE} when matched then update set {{assignment}} "
            "when not matched then insert (k, sk, v) values (wanted, wanted, %(text)s)",
        ),
        SqlSpelling(
            "update-in-cte",
            "`UPDATE` in a `WITH` clause, and `INSERT` if that found no row.",
            step=WRITE,
            sql="with updated as (update {table} set {assignment} where {where} returning 1) "
            "insert into {table} (k, sk, v) select %(key)s::text, %(key)s::text, %(text)s::text "
            "where not exists (select from updated)",
        ),
        _PLAIN_UPDATE,
        SqlSpelling(
            "update-with-join",
            "`UPDATE ... FROM` the same table.",
            step=UPDATE,
            sql=f"update {{table}} set {{assignment}} from {_OTHER_ROWS} "
            "where other_k = k and {where}",
        ),
        SqlSpelling(
            "update-with-merge",
            "`MERGE`, with a condition in `WHEN MATCHED`.",
            step=UPDATE,
            since="15",
            sql=f"{_MERGE} when matched and {{where}} then update set {{assignment}}",
        ),
        _PLAIN_DELETE,
        SqlSpelling(
            "delete-with-join",
            "`DELETE ... USING` the same table.",
            step=DELETE,
            sql=f"delete from {{table}} using {_OTHER_ROWS} where other_k = k and {{where}}",
        ),
        SqlSpelling(
            "delete-with-merge",
            "`MERGE ... THEN DELETE`.",
            step=DELETE,
            since="15",
            sql=f"{_MERGE} when matched then delete",
        ),
        *_TRANSACTIONS,
    ),
)

MYSQL_DIALECT = SqlDialect(
    text_type="mediumtext",
    appended_value="concat(v, %(text)s)",
    set_session="set session transaction",
    has_inline_indexes=True,
    detects_table_deadlocks=False,
    two_phase=TwoPhaseStatements(
        begin="xa start '{name}'",
        prepare=("xa end '{name}'", "xa prepare '{name}'"),
        commit="xa commit '{name}'",
        abort=("xa end '{name}'", "xa rollback '{name}'"),
        list_prepared="xa recover",
        is_replica="select @@read_only",
    ),
    spellings=(
        _PLAIN_TABLE,
        SqlSpelling(
            "partitioned-table",
            "It is in a table with two hash partitions.",
            step=TABLE,
            sql=PARTITIONED_TABLE,
            schema=(f"{_CREATE_TABLE} partition by key (k) partitions 2",),
        ),
        SqlSpelling(
            "wide-rows",
            "Its row has a generated column that is too long for the page.",
            step=TABLE,
            sql="kv_wide",
            schema=(
                "create table if not exists {table} "
                "({columns}, padding mediumtext as (rpad(v, 9000, v)) stored)",
            ),
        ),
        SqlSpelling(
            "virtual-column",
            "Its table has an index on a virtual column, which changes with each write.",
            step=TABLE,
            sql="kv_virtual",
            schema=(
                "create table if not exists {table} "
                "({columns}, ending varchar(20) as (right(v, 20)) virtual, index (ending))",
            ),
        ),
        SqlSpelling(
            "redundant-rows",
            "Its table has `ROW_FORMAT=REDUNDANT`.",
            step=TABLE,
            sql="kv_redundant",
            schema=(f"{_CREATE_TABLE} row_format=redundant",),
        ),
        _surrogate_key_table("bigint auto_increment"),
        *_LOOKUPS,
        *_READS,
        SqlSpelling(
            "on-conflict",
            "`INSERT ... ON DUPLICATE KEY UPDATE`.",
            step=WRITE,
            sql=f"{INSERT} on duplicate key update {{assignment}}",
        ),
        *_MULTI_STATEMENT_WRITES,
        SqlSpelling("replace", "As `locking-read`, but with `REPLACE`.", step=WRITE),
        _PLAIN_UPDATE,
        SqlSpelling(
            "update-with-join",
            "A multiple-table `UPDATE`, of the table and a subquery.",
            step=UPDATE,
            sql=f"update {{table}} join {_OTHER_ROWS} on other_k = k "
            "set {assignment} where {where}",
        ),
        _PLAIN_DELETE,
        SqlSpelling(
            "delete-with-join",
            "A multiple-table `DELETE`.",
            step=DELETE,
            sql="delete {table} from {table} join (select 1) as other where {where}",
        ),
        *_TRANSACTIONS,
    ),
)

# MariaDB or Galera lacks these kinds of table, or has another syntax for them.
MYSQL_ONLY_TABLES = (
    SqlSpelling(
        "compressed-rows",
        "Its table has `ROW_FORMAT=COMPRESSED`.",
        step=TABLE,
        sql="kv_compressed",
        schema=(
            f"{_CREATE_TABLE} row_format=compressed key_block_size=4 "
            "tablespace=innodb_file_per_table",
        ),
    ),
    SqlSpelling(
        "descending-key",
        "Its table's primary key is in descending order.",
        step=TABLE,
        sql="kv_descending",
        schema=(_CREATE_TABLE,),
        key_columns="k varchar(99), primary key (k desc)",
    ),
    SqlSpelling(
        "no-primary-key",
        "Its table has no primary key, so a replica has to search for the rows that it changes.",
        step=TABLE,
        sql="kv_keyless",
        schema=(_CREATE_TABLE,),
        key_columns="k varchar(99) null unique",  # InnoDB would cluster by a NOT NULL column.
    ),
    SqlSpelling(
        "json-column",
        "Its table has a generated JSON array with a multi-valued index.",
        step=TABLE,
        sql="kv_json",
        since="8.0.17",
        schema=(
            "create table if not exists {table} "
            "({columns}, tags json as (json_array(length(v), crc32(v))) stored, "
            "index ((cast(tags as unsigned array))))",
        ),
    ),
)
