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
from weaklink.harness.contracts.stdio_node import Envelope
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import UNREADABLE
from weaklink.harness.store.run_directory import contents

FILE = "messages.jsonl.gz"
LONGEST = 1 << 24  # bytes of a line that is read: the file may be a stranger's
MOST = 1 << 28  # bytes of messages that are read
AT_ONCE = 1 << 16  # bytes that are compressed together


class Sent(Struct, frozen=True):
    """A message, `received` or `lost`. `by` sent it, perhaps in the name of `message.src`."""

    sent: Nanos
    by: NodeId
    message: Envelope
    received: Nanos | None = None
    lost: Nanos | None = None

    @property
    def ended(self) -> Nanos:
        """When it was received or lost."""
        return self.received or self.lost or self.sent


class MessageLog:
    """Writes the file. Whoever makes one must `close` it."""

    def __init__(self, folder: Path) -> None:
        file = gzip.open(folder / FILE, "wb", compresslevel=1)
        self._file = BufferedWriter(cast(Any, file), AT_ONCE)

    def write(self, sent: Nanos, ended: Nanos, by: NodeId, line: bytes, *, is_lost: bool) -> None:
        """Add a message, as its sender wrote it."""
        how = b"lost" if is_lost else b"received"
        head = b'{"sent":%d,"%s":%d,"by":"%s","message":' % (sent, how, ended, by.encode())
        self._file.write(head + line + b"}\n")

    def close(self) -> None:
        """Write what is left."""
        self._file.close()


def messages(folder: Path) -> Iterator[Sent]:
    """A run's messages by their arrival; none where it kept none. A file that was cut short ends
    where it can no longer be read. Raises UserError for one that would take minutes."""
    path = folder / FILE
    if not path.exists():
        return
    decode, unpacked = json.Decoder(Sent).decode, 0
    try:
        with gzip.open(BytesIO(contents(path))) as file:
            for line in iter(partial(file.readline, LONGEST), b""):
                unpacked += len(line)
                if unpacked > MOST:
                    raise UserError(
                        f"{path}: more than {MOST >> 20} MB of messages",
                        code=ErrorCode.RESULTS_UNREADABLE,
                    )
                yield decode(line)
    except (OSError, EOFError, ZlibError, *UNREADABLE):
        return
