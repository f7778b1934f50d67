"""A node's write-ahead file: records with their length and checksum, made durable in groups.

A record is a head (length and CRC-32 of the body, big-endian, 4 bytes each) and a body of msgpack.
A process that dies while it writes leaves a torn record at the end: loading drops it, since nobody
was told that it is durable. A damaged record with others behind it is no such thing: whatever it
held may have been promised, so loading refuses the file.

A control file beside it makes the disk slow or full, and tells what is synced. The harness writes
its first two words, the node's disk layer the others. So the harness knows, also of a node that was
killed, up to which byte the file is durable. All that comes after that it can take away, which is a
model of a power cut: the machine itself still has it.
"""

from __future__ import annotations

import errno
import os
import struct
import threading
import time
from asyncio import AbstractEventLoop
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from queue import SimpleQueue
from typing import Any
from zlib import crc32

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.state_machine import WalRecord
from weaklink.harness.drivers.live.control_file import map_slots, read_slots, write_slots

RECORD_HEADER = struct.Struct(">II")
SYNC_CHUNK_BYTES = 1 << 20  # bytes of a large file that are made durable at a time

DISK_CONTROL_FILE = "disk"  # the name of the control file, in a node's folder
# places of its words
DELAY_SLOT, FULL_SLOT, INODE_SLOT, SYNCED_SIZE_SLOT, DELAYED_SYNCS_SLOT, REJECTED_WRITES_SLOT = (
    range(6)
)
DISK_FULL_EXIT_CODE = errno.ENOSPC  # how a node's process ends that finds no room


class StagedWalFile(Struct, frozen=True):
    """A file that is to take the place of another: its records so far are durable."""

    path: Path
    fd: int


class WalFile:
    """The file itself; every method returns when its change is durable."""

    def __init__(self, path: Path, faults: WalFaultInjector | None = None) -> None:
        self._path = path
        self._faults = faults or WalFaultInjector()
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o644)
        self.torn_bytes = 0  # bytes of a torn tail that loading dropped
        _remove_staged_files(path)
        _sync_directory(path.parent)

    def load(self) -> list[bytes]:
        """The bodies of the records, oldest first, durable from now on: who was killed may have
        left some that were only written. Cuts a torn tail off the file. Raises Damaged, naming the
        file and the byte."""
        data = self._path.read_bytes()
        try:
            bodies = parse_records(data)
        except WalCorruptionError as error:
            raise WalCorruptionError(f"{self._path}: {error}", code=ErrorCode.WAL_DAMAGED) from None
        valid_bytes = sum(len(body) + RECORD_HEADER.size for body in bodies)
        self.torn_bytes = len(data) - valid_bytes
        if self.torn_bytes:
            os.ftruncate(self._fd, valid_bytes)
        os.fsync(self._fd)
        self._faults.record_synced(self._fd)
        return bodies

    def append(self, data: bytes) -> None:
        """Add framed records."""
        self._write_all(self._fd, data)
        self._faults.sync(self._fd)
        self._faults.record_synced(self._fd)

    def replace(self, data: bytes) -> None:
        """Put framed records in place of all there were; a crash leaves either the old or the
        new."""
        self.commit_staged(self.write_staged(data, "new"), b"")

    def write_staged(self, data: bytes, suffix: str) -> StagedWalFile:
        """Write framed records to a file beside this one, a part at a time, so that an append to
        this one meanwhile need not wait for all of it."""
        path = self._path.with_name(f"{self._path.name}.{suffix}")
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_APPEND, 0o644)
        for start in range(0, len(data), SYNC_CHUNK_BYTES):
            self._write_all(fd, memoryview(data)[start : start + SYNC_CHUNK_BYTES])
            self._faults.sync(fd)
        return StagedWalFile(path, fd)

    def commit_staged(self, staged: StagedWalFile, data: bytes) -> None:
        """Add framed records to a file written aside, and put it in this one's place."""
        self._write_all(staged.fd, data)
        self._faults.sync(staged.fd)
        os.replace(staged.path, self._path)
        _sync_directory(self._path.parent)
        os.close(self._fd)
        self._fd = staged.fd
        self._faults.record_synced(self._fd)

    def discard_staged(self, staged: StagedWalFile) -> None:
        """A file written aside is not wanted any more."""
        os.close(staged.fd)
        staged.path.unlink()

    def _write_all(self, fd: int, data: bytes | memoryview) -> None:
        self._faults.check_space()
        view = memoryview(data)
        while view:
            view = view[os.write(fd, view) :]


