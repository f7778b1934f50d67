"""The write-ahead log (WAL) of a state machine node, with checksums and group commit.

A record is a header followed by a msgpack body. The header holds the body's length and CRC-32, each
as 4 big-endian bytes. A process that dies during a write leaves a torn record at the end. Loading
drops it, since it was never reported as durable. A damaged record that is followed by others may
have been acknowledged, so loading rejects the file.

A control file next to the log makes the disk slow or full, and records how much is synced. The
harness writes its first two slots, and the node's disk layer writes the others. The harness
therefore knows up to which byte the log is durable, even after the node is killed. It models a
power failure by truncating the rest.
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
from weaklink.harness.drivers.live.disks.disk_control import (
    DELAY_SLOT,
    DELAYED_SYNCS_SLOT,
    DISK_CONTROL_FILE,
    FULL_SLOT,
    INODE_SLOT,
    REJECTED_WRITES_SLOT,
    SYNCED_SIZE_SLOT,
)
from weaklink.harness.drivers.live.processes.shared_int_array import (
    map_slots,
    read_slots,
    write_slots,
)
from weaklink.harness.interfaces.state_machine import WalRecord

RECORD_HEADER = struct.Struct(">II")
SYNC_CHUNK_BYTES = 1 << 20  # A large file is synced in chunks of this size.

SLOT_COUNT = REJECTED_WRITES_SLOT + 1  # Those of the control file that a state machine uses.
DISK_FULL_EXIT_CODE = errno.ENOSPC  # A node exits with this code when its disk is full.


class StagedWalFile(Struct, frozen=True):
    """A file that will replace the log. The records written to it so far are durable."""

    path: Path
    fd: int


class WalFile:
    """The log file. Writes block until they are durable."""

    def __init__(self, path: Path, faults: WalFaultInjector | None = None) -> None:
        self._path = path
        self._faults = faults or WalFaultInjector()
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o644)
        self.torn_bytes = 0  # The size of the torn tail that `load` dropped.
        _remove_staged_files(path)
        _sync_directory(path.parent)

    def load(self) -> list[bytes]:
        """Return the bodies of all records, oldest first, and truncate a torn tail.

        Also syncs the file, because a killed incarnation may have left unsynced records.

        Raises:
            WalCorruptionError: If a record other than the last is damaged.
        """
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
        """Append records, encoded with `frame_record`, to the log and sync it."""
        self._write_all(self._fd, data)
        self._faults.sync(self._fd)
        self._faults.record_synced(self._fd)

    def replace(self, data: bytes) -> None:
        """Atomically replace the whole log with `data`, records encoded with `frame_record`."""
        self.commit_staged(self.write_staged(data, "new"), b"")

    def write_staged(self, data: bytes, suffix: str) -> StagedWalFile:
        """Write records to a temporary file that can later replace the log (see `commit_staged`).

        The file is synced in chunks, so that a concurrent append does not wait for all of it. Its
        name is that of the log, followed by a dot and `suffix`.
        """
        path = self._path.with_name(f"{self._path.name}.{suffix}")
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_APPEND, 0o644)
        for start in range(0, len(data), SYNC_CHUNK_BYTES):
            self._write_all(fd, memoryview(data)[start : start + SYNC_CHUNK_BYTES])
            self._faults.sync(fd)
        return StagedWalFile(path, fd)

    def commit_staged(self, staged: StagedWalFile, data: bytes) -> None:
        """Append `data` to a file from `write_staged`, and atomically make that file the log."""
        self._write_all(staged.fd, data)
        self._faults.sync(staged.fd)
        os.replace(staged.path, self._path)
        _sync_directory(self._path.parent)
        os.close(self._fd)
        self._fd = staged.fd
        self._faults.record_synced(self._fd)

    def discard_staged(self, staged: StagedWalFile) -> None:
        """Close and delete a file from `write_staged` that will not replace the log."""
        os.close(staged.fd)
        staged.path.unlink()

    def _write_all(self, fd: int, data: bytes | memoryview) -> None:
        """Write all of `data` to `fd`. Raise OSError if a fault has filled the disk."""
        self._faults.check_space()
        view = memoryview(data)
        while view:
            view = view[os.write(fd, view) :]


class WalWriteBatch(Struct, frozen=True):
    """Records that the writer thread makes durable together.

    Attributes:
        sequence: The sequence number of the last record.
        replaces_log: Whether the records replace the log instead of being appended.
        staged: If set, the records are appended to this file, which then replaces the log.
    """

    bodies: list[bytes]
    sequence: int
    replaces_log: bool = False
    staged: StagedWalFile | None = None


class WalWriter:
    """Writes records in a background thread, with one fsync for all that are waiting.

    After each batch, `on_durable(sequence)` is called in the event loop. All records up to that
    sequence number are then durable.

    Another thread writes a compaction snapshot to a staged file. Records that arrive meanwhile are
    appended to the old log as usual, and again to the staged file before it replaces the log.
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
        self._pending: list[bytes] = []  # Unframed: the writer thread computes checksums.
        self._pending_replaces_log = False  # The pending records begin with a snapshot.
        self._is_writing = self._is_flush_scheduled = False
        self._batches: SimpleQueue[WalWriteBatch] = SimpleQueue()
        # The bodies appended since the running compaction began, or None if none is running.
        self._since_compaction: list[bytes] | None = None
        self._staged: StagedWalFile | None = None  # The compaction's file, once written.
        self._compaction_id = 0
        self.last_sequence = 0  # The sequence number of the last submitted record.
        self.sync_count = 0

    def load(self) -> list[WalRecord]:
        """Return the records of earlier incarnations, oldest first, and start the writer thread.

        Raises:
            WalCorruptionError: If a record other than the last is damaged.
        """
        records = [self._decode(body) for body in self._file.load()]
        threading.Thread(target=self._run_writer_thread, name="disk", daemon=True).start()
        return records

    @property
    def torn_bytes(self) -> int:
        """The size of the incomplete last record that `load` dropped, or 0 if there was none."""
        return self._file.torn_bytes

    def append(self, record: WalRecord) -> int:
        """Queue a record to be appended to the log and synced, and return its sequence number."""
        body = self._encode(record)
        self._pending.append(body)
        if self._since_compaction is not None:
            self._since_compaction.append(body)
        return self._schedule_flush()

    def replace(self, record: WalRecord) -> int:
        """Queue a record that replaces all earlier ones, and return its sequence number."""
        self._pending = [self._encode(record)]
        self._pending_replaces_log = True
        self._since_compaction = None  # Abandon any running compaction.
        if self._staged is not None:
            self._file.discard_staged(self._staged)
            self._staged = None
        return self._schedule_flush()

    def compact(self, record: WalRecord) -> int:
        """Start replacing the whole log with the snapshot `record`, in the background.

        The snapshot must summarize all earlier records. If an earlier snapshot is still being
        written, this call falls back to `replace`.

        Returns:
            Normally 0, which means that the caller need not wait. After the fallback, the sequence
                number that must become durable before the caller continues.
        """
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
        """Write a snapshot to a temporary file, then notify the event loop. Runs in a thread.

        `body` is the encoded snapshot. `compaction_id` lets the event loop detect that a later
        compaction has superseded this one.
        """
        with _exit_on_write_error():
            staged = self._file.write_staged(frame_record(body), str(compaction_id))
        self._loop.call_soon_threadsafe(self._on_compacted, staged, compaction_id)

    def _on_compacted(self, staged: StagedWalFile, compaction_id: int) -> None:
        """Handle the news that a background thread has written the snapshot `staged`.

        The snapshot file will replace the log with the next batch of writes. If `compaction_id` is
        not the ID of the compaction in progress, the snapshot is obsolete and is deleted instead.
        """
        if self._since_compaction is None or compaction_id != self._compaction_id:
            self._file.discard_staged(staged)
            return
        self._staged = staged
        if not self._is_flush_scheduled and not self._is_writing:
            self._submit_batch()

    def _schedule_flush(self) -> int:
        """Schedule a write of the queued records, and return the newest one's sequence number."""
        self.last_sequence += 1
        if not self._is_flush_scheduled and not self._is_writing:
            self._is_flush_scheduled = True
            self._loop.call_soon(self._submit_batch)  # After all inputs of this loop iteration.
        return self.last_sequence

    def _submit_batch(self) -> None:
        """Hand the queued records, and any finished snapshot, to the thread that writes the log."""
        self._is_flush_scheduled = False
        self._is_writing = True
        if self._staged is not None:
            assert self._since_compaction is not None
            batch = WalWriteBatch(self._since_compaction, self.last_sequence, staged=self._staged)
            self._staged = self._since_compaction = None
        else:
            batch = WalWriteBatch(self._pending, self.last_sequence, self._pending_replaces_log)
        self._batches.put(batch)
        self._pending = []
        self._pending_replaces_log = False

    def _run_writer_thread(self) -> None:
        """Write and sync each batch of records, and then notify the event loop. Never returns."""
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
        """Report that records up to `sequence` are durable, and start the next write, if any."""
        self._is_writing = False
        self.sync_count += 1
        if self._pending or self._staged is not None:
            self._submit_batch()
        self._on_durable(sequence)


