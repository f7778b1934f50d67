"""Set up I/O errors in a node's disk control file, and read what they did.

All functions run on the node's host.
"""

from __future__ import annotations

import os
import time

from weaklink.harness.base.durations import Nanos
from weaklink.harness.drivers.live.disks.disk_control import (
    DISK_CONTROL_FILE,
    ERROR_COUNT_SLOT,
    ERRORS_LEFT_SLOT,
    FAILING_CALL_SLOT,
    FAILING_SYNC,
    FAILING_WRITE,
    GLOB_SLOT,
    LAST_ERROR_TIME_SLOT,
    STALE_CACHE_SLOT,
)
from weaklink.harness.drivers.live.processes.shared_int_array import SLOT, read_slots, write_slots

FAILING_CALLS = {"write": FAILING_WRITE, "sync": FAILING_SYNC}
UNLIMITED = (1 << 63) - 1


def start_errors(node_dir: str, call: str, files: str, count: int | None) -> None:
    """Make the next `count` calls, or else all, fail on the files that match the glob `files`."""
    path = _get_control_path(node_dir)
    write_slots(path, [(ERRORS_LEFT_SLOT, count or UNLIMITED), (ERROR_COUNT_SLOT, 0)])
    with open(path, "r+b") as control:
        os.pwrite(control.fileno(), os.fsencode(files) + b"\0", GLOB_SLOT * SLOT.size)
    write_slots(path, [(FAILING_CALL_SLOT, FAILING_CALLS[call])])


def stop_errors(node_dir: str) -> int:
    """Let all calls succeed again, and return how many failed since `start_errors`."""
    write_slots(_get_control_path(node_dir), [(FAILING_CALL_SLOT, 0)])
    return _read_slot(node_dir, ERROR_COUNT_SLOT)


def reset_errors(node_dir: str) -> None:
    """Clear what an earlier run has left in the control file."""
    slots = (FAILING_CALL_SLOT, LAST_ERROR_TIME_SLOT, STALE_CACHE_SLOT)
    write_slots(_get_control_path(node_dir), [(slot, 0) for slot in slots])


def forget_last_error(node_dir: str) -> None:
    """Forget that the node has received an error, because a new process is about to start."""
    write_slots(_get_control_path(node_dir), [(LAST_ERROR_TIME_SLOT, 0)])


def measure_time_since_error(node_dir: str) -> Nanos | None:
    """Return how long ago the node's process last received an error, or None if it never did."""
    error_time = _read_slot(node_dir, LAST_ERROR_TIME_SLOT)
    return time.monotonic_ns() - error_time if error_time else None


def has_stale_cache(node_dir: str) -> bool:
    """Return whether a sync has failed since the last power failure."""
    return bool(_read_slot(node_dir, STALE_CACHE_SLOT))


def _read_slot(node_dir: str, slot: int) -> int:
    return read_slots(_get_control_path(node_dir), slot + 1)[slot]


def _get_control_path(node_dir: str) -> str:
    return f"{node_dir}/{DISK_CONTROL_FILE}"
