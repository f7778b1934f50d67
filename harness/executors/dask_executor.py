"""Execute tasks on a Dask cluster, with the same interface as `process_pool`.

Dask schedules the tasks, and retries those of a lost worker. Each worker delegates to one Weaklink
subprocess per thread. The subprocesses use the client's code regardless of what the worker has
imported, and concurrent runs do not share an interpreter.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import re
import subprocess
import sys
from collections.abc import Callable, Generator, Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from importlib.metadata import requires
from io import BytesIO
from itertools import islice
from multiprocessing import Pipe
from pathlib import Path
from shutil import rmtree
from time import monotonic
from typing import Any, TypeVar
from uuid import uuid4

import cloudpickle
from distributed import CancelledError, Client, Future, WorkerPlugin, get_worker, wait
from distributed.scheduler import KilledWorker
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.hash_seed import FIXED_HASH_SEED_ENV
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.safe_paths import ensure_inside, relative_to_cwd
from weaklink.harness.build.system_config import effective_traits
from weaklink.harness.drivers.live.platforms.ssh import code_archive
from weaklink.harness.drivers.live.platforms.ssh.bootstrap import cache_directory, unpack_archive
from weaklink.harness.executors.process_pool import (
    EXIT_NEEDS_NEW_WORKER,
    NO_TIMEOUT_S,
    SHUTDOWN_TIMEOUT_S,
    worker_lost_error,
)
from weaklink.harness.executors.remote_task import FileContents, RemoteTask, read_files, write_files
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.job_status import stamp_run
from weaklink.harness.results.repro_command import executable_name
from weaklink.harness.results.run_directory import create_unique_directory
from weaklink.harness.results.run_result import RunResult

T = TypeVar("T")
R = TypeVar("R")

CONNECT_TIMEOUT_S = 5.0
# Dask itself waits forever for a process that accepts a connection and then does not respond.
RESPONSE_TIMEOUT_S = 120.0
NO_WORKERS_TIMEOUT_S = 120.0  # Enough for a cluster manager to start or replace a worker.
WORKER_POLL_INTERVAL_S = 5.0  # How often the client looks for new workers.
CANCEL_POLL_INTERVAL_S = 1.0  # How often a worker checks whether its task was cancelled.
# Dask's state for a task that is still running but whose result is no longer wanted.
CANCELLED_STATE = "cancelled"
# The versions of these packages can affect histories and verdicts.
VERSION_SENSITIVE_PACKAGES = ("python", "msgspec", "numpy")
SCHEDULER_LOST = "the scheduler is gone, or has canceled the runs: check its log"
SUBPROCESS_CODE = "from weaklink.harness.executors.remote_task import main; main()"

for name in (__name__, unpack_archive.__module__):  # Workers cannot import these modules.
    cloudpickle.register_pickle_by_value(sys.modules[name])


def poll_unordered(
    address: str,
    fn: Callable[[T], R],
    items: Iterable[T],
    jobs: int,
    timeout_s: Callable[[T], float] = lambda item: NO_TIMEOUT_S,
) -> Generator[tuple[int, T, R | InfrastructureError] | None]:
    """Apply `fn` to the items on the workers of the Dask scheduler at `address`.

    This works like `process_pool.poll_unordered`. At most `jobs` tasks are in flight; 0 means
    enough to keep all workers busy. The files in an item's `run_dir` are sent with it, and the
    files that `fn` writes are copied back.

    Raises:
        InfrastructureError: If the scheduler is unreachable, a worker is incompatible, either
            stops responding, or the cluster has no workers for NO_WORKERS_TIMEOUT_S.
    """
    try:
        client = Client(address, timeout=CONNECT_TIMEOUT_S)
    except (OSError, ValueError) as error:
        raise InfrastructureError(
            f"cannot connect to a Dask scheduler at {address}: {error}",
            code=ErrorCode.DASK_UNAVAILABLE,
        ) from None
    with client:
        try:
            _check_worker_versions(client)
            plugin_name = f"weaklink-{uuid4().hex}"
            plugin = _SubprocessPoolPlugin(code_archive.build_full_archive())
            try:
                _call_with_timeout(client, client.register_plugin, plugin, plugin_name)
                yield from _distribute_tasks(client, plugin_name, fn, items, jobs, timeout_s)
            finally:
                # A lost worker must not discard the results, or hide an earlier error. ValueError
                # means that the plugin never reached the scheduler.
                with suppress(OSError, ValueError):
                    _call_with_timeout(client, client.unregister_worker_plugin, plugin_name)
        except CancelledError as error:
            raise InfrastructureError(
                f"--dask-scheduler {address}: {SCHEDULER_LOST}", code=ErrorCode.DASK_UNAVAILABLE
            ) from error
        except OSError as error:  # A connection failed or timed out, or a disk is full.
            raise InfrastructureError(
                f"--dask-scheduler {address}: {error}", code=ErrorCode.DASK_UNAVAILABLE
            ) from error


def _call_with_timeout(
    client: Client, method: Callable[..., Any], *args: Any, **kwargs: Any
) -> Any:
    """Call a blocking method of `client`, and raise TimeoutError after RESPONSE_TIMEOUT_S."""

    async def call() -> Any:
        return await method(*args, **kwargs)  # On the client's event loop, it is awaitable.

    if client.status != "running":
        raise ConnectionError(SCHEDULER_LOST)
    try:
        return client.sync(call, callback_timeout=RESPONSE_TIMEOUT_S)
    except TimeoutError:
        raise TimeoutError(
            f"the scheduler or a worker did not respond within {RESPONSE_TIMEOUT_S:g} s: "
            "check the scheduler's log, and restart the process that is stuck"
        ) from None


def _distribute_tasks(
    client: Client,
    plugin_name: str,
    fn: Callable[[T], R],
    items: Iterable[T],
    jobs: int,
    timeout_s: Callable[[T], float],
) -> Generator[tuple[int, T, R | InfrastructureError] | None]:
    """Submit `fn(item)` for each item to Dask, and yield `(index, item, result)` as each ends.

    At most `jobs` tasks are in flight; 0 means two for each worker thread.

    `plugin_name` names the worker plugin that executes the tasks. `timeout_s` returns an item's
    time limit in seconds.
    """
    running: dict[Future, tuple[int, T]] = {}
    pending = enumerate(items)
    known_workers = set[str]()
    no_workers_since: float | None = None
    try:
        while True:
            threads = _call_with_timeout(client, client.nthreads)
            if not threads.keys() <= known_workers:
                _check_worker_versions(client)
            known_workers = set(threads)

            max_in_flight = jobs or 2 * sum(threads.values()) or 1
            for index, item in islice(pending, max(0, max_in_flight - len(running))):
                future = client.submit(
                    lambda *args: get_worker().plugins[plugin_name].run_task(*args),
                    _pickle_task(fn, item),
                    timeout_s(item),
                    pure=False,
                )
                running[future] = index, item
            if not running:
                return

            if threads:
                no_workers_since = None
            elif no_workers_since is None:
                no_workers_since = monotonic()
                log_warning(f"the cluster has no workers: waiting up to {NO_WORKERS_TIMEOUT_S:g} s")
            elif monotonic() - no_workers_since > NO_WORKERS_TIMEOUT_S:
                raise TimeoutError(
                    f"the cluster has had no workers for {NO_WORKERS_TIMEOUT_S:g} s: "
                    "check the workers' logs, and start one with `dask worker`"
                )
            try:
                wait(list(running), WORKER_POLL_INTERVAL_S, "FIRST_COMPLETED")
            except TimeoutError:
                yield None
            for future in list(running):
                if (payload := _fetch_payload(client, future)) is not None:
                    yield *running.pop(future), _unpack_result(payload)
    finally:
        with suppress(OSError):  # A lost scheduler must not hide an earlier error.
            _call_with_timeout(client, client.cancel, list(running))


def _check_worker_versions(client: Client) -> None:
    """Raise InfrastructureError if a worker has missing or incompatible packages."""
    requirements = [line for line in requires("weaklink") or () if "extra ==" not in line]
    libraries = [re.split(r"[^\w.-]", line)[0] for line in requirements]
    versions = _call_with_timeout(client, client.get_versions, packages=libraries)
    local_versions = {name: versions["client"]["packages"][name] for name in ("python", *libraries)}
    for address, worker in versions["workers"].items():
        if mismatches := find_version_mismatches(local_versions, worker["packages"]):
            raise InfrastructureError(
                f"the worker at {address} needs {', '.join(mismatches)}",
                code=ErrorCode.DASK_WORKER_INCOMPATIBLE,
                host=address,
            )


def find_version_mismatches(
    local_versions: Mapping[str, str | None], worker_versions: Mapping[str, str | None]
) -> list[str]:
    """Describe each package that a worker lacks or has in an incompatible version."""
    mismatches = []
    for name, version in local_versions.items():
        local = _format_minor_version(version)
        remote = _format_minor_version(worker_versions[name])
        if local != remote and (name in VERSION_SENSITIVE_PACKAGES or remote == "none"):
            mismatches.append(f"{name} {local} (the worker has {remote})")
    return mismatches


def _format_minor_version(version: str | None) -> str:
    return ".".join(version.split(".")[:2]) if version else "none"


def _pickle_task(fn: Callable[[Any], Any], item: Any) -> bytes:
    """Serialize the call `fn(item)`, with the input files that a remote worker needs for it."""
    run_dir = getattr(item, "run_dir", None)
    task = RemoteTask(
        fn, item, os.getcwd(), executable_name(), read_files(run_dir) if run_dir else {}
    )

    # A first pass finds the directories and the plans that the task refers to.
    scanner = _RelativePathPickler(BytesIO())
    scanner.dump(task)
    if run_dir or scanner.runs_project_files:
        task = replace(task, excluded_dirs=scanner.directories)
    out = BytesIO()
    _RelativePathPickler(out).dump(task)
    return out.getvalue()


class _RelativePathPickler(pickle.Pickler):
    """A pickler that makes directory paths relative, since a worker has another working directory.

    Paths of files are unchanged, because a worker needs only the name of a plan's file.

    Attributes:
        directories: The relative paths that were pickled.
        runs_project_files: Whether a pickled plan runs programs from the user's project.
    """

    def __init__(self, out: BytesIO) -> None:
        super().__init__(out)
        self.directories: set[str] = set()
        self.runs_project_files = False

    def reducer_override(self, value: Any) -> Any:
        """Pickle directory paths as relative paths, and note whether a plan needs project files.

        Return NotImplemented for any other value, which makes pickle handle it as usual.
        """
        self.runs_project_files |= (
            isinstance(value, Plan) and effective_traits(value).runs_project_files
        )
        if isinstance(value, Path) and not value.is_file():
            self.directories.add(os.path.relpath(value))
            return Path, (os.path.relpath(value),)
        return NotImplemented


def _fetch_payload(client: Client, future: Future) -> bytes | InfrastructureError | None:
    """Download the pickled response of a task from its worker.

    Return an InfrastructureError if the task's subprocess died, or if several workers died while
    executing it. Return None if the task has not finished, or must be repeated because the
    response was lost with its worker.
    """
    if not future.done():
        return None
    try:
        payload: bytes | InfrastructureError = _call_with_timeout(client, client.gather, future)
    except TimeoutError:
        if future.done():
            raise
        return None
    except KilledWorker:
        return InfrastructureError(
            "several Dask workers in a row died while executing this run",
            code=ErrorCode.WORKER_CRASHED,
        )
    return payload


def _unpack_result(payload: bytes | InfrastructureError) -> Any:
    """Return a task's result or raise its exception, and write its files on this machine."""
    if isinstance(payload, InfrastructureError):
        return payload
    succeeded, value = pickle.loads(payload)
    if not succeeded:
        raise value
    return _store_remote_files(*value)