@contextmanager
def _exit_on_write_error() -> Iterator[None]:
    """Exit the process on OSError, so that a node never continues after a failed write.

    The exit code is DISK_FULL_EXIT_CODE if the disk is full, and 1 otherwise.
    """
    try:
        yield
    except OSError as error:
        os.write(2, f"cannot write to the write-ahead log: {error}\n".encode())
        os._exit(DISK_FULL_EXIT_CODE if error.errno == errno.ENOSPC else 1)


def _remove_staged_files(path: Path) -> None:
    """Delete leftover temporary files that were written to replace the log at `path`."""
    for staged_path in path.parent.glob(f"{path.name}.*"):
        staged_path.unlink()


def _sync_directory(directory: Path) -> None:
    """Call fsync on a directory, so that the creation or renaming of its files is durable."""
    fd = os.open(directory, os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)


def frame_record(body: bytes) -> bytes:
    """Prefix a record's body with its length and checksum."""
    return RECORD_HEADER.pack(len(body), crc32(body)) + body


class WalCorruptionError(InfrastructureError):
    """A record that was durable is damaged."""


def parse_records(data: bytes) -> list[bytes]:
    """Return the bodies of the records in `data`, omitting a torn record at the end.

    Raises:
        WalCorruptionError: If a damaged record is followed by others.
    """
    bodies = []
    start = 0
    while start < len(data):
        body, end = _read_record(data, start)
        if body is None:
            if end < len(data) or _has_record_after(data, start):
                raise WalCorruptionError(
                    f"the record at byte {start} is damaged, and is not the last record in the log",
                    code=ErrorCode.WAL_DAMAGED,
                )
            break
        bodies.append(body)
        start = end
    return bodies


