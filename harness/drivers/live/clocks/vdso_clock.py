"""Run a command so that clock faults reach it even if it ignores LD_PRELOAD, on x86-64 Linux.

Usage: python vdso_clock.py LIBRARY CONTROL_FILE COMMAND...

Go programs and statically linked programs read the clock through the vDSO, a small library that the
kernel maps into every process. They look up its functions once, when they start. This script
therefore forks a tracer, and then executes the command. After each exec, and before the new
program's first instruction, the tracer:

1. maps the node's clock control file and a copy of the library (native/faketime.c) into it;
2. points the wall clock symbols of that process's vDSO at the copy.

No instruction is overwritten, and nothing is changed in a program that is running. A fault is only
a write to the control file. Forked children inherit the redirection.

The tracer follows forks, so that it gets through wrapper scripts. It releases a process that starts
a thread or receives a signal of its own, because that is a server, which tracing would slow down.
It exits when no process is left.

This file runs as a script at each start of a node, so it imports only the standard library.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import signal
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, NoReturn

MAPPING_NAME = "weaklink-clock"  # Of the library's copy, in /proc/PID/maps.
REDIRECTED_FUNCTIONS = ("clock_gettime", "gettimeofday", "time")
# A shell receives these from its children, and from the `pause` fault.
WRAPPER_SIGNALS = (signal.SIGCHLD, signal.SIGSTOP, signal.SIGCONT)
YAMA_SCOPE_FILE = Path("/proc/sys/kernel/yama/ptrace_scope")

# From <sys/ptrace.h>, <sys/prctl.h> and <sys/wait.h>.
PTRACE_CONT = 7
PTRACE_GETREGS = 12
PTRACE_SETREGS = 13
PTRACE_DETACH = 17
PTRACE_SYSCALL = 24
PTRACE_SEIZE = 0x4206
PTRACE_LISTEN = 0x4208
PTRACE_OPTIONS = 0x1F  # TRACESYSGOOD, TRACEFORK, TRACEVFORK, TRACECLONE and TRACEEXEC.
PTRACE_EVENT_CLONE = 3
PTRACE_EVENT_EXEC = 4
PTRACE_EVENT_STOP = 128
SYSCALL_STOP = signal.SIGTRAP | 0x80
PR_SET_PTRACER = 0x59616D61
WAIT_ALL = 0x40000000

SYSCALL_INSTRUCTION = b"\x0f\x05"
SYSCALL_NUMBERS = {"open": 2, "close": 3, "mmap": 9, "ftruncate": 77, "memfd_create": 319}
ARGUMENT_REGISTERS = ("rdi", "rsi", "rdx", "r10", "r8", "r9")
REGISTER_NAMES = (
    "r15 r14 r13 r12 rbp rbx r11 r10 r9 r8 rax rcx rdx rsi rdi orig_rax rip cs eflags rsp ss "
    "fs_base gs_base ds es fs gs"
)

# From <elf.h>.
ELF64_MAGIC = b"\x7fELF\x02"
E_FLAGS_OFFSET = 48
ST_VALUE_OFFSET = 8
PT_LOAD = 1
SHT_DYNSYM = 11

LIBC = ctypes.CDLL(None, use_errno=True)


def explain_unavailable() -> str:
    """Return why this host cannot redirect a vDSO, or "" if no reason is known."""
    if sys.platform != "linux" or os.uname().machine != "x86_64":
        return "that is supported only on x86-64 Linux"
    with suppress(OSError):
        scope = int(YAMA_SCOPE_FILE.read_text())
        if scope == 3 or (scope == 2 and os.geteuid() != 0):
            return f"that needs ptrace, which kernel.yama.ptrace_scope={scope} forbids"
    return ""


def is_redirected(pid: int) -> bool:
    """Return whether the vDSO of a process is redirected, or raise OSError."""
    return f"/memfd:{MAPPING_NAME}".encode() in Path(f"/proc/{pid}/maps").read_bytes()


class _Symbol(NamedTuple):
    value: int  # The address, if the library were at the one for which it was linked.
    value_offset: int  # Where the file stores the value.


def _parse_symbols(elf: bytes) -> dict[str, _Symbol]:
    """Return the dynamic symbols of a 64-bit ELF library, by name."""
    (table,) = struct.unpack_from("<Q", elf, 40)  # e_shoff
    header_size, count = struct.unpack_from("<HH", elf, 58)  # e_shentsize and e_shnum
    sections = [
        struct.unpack_from("<4xI16xQQI12xQ", elf, table + index * header_size)
        for index in range(count)
    ]
    symbols = {}
    for kind, start, size, names_section, entry_size in sections:
        if kind != SHT_DYNSYM:
            continue
        _, names, *_ = sections[names_section]
        for entry in range(start, start + size, entry_size):
            name_offset, value = struct.unpack_from("<I4xQ", elf, entry)
            name = elf[names + name_offset : elf.index(b"\0", names + name_offset)]
            symbols[name.decode()] = _Symbol(value, entry + ST_VALUE_OFFSET)
    return symbols


class _Segment(NamedTuple):
    start: int  # The offset in the file.
    address: int
    file_size: int
    memory_size: int


def _parse_segments(elf: bytes) -> list[_Segment]:
    """Return the loadable segments of a 64-bit ELF library."""
    (table,) = struct.unpack_from("<Q", elf, 32)  # e_phoff
    header_size, count = struct.unpack_from("<HH", elf, 54)  # e_phentsize and e_phnum
    headers = (
        struct.unpack_from("<I4xQQ8xQQ", elf, table + index * header_size) for index in range(count)
    )
    return [_Segment(*fields) for kind, *fields in headers if kind == PT_LOAD]


def find_symbol_offset(elf: bytes, name: str) -> int:
    """Return where a 64-bit ELF library stores what one of its dynamic symbols defines.

    Raises:
        KeyError: If the library does not define the symbol.
        ValueError, struct.error: If `elf` is not such a library.
    """
    address = _parse_symbols(elf)[name].value
    for segment in _parse_segments(elf):
        if address and 0 <= address - segment.address < segment.file_size:
            return segment.start + address - segment.address
    raise KeyError(name)


def _find_link_address(elf: bytes) -> int:
    """Return the address for which a library was linked. It is not 0 in User-mode Linux's vDSO."""
    first = _parse_segments(elf)[0]
    return first.address - first.start


