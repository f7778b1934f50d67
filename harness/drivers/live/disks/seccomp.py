"""A disk that forgets what was not synced, for foreign systems, without a file system of its own:
the kernel tells of each sync of a program (seccomp), and a copy is kept of what was synced.

So it takes no root, no FUSE and no compiler; but it can neither slow a disk nor fill it, and large
files take long. `python -m weaklink.harness.drivers.live.disks.seccomp FOLDER COMMAND ...` becomes
the command, and leaves a process beside it that watches. A node's folder has `data`, and `synced`,
where each file is as it last was synced, by the number of its inode. Names are kept at once, as by
native/fuse_fs.c. Where it is not clear what was synced, all was: no database is to be accused of
what we have overlooked. All of it is files, so it runs on the node's own host.
"""

from __future__ import annotations

import ctypes
import errno
import os
import platform
import resource
import select
import shutil
import signal
import socket
import struct
import sys
from fcntl import ioctl
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.disks.power_loss import apply_power_loss
from weaklink.harness.drivers.live.hosts import libc

DATA_DIR, SYNCED_DIR, SURVIVING_DIR = "data", "synced", "left"
TEMPORARY_DIRECTORIES = (SYNCED_DIR,)  # what is of use to nobody after a run
WRITE_THROUGH_SUFFIX = ".through"  # after the number of a file whose every write is a sync

# By machine: its name for the kernel; the number of seccomp; the calls that sync a file, and those
# that sync several; openat and open; io_uring_setup and openat2, by which syncs would come past us,
# and which programs do without where the kernel has none.
SYSCALLS_BY_ARCH = {
    "x86_64": (0xC000003E, 317, (74, 75), (26, 162, 306), (257, 2), (425, 437)),
    "aarch64": (0xC00000B7, 277, (82, 83), (227, 81, 267), (56,), (425, 437)),
}
SECCOMP_RET_ALLOW, SECCOMP_RET_USER_NOTIF, SECCOMP_RET_ENOSYS = (
    0x7FFF0000,
    0x7FC00000,
    0x00050000 | errno.ENOSYS,
)
# instructions of the kernel's filters
BPF_LOAD, BPF_JEQ, BPF_JSET, BPF_RET = (0x20, 0x15, 0x45, 0x06)
PR_SET_NO_NEW_PRIVS, PR_SET_PTRACER = 38, 0x59616D61
# patient: a signal does not take back what we have been told of
FLAG_NEW_LISTENER, FLAG_WAIT_KILLABLE_RECV = (1 << 3, 1 << 5)
NOTIF_RECV, NOTIF_SEND, NOTIF_ADDFD = 0xC0502100, 0xC0182101, 0x40182103
AT_FDCWD = 0xFFFFFF9C  # AT_FDCWD
COPY_CHUNK_BYTES = 1 << 20  # bytes that are copied at a time


def unavailable_reason() -> str:
    """Why this machine cannot do it; "" where it can."""
    if sys.platform != "linux" or platform.machine() not in SYSCALLS_BY_ARCH:
        return f"there is no seccomp on {platform.system()}, {platform.machine()}"
    try:
        _call_seccomp(2, 0, ctypes.byref(ctypes.c_uint32(SECCOMP_RET_USER_NOTIF)))
    except OSError as error:
        return f"seccomp: {error.strerror}"
    return ""


def prepare_disk(node_dir: str) -> list[str]:
    """What a node's command is put behind. Raises InfrastructureError that says why that cannot
    be."""
    if reason := unavailable_reason():
        raise InfrastructureError(
            f"syncs cannot be watched here: {reason}", code=ErrorCode.DISK_FAULTS_UNAVAILABLE
        )
    return [sys.executable, "-P", "-m", __name__, node_dir]


def discard_unsynced(node_dir: str, torn: bool = False, fraction: float = 0.0) -> dict[str, int]:
    """Take from a node that is down all that was not synced, or all but a part; what was lost
    (cut.cut)."""
    data_dir, synced_dir, surviving_dir = (
        Path(node_dir) / name for name in (DATA_DIR, SYNCED_DIR, SURVIVING_DIR)
    )

    def copy_synced(source: str, target: str) -> None:
        if not os.path.isfile(source):  # a socket or a pipe, which has nothing to lose
            return os.link(source, target)
        snapshot = synced_dir / str(os.stat(source).st_ino)
        if snapshot.with_suffix(WRITE_THROUGH_SUFFIX).exists():
            snapshot = Path(source)
        shutil.copyfile(snapshot if snapshot.exists() else os.devnull, target)
        shutil.copymode(source, target)

    shutil.copytree(data_dir, surviving_dir, symlinks=True, copy_function=copy_synced)
    lost = apply_power_loss(data_dir, surviving_dir, torn, fraction)
    shutil.rmtree(data_dir)
    surviving_dir.rename(data_dir)
    shutil.rmtree(synced_dir)
    return lost


