"""Execute a node's command, with a tracker process that intercepts its file operations.

This module runs at each start of a node, so it imports next to nothing. Importing `socket`,
`signal` and `pathlib` would double its time. The tracker loads tracker.py once it has work.
"""

from __future__ import annotations

import _socket
import os
import select
import struct
import sys

from weaklink.harness.drivers.live.disks import seccomp_filter
from weaklink.harness.drivers.live.disks.seccomp_filter import (
    CALL_NUMBERS,
    FILE_SYNCS,
    FILE_SYSTEM_SYNCS,
    MACHINE,
    MS_SYNC,
    NAMING_CALLS,
    WRITTEN_FD_INDEX,
)
from weaklink.harness.drivers.live.disks.tracker_names import (
    CHANNEL_VARIABLE,
    DELAY_SYNCS,
    FORWARD_SYNCS,
    KEEP_SYNCED,
    REPORT_ONLY,
    TRACKER_NAME,
)
from weaklink.harness.drivers.live.processes import libc

PR_SET_NAME = 15
SCHED_SETATTR_BY_ARCH = {"x86_64": 314, "aarch64": 274}
TIME_SLICE_NS = 300_000
# The numbers of `signal`, which are the same on both architectures.
SIGPIPE = 13
SIGXFSZ = 25
DESCRIPTOR = struct.Struct("i")  # As a message of SCM_RIGHTS has it.
MAP_SHARED = 1
_SYNCS = (*FILE_SYNCS, *FILE_SYSTEM_SYNCS)
_CHANGES = (*WRITTEN_FD_INDEX, "fallocate", "ftruncate", "truncate", "io_submit", "io_uring_setup")
# The calls that each mode intercepts, whatever their arguments.
CALLS_BY_MODE: dict[str, tuple[str, ...]] = {
    KEEP_SYNCED: (*_SYNCS, *_CHANGES),
    DELAY_SYNCS: (*_SYNCS, *NAMING_CALLS),
    FORWARD_SYNCS: (*FILE_SYSTEM_SYNCS, *NAMING_CALLS),
    REPORT_ONLY: (),
}


def _build_filter(mode: str, *, reports_calls: bool) -> list[seccomp_filter.BpfInstruction]:
    names = set(CALLS_BY_MODE[mode])
    numbers: set[int] = set()
    conditions = []
    if mode == KEEP_SYNCED:
        conditions += seccomp_filter.notify_on_flags("msync", 2, MS_SYNC)
        conditions += seccomp_filter.notify_on_flags("mmap", 3, MAP_SHARED)
    if reports_calls:
        from weaklink.harness.drivers.live.disks.file_calls import PATH_CALLS

        names.update(FILE_SYNCS)
        numbers.update(PATH_CALLS[MACHINE])
        for name, index in seccomp_filter.OPEN_FLAGS_INDEX.items():
            numbers.discard(CALL_NUMBERS.get(name, -1))
            conditions += seccomp_filter.notify_on_flags(name, index, os.O_CREAT)
    numbers.update(CALL_NUMBERS[name] for name in names & CALL_NUMBERS.keys())
    return seccomp_filter.notify_on(sorted(numbers)) + conditions


def _request_short_time_slice() -> None:
    """Ask to run soon after each wake-up, because a node is waiting. It works from Linux 6.12."""
    # A struct sched_attr: size, policy, flags, niceness, priority, runtime, deadline and period.
    attributes = struct.pack("=IIQiIQQQ", 48, os.SCHED_OTHER, 0, os.nice(0), 0, TIME_SLICE_NS, 0, 0)
    libc.LIBC.syscall(SCHED_SETATTR_BY_ARCH[MACHINE], 0, attributes, 0)


def _await_call(notify_fd: int) -> bool:
    """Wait until a call is intercepted, and return True. Return False if the node exits first."""
    poller = select.poll()
    poller.register(notify_fd, select.POLLIN)
    ((_, events),) = poller.poll()
    return not events & select.POLLHUP


