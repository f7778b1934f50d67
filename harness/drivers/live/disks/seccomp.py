"""Start a node's tracker, and receive and answer the system calls that seccomp reports to it.

All functions run on the node's host. A node waits while its tracker loads this module, so the
functions that the tracker does not call have their own imports.
"""

from __future__ import annotations

import os
import struct
import sys
from collections.abc import Sequence
from fcntl import ioctl
from typing import NamedTuple

from weaklink.harness.drivers.live.disks.seccomp_filter import CALL_NAMES, OPEN_FLAGS_INDEX
from weaklink.harness.drivers.live.disks.tracker_names import REPORT_ONLY

NOTIF_RECV = 0xC0502100
NOTIF_SEND = 0xC0182101
NOTIF_ID_VALID = 0x80082102  # Newer kernels accept this number too.
AT_FDCWD = 0xFFFFFF9C  # -100 as an unsigned 32-bit integer.
MAX_PATH_BYTES = 4096

# The answers to a call, apart from the number of an error.
EXECUTE = -1
SUCCEED = 0  # Without being executed.


class InterceptedCall(NamedTuple):
    """A system call in which the thread `tid` waits, until the notification `id` is answered."""

    id: int
    tid: int
    number: int
    args: list[int]

    @property
    def name(self) -> str:
        """The call's name, or "" if seccomp_filter.py does not list it."""
        return CALL_NAMES.get(self.number, "")

    def get_open_flags(self) -> int | None:
        """Return the flags of an `open` or `openat` call, or None for other calls."""
        index = OPEN_FLAGS_INDEX.get(self.name)
        return None if index is None else self.args[index]

    def locate_descriptor(self, index: int = 0) -> str:
        """Return the path in /proc of the descriptor that is the argument with this index."""
        return f"/proc/{self.tid}/fd/{self.args[index] & 0xFFFFFFFF}"


def receive_call(notify_fd: int) -> InterceptedCall:
    """Wait for the next intercepted call. Raise FileNotFoundError if it has just been aborted."""
    notification = bytearray(80)  # A struct seccomp_notif.
    ioctl(notify_fd, NOTIF_RECV, notification)
    notify_id, tid, _, number, _, _, *args = struct.unpack("=QIIiIQ6Q", notification)
    return InterceptedCall(notify_id, tid, number, args)


def answer_call(notify_fd: int, call: InterceptedCall, answer: int) -> None:
    """Answer with EXECUTE, SUCCEED or an error. Raise FileNotFoundError if the call was aborted."""
    if answer == EXECUTE:
        response = struct.pack("=QqiI", call.id, 0, 0, 1)  # SECCOMP_USER_NOTIF_FLAG_CONTINUE
    else:
        response = struct.pack("=QqiI", call.id, 0, -answer, 0)
    ioctl(notify_fd, NOTIF_SEND, response)


def is_waiting(notify_fd: int, call: InterceptedCall) -> bool:
    """Return whether a call still waits for its answer, and has not been aborted by a signal."""
    try:
        ioctl(notify_fd, NOTIF_ID_VALID, struct.pack("=Q", call.id))
    except FileNotFoundError:
        return False
    return True


def read_memory(tid: int, address: int, size: int) -> bytes:
    """Read at most `size` bytes from the memory of a thread, or raise OSError."""
    with open(f"/proc/{tid}/mem", "rb", buffering=0) as memory:
        return os.pread(memory.fileno(), size, address)


def read_path(tid: int, address: int) -> str:
    """Read a path from the memory of a thread, or raise OSError."""
    return os.fsdecode(read_memory(tid, address, MAX_PATH_BYTES).partition(b"\0")[0])


def read_field(path: str, name: str) -> str:
    """Return the first word of a field in a file such as /proc/self/status, or raise OSError."""
    with open(path, "rb", buffering=0) as file:
        text = b"\n" + file.read()
    return text.partition(f"\n{name}:".encode())[2].split(None, 1)[0].decode()


def ensure_tracker(node_dir: str, command: Sequence[str]) -> tuple[str, ...]:
    """Return a node's command with a tracker, which a disk backend may already have added."""
    prefix = make_tracker_command(node_dir)
    if tuple(command[: len(prefix)]) == prefix:
        return tuple(command)
    return (*prefix, REPORT_ONLY, *command)


def make_tracker_command(node_dir: str) -> tuple[str, ...]:
    """Return the command that starts a tracker. The mode and the node's command must follow."""
    from weaklink.harness.base.project_imports import make_import_variables

    # The environment is the program's, so its PYTHONPATH must be ignored but passed on.
    path = make_import_variables()["PYTHONPATH"].split(os.pathsep)
    module = f"{__package__}.tracker_main"
    script = f"import sys; sys.path[:] = {path}; from {module} import main; main(*sys.argv[1:])"
    return (sys.executable, "-I", "-S", "-c", script, node_dir)
