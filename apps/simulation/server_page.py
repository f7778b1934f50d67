"""The memory that the simulator shares with the shim of a native server (native/server_shim.c)."""

from __future__ import annotations

import ctypes
import mmap
import os
import platform
import signal
import struct
import sys
import time
from collections.abc import Container
from typing import NamedTuple

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.drivers.live.processes.libc import LIBC

# Wakes a process after a timeout, or for its turn. Other systems only import this module.
WAKE_SIGNAL = signal.SIGRTMIN + 7 if sys.platform == "linux" else 0
IMMEDIATELY = -1  # The time of a wakeup for a process that waits only for its turn.
SLOT = struct.Struct("4q")  # A slot is pid, wake_at, alarm_at and wants_turn.
SLOT_COUNT = 1000
SYS_FUTEX = {"x86_64": 202, "aarch64": 98}.get(platform.machine())
FUTEX_WAIT = 0
# The offsets of fields within a slot.
WAKE_AT_OFFSET = 8
ALARM_AT_OFFSET = 16
WANTS_TURN_OFFSET = 24


class PageHeader(ctypes.Structure):
    """The fields of `struct page` that precede the slots. server_shim.c describes them."""

    _fields_ = (
        *((name, ctypes.c_int64) for name in ("now", "wall_offset", "is_free", "used_slots")),
        *((name, ctypes.c_int64) for name in ("clock_reads", "steps", "suspend_ns")),
        *((name, ctypes.c_int64) for name in ("binds", "has_options", "skips_turns")),
        ("sleeps", ctypes.c_int32),
    )


class Wakeup(NamedTuple):
    """A server process's request to receive a signal at a simulated time.

    Attributes:
        pid: The process, in the server's PID namespace.
        offset: The location of the request in the page.
    """

    at: Nanos
    pid: int
    signum: int
    offset: int


class ServerPage:
    """The file `page` in a shim's directory, mapped into memory."""

    def __init__(self, shim_dir: str) -> None:
        with open(os.path.join(shim_dir, "page"), "w+b") as file:
            file.truncate(ctypes.sizeof(PageHeader) + SLOT_COUNT * SLOT.size)
            self._memory = mmap.mmap(file.fileno(), 0)
        self.header = PageHeader.from_buffer(self._memory)
        self._futex = ctypes.byref(self.header, PageHeader.sleeps.offset)

    def wait_for_sleep(self, known_sleeps: int, timeout: Nanos) -> None:
        """Block until `header.sleeps` differs from `known_sleeps`, or `timeout` really passes."""
        if SYS_FUTEX is None:
            time.sleep(timeout / SECOND)
        else:
            timespec = struct.pack("2l", *divmod(timeout, SECOND))
            LIBC.syscall(SYS_FUTEX, self._futex, FUTEX_WAIT, known_sleeps, timespec)

    def read_next_wakeups(self, live_pids: Container[int]) -> list[Wakeup]:
        """Return the wakeups with the earliest time in order, and free the slots of dead processes.

        The server must be quiescent.
        """
        requests: list[tuple[Nanos, int, int, int]] = []  # Plain tuples are much faster to create.
        offset = ctypes.sizeof(PageHeader)
        slots = self._memory[offset : offset + self.header.used_slots * SLOT.size]
        for pid, wake_at, alarm_at, wants_turn in SLOT.iter_unpack(slots):
            if pid in live_pids:
                if wants_turn:
                    requests.append((IMMEDIATELY, pid, WAKE_SIGNAL, offset + WANTS_TURN_OFFSET))
                if wake_at:
                    requests.append((wake_at, pid, WAKE_SIGNAL, offset + WAKE_AT_OFFSET))
                if alarm_at:
                    requests.append((alarm_at, pid, signal.SIGALRM, offset + ALARM_AT_OFFSET))
            elif pid:
                SLOT.pack_into(self._memory, offset, 0, 0, 0, 0)
            offset += SLOT.size
        if not requests:
            return []

        requests.sort()
        earliest = requests[0][0]
        return [Wakeup(*request) for request in requests if request[0] == earliest]

    def clear(self, wakeup: Wakeup) -> None:
        """Remove a request from the page."""
        struct.pack_into("q", self._memory, wakeup.offset, 0)
