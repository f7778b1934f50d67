"""LazyFS as a node's disk, where it is installed: a FUSE file system that writes down what was
synced, and forgets the rest when it is told to (https://github.com/dsrhaslab/lazyfs).

A node's folder has `work`, where LazyFS writes, and `data`, where the node sees all. Commands go
through a named pipe; that one is carried out is said by another, to whoever reads it then. All of
it is files, so it runs on the node's own host.
"""

from __future__ import annotations

import os
import select
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.file_names import DATA, WORK
from weaklink.harness.drivers.live.disks.fuse import look_for_fuse
from weaklink.harness.drivers.live.disks.power_loss import cut
from weaklink.harness.drivers.live.hosts.probe import LAZYFS, lazyfs

SETTINGS, COMMANDS, ANSWERS = "lazyfs.toml", "lazyfs.commands", "lazyfs.answers"
LITTER = (COMMANDS, ANSWERS)  # what is of use to nobody after a run
SIZE = "256mb"  # of what it keeps to itself, taken at once; when that is full it writes all down
LIMIT = 10.0  # seconds for a command
CONFIGURATION = """[faults]
fifo_path="{folder}/{commands}"
fifo_path_completed="{folder}/{answers}"
[cache]
apply_eviction=false
[cache.simple]
custom_size="{size}"
blocks_per_page=1
[filesystem]
log_all_operations=false
"""


def why_not() -> str:
    """Why this machine cannot do it; "" where it can."""
    try:
        look_for_fuse()
    except InfrastructureError as error:
        return str(error)
    return "" if lazyfs() else "LazyFS is not installed"


def prepare(folder: str) -> list[str]:
    """Make the folders and the configuration, and return the command that serves the file system
    until it is killed. Raises InfrastructureError that says what is missing."""
    look_for_fuse()
    program = lazyfs()
    if program is None:
        what = f"put its program `lazyfs` on the path, or name it in {LAZYFS}"
        raise InfrastructureError(
            f"LazyFS is not installed: {what}: https://github.com/dsrhaslab/lazyfs",
            code=ErrorCode.DEPENDENCY_MISSING,
            program="lazyfs",
        )
    for part in (WORK, DATA):
        (Path(folder) / part).mkdir(parents=True, exist_ok=True)
    settings = Path(folder) / SETTINGS
    settings.write_text(
        CONFIGURATION.format(folder=folder, commands=COMMANDS, answers=ANSWERS, size=SIZE)
    )
    options = ("modules=subdir", f"subdir={folder}/{WORK}", "auto_unmount")
    words = [word for option in options for word in ("-o", option)]
    return [program, f"{folder}/{DATA}", "--config-path", str(settings), *words, "-f"]


def lose(folder: str, torn: bool = False, share: float = 0.0) -> dict[str, int]:
    """Take from a node that is down all that was not synced, or all but a part; returns what was
    lost (cut.cut). The file system stays mounted. Raises InfrastructureError where LazyFS does not
    answer."""
    lost = cut(Path(folder) / DATA, Path(folder) / WORK, torn, share)
    _command(folder, "clear-cache")
    return lost


def _command(folder: str, what: str) -> None:
    """Have LazyFS do this, and wait until it has."""
    pipes = [os.open(f"{folder}/{name}", os.O_RDWR) for name in (COMMANDS, ANSWERS)]
    try:
        os.write(pipes[0], f"lazyfs::{what}\n".encode())
        if not select.select([pipes[1]], [], [], LIMIT)[0]:
            raise InfrastructureError(
                f"LazyFS did not say in {LIMIT:g} s that it has done {what}",
                code=ErrorCode.COMMAND_TIMEOUT,
            )
        os.read(pipes[1], 100)
    finally:
        for pipe in pipes:
            os.close(pipe)
