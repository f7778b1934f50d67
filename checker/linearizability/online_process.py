"""A process that checks a live run while it goes on, so that the checking delays nobody in it."""

from __future__ import annotations

import os
import pickle
import sys

import msgspec

from weaklink.checker.base.subprocesses import spawn_module
from weaklink.checker.linearizability.online import OnlineLinearizabilityChecker
from weaklink.harness.contracts.checker import ViolationAlarm
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.history.op import Op

PIPE_CHUNK_BYTES = 1 << 16  # bytes


class OnlineCheckerProcess:
    """Feeds every line to a process, and hears its alarm; neither ever waits for it.

    What the process does not take at once is kept here and given to it later. A process that ends
    by itself raises no alarm: the run is then judged at its end, as any other.
    """

    def __init__(self, checker: OnlineLinearizabilityChecker) -> None:
        self._process = spawn_module("weaklink.checker.linearizability.online_process")
        assert self._process.stdin is not None and self._process.stdout is not None
        self.pid = self._process.pid
        self._stdin_fd, self._stdout_fd = (
            self._process.stdin.fileno(),
            self._process.stdout.fileno(),
        )
        os.set_blocking(self._stdin_fd, False)
        os.set_blocking(self._stdout_fd, False)
        self._unsent = bytearray(pickle.dumps(checker))
        self._received = bytearray()
        self.alarm: ViolationAlarm | None = None
        self._is_finished = False

    def feed(self, op: Op) -> None:
        """Send the next line to the process."""
        if self._is_finished:
            return
        self._unsent += encode_jsonl_line(op)
        try:
            while self._unsent:
                del self._unsent[: os.write(self._stdin_fd, self._unsent[:PIPE_CHUNK_BYTES])]
        except BlockingIOError:
            pass  # it is busy judging
        except BrokenPipeError:
            self._is_finished = True
        self.poll_alarm()

    def close(self) -> None:
        """End the process."""
        with self._process:  # which closes its pipes, and waits for it
            self._process.kill()

    def poll_alarm(self) -> None:
        """Take the alarm, if there is one by now."""
        try:
            self._received += os.read(self._stdout_fd, PIPE_CHUNK_BYTES)
        except BlockingIOError:
            return
        if self._received.endswith(b"\n"):
            self.alarm = msgspec.json.decode(bytes(self._received), type=ViolationAlarm)
            self._is_finished = True


def main() -> None:
    """Judge a history while it is recorded, in the process that a Watcher feeds: the standard input
    says what to judge by, and then one op a line; the alarm goes to the standard output."""
    checker: OnlineLinearizabilityChecker = pickle.load(sys.stdin.buffer)
    decoder = msgspec.json.Decoder(Op)
    for line in sys.stdin.buffer:
        checker.feed(decoder.decode(line))
        if checker.alarm is not None:
            sys.stdout.buffer.write(msgspec.json.encode(checker.alarm) + b"\n")
            sys.stdout.buffer.flush()
            return