class SyncTracker:
    """Keeps what a program syncs in this node's folder, as the kernel tells it by `listener`."""

    def __init__(self, node_dir: Path, notify_fd: int) -> None:
        self._data_dir, self._synced_dir, self._notify_fd = (
            node_dir / DATA_DIR,
            node_dir / SYNCED_DIR,
            notify_fd,
        )
        _, _, self._file_sync_calls, self._global_sync_calls, *_ = SYSCALLS_BY_ARCH[
            platform.machine()
        ]
        # open files by number, which would be another's else
        self._fd_by_inode: dict[int, int] = {}
        if not self._synced_dir.exists():  # the program is new, or what was not synced is gone
            self._synced_dir.mkdir()
            self._snapshot_all()
        path_by_inode = {str(path.stat().st_ino): path for path in self._list_files()}
        for snapshot in self._synced_dir.iterdir():
            if snapshot.stem in path_by_inode:
                self._pin_inode(os.open(path_by_inode[snapshot.stem], os.O_RDONLY))
            else:
                snapshot.unlink()

    def serve(self) -> None:
        """Answer the program's calls until it has ended."""
        poller = select.poll()
        poller.register(self._notify_fd, select.POLLIN)
        while not poller.poll()[0][1] & select.POLLHUP:
            notification = bytearray(80)
            try:
                ioctl(self._notify_fd, NOTIF_RECV, notification)
                notify_id, tid, _, syscall, _, _, *args = struct.unpack("=QIIiIQ6Q", notification)
                self._handle_syscall(notify_id, tid, syscall, args)
            except OSError as error:
                if error.errno != errno.ENOENT:  # the call was taken back: its thread was killed
                    raise

    def _handle_syscall(self, notify_id: int, tid: int, syscall: int, args: list[int]) -> None:
        """Let a call go on, once that is kept which it syncs."""
        if syscall in self._file_sync_calls:
            self._snapshot_file(f"/proc/{tid}/fd/{args[0]}")
        elif syscall in self._global_sync_calls:
            self._snapshot_all()
        else:
            path, *flags_and_mode = self._decode_open_args(
                tid, args if syscall != 2 else [AT_FDCWD, *args]
            )
            if self._data_dir in Path(path).parents:
                return self._open_write_through(notify_id, path, *flags_and_mode)
        ioctl(self._notify_fd, NOTIF_SEND, struct.pack("=QqiI", notify_id, 0, 0, 1))

    def _decode_open_args(self, tid: int, args: list[int]) -> tuple[str, int, int]:
        """The path, flags and mode of a file that is to be opened."""
        dir_fd, path_pointer, flags, mode = args[0] & 0xFFFFFFFF, args[1], args[2], args[3]
        with open(f"/proc/{tid}/mem", "rb", buffering=0) as memory:
            path = os.fsdecode(os.pread(memory.fileno(), 4096, path_pointer).partition(b"\0")[0])
        base = "cwd" if dir_fd == AT_FDCWD else f"fd/{dir_fd}"
        umask = Path(f"/proc/{tid}/status").read_text().partition("Umask:")[2].split()[0]
        path = os.path.join(os.readlink(f"/proc/{tid}/{base}"), path)
        return os.path.realpath(path), flags & 0xFFFFFFFF, mode & 0o7777 & ~int(umask, 8)

    def _open_write_through(self, notify_id: int, path: str, flags: int, mode: int) -> None:
        """Open a file for the program whose every write is a sync, so that we know which it is."""
        try:
            fd = os.open(path, flags, mode)
        except OSError as error:
            ioctl(
                self._notify_fd,
                NOTIF_SEND,
                struct.pack("=QqiI", notify_id, 0, -(error.errno or 5), 0),
            )
            return
        (self._synced_dir / f"{os.fstat(fd).st_ino}{WRITE_THROUGH_SUFFIX}").touch()
        addfd_request = struct.pack("=QIIII", notify_id, 2, fd, 0, flags & os.O_CLOEXEC)
        try:
            ioctl(self._notify_fd, NOTIF_ADDFD, addfd_request)
        finally:
            self._pin_inode(fd)

    def _list_files(self) -> list[Path]:
        return [
            path for path in self._data_dir.rglob("*") if path.is_file() and not path.is_symlink()
        ]

    def _snapshot_all(self) -> None:
        for path in self._list_files():
            self._snapshot_file(str(path))

    def _snapshot_file(self, path: str) -> None:
        """Keep a file of the node's data as it is now."""
        if self._data_dir not in Path(os.path.realpath(path)).parents or not os.path.isfile(path):
            return
        fd = os.open(path, os.O_RDONLY)
        # until it is whole: the program may be killed meanwhile
        temporary = self._synced_dir / "new"
        with temporary.open("wb") as file:
            _copy_sparse(fd, file.fileno())
        temporary.replace(self._synced_dir / str(os.fstat(fd).st_ino))
        self._pin_inode(fd)

    def _pin_inode(self, fd: int) -> None:
        """Keep a file open, or close it if it is held already."""
        if self._fd_by_inode.setdefault(os.fstat(fd).st_ino, fd) != fd:
            os.close(fd)


