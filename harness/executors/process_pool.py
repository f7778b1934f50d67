"""A process pool in which a worker that crashes or hangs loses only its current task."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import chdir, closing, contextmanager, suppress
from itertools import islice
from multiprocessing import forkserver, get_context, parent_process
from multiprocessing.connection import wait
from threading import Thread
from time import monotonic, sleep
from types import ModuleType
from typing import Any, Generic, NoReturn, TypeVar

from msgspec import Struct

from weaklink.harness.base import hash_seed
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.interpreter import tune_interpreter
from weaklink.harness.base.log import (
    LOGGER,
    escape_workflow_commands,
    is_quiet,
    log_to_stderr,
    set_quiet,
)
from weaklink.harness.base.project_imports import make_import_variables
from weaklink.harness.base.text import strip_control_chars
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.machine.installer.client_libraries import LibraryConflictError

T = TypeVar("T")
R = TypeVar("R")

POLL_INTERVAL_S = 0.5
NO_TIMEOUT_S = 1e6  # Effectively unlimited.
SHUTDOWN_TIMEOUT_S = 10.0  # The time for a worker to heal faults and stop its nodes.
# An older worker is replaced between two tasks, because its memory grows with each live run.
MAX_WORKER_AGE_S = 300.0
# A worker exits with this status if an earlier task has made it unfit for the current one.
EXIT_NEEDS_NEW_WORKER = os.EX_TEMPFAIL

_preloaded_modules: list[str] = []
_parent_pipes: list[Any] = []  # In a worker, the pipe to the pool.


class _Progress(Struct, frozen=True):
    """A message from a worker that is still busy."""

    value: Any


def send_progress(value: object) -> None:
    """Pass `value` from a task to the pool's `on_progress`. Outside a local worker, do nothing."""
    for pipe in _parent_pipes:
        with suppress(OSError):  # The pool has gone, and this process is about to be stopped.
            pipe.send(_Progress(value))


def preload_modules(names: Iterable[str]) -> None:
    """Have the fork server import these modules once, so that each worker need not.

    A module that cannot be imported is skipped. This has no effect after the first worker's start.
    """
    _preloaded_modules[:] = names


def imap_unordered(
    fn: Callable[[T], R],
    items: Iterable[T],
    jobs: int,
    timeout_s: Callable[[T], float] = lambda item: NO_TIMEOUT_S,
) -> Generator[tuple[int, T, R | InfrastructureError]]:
    """Apply `fn` to each item in worker processes, and yield results as they complete.

    A worker that crashes or times out is replaced. Closing the iterator stops all workers.

    Args:
        fn: A picklable, module-level function.
        items: The inputs. They are consumed lazily.
        jobs: The number of worker processes.
        timeout_s: Returns the time limit for an item, in seconds.

    Yields:
        `(index, item, result)`. If the worker crashed or timed out, `result` is an
            InfrastructureError.

    Raises:
        Exception: Any exception from `fn` is raised again in the caller.
    """
    with closing(poll_unordered(fn, items, jobs, timeout_s)) as results:
        yield from filter(None, results)


def poll_unordered(
    fn: Callable[[T], R],
    items: Iterable[T],
    jobs: int,
    timeout_s: Callable[[T], float],
    on_progress: Callable[[T, Any], None] = lambda item, value: None,
) -> Generator[tuple[int, T, R | InfrastructureError] | None]:
    """Work like `imap_unordered`, but also yield None after POLL_INTERVAL_S without a result.

    While any task is running, `items` is asked again even if it has had no item before.
    `on_progress` receives an item, and each value that its task passes to `send_progress`.
    """
    pending = enumerate(items)
    workers: list[_PoolWorker[T, R]] = []
    try:
        while True:
            idle = [worker for worker in workers if not worker.is_busy]
            free_slots = jobs - len(workers) + len(idle)
            for index, item in islice(pending, free_slots):
                if not idle:
                    workers.append(_PoolWorker(fn, on_progress))
                    idle.append(workers[-1])
                idle.pop(0).submit(index, item, timeout_s(item))

            busy = {worker.pipe: worker for worker in workers if worker.is_busy}
            if not busy:
                return
            wait_s = min(worker.deadline for worker in busy.values()) - monotonic()
            ready = wait(list(busy), max(0.0, min(wait_s, POLL_INTERVAL_S)))
            if not ready:
                yield None
            for pipe in ready:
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
        message = "the worker process did not finish in time, and was killed"
        return InfrastructureError(message, code=ErrorCode.WORKER_TIMEOUT)
    message = f"the worker process exited unexpectedly (status {exit_status})"
    return InfrastructureError(message, code=ErrorCode.WORKER_CRASHED, exit_status=exit_status)


