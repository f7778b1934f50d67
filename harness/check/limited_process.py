"""Run checks in a child process that is killed shortly after a check's time limit.

`run_within_limits` cannot interrupt a C function, and even a small file can keep one call busy for
minutes, for example with integers whose hashes collide. Nor does it see the processes that a user's
model starts. Consecutive checks share one child process, so that they share its imports.
"""

from __future__ import annotations

import pickle
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Generic, NamedTuple, TypeVar

from weaklink.checker.base.budget import (
    TIME_MARGIN,
    LimitExceeded,
    time_limit_reached,
    wall_clock_limit,
)
from weaklink.checker.base.limited_check import OUT_OF_MEMORY
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.child_process import (
    Channel,
    ChildProcess,
    ForkedProcess,
    wait_for_messages,
)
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
    kill_after = time_limit * (1 + WORKER_STOP_SHARE) + TIME_MARGIN + REPORTING_TIME
    run_tasks = partial(_run_tasks, tasks, kill_after / SECOND)
    with DescendantProcesses() as descendants, ForkedProcess(run_tasks) as child:
        watchdog = _Watchdog(child, descendants, time_limit, kill_after)
        try:
            for kind, value in watchdog.iter_messages():
                if kind == _RAISED:
                    raise value
                if kind == _STATE:
                    state = value
                    continue
                exit_codes.append(value)
                state = None
                start = time.perf_counter()
                if len(exit_codes) == len(tasks) or watchdog.is_over_limit:
                    return exit_codes
        except KeyboardInterrupt:
            if child.poll() is None:  # Give it a moment to clean up.
                child.send_signal(signal.SIGTERM)
                wait_for_messages([child], STOP_TIMEOUT_S)
            raise
    return [*exit_codes, tasks[len(exit_codes)].on_stopped(watchdog.explain_exit(), state, start)]


class _Watchdog:
    """Enforces the limits of the process that runs the tasks.

    The child waits for an acknowledgment of each message, so the parent always knows which task is
    running.

    Attributes:
        is_over_limit: Whether the parent has killed the child for its use of CPU time.
    """

    def __init__(
        self,
        child: ChildProcess,
        descendants: DescendantProcesses,
        time_limit: Nanos,
        kill_after: float,
    ) -> None:
        self._child = child
        self._descendants = descendants
        self._time_limit = time_limit
        self._kill_after = kill_after
        self.is_over_limit = False

    def iter_messages(self) -> Iterator[tuple[int, Any]]:
        """Yield the child's messages until it exits, and enforce the limits meanwhile."""
        child = self._child
        cpu_start = 0
        wall_start = time.monotonic_ns()
        while True:
            if wait_for_messages([child], POLL_INTERVAL_S):
                try:
                    kind, value = child.channel.receive()
                except EOFError:
                    return
                yield kind, value
                if kind == _RETURNED:
                    cpu_start = self._descendants.cpu_time()
                    wall_start = time.monotonic_ns()
                with suppress(BrokenPipeError):
                    child.channel.send(None)
            elif child.poll() is not None:  # A process that it forked keeps the pipe open.
                return
            elif self._descendants.cpu_time() - cpu_start >= self._kill_after:
                self.is_over_limit = True
                child.send_signal(signal.SIGKILL)
            elif time.monotonic_ns() - wall_start >= wall_clock_limit(self._time_limit):
                # The CPU timer of `run_within_limits` does not fire in a process that sleeps. A
                # kill would be wrong, because the child may be waiting for its input or a pager.
                child.send_signal(signal.SIGPROF)

    def explain_exit(self) -> Finding:
        """Return the reason why the child exited during a task."""
        status = self._child.wait()
        if self.is_over_limit or status == -signal.SIGVTALRM:
            return time_limit_reached(self._time_limit)
        if status == -signal.SIGKILL:
            return OUT_OF_MEMORY
        message = f"the checker's process exited unexpectedly ({status})"
        return FindingCode.WORKER_CRASHED.finding(message, exit_status=status)


def _run_tasks(tasks: Sequence[LimitedTask[S]], kill_after_s: float, parent: Channel) -> None:
    """Run the tasks, and send their states and outcomes."""

    def send(kind: int, value: object) -> None:
        parent.send((kind, value))
        parent.receive()

    try:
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