class WalWriteBatch(Struct, frozen=True):
    """Work for the disk's thread: bodies to append; or to put in place of all there is (`replaces_log`);
    or to add to what was written aside, which then takes the file's place."""

    bodies: list[bytes]
    sequence: int
    replaces_log: bool = False
    staged: StagedWalFile | None = None


class WalWriter:
    """Makes records durable in a thread of its own, all that have come in the meantime with one
    fsync, and calls `durable(mark)` in the loop: every record up to that mark is in the file.

    A record that stands for all before it and says nothing new (`compact`) is written aside by
    another thread. What comes meanwhile goes to the old file as ever, and once more to the new one
    before that takes its place.
    """

    def __init__(
        self,
        path: Path,
        record_type: Any,
        loop: AbstractEventLoop,
        on_durable: Callable[[int], None],
        faults: WalFaultInjector | None = None,
    ) -> None:
        self._file = WalFile(path, faults)
        self._encode = msgspec.msgpack.Encoder().encode
        self._decode = msgspec.msgpack.Decoder(record_type).decode
        self._loop = loop
        self._on_durable = on_durable
        self._pending: list[bytes] = []  # bodies; the checksum of a large one is the thread's work
        self._pending_replaces_log = False  # the records that wait begin with a snapshot
        self._is_writing = self._is_flush_scheduled = False
        self._batches: SimpleQueue[WalWriteBatch] = SimpleQueue()
        # bodies since a compaction that is under way
        self._since_compaction: list[bytes] | None = None
        self._staged: StagedWalFile | None = None  # its file, when that is ready
        self._compaction_id = 0
        self.last_sequence = 0  # of the last record that was handed in
        self.sync_count = 0

    def load(self) -> list[WalRecord]:
        """What earlier incarnations persisted, oldest first. Raises Damaged."""
        records = [self._decode(body) for body in self._file.load()]
        threading.Thread(target=self._run_writer_thread, name="disk", daemon=True).start()
        return records

    @property
    def torn_bytes(self) -> int:
        """Bytes of a torn record that loading dropped."""
        return self._file.torn_bytes

    def append(self, record: WalRecord) -> int:
        """Take a record to be made durable at the end of this turn of the loop; its mark."""
        body = self._encode(record)
        self._pending.append(body)
        if self._since_compaction is not None:
            self._since_compaction.append(body)
        return self._schedule_flush()

    def replace(self, record: WalRecord) -> int:
        """Write a record that replaces everything before it; returns its mark."""
        self._pending = [self._encode(record)]
        self._pending_replaces_log = True
        self._since_compaction = None  # a compaction that is under way is not wanted any more
        if self._staged is not None:
            self._file.discard_staged(self._staged)
            self._staged = None
        return self._schedule_flush()

    def compact(self, record: WalRecord) -> int:
        """Take a record that says what all before it say. Nobody need wait for it (0), unless
        another such record is still being written: then for this mark."""
        if self._since_compaction is not None or self._pending_replaces_log:
            return self.replace(record)
        self._since_compaction = []
        self._compaction_id += 1
        args = (self._encode(record), self._compaction_id)
        threading.Thread(
            target=self._write_compacted, args=args, name="compaction", daemon=True
        ).start()
        return 0

    def _write_compacted(self, body: bytes, compaction_id: int) -> None:
        with _exit_on_write_error():
            staged = self._file.write_staged(frame_record(body), str(compaction_id))
        self._loop.call_soon_threadsafe(self._on_compacted, staged, compaction_id)

    def _on_compacted(self, staged: StagedWalFile, compaction_id: int) -> None:
        if self._since_compaction is None or compaction_id != self._compaction_id:
            self._file.discard_staged(staged)
            return
        self._staged = staged
        if not self._is_flush_scheduled and not self._is_writing:
            self._submit_batch()

    def _schedule_flush(self) -> int:
        self.last_sequence += 1
        if not self._is_flush_scheduled and not self._is_writing:
            self._is_flush_scheduled = True
            self._loop.call_soon(self._submit_batch)  # after all inputs of this turn
        return self.last_sequence

    def _submit_batch(self) -> None:
        self._is_flush_scheduled, self._is_writing = False, True
        if self._staged is not None:
            assert self._since_compaction is not None
            batch = WalWriteBatch(self._since_compaction, self.last_sequence, staged=self._staged)
            self._staged = self._since_compaction = None
        else:
            batch = WalWriteBatch(self._pending, self.last_sequence, self._pending_replaces_log)
        self._batches.put(batch)
        self._pending, self._pending_replaces_log = [], False

    def _run_writer_thread(self) -> None:
        while True:
            batch = self._batches.get()
            data = b"".join([frame_record(body) for body in batch.bodies])
            with _exit_on_write_error():
                if batch.staged is not None:
                    self._file.commit_staged(batch.staged, data)
                elif batch.replaces_log:
                    self._file.replace(data)
                else:
                    self._file.append(data)
            self._loop.call_soon_threadsafe(self._on_batch_written, batch.sequence)

    def _on_batch_written(self, sequence: int) -> None:
        self._is_writing = False
        self.sync_count += 1
        if self._pending or self._staged is not None:
            self._submit_batch()
        self._on_durable(sequence)