def _store_remote_files(result: Any, files: FileContents) -> Any:
    """Write the files that a remote task created to this machine, and return the task's result.

    The result is updated to refer to the local run directories. Their names may differ, because
    runs that start in the same millisecond on two machines get the same name.
    """
    is_series = isinstance(result, list)  # A search gets the result of each cluster of a test.
    local_dirs = []
    stored = []
    for part in result if is_series else [result]:
        outcome = getattr(part, "outcome", part)  # A ShrinkResult contains a RunResult.
        if not (isinstance(outcome, RunResult) and outcome.directory):
            stored.append(part)
            continue
        remote_dir = outcome.directory
        ensure_inside(remote_dir.parents[1], remote_dir.parent)
        local_dir = create_unique_directory(
            remote_dir.parent, datetime.fromisoformat(outcome.started)
        )
        files = _rename_directory(files, remote_dir.name, local_dir.name)
        moved = replace(outcome, directory=relative_to_cwd(local_dir))
        stored.append(moved if part is outcome else replace(part, outcome=moved))
        local_dirs.append(local_dir)
    write_files(files)
    for local_dir in local_dirs:
        stamp_run(local_dir)  # A worker does not know the session ID.
    return stored if is_series else stored[0]


def _rename_directory(files: FileContents, old: str, new: str) -> FileContents:
    renamed = {}
    for path, content in files.items():
        if isinstance(content, str):  # The target of a symbolic link.
            content = content.replace(old, new)
        renamed[path.replace(old, new)] = content
    return renamed


