"""Simulated fsync.

Files are real, but are never really synced. A sync only takes simulated time. If the plan has power
failures, the simulator records what was synced (apps/simulation/disk.py).
"""

import os
import stat

from weaklink_guest import channel, clock, steps, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    import ctypes
    from collections.abc import Callable

    from _typeshed import FileDescriptorLike

    # The device and the inode, a descriptor or else -1, and the start and end unless it is all.
    SyncTarget = tuple[tuple[int, int], int, tuple[int, int] | None]

ALL_FILES: "SyncTarget" = ((0, 0), -1, None)

# The layout of the disk control file, which is the same as on live nodes.
SYNC_DELAY = 0
SLOWED_SYNCS = 4
CONTROL_WORDS = 6

_control: "ctypes.Array[ctypes.c_int64] | list[int]" = [0] * CONTROL_WORDS


def initialize() -> None:
    """Memory-map the file through which disk faults set the delay of this node's fsync calls."""
    global _control
    _control = clock.map_control_file("disk", CONTROL_WORDS) or _control
    steps.initialize()


def describe_file(fd: int) -> "SyncTarget | None":
    """Return what an fsync of `fd` stores, or None if that is no regular file."""
    status = os.fstat(fd)
    if not stat.S_ISREG(status.st_mode):
        return None
    return (status.st_dev, status.st_ino), fd, None


def sync_file(path: str, target: "SyncTarget | None", wait: "Callable[[int], object]") -> None:
    """Simulate a sync.

    Args:
        path: The name of the file or directory in steps and kill points, or "" for all files.
        target: The data that it stores, if any.
        wait: Blocks until the given simulated time.
    """
    if path:
        steps.before_file_operation("fsync", path)
    if clock.has_shim:
        clock.shim.weaklink_before_sync(os.fsencode(path))
    if _control[SYNC_DELAY]:
        _control[SLOWED_SYNCS] += 1
    number = 0
    if target and channel.settings["is_kept"]:
        number = channel.request("begin sync", *target)
    duration = channel.settings["fsync"] // 20 + channel.choose(
        "sync", 2 * channel.settings["fsync"]
    )
    wait(clock.now() + duration + _control[SYNC_DELAY])
    if number:
        channel.request("end sync", number)


def begin_blind_spot(cause: str) -> None:
    """Tell the simulator that `cause` may from now on sync files unobserved."""
    if channel.settings.get("is_kept"):
        channel.outbox.append(("begin blind spot", cause))


def end_blind_spot(cause: str) -> None:
    """Have the simulator keep what `cause` may have synced, before this process writes more."""
    if channel.settings.get("is_kept"):
        channel.request("end blind spot", cause)


def fd_path(fd: int) -> str:
    """Return the path of an open file."""
    return os.readlink(f"/proc/self/fd/{fd}")


def _block_thread(until: int) -> None:
    threads.wait(None, until)


def _fsync(fd: "FileDescriptorLike") -> None:
    """Replace `os.fsync`, blocking this thread for a simulated duration."""
    number = fd if isinstance(fd, int) else fd.fileno()
    target = describe_file(number)
    sync_file(fd_path(number), target, _block_thread)


os.fsync = os.fdatasync = _fsync
os.sync = lambda: sync_file("", ALL_FILES, _block_thread)