@contextmanager
def _exit_on_write_error() -> Iterator[None]:
    """A node that cannot write must not go on as if it had. How its process ends says why."""
    try:
        yield
    except OSError as error:
        os.write(2, f"cannot write the write-ahead file: {error}\n".encode())
        os._exit(DISK_FULL_EXIT_CODE if error.errno == errno.ENOSPC else 1)


def _remove_staged_files(path: Path) -> None:
    """Take away what was written aside and never took the file's place."""
    for staged_path in path.parent.glob(f"{path.name}.*"):
        staged_path.unlink()


def _sync_directory(directory: Path) -> None:
    fd = os.open(directory, os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)


def frame_record(body: bytes) -> bytes:
    """A record as bytes of the file."""
    return RECORD_HEADER.pack(len(body), crc32(body)) + body


class WalCorruptionError(InfrastructureError):
    """A record that was durable cannot be read any more."""


def parse_records(data: bytes) -> list[bytes]:
    """The bodies of the records in `data`, without a torn one at the end. Raises Damaged, which
    says at which byte, where a record that does not match its checksum has others behind it."""
    bodies, start = [], 0
    while start < len(data):
        body, end = _read_record(data, start)
        if body is None:
            if end < len(data) or _has_record_after(data, start):
                raise WalCorruptionError(
                    f"the record at byte {start} is damaged, and others follow it",
                    code=ErrorCode.WAL_DAMAGED,
                )
            break
        bodies.append(body)
        start = end
    return bodies


def _read_record(data: bytes, start: int) -> tuple[bytes | None, int]:
    """The body of the record at this byte, None where it is cut short or does not match; and where
    it ends."""
    if start + RECORD_HEADER.size > len(data):
        return None, len(data)
    length, checksum = RECORD_HEADER.unpack_from(data, start)
    end = start + RECORD_HEADER.size + length
    body = data[start + RECORD_HEADER.size : end]
    return (body if len(body) == length and crc32(body) == checksum else None), min(end, len(data))


def _has_record_after(data: bytes, start: int) -> bool:
    """Whether a whole record begins anywhere behind this byte: then it is not the file that ends
    here, but a length that is wrong. (No record is empty; one of 16 MB or more, whose length does
    not begin with a zero, is a snapshot, and those only stand at the beginning.)"""
    offset = start
    while 0 <= (offset := data.find(b"\0", offset + 1)) <= len(data) - RECORD_HEADER.size:
        length = RECORD_HEADER.unpack_from(data, offset)[0]
        if (
            0 < length <= len(data) - offset - RECORD_HEADER.size
            and _read_record(data, offset)[0] is not None
        ):
            return True
    return False


