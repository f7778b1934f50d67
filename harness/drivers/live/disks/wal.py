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
from weaklink.harness.contracts.state_machine import Record
from weaklink.harness.drivers.live.control_file import mapped, set_words, words

HEAD = struct.Struct(">II")
PART = 1 << 20  # bytes of a large file that are made durable at a time

FILE = "disk"  # the name of the control file, in a node's folder
DELAY, FULL, INODE, SYNCED, SLOWED, REFUSED = range(6)  # places of its words
NO_ROOM = errno.ENOSPC  # how a node's process ends that finds no room


class Aside(Struct, frozen=True):
    """A file that is to take the place of another: its records so far are durable."""

    path: Path
    fd: int


class WriteAheadFile:
    """The file itself; every method returns when its change is durable."""

    def __init__(self, path: Path, faults: DiskFaults | None = None) -> None:
        self._path = path
        self._faults = faults or DiskFaults()
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o644)
        self.dropped = 0  # bytes of a torn tail that loading dropped
        _clear(path)
        _sync_folder(path.parent)

    def load(self) -> list[bytes]:
        """The bodies of the records, oldest first, durable from now on: who was killed may have
        left some that were only written. Cuts a torn tail off the file. Raises Damaged, naming the
        file and the byte."""
        data = self._path.read_bytes()
        try:
            bodies = intact(data)
        except Damaged as damage:
            raise Damaged(f"{self._path}: {damage}", code=ErrorCode.WAL_DAMAGED) from None
        good = sum(len(body) + HEAD.size for body in bodies)
        self.dropped = len(data) - good
        if self.dropped:
            os.ftruncate(self._fd, good)
        os.fsync(self._fd)
        self._faults.is_synced(self._fd)
        return bodies

    def append(self, data: bytes) -> None:
        """Add framed records."""
        self._write(self._fd, data)
        self._faults.sync(self._fd)
        self._faults.is_synced(self._fd)

    def replace(self, data: bytes) -> None:
        """Put framed records in place of all there were; a crash leaves either the old or the
        new."""
        self.switch(self.write_aside(data, "new"), b"")

    def write_aside(self, data: bytes, suffix: str) -> Aside:
        """Write framed records to a file beside this one, a part at a time, so that an append to
        this one meanwhile need not wait for all of it."""
        path = self._path.with_name(f"{self._path.name}.{suffix}")
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_APPEND, 0o644)
        for start in range(0, len(data), PART):
            self._write(fd, memoryview(data)[start : start + PART])
            self._faults.sync(fd)
        return Aside(path, fd)

    def switch(self, aside: Aside, data: bytes) -> None:
        """Add framed records to a file written aside, and put it in this one's place."""
        self._write(aside.fd, data)
        self._faults.sync(aside.fd)
        os.replace(aside.path, self._path)
        _sync_folder(self._path.parent)
        os.close(self._fd)
        self._fd = aside.fd
        self._faults.is_synced(self._fd)

    def drop(self, aside: Aside) -> None:
        """A file written aside is not wanted any more."""
        os.close(aside.fd)
        aside.path.unlink()

    def _write(self, fd: int, data: bytes | memoryview) -> None:
        self._faults.find_room()
        view = memoryview(data)
        while view:
            view = view[os.write(fd, view) :]


class Job(Struct, frozen=True):
    """Work for the disk's thread: bodies to append; or to put in place of all there is (`afresh`);
    or to add to what was written aside, which then takes the file's place."""

    bodies: list[bytes]
    mark: int
    afresh: bool = False
    aside: Aside | None = None


