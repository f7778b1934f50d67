"""Disks. Files are real, and nothing is really synced: that takes simulated time, and where power
cuts are to come the world keeps what was synced (harness/drivers/process_sim/disk.py)."""

import os

from weaklink_guest import channel, clock, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    import ctypes
    from collections.abc import Callable

    from _typeshed import FileDescriptorLike

DELAY, SLOWED, WORDS = 0, 4, 6  # of the disk's control file, which is that of live nodes

_words: "ctypes.Array[ctypes.c_int64] | list[int]" = [0] * WORDS


def begin() -> None:
    """Be as slow as the node's disk is told to be."""
    global _words
    _words = clock.obey("disk", WORDS) or _words


def path(fd: int) -> str:
    """The file that this descriptor leads to; "" for -1, which stands for all."""
    return os.readlink(f"/proc/self/fd/{fd}") if fd >= 0 else ""


def sync(file: str, wait: "Callable[[int], object]") -> None:
    """Sync a file, or all for "". Until that is done, `wait(until)` lets others go on."""
    if clock.has_floor:
        clock.floor.weaklink_syncs(os.fsencode(file))
    if _words[DELAY]:
        _words[SLOWED] += 1
    takes = channel.me["fsync"] // 20 + channel.choose("sync", 2 * channel.me["fsync"])
    wait(clock.now() + takes + _words[DELAY])
    if channel.me["is_kept"]:
        channel.ask("sync", file)


def _fsync(fd: "FileDescriptorLike") -> None:
    """os.fsync."""
    sync(path(fd if isinstance(fd, int) else fd.fileno()), lambda until: threads.wait(None, until))


os.fsync = os.fdatasync = _fsync
os.sync = lambda: _fsync(-1)
