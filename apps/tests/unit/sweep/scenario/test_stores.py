"""Rows become effects that are bounded, free of secrets, and independent of the clock."""

import asyncio
import sqlite3
from contextlib import closing
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.apps.services.stubs.calls import StubCall
from weaklink.apps.sweep.effects.records import (
    CURRENT_TIME,
    ChangeKind,
    Effects,
    RowChange,
    TableChange,
    TableKey,
)
from weaklink.apps.sweep.effects.reference import find_deviations, learn_reference
from weaklink.apps.sweep.scenario.stores.changes import TableComparer
from weaklink.apps.sweep.scenario.stores.discovery import StoreInventory
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.apps.sweep.scenario.stores.observer import StoreObserver
from weaklink.apps.sweep.scenario.stores.sqlite import LocalSqliteSource, SqliteReader
from weaklink.apps.sweep.scenario.stores.stubs import StubReader
from weaklink.apps.sweep.scenario.stores.tables import EMPTY_TABLE, TableContents, count_rows
from weaklink.apps.sweep.scenario.stores.times import TimeFrame
from weaklink.apps.sweep.scenario.stores.values import ValueFormatter

START = datetime(2026, 1, 10, 12, tzinfo=UTC)
MONTH = timedelta(days=30)


def compare(
    before: list[dict[str, Any]], after: list[dict[str, Any]], now: datetime = START
) -> list[RowChange]:
    times = TimeFrame(START.timestamp(), now.timestamp(), now.timestamp() + 5)
    formatter = ValueFormatter(times, lambda text: text.replace("open sesame", "${WORD}"))
    old, new = (
        TableContents(len(rows), count_rows([tuple(row.items()) for row in rows], EMPTY_TABLE))
        for rows in (before, after)
    )
    changes = TableComparer("db", "t", formatter, lambda _: False).compare(old, new)
    return [row for change in changes for row in change.rows]


def test_values_are_short_scalars_without_secrets() -> None:
    row = {
        "price": Decimal("1.50"),
        "nan": float("nan"),
        "big": 2**70,
        "password_hash": "hunter2",
        "tokens": 3,
        "data": '{"auth": {"code": "hunter2"}, "users": [{"token": "hunter2"}]}',
        "text": "x" * 32 + " open sesame " + "y" * 100,
    }
    (change,) = compare([], [row])
    assert str(change.values.pop("text")).startswith("x" * 32 + " ${WORD} ... #")
    assert change.values == {
        "price": 1.5,
        "nan": "nan",
        "big": 2.0**70,
        "password_hash": "<secret>",
        "tokens": 3,
        "data.auth.code": "<secret>",
        "data.users": '[{"token": "<secret>"}]',
        "data.users.length": 1,
    }


@pytest.mark.parametrize("elapsed_s", [0, 1, 60, 7201])
@pytest.mark.parametrize(
    "encode",
    [
        lambda moment: moment,
        str,
        datetime.date,
        datetime.timestamp,
        lambda moment: int(moment.timestamp()) * 10**9,
    ],
)
def test_times_do_not_depend_on_when_the_request_was_sent(elapsed_s: int, encode: Any) -> None:
    now = START + timedelta(seconds=elapsed_s)
    old, new = (
        {"at": encode(moment), "expires": encode(moment + MONTH)} for moment in (START, now)
    )
    assert compare([], [new], now) == [RowChange({"at": CURRENT_TIME, "expires": "<in about 30d>"})]
    assert compare([old], [new], now) == []
    extended = new | {"expires": encode(START + 3 * MONTH)}
    assert compare([old], [extended], now) == [RowChange({"expires": 60 * 86400}, {"expires": 0})]


