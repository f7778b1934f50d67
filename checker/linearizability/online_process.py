"""Run the online checker in a subprocess, so that it does not delay a live run."""

from __future__ import annotations

import os
import pickle
import sys

import msgspec

from weaklink.checker.base.subprocesses import spawn_module, take_over_stdout
from weaklink.checker.interface import ViolationAlarm
from weaklink.checker.linearizability.online import OnlineLinearizabilityChecker
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.history.op import Op

PIPE_CHUNK_BYTES = 1 << 16


class OnlineCheckerProcess:
    """Sends ops to an online checker in a subprocess and polls for its alarm, without blocking.

    Ops that do not fit in the pipe are buffered and sent later. If the subprocess exits
    unexpectedly, there is no alarm, and the run is checked at its end as usual.
    """

    def __init__(self, checker: OnlineLinearizabilityChecker) -> None:
        self._process = spawn_module("weaklink.checker.linearizability.online_process")
        assert self._process.stdin is not None and self._process.stdout is not None
        self.pid = self._process.pid
        self._stdin_fd = self._process.stdin.fileno()
        self._stdout_fd = self._process.stdout.fileno()
        os.set_blocking(self._stdin_fd, False)
        os.set_blocking(self._stdout_fd, False)
        self._unsent = bytearray(pickle.dumps(checker))
        self._received = bytearray()
        self.alarm: ViolationAlarm | None = None
        self._is_finished = False

    def feed(self, op: Op) -> None:
        """Send the next op to the subprocess, and poll for an alarm."""
        if self._is_finished:
            return
        self._unsent += encode_jsonl_line(op)
        try:
            while self._unsent:
                del self._unsent[: os.write(self._stdin_fd, self._unsent[:PIPE_CHUNK_BYTES])]
        except BlockingIOError:
            pass  # The subprocess is busy checking.
        except BrokenPipeError:
            self._is_finished = True
        self.poll_alarm()

    def close(self) -> None:
        """Kill the subprocess."""
        with self._process:  # Closes the pipes and waits for the process.
            self._process.kill()

    def poll_alarm(self) -> None:
        """Set `alarm` if the subprocess has reported a violation."""
        try:
            self._received += os.read(self._stdout_fd, PIPE_CHUNK_BYTES)
        except BlockingIOError:
            return
        if self._received.endswith(b"\n"):
            self.alarm = msgspec.json.decode(bytes(self._received), type=ViolationAlarm)
            self._is_finished = True


def main() -> None:
    """Read a pickled checker and then JSON ops from stdin, and write any alarm to stdout."""
    alarm_fd = take_over_stdout()
    checker: OnlineLinearizabilityChecker = pickle.load(sys.stdin.buffer)
    decoder = msgspec.json.Decoder(Op)
    for line in sys.stdin.buffer:
        checker.feed(decoder.decode(line))
        if checker.alarm is not None:
            with open(alarm_fd, "wb") as pipe:
                pipe.write(msgspec.json.encode(checker.alarm) + b"\n")
            return