class Disk:
    """Makes records durable in a thread of its own, all that have come in the meantime with one
    fsync, and calls `durable(mark)` in the loop: every record up to that mark is in the file.

    A record that stands for all before it and says nothing new (`compact`) is written aside by
    another thread. What comes meanwhile goes to the old file as ever, and once more to the new one
    before that takes its place.
    """

    def __init__(
        self,
        path: Path,
        record: Any,
        loop: AbstractEventLoop,
        durable: Callable[[int], None],
        faults: DiskFaults | None = None,
    ) -> None:
        self._file = WriteAheadFile(path, faults)
        self._encode = msgspec.msgpack.Encoder().encode
        self._decode = msgspec.msgpack.Decoder(record).decode
        self._loop = loop
        self._durable = durable
        self._waiting: list[bytes] = []  # bodies; the checksum of a large one is the thread's work
        self._afresh = False  # the records that wait begin with a snapshot
        self._busy = self._due = False
        self._jobs: SimpleQueue[Job] = SimpleQueue()
        self._since: list[bytes] | None = None  # bodies since a compaction that is under way
        self._aside: Aside | None = None  # its file, when that is ready
        self._compaction = 0
        self.mark = 0  # of the last record that was handed in
        self.syncs = 0

    def load(self) -> list[Record]:
        """What earlier incarnations persisted, oldest first. Raises Damaged."""
        records = [self._decode(body) for body in self._file.load()]
        threading.Thread(target=self._work, name="disk", daemon=True).start()
        return records

    @property
    def dropped(self) -> int:
        """Bytes of a torn record that loading dropped."""
        return self._file.dropped

    def append(self, record: Record) -> int:
        """Take a record to be made durable at the end of this turn of the loop; its mark."""
        body = self._encode(record)
        self._waiting.append(body)
        if self._since is not None:
            self._since.append(body)
        return self._taken()

    def replace(self, record: Record) -> int:
        """Write a record that replaces everything before it; returns its mark."""
        self._waiting = [self._encode(record)]
        self._afresh = True
        self._since = None  # a compaction that is under way is not wanted any more
        if self._aside is not None:
            self._file.drop(self._aside)
            self._aside = None
        return self._taken()

    def compact(self, record: Record) -> int:
        """Take a record that says what all before it say. Nobody need wait for it (0), unless
        another such record is still being written: then for this mark."""
        if self._since is not None or self._afresh:
            return self.replace(record)
        self._since = []
        self._compaction += 1
        work = (self._encode(record), self._compaction)
        threading.Thread(
            target=self._write_aside, args=work, name="compaction", daemon=True
        ).start()
        return 0

    def _write_aside(self, body: bytes, compaction: int) -> None:
        with _or_end():
            aside = self._file.write_aside(framed(body), str(compaction))
        self._loop.call_soon_threadsafe(self._written, aside, compaction)

    def _written(self, aside: Aside, compaction: int) -> None:
        if self._since is None or compaction != self._compaction:
            self._file.drop(aside)
            return
        self._aside = aside
        if not self._due and not self._busy:
            self._hand_over()

    def _taken(self) -> int:
        self.mark += 1
        if not self._due and not self._busy:
            self._due = True
            self._loop.call_soon(self._hand_over)  # after all inputs of this turn
        return self.mark

    def _hand_over(self) -> None:
        self._due, self._busy = False, True
        if self._aside is not None:
            assert self._since is not None
            job = Job(self._since, self.mark, aside=self._aside)
            self._aside = self._since = None
        else:
            job = Job(self._waiting, self.mark, self._afresh)
        self._jobs.put(job)
        self._waiting, self._afresh = [], False

    def _work(self) -> None:
        while True:
            job = self._jobs.get()
            data = b"".join([framed(body) for body in job.bodies])
            with _or_end():
                if job.aside is not None:
                    self._file.switch(job.aside, data)
                elif job.afresh:
                    self._file.replace(data)
                else:
                    self._file.append(data)
            self._loop.call_soon_threadsafe(self._done, job.mark)

    def _done(self, mark: int) -> None:
        self._busy = False
        self.syncs += 1
        if self._waiting or self._aside is not None:
            self._hand_over()
        self._durable(mark)


@contextmanager
def _or_end() -> Iterator[None]:
    """A node that cannot write must not go on as if it had. How its process ends says why."""
    try:
        yield
    except OSError as error:
        os.write(2, f"cannot write the write-ahead file: {error}\n".encode())
        os._exit(NO_ROOM if error.errno == errno.ENOSPC else 1)


def _clear(path: Path) -> None:
    """Take away what was written aside and never took the file's place."""
    for left in path.parent.glob(f"{path.name}.*"):
        left.unlink()


def _sync_folder(folder: Path) -> None:
    fd = os.open(folder, os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)


def framed(body: bytes) -> bytes:
    """A record as bytes of the file."""
    return HEAD.pack(len(body), crc32(body)) + body


class Damaged(InfrastructureError):
    """A record that was durable cannot be read any more."""


def intact(data: bytes) -> list[bytes]:
    """The bodies of the records in `data`, without a torn one at the end. Raises Damaged, which
    says at which byte, where a record that does not match its checksum has others behind it."""
    bodies, start = [], 0
    while start < len(data):
        body, end = _record(data, start)
        if body is None:
            if end < len(data) or _is_any_behind(data, start):
                raise Damaged(
                    f"the record at byte {start} is damaged, and others follow it",
                    code=ErrorCode.WAL_DAMAGED,
                )
            break
        bodies.append(body)
        start = end
    return bodies


def _record(data: bytes, start: int) -> tuple[bytes | None, int]:
    """The body of the record at this byte, None where it is cut short or does not match; and where
    it ends."""
    if start + HEAD.size > len(data):
        return None, len(data)
    length, check = HEAD.unpack_from(data, start)
    end = start + HEAD.size + length
    body = data[start + HEAD.size : end]
    return (body if len(body) == length and crc32(body) == check else None), min(end, len(data))


