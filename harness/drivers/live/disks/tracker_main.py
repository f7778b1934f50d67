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
from weaklink.harness.drivers.live.disks.seccomp_filter import MACHINE
from weaklink.harness.drivers.live.disks.tracker_names import (
    CHANNEL_VARIABLE,
    FORWARD_SYNCS,
    KEEP_SYNCED,
    TRACKER_NAME,
)
from weaklink.harness.drivers.live.processes import libc

PR_SET_NAME = 15
SCHED_SETATTR_BY_ARCH = {"x86_64": 314, "aarch64": 274}
TIME_SLICE_NS = 300_000
# The numbers of `signal`, which are the same on both architectures.
SIGKILL = 9
SIGPIPE = 13
SIGXFSZ = 25
DESCRIPTOR = struct.Struct("i")  # As a message of SCM_RIGHTS has it.


def _build_filter(mode: str, *, reports_calls: bool) -> list[seccomp_filter.BpfInstruction]:
    _, _, file_syncs, global_syncs, opens, bypasses = seccomp_filter.SYSCALLS_BY_ARCH[MACHINE]
    keeps_synced = mode == KEEP_SYNCED
    syscalls: set[int] = set()
    open_flags = 0
    if keeps_synced:
        syscalls.update(file_syncs, global_syncs)
        open_flags |= os.O_DSYNC
    if mode == FORWARD_SYNCS:
        syscalls.update(seccomp_filter.list_file_system_syncs())
    if reports_calls:
        from weaklink.harness.drivers.live.disks.file_calls import PATH_CALLS

        syscalls.update(file_syncs, PATH_CALLS[MACHINE])
        open_flags |= os.O_CREAT

    program = seccomp_filter.notify_on(syscalls.difference(opens))
    if keeps_synced:
        program += seccomp_filter.reject_calls(bypasses)
    return program + seccomp_filter.notify_on_opens(open_flags)


def _request_short_time_slice() -> None:
    """Ask to run soon after each wake-up, because a node is waiting. It works from Linux 6.12."""
    # A struct sched_attr: size, policy, flags, niceness, priority, runtime, deadline and period.
    attributes = struct.pack("=IIQiIQQQ", 48, os.SCHED_OTHER, 0, os.nice(0), 0, TIME_SLICE_NS, 0, 0)
    libc.LIBC.syscall(SCHED_SETATTR_BY_ARCH[MACHINE], 0, attributes, 0)


def _await_first_call(notify_fd: int) -> bool:
    """Wait until a call is intercepted, and return True. Return False if the node exits first."""
    poller = select.poll()
    poller.register(notify_fd, select.POLLIN)
    ((_, events),) = poller.poll()
    return not events & select.POLLHUP


def _track(node_dir: str, mode: str, program: _socket.socket, channel_fd: int | None) -> None:
    """Receive the listener from the `program` socket, confirm it, and serve it."""
    os.setpgid(0, 0)  # The node still syncs after its process group has received SIGTERM.
    libc.LIBC.prctl(PR_SET_NAME, TRACKER_NAME, 0, 0, 0)
    _request_short_time_slice()
    _, ((_, _, rights),), _, _ = program.recvmsg(1, _socket.CMSG_LEN(DESCRIPTOR.size))
    (notify_fd,) = DESCRIPTOR.unpack(rights)

    # Few programs ever call `sync` or `syncfs`, and forwarding them needs no preparation.
    only_forwards = mode == FORWARD_SYNCS and channel_fd is None
    if only_forwards:
        program.send(b".")
        if not _await_first_call(notify_fd):
            return

    from weaklink.harness.drivers.live.disks.tracker import Tracker

    tracker = Tracker(node_dir, mode, notify_fd, channel_fd)
    if not only_forwards:
        program.send(b".")
    tracker.serve()


def main(node_dir: str, mode: str, *command: str) -> None:
    """Fork the tracker, and execute `command`. `mode` is one of those in tracker_names.py."""
    # Python may have added LC_CTYPE to `os.environ`.
    with open("/proc/self/environ", "rb") as file:
        entries = file.read().split(b"\0")
    environment = dict(entry.split(b"=", 1) for entry in entries if b"=" in entry)
    channel = environment.pop(CHANNEL_VARIABLE.encode(), None)
    channel_fd = int(channel) if channel else None
    tracker_socket, program_socket = _socket.socketpair()
    program_pidfd = libc.pidfd_open(os.getpid())

    child = os.fork()
    if not child:
        if not os.fork():  # Fork twice, because the program may wait for all its children.
            program_socket.close()
            try:
                _track(node_dir, mode, tracker_socket, channel_fd)
            except BaseException:  # The program's calls would go unanswered.
                sys.excepthook(*sys.exc_info())
                libc.pidfd_send_signal(program_pidfd, SIGKILL)
        os._exit(0)
    os.waitpid(child, 0)
    tracker_socket.close()
    if channel_fd is not None:
        os.close(channel_fd)

    program = _build_filter(mode, reports_calls=bool(channel))
    notify_fd = seccomp_filter.install_filter(program)
    rights = (_socket.SOL_SOCKET, _socket.SCM_RIGHTS, DESCRIPTOR.pack(notify_fd))
    program_socket.sendmsg([b"."], [rights])
    os.close(notify_fd)
    program_socket.recv(1)
    for signum in (SIGPIPE, SIGXFSZ):  # Python ignores them.
        libc.LIBC.signal(signum, None)  # SIG_DFL is a null pointer.
    try:
        os.execvpe(command[0], command, environment)
    except OSError as error:
        sys.exit(f"cannot start {command[0]}: {error.strerror}")
