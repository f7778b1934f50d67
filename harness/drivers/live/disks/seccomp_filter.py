"""Build and install the seccomp filters that report a node's system calls to its tracker.

Each start of a node loads this module, so it imports next to nothing.
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct
import sys

from weaklink.harness.drivers.live.processes import libc

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

MACHINE = os.uname().machine
# For each architecture:
# - its AUDIT_ARCH value;
# - the number of the seccomp system call;
# - the calls that sync one file (fsync, fdatasync);
# - the calls that may sync several (msync, sync, syncfs);
# - openat and open;
# - io_uring_setup and openat2. They could bypass the tracker, so they fail with ENOSYS, and
#   programs fall back as they do on older kernels.
SYSCALLS_BY_ARCH = {
    "x86_64": (0xC000003E, 317, (74, 75), (26, 162, 306), (257, 2), (425, 437)),
    "aarch64": (0xC00000B7, 277, (82, 83), (227, 81, 267), (56,), (425, 437)),
}
SECCOMP_RET_ALLOW = 0x7FFF0000
SECCOMP_RET_USER_NOTIF = 0x7FC00000
SECCOMP_RET_ENOSYS = 0x00050000 | errno.ENOSYS
# Classic BPF opcodes.
BPF_LOAD = 0x20
BPF_JEQ = 0x15
BPF_JSET = 0x45
BPF_RET = 0x06
PR_SET_NO_NEW_PRIVS = 38
PR_SET_PTRACER = 0x59616D61
# With WAIT_KILLABLE_RECV, only a fatal signal interrupts a call that the tracker has received.
FLAG_NEW_LISTENER = 1 << 3
FLAG_WAIT_KILLABLE_RECV = 1 << 5

BpfInstruction = tuple[int, int, int, int]  # Opcode, jump if true, jump if false, operand.


def get_flags_index(syscall: int) -> int:
    """Return the position of the flags among the arguments of `open` or `openat`."""
    return 1 if syscall == 2 else 2  # `open` (number 2) has no directory argument.


def list_file_system_syncs() -> list[int]:
    """Return the numbers of the system calls `sync` and `syncfs`."""
    _, *numbers = SYSCALLS_BY_ARCH[MACHINE][3]
    return numbers


def unavailable_reason() -> str:
    """Return why seccomp cannot intercept syncs on this machine, or "" if it can."""
    if sys.platform != "linux" or MACHINE not in SYSCALLS_BY_ARCH:
        return f"seccomp is not supported on {os.uname().sysname}, {MACHINE}"
    try:
        _call_seccomp(2, 0, ctypes.byref(ctypes.c_uint32(SECCOMP_RET_USER_NOTIF)))
    except OSError as error:
        return f"seccomp: {error.strerror}"
    return ""


def explain_unholdable() -> str:
    """Return why nodes cannot be held at their file operations here, or "" if they can."""
    from concurrent.futures import ThreadPoolExecutor

    if reason := unavailable_reason():
        return reason
    flags = FLAG_NEW_LISTENER | FLAG_WAIT_KILLABLE_RECV
    try:
        with ThreadPoolExecutor(1) as thread:  # The filter ends with its thread.
            os.close(thread.submit(_load_filter, [], flags).result())
    except OSError as error:
        return f"it requires Linux 5.19, and no other seccomp listener ({error.strerror})"
    return ""


def _call_seccomp(*args: object) -> int:
    return libc.call_libc("syscall", SYSCALLS_BY_ARCH[MACHINE][1], *args)


def notify_on(syscalls: Iterable[int]) -> list[BpfInstruction]:
    """Return the start of a filter that reports these system calls, for `install_filter`."""
    program = [
        (BPF_LOAD, 0, 0, 4),
        (BPF_JEQ, 1, 0, SYSCALLS_BY_ARCH[MACHINE][0]),
        (BPF_RET, 0, 0, SECCOMP_RET_ALLOW),
        (BPF_LOAD, 0, 0, 0),
    ]
    for syscall in syscalls:
        program += [(BPF_JEQ, 0, 1, syscall), (BPF_RET, 0, 0, SECCOMP_RET_USER_NOTIF)]
    return program


def reject_calls(syscalls: Iterable[int]) -> list[BpfInstruction]:
    """Return the part of a filter that fails these system calls with ENOSYS."""
    program = []
    for syscall in syscalls:
        program += [(BPF_JEQ, 0, 1, syscall), (BPF_RET, 0, 0, SECCOMP_RET_ENOSYS)]
    return program


def notify_on_opens(flags: int) -> list[BpfInstruction]:
    """Return the part of a filter that reports the opening of a file with any of these flags."""
    program = []
    for syscall in SYSCALLS_BY_ARCH[MACHINE][4]:
        flags_offset = 16 + 8 * get_flags_index(syscall)  # The 8-byte arguments start at 16.
        program += [
            (BPF_JEQ, 0, 4, syscall),
            (BPF_LOAD, 0, 0, flags_offset),
            (BPF_JSET, 0, 1, flags),
            (BPF_RET, 0, 0, SECCOMP_RET_USER_NOTIF),
            (BPF_RET, 0, 0, SECCOMP_RET_ALLOW),
        ]
    return program


def install_filter(program: list[BpfInstruction]) -> int:
    """Install a seccomp filter, which survives exec, and return its notification fd.

    System calls that reach the end of `program` are allowed.
    """
    libc.LIBC.prctl(PR_SET_PTRACER, ctypes.c_ulong(-1), 0, 0, 0)  # The tracker reads paths.
    try:
        return _load_filter(program, FLAG_NEW_LISTENER | FLAG_WAIT_KILLABLE_RECV)
    except OSError:  # Linux before 5.19.
        return _load_filter(program, FLAG_NEW_LISTENER)


def _load_filter(program: list[BpfInstruction], flags: int) -> int:
    program = [*program, (BPF_RET, 0, 0, SECCOMP_RET_ALLOW)]
    code = b"".join(struct.pack("=HBBI", *instruction) for instruction in program)
    buffer = ctypes.create_string_buffer(code)
    sock_fprog = struct.pack("@HP", len(program), ctypes.addressof(buffer))
    libc.LIBC.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    return _call_seccomp(1, flags, sock_fprog)
