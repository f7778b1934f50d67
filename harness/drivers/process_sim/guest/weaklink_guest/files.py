"""Files are real; only the order of a folder's names, which differs from run to run, is not shown.
Pipes and socketpairs are real too, but who waits for one lets the world go on meanwhile."""

import builtins
import ctypes
import errno
import fcntl
import io
import os
import select
import stat
import sys

from weaklink_guest import channel, clock, sockets, threads
from weaklink_guest.patching import patch
from weaklink_guest.sockets import ERR, HUP, IN, OUT

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import IO, Any, TypeVar

    from _typeshed import FileDescriptorLike, FileDescriptorOrPath, ReadableBuffer, WriteableBuffer

    T = TypeVar("T")

_pipe, _pipe2, read_real, write_real = os.pipe, os.pipe2, os.read, os.write
_getsid = os.getsid
_listdir, _scandir, _open_real, _Poll = os.listdir, os.scandir, io.open, select.poll
PIECE = 4096  # bytes that a pipe with any room takes at once
LOOKS = 1_000_000  # ns between looks whether a file is still locked
NAPS = 100  # tenths of a real second for which a program that sleeps is waited for
RIGHTS = 0x20080522  # the version of capset(2)

_library = clock.floor
pipes: set[int] = set()  # descriptors of ours
direct: set[int] = set()  # those that lead to programs which are not simulated, and their pidfds
_hoped: set[int] = set()  # Those of `direct` that a thread waits for.
_silent: set[int] = set()  # Those of `direct` that have had no data for a second.
_polls: "dict[int, select.poll]" = {}  # by descriptor, what asks the system about it
is_shared = False  # other processes of this host may hold our pipes, too


def begin() -> None:
    """See the files as all programs of this world do, where it keeps their changes apart
    (harness/drivers/process_sim/fs_isolation.py). The calls are the same where it does not: so is
    memory then."""
    view, here = os.path.join(os.path.dirname(channel.door), "ns"), os.getcwdb()
    for kind in ("user", "ipc", "mnt"):
        fd = _library.open(os.fsencode(f"{view}/{kind}"), os.O_RDONLY)
        is_in = not _library.setns(fd, 0)
        _library.close(fd)
    _library.chdir(here)
    rights = (ctypes.c_uint32 * 8)(RIGHTS)  # none: a user namespace has given it all
    _library.capset(rights, ctypes.byref(rights, 8) if os.geteuid() else None)
    is_in = is_in or os.path.ismount(os.path.dirname(view))  # it has inherited that
    if not is_in and os.path.islink(view):
        channel.note("what it writes outside {data} stays after the run")


def state(fd: int, patience_ms: int = 0) -> int:
    """What can be done with a descriptor now, or within so much real time, in poll's bits."""
    socket = sockets.by_fd.get(fd)
    if socket is None:
        if fd not in _polls:
            _polls[fd] = _Poll()
            _polls[fd].register(fd, IN | OUT)
        found = _polls[fd].poll(patience_ms)
        bits = found[0][1] if found else 0
        if fd in direct and not bits & (IN | HUP) and fd not in _silent:
            _hoped.add(fd)
        return bits
    return socket.bits()


def await_children() -> bool:
    """Before time goes on: programs that are not simulated, for which somebody waits, are given a
    real second, and more while they work. Whether one has said something."""
    if not _hoped:
        return False
    poll = _Poll()
    for fd in _hoped:
        poll.register(fd, IN)
    found, is_working, looks = poll.poll(1000), True, 0
    while not found and is_working:
        is_working, looks = _is_anybody_working(looks < NAPS), looks + 1
        found = poll.poll(100 * is_working)  # it may have ended while we looked
    if not found:
        _silent.update(_hoped)
    _hoped.clear()
    return bool(found)


