"""What a request does to databases and stubs, and how that can differ after a fault.

apps/docs/reference/effects.md defines the terms and the rules.
"""

from __future__ import annotations

import re
from enum import StrEnum
from hashlib import sha256
from typing import TypeAlias

from msgspec import Struct

ColumnValue: TypeAlias = bool | int | float | str | None
MAX_RECORDED_ROWS = 200  # For each table and kind of change.
CURRENT_TIME = "<now>"  # Stands for a timestamp that lies within the run.
MAIL_TABLE = "MAIL"  # The calls to an SMTP stub.
_MAX_WORD_LENGTH = 40
_WORD = re.compile(r"\w+(?:[-.:@]\w+)*")


def split_words(text: str) -> list[str]:
    """Return the words of a text. A very long one is replaced by a digest.

    >>> split_words("Order a-7 of ann@example.com: $25.00.")
    ['Order', 'a-7', 'of', 'ann@example.com', '25.00']
    """
    return [
        word if len(word) <= _MAX_WORD_LENGTH else f"x{sha256(word.encode()).hexdigest()[:10]}0"
        for word in _WORD.findall(text)
    ]


class ChangeKind(StrEnum):
    """What happened to a row. A document, a Redis value and a call to a stub are rows too."""

    INSERT = "insert"
    UPDATE = "update"
    DELETE = "delete"
    CALL = "call"


class RowChange(Struct, frozen=True, omit_defaults=True):
    """The change of one row. Nested values are flattened into columns such as "address.city".

    Attributes:
        values: The row's columns. For an update, only those that changed.
        before: For an update, the earlier values of the same columns.
        key: The row's primary key as text, such as "7" or "7, red", or "" if it has none.
        words: For each text that `values` abbreviates, how often its words occur.
    """

    values: dict[str, ColumnValue]
    before: dict[str, ColumnValue] = {}
    key: str = ""
    words: dict[str, dict[str, int]] = {}


class TableKey(Struct, frozen=True, order=True, array_like=True):
    """A kind of change to one table.

    Attributes:
        store: The service that has the table.
        table: A table, a collection, a pattern of Redis keys, or a route such as "POST /charges".
    """

    store: str
    table: str
    kind: ChangeKind


class TableChange(Struct, frozen=True):
    """The `count` rows that differ between two snapshots. `rows` may omit some of them."""

    key: TableKey
    count: int
    rows: tuple[RowChange, ...] = ()


Effects: TypeAlias = tuple[TableChange, ...]  # Sorted by key, each of which occurs once.


class Measure(StrEnum):
    """Which rows of a `TableChange` a feature counts."""

    ROWS = "rows"  # All of them.
    SET = "set"  # Those whose column was updated, or else is not null.
    VALUE = "value"  # Those whose column has the value.
    DELTA = "delta"  # Those whose column has changed by the value.
    SUM = "sum"  # 1 if the column's changes add up to the value.
    TYPE = "type"  # Those whose column has "text" that is not empty, or a "number".
    WORD = "word"  # Those whose column has a text with this word.


class EffectFeature(Struct, frozen=True, order=True, array_like=True, omit_defaults=True):
    """A countable fact about effects.

    Attributes:
        value: A value in JSON.
        row: If it is not "", only the updates of the row with this key are counted.
    """

    key: TableKey
    measure: Measure = Measure.ROWS
    column: str = ""
    value: str = ""
    row: str = ""


class EffectReference(Struct, frozen=True):
    """The effects that a request has without a fault.

    Attributes:
        expected: The features that had the same count in every execution, with that count.
        masked: The row counts and updated columns that varied, or changed in an idle system.
    """

    expected: tuple[tuple[EffectFeature, int], ...] = ()
    masked: tuple[EffectFeature, ...] = ()


class DeviationKind(StrEnum):
    """How effects depart from their reference."""

    MISSING = "missing"
    SURPLUS = "surplus"
    CHANGED = "changed"
    UNEXPECTED = "unexpected"  # The request normally leaves this table or column alone.


