"""Simulated fsync.

Files are real, but are never really synced. A sync only takes simulated time. If the plan has power
failures, the simulator records what was synced (apps/simulation/disk.py).
"""

import os

from weaklink_guest import channel, clock, steps, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    import ctypes
    from collections.abc import Callable

    from _typeshed import FileDescriptorLike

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


def fd_path(fd: int) -> str:
    """Return the path of an open file, or "" (all files) for descriptor -1."""
    return os.readlink(f"/proc/self/fd/{fd}") if fd >= 0 else ""


def sync_file(path: str, wait: "Callable[[int], object]") -> None:
    """Simulate a sync of `path`, or of all files if it is empty.

    `wait(until)` must block until the given simulated time.
    """
    if path:
        steps.before_file_operation("fsync", path)
    if clock.has_shim:
        clock.shim.weaklink_before_sync(os.fsencode(path))
    if _control[SYNC_DELAY]:
        _control[SLOWED_SYNCS] += 1
    duration = channel.settings["fsync"] // 20 + channel.choose(
        "sync", 2 * channel.settings["fsync"]
    )
    wait(clock.now() + duration + _control[SYNC_DELAY])
    if channel.settings["is_kept"]:
        channel.request("sync", path)


def _fsync(fd: "FileDescriptorLike") -> None:
    """Replace `os.fsync`, blocking this thread for a simulated duration. -1 syncs all files."""
    sync_file(
        fd_path(fd if isinstance(fd, int) else fd.fileno()), lambda until: threads.wait(None, until)
    )


os.fsync = os.fdatasync = _fsync
os.sync = lambda: _fsync(-1)
