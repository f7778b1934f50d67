"""Run a command, and record the state of every path that it and its descendants look up.

A seccomp filter reports each system call that takes a path. Unlike a preloaded library, it also
sees the dynamic loader and libc's own calls. Paths that do not exist are recorded too, because
creating one can change the result of a search, such as that of PATH.
"""

from __future__ import annotations

import array  # noqa: F401  Newer versions of send_fds import it, which would block under the filter.
import errno
import hashlib
import os
import platform
import select
import socket
import stat
import struct
import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from fcntl import ioctl
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import Struct

from weaklink.harness.base.durations import SECOND
from weaklink.harness.drivers.live.disks import seccomp, seccomp_filter

# Timestamps are coarse, so a file that changed this recently can change again with the same ones.
RECENT_CHANGE = 3 * SECOND
NOTIFICATION = struct.Struct("=QIIiIQ6Q")  # struct seccomp_notif
CONTINUE = 1  # SECCOMP_USER_NOTIF_FLAG_CONTINUE


class _Syscalls(NamedTuple):
    """The numbers of the traced system calls, by their first arguments."""

    path: tuple[int, ...]  # open, stat, lstat, access, chdir, readlink
    directory_and_path: tuple[int, ...]  # openat, fstatat, readlinkat, faccessat, statx, ...
    execve: int
    getdents: int


_SYSCALLS_BY_MACHINE = {
    "x86_64": _Syscalls((2, 4, 6, 21, 80, 89), (257, 262, 267, 269, 332, 437, 439), 59, 217),
    "aarch64": _Syscalls((49,), (56, 79, 78, 48, 291, 437, 439), 221, 61),
}


class PathState(Struct, frozen=True, array_like=True):
    """What a program could learn by looking up a path.

    Attributes:
        path: An absolute path.
        status: Its metadata and link target, or the reason why it has none.
        digest: A hash of a directory that was listed, or of a file that had changed recently.
            Otherwise b"".
    """

    path: bytes
    status: bytes
    digest: bytes

    @classmethod
    def read(cls, path: bytes, *, with_digest: bool) -> PathState:
        """Return the current state of `path`."""
        target = os.readlink(path) if os.path.islink(path) else b""
        try:
            info = os.stat(path)
            contents = None
            # The timestamps of a directory such as /tmp change with entries that were not read.
            fields: tuple[int, ...] = info.st_mode, info.st_uid, info.st_gid
            if stat.S_ISREG(info.st_mode):
                fields += info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns
                contents = Path(os.fsdecode(path)).read_bytes() if with_digest else None
            elif stat.S_ISDIR(info.st_mode) and with_digest:
                contents = b"/".join(sorted(os.listdir(path)))
        except OSError as error:
            fields = (error.errno or 0,)
            contents = None
        digest = b"" if contents is None else hashlib.sha256(contents).digest()
        return cls(path, b"%r %s" % (fields, target), digest)

    def is_current(self) -> bool:
        """Return whether the path is still in this state."""
        return self == self.read(self.path, with_digest=bool(self.digest))


def run_traced(
    command: Sequence[str], ignored: Sequence[str], **options: Any
) -> tuple[subprocess.CompletedProcess[bytes], list[PathState] | None]:
    """Run a command as `subprocess.run` does with these `options`, and trace its lookups.

    Args:
        command: The program and its arguments.
        ignored: Real paths of directories whose contents are not recorded.
        options: Any options of `subprocess.run` except `preexec_fn`.

    Returns:
        The finished process, and the state of each path just before it was first looked up. The
        list is None if this machine cannot trace, or if a lookup could not be recorded.
    """
    syscalls = _SYSCALLS_BY_MACHINE.get(platform.machine())
    if syscalls is None or seccomp_filter.unavailable_reason():
        return subprocess.run(command, **options), None
    numbers = *syscalls.path, *syscalls.directory_and_path, syscalls.execve, syscalls.getdents
    program = seccomp_filter.notify_on(numbers)
    tracer_socket, child_socket = socket.socketpair()

    def install_filter() -> None:
        with suppress(OSError):  # Another filter already has a listener.
            notify_fd = seccomp_filter.install_filter(program)
            socket.send_fds(child_socket, [b"."], [notify_fd])
            os.close(notify_fd)  # Otherwise a traced call would block forever if the tracer failed.

    # The tracer is a thread, because `subprocess.run` blocks until the traced execve has returned.
    with tracer_socket, ThreadPoolExecutor(1) as executor:
        states = executor.submit(_PathTracer(syscalls, ignored).serve, tracer_socket)
        with child_socket:
            process = subprocess.run(command, preexec_fn=install_filter, **options)
        return process, states.result()


