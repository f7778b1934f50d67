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
from weaklink.harness.drivers.live.disks.power_loss import cut
from weaklink.harness.drivers.live.hosts import libc

DATA, SYNCED, LEFT = "data", "synced", "left"
LITTER = (SYNCED,)  # what is of use to nobody after a run
THROUGH = ".through"  # after the number of a file whose every write is a sync

# By machine: its name for the kernel; the number of seccomp; the calls that sync a file, and those
# that sync several; openat and open; io_uring_setup and openat2, by which syncs would come past us,
# and which programs do without where the kernel has none.
CALLS = {
    "x86_64": (0xC000003E, 317, (74, 75), (26, 162, 306), (257, 2), (425, 437)),
    "aarch64": (0xC00000B7, 277, (82, 83), (227, 81, 267), (56,), (425, 437)),
}
ALLOW, TELL, NONE = 0x7FFF0000, 0x7FC00000, 0x00050000 | errno.ENOSYS
LOAD, IS, HAS, RETURN = 0x20, 0x15, 0x45, 0x06  # instructions of the kernel's filters
NO_NEW_PRIVILEGES, PTRACER = 38, 0x59616D61
LISTEN, PATIENT = 1 << 3, 1 << 5  # patient: a signal does not take back what we have been told of
RECEIVE, SEND, GIVE = 0xC0502100, 0xC0182101, 0x40182103
HERE = 0xFFFFFF9C  # AT_FDCWD
PIECE = 1 << 20  # bytes that are copied at a time


def why_not() -> str:
    """Why this machine cannot do it; "" where it can."""
    if sys.platform != "linux" or platform.machine() not in CALLS:
        return f"there is no seccomp on {platform.system()}, {platform.machine()}"
    try:
        _seccomp(2, 0, ctypes.byref(ctypes.c_uint32(TELL)))
    except OSError as error:
        return f"seccomp: {error.strerror}"
    return ""


def prepare(folder: str) -> list[str]:
    """What a node's command is put behind. Raises InfrastructureError that says why that cannot
    be."""
    if why := why_not():
        raise InfrastructureError(
            f"syncs cannot be watched here: {why}", code=ErrorCode.DISK_FAULTS_UNAVAILABLE
        )
    return [sys.executable, "-P", "-m", __name__, folder]


def lose(folder: str, torn: bool = False, share: float = 0.0) -> dict[str, int]:
    """Take from a node that is down all that was not synced, or all but a part; what was lost
    (cut.cut)."""
    data, synced, left = (Path(folder) / name for name in (DATA, SYNCED, LEFT))

    def copy(file: str, to: str) -> None:
        if not os.path.isfile(file):  # a socket or a pipe, which has nothing to lose
            return os.link(file, to)
        copied = synced / str(os.stat(file).st_ino)
        if copied.with_suffix(THROUGH).exists():
            copied = Path(file)
        shutil.copyfile(copied if copied.exists() else os.devnull, to)
        shutil.copymode(file, to)

    shutil.copytree(data, left, symlinks=True, copy_function=copy)
    lost = cut(data, left, torn, share)
    shutil.rmtree(data)
    left.rename(data)
    shutil.rmtree(synced)
    return lost