def _read_record(data: bytes, start: int) -> tuple[bytes | None, int]:
    """Return the body and the end offset of the record at offset `start`.

    The body is None if the record is truncated or its checksum does not match.
    """
    if start + RECORD_HEADER.size > len(data):
        return None, len(data)
    length, checksum = RECORD_HEADER.unpack_from(data, start)
    end = start + RECORD_HEADER.size + length
    body = data[start + RECORD_HEADER.size : end]
    if len(body) != length or crc32(body) != checksum:
        return None, min(end, len(data))
    return body, end


def _has_record_after(data: bytes, start: int) -> bool:
    """Return whether a valid log record begins anywhere after offset `start`.

    This distinguishes a corrupt record in the middle of the log from an incomplete last record.

    For speed, only offsets with a zero byte are tried. A record begins with its length, whose first
    byte is zero for any record under 16 MB. Only the snapshot at the start of the log can be
    larger. No record is empty.
    """
    last_header_offset = len(data) - RECORD_HEADER.size
    offset = data.find(b"\0", start + 1)
    while 0 <= offset <= last_header_offset:
        length = RECORD_HEADER.unpack_from(data, offset)[0]
        fits = 0 < length <= last_header_offset - offset
        if fits and _read_record(data, offset)[0] is not None:
            return True
        offset = data.find(b"\0", offset + 1)
    return False


class WalFaultInjector:
    """Applies slow-disk and full-disk faults to the WAL, inside the node's process.

    If `path` is None, no faults are injected.
    """

    def __init__(self, path: Path | None = None) -> None:
        if path is None:
            self._slots = memoryview(bytearray(8 * SLOT_COUNT)).cast("q")
        else:
            self._slots = map_slots(path, SLOT_COUNT)

    def check_space(self) -> None:
        """Raise OSError if the disk is full."""
        if self._slots[FULL_SLOT]:
            self._slots[REJECTED_WRITES_SLOT] += 1
            raise OSError(DISK_FULL_EXIT_CODE, os.strerror(DISK_FULL_EXIT_CODE))

    def sync(self, fd: int) -> None:
        """Call fsync, after the injected delay if there is one."""
        delay = self._slots[DELAY_SLOT]
        if delay:
            time.sleep(delay / SECOND)
            self._slots[DELAYED_SYNCS_SLOT] += 1
        os.fsync(fd)

    def record_synced(self, fd: int) -> None:
        """Mark the log's current size as synced, so a simulated power failure keeps that much."""
        status = os.fstat(fd)
        self._slots[INODE_SLOT] = status.st_ino
        self._slots[SYNCED_SIZE_SLOT] = status.st_size


