"""A disk backend for external programs that intercepts their syncs with seccomp.

The kernel notifies a tracker process of each sync, and the tracker copies the synced file. This
needs no root, FUSE or compiler. However, it cannot slow down or fill a disk, and it is slow for
large files.

The tracker's process is in tracker.py. The node's directory contains `data`, and `synced` with
a snapshot of each file at its last sync, named by inode number. Directory operations are
durable immediately: the tracker sees a call before it runs, and cannot log what it then does.

If it is unclear what a call syncs, everything counts as synced, so that a gap in this model cannot
cause a false positive. All functions run on the node's host. A node waits while its tracker
loads this module, so the functions that the tracker does not call have their own imports.
"""

from __future__ import annotations

import errno
import os
import struct
import sys
from collections.abc import Sequence
from contextlib import suppress
from fcntl import ioctl
from pathlib import Path
from typing import NamedTuple

from weaklink.harness.drivers.live.disks.seccomp_filter import (
    MACHINE,
    SYSCALLS_BY_ARCH,
    get_flags_index,
    list_file_system_syncs,
    unavailable_reason,
)
from weaklink.harness.drivers.live.disks.sparse_files import copy_contents, copy_file
from weaklink.harness.drivers.live.disks.tracker_names import KEEP_SYNCED, REPORT_ONLY
from weaklink.harness.drivers.live.platforms.slow_calls import slow_call
from weaklink.harness.drivers.live.processes import libc

DATA_DIR = "data"
SYNCED_DIR = "synced"
SURVIVING_DIR = "left"
TEMPORARY_DIRECTORIES = (SYNCED_DIR,)  # Removed after the run.
SYNC_REQUEST_FILE = "request"  # In SYNCED_DIR. The tracker syncs all files, and then deletes it.
WRITE_THROUGH_SUFFIX = ".through"  # Marks the inode of a file that was opened with O_DSYNC.

NOTIF_RECV = 0xC0502100
NOTIF_SEND = 0xC0182101
NOTIF_ADDFD = 0x40182103
AT_FDCWD = 0xFFFFFF9C  # -100 as an unsigned 32-bit integer.


class InterceptedCall(NamedTuple):
    """A system call in which the thread `tid` waits, until the notification `id` is answered."""

    id: int
    tid: int
    number: int
    args: list[int]

    def get_open_flags(self) -> int | None:
        """Return the flags of an `open` or `openat` call, or None for other calls."""
        if self.number not in SYSCALLS_BY_ARCH[MACHINE][4]:
            return None
        return self.args[get_flags_index(self.number)]


def receive_call(notify_fd: int) -> InterceptedCall:
    """Wait for the next intercepted call."""
    notification = bytearray(80)  # A struct seccomp_notif.
    ioctl(notify_fd, NOTIF_RECV, notification)
    notify_id, tid, _, number, _, _, *args = struct.unpack("=QIIiIQ6Q", notification)
    return InterceptedCall(notify_id, tid, number, args)


def continue_call(notify_fd: int, notify_id: int) -> None:
    """Let the kernel execute an intercepted call."""
    # The final 1 is SECCOMP_USER_NOTIF_FLAG_CONTINUE.
    ioctl(notify_fd, NOTIF_SEND, struct.pack("=QqiI", notify_id, 0, 0, 1))


def fail_call(notify_fd: int, notify_id: int, error_number: int) -> None:
    """End an intercepted call with an error."""
    ioctl(notify_fd, NOTIF_SEND, struct.pack("=QqiI", notify_id, 0, -error_number, 0))


def read_path(tid: int, address: int) -> str:
    """Read a path from the memory of a thread, or raise OSError."""
    with open(f"/proc/{tid}/mem", "rb", buffering=0) as memory:
        return os.fsdecode(os.pread(memory.fileno(), 4096, address).partition(b"\0")[0])


def prepare_disk(node_dir: str) -> list[str]:
    """Return the arguments to prepend to a node's command so that its syncs are tracked.

    Raises:
        InfrastructureError: If seccomp is unavailable.
    """
    from weaklink.harness.base.error_codes import ErrorCode
    from weaklink.harness.base.errors import InfrastructureError

    if reason := unavailable_reason():
        raise InfrastructureError(
            f"cannot intercept syncs on this host: {reason}", code=ErrorCode.DISK_FAULTS_UNAVAILABLE
        )
    return [*make_tracker_command(node_dir), KEEP_SYNCED]