def _build_image(elf: bytes) -> bytes:
    """Lay out the segments of a 64-bit ELF library as in memory, without relocating anything."""
    image = b""
    for segment in _parse_segments(elf):
        data = elf[segment.start : segment.start + segment.file_size]
        image = image.ljust(segment.address, b"\0") + data.ljust(segment.memory_size, b"\0")
    return image


class _Registers(ctypes.Structure):
    _fields_ = [(name, ctypes.c_int64) for name in REGISTER_NAMES.split()]


def _ptrace(request: int, pid: int, data: int = 0) -> None:
    if LIBC.ptrace(request, pid, None, ctypes.c_void_p(data)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), "ptrace")


def _resume(pid: int, status: int, request: int) -> None:
    """Resume a tracee as if it were not traced: deliver its signal, or leave it paused."""
    event = status >> 16
    signum = os.WSTOPSIG(status)
    if event == PTRACE_EVENT_STOP and signum != signal.SIGTRAP:
        _ptrace(PTRACE_LISTEN, pid)
    else:
        _ptrace(request, pid, 0 if event else signum)


class _NewProgram:
    """A tracee that has stopped in exec. `memory_fd` is its /proc/PID/mem."""

    def __init__(self, pid: int, memory_fd: int) -> None:
        self._pid = pid
        self._memory_fd = memory_fd
        self._vdso_address, self._vdso = self._read_vdso()
        self._run_to_syscall_stop()  # The return from exec.
        self._initial_registers = self._read_registers()

    def redirect_clock(self, library: bytes, control_file: str) -> None:
        """Make the program find the clock functions of `library` when it searches its vDSO."""
        originals = _parse_symbols(self._vdso)
        replacements = _parse_symbols(library)
        slots = self._map_control_file(control_file)
        base = self._map_image(_build_image(library))
        # A symbol's address is its value plus this bias, modulo 2**64.
        bias = self._vdso_address - _find_link_address(self._vdso)
        real_clock = bias + originals["__vdso_clock_gettime"].value
        state = struct.pack("<QQ", slots, real_clock)
        self._write(base + replacements["weaklink_state"].value, state)
        for function in REDIRECTED_FUNCTIONS:
            value = (base + replacements[f"weaklink_{function}"].value - bias) % 2**64
            for name in (function, f"__vdso_{function}"):
                address = self._vdso_address + originals[name].value_offset
                self._write(address, struct.pack("<Q", value))
        # This tells the preloaded library not to add the offset a second time.
        self._write(self._vdso_address + E_FLAGS_OFFSET, b"\1")

    def _read_vdso(self) -> tuple[int, bytes]:
        for line in Path(f"/proc/{self._pid}/maps").read_bytes().splitlines():
            if line.endswith(b" [vdso]"):
                start, end = (int(bound, 16) for bound in line.split()[0].split(b"-"))
                vdso = os.pread(self._memory_fd, end - start, start)
                if vdso.startswith(ELF64_MAGIC) and SYSCALL_INSTRUCTION in vdso:
                    return start, vdso
        raise OSError("the program has no 64-bit vDSO")

    def _map_control_file(self, path: str) -> int:
        fd = self._call("open", self._store_string(path), os.O_RDWR)
        try:
            protection = mmap.PROT_READ | mmap.PROT_WRITE
            return self._call("mmap", 0, mmap.PAGESIZE, protection, mmap.MAP_SHARED, fd, 0)
        finally:
            self._call("close", fd)

    def _map_image(self, image: bytes) -> int:
        fd = self._call("memfd_create", self._store_string(MAPPING_NAME), 0)
        try:
            self._call("ftruncate", fd, len(image))
            protection = mmap.PROT_READ | mmap.PROT_EXEC
            address = self._call("mmap", 0, len(image), protection, mmap.MAP_PRIVATE, fd, 0)
        finally:
            self._call("close", fd)
        self._write(address, image)
        return address

    def _store_string(self, text: str) -> int:
        """Write a C string to the unused part of the stack, and return its address."""
        data = os.fsencode(text) + b"\0"
        address: int = self._initial_registers.rsp - len(data)
        self._write(address, data)
        return address

    def _write(self, address: int, data: bytes) -> None:
        os.pwrite(self._memory_fd, data, address)

    def _call(self, name: str, *arguments: int) -> int:
        """Make a system call in the program, and return its result or raise OSError."""
        registers = _Registers.from_buffer_copy(self._initial_registers)
        registers.rip = self._vdso_address + self._vdso.index(SYSCALL_INSTRUCTION)
        registers.rax = SYSCALL_NUMBERS[name]
        for register, argument in zip(ARGUMENT_REGISTERS, arguments, strict=False):
            setattr(registers, register, argument)
        _ptrace(PTRACE_SETREGS, self._pid, ctypes.addressof(registers))
        self._run_to_syscall_stop()  # The entry.
        self._run_to_syscall_stop()  # The return.
        result: int = self._read_registers().rax
        _ptrace(PTRACE_SETREGS, self._pid, ctypes.addressof(self._initial_registers))
        if result < 0:
            raise OSError(-result, os.strerror(-result), name)
        return result

    def _read_registers(self) -> _Registers:
        registers = _Registers()
        _ptrace(PTRACE_GETREGS, self._pid, ctypes.addressof(registers))
        return registers

    def _run_to_syscall_stop(self) -> None:
        _ptrace(PTRACE_SYSCALL, self._pid)
        while True:
            _, status = os.waitpid(self._pid, WAIT_ALL)
            if not os.WIFSTOPPED(status):
                raise ProcessLookupError
            if os.WSTOPSIG(status) == SYSCALL_STOP:
                return
            _resume(self._pid, status, PTRACE_SYSCALL)  # The program has no signal handlers yet.