def _is_any_behind(data: bytes, start: int) -> bool:
    """Whether a whole record begins anywhere behind this byte: then it is not the file that ends
    here, but a length that is wrong. (No record is empty; one of 16 MB or more, whose length does
    not begin with a zero, is a snapshot, and those only stand at the beginning.)"""
    at = start
    while 0 <= (at := data.find(b"\0", at + 1)) <= len(data) - HEAD.size:
        length = HEAD.unpack_from(data, at)[0]
        if 0 < length <= len(data) - at - HEAD.size and _record(data, at)[0] is not None:
            return True
    return False


class DiskFaults:
    """The faults of a node's disk, in the node's own process: slow syncs, and no room for its
    write-ahead file."""

    def __init__(self, path: Path | None = None) -> None:
        self._words = memoryview(bytearray(48)).cast("q") if path is None else mapped(path, 6)

    def find_room(self) -> None:
        """Raise OSError where the disk is full."""
        if self._words[FULL]:
            self._words[REFUSED] += 1
            raise OSError(NO_ROOM, os.strerror(NO_ROOM))

    def sync(self, fd: int) -> None:
        """Make what was written to this file durable, in its time."""
        delay = self._words[DELAY]
        if delay:
            time.sleep(delay / SECOND)
            self._words[SLOWED] += 1
        os.fsync(fd)

    def is_synced(self, fd: int) -> None:
        """Note that all data written to the file at its final place is durable."""
        status = os.fstat(fd)
        self._words[INODE], self._words[SYNCED] = status.st_ino, status.st_size


# --- on the host of a node, whether or not it runs; paths are of its write-ahead file


def remove(file: str) -> int:
    """Take away a write-ahead file; how many records it held."""
    path = Path(file)
    try:
        held = len(intact(path.read_bytes()))
    except (FileNotFoundError, Damaged):
        held = 0
    path.unlink(missing_ok=True)
    _clear(path)
    return held


def slow(wal: str, delay: Nanos) -> dict[str, int]:
    """Delay each sync by so much (ns); returns how many syncs were delayed since the last call."""
    return _set(wal, DELAY, delay, SLOWED, "slowed")


def fill(wal: str, full: bool) -> dict[str, int]:
    """Make the disk full, or free it again; returns how many writes failed since the last call."""
    return _set(wal, FULL, int(full), REFUSED, "refused")


def _set(wal: str, place: int, value: int, counter: int, name: str) -> dict[str, int]:
    path = str(Path(wal).with_name(FILE))
    count = words(path, 6)[counter]
    set_words(path, [(place, value), (counter, 0)])
    return {name: count} if count else {}


def lose_unsynced(wal: str, torn: bool, share: float) -> dict[str, int]:
    """Cut off what was not synced; or, if `torn`, some of it (a `share` from 0 to 1), within a
    record. How many records are lost, and whether one is torn. (A file that was about to take this
    one's place stands there with all that it has, or not at all.)"""
    path = Path(wal)
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return {"lost": 0}
    state = words(str(path.with_name(FILE)), 6)
    end = synced = (
        min(state[SYNCED], len(data)) if path.stat().st_ino == state[INODE] else len(data)
    )
    ends = _ends(data)
    if torn and synced < len(data):
        end = synced + int(share * (len(data) - synced))
        end += end in ends or end == synced
    os.truncate(path, end)
    lost = sum(whole > end for whole in ends)
    return {"lost": lost, **({"torn": 1} if end > synced else {})}


def corrupt(wal: str, place: float, last: bool) -> dict[str, int]:
    """Change a byte in the middle of a record: of the one at this place among all but the last, or
    of the last. Raises InfrastructureError where there are too few."""
    path = Path(wal)
    data = path.read_bytes() if path.exists() else b""
    ends = _ends(data)
    count = len(ends) - (not last)
    if count < 1:
        raise InfrastructureError("it has too few records", code=ErrorCode.TOO_FEW_RECORDS)
    number = count - 1 if last else int(place * count)
    start = ends[number - 1] if number else 0
    at = (start + HEAD.size + ends[number]) // 2
    with path.open("r+b") as file:
        file.seek(at)
        file.write(bytes([data[at] ^ 0xFF]))
    return {"damaged": 1}


def _ends(data: bytes) -> list[int]:
    """The offset at which each whole record ends."""
    try:
        bodies = intact(data)
    except Damaged:
        return []
    ends, end = [], 0
    for body in bodies:
        end += HEAD.size + len(body)
        ends.append(end)
    return ends
