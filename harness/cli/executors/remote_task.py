"""A piece of work done on another machine, in a folder that stands for the user's own."""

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

from weaklink.harness.drivers.live.hosts import unshare
from weaklink.harness.runner.process_pool import serve_tasks
from weaklink.harness.store.run_directory import update_symlink

# by their way from the user's folder; of a link, where it leads
FileContents = dict[str, bytes | str]
INITIAL_CWD = os.getcwd()
IDLE_TIMEOUT_S = 300.0  # seconds after which a process that nobody gives work ends


class RemoteTask(Struct, frozen=True):
    """`do(piece)`, the user's folder and program there, and the files that it needs of them. One
    that may start programs needs all of the project, but for its `excluded_dirs` folders."""

    fn: Callable[[Any], Any]
    item: Any
    client_cwd: str
    executable: str
    files: FileContents
    excluded_dirs: set[str] | None = None


def main() -> None:
    """Do what comes through the pipe of this number, until the worker that began this process ends,
    closes its standard input, or has no more work."""
    unshare.enter_user_namespace()
    Thread(target=_exit_with_worker, daemon=True).start()
    serve_tasks(execute_remote_task, Connection(int(sys.argv[1])), IDLE_TIMEOUT_S)


def _exit_with_worker() -> None:
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGTERM)


def execute_remote_task(task: RemoteTask) -> tuple[Any, FileContents]:
    """What comes of it, and the files that it made. Nothing is left here."""
    sys.argv[0] = task.executable  # which commands that are said begin with
    root = Path(gettempdir(), f"weaklink-{os.getpid()}")  # the same each time, as templates need it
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
    """Links to what this machine has of the user's project, where programs are found: at the same
    path, or else where the worker was started."""
    if task.excluded_dirs is None:
        return {}
    project = Path(task.client_cwd if os.path.isdir(task.client_cwd) else INITIAL_CWD)
    excluded = {name.split("/")[0] for name in (*task.excluded_dirs, *task.files)}
    with suppress(PermissionError):
        return {path.name: str(path) for path in project.iterdir() if path.name not in excluded}
    return {}


def read_files(directory: Path) -> FileContents:
    """All files below a folder."""
    return {
        os.path.relpath(path): os.readlink(path) if path.is_symlink() else path.read_bytes()
        for path in sorted(directory.rglob("*"))
        if path.is_symlink() or path.is_file()
    }


def write_files(files: FileContents) -> None:
    """Put files where they belong. A log that is there goes on."""
    for name, content in files.items():
        path = Path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, str):
            update_symlink(path, content)
        else:
            with path.open("ab") as file:
                file.write(content)
