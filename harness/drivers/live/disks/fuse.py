"""A disk backend for external programs that tracks synced data in a FUSE file system.

The file system (native/fuse_fs.c) keeps a second copy of each file with the data that an fsync has
made durable. It reads its faults from the node's control file (see disk_control.py).

A node's directory contains:

- `work`: the current files;
- `safe`: the files without their unsynced changes;
- `data`: the mount point through which the node sees `work`;
- `safe-log`: with strict directories, the log of their changes (see directory_log.py).

All functions run on the node's host.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.file_names import DATA_DIR, DISK_DIRECTORIES, SYNCED_DIR, WORK_DIR
from weaklink.harness.drivers.live.disks import disk_log, seccomp, seccomp_filter, tracker_names
from weaklink.harness.drivers.live.disks.directory_log import undo_unsynced_changes
from weaklink.harness.drivers.live.disks.disk_control import DISK_CONTROL_FILE
from weaklink.harness.drivers.live.disks.fuse_syncs import (
    END_SYNC,
    WEAKLINK_THREAD,
    announce_to_all_files,
)
from weaklink.harness.drivers.live.disks.power_loss import apply_power_loss, restore_directory
from weaklink.harness.drivers.live.native.native_build import ensure_built
from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.platforms.slow_calls import slow_call

C_SOURCE = "fuse_fs.c"
PKG_CONFIG_PACKAGES = ("fuse3",)
LOG_DIR = f"{SYNCED_DIR}-log"
TEMPORARY_DIRECTORIES = (SYNCED_DIR, LOG_DIR)  # Removed after the run.


def unavailable_reason() -> str:
    """Return why FUSE disk faults cannot be injected on this machine, or "" if they can."""
    try:
        require_fuse()
        ensure_built(C_SOURCE, packages=PKG_CONFIG_PACKAGES)
    except InfrastructureError as error:
        return str(error)
    return ""


def prepare_disk(node_dir: str, strict_directories: bool = False) -> list[str]:
    """Create the disk's directories, and return the command that serves the file system.

    Builds the file system on first use. The command runs until it receives SIGTERM. With
    `strict_directories`, it logs the changes to directories, and all earlier ones count as synced.

    Raises:
        InfrastructureError: If a dependency is missing.
    """
    require_fuse()
    program = ensure_built(C_SOURCE, packages=PKG_CONFIG_PACKAGES)
    for name in DISK_DIRECTORIES:
        (Path(node_dir) / name).mkdir(parents=True, exist_ok=True)
    names = [*DISK_DIRECTORIES, DISK_CONTROL_FILE]
    shutil.rmtree(Path(node_dir) / LOG_DIR, ignore_errors=True)
    if strict_directories:
        (Path(node_dir) / LOG_DIR).mkdir()
        names.append(LOG_DIR)
    return [str(program), *(str(Path(node_dir) / name) for name in names)]


def make_node_prefix(node_dir: str, has_slow_syncs: bool = False) -> list[str]:
    """Return the arguments before a node's command that start its tracker; see fuse_syncs.py."""
    if reason := seccomp_filter.unavailable_reason():
        disk_log.record_blindness(node_dir, f"`sync` and `syncfs` cannot be seen ({reason})")
        return []
    mode = tracker_names.DELAY_SYNCS if has_slow_syncs else tracker_names.FORWARD_SYNCS
    return [*seccomp.make_tracker_command(node_dir), mode]


@slow_call
def sync_files(node_dir: str) -> None:
    """Sync all files and directories of a mounted disk, whatever faults it has."""
    announce_to_all_files(Path(node_dir) / DATA_DIR, END_SYNC, WEAKLINK_THREAD)


def unmount_command(node_dir: str) -> list[str]:
    """Return the command that removes the node's mount, if any, after its process has ended.

    The mount option `auto_unmount` is not enough. It relies on a helper process, which can be
    killed together with the file system, and which gives up on any unexpected error.
    """
    return ["fusermount3", "-u", "-z", "-q", f"{node_dir}/{DATA_DIR}"]


def require_fuse() -> None:
    """Raise InfrastructureError unless this user can mount a FUSE file system."""
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        raise InfrastructureError(
            "cannot inject disk faults: /dev/fuse is missing or not accessible to this user",
            code=ErrorCode.DISK_FAULTS_UNAVAILABLE,
        )
    if which("fusermount3") is None:
        raise InfrastructureError(
            "cannot inject disk faults without fusermount3: apt-get install fuse3",
            code=ErrorCode.DEPENDENCY_MISSING,
            program="fusermount3",
        )


def is_mounted(node_dir: str) -> bool:
    """Return whether a running file system is mounted on the node's data directory."""
    return os.path.ismount(Path(node_dir) / DATA_DIR)


@slow_call
def discard_unsynced(
    node_dir: str, torn: bool = False, fraction: float = 0.0, reorders_pages: bool = False
) -> dict[str, Any]:
    """Revert the files of a node that is down to their last synced contents.

    If `torn`, a part of each file's unsynced changes survives. See `apply_power_loss`.

    Returns:
        The numbers of "files" and "bytes" that were lost; see `apply_power_loss`. If changes to
            directories were undone, "undone" lists them.

    Raises:
        InfrastructureError: If the file system is still mounted.
    """
    if is_mounted(node_dir):
        raise InfrastructureError(
            f"{node_dir}: the data directory is still mounted", code=ErrorCode.MOUNT_BUSY
        )
    current_dir = Path(node_dir) / WORK_DIR
    synced_dir = Path(node_dir) / SYNCED_DIR
    log_dir = Path(node_dir) / LOG_DIR
    lost: dict[str, Any] = apply_power_loss(current_dir, synced_dir, torn, fraction, reorders_pages)
    if log_dir.exists():
        if undone := undo_unsynced_changes(synced_dir, log_dir, torn, fraction):
            lost["undone"] = undone
        shutil.rmtree(log_dir)  # Its hard links would make `restore_directory` copy more.
    restore_directory(synced_dir, current_dir)
    return lost
