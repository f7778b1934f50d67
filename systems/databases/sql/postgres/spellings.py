"""The statements of the built-in operations in PostgreSQL's dialect."""

from __future__ import annotations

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
    TWO_PHASE_DESCRIPTION,
    SqlDialect,
    SqlLookup,
    SqlTable,
    TwoPhaseStatements,
    make_surrogate_key_table,
)

_MERGE = "merge into {table} using (select %(key)s::text as wanted) as source on k = wanted"


def _make_index_lookup(method: str, expression: str, operator: str) -> Spelling[SqlLookup]:
    """Return a lookup through an index on `expression`, which is a function of `{0}`."""
    indexed = expression.format("k")
    return Spelling(
        f"{method}-index",
        f"It is found through an index of the type `{method}` on an expression.",
        SqlLookup(
            f"({indexed}) {operator} ({expression.format('%(key)s::text')})",
            index=f"using {method} (({indexed}))",
        ),
    )


TWO_PHASE = Spelling(
    "two-phase",
    TWO_PHASE_DESCRIPTION,
    TwoPhaseStatements(
        begin="begin",
        prepare=("prepare transaction '{name}'",),
        commit="commit prepared '{name}'",
        abort=("rollback",),
        list_prepared="select gid from pg_prepared_xacts",
        is_replica="select pg_is_in_recovery()",
    ),
)
POSTGRES_DIALECT = SqlDialect(
    is_postgres=True,
    text_type="text",
    appended_value="{table}.v || %(text)s",
    set_session="set session characteristics as transaction",
    has_inline_indexes=False,
    detects_table_deadlocks=True,
    table=Step(
        "table",
        PLAIN_TABLE,
        Spelling(
            "partitioned-table",
            "It is in a table with two hash partitions.",
            SqlTable(
                PARTITIONED_TABLE,
                schema=(
                    f"{CREATE_TABLE} partition by hash (k)",
                    *(
                        f"create table if not exists {{table}}_{number} partition of {{table}} "
                        f"for values with (modulus 2, remainder {number})"
                        for number in range(2)
                    ),
                ),
            ),
        ),
        Spelling(
            "wide-rows",
            "Its row is so wide that longer values are moved to the TOAST table.",
            SqlTable(
                "kv_wide",
                schema=(
                    "create table if not exists {table} ({columns}, padding char(2100) default '')",
                    "alter table {table} alter column padding set storage plain",
                ),
            ),
        ),
        Spelling(
            "row-triggers",
            "Its table has a trigger that runs before each update, and a foreign key to itself.",
            SqlTable(
                "kv_triggers",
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
        ),
        make_surrogate_key_table("bigint generated always as identity"),
    ),
    lookup=Step(
        "lookup",
        *LOOKUPS,
        _make_index_lookup("hash", "{0} || 'h'", "="),
        _make_index_lookup("brin", "{0} || 'b'", "="),
        _make_index_lookup("spgist", "{0} || 's'", "="),
        _make_index_lookup("gin", "array[{0} || 'g']", "@>"),
        _make_index_lookup("gist", "point(hashtextextended({0}, 0), 0)", "~="),
    ),
    write=Step[str | None](
        "write",
        Spelling(
            "on-conflict",
            "`INSERT ... ON CONFLICT DO UPDATE`.",
            f"{INSERT} on conflict (k) do update set {{assignment}}",
        ),
        *MULTI_STATEMENT_WRITES,
        Spelling(
            "merge",
            "`MERGE`, which updates or inserts.",
            f"{_MERGE} when matched then update set {{assignment}} "
            "when not matched then insert (k, sk, v) values (wanted, wanted, %(text)s)",
            since="15",
        ),
        Spelling(
            "update-in-cte",
            "`UPDATE` in a `WITH` clause, and `INSERT` if that found no row.",
            "with updated as (update {table} set {assignment} where {where} returning 1) "
            "insert into {table} (k, sk, v) select %(key)s::text, %(key)s::text, %(text)s::text "
            "where not exists (select from updated)",
        ),
    ),
    update=Step(
        "update",
        PLAIN_UPDATE,
        Spelling(
            "update-with-join",
            "`UPDATE ... FROM` the same table.",
            f"update {{table}} set {{assignment}} from {OTHER_ROWS} "
            "where other_k = k and {where}",
        ),
        Spelling(
            "update-with-merge",
            "`MERGE`, with a condition in `WHEN MATCHED`.",
            f"{_MERGE} when matched and {{where}} then update set {{assignment}}",
            since="15",
        ),
    ),
    delete=Step(
        "delete",
        PLAIN_DELETE,
        Spelling(
            "delete-with-join",
            "`DELETE ... USING` the same table.",
            f"delete from {{table}} using {OTHER_ROWS} where other_k = k and {{where}}",
        ),
        Spelling(
            "delete-with-merge",
            "`MERGE ... THEN DELETE`.",
            f"{_MERGE} when matched then delete",
            since="15",
        ),
    ),
    commit=Step[TwoPhaseStatements | None]("commit", ONE_PHASE, TWO_PHASE),
)