class Watcher:
    """Keeps what a program syncs in this node's folder, as the kernel tells it by `listener`."""

    def __init__(self, folder: Path, listener: int) -> None:
        self._data, self._synced, self._listener = folder / DATA, folder / SYNCED, listener
        _, _, self._syncs, self._sync_all, *_ = CALLS[platform.machine()]
        self._held: dict[int, int] = {}  # open files by number, which would be another's else
        if not self._synced.exists():  # the program is new, or what was not synced is gone
            self._synced.mkdir()
            self._keep_all()
        there = {str(path.stat().st_ino): path for path in self._files()}
        for kept in self._synced.iterdir():
            if kept.stem in there:
                self._hold(os.open(there[kept.stem], os.O_RDONLY))
            else:
                kept.unlink()

    def watch(self) -> None:
        """Answer the program's calls until it has ended."""
        calls = select.poll()
        calls.register(self._listener, select.POLLIN)
        while not calls.poll()[0][1] & select.POLLHUP:
            notice = bytearray(80)
            try:
                ioctl(self._listener, RECEIVE, notice)
                token, thread, _, call, _, _, *words = struct.unpack("=QIIiIQ6Q", notice)
                self._answer(token, thread, call, words)
            except OSError as error:
                if error.errno != errno.ENOENT:  # the call was taken back: its thread was killed
                    raise

    def _answer(self, token: int, thread: int, call: int, words: list[int]) -> None:
        """Let a call go on, once that is kept which it syncs."""
        if call in self._syncs:
            self._keep(f"/proc/{thread}/fd/{words[0]}")
        elif call in self._sync_all:
            self._keep_all()
        else:
            path, *how = self._opened(thread, words if call != 2 else [HERE, *words])
            if self._data in Path(path).parents:
                return self._open(token, path, *how)
        ioctl(self._listener, SEND, struct.pack("=QqiI", token, 0, 0, 1))

    def _opened(self, thread: int, words: list[int]) -> tuple[str, int, int]:
        """The path, flags and mode of a file that is to be opened."""
        folder, name, flags, mode = words[0] & 0xFFFFFFFF, words[1], words[2], words[3]
        with open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:
            path = os.fsdecode(os.pread(memory.fileno(), 4096, name).partition(b"\0")[0])
        start = "cwd" if folder == HERE else f"fd/{folder}"
        umask = Path(f"/proc/{thread}/status").read_text().partition("Umask:")[2].split()[0]
        path = os.path.join(os.readlink(f"/proc/{thread}/{start}"), path)
        return os.path.realpath(path), flags & 0xFFFFFFFF, mode & 0o7777 & ~int(umask, 8)

    def _open(self, token: int, path: str, flags: int, mode: int) -> None:
        """Open a file for the program whose every write is a sync, so that we know which it is."""
        try:
            fd = os.open(path, flags, mode)
        except OSError as error:
            ioctl(self._listener, SEND, struct.pack("=QqiI", token, 0, -(error.errno or 5), 0))
            return
        (self._synced / f"{os.fstat(fd).st_ino}{THROUGH}").touch()
        gift = struct.pack("=QIIII", token, 2, fd, 0, flags & os.O_CLOEXEC)
        try:
            ioctl(self._listener, GIVE, gift)
        finally:
            self._hold(fd)

    def _files(self) -> list[Path]:
        return [path for path in self._data.rglob("*") if path.is_file() and not path.is_symlink()]

    def _keep_all(self) -> None:
        for path in self._files():
            self._keep(str(path))

    def _keep(self, path: str) -> None:
        """Keep a file of the node's data as it is now."""
        if self._data not in Path(os.path.realpath(path)).parents or not os.path.isfile(path):
            return
        fd = os.open(path, os.O_RDONLY)
        new = self._synced / "new"  # until it is whole: the program may be killed meanwhile
        with new.open("wb") as file:
            _copy(fd, file.fileno())
        new.replace(self._synced / str(os.fstat(fd).st_ino))
        self._hold(fd)

    def _hold(self, fd: int) -> None:
        """Keep a file open, or close it if it is held already."""
        if self._held.setdefault(os.fstat(fd).st_ino, fd) != fd:
            os.close(fd)


def _copy(file: int, to: int) -> None:
    """Copy a file, but for what was never written of it: databases make room for their logs."""
    at, size = 0, os.fstat(file).st_size
    os.truncate(to, size)
    while at < size:
        try:
            at = os.lseek(file, at, os.SEEK_DATA)
        except OSError:  # there is no more
            return
        end = os.lseek(file, at, os.SEEK_HOLE)
        while at < end and (count := os.pwrite(to, os.pread(file, min(end - at, PIECE), at), at)):
            at += count


def _seccomp(*words: object) -> int:
    return libc.call("syscall", CALLS[platform.machine()][1], *words)


def _listener() -> int:
    """Have the kernel tell of this process's syncs, whatever program it becomes; where it does."""
    machine, _, syncs, sync_all, opens, missing = CALLS[platform.machine()]
    program = [(LOAD, 0, 0, 4), (IS, 1, 0, machine), (RETURN, 0, 0, ALLOW), (LOAD, 0, 0, 0)]
    for call in (*syncs, *sync_all):
        program += [(IS, 0, 1, call), (RETURN, 0, 0, TELL)]
    for call in missing:
        program += [(IS, 0, 1, call), (RETURN, 0, 0, NONE)]
    for call in opens:
        flags = 16 + 8 * (1 if call == 2 else 2)
        program += [(IS, 0, 4, call), (LOAD, 0, 0, flags), (HAS, 0, 1, os.O_DSYNC)]
        program += [(RETURN, 0, 0, TELL), (RETURN, 0, 0, ALLOW)]
    program.append((RETURN, 0, 0, ALLOW))
    code = b"".join(struct.pack("=HBBI", *line) for line in program)
    text = ctypes.create_string_buffer(code)
    filters = struct.pack("@HP", len(program), ctypes.addressof(text))
    libc.LIBRARY.prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    libc.LIBRARY.prctl(PTRACER, ctypes.c_ulong(-1), 0, 0, 0)  # the watcher reads names of files
    try:
        return _seccomp(1, LISTEN | PATIENT, filters)
    except OSError:  # before Linux 5.19
        return _seccomp(1, LISTEN, filters)


def main(folder: str, *command: str) -> None:
    """Become this command, watched."""
    ours, theirs = socket.socketpair()
    program = os.getpid()
    if not os.fork():
        signal.signal(signal.SIGTERM, signal.SIG_IGN)  # the program still syncs when it is to end
        theirs.close()
        try:
            _, (listener,), _, _ = socket.recv_fds(ours, 1, 1)
            most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
            resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
            watcher = Watcher(Path(folder).resolve(), listener)
            ours.send(b".")
            watcher.watch()
        finally:
            if os.getppid() == program:  # nobody answers it any more
                os.kill(program, signal.SIGKILL)
        return
    ours.close()
    listener = _listener()
    socket.send_fds(theirs, [b"."], [listener])
    os.close(listener)
    theirs.recv(1)
    os.execvp(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
