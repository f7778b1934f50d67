"""Disks. Files are real, and nothing is really synced: that takes simulated time, and where power
cuts are to come the world keeps what was synced (harness/drivers/process_sim/disk.py)."""

import os

from weaklink_guest import channel, clock, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    import ctypes
    from collections.abc import Callable

    from _typeshed import FileDescriptorLike

# of the disk's control file, which is that of live nodes
SYNC_DELAY, SLOWED_SYNCS, CONTROL_WORDS = (0, 4, 6)

_control: "ctypes.Array[ctypes.c_int64] | list[int]" = [0] * CONTROL_WORDS


def initialize() -> None:
    """Be as slow as the node's disk is told to be."""
    global _control
    _control = clock.map_control_file("disk", CONTROL_WORDS) or _control


def fd_path(fd: int) -> str:
    """The file that this descriptor leads to; "" for -1, which stands for all."""
    return os.readlink(f"/proc/self/fd/{fd}") if fd >= 0 else ""


def sync_file(path: str, wait: "Callable[[int], object]") -> None:
    """Sync a file, or all for "". Until that is done, `wait(until)` lets others go on."""
    if clock.has_shim:
        clock.shim.weaklink_syncs(os.fsencode(path))
    if _control[SYNC_DELAY]:
        _control[SLOWED_SYNCS] += 1
    duration = channel.settings["fsync"] // 20 + channel.choose(
        "sync", 2 * channel.settings["fsync"]
    )
    wait(clock.now() + duration + _control[SYNC_DELAY])
    if channel.settings["is_kept"]:
        channel.request("sync", path)


def _fsync(fd: "FileDescriptorLike") -> None:
    """os.fsync."""
    sync_file(
        fd_path(fd if isinstance(fd, int) else fd.fileno()), lambda until: threads.wait(None, until)
    )


os.fsync = os.fdatasync = _fsync
os.sync = lambda: _fsync(-1)