class _PoolWorker(Generic[T, R]):
    """A worker process that executes one task at a time, and is restarted if it dies."""

    def __init__(self, fn: Callable[[T], R], on_progress: Callable[[T, Any], None]) -> None:
        self._fn = fn
        self._on_progress = on_progress
        self._task: tuple[int, T]
        self.is_busy = False
        self.deadline = 0.0
        self._start()

    def _start(self) -> None:
        """Start the worker's process, and open a pipe to it."""
        self._is_reused = False
        self._started_at = monotonic()
        if sys.platform == "darwin":  # Its system libraries can crash in a forked process.
            context = get_context("spawn")
        else:
            context = get_context("forkserver")  # The server imports shared modules only once.
        target = getattr(self._fn, "func", self._fn)  # Unwrap a partial.
        context.set_forkserver_preload([__name__, target.__module__, *_preloaded_modules])
        self.pipe, child_end = context.Pipe()
        args = self._fn, child_end, dict(os.environ), LOGGER.level, is_quiet()
        self._process = context.Process(target=_worker_main, args=args, daemon=False)
        # Hide __main__, or the child would execute the user's script again.
        main = sys.modules["__main__"]
        sys.modules["__main__"] = ModuleType("__main__")
        try:
            with _worker_start_environment():  # This call may start the fork server.
                self._process.start()
        finally:
            sys.modules["__main__"] = main
        child_end.close()

    def submit(self, index: int, item: T, timeout_s: float) -> None:
        """Send `item` to the worker, which must finish it within `timeout_s` seconds.

        `index` is the item's position in the input, and is returned with the result.
        """
        if self._is_reused and monotonic() - self._started_at >= MAX_WORKER_AGE_S:
            self.stop()
            self.join()
            self._start()
        self._task = (index, item)
        self.is_busy = True
        self.deadline = monotonic() + timeout_s
        with suppress(OSError):  # The worker died, which `collect_result` reports.
            self.pipe.send(item)

    def collect_result(self) -> tuple[int, T, R | InfrastructureError] | None:
        """Wait for the current task, and return `(index, item, result)`.

        If the worker died, restart it and return an InfrastructureError as the result. If the
        task needs a new worker, submit it to one and return None. Also return None if it has only
        reported its progress.
        """
        self.is_busy = False
        try:
            message = self.pipe.recv()
        except (EOFError, OSError):
            self._process.join()
            if self._is_reused and self._process.exitcode == EXIT_NEEDS_NEW_WORKER:
                self._start()
                self.submit(*self._task, self.deadline - monotonic())
                return None
            timed_out = self.deadline <= monotonic()
            error = worker_lost_error(self._process.exitcode, timed_out=timed_out)
            self._start()
            return *self._task, error
        if isinstance(message, _Progress):
            self.is_busy = True
            self._on_progress(self._task[1], message.value)
            return None
        self._is_reused = True
        succeeded, value = message
        if not succeeded:
            raise value
        return *self._task, value

    def kill(self) -> None:
        self._process.kill()

    def stop(self) -> None:
        """Ask the worker to clean up and exit."""
        if self.is_busy:
            self._process.terminate()
        else:
            self.pipe.close()

    def join(self) -> None:
        """Wait for the worker to exit, and kill it after SHUTDOWN_TIMEOUT_S."""
        deadline = monotonic() + SHUTDOWN_TIMEOUT_S
        if not self.pipe.closed:
            # A signal to the process group may have killed the fork server. The worker then seems
            # to have exited while it is still saving its run, but its pipe is still open.
            with suppress(EOFError, OSError):
                while self.pipe.poll(max(0.0, deadline - monotonic())):
                    if not isinstance(self.pipe.recv(), _Progress):
                        break
            self.pipe.close()
        self._process.join(max(0.0, deadline - monotonic()))
        self._process.kill()
        self._process.join()


@contextmanager
def _worker_start_environment() -> Iterator[None]:
    """Set the variables that a new interpreter needs, since multiprocessing cannot pass any.

    It runs `python -c`, which without PYTHONSAFEPATH imports from the working directory.
    """
    variables = {**hash_seed.FIXED_HASH_SEED_ENV, **make_import_variables(), "PYTHONSAFEPATH": "1"}
    previous = {name: os.environ[name] for name in variables if name in os.environ}
    os.environ.update(variables)
    try:
        if sys.flags.ignore_environment:  # The server inherits `-E`, which pipx's scripts use.
            with chdir("/"):
                forkserver.ensure_running()
        yield
    finally:
        for name in variables:
            os.environ.pop(name, None)
        os.environ.update(previous)


def _worker_main(
    fn: Callable[[Any], Any], pipe: Any, environment: dict[str, str], log_level: int, quiet: bool
) -> None:
    """Serve tasks in the caller's `environment`, because the fork server's may be outdated."""
    os.environ.clear()
    os.environ.update(environment)
    log_to_stderr(log_level)
    set_quiet(quiet)
    unshare.enter_user_namespace()  # Must precede the first thread.
    _parent_pipes.append(pipe)
    serve_tasks(fn, pipe)


def _exit_with_parent() -> None:
    """Wait until the parent process dies, and then terminate this process."""
    if parent := parent_process():
        wait([parent.sentinel])
        os.kill(os.getpid(), signal.SIGTERM)
        sleep(SHUTDOWN_TIMEOUT_S)
        os._exit(1)


def serve_tasks(fn: Callable[[Any], Any], pipe: Any, idle_timeout_s: float | None = None) -> None:
    """Apply `fn` to each item from the pipe, and send back `(succeeded, result or exception)`.

    Return when the pipe closes or is idle for `idle_timeout_s` seconds. SIGINT is ignored, because
    the parent handles Ctrl-C and then sends SIGTERM. That raises KeyboardInterrupt here, so that a
    live run heals its faults and stops its nodes.
    """

    def stop(*_: object) -> NoReturn:
        raise KeyboardInterrupt

    tune_interpreter()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)  # Nodes would inherit SIG_IGN.
    signal.signal(signal.SIGTERM, stop)
    Thread(target=_exit_with_parent, daemon=True).start()
    is_reused = False
    try:
        while pipe.poll(idle_timeout_s):
            item = pipe.recv()
            try:
                response = True, fn(item)
            except Exception as error:
                if is_reused and isinstance(error, LibraryConflictError):
                    sys.exit(EXIT_NEEDS_NEW_WORKER)
                response = False, error
            pipe.send(response)
            is_reused = True
    except KeyboardInterrupt as interrupt:
        for note in getattr(interrupt, "__notes__", ()):  # The notes say what was saved.
            sys.stderr.write(f"{escape_workflow_commands(strip_control_chars(note))}\n")
    except (EOFError, BrokenPipeError):
        return
