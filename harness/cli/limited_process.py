"""Run a check in a child process that the kernel kills shortly after the time limit.

`run_within_limits` cannot interrupt a C function, and one call that parses a huge file can take
many seconds. Freeing the objects afterwards takes seconds too. A child process needs neither.
"""

from __future__ import annotations

import math
import os
import pickle
import resource
import select
import signal
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, BinaryIO, NoReturn, TypeVar

from weaklink.checker.base.budget import TIME_MARGIN, time_limit_reached
from weaklink.checker.base.limited_check import OUT_OF_MEMORY
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.findings import Finding, FindingCode

S = TypeVar("S")

REPORTING_TIME: Nanos = 200 * MS  # For a check that was interrupted to print its own report.
STOP_TIMEOUT_S = 2.0
_STATE, _RETURNED, _RAISED = range(3)


def call_in_limited_process(
    fn: Callable[[Callable[[S], None]], int],
    time_limit: Nanos,
    on_killed: Callable[[Finding, S | None], int],
) -> int:
    """Call `fn` in a forked process, and return its exit code. Exceptions from `fn` propagate.

    Args:
        fn: The work. Its argument is a function with which it saves a picklable state.
        time_limit: The CPU time limit that `fn` enforces by itself as far as it can.
        on_killed: Called with the reason and the last saved state if the process was killed.
            Returns the exit code.
    """
    kill_after_s = math.ceil((time_limit + TIME_MARGIN + REPORTING_TIME) / SECOND)
    read_fd, write_fd = os.pipe()
    sys.stdout.flush()
    if (pid := os.fork()) == 0:
        os.close(read_fd)
        _run_child(fn, kill_after_s, open(write_fd, "wb"))
    os.close(write_fd)
    messages: dict[int, Any] = {}
    with open(read_fd, "rb") as pipe:
        try:
            with suppress(EOFError, pickle.UnpicklingError):
                while True:
                    messages.update([pickle.load(pipe)])
        except BaseException:
            os.kill(pid, signal.SIGTERM)  # The child stops its own workers, and then responds.
            select.select([pipe], [], [], STOP_TIMEOUT_S)
            os.kill(pid, signal.SIGKILL)
            raise
        finally:
            _, status, usage = os.wait4(pid, 0)
    if _RAISED in messages:
        raise messages[_RAISED]
    if _RETURNED in messages:
        return int(messages[_RETURNED])
    exit_status = os.waitstatus_to_exitcode(status)
    if exit_status != -signal.SIGKILL:
        message = f"the checker's process exited unexpectedly ({exit_status})"
        reason = FindingCode.WORKER_CRASHED.finding(message, exit_status=exit_status)
    elif (usage.ru_utime + usage.ru_stime) * SECOND >= time_limit:
        reason = time_limit_reached(time_limit)
    else:
        reason = OUT_OF_MEMORY
    return on_killed(reason, messages.get(_STATE))


def _run_child(fn: Callable[..., int], kill_after_s: int, pipe: BinaryIO) -> NoReturn:
    """Call `fn`, send its states and its outcome to `pipe`, and exit without any cleanup."""

    def send(kind: int, value: object) -> None:
        pipe.write(pickle.dumps((kind, value)))
        pipe.flush()

    try:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # The parent handles Ctrl-C.
        with suppress(ValueError, OverflowError):  # The limit is already lower, or is too large.
            resource.setrlimit(resource.RLIMIT_CPU, (kill_after_s, kill_after_s))
        exit_code = fn(partial(send, _STATE))
        sys.stdout.flush()
        send(_RETURNED, exit_code)
    except BaseException as error:
        try:
            copy = pickle.loads(pickle.dumps(error))
        except Exception:
            copy = RuntimeError(f"{type(error).__name__}: {error}")
        if isinstance(copy, Exception):  # The notes of an interrupt are shown to the user.
            copy.add_note(traceback.format_exc())
        send(_RAISED, copy)
    finally:
        os._exit(0)
