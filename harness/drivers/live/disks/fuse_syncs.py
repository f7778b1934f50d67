"""The tracker's part of the FUSE backend: it announces a node's syncs to native/fuse_fs.c.

Linux does not pass `sync` and `syncfs` to FUSE, and keeps a write from overlapping an `fsync` that
FUSE delays. The file system therefore remembers what a sync covers when the tracker announces its
beginning, and stores that after its end.

The tracker thus delays `fsync`, `fdatasync`, `sync` and `syncfs`, as with the backend `syscalls`.
The file system has a second delay, for the syncs that reach it unannounced:

- Synchronous writes, `msync` and AIO. A seccomp filter cannot see a descriptor's flags, so the
  tracker would have to intercept every write, also to a socket, and read its caller's memory.
- All syncs of a process that the tracker may not inspect, or that the node did not start.
- All syncs of a node without a tracker: if seccomp is unavailable, or if no fault of the plan loses
  data, so that the node can still use `sudo`.

Linux also refuses a rename or a link across the mount point without asking FUSE, so the tracker
names that call.
"""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Callable
from contextlib import suppress
from fcntl import ioctl
from functools import partial
from pathlib import Path

from weaklink.harness.drivers.live.disks import disk_calls, disk_log
from weaklink.harness.drivers.live.disks.disk_control import DELAY_SLOT
from weaklink.harness.drivers.live.disks.seccomp import EXECUTE, SUCCEED, InterceptedCall
from weaklink.harness.drivers.live.disks.seccomp_filter import (
    FILE_SYNCS,
    FILE_SYSTEM_SYNCS,
    NAMING_CALLS,
)
from weaklink.harness.drivers.live.processes import libc

BEGIN_SYNC = 0x40045701
END_SYNC = 0x40045702
WEAKLINK_THREAD = 0  # Its sync needs no beginning, and no fault applies to it.


def announce_to_all_files(mount_point: Path, command: int, tid: int) -> None:
    """Begin or end a sync of the whole file system. Raise OSError if a fault makes it fail."""
    fd = os.open(mount_point, os.O_RDONLY)
    try:
        if command == BEGIN_SYNC or tid == WEAKLINK_THREAD:
            libc.LIBC.syncfs(fd)  # It has yet to see the pages that changed through mmap.
        _announce(fd, command, tid)
    finally:
        os.close(fd)


def _announce(fd: int, command: int, tid: int) -> None:
    ioctl(fd, command, struct.pack("=i", tid))


class FuseSyncs:
    """Announces the syncs of one node, whose disk faults are in the `control` slots."""

    def __init__(self, node_dir: Path, data_dir: Path, control: memoryview) -> None:
        self._node_dir = node_dir
        self._data_dir = data_dir
        self._control = control
        self._device = data_dir.stat().st_dev

    def tidy(self, *, is_idle: bool) -> None:
        """Do nothing, because the file system keeps all state."""

    def begin(self, call: InterceptedCall) -> int | Callable[[], int]:
        """Return the answer to a call, or for a sync, a function that ends it and answers."""
        if call.name in FILE_SYSTEM_SYNCS:
            # To the program, its own directory and its data are on one file system.
            if disk_calls.is_on_devices(call, self._device, self._node_dir.stat().st_dev):
                announce_to_all_files(self._data_dir, BEGIN_SYNC, call.tid)
                return partial(self._end_sync_of_all, call.tid)
        elif call.name in FILE_SYNCS and self._control[DELAY_SLOT] > 0:
            if self._announce_to_file(call, BEGIN_SYNC):
                return partial(self._end_file_sync, call)
        elif call.name in NAMING_CALLS:
            self._record_if_crossing(call)
        return EXECUTE

    def _record_if_crossing(self, call: InterceptedCall) -> None:
        """Record a call that will fail only because the data directory is a mount."""
        with suppress(OSError, OverflowError):  # The call has a bad path, or cannot be inspected.
            devices = disk_calls.find_devices_of_names(call)
            if devices == {self._device, self._node_dir.stat().st_dev}:
                verb = call.name.partition("at")[0]
                text = f"{verb} between `{{data}}` and another directory (EXDEV)"
                disk_log.record_once(self._node_dir, disk_log.REFUSED, text)

    def _end_sync_of_all(self, tid: int) -> int:
        try:
            announce_to_all_files(self._data_dir, END_SYNC, tid)
        except OSError as error:
            return error.errno or errno.EIO
        return SUCCEED

    def _end_file_sync(self, call: InterceptedCall) -> int:
        self._announce_to_file(call, END_SYNC)
        return EXECUTE

    def _announce_to_file(self, call: InterceptedCall, command: int) -> bool:
        """Return whether the file system received the notice. If not, it delays the sync."""
        try:
            if not disk_calls.list_accesses(call, self._device):
                return False
            with open(call.locate_descriptor(), "rb", buffering=0) as file:
                os.close(os.dup(file.fileno()))  # Linux hands over the pages of mappings.
                _announce(file.fileno(), command, call.tid)
        except PermissionError:
            cause = f"{disk_log.describe_opaque_thread(call.tid)}, so no write overlaps its syncs"
            disk_log.record_once(self._node_dir, disk_log.UNOBSERVED, cause)
            return False
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ESTALE):  # It is deleted with its directory.
                raise
            return False
        return True
