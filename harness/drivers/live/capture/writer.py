"""The raw capture of a live run of state machines: every input, and every message that was sent.

Each node appends to its own file, across restarts, and the clients share one. The files are mapped
into memory, so an event costs no system call and survives SIGKILL. They are not redacted.

Times are readings of the machine's monotonic clock, which clock faults do not affect. No two events
of a file have the same time. Each frame carries the time of its SEND event, which therefore
identifies the message, however many others have the same content.
"""

from __future__ import annotations

import mmap
import os
import struct
from pathlib import Path
from time import monotonic_ns
from typing import Any

import msgspec
from msgspec import Raw, Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId

MAX_CAPTURE_BYTES = 64 << 20  # For each file.
# A capture leaves this much of the disk to the history and the write-ahead logs.
MIN_FREE_BYTES = 256 << 20
_GROWTH_BYTES = 256 << 10

# The kinds of events. They are plain integers because looking up an enum member is slower.
START = 1  # The payload is (the name of the node's random stream, the recovered records).
TIMER = 2  # The payload is the timer's name.
RECEIVE = 3  # The payload is the message, and the cause is its SEND event.
INVOKE = 4  # The payload is the history index of the invocation.
SEND = 5  # The payload is the message, and the cause is the step that sent it.
COMPLETE = 6  # The payload is the history index of the invocation, and the cause is the step.
DISCARD = 7  # A message arrived for a client that had been retired. The cause is its SEND event.
STEP_KINDS = (START, TIMER, RECEIVE, INVOKE)  # These are captured before the step runs.

# The header has the end of the last whole event, the number of writers so far, and a stop code.
FILE_HEADER = struct.Struct("=3q")
_END_SLOT, _WRITERS_SLOT, _STOP_SLOT = range(3)
EVENT_HEADER = struct.Struct("=BIqq")  # The kind, the size of the body, the time and the cause.

_LIMIT_REACHED = 1
_DISK_FULL = 2
_WRITE_FAILED = 3
STOP_REASONS = {
    _LIMIT_REACHED: "it reached its size limit",
    _DISK_FULL: "the disk was nearly full",
    _WRITE_FAILED: "an event could not be written",
}


class EventBody(Struct, frozen=True, array_like=True, gc=False):
    """The part of an event that is decoded only if it is needed.

    Attributes:
        actor: The node or client at which the event happened.
        peer: The other end of a message, or "".
        now: The clock reading that a node's step received, including clock faults.
        payload: Depends on the kind of the event.
    """

    actor: NodeId
    peer: NodeId
    now: Nanos
    payload: Raw


def get_capture_path(directory: Path, owner: str) -> Path:
    """Return the capture file of a node, or of all clients if `owner` is CLIENTS."""
    return directory / f"{owner}.capture"


class CaptureWriter:
    """Appends events to a capture file. After any problem, it stops instead of raising.

    Args:
        path: The file, which an earlier incarnation may have begun. None captures nothing.
        limit: The maximum size of the file, in bytes.
    """

    def __init__(self, path: Path | None, limit: int = MAX_CAPTURE_BYTES) -> None:
        self._encode = msgspec.msgpack.Encoder().encode
        self._last_time = 0
        self._is_open = False
        if path is None:
            return
        self._path = path
        try:
            with path.open("ab+") as file:
                if file.tell() == 0:
                    file.write(FILE_HEADER.pack(FILE_HEADER.size, 0, 0))
                file.truncate(limit)  # The file is sparse.
                self._map = mmap.mmap(file.fileno(), limit)
        except OSError:
            return  # The reader notices that a writer is missing.
        self._is_open = True
        self._header = memoryview(self._map)[: FILE_HEADER.size].cast("q")
        self._header[_WRITERS_SLOT] += 1
        self._end = self._header[_END_SLOT]
        self._allocated = self._end
        if self._header[_STOP_SLOT]:
            self.close()

    def append(
        self, kind: int, cause: Nanos, actor: NodeId, peer: NodeId, now: Nanos, payload: Any
    ) -> Nanos:
        """Capture an event.

        Args:
            kind: A constant such as SEND.
            cause: The time of the event that caused this one, or 0.
            actor: See `EventBody`.
            peer: See `EventBody`.
            now: See `EventBody`.
            payload: See `EventBody`.

        Returns:
            The time of the event, even if the capture has stopped.
        """
        time = monotonic_ns()
        if time <= self._last_time:
            time = self._last_time + 1
        self._last_time = time
        if not self._is_open:
            return time
        try:
            body = self._encode((actor, peer, now, payload))
            event = EVENT_HEADER.pack(kind, len(body), time, cause) + body
            end = self._end + len(event)
            if end <= self._allocated or self._allocate(end):
                self._map[self._end : end] = event
                self._header[_END_SLOT] = end  # A kill before this line leaves no partial event.
                self._end = end
        except Exception:  # The capture must not crash the node. The recording gets a note.
            self._stop(_WRITE_FAILED)
        return time

    def close(self) -> None:
        """Unmap the file. Later events are not captured."""
        if self._is_open:
            self._is_open = False
            self._header.release()
            self._map.close()

    def _allocate(self, end: int) -> bool:
        """Allocate disk space up to `end`, or stop the capture and return False.

        On a full disk, storing to an unallocated page would kill the process with SIGBUS.
        """
        if end > len(self._map):
            self._stop(_LIMIT_REACHED)
            return False
        size = min(end + _GROWTH_BYTES, len(self._map)) - self._allocated
        disk = os.statvfs(self._path)
        if disk.f_bavail * disk.f_frsize < size + MIN_FREE_BYTES:
            self._stop(_DISK_FULL)
            return False
        with self._path.open("rb+") as file:
            file.seek(self._allocated)
            file.write(bytes(size))
        self._allocated += size
        return True

    def _stop(self, code: int) -> None:
        self._header[_STOP_SLOT] = code
        self.close()
