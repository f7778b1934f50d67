"""Tests of the write-ahead log: torn records, corruption, snapshots and compaction."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec import Struct
from msgspec.msgpack import decode

from weaklink.harness.drivers.live.disks.wal import (
    WalCorruptionError,
    WalFile,
    WalWriter,
    frame_record,
    parse_records,
    remove_wal,
)

BODIES = [b"one", b"2", b"three" * 100]
WAL_BYTES = b"".join(map(frame_record, BODIES))


@pytest.mark.parametrize("cut_bytes", range(1, len(frame_record(BODIES[2])) + 1, 37))
def test_torn_tail_is_dropped_and_truncated(cut_bytes: int, tmp_path: Path) -> None:
    path = tmp_path / "wal"
    path.write_bytes(WAL_BYTES[:-cut_bytes])
    assert WalFile(path).load() == BODIES[:2]
    assert path.read_bytes() == WAL_BYTES[: -len(frame_record(BODIES[2]))]


def test_last_record_with_a_flipped_bit_is_dropped(tmp_path: Path) -> None:
    path = tmp_path / "wal"
    path.write_bytes(WAL_BYTES[:-1] + bytes([WAL_BYTES[-1] ^ 1]))
    assert WalFile(path).load() == BODIES[:2]


def test_append_after_torn_tail_follows_intact_records(tmp_path: Path) -> None:
    path = tmp_path / "wal"
    path.write_bytes(WAL_BYTES + b"torn")
    file = WalFile(path)
    file.load()
    file.append(frame_record(b"four"))
    assert WalFile(path).load() == [*BODIES, b"four"]


def test_snapshot_replaces_earlier_records(tmp_path: Path) -> None:
    path = tmp_path / "wal"
    file = WalFile(path)
    file.append(WAL_BYTES)
    file.replace(frame_record(b"all") + frame_record(b"next"))
    file.append(frame_record(b"more"))
    assert WalFile(path).load() == [b"all", b"next", b"more"]


def test_crash_before_snapshot_rename_keeps_old_records(tmp_path: Path) -> None:
    path = tmp_path / "wal"
    path.write_bytes(WAL_BYTES)
    (tmp_path / "wal.new").write_bytes(frame_record(b"all")[:-1])
    assert WalFile(path).load() == BODIES


@pytest.mark.parametrize("offset", range(len(WAL_BYTES) - len(frame_record(BODIES[2]))))
def test_corruption_before_last_record_is_rejected_at_any_offset(
    offset: int, tmp_path: Path
) -> None:
    path = tmp_path / "wal"
    damaged = WAL_BYTES[:offset] + bytes([WAL_BYTES[offset] ^ 0x81]) + WAL_BYTES[offset + 1 :]
    path.write_bytes(damaged)
    start = 0 if offset < len(frame_record(BODIES[0])) else len(frame_record(BODIES[0]))
    with pytest.raises(WalCorruptionError) as caught:
        WalFile(path).load()
    assert (
        str(caught.value)
        == f"{path}: the record at byte {start} is damaged, and is not the last record in the log"
    )
    assert path.read_bytes() == damaged


@pytest.mark.parametrize("offset", range(4))
def test_corrupt_length_of_large_record_is_detected(offset: int) -> None:
    data = frame_record(b"one") + frame_record(b"x" * 900_000) + frame_record(b"y" * 900_000)
    position = len(frame_record(b"one")) + offset
    damaged = data[:position] + bytes([data[position] ^ 0x61]) + data[position + 1 :]
    with pytest.raises(WalCorruptionError, match="byte 11 is damaged"):
        parse_records(damaged)
    assert parse_records(data[:-1]) == [b"one", b"x" * 900_000]


def test_any_truncation_is_treated_as_torn_tail() -> None:
    for end in range(len(WAL_BYTES)):
        assert parse_records(WAL_BYTES[:end]) == BODIES[: len(parse_records(WAL_BYTES[:end]))]


def test_remove_returns_record_count(tmp_path: Path) -> None:
    path = tmp_path / "wal"
    assert remove_wal(path) == 0
    path.write_bytes(WAL_BYTES[:-1])
    (tmp_path / "wal.new").write_bytes(b"half")
    assert remove_wal(path) == 2 and list(tmp_path.iterdir()) == []


# Appends during compaction


class TextRecord(Struct, frozen=True, tag=True):
    text: str


class ObservedDisk:
    """A WalWriter on the running loop that records the marks it reports as durable."""

    def __init__(self, path: Path) -> None:
        self.durable_marks: list[int] = []
        self.disk = WalWriter(
            path, TextRecord, asyncio.get_running_loop(), self.durable_marks.append
        )
        self.disk.load()

    async def wait_durable(self, mark: int) -> None:
        await self.wait_until(lambda: bool(self.durable_marks) and self.durable_marks[-1] >= mark)

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(10):
            while not condition():  # noqa: ASYNC110 (there is no event to wait for)
                await asyncio.sleep(0.001)


def read_records(path: Path) -> list[str]:
    return [decode(body, type=TextRecord).text for body in parse_records(path.read_bytes())]


def test_appends_during_compaction_are_durable_and_preserved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "wal"
    release = threading.Event()
    original_write = WalFile.write_staged

    def blocking_write(self: WalFile, data: bytes, suffix: str) -> Any:
        release.wait(10)
        return original_write(self, data, suffix)

    async def scenario() -> None:
        observed = ObservedDisk(path)
        await observed.wait_durable(observed.disk.append(TextRecord("a")))
        monkeypatch.setattr(WalFile, "write_staged", blocking_write)
        assert observed.disk.compact(TextRecord("all")) == 0
        await observed.wait_durable(observed.disk.append(TextRecord("b")))
        assert read_records(path) == ["a", "b"]  # What a node killed now would recover.
        observed.disk.append(TextRecord("c"))
        release.set()
        inode = path.stat().st_ino
        await observed.wait_until(lambda: path.stat().st_ino != inode)
        await observed.wait_durable(observed.disk.append(TextRecord("d")))

    asyncio.run(scenario())
    assert read_records(path) == ["all", "b", "c", "d"]
    assert [file.name for file in tmp_path.iterdir()] == ["wal"]


def test_snapshot_supersedes_pending_compaction(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "wal"
    release = threading.Event()
    dropped = threading.Event()
    aside = WalFile.write_staged
    drop = WalFile.discard_staged

    def blocking_write(self: WalFile, data: bytes, suffix: str) -> Any:
        if suffix != "new":
            release.wait(10)
        return aside(self, data, suffix)

    def drop_and_signal(self: WalFile, aside: Any) -> None:
        drop(self, aside)
        dropped.set()

    monkeypatch.setattr(WalFile, "write_staged", blocking_write)
    monkeypatch.setattr(WalFile, "discard_staged", drop_and_signal)

    async def scenario() -> None:
        observed = ObservedDisk(path)
        observed.disk.append(TextRecord("a"))
        observed.disk.compact(TextRecord("all"))
        observed.disk.append(TextRecord("b"))
        # A second compaction is written as a snapshot.
        await observed.wait_durable(observed.disk.compact(TextRecord("more")))
        await observed.wait_durable(observed.disk.append(TextRecord("c")))
        release.set()
        await observed.wait_until(dropped.is_set)
        await observed.wait_durable(observed.disk.append(TextRecord("d")))

    asyncio.run(scenario())
    assert read_records(path) == ["more", "c", "d"]
    assert [file.name for file in tmp_path.iterdir()] == ["wal"]
