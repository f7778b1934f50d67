"""Index a capture file, so that only the events near an anomaly have to be decoded."""

from __future__ import annotations

import mmap
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from weaklink.harness.base.durations import Nanos
from weaklink.harness.drivers.live.capture.writer import (
    EVENT_HEADER,
    FILE_HEADER,
    STEP_KINDS,
    STOP_REASONS,
    EventBody,
)
from weaklink.harness.recording.focus import TimeWindow

_EVENT_COLUMNS = np.dtype([("kind", "u1"), ("size", "u4"), ("time", "i8"), ("cause", "i8")])
_decode_body = msgspec.msgpack.Decoder(EventBody).decode


class CapturedEvent(Struct, frozen=True, gc=False):
    """An event that `CaptureWriter.append` captured."""

    kind: int
    time: Nanos
    cause: Nanos
    body: EventBody


class CaptureReader:
    """The whole events of a capture file whose writers have ended.

    Args:
        path: The file.
        writers: How many processes should have written to it.

    Attributes:
        problem: Why events may be missing, or "" if the capture is complete.
        kinds: The kind of each event.
        times: The time of each event, in ascending order.
        causes: The cause of each event.
        is_step: Whether each event is a step.
    """

    def __init__(self, path: Path, writers: int) -> None:
        self._data, self.problem = _map_file(path, writers)
        headers = np.frombuffer(_collect_headers(self._data), _EVENT_COLUMNS)
        self.kinds = headers["kind"]
        self.times = headers["time"]
        self.causes = headers["cause"]
        self.is_step = np.isin(self.kinds, STEP_KINDS)
        sizes = headers["size"] + EVENT_HEADER.size
        self._offsets = FILE_HEADER.size + np.cumsum(sizes) - sizes

    def read_events(self, is_selected: NDArray[np.bool_]) -> Iterator[CapturedEvent]:
        """Yield the selected events in order. `is_selected` has an item for each event."""
        for offset in self._offsets[is_selected].tolist():
            kind, size, time, cause = EVENT_HEADER.unpack_from(self._data, offset)
            start = offset + EVENT_HEADER.size
            yield CapturedEvent(kind, time, cause, _decode_body(self._data[start : start + size]))


def select_in_windows(times: NDArray[np.int64], windows: Sequence[TimeWindow]) -> NDArray[np.bool_]:
    """Return whether each time is in one of the disjoint, ordered windows."""
    begun = np.searchsorted([start for start, _ in windows], times, side="right")
    ended = np.searchsorted([end for _, end in windows], times, side="left")
    return begun > ended


def _map_file(path: Path, writers: int) -> tuple[mmap.mmap | bytes, str]:
    """Return the used part of a capture file, and why it is incomplete or ""."""
    try:
        with path.open("rb") as file:
            end, actual_writers, stop_code = FILE_HEADER.unpack(file.read(FILE_HEADER.size))
            data = mmap.mmap(file.fileno(), min(end, path.stat().st_size), access=mmap.ACCESS_READ)
    except (OSError, struct.error):
        return b"", "its file could not be read"
    if len(data) < end:
        return data, "its file was truncated"
    if actual_writers < writers:
        return data, "a process could not open its file"
    return data, STOP_REASONS.get(stop_code, "")


def _collect_headers(data: mmap.mmap | bytes) -> bytearray:
    """Concatenate the headers of all whole events."""
    headers = bytearray()
    header_size = EVENT_HEADER.size
    data_size = len(data)
    offset = FILE_HEADER.size
    while offset + header_size <= data_size:
        header = data[offset : offset + header_size]
        offset += header_size + EVENT_HEADER.unpack(header)[1]
        if offset <= data_size:
            headers += header
    return headers