class Deviation(Struct, frozen=True, order=True):
    """One departure from a reference.

    Attributes:
        column: The column, or "" if the number of rows differs.
        expected: The normal count or values as text, like `actual`.
        size: By how many rows the count differs. For a column, it is at least 1.
        values: The new values of a column, or those that identify the missing or surplus rows.
    """

    key: TableKey
    kind: DeviationKind
    column: str
    expected: str
    actual: str
    size: int = 1
    values: tuple[str, ...] = ()

    def __str__(self) -> str:
        store = self.key.store
        table = self.key.table
        kind = self.key.kind
        if self.column:
            subject = f"{table} to {store}: " if kind is ChangeKind.CALL else f"{table}."
            return f"{subject}{self.column} {self.actual}, normally {self.expected}"
        rows = f" ({self.values[0]})" if self.values and self.size == 1 else ""
        return f"{describe_count(self.key, int(self.actual))}, normally {self.expected}{rows}"


def describe_count(key: TableKey, count: int) -> str:
    """Describe a number of changes.

    >>> describe_count(TableKey("db", "orders", ChangeKind.INSERT), 2)
    '2 inserts into orders'
    """
    place = {
        ChangeKind.INSERT: "into",
        ChangeKind.UPDATE: "of",
        ChangeKind.DELETE: "from",
        ChangeKind.CALL: f"to {key.store}",
    }[key.kind]
    noun = key.kind if count == 1 else f"{key.kind}s"
    return f"{count} {noun} {place} {key.table}"


class EffectOutcome(StrEnum):
    """A kind of difference. The most harmful comes first."""

    DOUBLED = "doubled"
    LOST = "lost"
    STUCK = "stuck"
    DOUBLED_BY_RETRY = "doubled-by-retry"
    NOT_RECOVERED = "not-recovered"
    APPLIED_ALTHOUGH_REJECTED = "applied-although-rejected"
    CHANGED = "changed"
    PARTIAL = "partial"
    LEFTOVERS = "leftovers"
    EXTRA = "extra"


class Difference(Struct, frozen=True):
    """A fault made a request do something that no allowed outcome does.

    Attributes:
        request: The request's label, such as "POST /orders".
        deviations: For a failed request, those before its retry, unless the retry caused them.
        context: What the client saw, such as "the client got 500, and its retry 409".
        rank: Differences with lower ranks are usually more harmful.
        is_in_probe: Whether it concerns a request after the faulted one.
        applied: The tables in which the first attempt had all or some of its normal effects.
        unfinished: What the first attempt left missing or changed, whatever its retry did.
        is_double_submit: Whether two requests at once caused it, rather than a fault.
        is_completed: Whether a retry did the rest of the work, and neither repeated nor deleted
            anything else.
    """

    request: str
    outcome: EffectOutcome
    deviations: tuple[Deviation, ...]
    context: str
    rank: int
    is_in_probe: bool = False
    applied: tuple[TableKey, ...] = ()
    unfinished: tuple[Deviation, ...] = ()
    is_double_submit: bool = False
    is_completed: bool = False

    @property
    def is_half_done(self) -> bool:
        """Whether the main harm is that the first attempt had only some of its effects."""
        if self.outcome in (EffectOutcome.DOUBLED, EffectOutcome.EXTRA):
            return False
        return bool(self.applied and self.unfinished)

    @property
    def is_harmful(self) -> bool:
        """Whether work is lost, half done or doubled, or the system is stuck.

        A changed value always counts. Snapshots show an insert and later updates of its row as one
        insert, so a lost or repeated update can leave any value in any column.
        """
        if self.outcome in (EffectOutcome.APPLIED_ALTHOUGH_REJECTED, EffectOutcome.EXTRA):
            return any(deviation.key.kind is ChangeKind.DELETE for deviation in self.deviations)
        return not self.is_completed
