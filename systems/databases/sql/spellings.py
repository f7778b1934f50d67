"""What a dialect declares about the built-in SQL operations, and the spellings that all have.

The spellings come from the manuals' lists of statements, index types and table options. In a
template, `{table}` is the table of the key, `{where}` is the condition of a lookup, and
`{assignment}` sets or extends the value. `%(key)s` and `%(text)s` are parameters, and so is
`%(next_key)s`, which is slightly greater than the key.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.spellings import Spelling, Step

CREATE_TABLE = "create table if not exists {table} ({columns})"
INSERT = "insert into {table} (k, sk, v) values (%(key)s, %(key)s, %(text)s)"
SELECT = "select v from {table} where {where}"
OTHER_ROWS = "(select k as other_k from {table} where k = %(key)s) as other"
PARTITIONED_TABLE = "kv_parts"
_SECONDARY_INDEX = "(sk)"
# For the spellings in which a client that reads uncommitted data could see a state that no
# operation asked for.
_COMMITTED_READS = Requirement[Any](
    "needs read committed or a stronger `isolation`",
    lambda deployment: deployment.options.isolation != "read uncommitted",
)


class SqlTable(Struct, frozen=True):
    """A table of registers and lists.

    Attributes:
        name: Its name.
        schema: The statements that create it, in which `{columns}` are the usual ones.
        key_columns: The first of those columns. They must make `k` unique.
    """

    name: str
    schema: tuple[str, ...] = (CREATE_TABLE,)
    key_columns: str = "k varchar(99) primary key"


class SqlLookup(Struct, frozen=True):
    """The condition that finds the row of a key, and the definition of an index that it needs."""

    condition: str
    index: str = ""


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
        is_postgres: Whether the isolation levels behave as PostgreSQL's do, and not as InnoDB's.
        text_type: The column type for long strings.
        appended_value: The expression for a row's value, followed by `%(text)s`.
        set_session: The start of a statement that configures a session's transactions.
        has_inline_indexes: Whether CREATE TABLE can define a secondary index.
        detects_table_deadlocks: Whether the server detects a deadlock that involves both the lock
            of a table and that of a row.
        table: Where a key is stored.
        lookup: How a statement finds the key's row.
        write: A statement that inserts or updates the row. Without one, the client sends several.
        update: A statement that updates the row.
        delete: A statement that deletes the row.
        commit: The statements of a transaction, if it commits in two phases.
    """

    is_postgres: bool
    text_type: str
    appended_value: str
    set_session: str
    has_inline_indexes: bool
    detects_table_deadlocks: bool
    table: Step[SqlTable]
    lookup: Step[SqlLookup]
    write: Step[str | None]
    update: Step[str]
    delete: Step[str]
    commit: Step[TwoPhaseStatements | None]

    @property
    def steps(self) -> tuple[Step[Any], ...]:
        """The steps of all operations."""
        return (
            self.table,
            self.lookup,
            READ,
            self.write,
            self.update,
            self.delete,
            NESTING,
            self.commit,
        )


PLAIN_TABLE = Spelling("plain-table", "The key is in the table `kv`.", SqlTable("kv"))
LOOKUPS = (
    Spelling("primary-key", "A row is found by `k`.", SqlLookup("k = %(key)s")),
    Spelling(
        "secondary-key",
        "It is found by `sk`, which gets an index.",
        SqlLookup("sk = %(key)s", index=_SECONDARY_INDEX),
    ),
    Spelling("scan", "No index supports the condition.", SqlLookup("concat(sk, '') = %(key)s")),
    Spelling(
        "range",
        "It is found in a short range of `k`.",
        SqlLookup("k >= %(key)s and k < %(next_key)s and concat(sk, '') = %(key)s"),
    ),
    Spelling("in-list", "`k` is in a list of values.", SqlLookup("k in (%(key)s, '!', '~')")),
    Spelling(
        "either-key",
        "`k` or `sk` matches, so the server may combine two indexes.",
        SqlLookup("(k = %(key)s or sk = %(key)s)", index=_SECONDARY_INDEX),
    ),
)
READ = Step(
    "read",
    Spelling("select", "`SELECT v`.", SELECT),
    Spelling(
        "aggregate",
        "`SELECT max(v)`, with a count of the rows.",
        "select case count(*) when 1 then max(v) else 'several rows' end "
        "from {table} where {where} having count(*) > 0",
    ),
    Spelling(
        "self-join",
        "The table is joined with itself.",
        f"select v from {{table}} join {OTHER_ROWS} on other_k = k where {{where}}",
    ),
    Spelling(
        "descending",
        "`ORDER BY k DESC LIMIT 2`, which scans an index backward.",
        "select v from {table} where {where} order by k desc limit 2",
    ),
)
INSERT_FIRST = Spelling(
    "insert-first",
    "`INSERT` in a savepoint. If the row exists, roll back to the savepoint and `UPDATE`.",
    None,
)
UPDATE_FIRST = Spelling(
    "update-first", "`UPDATE`. If there is no row, continue as `insert-first`.", None
)
LOCKING_READ = Spelling(
    "locking-read",
    "`SELECT ... FOR UPDATE`, compute the new value in the client, and `UPDATE` or `INSERT`.",
    None,
)
DELETE_INSERT = Spelling(
    "delete-insert",
    "As `locking-read`, but `DELETE` the row, and `INSERT` a new one.",
    None,
    needs=(_COMMITTED_READS,),
)
MULTI_STATEMENT_WRITES = (INSERT_FIRST, UPDATE_FIRST, LOCKING_READ, DELETE_INSERT)
REPLACE = Spelling("replace", "As `locking-read`, but with `REPLACE`.", None)
PLAIN_UPDATE = Spelling(
    "plain-update", "`UPDATE`.", "update {table} set {assignment} where {where}"
)
PLAIN_DELETE = Spelling("plain-delete", "`DELETE`.", "delete from {table} where {where}")
SAVEPOINTS = Spelling(
    "savepoints",
    'A write may be in a savepoint. Clients also write the value `"rolled-back"`, and undo it '
    "with `ROLLBACK TO SAVEPOINT`, so a read of that value is a violation.",
    None,
    needs=(_COMMITTED_READS,),
)
NESTING = Step(
    "nesting", Spelling("no-savepoints", "A write is not in a savepoint.", None), SAVEPOINTS
)
ONE_PHASE = Spelling("one-phase", "`COMMIT`.", None)
TWO_PHASE_DESCRIPTION = (
    "A transaction that writes is prepared, and then committed. If its connection is lost in "
    "between, the next client that connects commits it."
)


def make_surrogate_key_table(id_type: str) -> Spelling[SqlTable]:
    """Return the spelling whose table has a primary key of the SQL type `id_type`."""
    return Spelling(
        "surrogate-key",
        "Its table has a generated primary key, and `k` is in a unique secondary index.",
        SqlTable(
            "kv_surrogate", key_columns=f"id {id_type} primary key, k varchar(99) not null unique"
        ),
    )