def ensure_tracker(node_dir: str, command: Sequence[str]) -> tuple[str, ...]:
    """Return a node's command with a tracker, which `prepare_disk` may already have added."""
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


def sync_fuse_mount(mount_point: Path, *, is_by_node: bool) -> None:
    """Sync all files and directories of the FUSE backend, as `syncfs` does elsewhere.

    If `is_by_node`, disk faults may delay the sync, or make it raise OSError.
    """
    fd = os.open(mount_point, os.O_RDONLY)
    try:
        libc.LIBC.syncfs(fd)  # The file system has yet to see the pages that changed through mmap.
        os.setxattr(fd, "user.weaklink.sync", b"1" if is_by_node else b"0")
    finally:
        os.close(fd)


def forward_sync(node_dir: Path, notify_fd: int, call: InterceptedCall) -> None:
    """Let a call continue. If it is `sync` or `syncfs`, first pass it to the FUSE backend."""
    if call.number in list_file_system_syncs():
        try:
            sync_fuse_mount(node_dir / DATA_DIR, is_by_node=True)
        except OSError as error:
            fail_call(notify_fd, call.id, error.errno or errno.EIO)
            return
    continue_call(notify_fd, call.id)


def request_sync(node_dir: str) -> None:
    """Ask the tracker of a running node to sync all files.

    Another process must not do that: it could replace a newer snapshot with an older one.
    """
    with suppress(FileNotFoundError):  # A tracker that has yet to start will sync them anyway.
        (Path(node_dir) / SYNCED_DIR / SYNC_REQUEST_FILE).touch()


def is_sync_pending(node_dir: str) -> bool:
    return (Path(node_dir) / SYNCED_DIR / SYNC_REQUEST_FILE).exists()


@slow_call
def discard_unsynced(
    node_dir: str, torn: bool = False, fraction: float = 0.0, reorders_pages: bool = False
) -> dict[str, int]:
    """Revert the files of a node that is down to their last synced contents.

    If `torn`, a part of each file's unsynced changes survives. See `apply_power_loss`.

    Returns:
        The numbers of "files" and "bytes" that were lost; see `apply_power_loss`.
    """
    import shutil

    from weaklink.harness.drivers.live.disks.power_loss import apply_power_loss

    data_dir, synced_dir, surviving_dir = (
        Path(node_dir) / name for name in (DATA_DIR, SYNCED_DIR, SURVIVING_DIR)
    )

    def copy_synced(source: str, target: str) -> None:
        if not os.path.isfile(source):  # A socket or a pipe holds no data.
            return os.link(source, target)
        snapshot = synced_dir / str(os.stat(source).st_ino)
        if snapshot.with_suffix(WRITE_THROUGH_SUFFIX).exists():
            snapshot = Path(source)
        copy_file(snapshot if snapshot.exists() else os.devnull, target)
        shutil.copymode(source, target)

    shutil.copytree(data_dir, surviving_dir, symlinks=True, copy_function=copy_synced)
    lost = apply_power_loss(data_dir, surviving_dir, torn, fraction, reorders_pages)
    shutil.rmtree(data_dir)
    surviving_dir.rename(data_dir)
    shutil.rmtree(synced_dir)
    return lost