def _is_anybody_working(may_sleep: bool) -> bool:
    """Whether any other program of this session has something to do, or sleeps for some time if it
    may. Those that are simulated stand still meanwhile."""
    session = os.readlink("/proc/self"), str(_getsid(0))
    for number in filter(str.isdigit, _listdir("/proc")):
        try:
            with _open_real(f"/proc/{number}/stat") as file:
                state, _, _, its, *_ = file.read().rpartition(")")[2].split()
            if its != session[1] or number == session[0]:
                continue
            with _open_real(f"/proc/{number}/wchan") as file:
                if state in "RD" or (may_sleep and "nanosleep" in file.read()):
                    return True
        except OSError:
            continue  # it has ended
    return False


def _is_pipe(fd: int) -> bool:
    """Also of one that was inherited."""
    return fd in pipes or (fd > 2 and fd not in direct and _is_pipe_of_system(fd))


def _is_pipe_of_system(fd: int) -> bool:
    try:
        mode = os.fstat(fd).st_mode
    except OSError:
        return False
    return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)


def _opened(ends: tuple[int, int]) -> tuple[int, int]:
    pipes.update(ends)
    return ends


def _tell() -> None:
    """Have other processes look at the pipes that they share with this one."""
    if is_shared and channel.outbox[-1:] != [("look",)]:
        channel.outbox.append(("look",))


def read(fd: int, size: int) -> bytes:
    """os.read, of any."""
    if fd in sockets.by_fd:
        return _View(fd).recv(size)
    if _is_pipe(fd) and os.get_blocking(fd):
        threads.wait(lambda: state(fd) & (IN | HUP | ERR))
    data = read_real(fd, size)
    if fd in pipes:
        _tell()  # that there is room
    return data


def write(fd: int, data: "ReadableBuffer") -> int:
    """os.write, to any."""
    if fd in sockets.by_fd:
        return _View(fd).send(data)
    if not _is_pipe(fd):
        _silent.clear()  # a child that is told something may answer
        return write_real(fd, data)
    if not os.get_blocking(fd):
        _tell()
        return write_real(fd, data)
    view, written = memoryview(data).cast("B"), 0
    while written < len(view):
        threads.wait(lambda: state(fd) & (OUT | ERR))
        _tell()
        written += write_real(fd, view[written : written + PIECE])
    return written


class _View(sockets.Socket):
    """A socket by its descriptor, for one call."""

    __slots__ = ()

    def __init__(self, fd: int) -> None:
        self._fd, self._state, self._family, self._timeout = fd, sockets.by_fd[fd], 2, None

    def __del__(self) -> None:
        pass


def readv(fd: int, buffers: "Iterable[WriteableBuffer]") -> int:
    """os.readv."""
    views = [memoryview(buffer).cast("B") for buffer in buffers]
    data, size = memoryview(read(fd, sum(map(len, views)))), 0
    for buffer in views:
        part = data[size : size + len(buffer)]
        buffer[: len(part)] = part
        size += len(part)
    return size


def sendfile(
    out_fd: int, in_fd: int, offset: "int | None" = None, count: int = 0, *_: object, **__: object
) -> int:
    """os.sendfile."""
    data = read_real(in_fd, count) if offset is None else os.pread(in_fd, count, offset)
    return write(out_fd, data) if data else 0


class _Sorted:
    """os.scandir, in order."""

    def __init__(self, path: str = ".") -> None:
        with _scandir(path) as found:
            self._left = iter(sorted(found, key=lambda entry: entry.name))

    def __iter__(self) -> "_Sorted":
        return self

    def __next__(self) -> "os.DirEntry[str]":
        return next(self._left)

    def close(self) -> None:
        self._left = iter(())

    def __enter__(self) -> "_Sorted":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def close(fd: int) -> None:
    """os.close, of any. Our line is not there for a program that closes all."""
    if fd == channel.fd:
        raise OSError(errno.EBADF, os.strerror(errno.EBADF))
    for some in (pipes, direct, _silent, _hoped):
        some.discard(fd)
    sockets.close(fd)
    _tell()


