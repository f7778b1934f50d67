"""Confine this process, and replace it with the guest's kernel.

Usage: python launcher.py PARENT_PID CPU KERNEL_FD KERNEL_ARGUMENT...

The kernel is an ordinary program, and that of a bundle is untrusted. It gets everything
through its standard input, so a seccomp filter can deny it all files and all networks.

A filter sees only numbers. It cannot tell the kernel's own processes from the user's in `kill`, or
an empty path from another in `execveat`. Landlock closes those two gaps where the host has it.
Nothing limits the CPU time, the memory, the number of processes or the size of the console.

This file runs as a script at each boot, so it imports only the standard library.
"""

from __future__ import annotations

import ctypes
import errno
import os
import resource
import signal
import struct
import sys
from typing import NamedTuple, NoReturn

# The x86-64 system calls that the kernel and its stub processes make.
ALLOWED_SYSTEM_CALLS = {
    "futex": 202,
    "rt_sigreturn": 15,
    "mmap": 9,
    "munmap": 11,
    "arch_prctl": 158,
    "read": 0,
    "write": 1,
    "close": 3,
    "lseek": 8,
    "mprotect": 10,
    "brk": 12,
    "rt_sigaction": 13,
    "rt_sigprocmask": 14,
    "madvise": 28,
    "dup2": 33,
    "getpid": 39,
    "clone": 56,
    "exit": 60,
    "wait4": 61,
    "kill": 62,
    "uname": 63,
    "fcntl": 72,
    "sigaltstack": 131,
    "personality": 135,
    "prctl": 157,
    "gettid": 186,
    "set_tid_address": 218,
    "restart_syscall": 219,
    "timer_create": 222,
    "timer_settime": 223,
    "clock_gettime": 228,
    "exit_group": 231,
    "epoll_create": 213,
    "signalfd4": 289,
    "prlimit64": 302,
    "seccomp": 317,
    "memfd_create": 319,
    "execveat": 322,
    "close_range": 436,
    "socketpair": 53,
}

# From the headers of Linux. The modules that have some of these would slow each boot.
AF_UNIX = 1
SOCK_STREAM = 1
F_GETFD = 1
F_SETFD = 2
F_GETFL = 3
F_SETFL = 4
F_ADD_SEALS = 1033
CLONE_VM = 0x100
CLONE_VFORK = 0x4000
MADV_HWPOISON = 100
PR_SET_PDEATHSIG = 1
PR_SET_NAME = 15
PR_SET_SECCOMP = 22
PR_SET_TSC = 26
PR_SET_NO_NEW_PRIVS = 38
ADDR_NO_RANDOMIZE = 0x0040000
AT_EMPTY_PATH = 0x1000
BPF_LOAD_WORD = 0x20
BPF_JUMP_IF_EQUAL = 0x15
BPF_JUMP_IF_GREATER = 0x25
BPF_RETURN = 0x06
SECCOMP_MODE_FILTER = 2
SECCOMP_RET_ALLOW = 0x7FFF0000
SECCOMP_RET_ERRNO = 0x00050000
SECCOMP_NUMBER_OFFSET = 0
SECCOMP_ARCH_OFFSET = 4
AUDIT_ARCH_X86_64 = 0xC000003E
SECCOMP_ARGUMENTS_OFFSET = 16
SYS_LANDLOCK_CREATE_RULESET = 444
SYS_LANDLOCK_RESTRICT_SELF = 446
LANDLOCK_CREATE_RULESET_VERSION = 1
LANDLOCK_ACCESS_FS_EXECUTE = 1
LANDLOCK_ACCESS_FS_READ_FILE = 4
LANDLOCK_SCOPE_SIGNAL = 2
LANDLOCK_VERSION_WITH_SCOPES = 6  # Linux 6.12.


class ArgumentRule(NamedTuple):
    """The values that an argument may have. A range starts at 0.

    The filter compares the lower 32 bits, because Linux ignores the others in these arguments.
    """

    position: int
    allowed: tuple[int, ...] | range


ARGUMENT_RULES = {
    # A negative ID addresses a group, or all of the user's processes.
    "kill": [ArgumentRule(0, range(2**31))],
    # Only this process. A limit of CPU time would kill another one.
    "prlimit64": [ArgumentRule(0, (0,))],
    # F_SETOWN and F_SETSIG would send any signal to any process.
    "fcntl": [ArgumentRule(1, (F_GETFD, F_SETFD, F_GETFL, F_SETFL, F_ADD_SEALS))],
    # Other families make the host load modules.
    "socketpair": [ArgumentRule(0, (AF_UNIX,)), ArgumentRule(1, (SOCK_STREAM,))],
    # No namespaces, and no children for the controller.
    "clone": [ArgumentRule(0, (CLONE_VM | CLONE_VFORK, CLONE_VM | CLONE_VFORK | signal.SIGCHLD))],
    "prctl": [ArgumentRule(0, (PR_SET_PDEATHSIG, PR_SET_NAME, PR_SET_TSC, PR_SET_NO_NEW_PRIVS))],
    # With root's privileges, the higher values take the host's memory out of service.
    "madvise": [ArgumentRule(2, range(MADV_HWPOISON))],
}