# The following functions run on the node's host, whether or not the node is up.


def remove_wal(wal_path: str) -> int:
    """Delete a write-ahead log and its temporary files, and return how many records it held."""
    path = Path(wal_path)
    try:
        record_count = len(parse_records(path.read_bytes()))
    except (FileNotFoundError, WalCorruptionError):
        record_count = 0
    path.unlink(missing_ok=True)
    _remove_staged_files(path)
    return record_count


def set_sync_delay(wal_path: str, delay: Nanos) -> dict[str, int]:
    """Delay each of a node's future syncs by `delay`. A delay of 0 heals the fault.

    Returns:
        `{"slowed": count}` for the syncs delayed since the last call, or {} if there were none.
    """
    return _set_fault(wal_path, DELAY_SLOT, delay, DELAYED_SYNCS_SLOT, "slowed")


def set_disk_full(wal_path: str, full: bool) -> dict[str, int]:
    """Make a node's writes fail with ENOSPC if `full`, or succeed again otherwise.

    Returns:
        `{"refused": count}` for the writes rejected since the last call, or {} if there were none.
    """
    return _set_fault(wal_path, FULL_SLOT, int(full), REJECTED_WRITES_SLOT, "refused")


def _set_fault(
    wal_path: str, slot: int, value: int, counter_slot: int, counter_name: str
) -> dict[str, int]:
    """Set a node's disk fault, and return how often the fault has taken effect.

    The node reads its faults from a control file next to `wal_path`. That file is an array of
    integers. `value` is written at index `slot`. The fault's counter, at index `counter_slot`, is
    read and then reset to 0.

    Returns:
        `{counter_name: count}`, or {} if the count was 0.
    """
    path = str(Path(wal_path).with_name(DISK_CONTROL_FILE))
    count = read_slots(path, SLOT_COUNT)[counter_slot]
    write_slots(path, [(slot, value), (counter_slot, 0)])
    return {counter_name: count} if count else {}


def discard_unsynced(wal_path: str, torn: bool, fraction: float) -> dict[str, int]:
    """Simulate a power failure by truncating a write-ahead log to its synced size.

    If `torn`, keep about `fraction` (0 to 1) of the unsynced bytes, ending inside a record. A log
    that has just been replaced by a new file loses nothing, because that file was fully synced.

    Returns:
        The number of records "lost", and `"torn": 1` if unsynced bytes remain.
    """
    path = Path(wal_path)
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return {"lost": 0}

    slots = read_slots(str(path.with_name(DISK_CONTROL_FILE)), SLOT_COUNT)
    if path.stat().st_ino == slots[INODE_SLOT]:
        synced = min(slots[SYNCED_SIZE_SLOT], len(data))
    else:
        synced = len(data)

    record_ends = _find_record_ends(data)
    end = synced
    if torn and synced < len(data):
        end = synced + int(fraction * (len(data) - synced))
        if end in record_ends or end == synced:
            end += 1  # A torn write ends inside a record.

    os.truncate(path, end)
    lost = sum(record_end > end for record_end in record_ends)
    return {"lost": lost, "torn": 1} if end > synced else {"lost": lost}


def corrupt_record(wal_path: str, position: float, last: bool) -> dict[str, int]:
    """Invert a byte in the middle of one log record, and return `{"damaged": 1}`.

    If `last`, the last record is damaged. Otherwise `position`, in [0, 1), selects one of the
    others.

    Raises:
        InfrastructureError: If the log has too few records.
    """
    path = Path(wal_path)
    data = path.read_bytes() if path.exists() else b""
    record_ends = _find_record_ends(data)
    count = len(record_ends) if last else len(record_ends) - 1
    if count < 1:
        raise InfrastructureError(
            "the node's log has too few records to corrupt one", code=ErrorCode.TOO_FEW_RECORDS
        )

    index = count - 1 if last else int(position * count)
    start = record_ends[index - 1] if index else 0
    offset = (start + RECORD_HEADER.size + record_ends[index]) // 2
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(bytes([data[offset] ^ 0xFF]))
    return {"damaged": 1}


def _find_record_ends(data: bytes) -> list[int]:
    """Return the end offset of each complete record, or [] if the log is corrupt."""
    try:
        bodies = parse_records(data)
    except WalCorruptionError:
        return []
    ends = []
    end = 0
    for body in bodies:
        end += RECORD_HEADER.size + len(body)
        ends.append(end)
    return ends
