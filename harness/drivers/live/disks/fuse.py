"""A disk that forgets what was not synced, for foreign systems: a file system of our own over FUSE
(native/fuse_fs.c), which keeps beside the files what an fsync has made durable of them.

It is told to be slow, or to have no room, by the control file that the disks of our own nodes have
(log.py). A node's folder has `work` (the files as they are), `safe` (as they would be
without what was not synced) and `data`, where the node sees `work` through the file system. `lose`
is for a node that is down and a file system that is not mounted. All of it is files, so it runs on
the node's own host.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.file_names import DATA, DISK_DIRECTORIES, SAFE, WORK
from weaklink.harness.drivers.live.disks.power_loss import cut
from weaklink.harness.drivers.live.disks.wal import FILE
from weaklink.harness.drivers.live.hosts.probe import which
from weaklink.harness.drivers.live.native_build import built

SOURCE, PACKAGES = "fuse_fs.c", ("fuse3",)
LITTER = (SAFE,)  # what is of use to nobody after a run


def why_not() -> str:
    """Why this machine cannot do it; "" where it can."""
    try:
        look_for_fuse()
        built(SOURCE, packages=PACKAGES)
    except InfrastructureError as error:
        return str(error)
    return ""


def prepare(folder: str) -> list[str]:
    """Make the folders, build the file system where that was not done yet, and return the command
    that serves it until it is ended by SIGTERM. Raises InfrastructureError that says what is
    missing."""
    look_for_fuse()
    program = built(SOURCE, packages=PACKAGES)
    for part in DISK_DIRECTORIES:
        (Path(folder) / part).mkdir(parents=True, exist_ok=True)
    return [str(program), *(str(Path(folder) / part) for part in (*DISK_DIRECTORIES, FILE))]


def look_for_fuse() -> None:
    """Raises InfrastructureError where nobody can mount a file system of his own."""
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        raise InfrastructureError(
            "disks cannot be broken here: /dev/fuse is not there, or not ours",
            code=ErrorCode.DISK_FAULTS_UNAVAILABLE,
        )
    if which("fusermount3") is None:
        raise InfrastructureError(
            "disks cannot be broken here: fusermount3: apt-get install fuse3",
            code=ErrorCode.DEPENDENCY_MISSING,
            program="fusermount3",
        )


def is_mounted(folder: str) -> bool:
    """Whether the file system is mounted on the node's `data`."""
    try:
        return os.path.ismount(Path(folder) / DATA)
    except OSError:  # whoever served it has died
        return False


def lose(folder: str, torn: bool = False, share: float = 0.0) -> dict[str, int]:
    """Take away all that was not synced, or all but a part; what was lost (see `cut`). Raises
    InfrastructureError where the file system is mounted."""
    if is_mounted(folder):
        raise InfrastructureError(f"{folder}: data is still in use", code=ErrorCode.MOUNT_BUSY)
    work, safe = Path(folder) / WORK, Path(folder) / SAFE
    lost = cut(work, safe, torn, share)
    shutil.rmtree(work)
    shutil.copytree(safe, work, symlinks=True)
    return lost
