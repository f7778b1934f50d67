"""Run checks in a child process that is killed shortly after a check's time limit.

`run_within_limits` cannot interrupt a C function, and even a small file can keep one call busy for
minutes, for example with integers whose hashes collide. Nor does it see the processes that a user's
model starts. Consecutive checks share one child process, so that they share its imports.
"""

from __future__ import annotations

import os
import pickle
import select
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, BinaryIO, Generic, NamedTuple, NoReturn, TypeVar

from weaklink.checker.base.budget import (
    TIME_MARGIN,
    LimitExceeded,
    time_limit_reached,
    wall_clock_limit,
)
from weaklink.checker.base.limited_check import OUT_OF_MEMORY
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.check.descendants import DescendantProcesses

S = TypeVar("S")

REPORTING_TIME: Nanos = 400 * MS  # For a check that was interrupted to print its own report.
# The workers of `--jobs` need time to stop, and a longer limit allows more workers.
WORKER_STOP_SHARE = 1 / 20
POLL_INTERVAL_S = 0.05
STOP_TIMEOUT_S = 2.0
_MAX_TIMER_S = 1e8
_STATE, _RETURNED, _RAISED = range(3)


class LimitedTask(NamedTuple, Generic[S]):
    """A check for `call_in_limited_process`.

    Attributes:
        run: Does the work and returns an exit code. Its argument saves a picklable state.
        on_stopped: Returns the exit code if `run` raised LimitExceeded or its process was killed.
            Its arguments are the reason, the last state saved before a kill, and the
            `time.perf_counter()` at which the task started.
    """

    run: Callable[[Callable[[S], None]], int]
    on_stopped: Callable[[Finding, S | None, float], int]

    def call(self, save_state: Callable[[S], None]) -> int:
        """Run the task in this process, and return its exit code."""
        start = time.perf_counter()
        try:
            return self.run(save_state)
        except LimitExceeded as error:
            return self.on_stopped(error.finding, None, start)


def call_in_limited_process(tasks: Sequence[LimitedTask[S]], time_limit: Nanos) -> list[int]:
    """Run the tasks in order in a forked process, and return their exit codes.

    If the process is killed, a new one runs the remaining tasks. Exceptions from a task propagate.
    No process that the tasks start outlives this call.

    Args:
        tasks: The work.
        time_limit: The CPU time limit of each task, which the task enforces as far as it can.
    """
    if sys.stdout is not sys.__stdout__:  # A child process cannot write to a replaced stream.
        return [task.call(lambda _: None) for task in tasks]
    exit_codes: list[int] = []
    while remaining := tasks[len(exit_codes) :]:
        exit_codes += _run_until_killed(remaining, time_limit)
    return exit_codes


def _run_until_killed(tasks: Sequence[LimitedTask[S]], time_limit: Nanos) -> list[int]:
    """Run the tasks in one process, and return the exit codes of those that it started."""
    exit_codes: list[int] = []
    state = None
    start = time.perf_counter()
    with DescendantProcesses() as descendants:
        child = _CheckProcess(tasks, time_limit, descendants)
        try:
            for kind, value in child.iter_messages():
                if kind == _RAISED:
                    raise value
                if kind == _STATE:
                    state = value
                    continue
                exit_codes.append(value)
                state = None
                start = time.perf_counter()
                if len(exit_codes) == len(tasks) or child.is_over_limit:
                    return exit_codes
        except KeyboardInterrupt:
            child.interrupt()
            raise
        finally:
            child.close()
    return [*exit_codes, tasks[len(exit_codes)].on_stopped(child.explain_exit(), state, start)]


