"""Calls of Linux that Python lacks, or that some builds of it lack: conda's has no pidfds."""

from __future__ import annotations

import ctypes
import os

LIBC = ctypes.CDLL(None, use_errno=True)
PIDFD_SEND_SIGNAL, PIDFD_OPEN = 424, 434  # on every architecture


def call_libc(name: str, *args: object) -> int:
    """What a function of the C library returns. Raises OSError."""
    result: int = getattr(LIBC, name)(*args)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)
    return result


def pidfd_open(pid: int) -> int:
    """A file that stands for a process, and is readable once that has ended. Raises OSError."""
    return call_libc("syscall", PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, signum: int) -> None:
    """Send a signal to the process of a pidfd. Raises ProcessLookupError if it is gone."""
    call_libc("syscall", PIDFD_SEND_SIGNAL, pidfd, signum, None, 0)
