"""Run the online checker in a subprocess, so that it does not delay a live run."""

from __future__ import annotations

from contextlib import suppress

import msgspec

from weaklink.checker.interface import ViolationAlarm
from weaklink.checker.linearizability.online import OnlineLinearizabilityChecker
from weaklink.harness.base.child_process import Channel, SpawnedProcess, wait_for_messages
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.history.op import Op


class OnlineCheckerProcess:
    """Sends ops to an online checker in a subprocess and polls for its alarm, without blocking.

    Ops that do not fit in the pipe are buffered and sent later. If the subprocess exits
    unexpectedly, there is no alarm, and the run is checked at its end as usual.
    """

    def __init__(self, checker: OnlineLinearizabilityChecker) -> None:
        self._process = SpawnedProcess(check_online)
        self.pid = self._process.pid
        self.alarm: ViolationAlarm | None = None
        self._is_finished = False
        self._send(checker)

    def feed(self, op: Op) -> None:
        """Send the next op to the subprocess, and poll for an alarm."""
        if not self._is_finished:
            self._send(encode_jsonl_line(op))
            self.poll_alarm()

    def close(self) -> None:
        """Kill the subprocess."""
        self._is_finished = True
        self._process.close()

    def poll_alarm(self) -> None:
        """Set `alarm` if the subprocess has reported a violation."""
        if not self._is_finished and wait_for_messages([self._process], 0):
            self._is_finished = True
            with suppress(EOFError):
                self.alarm = self._process.channel.receive()

    def _send(self, message: object) -> None:
        with suppress(BrokenPipeError):  # It may have sent an alarm before it exited.
            self._process.channel.send(message, block=False)


def check_online(parent: Channel) -> None:
    """Receive a checker and then ops as JSON, until there is an alarm to send."""
    checker: OnlineLinearizabilityChecker = parent.receive()
    decoder = msgspec.json.Decoder(Op)
    while checker.alarm is None:
        checker.feed(decoder.decode(parent.receive()))
    parent.send(checker.alarm)