def _track(node_dir: str, mode: str, program: _socket.socket, channel_fd: int | None) -> None:
    """Receive the listener from the `program` socket, close that when ready, and serve."""
    os.setpgid(0, 0)  # The node still syncs after its process group has received SIGTERM.
    libc.LIBC.prctl(PR_SET_NAME, TRACKER_NAME, 0, 0, 0)
    _request_short_time_slice()
    _, messages, _, _ = program.recvmsg(1, _socket.CMSG_LEN(DESCRIPTOR.size))
    if not messages:  # The filter could not be installed.
        return
    (notify_fd,) = DESCRIPTOR.unpack(messages[0][2])

    # The FUSE backend needs no preparation, and many programs never make the calls that it needs.
    if mode in (FORWARD_SYNCS, DELAY_SYNCS) and channel_fd is None:
        program.close()
        if mode == FORWARD_SYNCS and not _await_call(notify_fd):
            return

    try:
        from weaklink.harness.drivers.live.disks.tracker import Tracker

        tracker = Tracker(node_dir, mode, notify_fd, channel_fd)
        program.close()
        tracker.serve()
    except Exception as error:  # The node must not suffer for it.
        sys.excepthook(*sys.exc_info())
        _record_blindness(node_dir, f"its tracker failed ({error!r})")
        program.close()
        _let_calls_pass(notify_fd)


def _record_blindness(node_dir: str, cause: str) -> None:
    from weaklink.harness.drivers.live.disks import disk_log

    disk_log.record_blindness(node_dir, cause)


def _let_calls_pass(notify_fd: int) -> None:
    from contextlib import suppress

    from weaklink.harness.drivers.live.disks import seccomp

    while _await_call(notify_fd):
        with suppress(FileNotFoundError):  # A signal has aborted the call.
            seccomp.answer_call(notify_fd, seccomp.receive_call(notify_fd), seccomp.EXECUTE)


def _connect_tracker(node_dir: str, mode: str, tracker: _socket.socket, has_channel: bool) -> None:
    """Install the filter, send its listener to the tracker, and wait until that is ready."""
    try:
        notify_fd = seccomp_filter.install_filter(_build_filter(mode, reports_calls=has_channel))
    except OSError as error:  # For example, a container's runtime has a listener already.
        _record_blindness(node_dir, f"seccomp cannot intercept its calls ({error.strerror})")
        return
    rights = (_socket.SOL_SOCKET, _socket.SCM_RIGHTS, DESCRIPTOR.pack(notify_fd))
    tracker.sendmsg([b"."], [rights])
    os.close(notify_fd)
    tracker.recv(1)


def main(node_dir: str, mode: str, *command: str) -> None:
    """Fork the tracker, and execute `command`. `mode` is one of those in tracker_names.py."""
    # Python may have added LC_CTYPE to `os.environ`.
    with open("/proc/self/environ", "rb") as file:
        entries = file.read().split(b"\0")
    environment = dict(entry.split(b"=", 1) for entry in entries if b"=" in entry)
    channel = environment.pop(CHANNEL_VARIABLE.encode(), None)
    channel_fd = int(channel) if channel else None
    tracker_socket, program_socket = _socket.socketpair()

    child = os.fork()
    if not child:
        try:
            if not os.fork():  # Fork twice, because the program may wait for all its children.
                program_socket.close()
                _track(node_dir, mode, tracker_socket, channel_fd)
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    tracker_socket.close()
    if channel_fd is not None:
        os.close(channel_fd)

    _connect_tracker(node_dir, mode, program_socket, bool(channel))
    for signum in (SIGPIPE, SIGXFSZ):  # Python ignores them.
        libc.LIBC.signal(signum, None)  # SIG_DFL is a null pointer.
    try:
        os.execvpe(command[0], command, environment)
    except OSError as error:
        sys.exit(f"cannot start {command[0]}: {error.strerror}")
