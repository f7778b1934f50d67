"""Keep simulated programs off the real network with a seccomp filter.

A process that opens a real network socket is killed by SIGSYS, whether the call comes from a
library's C code or from a child that is not simulated.

The filter is installed in the thread that starts the program, and all descendants inherit it. This
requires no privileges. A second filter can report syncs to raw_syncs.py.
"""

from __future__ import annotations

import ctypes
import functools
import os
import platform
import signal
import socket
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

from weaklink.apps.simulation import raw_syncs
from weaklink.harness.drivers.live.disks import seccomp_filter
from weaklink.harness.drivers.live.processes.libc import LIBC

SIGSYS_EXIT_CODE = -signal.SIGSYS
# The protocol number that marks a Unix socket as allowed. Guests use it to reach the simulator.
ALLOWED_PROTOCOL = 1
# Arguments of personality(2).
ADDR_NO_RANDOMIZE = 0x0040000
QUERY_PERSONALITY = 0xFFFFFFFF

# By machine: the audit architecture, and the system call numbers of seccomp(2) and socket(2).
_SYSCALLS_BY_MACHINE = {"x86_64": (0xC000003E, 317, 41), "aarch64": (0xC00000B7, 277, 198)}
_PR_SET_NO_NEW_PRIVS = 38
_SET_MODE_FILTER = 1
_FLAG_SPEC_ALLOW = 4
_LOAD = 0x20
_JUMP_IF_EQUAL = 0x15
_RETURN = 0x06
_ALLOW = 0x7FFF0000
_TRAP = 0x00030000
_DENY = 0x00050000 | 13  # Fails the call with EACCES.


def popen(
    *args: Any, reports_syncs: bool, **kwargs: Any
) -> tuple[subprocess.Popen[bytes], int | None]:
    """Start a subprocess that cannot open real network sockets, and that has no ASLR.

    The other arguments are those of `subprocess.Popen`.

    Returns:
        The process, and if it reports its syncs, their listener, which the caller must close.
    """

    def start() -> tuple[subprocess.Popen[bytes], int | None]:
        listener = _create_sync_listener() if reports_syncs else None
        try:
            return subprocess.Popen(*args, **kwargs), listener
        except BaseException:
            if listener is not None:
                os.close(listener)
            raise

    with ThreadPoolExecutor(1, "confined", _install_filter) as executor:
        return executor.submit(start).result()


def _create_sync_listener() -> int | None:
    if not seccomp_filter.unavailable_reason():
        with suppress(OSError):  # For example, a container's runtime has a listener already.
            return seccomp_filter.create_listener(raw_syncs.build_filter(), _FLAG_SPEC_ALLOW)
    return None


@functools.cache
def has_fixed_addresses() -> bool:
    """Return whether simulated processes run without address space randomization (ASLR).

    Containers often forbid turning ASLR off.
    """
    with ThreadPoolExecutor(1) as executor:  # The personality belongs to a thread.
        if executor.submit(_disable_aslr).result():
            return True
    setting = Path("/proc/sys/kernel/randomize_va_space")
    return setting.exists() and setting.read_text().strip() == "0"


def _disable_aslr() -> bool:
    """Disable ASLR for the processes that this thread starts, and return whether that worked."""
    return bool(LIBC.personality(LIBC.personality(QUERY_PERSONALITY) | ADDR_NO_RANDOMIZE) != -1)


def _install_filter() -> None:
    """Forbid network sockets and disable ASLR, for this thread and the processes it starts.

    Addresses must be reproducible, because programs derive names from them and they determine the
    order of Python's sets.
    """
    _disable_aslr()
    if platform.machine() not in _SYSCALLS_BY_MACHINE:
        return
    audit_arch, sys_seccomp, sys_socket = _SYSCALLS_BY_MACHINE[platform.machine()]
    instructions = [  # BPF: (opcode, operand, jump if true, jump if false).
        (_LOAD, 4, 0, 0),  # the architecture
        (_JUMP_IF_EQUAL, audit_arch, 0, 8),
        (_LOAD, 0, 0, 0),  # the system call's number
        (_JUMP_IF_EQUAL, sys_socket, 0, 6),
        (_LOAD, 16, 0, 0),  # the family
        (_JUMP_IF_EQUAL, socket.AF_INET, 5, 0),
        (_JUMP_IF_EQUAL, socket.AF_INET6, 4, 0),
        (_JUMP_IF_EQUAL, socket.AF_UNIX, 0, 2),
        (_LOAD, 32, 0, 0),  # the protocol
        (_JUMP_IF_EQUAL, ALLOWED_PROTOCOL, 0, 2),
        (_RETURN, _ALLOW, 0, 0),
        (_RETURN, _TRAP, 0, 0),
        (_RETURN, _DENY, 0, 0),
    ]

    code = b"".join(
        struct.pack("HBBI", opcode, jt, jf, value) for opcode, value, jt, jf in instructions
    )
    buffer = ctypes.create_string_buffer(code, len(code))
    program = struct.pack("HxxxxxxP", len(instructions), ctypes.addressof(buffer))
    LIBC.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    LIBC.syscall(sys_seccomp, _SET_MODE_FILTER, _FLAG_SPEC_ALLOW, program)