class _PathTracer:
    """Records the paths in the seccomp notifications of one command."""

    def __init__(self, syscalls: _Syscalls, ignored: Sequence[str]) -> None:
        self._syscalls = syscalls
        self._ignored = tuple(os.fsencode(f"{directory}/") for directory in ignored)
        self._states: dict[tuple[bytes, bool], PathState] = {}  # By path and whether it was listed.
        self._executing: set[int] = set()  # The threads whose last traced call was execve.
        self._is_complete = True

    def serve(self, channel: socket.socket) -> list[PathState] | None:
        """Receive a filter's descriptor from `channel`, and answer it until `channel` is closed."""
        _, fds, _, _ = socket.recv_fds(channel, 1, 1)
        if not fds:
            return None

        filter_fd = fds[0]
        poller = select.poll()
        poller.register(filter_fd, select.POLLIN)
        poller.register(channel, select.POLLIN)
        try:
            while poller.poll() == [(filter_fd, select.POLLIN)]:
                self._answer(filter_fd)
        finally:
            os.close(filter_fd)
        return list(self._states.values()) if self._is_complete else None

    def _answer(self, notify_fd: int) -> None:
        """Record one pending system call, and let it continue."""
        notification = bytearray(NOTIFICATION.size)
        try:
            ioctl(notify_fd, seccomp.NOTIF_RECV, notification)
            notify_id, thread, _, syscall, _, _, *args = NOTIFICATION.unpack(notification)
            try:
                self._record_call(thread, syscall, args)
            except (OSError, OverflowError):
                self._is_complete = False
            ioctl(notify_fd, seccomp.NOTIF_SEND, struct.pack("=QqiI", notify_id, 0, 0, CONTINUE))
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EINTR):  # A signal interrupted the call.
                raise

    def _record_call(self, thread: int, syscall: int, args: Sequence[int]) -> None:
        """Record the paths that a traced thread accesses with one system call."""
        process_dir = b"/proc/%d" % thread
        if syscall == self._syscalls.execve:
            self._executing.add(thread)
        elif thread in self._executing:  # The kernel itself has opened the loader or interpreter.
            self._executing.remove(thread)
            with open(process_dir + b"/maps", "rb") as maps:
                for line in maps:
                    if b" /" in line:
                        self._record(line[line.index(b" /") + 1 : -1])

        if syscall == self._syscalls.getdents:
            self._record(os.readlink(b"%s/fd/%d" % (process_dir, args[0])), is_listed=True)
            return

        if syscall in self._syscalls.directory_and_path:
            directory_fd = args[0] & 0xFFFFFFFF
            path_pointer = args[1]
        else:
            directory_fd = seccomp.AT_FDCWD
            path_pointer = args[0]
        with open(process_dir + b"/mem", "rb", buffering=0) as memory:
            path = os.pread(memory.fileno(), 4096, path_pointer).partition(b"\0")[0]

        if path.startswith(b"/"):
            self._record(path)
        elif path:  # An empty path means the descriptor itself, which was recorded when opened.
            base = b"cwd" if directory_fd == seccomp.AT_FDCWD else b"fd/%d" % directory_fd
            self._record(os.path.join(os.readlink(b"%s/%s" % (process_dir, base)), path))

    def _record(self, path: bytes, *, is_listed: bool = False) -> None:
        is_ignored = (os.path.normpath(path) + b"/").startswith(self._ignored)
        if not is_ignored and (path, is_listed) not in self._states:
            is_recent = (
                os.path.isfile(path) and os.stat(path).st_ctime_ns > time.time_ns() - RECENT_CHANGE
            )
            self._states[path, is_listed] = PathState.read(path, with_digest=is_listed or is_recent)
