"""Programs of a simulated world must not leave it in silence: those that open a socket of the real
machine end by SIGSYS, be it in a library's C code or in a child that is not simulated.

The rule is set for one thread, from which they are all started, and is inherited by whatever they
start. Linux allows that without any rights."""

from __future__ import annotations

import ctypes
import platform
import signal
import socket
import struct
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from weaklink.harness.drivers.live.hosts.libc import LIBRARY

ENDED = -signal.SIGSYS  # the code of who tried
OURS = 1  # as the protocol of a Unix socket: those by which the world hears its processes
ADDRESSES, KEEP = 0x0040000, 0xFFFFFFFF  # of personality(2): none at random; only tell

# Numbers of Linux: by machine, that of the architecture and those of seccomp(2) and socket(2).
_NUMBERS = {"x86_64": (0xC000003E, 317, 41), "aarch64": (0xC00000B7, 277, 198)}
_NO_NEW_PRIVILEGES, _SET_FILTER, _NO_SLOWER = 38, 1, 4
_LOAD, _IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_ALLOW, _TRAP, _REFUSE = 0x7FFF0000, 0x00030000, 0x00050000 | 13  # EACCES


def popen(*args: Any, **kwargs: Any) -> subprocess.Popen[bytes]:
    """subprocess.Popen, of a program that is confined. Raises OSError."""
    with ThreadPoolExecutor(1, "confined", _confine) as thread:
        start: Callable[..., subprocess.Popen[bytes]] = subprocess.Popen
        return thread.submit(start, *args, **kwargs).result()


def _confine() -> None:
    """Set the rules for this thread and all that it starts. Their memory is at the same addresses
    each time, too: programs make names of them, and Python's sets an order."""
    LIBRARY.personality(LIBRARY.personality(KEEP) | ADDRESSES)
    if platform.machine() not in _NUMBERS:
        return
    machine, seccomp, opening = _NUMBERS[platform.machine()]
    steps = [  # what is done, with which value, and how many steps are left out if so, and if not
        (_LOAD, 4, 0, 0),
        (_IF_EQUAL, machine, 0, 8),
        (_LOAD, 0, 0, 0),
        (_IF_EQUAL, opening, 0, 6),
        (_LOAD, 16, 0, 0),  # the family
        (_IF_EQUAL, socket.AF_INET, 5, 0),
        (_IF_EQUAL, socket.AF_INET6, 4, 0),
        (_IF_EQUAL, socket.AF_UNIX, 0, 2),
        (_LOAD, 32, 0, 0),  # the protocol
        (_IF_EQUAL, OURS, 0, 2),
        (_RETURN, _ALLOW, 0, 0),
        (_RETURN, _TRAP, 0, 0),
        (_RETURN, _REFUSE, 0, 0),
    ]
    code = b"".join(struct.pack("HBBI", do, yes, no, value) for do, value, yes, no in steps)
    buffer = ctypes.create_string_buffer(code, len(code))
    program = struct.pack("HxxxxxxP", len(steps), ctypes.addressof(buffer))
    LIBRARY.prctl(_NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    LIBRARY.syscall(seccomp, _SET_FILTER, _NO_SLOWER, program)