class _CheckProcess:
    """The parent's handle on a forked process that runs tasks.

    The child waits for an acknowledgment of each message. Thus the parent always knows which task
    is running, and no message hides from `select` in the pipe's read buffer.

    Attributes:
        is_over_limit: Whether the parent has killed the child for its use of CPU time.
    """

    def __init__(
        self, tasks: Sequence[LimitedTask[S]], time_limit: Nanos, descendants: DescendantProcesses
    ) -> None:
        self._time_limit = time_limit
        self._descendants = descendants
        self._kill_after = time_limit * (1 + WORKER_STOP_SHARE) + TIME_MARGIN + REPORTING_TIME
        self._exit_status: int | None = None
        self.is_over_limit = False
        read_fd, write_fd = os.pipe()
        ack_read_fd, self._ack_fd = os.pipe()
        sys.stdout.flush()
        self._pid = os.fork()
        if self._pid == 0:
            os.close(read_fd)
            os.close(self._ack_fd)
            _run_child(tasks, self._kill_after / SECOND, open(write_fd, "wb"), ack_read_fd)
        os.close(write_fd)
        os.close(ack_read_fd)
        self._pipe = open(read_fd, "rb")

    def iter_messages(self) -> Iterator[tuple[int, Any]]:
        """Yield the child's messages until it exits, and enforce the limits meanwhile."""
        cpu_start = 0
        wall_start = time.monotonic_ns()
        while True:
            if select.select([self._pipe], [], [], POLL_INTERVAL_S)[0]:
                try:
                    kind, value = pickle.load(self._pipe)
                except (EOFError, pickle.UnpicklingError):
                    return
                yield kind, value
                if kind == _RETURNED:
                    cpu_start = self._descendants.cpu_time()
                    wall_start = time.monotonic_ns()
                with suppress(BrokenPipeError):
                    os.write(self._ack_fd, b"\n")
            elif self._reap(os.WNOHANG):  # A process that it forked keeps the pipe open.
                return
            elif self._descendants.cpu_time() - cpu_start >= self._kill_after:
                self.is_over_limit = True
                os.kill(self._pid, signal.SIGKILL)
            elif time.monotonic_ns() - wall_start >= wall_clock_limit(self._time_limit):
                # The CPU timer of `run_within_limits` does not fire in a process that sleeps. A
                # kill would be wrong, because the child may be waiting for its input or a pager.
                os.kill(self._pid, signal.SIGPROF)

    def interrupt(self) -> None:
        """Give the child a moment to clean up."""
        if self._exit_status is None:
            os.kill(self._pid, signal.SIGTERM)
            select.select([self._pipe], [], [], STOP_TIMEOUT_S)

    def close(self) -> None:
        """Kill the child if it is still running, and wait for it."""
        if self._exit_status is None:
            os.kill(self._pid, signal.SIGKILL)
            self._reap()
        self._pipe.close()
        os.close(self._ack_fd)

    def explain_exit(self) -> Finding:
        """Return the reason why the child exited during a task."""
        if self.is_over_limit or self._exit_status == -signal.SIGVTALRM:
            return time_limit_reached(self._time_limit)
        if self._exit_status == -signal.SIGKILL:
            return OUT_OF_MEMORY
        message = f"the checker's process exited unexpectedly ({self._exit_status})"
        return FindingCode.WORKER_CRASHED.finding(message, exit_status=self._exit_status)

    def _reap(self, options: int = 0) -> bool:
        """Record the child's exit status, and return whether it has exited."""
        pid, status = os.waitpid(self._pid, options)
        if pid:
            self._exit_status = os.waitstatus_to_exitcode(status)
        return bool(pid)


def _run_child(
    tasks: Sequence[LimitedTask[S]], kill_after_s: float, pipe: BinaryIO, ack_fd: int
) -> NoReturn:
    """Run the tasks, send their states and outcomes to `pipe`, and exit without any cleanup."""

    def send(kind: int, value: object) -> None:
        pipe.write(pickle.dumps((kind, value)))
        pipe.flush()
        os.read(ack_fd, 1)

    try:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # The parent handles Ctrl-C.
        signal.signal(signal.SIGPROF, lambda *_: None)
        signal.signal(signal.SIGVTALRM, signal.SIG_DFL)
        for task in tasks:
            # The kernel ends this process even without /proc, or if the parent has been killed.
            signal.setitimer(signal.ITIMER_VIRTUAL, min(kill_after_s, _MAX_TIMER_S))
            exit_code = task.call(partial(send, _STATE))
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
            sys.stdout.flush()
            send(_RETURNED, exit_code)
    except BaseException as error:
        try:
            copy = pickle.loads(pickle.dumps(error))
        except Exception:  # The error cannot be pickled, so send its text.
            copy = RuntimeError(f"{type(error).__name__}: {error}")
        if isinstance(copy, Exception):  # The notes of an interrupt are shown to the user.
            copy.add_note(traceback.format_exc())
        send(_RAISED, copy)
    finally:
        os._exit(0)