def test_words_of_long_texts_are_recorded_and_near_times_are_not() -> None:
    text = "Dear Ann, " * 10 + "say open sesame to " + "k" * 50
    (change,) = compare([], [{"text": text, "expires": START + timedelta(seconds=903)}])
    *words, digest = change.words["text"].items()
    assert words == [("Dear", 10), ("Ann", 10), ("say", 1), ("WORD", 1), ("to", 1)]
    assert "kk" not in digest[0]
    assert change.values["expires"] == CURRENT_TIME


def test_counters_without_a_key_have_deltas() -> None:
    before = [{"id": 1, "n": 5}, {"id": 2, "n": 6}]
    after = [{"id": 2, "n": 5}, {"id": 1, "n": 6}]
    assert compare(before, after) == [RowChange({"n": 6}, {"n": 5}), RowChange({"n": 5}, {"n": 6})]


@pytest.mark.parametrize(
    ("pattern", "table", "column", "is_ignored"),
    [
        ("log*", "audit.logs", "", True),
        ("audit.*", "audit.logs", "", True),
        ("db.logs", "logs", "", True),
        ("other.logs", "logs", "", False),
        ("d*", "logs", "", False),
        ("*_log", "users", "last_log", False),
        ("*.seen", "users", "seen", True),
        ("*.seen", "seen", "", False),
        ("db.users.data", "users", "data.city", True),
        ("POST /*", "POST /chat.send", "", True),
    ],
)
def test_ignore_patterns(pattern: str, table: str, column: str, is_ignored: bool) -> None:
    rules = IgnoreRules([pattern])
    assert rules.is_ignored("db", table, column) == is_ignored
    assert ("matches no" in next(rules.list_notes())) != is_ignored


@pytest.mark.parametrize("locking", ["normal", "exclusive"])
@pytest.mark.parametrize("journal", ["delete", "persist", "wal"])
def test_sqlite_shows_only_commits_and_leaves_the_files_alone(
    journal: str, locking: str, tmp_path: Path
) -> None:
    reader = SqliteReader(LocalSqliteSource([str(tmp_path)], [], False), lambda _: False)

    def read() -> list[Any]:
        files = {path: path.read_bytes() for path in tmp_path.iterdir()}
        tables = asyncio.run(reader.read())
        assert asyncio.run(reader.read()) is tables
        assert files == {path: path.read_bytes() for path in tmp_path.iterdir()}
        return [row for table in tables.values() for row in table.rows or ()]

    with closing(sqlite3.connect(tmp_path / "state", isolation_level=None)) as db:
        assert read() == []
        db.executescript(f"pragma locking_mode = {locking}; pragma journal_mode = {journal}")
        db.executescript("pragma cache_size = 1; create table t (n); insert into t values (0)")
        for count in range(1, 4):
            db.execute("update t set n = n + 1")
            assert read() == [(count,)]
        db.execute("begin")
        db.executemany("insert into t values (?)", [["x" * 2000]] * 200)  # It spills to the disk.
        assert read() == [(3,)]
        db.execute("commit")
        assert len(read()) == 2


def test_applied_calls_are_counted_and_only_some_are_recorded() -> None:
    call = StubCall(service="pay", method="POST", path="/c", route="POST /c", json={"a": 1, "b": 2})
    calls = [call]
    inventory = StoreInventory({"pay": StubReader("pay", calls, lambda _: False)})
    observer = StoreObserver(inventory, IgnoreRules(["POST /c.b"]))
    before = asyncio.run(observer.take_snapshot())
    calls += [call, replace(call, is_applied=False), replace(call, service="other")] * 300
    (change,) = observer.compare(before, asyncio.run(observer.take_snapshot()))
    assert (change.key.table, change.key.kind, change.count) == ("POST /c", "call", 300)
    assert change.rows == (RowChange({"a": 1}),) * 200