# An instruction is a code, the distances to jump if true and if false, and an operand.
Instruction = tuple[int, int, int, int]
DENY = (BPF_RETURN, 0, 0, SECCOMP_RET_ERRNO | errno.EPERM)
ALLOW = (BPF_RETURN, 0, 0, SECCOMP_RET_ALLOW)

LIBC = ctypes.CDLL(None, use_errno=True)


def build_filter() -> bytes:
    """Return a BPF program that fails every other system call and argument with EPERM."""
    program: list[Instruction] = [
        (BPF_LOAD_WORD, 0, 0, SECCOMP_ARCH_OFFSET),
        (BPF_JUMP_IF_EQUAL, 1, 0, AUDIT_ARCH_X86_64),
        DENY,
        (BPF_LOAD_WORD, 0, 0, SECCOMP_NUMBER_OFFSET),
    ]
    for name, number in ALLOWED_SYSTEM_CALLS.items():
        checks = [step for rule in ARGUMENT_RULES.get(name, ()) for step in _compile_rule(rule)]
        program += [(BPF_JUMP_IF_EQUAL, 0, len(checks) + 1, number), *checks, ALLOW]
    program.append(DENY)
    return b"".join(struct.pack("<HBBI", *instruction) for instruction in program)


def _compile_rule(rule: ArgumentRule) -> list[Instruction]:
    """Return instructions that deny the call, or else continue after their last one."""
    load = (BPF_LOAD_WORD, 0, 0, SECCOMP_ARGUMENTS_OFFSET + 8 * rule.position)
    if isinstance(rule.allowed, range):
        return [load, (BPF_JUMP_IF_GREATER, 0, 1, rule.allowed[-1]), DENY]
    comparisons = [
        (BPF_JUMP_IF_EQUAL, len(rule.allowed) - index, 0, value)
        for index, value in enumerate(rule.allowed)
    ]
    return [load, *comparisons, DENY]


def find_landlock_version() -> int:
    """Return the version of this machine's Landlock, or 0 if it has none."""
    version: int = LIBC.syscall(
        SYS_LANDLOCK_CREATE_RULESET, None, ctypes.c_size_t(0), LANDLOCK_CREATE_RULESET_VERSION
    )
    return max(version, 0)


def enter_landlock_domain() -> None:
    """Forbid executing files and signaling other processes, as far as this machine can.

    A file in memory, such as the kernel, can still be executed.
    """
    version = find_landlock_version()
    if not version:
        return
    scopes = LANDLOCK_SCOPE_SIGNAL if version >= LANDLOCK_VERSION_WITH_SCOPES else 0
    file_access = LANDLOCK_ACCESS_FS_EXECUTE | LANDLOCK_ACCESS_FS_READ_FILE
    attributes = struct.pack("<QQQ", file_access, 0, scopes)
    size = ctypes.c_size_t(len(attributes))
    ruleset = LIBC.syscall(SYS_LANDLOCK_CREATE_RULESET, attributes, size, 0)
    if ruleset < 0 or LIBC.syscall(SYS_LANDLOCK_RESTRICT_SELF, ruleset, 0):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), "landlock")
    os.close(ruleset)


def _prctl(option: int, *arguments: int) -> None:
    padded = [ctypes.c_ulong(argument) for argument in (*arguments, 0, 0, 0, 0)[:4]]
    if LIBC.prctl(option, *padded):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), "prctl")


def install_filter() -> None:
    """Restrict this process and its descendants with Landlock and the filter, or raise OSError."""
    program = build_filter()
    instructions = ctypes.create_string_buffer(program)
    header = struct.pack("<H6xQ", len(program) // 8, ctypes.addressof(instructions))
    header_buffer = ctypes.create_string_buffer(header)
    _prctl(PR_SET_NO_NEW_PRIVS, 1)
    enter_landlock_domain()
    _prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(header_buffer))


def main(parent_pid: str, cpu: str, kernel_fd: str, *arguments: str) -> NoReturn:
    """Execute the kernel that is open as `kernel_fd`, on one CPU, until the parent exits."""
    _prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != int(parent_pid):
        sys.exit("the controller has exited")
    # Each trap switches between two processes, which is several times faster on one CPU.
    os.sched_setaffinity(0, {int(cpu)})
    # The guest's addresses derive from the kernel's.
    if LIBC.personality(ADDR_NO_RANDOMIZE) < 0:
        sys.exit("this machine does not let a process turn off address randomization")
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))  # One per guest process.
    os.set_inheritable(int(kernel_fd), False)

    argv = (ctypes.c_char_p * (len(arguments) + 2))(b"linux", *map(os.fsencode, arguments), None)
    # The kernel finds the top of its address space from the address of a variable.
    environment = (ctypes.c_char_p * 2)(b"LANG=C", None)
    install_filter()
    execveat = ALLOWED_SYSTEM_CALLS["execveat"]
    LIBC.syscall(execveat, int(kernel_fd), b"", argv, environment, AT_EMPTY_PATH)
    sys.exit(f"the kernel cannot be executed: {os.strerror(ctypes.get_errno())}")


if __name__ == "__main__":
    main(*sys.argv[1:])
