"""A run's messages: who sent what to whom, and when it arrived, if ever.

`messages.jsonl.gz` has a line for each: {"sent": ns since the run's start, "received" or "lost":
ns, "by": who sent it, "message": what was sent}.
"""

from __future__ import annotations

import gzip
from collections.abc import Iterator
from functools import partial
from io import BufferedWriter, BytesIO
from pathlib import Path
from typing import Any, cast
from zlib import error as ZlibError

from msgspec import Struct, json

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.contracts.stdio_node import StdioMessage
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.store.run_directory import safe_read_bytes

MESSAGES_FILE = "messages.jsonl.gz"
MAX_LINE_BYTES = 1 << 24  # bytes of a line that is read: the file may be a stranger's
MAX_TOTAL_BYTES = 1 << 28  # bytes of messages that are read
BUFFER_BYTES = 1 << 16  # bytes that are compressed together


class LoggedMessage(Struct, frozen=True):
    """A message, `received` or `lost`. `by` sent it, perhaps in the name of `message.src`."""

    sent: Nanos
    by: NodeId
    message: StdioMessage
    received: Nanos | None = None
    lost: Nanos | None = None

    @property
    def end_time(self) -> Nanos:
        """When it was received or lost."""
        return self.received or self.lost or self.sent


class MessageLogWriter:
    """Writes the file. Whoever makes one must `close` it."""

    def __init__(self, run_dir: Path) -> None:
        file = gzip.open(run_dir / MESSAGES_FILE, "wb", compresslevel=1)
        self._file = BufferedWriter(cast(Any, file), BUFFER_BYTES)

    def write(
        self, send_time: Nanos, end_time: Nanos, sender: NodeId, line: bytes, *, is_lost: bool
    ) -> None:
        """Add a message, as its sender wrote it."""
        end_key = b"lost" if is_lost else b"received"
        head = b'{"sent":%d,"%s":%d,"by":"%s","message":' % (
            send_time,
            end_key,
            end_time,
            sender.encode(),
        )
        self._file.write(head + line + b"}\n")

    def close(self) -> None:
        """Write what is left."""
        self._file.close()


def read_messages(run_dir: Path) -> Iterator[LoggedMessage]:
    """A run's messages by their arrival; none where it kept none. A file that was cut short ends
    where it can no longer be read. Raises UserError for one that would take minutes."""
    path = run_dir / MESSAGES_FILE
    if not path.exists():
        return
    decode, total_bytes = json.Decoder(LoggedMessage).decode, 0
    try:
        with gzip.open(BytesIO(safe_read_bytes(path))) as file:
            for line in iter(partial(file.readline, MAX_LINE_BYTES), b""):
                total_bytes += len(line)
                if total_bytes > MAX_TOTAL_BYTES:
                    raise UserError(
                        f"{path}: more than {MAX_TOTAL_BYTES >> 20} MB of messages",
                        code=ErrorCode.RESULTS_UNREADABLE,
                    )
                yield decode(line)
    except (OSError, EOFError, ZlibError, *JSON_DECODE_ERRORS):
        return