def _copy_sparse(source_fd: int, target_fd: int) -> None:
    """Copy a file, but for what was never written of it: databases make room for their logs."""
    offset, size = 0, os.fstat(source_fd).st_size
    os.truncate(target_fd, size)
    while offset < size:
        try:
            offset = os.lseek(source_fd, offset, os.SEEK_DATA)
        except OSError:  # there is no more
            return
        end = os.lseek(source_fd, offset, os.SEEK_HOLE)
        while offset < end and (
            count := os.pwrite(
                target_fd, os.pread(source_fd, min(end - offset, COPY_CHUNK_BYTES), offset), offset
            )
        ):
            offset += count


def _call_seccomp(*args: object) -> int:
    return libc.call_libc("syscall", SYSCALLS_BY_ARCH[platform.machine()][1], *args)


def _install_filter() -> int:
    """Have the kernel tell of this process's syncs, whatever program it becomes; where it does."""
    audit_arch, _, file_syncs, global_syncs, opens, blocked = SYSCALLS_BY_ARCH[platform.machine()]
    program = [
        (BPF_LOAD, 0, 0, 4),
        (BPF_JEQ, 1, 0, audit_arch),
        (BPF_RET, 0, 0, SECCOMP_RET_ALLOW),
        (BPF_LOAD, 0, 0, 0),
    ]
    for syscall in (*file_syncs, *global_syncs):
        program += [(BPF_JEQ, 0, 1, syscall), (BPF_RET, 0, 0, SECCOMP_RET_USER_NOTIF)]
    for syscall in blocked:
        program += [(BPF_JEQ, 0, 1, syscall), (BPF_RET, 0, 0, SECCOMP_RET_ENOSYS)]
    for syscall in opens:
        flags_offset = 16 + 8 * (1 if syscall == 2 else 2)
        program += [
            (BPF_JEQ, 0, 4, syscall),
            (BPF_LOAD, 0, 0, flags_offset),
            (BPF_JSET, 0, 1, os.O_DSYNC),
        ]
        program += [(BPF_RET, 0, 0, SECCOMP_RET_USER_NOTIF), (BPF_RET, 0, 0, SECCOMP_RET_ALLOW)]
    program.append((BPF_RET, 0, 0, SECCOMP_RET_ALLOW))
    code = b"".join(struct.pack("=HBBI", *instruction) for instruction in program)
    buffer = ctypes.create_string_buffer(code)
    sock_fprog = struct.pack("@HP", len(program), ctypes.addressof(buffer))
    libc.LIBC.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    libc.LIBC.prctl(PR_SET_PTRACER, ctypes.c_ulong(-1), 0, 0, 0)  # the watcher reads names of files
    try:
        return _call_seccomp(1, FLAG_NEW_LISTENER | FLAG_WAIT_KILLABLE_RECV, sock_fprog)
    except OSError:  # before Linux 5.19
        return _call_seccomp(1, FLAG_NEW_LISTENER, sock_fprog)


def main(node_dir: str, *command: str) -> None:
    """Become this command, watched."""
    tracker_socket, program_socket = socket.socketpair()
    program_pid = os.getpid()
    if not os.fork():
        signal.signal(signal.SIGTERM, signal.SIG_IGN)  # the program still syncs when it is to end
        program_socket.close()
        try:
            _, (notify_fd,), _, _ = socket.recv_fds(tracker_socket, 1, 1)
            hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
            tracker = SyncTracker(Path(node_dir).resolve(), notify_fd)
            tracker_socket.send(b".")
            tracker.serve()
        finally:
            if os.getppid() == program_pid:  # nobody answers it any more
                os.kill(program_pid, signal.SIGKILL)
        return
    tracker_socket.close()
    notify_fd = _install_filter()
    socket.send_fds(program_socket, [b"."], [notify_fd])
    os.close(notify_fd)
    program_socket.recv(1)
    os.execvp(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
