"""Build and install the seccomp filters that report a node's system calls to its tracker.

Each start of a node loads this module, so it imports next to nothing.
"""

from __future__ import annotations

import ctypes
import os
import struct
import sys

from weaklink.harness.drivers.live.processes import libc

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

MACHINE = os.uname().machine
ARCHITECTURES = ("x86_64", "aarch64")
AUDIT_ARCH_VALUES = (0xC000003E, 0xC00000B7)
# The numbers of system calls on these architectures.
_NUMBERS = {
    "copy_file_range": (326, 285),
    "fallocate": (285, 47),
    "fdatasync": (75, 83),
    "fsync": (74, 82),
    "ftruncate": (77, 46),
    "io_submit": (209, 2),
    "io_uring_setup": (425, 425),
    "link": (86, None),
    "linkat": (265, 37),
    "mmap": (9, 222),
    "msync": (26, 227),
    "open": (2, None),
    "openat": (257, 56),
    "pwrite64": (18, 68),
    "pwritev": (296, 70),
    "pwritev2": (328, 287),
    "rename": (82, None),
    "renameat": (264, 38),
    "renameat2": (316, 276),
    "seccomp": (317, 277),
    "sendfile": (40, 71),
    "splice": (275, 76),
    "sync": (162, 81),
    "syncfs": (306, 267),
    "truncate": (76, 45),
    "write": (1, 64),
    "writev": (20, 66),
}
CALL_NUMBERS = {
    name: number
    for name, numbers in _NUMBERS.items()
    for architecture, number in zip(ARCHITECTURES, numbers, strict=True)
    if architecture == MACHINE and number is not None
}
CALL_NAMES = {number: name for name, number in CALL_NUMBERS.items()}
FILE_SYNCS = ("fsync", "fdatasync")
FILE_SYSTEM_SYNCS = ("sync", "syncfs")
# For each call that writes to a file, the position of its descriptor among the arguments.
WRITTEN_FD_INDEX = {
    "write": 0,
    "writev": 0,
    "pwrite64": 0,
    "pwritev": 0,
    "pwritev2": 0,
    "sendfile": 0,
    "splice": 2,
    "copy_file_range": 2,
}
# For each call that gives a file a new name, and for both names: the position of the directory's
# descriptor, or None for the working directory, and that of the path.
NAMING_CALLS: dict[str, tuple[tuple[int | None, int], ...]] = {
    "link": ((None, 0), (None, 1)),
    "linkat": ((0, 1), (2, 3)),
    "rename": ((None, 0), (None, 1)),
    "renameat": ((0, 1), (2, 3)),
    "renameat2": ((0, 1), (2, 3)),
}
OPEN_FLAGS_INDEX = {"open": 1, "openat": 2}
MS_SYNC = 4
SECCOMP_RET_ALLOW = 0x7FFF0000
SECCOMP_RET_USER_NOTIF = 0x7FC00000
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


def unavailable_reason() -> str:
    """Return why seccomp cannot intercept syncs on this machine, or "" if it can."""
    if sys.platform != "linux" or MACHINE not in ARCHITECTURES:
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
    return libc.call_libc("syscall", CALL_NUMBERS["seccomp"], *args)


def notify_on(syscalls: Iterable[int]) -> list[BpfInstruction]:
    """Return the start of a filter that reports these system calls, for `install_filter`."""
    program = [
        (BPF_LOAD, 0, 0, 4),
        (BPF_JEQ, 1, 0, AUDIT_ARCH_VALUES[ARCHITECTURES.index(MACHINE)]),
        (BPF_RET, 0, 0, SECCOMP_RET_ALLOW),
        (BPF_LOAD, 0, 0, 0),
    ]
    for syscall in syscalls:
        program += [(BPF_JEQ, 0, 1, syscall), (BPF_RET, 0, 0, SECCOMP_RET_USER_NOTIF)]
    return program


def notify_on_flags(name: str, index: int, flags: int) -> list[BpfInstruction]:
    """Return the part of a filter that reports a call if an argument has any of these flags."""
    if name not in CALL_NUMBERS:
        return []
    return [
        (BPF_JEQ, 0, 4, CALL_NUMBERS[name]),
        (BPF_LOAD, 0, 0, 16 + 8 * index),  # The 8-byte arguments start at 16.
        (BPF_JSET, 0, 1, flags),
        (BPF_RET, 0, 0, SECCOMP_RET_USER_NOTIF),
        (BPF_RET, 0, 0, SECCOMP_RET_ALLOW),
    ]


def install_filter(program: list[BpfInstruction]) -> int:
    """Do what `create_listener` does, and let any process read this one's memory despite Yama."""
    libc.LIBC.prctl(PR_SET_PTRACER, ctypes.c_ulong(-1), 0, 0, 0)  # The tracker reads paths.
    return create_listener(program)


def create_listener(program: list[BpfInstruction], flags: int = 0) -> int:
    """Install a seccomp filter in this thread, and return its notification fd.

    The filter survives exec. System calls that reach the end of `program` are allowed.
    """
    try:
        return _load_filter(program, flags | FLAG_NEW_LISTENER | FLAG_WAIT_KILLABLE_RECV)
    except OSError:  # Linux before 5.19.
        return _load_filter(program, flags | FLAG_NEW_LISTENER)


def _load_filter(program: list[BpfInstruction], flags: int) -> int:
    program = [*program, (BPF_RET, 0, 0, SECCOMP_RET_ALLOW)]
    code = b"".join(struct.pack("=HBBI", *instruction) for instruction in program)
    buffer = ctypes.create_string_buffer(code)
    sock_fprog = struct.pack("@HP", len(program), ctypes.addressof(buffer))
    libc.LIBC.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    return _call_seccomp(1, flags, sock_fprog)
