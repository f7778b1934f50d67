"""The log of the messages that a run's nodes and clients exchanged.

messages.jsonl.gz has one line per message, with the fields "sent", "received" or "lost", "by" (the
sender) and "message". Times are nanoseconds since the start of the run.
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
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.interfaces.stdio_node import StdioMessage
from weaklink.harness.results.run_directory import safe_read_bytes

MESSAGES_FILE = "messages.jsonl.gz"
MAX_LINE_BYTES = 1 << 24  # The file is untrusted, so reading is limited.
MAX_TOTAL_BYTES = 1 << 28  # After decompression.
BUFFER_BYTES = 1 << 16  # Compressed in one call.


class LoggedMessage(Struct, frozen=True):
    """A message that was `received` or `lost`. The actual sender `by` may not be `message.src`."""

    sent: Nanos
    by: NodeId
    message: StdioMessage
    received: Nanos | None = None
    lost: Nanos | None = None

    @property
    def end_time(self) -> Nanos:
        """The time at which the message was received or lost."""
        return self.received or self.lost or self.sent


class MessageLogWriter:
    """Writes a run's message log. The caller must call `close`."""

    def __init__(self, run_dir: Path) -> None:
        """Create the compressed log file in `run_dir`, replacing any existing one."""
        file = gzip.open(run_dir / MESSAGES_FILE, "wb", compresslevel=1)
        self._file = BufferedWriter(cast(Any, file), BUFFER_BYTES)

    def write(
        self, send_time: Nanos, end_time: Nanos, sender: NodeId, line: bytes, *, is_lost: bool
    ) -> None:
        """Append a message. `line` is its JSON, exactly as the sender wrote it."""
        end_key = b"lost" if is_lost else b"received"
        head = b'{"sent":%d,"%s":%d,"by":"%s","message":' % (
            send_time,
            end_key,
            end_time,
            sender.encode(),
        )
        self._file.write(head + line + b"}\n")

    def close(self) -> None:
        """Flush and close the log."""
        self._file.close()


def read_messages(run_dir: Path) -> Iterator[LoggedMessage]:
    """Yield a run's logged messages in arrival order, or nothing if it has no message log.

    A truncated or corrupt log is read up to the first error.

    Raises:
        UserError: If the log is larger than MAX_TOTAL_BYTES.
    """
    path = run_dir / MESSAGES_FILE
    if not path.exists():
        return
    decode = json.Decoder(LoggedMessage).decode
    total_bytes = 0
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