class _SubprocessPoolPlugin(WorkerPlugin):  # type: ignore[misc]
    """A Dask worker plugin that executes tasks in a pool of Weaklink subprocesses."""

    def __init__(self, archive: code_archive.CodeArchive) -> None:
        self._archive_name = archive.name
        self._archive_data = archive.to_zip_bytes()

    async def setup(self, worker: Any) -> None:
        """Prepare this Dask worker to run the submitting machine's Weaklink code."""
        self._code_dir = os.path.join(cache_directory(), self._archive_name)
        # The first task creates it. A stalled worker can get here after the client has given up,
        # and then gets no teardown.
        self._temp_dir = os.path.join(worker.local_directory, f"weaklink-{uuid4().hex[:8]}")
        self._processes: list[Any] = []
        self._idle: list[Any] = []
        self._is_active = True
        await asyncio.to_thread(self._unpack_code)  # The worker must keep responding meanwhile.

    def _unpack_code(self) -> None:
        """Unpack the archive into the worker's cache, or mark the cached copy as used."""
        token = uuid4().hex
        if not os.path.isdir(self._code_dir):
            with open(f"{self._code_dir}.{token}.zip", "wb") as file:
                file.write(self._archive_data)
        unpack_archive(self._code_dir, token)

    async def teardown(self, worker: Any) -> None:
        """Stop all subprocesses, and let them clean up their runs."""
        self._is_active = False
        for process in self._processes:
            process.stdin.close()
        for process in self._processes:
            await asyncio.to_thread(_stop_subprocess, process)
        rmtree(self._temp_dir, ignore_errors=True)  # Killed processes leave files behind.

    def run_task(self, payload: bytes, timeout_s: float) -> bytes | InfrastructureError:
        """Execute a pickled task in a subprocess, and return the pickled response.

        Return an InfrastructureError if the subprocess is lost or the task is cancelled. Dask also
        cancels the task if the client dies, even from SIGKILL.
        """
        worker = get_worker()
        task = worker.state.tasks[worker.get_current_task()]
        while self._is_active and task.state != CANCELLED_STATE:
            is_new = not self._idle
            process, pipe = self._start_subprocess() if is_new else self._idle.pop()
            timed_out = False
            try:
                pipe.send_bytes(payload)
                deadline = monotonic() + timeout_s
                while not (pipe.poll(min(timeout_s, CANCEL_POLL_INTERVAL_S)) or timed_out):
                    if task.state == CANCELLED_STATE:
                        _stop_subprocess(process)
                        break
                    timed_out = monotonic() > deadline
                if timed_out:
                    process.kill()
                response: bytes = pipe.recv_bytes()
            except (EOFError, OSError):
                # A reused process that exited cleanly reached its idle timeout, so try another.
                exit_status = process.wait()
                if is_new or exit_status not in (0, EXIT_NEEDS_NEW_WORKER):
                    return worker_lost_error(exit_status, timed_out=timed_out)
            else:
                if not timed_out:  # Otherwise it responded just before it was killed.
                    self._idle.append((process, pipe))
                return response
        return InfrastructureError("the run was cancelled", code=ErrorCode.RUN_CLOSED)

    def _start_subprocess(self) -> Any:
        """Start a subprocess that executes tasks, and return its Popen object and a pipe to it."""
        os.makedirs(self._temp_dir, mode=0o700, exist_ok=True)
        parent_end, child_end = Pipe()
        paths = self._code_dir, os.environ.get("PYTHONPATH", "")
        with child_end:
            process = subprocess.Popen(
                [sys.executable, "-P", "-c", SUBPROCESS_CODE, str(child_end.fileno())],
                stdin=subprocess.PIPE,
                pass_fds=[child_end.fileno()],
                env={
                    **os.environ,
                    **FIXED_HASH_SEED_ENV,
                    "PYTHONPATH": os.pathsep.join(filter(None, paths)),
                    "TMPDIR": self._temp_dir,
                },
            )
        self._processes.append(process)
        return process, parent_end


def _stop_subprocess(process: Any) -> None:
    """Ask a subprocess to clean up and exit, and kill it after a timeout."""
    process.stdin.close()
    try:
        process.wait(SHUTDOWN_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
