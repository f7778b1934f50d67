"""The tracker process, which answers the system calls that it intercepts from one node.

A process can have only one seccomp listener. One tracker therefore serves both the disk backends
(tracked_disk.py and fuse_syncs.py) and the triggers on file operations (file_calls.py). It also
delays the syncs of a slow disk, and meanwhile answers the node's other threads.
"""

from __future__ import annotations

import os
import resource
import select
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol, TypeVar

from weaklink.harness.drivers.live.disks import disk_log, seccomp
from weaklink.harness.drivers.live.disks.disk_control import (
    DELAY_SLOT,
    DELAYED_SYNCS_SLOT,
    DISK_CONTROL_FILE,
    SLOT_COUNT,
)
from weaklink.harness.drivers.live.disks.seccomp import EXECUTE, InterceptedCall
from weaklink.harness.drivers.live.disks.tracker_names import DATA_DIR, KEEP_SYNCED, REPORT_ONLY
from weaklink.harness.drivers.live.processes.shared_int_array import map_slots

ERESTARTNOINTR = 513  # The kernel repeats the call after the thread's pending signal.
SIGSTOP_BIT = 1 << 18  # In a mask of signals.
TIDY_INTERVAL_NS = 100_000_000
FROZEN_POLL_INTERVAL_NS = 10_000_000
NANOS_PER_MS = 1_000_000

Answer = TypeVar("Answer")


class Disk(Protocol):
    """The tracker's part of a disk backend."""

    def begin(self, call: InterceptedCall) -> int | Callable[[], int]:
        """Return the answer to a call, or for a sync, a function that ends it and answers."""

    def tidy(self, *, is_idle: bool) -> None:
        """Do the periodic work. `is_idle` says that no sync is being delayed."""


class DelayedSync(NamedTuple):
    """A sync that `end` completes at a time of the monotonic clock."""

    deadline: int
    call: InterceptedCall
    end: Callable[[], int]


class Tracker:
    """Serves the listener `notify_fd` in a `mode` of tracker_names.py.

    With `channel_fd`, it also reports file operations to the controller. If its disk fails to
    follow a call, it records the cause, and lets that call and all later ones pass.
    """

    def __init__(self, node_dir: str, mode: str, notify_fd: int, channel_fd: int | None) -> None:
        self._node_dir = Path(node_dir).resolve()
        self._notify_fd = notify_fd
        self._delayed_syncs: list[DelayedSync] = []
        self._disk: Disk | None = None
        self._is_polling = mode == KEEP_SYNCED
        self._reporter = None
        if channel_fd is not None:
            import socket

            from weaklink.harness.drivers.live.disks.file_calls import FileCallReporter

            data_dir = str(self._node_dir / DATA_DIR)
            self._reporter = FileCallReporter(data_dir, socket.socket(fileno=channel_fd))
        if mode != REPORT_ONLY:
            self._control = map_slots(self._node_dir / DISK_CONTROL_FILE, SLOT_COUNT)
            try:
                self._disk = self._create_disk(mode)
            except OSError as error:
                self._give_up(f"its tracker could not start ({error})")

    def _create_disk(self, mode: str) -> Disk:
        arguments = (self._node_dir, self._node_dir / DATA_DIR, self._control)
        if mode != KEEP_SYNCED:
            from weaklink.harness.drivers.live.disks.fuse_syncs import FuseSyncs

            return FuseSyncs(*arguments)
        from weaklink.harness.drivers.live.disks.tracked_disk import TrackedDisk

        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        return TrackedDisk(*arguments)

    def serve(self) -> None:
        """Answer the intercepted calls of the node until all its processes have exited."""
        seccomp.share_cpu_with_callers(self._notify_fd)
        poller = select.poll()
        poller.register(self._notify_fd, select.POLLIN)
        next_tidy = 0
        while True:
            events = dict(poller.poll(self._compute_timeout_ms())).get(self._notify_fd, 0)
            if events & select.POLLHUP:
                return
            if events & select.POLLIN:
                with suppress(FileNotFoundError):  # A signal has aborted the call.
                    self._begin(seccomp.receive_call(self._notify_fd))
            now = time.monotonic_ns()
            for sync in [sync for sync in self._delayed_syncs if sync.deadline <= now]:
                with suppress(FileNotFoundError, ProcessLookupError):
                    self._end_delay(sync)
            if self._disk and now >= next_tidy:
                next_tidy = now + TIDY_INTERVAL_NS
                try:
                    self._disk.tidy(is_idle=not self._delayed_syncs)
                except OSError as error:
                    self._give_up(f"its tracker could not copy its files ({error})")

    def _compute_timeout_ms(self) -> float | None:
        waits = [sync.deadline - time.monotonic_ns() for sync in self._delayed_syncs]
        if self._is_polling:
            waits.append(TIDY_INTERVAL_NS)
        return max(0, min(waits)) / NANOS_PER_MS if waits else None

    def _begin(self, call: InterceptedCall) -> None:
        answer: int | Callable[[], int] = EXECUTE
        if self._reporter and self._reporter.report(call):
            answer = ERESTARTNOINTR
        elif self._disk:
            answer = self._follow(call, partial(self._disk.begin, call))

        if isinstance(answer, int):
            seccomp.answer_call(self._notify_fd, call, answer)
        elif (delay := self._control[DELAY_SLOT]) > 0:
            self._control[DELAYED_SYNCS_SLOT] += 1
            self._delayed_syncs.append(DelayedSync(time.monotonic_ns() + delay, call, answer))
        else:
            seccomp.answer_call(self._notify_fd, call, self._follow(call, answer))

    def _end_delay(self, sync: DelayedSync) -> None:
        """Complete a sync, unless its thread is killed, or is about to be (see `freeze_trees`)."""
        self._delayed_syncs.remove(sync)
        if not seccomp.is_waiting(self._notify_fd, sync.call):
            return
        if int(seccomp.read_field(f"/proc/{sync.call.tid}/status", "SigPnd"), 16) & SIGSTOP_BIT:
            deadline = time.monotonic_ns() + FROZEN_POLL_INTERVAL_NS
            self._delayed_syncs.append(sync._replace(deadline=deadline))
        else:
            seccomp.answer_call(self._notify_fd, sync.call, self._follow(sync.call, sync.end))

    def _follow(self, call: InterceptedCall, step: Callable[[], Answer]) -> Answer | int:
        """Return the result of a step of the disk, or give the disk up if it fails."""
        try:
            return step()
        except OSError as error:
            if not seccomp.is_waiting(self._notify_fd, call) or _has_closed_file(error):
                return EXECUTE
            if isinstance(error, PermissionError):
                self._give_up(disk_log.describe_opaque_thread(call.tid))
            else:
                self._give_up(f"its tracker could not follow `{call.name}` ({error})")
        return EXECUTE

    def _give_up(self, cause: str) -> None:
        self._disk = None
        disk_log.record_blindness(self._node_dir, cause)


def _has_closed_file(error: OSError) -> bool:
    """Return whether an error says that another thread has closed the descriptor of a call."""
    is_missing = isinstance(error, FileNotFoundError | ProcessLookupError)
    return is_missing and os.fspath(error.filename or "/proc/").startswith("/proc/")
