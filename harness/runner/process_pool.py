"""Work in several processes at a time. One that dies or hangs costs the piece that it was at."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from multiprocessing import get_context, parent_process
from multiprocessing.connection import wait
from threading import Thread
from time import monotonic, sleep
from types import ModuleType
from typing import Any, Generic, NoReturn, TypeVar

from weaklink.harness.base import hash_seed
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import LOGGER, is_quiet, log_to_stderr, set_quiet
from weaklink.harness.drivers.live.hosts import unshare
from weaklink.harness.history.formatting import strip_control_chars

T = TypeVar("T")
R = TypeVar("R")

NO_TIMEOUT_S = 1e6  # seconds
SHUTDOWN_TIMEOUT_S = 10.0  # seconds for a process to heal and reap what it has started


def available_cpus() -> int:
    """How many processors this process may use."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def imap_unordered(
    fn: Callable[[T], R],
    items: Iterable[T],
    jobs: int,
    timeout_s: Callable[[T], float] = lambda item: NO_TIMEOUT_S,
) -> Iterator[tuple[int, T, R | InfrastructureError]]:
    """Each piece of work with its place and what `fn` makes of it, as they are done; `jobs` at a
    time. `fn` is a function of a module. A piece whose process ended, or took longer than its
    `timeout_s` (s), comes with an InfrastructureError that says so. What `fn` raises is raised here;
    leaving the loop stops all."""
    pending = enumerate(items)
    workers = [_PoolWorker(fn) for _ in range(jobs)]
    try:
        while True:
            for worker in (worker for worker in workers if not worker.is_busy):
                for index, item in islice(pending, 1):
                    worker.submit(index, item, timeout_s(item))
            busy = {worker.pipe: worker for worker in workers if worker.is_busy}
            if not busy:
                return
            wait_s = min(worker.deadline for worker in busy.values()) - monotonic()
            for pipe in wait(list(busy), max(0.0, min(wait_s, 3600.0))):
                yield busy.pop(pipe).collect_result()  # type: ignore[call-overload]
            for worker in busy.values():
                if worker.deadline <= monotonic():
                    worker.kill()
                    yield worker.collect_result()
    finally:
        for worker in workers:
            worker.stop()
        for worker in workers:
            worker.join()


def worker_lost_error(exit_status: int | None, *, timed_out: bool) -> InfrastructureError:
    """Return the error for a worker process that exited, or that was killed at its deadline."""
    if timed_out:
        message = "its worker process did not finish in time, and was killed"
        return InfrastructureError(message, code=ErrorCode.WORKER_TIMEOUT)
    message = f"its process ended ({exit_status})"
    return InfrastructureError(message, code=ErrorCode.WORKER_CRASHED, exit_status=exit_status)


class _PoolWorker(Generic[T, R]):
    """A process that does one piece after another, and is made anew where it ended."""

    def __init__(self, fn: Callable[[T], R]) -> None:
        self._fn = fn
        self._task: tuple[int, T]
        self.is_busy = False
        self.deadline = 0.0
        self._start()

    def _start(self) -> None:
        context = get_context("forkserver")  # which imports once what all of them need
        target = getattr(self._fn, "func", self._fn)  # of a partial, what it calls
        context.set_forkserver_preload([target.__module__])
        self.pipe, child_end = context.Pipe()
        args = self._fn, child_end, dict(os.environ), LOGGER.level, is_quiet()
        self._process = context.Process(target=_worker_main, args=args, daemon=False)
        main, sys.modules["__main__"] = sys.modules["__main__"], ModuleType("__main__")
        try:
            with hash_seed.fix_hash_seed_for_children():  # by the server, if this starts it
                self._process.start()  # which would run a script of the user's own once more
        finally:
            sys.modules["__main__"] = main
        child_end.close()

    def submit(self, index: int, item: T, timeout_s: float) -> None:
        """Hand over a piece."""
        self._task, self.is_busy, self.deadline = (index, item), True, monotonic() + timeout_s
        with suppress(OSError):  # it has ended, which `end` will say
            self.pipe.send(item)

    def collect_result(self) -> tuple[int, T, R | InfrastructureError]:
        """What came of the piece."""
        self.is_busy = False
        try:
            succeeded, value = self.pipe.recv()
        except (EOFError, OSError):
            self._process.join()
            timed_out = self.deadline <= monotonic()
            error = worker_lost_error(self._process.exitcode, timed_out=timed_out)
            self._start()
            return *self._task, error
        if not succeeded:
            raise value
        return *self._task, value

    def kill(self) -> None:
        """End it, whatever it does."""
        self._process.kill()

    def stop(self) -> None:
        """Ask it to heal, reap and end."""
        if self.is_busy:
            self._process.terminate()
        else:
            self.pipe.close()

    def join(self) -> None:
        """Wait for its end."""
        deadline = monotonic() + SHUTDOWN_TIMEOUT_S
        if not self.pipe.closed:
            # A signal to the process group may have killed the fork server. The worker then seems
            # to have exited while it is still saving its run, but its pipe is still open.
            wait([self.pipe], SHUTDOWN_TIMEOUT_S)
            self.pipe.close()
        self._process.join(max(0.0, deadline - monotonic()))
        self._process.kill()
        self._process.join()


def _worker_main(
    fn: Callable[[Any], Any], pipe: Any, environment: dict[str, str], log_level: int, quiet: bool
) -> None:
    """What a process does from first to last, in the environment of whoever asks for it: the server
    that it comes from has an older one."""
    os.environ.clear()
    os.environ.update(environment)
    log_to_stderr(log_level)
    set_quiet(quiet)
    unshare.enter_user_namespace()  # before there are threads
    serve_tasks(fn, pipe)


def _exit_with_parent() -> None:
    """End this process where the command has been killed, whatever it is at."""
    if parent := parent_process():
        wait([parent.sentinel])
        os.kill(os.getpid(), signal.SIGTERM)
        sleep(SHUTDOWN_TIMEOUT_S)
        os._exit(1)


def serve_tasks(fn: Callable[[Any], Any], pipe: Any, idle_timeout_s: float | None = None) -> None:
    """One piece after another, until nobody asks any more, or for `idle_timeout_s` s. Ctrl-C is the
    command's, which then stops this by SIGTERM; a live run heals and reaps whatever stops it."""

    def stop(*_: object) -> NoReturn:
        raise KeyboardInterrupt

    signal.signal(signal.SIGINT, signal.SIG_IGN)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)  # Nodes would inherit SIG_IGN.
    signal.signal(signal.SIGTERM, stop)
    Thread(target=_exit_with_parent, daemon=True).start()
    try:
        while pipe.poll(idle_timeout_s):
            item = pipe.recv()
            try:
                response = True, fn(item)
            except Exception as error:
                response = False, error
            pipe.send(response)
    except KeyboardInterrupt as interrupt:
        for note in getattr(interrupt, "__notes__", ()):  # what is kept
            sys.stderr.write(f"{strip_control_chars(note)}\n")
    except (EOFError, BrokenPipeError):
        return
