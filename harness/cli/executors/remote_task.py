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
from weaklink.harness.runner.process_pool import serve
from weaklink.harness.store.run_directory import point

Files = dict[str, bytes | str]  # by their way from the user's folder; of a link, where it leads
STARTED = os.getcwd()
IDLE = 300.0  # seconds after which a process that nobody gives work ends


class Errand(Struct, frozen=True):
    """`do(piece)`, the user's folder and program there, and the files that it needs of them. One
    that may start programs needs all of the project, but for its `own` folders."""

    do: Callable[[Any], Any]
    piece: Any
    here: str
    program: str
    files: Files
    own: set[str] | None = None


def main() -> None:
    """Do what comes through the pipe of this number, until the worker that began this process ends,
    closes its standard input, or has no more work."""
    unshare.take_rights()
    Thread(target=_end_with_worker, daemon=True).start()
    serve(done, Connection(int(sys.argv[1])), IDLE)


def _end_with_worker() -> None:
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGTERM)


def done(errand: Errand) -> tuple[Any, Files]:
    """What comes of it, and the files that it made. Nothing is left here."""
    sys.argv[0] = errand.program  # which commands that are said begin with
    root = Path(gettempdir(), f"weaklink-{os.getpid()}")  # the same each time, as templates need it
    folder = Path(f"{root}{errand.here}")
    try:
        folder.mkdir(parents=True)
        os.chdir(folder)
        given = {**_project(errand), **errand.files}
        write(given)
        answer = errand.do(errand.piece)
        made = read(root)
        return answer, {name: made[name] for name in made.keys() - given.keys()}
    finally:
        os.chdir(STARTED)
        rmtree(root, ignore_errors=True)


def _project(errand: Errand) -> Files:
    """Links to what this machine has of the user's project, where programs are found: at the same
    path, or else where the worker was started."""
    if errand.own is None:
        return {}
    project = Path(errand.here if os.path.isdir(errand.here) else STARTED)
    own = {name.split("/")[0] for name in (*errand.own, *errand.files)}
    with suppress(PermissionError):
        return {path.name: str(path) for path in project.iterdir() if path.name not in own}
    return {}


def read(folder: Path) -> Files:
    """All files below a folder."""
    return {
        os.path.relpath(path): os.readlink(path) if path.is_symlink() else path.read_bytes()
        for path in sorted(folder.rglob("*"))
        if path.is_symlink() or path.is_file()
    }


def write(files: Files) -> None:
    """Put files where they belong. A log that is there goes on."""
    for name, content in files.items():
        path = Path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, str):
            point(path, content)
        else:
            with path.open("ab") as file:
                file.write(content)
