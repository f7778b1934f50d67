"""Generate small applications with one request, and execute their writes on in-memory tables."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from enum import Enum, auto
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.sweep.effects.records import (
    CURRENT_TIME,
    ChangeKind,
    ColumnValue,
    Effects,
    RowChange,
    TableChange,
    TableKey,
)

Row = dict[str, ColumnValue]
Rows = dict[tuple[str, str], Row]  # By table and primary key.
WRONG_VALUES: Row = {"amount": 999, "code": "", "note": "Ticket T1 was declined"}
RECORDED_REQUEST = 1  # The number of the request that each run sends first.


class Verb(Enum):
    INSERT = auto()
    CALL = auto()
    DELETE = auto()
    ADD = auto()  # Adds `amount` to a counter.
    ASSIGN = auto()  # Sets a status.
    TOUCH = auto()  # Sets a timestamp.
    LINK = auto()  # Inserts a row, and stores its ID in another table.


class Traffic(Enum):
    """What a background job writes in the table of a request's write."""

    NONE = auto()
    OTHER_ROWS = auto()
    OTHER_COLUMN = auto()
    SAME_VALUES = auto()


class Write(Struct, frozen=True):
    """One statement or call.

    Attributes:
        label: A constant in an inserted or deleted row, or the name of an updated one.
        has_fixed_row: Whether each request updates the same row.
        has_timestamp: Whether an update also sets `updated_at`.
    """

    verb: Verb
    table: str
    label: str = "first"
    amount: float = 1
    column: str = "value"
    has_random_id: bool = False
    has_fixed_row: bool = False
    has_timestamp: bool = False
    traffic: Traffic = Traffic.NONE


class AppliedWrite(Struct, frozen=True):
    """An execution of a write for a numbered request. If altered, it stores a wrong value."""

    write: Write
    request: int
    is_altered: bool = False


def generate_writes(rng: Random) -> list[Write]:
    writes = [write for n in range(rng.randint(1, 4)) for write in _generate_table(rng, f"t{n}")]
    rng.shuffle(writes)
    return writes


def _generate_table(rng: Random, table: str) -> list[Write]:
    verb = rng.choice([*Verb, Verb.INSERT, Verb.ADD, Verb.ADD])
    traffic = [Traffic.NONE] * 4
    if verb is not Verb.LINK:
        traffic += [Traffic.OTHER_ROWS, Traffic.OTHER_ROWS, Traffic.SAME_VALUES]
    if verb in (Verb.ADD, Verb.ASSIGN, Verb.TOUCH):
        traffic.append(Traffic.OTHER_COLUMN)
    write = Write(
        verb,
        f"POST /{table}" if verb is Verb.CALL else table,
        amount=rng.choice([1, -1, 25, 0.1, -19.99]),
        has_random_id=rng.random() < 0.5,
        has_fixed_row=verb in (Verb.ADD, Verb.TOUCH) and rng.random() < 0.7,
        has_timestamp=rng.random() < 0.3,
        traffic=rng.choice(traffic),
    )
    if verb in (Verb.ADD, Verb.INSERT) and rng.random() < 0.3:  # A transfer, or its ledger.
        return [write, replace(write, label="second", amount=-write.amount)]
    return [write]


def _list_background_writes(writes: list[Write]) -> Iterable[Write]:
    yield Write(Verb.INSERT, "heartbeats")
    for write in writes:
        if write.traffic is Traffic.OTHER_ROWS:
            yield replace(write, label="job", amount=7)
        elif write.traffic is Traffic.OTHER_COLUMN:
            yield replace(write, column="polled", has_timestamp=False)
        elif write.traffic is Traffic.SAME_VALUES:
            yield write


