"""Work on the machines of a Dask cluster, as `crew` does it on this one.

Dask finds who is free, and what a lost worker was at is done again by another. Each worker has the
work done by processes of ours, one for each thread that it gives us: they have the code of this
checkout, whatever the worker itself has imported, and runs do not share an interpreter.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import re
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from importlib.metadata import requires
from io import BytesIO
from itertools import islice
from multiprocessing import Pipe
from pathlib import Path
from shutil import rmtree
from tempfile import mkdtemp
from time import monotonic
from typing import Any, TypeVar
from uuid import uuid4

import cloudpickle
from distributed import CancelledError, Client, Future, WorkerPlugin, get_worker, wait
from distributed.scheduler import KilledWorker
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.hash_seed import FIXED
from weaklink.harness.cli.executors.remote_task import Errand, Files, read, write
from weaklink.harness.cli.terminal import say
from weaklink.harness.drivers.live.hosts import upload
from weaklink.harness.drivers.live.hosts.bootstrap import cache, unpack
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.process_pool import FOREVER, STOPPING, worker_lost_error
from weaklink.harness.runner.repro_command import program
from weaklink.harness.runner.system_config import effective_traits
from weaklink.harness.store.run_directory import ask_inside, new_folder
from weaklink.harness.store.run_result import RunResult

T = TypeVar("T")
R = TypeVar("R")

REACHED = 5.0  # seconds in which the scheduler has to answer
LOOK = 5.0  # seconds between looks at who is there
GLANCE = 1.0  # seconds between a worker's looks at whether its work is still wanted
CANCELLED = "cancelled"  # Dask's word for a task that goes on, though nobody wants it any more
ALIKE = ("python", "msgspec", "numpy", "numba")  # what histories and verdicts come from
AWAY = "from weaklink.harness.cli.executors.remote_task import main; main()"

for name in (__name__, unpack.__module__):  # which workers cannot import
    cloudpickle.register_pickle_by_value(sys.modules[name])


def carry_out(
    address: str,
    do: Callable[[T], R],
    work: Iterable[T],
    jobs: int,
    patience: Callable[[T], float] = lambda piece: FOREVER,
) -> Iterator[tuple[int, T, R | InfrastructureError]]:
    """As `crew.carry_out`, by the workers of the Dask scheduler at this address: `jobs` at a time,
    for 0 as many as keep them busy. `do` finds the files of a piece's `folder`, and what it writes
    below the user's folder comes back. Raises InfrastructureError where the cluster is of no
    use."""
    try:
        client = Client(address, timeout=REACHED)
    except (OSError, ValueError) as error:
        raise InfrastructureError(
            f"no Dask scheduler answers at {address}: {error}", code=ErrorCode.DASK_UNAVAILABLE
        ) from None
    with client:
        try:
            _ask_alike(client)
            crew = f"weaklink-{uuid4().hex}"
            client.register_plugin(_Crew(upload.whole()), crew)
            try:
                yield from _shared_out(client, crew, do, work, jobs, patience)
            finally:
                client.unregister_worker_plugin(crew)
        except (OSError, CancelledError) as error:  # the scheduler was lost, or a disk is full
            raise InfrastructureError(
                f"--cluster {address}: {error}", code=ErrorCode.DASK_UNAVAILABLE
            ) from error


def _shared_out(
    client: Client,
    crew: str,
    do: Callable[[T], R],
    work: Iterable[T],
    jobs: int,
    patience: Callable[[T], float],
) -> Iterator[tuple[int, T, R | InfrastructureError]]:
    running: dict[Future, tuple[int, T]] = {}
    waiting, known = enumerate(work), set[str]()
    try:
        while True:
            threads = client.nthreads()
            if not threads.keys() <= known:
                _ask_alike(client)
            known = {*threads}
            most = jobs or 2 * sum(threads.values()) or 1
            for place, piece in islice(waiting, max(0, most - len(running))):
                future = client.submit(
                    lambda *given: get_worker().plugins[crew].carry_out(*given),
                    _packed(do, piece),
                    patience(piece),
                    pure=False,
                )
                running[future] = place, piece
            if not running:
                return
            with suppress(TimeoutError):
                wait([*running], LOOK, "FIRST_COMPLETED")
            for future in [future for future in running if future.done()]:
                yield *running.pop(future), _came(future)
    finally:
        client.cancel([*running])


def _ask_alike(client: Client) -> None:
    """Raise InfrastructureError for a worker that would do the work otherwise than this machine, or
    not at all; say so where there is no worker yet."""
    needed = [line for line in requires("weaklink") or () if "extra ==" not in line]
    libraries = [re.split(r"[^\w.-]", line)[0] for line in needed]
    versions = client.get_versions(packages=libraries)
    here = {name: versions["client"]["packages"][name] for name in ("python", *libraries)}
    if not versions["workers"]:
        say("the cluster has no workers yet: waiting for one", err=True)
    for address, worker in versions["workers"].items():
        if wrong := unlike(here, worker["packages"]):
            raise InfrastructureError(
                f"the worker at {address} needs {', '.join(wrong)}",
                code=ErrorCode.DASK_WORKER_INCOMPATIBLE,
                host=address,
            )


def unlike(here: Mapping[str, str | None], there: Mapping[str, str | None]) -> list[str]:
    """The libraries that a worker lacks, or has in another version where that matters."""
    wrong = []
    for name, version in here.items():
        mine, others = (".".join((one or "none").split(".")[:2]) for one in (version, there[name]))
        if mine != others and (name in ALIKE or others == "none"):
            wrong.append(f"{name} {mine} (it has {others})")
    return wrong


def _packed(do: Callable[[Any], Any], piece: Any) -> bytes:
    folder = getattr(piece, "folder", None)
    out = BytesIO()
    errand = Errand(do, piece, os.getcwd(), program(), read(folder) if folder else {})
    first = _Pickler(BytesIO())
    first.dump(errand)
    _Pickler(out).dump(replace(errand, own=first.folders) if folder or first.programs else errand)
    return out.getvalue()


class _Pickler(pickle.Pickler):
    """Writes folders as they are seen from the user's, which is elsewhere on a worker; of a plan's
    file only the name is needed there. It notes these `folders`, and plans of `programs`."""

    def __init__(self, out: BytesIO) -> None:
        super().__init__(out)
        self.folders: set[str] = set()
        self.programs = False

    def reducer_override(self, value: Any) -> Any:
        """How a value is written, if not as always."""
        self.programs |= isinstance(value, Plan) and effective_traits(value).runs_project_files
        if isinstance(value, Path) and not value.is_file():
            self.folders.add(os.path.relpath(value))
            return Path, (os.path.relpath(value),)
        return NotImplemented


def _came(future: Future) -> Any:
    """What came of a piece of work, whose files are put where they belong; an InfrastructureError
    where its process or several workers were lost. Raises what it raised."""
    try:
        came = future.result()
    except KilledWorker:
        return InfrastructureError(
            "worker after worker was lost while at it", code=ErrorCode.WORKER_CRASHED
        )
    if isinstance(came, InfrastructureError):
        return came
    is_done, answer = pickle.loads(came)
    if not is_done:
        raise answer
    return _at_home(*answer)


def _at_home(answer: Any, files: Files) -> Any:
    """An answer once its files are here. Runs that began in the same ms on two machines have
    folders of one name: the later one takes the next."""
    outcome = getattr(answer, "outcome", answer)  # a smaller plan comes with that of its run
    if isinstance(outcome, RunResult) and outcome.folder:
        there = outcome.folder
        ask_inside(there.parents[1], there.parent)
        here = new_folder(there.parent, datetime.fromisoformat(outcome.started))
        files = {
            name.replace(there.name, here.name): content.replace(there.name, here.name)
            if isinstance(content, str)
            else content
            for name, content in files.items()
        }
        moved = replace(outcome, folder=plan_loader.near(here))
        answer = moved if answer is outcome else replace(answer, outcome=moved)
    write(files)
    return answer


class _Crew(WorkerPlugin):  # type: ignore[misc]
    """On a worker: processes that have our code, and do one piece of work after another."""

    def __init__(self, code: upload.Archive) -> None:
        self._name, self._code = code.name, code.data()

    def setup(self, worker: Any) -> None:
        """Unpack the code, which is kept for the next time."""
        self._folder, token = os.path.join(cache(), self._name), uuid4().hex
        with open(f"{self._folder}.{token}.zip", "wb") as file:
            file.write(self._code)
        unpack(self._folder, token)
        self._temporary = mkdtemp(prefix="weaklink-", dir=worker.local_directory)
        self._all: list[Any] = []
        self._free: list[Any] = []
        self._is_wanted = True

    async def teardown(self, worker: Any) -> None:
        """Have all of them heal, reap and end."""
        self._is_wanted = False
        for process in self._all:
            process.stdin.close()
        for process in self._all:
            await asyncio.to_thread(_stop, process)
        rmtree(self._temporary, ignore_errors=True)  # where a process was killed, it left something

    def carry_out(self, errand: bytes, patience: float) -> bytes | InfrastructureError:
        """What the next free process answers; an error where it was lost. It is stopped where
        whoever asked is gone, be it by kill -9."""
        worker = get_worker()
        task = worker.state.tasks[worker.get_current_task()]
        while self._is_wanted and task.state != CANCELLED:
            is_new = not self._free
            process, pipe = self._begin() if is_new else self._free.pop()
            is_late = False
            try:
                pipe.send_bytes(errand)
                until = monotonic() + patience
                while not (pipe.poll(min(patience, GLANCE)) or is_late):
                    if task.state == CANCELLED:
                        _stop(process)
                        break
                    is_late = monotonic() > until
                if is_late:
                    process.kill()
                answer: bytes = pipe.recv_bytes()
            except (EOFError, OSError):
                if (code := process.wait()) or is_new:  # else it was idle for too long
                    return worker_lost_error(code, timed_out=is_late)
            else:
                self._free.append((process, pipe))
                return answer
        return InfrastructureError("the run was cancelled", code=ErrorCode.RUN_CLOSED)

    def _begin(self) -> Any:
        ours, theirs = Pipe()
        paths = self._folder, os.environ.get("PYTHONPATH", "")
        with theirs:
            process = subprocess.Popen(
                [sys.executable, "-P", "-c", AWAY, str(theirs.fileno())],
                stdin=subprocess.PIPE,
                pass_fds=[theirs.fileno()],
                env={
                    **os.environ,
                    **FIXED,
                    "PYTHONPATH": os.pathsep.join(filter(None, paths)),
                    "TMPDIR": self._temporary,
                },
            )
        self._all.append(process)
        return process, ours


def _stop(process: Any) -> None:
    """Have a process heal, reap and end."""
    process.stdin.close()
    try:
        process.wait(STOPPING)
    except subprocess.TimeoutExpired:
        process.kill()
