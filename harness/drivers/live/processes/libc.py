"""System calls that some or all Python builds lack, such as pidfds in conda's build."""

from __future__ import annotations

import ctypes
import os

LIBC = ctypes.CDLL(None, use_errno=True)
# These system call numbers are the same on every architecture.
PIDFD_SEND_SIGNAL = 424
PIDFD_OPEN = 434
TKILL_BY_ARCH = {"x86_64": 200, "aarch64": 130}


def call_libc(name: str, *args: object) -> int:
    """Call a C library function and return its result. Raise OSError if that is negative."""
    result: int = getattr(LIBC, name)(*args)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)
    return result


def has_child_exited(pid: int) -> bool:
    """Return whether a child has exited, without reaping it, so that its pid is not reused.

    On macOS, `os.waitid` needs Python 3.13, and the call also reports a child that has stopped.
    """
    siginfo = (ctypes.c_int * 32)()  # Starts with si_signo, si_errno and si_code.
    call_libc("waitid", os.P_PID, pid, siginfo, os.WEXITED | os.WNOWAIT | os.WNOHANG)
    return siginfo[2] in (os.CLD_EXITED, os.CLD_KILLED, os.CLD_DUMPED)


def signal_thread(tid: int, signum: int) -> None:
    """Send a signal to one thread of another process, or raise ProcessLookupError."""
    call_libc("syscall", TKILL_BY_ARCH[os.uname().machine], tid, signum)


def pidfd_open(pid: int) -> int:
    """Return a file descriptor that becomes readable when the process exits."""
    return call_libc("syscall", PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, signum: int) -> None:
    """Send a signal through a pidfd. Raise ProcessLookupError if the process no longer exists."""
    call_libc("syscall", PIDFD_SEND_SIGNAL, pidfd, signum, None, 0)
