"""Linux system calls that some or all Python builds lack, such as pidfds in conda's build."""

from __future__ import annotations

import ctypes
import os

LIBC = ctypes.CDLL(None, use_errno=True)
PIDFD_SEND_SIGNAL, PIDFD_OPEN = 424, 434  # The same on every architecture.


def call_libc(name: str, *args: object) -> int:
    """Call a C library function and return its result. Raise OSError if that is negative."""
    result: int = getattr(LIBC, name)(*args)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)
    return result


def pidfd_open(pid: int) -> int:
    """Return a file descriptor that becomes readable when the process exits."""
    return call_libc("syscall", PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, signum: int) -> None:
    """Send a signal through a pidfd. Raise ProcessLookupError if the process no longer exists."""
    call_libc("syscall", PIDFD_SEND_SIGNAL, pidfd, signum, None, 0)