def _handle_stop(pid: int, status: int, library: bytes, control_file: str) -> None:
    """Redirect the clock of a tracee if it has called exec, and resume or release it."""
    event = status >> 16
    signum = os.WSTOPSIG(status)
    if event == PTRACE_EVENT_EXEC:
        try:
            with open(f"/proc/{pid}/mem", "r+b", buffering=0) as memory:
                _NewProgram(pid, memory.fileno()).redirect_clock(library, control_file)
        except (OSError, KeyError, struct.error) as error:
            _log_failure(error)
        _ptrace(PTRACE_CONT, pid)
    elif not event and signum not in WRAPPER_SIGNALS:
        _ptrace(PTRACE_DETACH, pid, signum)
    elif event == PTRACE_EVENT_CLONE or len(os.listdir(f"/proc/{pid}/task")) > 1:
        _ptrace(PTRACE_DETACH, pid, 0 if event else signum)  # A new thread, or its creator.
    else:
        _resume(pid, status, PTRACE_CONT)


def _trace(root_pid: int, attached_fd: int, library: bytes, control_file: str) -> None:
    """Attach to a process, close `attached_fd`, and serve it and its descendants."""
    os.setpgid(0, 0)  # Signals to the node's process group are not meant for the tracer.
    try:
        _ptrace(PTRACE_SEIZE, root_pid, PTRACE_OPTIONS)
    except OSError as error:
        _log_failure(error)
        return
    os.close(attached_fd)
    with suppress(ChildProcessError):  # No tracee is left.
        while True:
            pid, status = os.waitpid(-1, WAIT_ALL)
            if os.WIFSTOPPED(status):
                with suppress(ProcessLookupError, FileNotFoundError):  # It was just killed.
                    _handle_stop(pid, status, library, control_file)


