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
from weaklink.harness.history.formatting import visible

T = TypeVar("T")
R = TypeVar("R")

FOREVER = 1e6  # seconds
STOPPING = 10.0  # seconds for a process to heal and reap what it has started


def cores() -> int:
    """How many processors this process may use."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def carry_out(
    do: Callable[[T], R],
    work: Iterable[T],
    jobs: int,
    patience: Callable[[T], float] = lambda piece: FOREVER,
) -> Iterator[tuple[int, T, R | InfrastructureError]]:
    """Each piece of work with its place and what `do` makes of it, as they are done; `jobs` at a
    time. `do` is a function of a module. A piece whose process ended, or took longer than its
    `patience` (s), comes with an InfrastructureError that says so. What `do` raises is raised here;
    leaving the loop stops all."""
    waiting = enumerate(work)
    crew = [_Worker(do) for _ in range(jobs)]
    try:
        while True:
            for worker in (worker for worker in crew if not worker.is_busy):
                for place, piece in islice(waiting, 1):
                    worker.begin(place, piece, patience(piece))
            busy = {worker.pipe: worker for worker in crew if worker.is_busy}
            if not busy:
                return
            limit = min(worker.until for worker in busy.values()) - monotonic()
            for pipe in wait(list(busy), max(0.0, min(limit, 3600.0))):
                yield busy.pop(pipe).end()  # type: ignore[call-overload]
            for worker in busy.values():
                if worker.until <= monotonic():
                    worker.kill()
                    yield worker.end()
    finally:
        for worker in crew:
            worker.stop()
        for worker in crew:
            worker.join()


def worker_lost_error(exit_status: int | None, *, timed_out: bool) -> InfrastructureError:
    """Return the error for a worker process that exited, or that was killed at its deadline."""
    if timed_out:
        message = "its worker process did not finish in time, and was killed"
        return InfrastructureError(message, code=ErrorCode.WORKER_TIMEOUT)
    message = f"its process ended ({exit_status})"
    return InfrastructureError(message, code=ErrorCode.WORKER_CRASHED, exit_status=exit_status)


class _Worker(Generic[T, R]):
    """A process that does one piece after another, and is made anew where it ended."""

    def __init__(self, do: Callable[[T], R]) -> None:
        self._do = do
        self._piece: tuple[int, T]
        self.is_busy = False
        self.until = 0.0
        self._start()

    def _start(self) -> None:
        context = get_context("forkserver")  # which imports once what all of them need
        done = getattr(self._do, "func", self._do)  # of a partial, what it calls
        context.set_forkserver_preload([done.__module__])
        self.pipe, theirs = context.Pipe()
        given = self._do, theirs, dict(os.environ), LOGGER.level, is_quiet()
        self._process = context.Process(target=_work, args=given, daemon=False)
        main, sys.modules["__main__"] = sys.modules["__main__"], ModuleType("__main__")
        try:
            with hash_seed.inherited():  # by the server, if this starts it
                self._process.start()  # which would run a script of the user's own once more
        finally:
            sys.modules["__main__"] = main
        theirs.close()

    def begin(self, place: int, piece: T, patience: float) -> None:
        """Hand over a piece."""
        self._piece, self.is_busy, self.until = (place, piece), True, monotonic() + patience
        with suppress(OSError):  # it has ended, which `end` will say
            self.pipe.send(piece)

    def end(self) -> tuple[int, T, R | InfrastructureError]:
        """What came of the piece."""
        self.is_busy = False
        try:
            is_done, answer = self.pipe.recv()
        except (EOFError, OSError):
            self._process.join()
            is_late = self.until <= monotonic()
            error = worker_lost_error(self._process.exitcode, timed_out=is_late)
            self._start()
            return *self._piece, error
        if not is_done:
            raise answer
        return *self._piece, answer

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
        deadline = monotonic() + STOPPING
        if not self.pipe.closed:
            # A signal to the process group may have killed the fork server. The worker then seems
            # to have exited while it is still saving its run, but its pipe is still open.
            wait([self.pipe], STOPPING)
            self.pipe.close()
        self._process.join(max(0.0, deadline - monotonic()))
        self._process.kill()
        self._process.join()


def _work(
    do: Callable[[Any], Any], pipe: Any, environment: dict[str, str], log_level: int, quiet: bool
) -> None:
    """What a process does from first to last, in the environment of whoever asks for it: the server
    that it comes from has an older one."""
    os.environ.clear()
    os.environ.update(environment)
    log_to_stderr(log_level)
    set_quiet(quiet)
    unshare.take_rights()  # before there are threads
    serve(do, pipe)


def _outlive_nobody() -> None:
    """End this process where the command has been killed, whatever it is at."""
    if parent := parent_process():
        wait([parent.sentinel])
        os.kill(os.getpid(), signal.SIGTERM)
        sleep(STOPPING)
        os._exit(1)


def serve(do: Callable[[Any], Any], pipe: Any, idle: float | None = None) -> None:
    """One piece after another, until nobody asks any more, or for `idle` s. Ctrl-C is the
    command's, which then stops this by SIGTERM; a live run heals and reaps whatever stops it."""

    def stop(*_: object) -> NoReturn:
        raise KeyboardInterrupt

    signal.signal(signal.SIGINT, signal.SIG_IGN)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)  # Nodes would inherit SIG_IGN.
    signal.signal(signal.SIGTERM, stop)
    Thread(target=_outlive_nobody, daemon=True).start()
    try:
        while pipe.poll(idle):
            piece = pipe.recv()
            try:
                answer = True, do(piece)
            except Exception as error:
                answer = False, error
            pipe.send(answer)
    except KeyboardInterrupt as stopped:
        for note in getattr(stopped, "__notes__", ()):  # what is kept
            sys.stderr.write(f"{visible(note)}\n")
    except (EOFError, BrokenPipeError):
        return
