"""Check the history after each episode of a live run, and end the episodes at the first anomaly.

The checks run in a child process, so that they delay no client. They give no verdict: the run still
has its final reads, and its whole history is then checked as usual.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Self

from msgspec import json

from weaklink.checker.interface import Checker, Verdict
from weaklink.harness.base.child_process import Channel, ForkedProcess, wait_for_messages
from weaklink.harness.build.build import RunnableTest
from weaklink.harness.check.check_suite import CheckSuite
from weaklink.harness.history.history import History, encode_jsonl_line
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverStatus, StatusCallback
from weaklink.nemesis.recorded.episodes import EPISODE_END_F

# A check starts over from the first operation, so it rests for this multiple of its CPU time. The
# next one then covers all the episodes that have ended in the meantime.
REST_FACTOR = 5


class EpisodeChecks:
    """Follows a run through `update`. Create it before the driver starts any thread.

    Args:
        test: The test, whose episodes it stops.
        on_status: Receives each update as well.
    """

    def __init__(self, test: RunnableTest, on_status: StatusCallback | None) -> None:
        self._stop = test.stop_episodes
        self._on_status = on_status
        self._process = ForkedProcess(partial(_check_prefixes, test.episode_checkers))
        self._is_ready = True
        self._is_finished = False
        self._sent_count = 0
        self._scanned_count = 0
        self._ended_count = 0  # The length of the history up to the end of its latest episode.

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.close()

    def update(self, status: DriverStatus, ops: Sequence[Op]) -> None:
        """Take the result of the previous check, and start the next if an episode has ended."""
        if self._on_status:
            self._on_status(status, ops)
        if self._is_finished:
            return
        for index in range(self._scanned_count, len(ops)):
            if ops[index].f == EPISODE_END_F and not ops[index].is_client:
                self._ended_count = index + 1
        self._scanned_count = len(ops)
        try:
            self._receive_result()
            if self._is_ready and self._ended_count > self._sent_count:
                self._start_check(ops)
        except (EOFError, BrokenPipeError):  # The final check covers the rest.
            self._is_finished = True

    def _receive_result(self) -> None:
        if not wait_for_messages([self._process], 0):
            return
        has_anomaly = self._process.channel.receive()
        self._is_ready = not has_anomaly
        if has_anomaly:
            self._is_finished = True
            self._stop()

    def _start_check(self, ops: Sequence[Op]) -> None:
        new_ops = ops[self._sent_count : self._ended_count]
        self._process.channel.send(b"".join(map(encode_jsonl_line, new_ops)))
        self._sent_count = self._ended_count
        self._is_ready = False


def has_anomaly(checkers: Mapping[str, Checker], ops: Sequence[Op]) -> bool:
    """Return whether a checker finds a history invalid that ends with an episode."""
    results = CheckSuite(checkers, History(ops)).results
    return any(result.verdict == Verdict.INVALID for result in results.values())


def _check_prefixes(checkers: Mapping[str, Checker], parent: Channel) -> None:
    """Receive the history in parts, and answer each once the next may be sent."""
    decoder = json.Decoder(Op)
    ops: list[Op] = []
    with suppress(EOFError, BrokenPipeError):
        while True:
            lines = parent.receive()
            started_s = time.process_time()
            ops += decoder.decode_lines(lines)
            is_invalid = has_anomaly(checkers, ops)
            if not is_invalid:
                time.sleep(REST_FACTOR * (time.process_time() - started_s))
            parent.send(is_invalid)