@pytest.mark.parametrize(
    ("pragmas", "is_closed", "is_known"),
    [
        ("pragma journal_mode = delete", True, True),
        ("pragma journal_mode = wal", False, True),
        ("pragma locking_mode = exclusive; pragma journal_mode = wal", False, True),
        ("pragma journal_mode = wal", True, False),
    ],
)
@pytest.mark.parametrize(("template", "count"), [("{0}; {0}", 2), ("begin; {0}; {0}; commit", 1)])
def test_sqlite_commits_are_counted_exactly_or_not_at_all(
    pragmas: str, is_closed: bool, is_known: bool, template: str, count: int, tmp_path: Path
) -> None:
    reader = SqliteReader(LocalSqliteSource([str(tmp_path)], [], True), lambda _: False)
    observer = StoreObserver(StoreInventory({"app": reader}), IgnoreRules([]))
    with closing(sqlite3.connect(tmp_path / "state", isolation_level=None)) as db:
        db.executescript(f"{pragmas}; create table t (n)")
        before = asyncio.run(observer.take_snapshot())
        db.executescript(template.format("insert into t values (zeroblob(9000))"))
        if is_closed:
            db.close()
        after = asyncio.run(observer.take_snapshot())
    assert observer.count_commits(before, after) == ({"app": count} if is_known else {})
    assert observer.count_commits(after, after) == {"app": 0}


@pytest.mark.parametrize(
    ("requests", "count"),
    [
        ("PUT /1 a, PUT /1 a", 1),
        ("DELETE /1 a, DELETE /1 a", 1),
        ("POST /1 a, POST /1 a", 2),
        ("PUT /1 a, PUT /2 a, PUT /1 a", 2),
        ("PUT /1 a, PUT /1 b, PUT /1 a, PUT /1 b", 2),
        ("PUT /1 a, DELETE /1 a, PUT /1 a", 3),
    ],
)
def test_identical_idempotent_calls_count_once_in_each_request(requests: str, count: int) -> None:
    calls: list[StubCall] = []
    inventory = StoreInventory({"s3": StubReader("s3", calls, lambda _: False)})
    observer = StoreObserver(inventory, IgnoreRules([]))
    for _ in range(2):
        before = asyncio.run(observer.take_snapshot())
        calls += [
            StubCall(service="s3", method=method, path=path, route=f"{method} /*", text=text)
            for method, path, text in map(str.split, requests.split(","))
        ]
        effects = observer.compare(before, asyncio.run(observer.take_snapshot()))
        assert sum(change.count for change in effects) == count


@pytest.mark.parametrize(
    ("between", "counts"), [("select 1", {"app": 2}), ("pragma wal_checkpoint(truncate)", {})]
)
def test_first_commits_to_a_wal_are_counted_unless_it_was_replaced(
    between: str, counts: dict[str, int], tmp_path: Path
) -> None:
    reader = SqliteReader(LocalSqliteSource([str(tmp_path)], [], True), lambda _: False)
    observer = StoreObserver(StoreInventory({"app": reader}), IgnoreRules([]))
    with closing(sqlite3.connect(tmp_path / "state", isolation_level=None)) as db:
        db.executescript("create table t (n); pragma journal_mode = wal")
        before = asyncio.run(observer.take_snapshot())
        db.executescript(f"insert into t values (1); {between}; insert into t values (2)")
        after = asyncio.run(observer.take_snapshot())
    assert observer.count_commits(before, after) == counts


@pytest.mark.parametrize("pseudonym", ["<secret-2>", "never-received"])
def test_random_token_is_no_constant_because_of_its_pseudonym(pseudonym: str) -> None:
    def store_session(token: str, redacted: str) -> Effects:
        formatter = ValueFormatter(TimeFrame(0, 0, 0), lambda text: text.replace(token, redacted))
        row = formatter.format_row({"id": token})
        assert token not in repr(row)
        return (TableChange(TableKey("db", "sessions", ChangeKind.INSERT), 1, (row,)),)

    tokens = ("qwertzuiop", "asdfghjklm", "yxcvbnmqwe")
    reference = learn_reference([store_session(token, "<secret-1>") for token in tokens])
    assert not find_deviations(reference, store_session("poiuztrewq", pseudonym))