def closerange(low: int, high: int) -> None:
    """os.closerange: a daemon closes all that it does not know; our line stays."""
    for fd in map(int, _listdir("/proc/self/fd")):
        if low <= fd < high and fd != channel.fd:
            try:
                close(fd)
            except OSError:
                pass


def _patient(lock: "Callable[..., T]") -> "Callable[..., T]":
    """flock or lockf: who waits for a lock lets the others go on, of whom one has it."""

    def patient(fd: "FileDescriptorLike", operation: int, *rest: int) -> "T":
        while True:
            try:
                return lock(fd, operation | fcntl.LOCK_NB, *rest)
            except OSError as error:
                if operation & fcntl.LOCK_NB or error.errno not in (errno.EAGAIN, errno.EACCES):
                    raise
            threads.wait(None, clock.now() + LOOKS)

    return patient


class _Pipe(io.RawIOBase):
    """io.FileIO, of a pipe."""

    def __init__(self, fd: int, mode: str, closes: bool) -> None:
        self._fd, self._closes, self.mode, self.name = fd, closes, mode, fd

    def fileno(self) -> int:
        return self._fd

    def readable(self) -> bool:
        return "r" in self.mode

    def writable(self) -> bool:
        return "w" in self.mode or "a" in self.mode

    def readinto(self, buffer: "WriteableBuffer") -> int:
        return readv(self._fd, [buffer])

    def write(self, data: "ReadableBuffer") -> int:
        return write(self._fd, data)

    def close(self) -> None:
        if not self.closed:
            super().close()
            if self._closes:
                close(self._fd)


def opened(
    file: "FileDescriptorOrPath",
    mode: str = "r",
    buffering: int = -1,
    encoding: "str | None" = None,
    errors: "str | None" = None,
    newline: "str | None" = None,
    closefd: bool = True,
    opener: "Callable[[str, int], int] | None" = None,
) -> "IO[Any] | io.IOBase":
    """open, of any."""
    if isinstance(file, str) and file.startswith(f"/proc/{channel.process}/"):  # as psutil does
        file = "/proc/self/" + file.split("/", 3)[3]
    if not isinstance(file, int) or not (file in sockets.by_fd or _is_pipe(file)):
        return _open_real(file, mode, buffering, encoding, errors, newline, closefd, opener)
    raw = _Pipe(file, mode, closefd)
    if buffering == 0:
        return raw
    buffered = io.BufferedReader(raw) if raw.readable() else io.BufferedWriter(raw)
    if "b" in mode:
        return buffered
    return io.TextIOWrapper(buffered, encoding, errors, newline, line_buffering=buffering == 1)


def take_over_standard() -> None:
    """Where who started this program holds the other ends of its standard files, they are pipes of
    ours."""
    for fd, name, mode in ((0, "stdin", "r"), (1, "stdout", "w"), (2, "stderr", "w")):
        before = getattr(sys, name)
        if before is None or not _is_pipe_of_system(fd):
            continue
        pipes.add(fd)
        file = opened(fd, mode, 1 if fd == 2 else -1, before.encoding, before.errors, None, False)
        setattr(sys, name, file)
        setattr(sys, f"__{name}__", file)


patch(sockets, files=sys.modules[__name__])
threads.await_children = await_children
patch(builtins, open=opened)
patch(io, open=opened)
fcntl.flock, fcntl.lockf = _patient(fcntl.flock), _patient(fcntl.lockf)
os.pipe, os.pipe2 = lambda: _opened(_pipe()), lambda flags: _opened(_pipe2(flags))
os.read, os.write, os.sendfile, os.close, os.closerange = read, write, sendfile, close, closerange
patch(os, readv=readv, writev=lambda fd, buffers: write(fd, b"".join(buffers)))
if hasattr(os, "readinto"):  # since Python 3.14
    os.readinto = lambda fd, buffer: readv(fd, [buffer])
patch(os, listdir=lambda path=".": sorted(_listdir(path)), scandir=_Sorted)
