"""The tracker process, which answers the system calls that it intercepts from one node.

A process can have only one seccomp listener. One tracker therefore serves both the disk backends
(seccomp.py) and the triggers on file operations (file_calls.py).
"""

from __future__ import annotations

import errno
import resource
import select
import socket
from pathlib import Path

from weaklink.harness.drivers.live.disks import file_calls, seccomp
from weaklink.harness.drivers.live.disks.tracker_names import KEEP_SYNCED

ERESTARTNOINTR = 513  # The kernel repeats the call after the thread's pending signal.
REQUEST_POLL_INTERVAL_MS = 100


class Tracker:
    """Serves the listener `notify_fd` in a `mode` of tracker_names.py.

    With `channel_fd`, it also reports file operations to the controller.
    """

    def __init__(self, node_dir: str, mode: str, notify_fd: int, channel_fd: int | None) -> None:
        self._node_dir = Path(node_dir).resolve()
        self._notify_fd = notify_fd
        self._syncs = None
        if mode == KEEP_SYNCED:
            hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
            self._syncs = seccomp.SyncTracker(self._node_dir, notify_fd)
        self._reporter = None
        if channel_fd is not None:
            data_dir = str(self._node_dir / seccomp.DATA_DIR)
            self._reporter = file_calls.FileCallReporter(data_dir, socket.socket(fileno=channel_fd))

    def serve(self) -> None:
        """Answer the intercepted calls of the node until all its processes have exited."""
        poller = select.poll()
        poller.register(self._notify_fd, select.POLLIN)
        timeout_ms = REQUEST_POLL_INTERVAL_MS if self._syncs else None
        while True:
            events = dict(poller.poll(timeout_ms)).get(self._notify_fd, 0)
            if events & select.POLLHUP:
                return
            if self._syncs:
                self._syncs.serve_sync_request()
            if not events & select.POLLIN:
                continue
            try:
                self._answer(seccomp.receive_call(self._notify_fd))
            except OSError as error:
                if error.errno != errno.ENOENT:  # ENOENT means that the calling thread was killed.
                    raise

    def _answer(self, call: seccomp.InterceptedCall) -> None:
        if self._reporter and self._reporter.report(call):
            seccomp.fail_call(self._notify_fd, call.id, ERESTARTNOINTR)
        elif self._syncs:
            self._syncs.handle_call(call)
        else:
            seccomp.forward_sync(self._node_dir, self._notify_fd, call)