def _start_tracer(library: bytes, control_file: str) -> None:
    """Fork a tracer of this process, and wait until it has attached or has failed to."""
    root_pid = os.getpid()
    # With Yama, only ancestors may attach by default. Allow this process's descendants instead.
    LIBC.prctl(PR_SET_PTRACER, ctypes.c_ulong(root_pid), None, None, None)
    if child := os.fork():
        os.waitpid(child, 0)
        LIBC.prctl(PR_SET_PTRACER, None, None, None, None)
        return
    # Fork twice, because the program may wait for all its children.
    read_fd, write_fd = os.pipe()
    if os.fork():
        os.close(write_fd)
        os.read(read_fd, 1)
    else:
        _trace(root_pid, write_fd, library, control_file)
    os._exit(0)


def _log_failure(error: Exception) -> None:
    os.write(2, f"weaklink: cannot redirect the vDSO for clock faults: {error}\n".encode())


def main(library: str, control_file: str, *command: str) -> NoReturn:
    """Execute `command` under a tracer. If tracing fails, log that and execute it anyway."""
    _start_tracer(Path(library).read_bytes(), control_file)
    # Undo what Python did at its start: it ignores two signals, and may set LC_CTYPE.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
    entries = Path("/proc/self/environ").read_bytes().split(b"\0")
    environment = dict(entry.split(b"=", 1) for entry in entries if b"=" in entry)
    try:
        os.execvpe(command[0], command, environment)
    except OSError as error:
        sys.exit(f"cannot start {command[0]}: {error.strerror}")


if __name__ == "__main__":
    main(*sys.argv[1:])
