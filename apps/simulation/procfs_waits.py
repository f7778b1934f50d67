"""Read from /proc what the real processes of a simulated program are waiting for."""

from __future__ import annotations

import os
import platform
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

FUTEX_PRIVATE_FLAG = 128
SHARED_FUTEX = "a process-shared mutex, semaphore or barrier"
PRIVATE_FUTEX = "a lock or condition that none of its threads can release"
FILE_LOCK = "a file lock"
SYSTEM_V_SEMAPHORE = "a System V semaphore"
CHILD = "a child process"
# By machine and system call number: what a thread that sleeps in the call waits for.
_WAITS_BY_MACHINE = {
    "x86_64": {
        **{202: SHARED_FUTEX, 72: FILE_LOCK, 73: FILE_LOCK},
        **{65: SYSTEM_V_SEMAPHORE, 220: SYSTEM_V_SEMAPHORE, 61: CHILD, 247: CHILD},
    },
    "aarch64": {
        **{98: SHARED_FUTEX, 25: FILE_LOCK, 32: FILE_LOCK},
        **{193: SYSTEM_V_SEMAPHORE, 192: SYSTEM_V_SEMAPHORE, 260: CHILD, 95: CHILD},
    },
}


class BlockedThread(NamedTuple):
    """A thread that sleeps in the kernel without a timeout."""

    thread_id: int
    waits_for: str


def find_blocked_thread(pid: int) -> BlockedThread | None:
    """Return the thread that blocks a process, if all its threads wait for a lock or a child.

    Returns None if any thread runs, has a timeout, or cannot be inspected.
    """
    waits = _WAITS_BY_MACHINE.get(platform.machine(), {})
    blocked = []
    try:
        for thread_id in sorted(map(int, os.listdir(f"/proc/{pid}/task"))):
            number, *args = Path(f"/proc/{pid}/task/{thread_id}/syscall").read_text().split()
            waits_for = waits.get(int(number)) if number.isdigit() else None
            if waits_for is None:
                return None
            if waits_for == SHARED_FUTEX:
                operation = int(args[1], 16)
                timeout_pointer = int(args[3], 16)
                if timeout_pointer:
                    return None
                if operation & FUTEX_PRIVATE_FLAG:
                    waits_for = PRIVATE_FUTEX
            blocked.append(BlockedThread(thread_id, waits_for))
    except OSError:
        return None
    # Python threads that wait for their turn also sleep on a private futex.
    return min(blocked, key=lambda thread: thread.waits_for == PRIVATE_FUTEX, default=None)


def has_children(pid: int) -> bool:
    """Return whether the main thread of a process has children, or False if that is unknown."""
    try:
        return bool(Path(f"/proc/{pid}/task/{pid}/children").read_bytes())
    except OSError:
        return False


def is_session_idle(session_id: int) -> bool:
    """Return whether all processes of a Unix session were blocked at the same instant.

    A process in a timed sleep, such as `sleep 1`, does not count as blocked.
    """
    before = _read_idle_switch_counts(session_id)
    return before is not None and before == _read_idle_switch_counts(session_id)


def _read_idle_switch_counts(session_id: int) -> dict[int, list[str]] | None:
    """Return the context switch counts of each process in a Unix session, by PID.

    The result is None unless all the processes are blocked. A process in a timed sleep does not
    count as blocked.
    """
    counts = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(ProcessLookupError, PermissionError):
            if os.getsid(pid) != session_id:
                continue
            try:
                status = Path(f"/proc/{pid}/status").read_text(errors="replace")
                is_sleeping = "nanosleep" in Path(f"/proc/{pid}/wchan").read_text()
            except (FileNotFoundError, ProcessLookupError):  # Its exit may have woken its parent.
                return None
            state = status.partition("\nState:")[2].split()[0]
            if is_sleeping or state in "RD":  # Running, or waiting for the disk.
                return None
            counts[pid] = [line for line in status.splitlines() if "ctxt_switches" in line]
    return counts
