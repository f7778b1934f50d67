"""Execute a task on a Dask worker, in a temporary stand-in for the client's working directory."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection
from pathlib import Path
from shutil import rmtree
from tempfile import gettempdir
from threading import Thread
from typing import Any

from msgspec import Struct

from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.executors.process_pool import serve_tasks
from weaklink.harness.results.atomic_files import update_symlink

# Maps a path, relative to the working directory, to a file's bytes or a symlink's target.
FileContents = dict[str, bytes | str]
INITIAL_CWD = os.getcwd()
IDLE_TIMEOUT_S = 300.0  # The process exits if it receives no task for this long.


class RemoteTask(Struct, frozen=True):
    """A call of `fn(item)`, with the context that it needs on another machine.

    Attributes:
        fn: A module-level function.
        item: Its argument.
        client_cwd: The client's working directory.
        executable: The name by which the user invoked Weaklink.
        files: The input files.
        excluded_dirs: None if the task does not need the user's project. Otherwise the project is
            linked into the working directory, except for these directories.
    """

    fn: Callable[[Any], Any]
    item: Any
    client_cwd: str
    executable: str
    files: FileContents
    excluded_dirs: set[str] | None = None


def main() -> None:
    """Serve tasks from the pipe whose file descriptor is the first argument.

    Exit when the parent worker exits or closes standard input, or after the idle timeout.
    """
    unshare.enter_user_namespace()
    Thread(target=_exit_with_worker, daemon=True).start()
    serve_tasks(execute_remote_task, Connection(int(sys.argv[1])), IDLE_TIMEOUT_S)


def _exit_with_worker() -> None:
    """Wait until the parent Dask worker closes standard input, then terminate this process."""
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGTERM)


def execute_remote_task(task: RemoteTask) -> tuple[Any, FileContents]:
    """Execute a task in a temporary directory, and return its result and the files it created."""
    sys.argv[0] = task.executable  # Reproduction commands start with it.
    # Fork servers need the same path for every task.
    root = Path(gettempdir(), f"weaklink-{os.getpid()}")
    work_dir = Path(f"{root}{task.client_cwd}")
    try:
        work_dir.mkdir(parents=True)
        os.chdir(work_dir)
        inputs = {**_project_symlinks(task), **task.files}
        write_files(inputs)
        result = task.fn(task.item)
        outputs = read_files(root)
        return result, {name: outputs[name] for name in outputs.keys() - inputs.keys()}
    finally:
        os.chdir(INITIAL_CWD)
        rmtree(root, ignore_errors=True)


def _project_symlinks(task: RemoteTask) -> FileContents:
    """Return the symlinks that make the user's project files visible to a remote task.

    The result maps each link's name to its target in this machine's copy of the project. That copy
    is at the same path as on the submitting machine, or else in the Dask worker's start directory.
    """
    if task.excluded_dirs is None:
        return {}
    project = Path(task.client_cwd if os.path.isdir(task.client_cwd) else INITIAL_CWD)
    excluded = {name.split("/")[0] for name in (*task.excluded_dirs, *task.files)}
    with suppress(PermissionError):
        return {path.name: str(path) for path in project.iterdir() if path.name not in excluded}
    return {}


def read_files(directory: Path) -> FileContents:
    """Read a directory tree into a map from relative path to file content or symlink target."""
    return {
        os.path.relpath(path): os.readlink(path) if path.is_symlink() else path.read_bytes()
        for path in sorted(directory.rglob("*"))
        if path.is_symlink() or path.is_file()
    }


def write_files(files: FileContents) -> None:
    """Write files and symlinks. An existing file, such as a log, is appended to."""
    for name, content in files.items():
        path = Path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, str):
            update_symlink(path, content)
        else:
            with path.open("ab") as file:
                file.write(content)
