"""Execute a node's command, with a tracker process that intercepts its file operations.

A process can have only one seccomp listener. One tracker therefore serves both the disk backends
(seccomp.py) and the triggers on file operations (file_calls.py).

This module runs at each start of a node, so it and its imports must load quickly.
"""

from __future__ import annotations

import errno
import os
import resource
import select
import signal
import socket
import struct
import sys
from pathlib import Path

from weaklink.harness.drivers.live.disks import file_calls, seccomp
from weaklink.harness.drivers.live.processes import libc
from weaklink.harness.drivers.live.processes.process_tree import TRACKER_NAME

PR_SET_NAME = 15
SCHED_SETATTR_BY_ARCH = {"x86_64": 314, "aarch64": 274}
TIME_SLICE_NS = 300_000
ERESTARTNOINTR = 513  # The kernel repeats the call after the thread's pending signal.
REQUEST_POLL_INTERVAL_MS = 100


def _build_filter(mode: str, *, reports_calls: bool) -> list[seccomp.BpfInstruction]:
    _, _, file_syncs, global_syncs, opens, bypasses = seccomp.SYSCALLS_BY_ARCH[seccomp.MACHINE]
    keeps_synced = mode == seccomp.KEEP_SYNCED
    syscalls: set[int] = set()
    open_flags = 0
    if keeps_synced:
        syscalls.update(file_syncs, global_syncs)
        open_flags |= os.O_DSYNC
    if mode == seccomp.FORWARD_SYNCS:
        syscalls.update(seccomp.list_file_system_syncs())
    if reports_calls:
        syscalls.update(file_syncs, file_calls.PATH_CALLS[seccomp.MACHINE])
        open_flags |= os.O_CREAT

    program = seccomp.notify_on(syscalls.difference(opens))
    if keeps_synced:
        program += seccomp.reject_calls(bypasses)
    return program + seccomp.notify_on_opens(open_flags)


def _serve(
    node_dir: Path,
    notify_fd: int,
    syncs: seccomp.SyncTracker | None,
    reporter: file_calls.FileCallReporter | None,
) -> None:
    """Answer the intercepted calls of a node until all its processes have exited."""
    poller = select.poll()
    poller.register(notify_fd, select.POLLIN)
    timeout_ms = REQUEST_POLL_INTERVAL_MS if syncs else None
    while True:
        events = dict(poller.poll(timeout_ms)).get(notify_fd, 0)
        if events & select.POLLHUP:
            return
        if syncs:
            syncs.serve_sync_request()
        if not events & select.POLLIN:
            continue
        try:
            call = seccomp.receive_call(notify_fd)
            if reporter and reporter.report(call):
                seccomp.fail_call(notify_fd, call.id, ERESTARTNOINTR)
            elif syncs:
                syncs.handle_call(call)
            else:
                seccomp.forward_sync(node_dir, notify_fd, call)
        except OSError as error:
            if error.errno != errno.ENOENT:  # ENOENT means that the calling thread was killed.
                raise


def _request_short_time_slice() -> None:
    """Ask to run soon after each wake-up, because a node is waiting. It works from Linux 6.12."""
    # A struct sched_attr: size, policy, flags, niceness, priority, runtime, deadline and period.
    attributes = struct.pack("=IIQiIQQQ", 48, os.SCHED_OTHER, 0, os.nice(0), 0, TIME_SLICE_NS, 0, 0)
    libc.LIBC.syscall(SCHED_SETATTR_BY_ARCH[seccomp.MACHINE], 0, attributes, 0)


def _track(node_dir: Path, mode: str, program: socket.socket, channel_fd: int | None) -> None:
    """Receive the listener from the `program` socket, confirm it, and serve it."""
    os.setpgid(0, 0)  # The node still syncs after its process group has received SIGTERM.
    libc.LIBC.prctl(PR_SET_NAME, TRACKER_NAME, 0, 0, 0)
    _request_short_time_slice()
    _, (notify_fd,), _, _ = socket.recv_fds(program, 1, 1)
    syncs = None
    if mode == seccomp.KEEP_SYNCED:
        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        syncs = seccomp.SyncTracker(node_dir, notify_fd)
    reporter = None
    if channel_fd is not None:
        channel = socket.socket(fileno=channel_fd)
        reporter = file_calls.FileCallReporter(str(node_dir / seccomp.DATA_DIR), channel)
    program.send(b".")
    _serve(node_dir, notify_fd, syncs, reporter)


def main(node_dir: str, mode: str, *command: str) -> None:
    """Fork the tracker, and execute `command`. `mode` is one of those in seccomp.py."""
    # Python may have added LC_CTYPE to `os.environ`.
    entries = Path("/proc/self/environ").read_bytes().split(b"\0")
    environment = dict(entry.split(b"=", 1) for entry in entries if b"=" in entry)
    channel = environment.pop(file_calls.CHANNEL_VARIABLE.encode(), None)
    channel_fd = int(channel) if channel else None
    tracker_socket, program_socket = socket.socketpair()
    program_pidfd = libc.pidfd_open(os.getpid())

    child = os.fork()
    if not child:
        if not os.fork():  # Fork twice, because the program may wait for all its children.
            program_socket.close()
            try:
                _track(Path(node_dir).resolve(), mode, tracker_socket, channel_fd)
            except BaseException:  # The program's calls would go unanswered.
                sys.excepthook(*sys.exc_info())
                libc.pidfd_send_signal(program_pidfd, signal.SIGKILL)
        os._exit(0)
    os.waitpid(child, 0)
    tracker_socket.close()
    if channel_fd is not None:
        os.close(channel_fd)

    program = _build_filter(mode, reports_calls=bool(channel))
    notify_fd = seccomp.install_filter(program)
    socket.send_fds(program_socket, [b"."], [notify_fd])
    os.close(notify_fd)
    program_socket.recv(1)
    for signum in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them.
        signal.signal(signum, signal.SIG_DFL)
    try:
        os.execvpe(command[0], command, environment)
    except OSError as error:
        sys.exit(f"cannot start {command[0]}: {error.strerror}")