class ModelApplication:
    """The tables, stubs and background jobs of one run. All runs start with the same data."""

    def __init__(self, rng: Random, writes: list[Write], *, has_id_gaps: bool = False) -> None:
        self.alterations = set[str]()
        self._has_id_gaps = has_id_gaps
        self._rng = rng
        self._jobs = list(_list_background_writes(writes))
        self._rows: Rows = {}
        self._snapshot: Rows = {}
        self._sequences: dict[str, int] = defaultdict(lambda: 5000)
        self._clock = 1_700_000_000

    def take_snapshot(self) -> None:
        self._snapshot = dict(self._rows)

    def execute(self, writes: Iterable[AppliedWrite], *, is_idle: bool = False) -> Effects:
        """Execute writes and background jobs, and return the changes since the snapshot."""
        for applied in writes:
            self._apply(applied)
        for job in self._jobs:
            for _ in range(self._rng.randint(is_idle, 2)):
                is_same = job.traffic is Traffic.SAME_VALUES
                request = RECORDED_REQUEST if is_same else self._rng.getrandbits(40)
                self._apply(AppliedWrite(job, request))
        return compare_snapshots(self._snapshot, self._rows)

    def _apply(self, applied: AppliedWrite) -> None:
        write = applied.write
        self._clock += self._rng.randint(1, 10**8)
        if write.verb in (Verb.ADD, Verb.ASSIGN, Verb.TOUCH):
            self._update(applied)
            return
        row = self._create_row(applied)
        # A row that the request deletes has existed since before the snapshot.
        rows = self._snapshot if write.verb is Verb.DELETE else self._rows
        rows[write.table, str(row["id"])] = row
        if write.verb is Verb.LINK:
            head = (f"{write.table}_head", "head")
            self._rows[head] = self._load_row(head, {"last": 0}) | {"last": row["id"]}

    def _create_row(self, applied: AppliedWrite) -> Row:
        write = applied.write
        rng = self._rng
        self._sequences[write.table] += rng.randint(33, 999) if self._has_id_gaps else 1
        serial = self._sequences[write.table]
        row: Row = {
            "id": rng.randbytes(8).hex() if write.has_random_id else serial,
            "label": write.label,
            "amount": write.amount,
            "code": f"ch_{rng.getrandbits(60)}",
            "note": f"Ticket T{rng.getrandbits(60)} was approved",
            "score": rng.randint(10**6, 10**9),
            "created_at": CURRENT_TIME,
            "tick": self._clock,
            "deleted_at": None,
        }
        if applied.is_altered:
            # Among the rows of a background job, only a constant identifies that of the request.
            column = rng.choice(list(WRONG_VALUES)) if write.traffic is Traffic.NONE else "amount"
            self.alterations.add(f"wrong {column}")
            row[column] = WRONG_VALUES[column]
        return row

    def _load_row(self, key: tuple[str, str], initial: Row) -> Row:
        """Return a row. One that is used for the first time has always had the initial values."""
        return self._rows[key] if key in self._rows else self._snapshot.setdefault(key, initial)

    def _update(self, applied: AppliedWrite) -> None:
        write = applied.write
        key = write.table, write.label + ("" if write.has_fixed_row else f"-{applied.request}")
        start = "new" if write.verb is Verb.ASSIGN else 100
        row = dict(self._load_row(key, {"value": start, "polled": start, "updated_at": 0}))
        old = row[write.column]
        if write.verb is Verb.ADD:
            assert isinstance(old, int | float)
            row[write.column] = old + write.amount
        elif write.verb is Verb.ASSIGN:
            row[write.column] = "wrong" if applied.is_altered else write.label
        else:
            row[write.column] = self._clock
        if write.has_timestamp:
            row["updated_at"] = self._clock
        self._rows[key] = row


def compare_snapshots(before: Rows, after: Rows) -> Effects:
    changes = defaultdict(list)
    for (table, key), row in (before | after).items():
        old = before.get((table, key))
        if old is None and table.startswith("POST"):
            changes[TableKey("stub", table, ChangeKind.CALL)].append(RowChange(row))
        elif old is None or (table, key) not in after:
            kind = ChangeKind.INSERT if old is None else ChangeKind.DELETE
            changes[TableKey("db", table, kind)].append(RowChange(row, key=key))
        elif old != row:
            values = {column: value for column, value in row.items() if value != old[column]}
            change = RowChange(values, {column: old[column] for column in values}, key)
            changes[TableKey("db", table, ChangeKind.UPDATE)].append(change)
    return tuple(TableChange(key, len(rows), tuple(rows)) for key, rows in sorted(changes.items()))
