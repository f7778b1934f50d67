"""Jute, the serialization format of ZooKeeper's client protocol.

Integers are big-endian. Frames, buffers, strings and vectors start with their length, and a length
of -1 means null. kazoo has only the client's half of the format, and checks no lengths.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
INT_BYTES = 4
LONG_BYTES = 8
NULL_LENGTH = -1
MAX_FRAME_BYTES = 0xFFFFF  # The default of ZooKeeper's `jute.maxbuffer`.


class MalformedPacketError(Exception):
    """A client sent bytes that are not a valid packet."""


class JuteReader:
    """Reads the fields of one frame in order. Each method may raise MalformedPacketError."""

    def __init__(self, frame: bytes) -> None:
        self._frame = frame
        self._offset = 0

    def read_bool(self) -> bool:
        return self._take(1) != b"\0"

    def read_int(self) -> int:
        return int.from_bytes(self._take(INT_BYTES), signed=True)

    def read_long(self) -> int:
        return int.from_bytes(self._take(LONG_BYTES), signed=True)

    def read_buffer(self) -> bytes | None:
        length = self.read_int()
        return None if length == NULL_LENGTH else self._take(length)

    def read_string(self) -> str:
        """Read a string. Null reads as "", and invalid UTF-8 is replaced, as in Java."""
        return (self.read_buffer() or b"").decode(errors="replace")

    def read_vector(self, read_item: Callable[[], T]) -> list[T]:
        """Read a vector by calling `read_item` for each item. Null reads as an empty list."""
        return [read_item() for _ in range(self.read_int())]

    def _take(self, length: int) -> bytes:
        start = self._offset
        if not 0 <= length <= len(self._frame) - start:
            raise MalformedPacketError(f"the frame has no {length} bytes at offset {start}")
        self._offset += length
        return self._frame[start : self._offset]


def take_frame(buffer: bytearray) -> bytes | None:
    """Remove the first frame from `buffer` and return its content, or None if it is incomplete.

    Raises:
        MalformedPacketError: If its length is negative or too large.
    """
    if len(buffer) < INT_BYTES:
        return None
    length = int.from_bytes(buffer[:INT_BYTES], signed=True)
    if not 0 <= length <= MAX_FRAME_BYTES:
        raise MalformedPacketError(f"invalid frame length: {length}")
    end = INT_BYTES + length
    if len(buffer) < end:
        return None
    frame = bytes(buffer[INT_BYTES:end])
    del buffer[:end]
    return frame


def encode_bool(value: bool) -> bytes:
    return b"\1" if value else b"\0"


def encode_int(value: int) -> bytes:
    return value.to_bytes(INT_BYTES, signed=True)


def encode_long(value: int) -> bytes:
    return value.to_bytes(LONG_BYTES, signed=True)


def encode_buffer(value: bytes | None) -> bytes:
    return encode_int(NULL_LENGTH) if value is None else encode_int(len(value)) + value


def encode_string(value: str) -> bytes:
    return encode_buffer(value.encode())


def encode_vector(encoded_items: list[bytes]) -> bytes:
    return encode_int(len(encoded_items)) + b"".join(encoded_items)


def encode_frame(*encoded_fields: bytes) -> bytes:
    return encode_buffer(b"".join(encoded_fields))
