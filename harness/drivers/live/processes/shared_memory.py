"""Find and remove the shared memory that killed processes leave behind.

A run normally has private shared memory (`unshare.isolate_ipc`), which the kernel frees. On
machines that forbid namespaces, the reaper removes the segments that were created during the run
and that its processes had mapped when they were killed.

A segment is identified as "posix:INODE" for a file in /dev/shm, or as "sysv:ID". The reaper imports
this module, so it uses only the standard library.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable
from contextlib import suppress

SHM_DIRECTORY = "/dev/shm"
IPC_RMID = 0


def list_segments() -> set[str]:
    """Return the IDs ("posix:INODE" or "sysv:ID") of all existing shared memory segments."""
    return {*_posix_segments(), *_sysv_segments()}


def mapped_segments(pids: Iterable[int]) -> set[str]:
    """Return the IDs of the shared memory segments that these processes have mapped."""
    found = set()
    for pid in pids:
        with suppress(OSError), open(f"/proc/{pid}/maps", errors="replace") as maps:
            for line in maps:
                # The fifth column has the inode, which for System V is the segment's ID.
                if f" {SHM_DIRECTORY}/" in line:
                    found.add(f"posix:{line.split()[4]}")
                elif " /SYSV" in line:
                    found.add(f"sysv:{line.split()[4]}")
    return found


def remove_segments(segments: Collection[str]) -> None:
    """Delete the shared memory segments with these IDs, skipping any that no longer exist."""
    from weaklink.harness.drivers.live.processes import libc

    for segment, path in _posix_segments().items():
        if segment in segments:
            with suppress(OSError):
                os.unlink(path)
    for segment, identifier in _sysv_segments().items():
        if segment in segments:
            with suppress(OSError):
                libc.call_libc("shmctl", identifier, IPC_RMID, None)


def _posix_segments() -> dict[str, str]:
    """Return the path of each file in /dev/shm, keyed by "posix:INODE"."""
    try:
        with os.scandir(SHM_DIRECTORY) as entries:
            return {f"posix:{entry.inode()}": entry.path for entry in entries}
    except OSError:
        return {}


def _sysv_segments() -> dict[str, int]:
    """Return the shmid of each System V shared memory segment, keyed by "sysv:SHMID"."""
    try:
        with open("/proc/sysvipc/shm") as table:
            identifiers = [int(row.split()[1]) for row in table.readlines()[1:]]
    except OSError:
        return {}
    return {f"sysv:{identifier}": identifier for identifier in identifiers}