class WalFaultInjector:
    """The faults of a node's disk, in the node's own process: slow syncs, and no room for its
    write-ahead file."""

    def __init__(self, path: Path | None = None) -> None:
        self._slots = memoryview(bytearray(48)).cast("q") if path is None else map_slots(path, 6)

    def check_space(self) -> None:
        """Raise OSError where the disk is full."""
        if self._slots[FULL_SLOT]:
            self._slots[REJECTED_WRITES_SLOT] += 1
            raise OSError(DISK_FULL_EXIT_CODE, os.strerror(DISK_FULL_EXIT_CODE))

    def sync(self, fd: int) -> None:
        """Make what was written to this file durable, in its time."""
        delay = self._slots[DELAY_SLOT]
        if delay:
            time.sleep(delay / SECOND)
            self._slots[DELAYED_SYNCS_SLOT] += 1
        os.fsync(fd)

    def record_synced(self, fd: int) -> None:
        """Note that all data written to the file at its final place is durable."""
        status = os.fstat(fd)
        self._slots[INODE_SLOT], self._slots[SYNCED_SIZE_SLOT] = status.st_ino, status.st_size


# --- on the host of a node, whether or not it runs; paths are of its write-ahead file


def remove_wal(wal_path: str) -> int:
    """Take away a write-ahead file; how many records it held."""
    path = Path(wal_path)
    try:
        record_count = len(parse_records(path.read_bytes()))
    except (FileNotFoundError, WalCorruptionError):
        record_count = 0
    path.unlink(missing_ok=True)
    _remove_staged_files(path)
    return record_count


def set_sync_delay(wal_path: str, delay: Nanos) -> dict[str, int]:
    """Delay each sync by so much (ns); returns how many syncs were delayed since the last call."""
    return _set_fault(wal_path, DELAY_SLOT, delay, DELAYED_SYNCS_SLOT, "slowed")


def set_disk_full(wal_path: str, full: bool) -> dict[str, int]:
    """Make the disk full, or free it again; returns how many writes failed since the last call."""
    return _set_fault(wal_path, FULL_SLOT, int(full), REJECTED_WRITES_SLOT, "refused")


def _set_fault(
    wal_path: str, slot: int, value: int, counter_slot: int, counter_name: str
) -> dict[str, int]:
    path = str(Path(wal_path).with_name(DISK_CONTROL_FILE))
    count = read_slots(path, 6)[counter_slot]
    write_slots(path, [(slot, value), (counter_slot, 0)])
    return {counter_name: count} if count else {}


def discard_unsynced(wal_path: str, torn: bool, fraction: float) -> dict[str, int]:
    """Cut off what was not synced; or, if `torn`, some of it (a `fraction` from 0 to 1), within a
    record. How many records are lost, and whether one is torn. (A file that was about to take this
    one's place stands there with all that it has, or not at all.)"""
    path = Path(wal_path)
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return {"lost": 0}
    slots = read_slots(str(path.with_name(DISK_CONTROL_FILE)), 6)
    end = synced = (
        min(slots[SYNCED_SIZE_SLOT], len(data))
        if path.stat().st_ino == slots[INODE_SLOT]
        else len(data)
    )
    record_ends = _find_record_ends(data)
    if torn and synced < len(data):
        end = synced + int(fraction * (len(data) - synced))
        end += end in record_ends or end == synced
    os.truncate(path, end)
    lost = sum(record_end > end for record_end in record_ends)
    return {"lost": lost, **({"torn": 1} if end > synced else {})}


def corrupt_record(wal_path: str, position: float, last: bool) -> dict[str, int]:
    """Change a byte in the middle of a record: of the one at this place among all but the last, or
    of the last. Raises InfrastructureError where there are too few."""
    path = Path(wal_path)
    data = path.read_bytes() if path.exists() else b""
    record_ends = _find_record_ends(data)
    count = len(record_ends) - (not last)
    if count < 1:
        raise InfrastructureError("it has too few records", code=ErrorCode.TOO_FEW_RECORDS)
    index = count - 1 if last else int(position * count)
    start = record_ends[index - 1] if index else 0
    offset = (start + RECORD_HEADER.size + record_ends[index]) // 2
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(bytes([data[offset] ^ 0xFF]))
    return {"damaged": 1}


def _find_record_ends(data: bytes) -> list[int]:
    """The offset at which each whole record ends."""
    try:
        bodies = parse_records(data)
    except WalCorruptionError:
        return []
    ends, end = [], 0
    for body in bodies:
        end += RECORD_HEADER.size + len(body)
        ends.append(end)
    return ends
