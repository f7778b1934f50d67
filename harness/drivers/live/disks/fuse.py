"""A disk that forgets what was not synced, for foreign systems: a file system of our own over FUSE
(native/fuse_fs.c), which keeps beside the files what an fsync has made durable of them.

It is told to be slow, or to have no room, by the control file that the disks of our own nodes have
(log.py). A node's folder has `work` (the files as they are), `safe` (as they would be
without what was not synced) and `data`, where the node sees `work` through the file system. `discard_unsynced`
is for a node that is down and a file system that is not mounted. All of it is files, so it runs on
the node's own host.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.file_names import DATA_DIR, DISK_DIRECTORIES, SYNCED_DIR, WORK_DIR
from weaklink.harness.drivers.live.disks.power_loss import apply_power_loss
from weaklink.harness.drivers.live.disks.wal import DISK_CONTROL_FILE
from weaklink.harness.drivers.live.hosts.capability_probe import which
from weaklink.harness.drivers.live.native_build import ensure_built

C_SOURCE, PKG_CONFIG_PACKAGES = "fuse_fs.c", ("fuse3",)
TEMPORARY_DIRECTORIES = (SYNCED_DIR,)  # what is of use to nobody after a run


def unavailable_reason() -> str:
    """Why this machine cannot do it; "" where it can."""
    try:
        require_fuse()
        ensure_built(C_SOURCE, packages=PKG_CONFIG_PACKAGES)
    except InfrastructureError as error:
        return str(error)
    return ""


def prepare_disk(node_dir: str) -> list[str]:
    """Make the folders, build the file system where that was not done yet, and return the command
    that serves it until it is ended by SIGTERM. Raises InfrastructureError that says what is
    missing."""
    require_fuse()
    program = ensure_built(C_SOURCE, packages=PKG_CONFIG_PACKAGES)
    for name in DISK_DIRECTORIES:
        (Path(node_dir) / name).mkdir(parents=True, exist_ok=True)
    return [
        str(program),
        *(str(Path(node_dir) / name) for name in (*DISK_DIRECTORIES, DISK_CONTROL_FILE)),
    ]


def require_fuse() -> None:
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


def is_mounted(node_dir: str) -> bool:
    """Whether the file system is mounted on the node's `data`."""
    try:
        return os.path.ismount(Path(node_dir) / DATA_DIR)
    except OSError:  # whoever served it has died
        return False


def discard_unsynced(node_dir: str, torn: bool = False, fraction: float = 0.0) -> dict[str, int]:
    """Take away all that was not synced, or all but a part; what was lost (see `apply_power_loss`). Raises
    InfrastructureError where the file system is mounted."""
    if is_mounted(node_dir):
        raise InfrastructureError(f"{node_dir}: data is still in use", code=ErrorCode.MOUNT_BUSY)
    current_dir, synced_dir = Path(node_dir) / WORK_DIR, Path(node_dir) / SYNCED_DIR
    lost = apply_power_loss(current_dir, synced_dir, torn, fraction)
    shutil.rmtree(current_dir)
    shutil.copytree(synced_dir, current_dir, symlinks=True)
    return lost
