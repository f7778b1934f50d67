"""Start a node's tracker, and receive and answer the system calls that seccomp reports to it.

All functions run on the node's host. A node waits while its tracker loads this module, so the
functions that the tracker does not call have their own imports.
"""

from __future__ import annotations

import os
import struct
import sys
from collections.abc import Sequence
from contextlib import suppress
from fcntl import ioctl
from typing import NamedTuple

from weaklink.harness.drivers.live.disks.seccomp_filter import CALL_NAMES, OPEN_FLAGS_INDEX
from weaklink.harness.drivers.live.disks.tracker_names import REPORT_ONLY

NOTIF_RECV = 0xC0502100
NOTIF_SEND = 0xC0182101
NOTIF_ID_VALID = 0x80082102  # Newer kernels accept this number too.
NOTIF_SET_FLAGS = 0x40082104
SYNC_WAKE_UP = 1
AT_FDCWD = 0xFFFFFF9C  # -100 as an unsigned 32-bit integer.
MAX_PATH_BYTES = 4096
MAX_FIELDS_BYTES = 1 << 16  # A status lists its thread's groups, of which there may be thousands.

# The answers to a call, apart from the number of an error.
EXECUTE = -1
SUCCEED = 0  # Without being executed.


class InterceptedCall(NamedTuple):
    """A system call in which the thread `tid` waits, until the notification `id` is answered.

    `address` is that of the caller's next instruction.
    """

    id: int
    tid: int
    number: int
    address: int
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

    def locate_path(self, path: str, directory_index: int | None) -> str:
        """Return a path that leads where the caller's does.

        That may be relative to the descriptor in an argument, or else to its working directory.
        """
        base = f"/proc/{self.tid}/cwd"
        if directory_index is not None and self.args[directory_index] & 0xFFFFFFFF != AT_FDCWD:
            base = self.locate_descriptor(directory_index)
        return os.path.join(base, path).rstrip("/")


def share_cpu_with_callers(notify_fd: int) -> None:
    """Have a caller and the tracker wake each other on one CPU, which Linux can do from 6.6."""
    with suppress(OSError):
        ioctl(notify_fd, NOTIF_SET_FLAGS, SYNC_WAKE_UP)


def receive_call(notify_fd: int) -> InterceptedCall:
    """Wait for the next intercepted call. Raise FileNotFoundError if it has just been aborted."""
    notification = bytearray(80)  # A struct seccomp_notif.
    ioctl(notify_fd, NOTIF_RECV, notification)
    notify_id, tid, _, number, _, address, *args = struct.unpack("=QIIiIQ6Q", notification)
    return InterceptedCall(notify_id, tid, number, address, args)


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


def read_fields(path: str, *names: str) -> list[str]:
    """Return the first word of fields in a file such as /proc/self/status, or raise OSError."""
    fd = os.open(path, os.O_RDONLY)  # `open` would add two system calls to each write of a node.
    try:
        text = b"\n" + os.read(fd, MAX_FIELDS_BYTES)
    finally:
        os.close(fd)
    return [text.partition(f"\n{name}:".encode())[2].split(None, 1)[0].decode() for name in names]


def read_field(path: str, name: str) -> str:
    """Return one result of `read_fields`."""
    return read_fields(path, name)[0]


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