class SyncTracker:
    """Snapshots each file that a program syncs, in response to notifications on `notify_fd`."""

    def __init__(self, node_dir: Path, notify_fd: int) -> None:
        """Start tracking which contents of a node's data files have been synced to disk.

        `notify_fd` is the seccomp descriptor that reports the node's system calls. On first use,
        all existing files count as synced. Saved copies of deleted files are discarded.
        """
        self._data_dir = node_dir / DATA_DIR
        self._synced_dir = node_dir / SYNCED_DIR
        self._notify_fd = notify_fd
        _, _, self._file_sync_calls, self._global_sync_calls, *_ = SYSCALLS_BY_ARCH[MACHINE]
        # Tracked files stay open, so that their inode numbers cannot be reused.
        self._fd_by_inode: dict[int, int] = {}
        if not self._synced_dir.exists():  # The first start, or the first after a power failure.
            self._synced_dir.mkdir()
            self._snapshot_all()
        path_by_inode = {str(path.stat().st_ino): path for path in self._list_files()}
        for snapshot in self._synced_dir.iterdir():
            if snapshot.stem in path_by_inode:
                self._pin_inode(os.open(path_by_inode[snapshot.stem], os.O_RDONLY))
            else:
                snapshot.unlink()

    def serve_sync_request(self) -> None:
        """Sync all files, if `request_sync` has asked for that."""
        request = self._synced_dir / SYNC_REQUEST_FILE
        if request.exists():
            self._snapshot_all()
            request.unlink()

    def handle_call(self, call: InterceptedCall) -> None:
        """Snapshot the files that a system call syncs, then let the call continue."""
        if call.number in self._file_sync_calls:
            self._snapshot_file(f"/proc/{call.tid}/fd/{call.args[0]}")
        elif call.number in self._global_sync_calls:
            self._snapshot_all()
        elif (call.get_open_flags() or 0) & os.O_DSYNC:
            # `open` (number 2) is like `openat` with the current directory as its first argument.
            openat_args = [AT_FDCWD, *call.args] if call.number == 2 else call.args
            path, *flags_and_mode = self._decode_open_args(call.tid, openat_args)
            if self._data_dir in Path(path).parents:
                return self._open_write_through(call.id, path, *flags_and_mode)
        continue_call(self._notify_fd, call.id)

    def _decode_open_args(self, tid: int, args: list[int]) -> tuple[str, int, int]:
        """Return the real path, the flags and the mode after umask of an `openat` call.

        `args` are the raw arguments of the call, which the thread `tid` made.
        """
        dir_fd = args[0] & 0xFFFFFFFF
        path = read_path(tid, args[1])
        flags = args[2]
        mode = args[3]
        base = "cwd" if dir_fd == AT_FDCWD else f"fd/{dir_fd}"
        umask = Path(f"/proc/{tid}/status").read_text().partition("Umask:")[2].split()[0]
        path = os.path.join(os.readlink(f"/proc/{tid}/{base}"), path)
        return os.path.realpath(path), flags & 0xFFFFFFFF, mode & 0o7777 & ~int(umask, 8)

    def _open_write_through(self, notify_id: int, path: str, flags: int, mode: int) -> None:
        """Open an O_DSYNC file on the program's behalf, and mark its inode as always synced.

        The new descriptor, or the error, is sent as the response to the seccomp notification
        `notify_id`.
        """
        try:
            fd = os.open(path, flags, mode)
        except OSError as error:
            fail_call(self._notify_fd, notify_id, error.errno or errno.EIO)
            return
        (self._synced_dir / f"{os.fstat(fd).st_ino}{WRITE_THROUGH_SUFFIX}").touch()
        addfd_request = struct.pack("=QIIII", notify_id, 2, fd, 0, flags & os.O_CLOEXEC)
        try:
            ioctl(self._notify_fd, NOTIF_ADDFD, addfd_request)
        finally:
            self._pin_inode(fd)

    def _list_files(self) -> list[Path]:
        """Return all regular files in the node's data directory, without symbolic links."""
        paths = (
            Path(directory) / name
            for directory, _, names in os.walk(self._data_dir)
            for name in names
        )
        return [path for path in paths if path.is_file() and not path.is_symlink()]

    def _snapshot_all(self) -> None:
        """Record the current contents of every file in the data directory as synced."""
        for path in self._list_files():
            with suppress(FileNotFoundError):  # The program has deleted it.
                self._snapshot_file(str(path))

    def _snapshot_file(self, path: str) -> None:
        """Record a file's current contents as synced, if it is in the data directory."""
        if self._data_dir not in Path(os.path.realpath(path)).parents or not os.path.isfile(path):
            return
        fd = os.open(path, os.O_RDONLY)
        # Copy under a temporary name, because the node may be killed during the copy.
        temporary = self._synced_dir / "new"
        with temporary.open("wb") as file:
            copy_contents(fd, file.fileno())
        temporary.replace(self._synced_dir / str(os.fstat(fd).st_ino))
        self._pin_inode(fd)

    def _pin_inode(self, fd: int) -> None:
        """Keep a file open, so that its inode number is not reused for another file.

        If another descriptor already keeps the file open, `fd` is closed.
        """
        if self._fd_by_inode.setdefault(os.fstat(fd).st_ino, fd) != fd:
            os.close(fd)
