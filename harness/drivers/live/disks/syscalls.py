"""A disk backend for external programs that intercepts their writes and syncs with seccomp.

The kernel notifies the node's tracker of each such call (tracked_disk.py). The tracker copies each
synced file (synced_copies.py), and delays or fails calls. This needs no root, FUSE or compiler, but
it is slow for large files that are mapped. Changes to directories are durable immediately.

All functions run on the node's host.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.file_names import DATA_DIR
from weaklink.harness.drivers.live.disks import disk_log, seccomp
from weaklink.harness.drivers.live.disks.disk_control import DISK_CONTROL_FILE, STALE_CACHE_SLOT
from weaklink.harness.drivers.live.disks.power_loss import (
    apply_power_loss,
    has_new_bytes,
    have_same_contents,
)
from weaklink.harness.drivers.live.disks.seccomp_filter import unavailable_reason
from weaklink.harness.drivers.live.disks.sparse_files import copy_file, make_writable
from weaklink.harness.drivers.live.disks.synced_copies import (
    COPIES_DIR,
    SEEN,
    SYNC_REQUEST_FILE,
    WHOLE,
    SyncedCopies,
    list_files,
)
from weaklink.harness.drivers.live.disks.tracker_names import KEEP_SYNCED
from weaklink.harness.drivers.live.platforms.slow_calls import slow_call
from weaklink.harness.drivers.live.processes.shared_int_array import write_slots

SURVIVING_DIR = "left"
TEMPORARY_DIRECTORIES = (COPIES_DIR, f"{COPIES_DIR}-new", SURVIVING_DIR)  # Removed after the run.


def prepare_disk(node_dir: str) -> list[str]:
    """Return the arguments to prepend to a node's command so that its syncs are tracked.

    Raises:
        InfrastructureError: If seccomp is unavailable.
    """
    if reason := unavailable_reason():
        raise InfrastructureError(
            f"cannot intercept syncs on this host: {reason}", code=ErrorCode.DISK_FAULTS_UNAVAILABLE
        )
    return [*seccomp.make_tracker_command(node_dir), KEEP_SYNCED]


def request_sync(node_dir: str) -> None:
    """Ask the tracker of a running node to sync all files.

    Another process must not do that: it could replace a newer copy with an older one.
    """
    with suppress(FileNotFoundError):  # A tracker that has yet to start will sync them anyway.
        Path(node_dir, COPIES_DIR, SYNC_REQUEST_FILE).touch()


def is_sync_pending(node_dir: str) -> bool:
    """Return whether the tracker has yet to serve `request_sync`, and still can."""
    is_requested = Path(node_dir, COPIES_DIR, SYNC_REQUEST_FILE).exists()
    return is_requested and not disk_log.is_blind(node_dir)


@slow_call
def sync_files(node_dir: str) -> None:
    """Sync all files of a node that is down. What a sync has failed to store remains unsynced."""
    copies = SyncedCopies(Path(node_dir, COPIES_DIR))
    inodes = list_files(Path(node_dir, DATA_DIR))
    if disk_log.is_blind(node_dir) or not any(map(copies.has_failed_pages, inodes)):
        shutil.rmtree(copies.directory, ignore_errors=True)
        return
    for inode in inodes:
        copies.locate(inode, WHOLE).touch()


@slow_call
def discard_unsynced(
    node_dir: str, torn: bool = False, fraction: float = 0.0, reorders_pages: bool = False
) -> dict[str, int]:
    """Revert the files of a node that is down to their last synced contents, in place.

    If `torn`, a part of each file's unsynced changes survives. See `apply_power_loss`.

    Returns:
        The numbers of "files" and "bytes" that were lost; see `apply_power_loss`.
    """
    data_dir = Path(node_dir, DATA_DIR)
    surviving_dir = Path(node_dir, SURVIVING_DIR)
    copies = SyncedCopies(Path(node_dir, COPIES_DIR))
    reverted = {}
    for inode, paths in list_files(data_dir).items():
        source = _select_survivor(node_dir, copies, inode, paths[0])
        if source != paths[0]:
            reverted[paths[0]] = source
        for path in paths:
            survivor = surviving_dir / path.relative_to(data_dir)
            survivor.parent.mkdir(parents=True, exist_ok=True)
            if source == paths[0]:
                copy_file(source, survivor)
            else:
                os.link(source, survivor)

    lost = apply_power_loss(data_dir, surviving_dir, torn, fraction, reorders_pages)
    for path, copy in reverted.items():
        if not have_same_contents(copy, path):
            with make_writable(path):
                copy_file(copy, path)
    for name in TEMPORARY_DIRECTORIES:
        shutil.rmtree(Path(node_dir, name), ignore_errors=True)
    write_slots(f"{node_dir}/{DISK_CONTROL_FILE}", [(STALE_CACHE_SLOT, 0)])
    return lost


def _select_survivor(node_dir: str, copies: SyncedCopies, inode: int, path: Path) -> Path:
    """Return a file with the synced contents of the one at `path`, which may be that itself."""
    if not copies.directory.exists():
        return path
    if copies.locate(inode, WHOLE).exists():
        with path.open("rb") as file:
            copies.store_file(file.fileno())
    copy = copies.locate(inode)
    copy.touch()
    if not copies.locate(inode, SEEN).exists() and has_new_bytes(path, copy):
        name = path.relative_to(Path(node_dir, DATA_DIR))
        cause = (
            f"`{name}` was changed by a process that the node did not start, or by a call that "
            "Weaklink does not intercept, so a power failure kept it"
        )
        disk_log.record(node_dir, disk_log.UNOBSERVED, cause)
        return path
    return copy
