"""A process that checks a live run while it goes on, so that the checking delays nobody in it."""

from __future__ import annotations

import os
import pickle
import sys

import msgspec

from weaklink.checker.base.subprocesses import spawn
from weaklink.checker.linearizability.online import Online
from weaklink.harness.contracts.checker import Alarm
from weaklink.harness.history.history import encode
from weaklink.harness.history.op import Op

MOST_AT_ONCE = 1 << 16  # bytes


class Watcher:
    """Feeds every line to a process, and hears its alarm; neither ever waits for it.

    What the process does not take at once is kept here and given to it later. A process that ends
    by itself raises no alarm: the run is then judged at its end, as any other.
    """

    def __init__(self, online: Online) -> None:
        self._process = spawn("weaklink.checker.linearizability.online_process")
        assert self._process.stdin is not None and self._process.stdout is not None
        self.pid = self._process.pid
        self._in, self._out = self._process.stdin.fileno(), self._process.stdout.fileno()
        os.set_blocking(self._in, False)
        os.set_blocking(self._out, False)
        self._unsent = bytearray(pickle.dumps(online))
        self._heard = bytearray()
        self.alarm: Alarm | None = None
        self._is_over = False

    def feed(self, op: Op) -> None:
        """Send the next line to the process."""
        if self._is_over:
            return
        self._unsent += encode(op)
        try:
            while self._unsent:
                del self._unsent[: os.write(self._in, self._unsent[:MOST_AT_ONCE])]
        except BlockingIOError:
            pass  # it is busy judging
        except BrokenPipeError:
            self._is_over = True
        self.hear()

    def close(self) -> None:
        """End the process."""
        with self._process:  # which closes its pipes, and waits for it
            self._process.kill()

    def hear(self) -> None:
        """Take the alarm, if there is one by now."""
        try:
            self._heard += os.read(self._out, MOST_AT_ONCE)
        except BlockingIOError:
            return
        if self._heard.endswith(b"\n"):
            self.alarm = msgspec.json.decode(bytes(self._heard), type=Alarm)
            self._is_over = True


def main() -> None:
    """Judge a history while it is recorded, in the process that a Watcher feeds: the standard input
    says what to judge by, and then one op a line; the alarm goes to the standard output."""
    online: Online = pickle.load(sys.stdin.buffer)
    decoder = msgspec.json.Decoder(Op)
    for line in sys.stdin.buffer:
        online.feed(decoder.decode(line))
        if online.alarm is not None:
            sys.stdout.buffer.write(msgspec.json.encode(online.alarm) + b"\n")
            sys.stdout.buffer.flush()
            return
