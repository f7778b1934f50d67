"""Deterministic access to files and pipes.

Files are real, but directory listings are sorted, because their order varies between runs. Pipes
and socket pairs are also real, but a thread that blocks on one yields to the simulator.
"""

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

_pipe = os.pipe
_pipe2 = os.pipe2
real_read = os.read
real_write = os.write
_getsid = os.getsid
_stat = os.stat
_listdir = os.listdir
_scandir = os.scandir
_real_open = io.open
_Poll = select.poll
PIPE_BUF = 4096  # The bytes that a writable pipe accepts without blocking.
LOCK_POLL_INTERVAL_NS = 1_000_000
MAX_SLEEP_POLLS = 100  # How long to wait for a sleeping child, in tenths of a real second.
CAPABILITY_VERSION = 0x20080522  # For capset(2).
# The content of /proc/net/dev: two lines of headings, and the counters of each interface.
NET_DEVICES = f"Inter-| Receive | Transmit\n face |\n    lo:{' 0' * 16}\n  eth0:{' 0' * 16}\n"

_libc = clock.shim
pipe_fds: set[int] = set()  # Pipes that are waited for in simulated time.
# The pipes and pidfds of children that are not simulated.
real_child_fds: set[int] = set()
_awaited_fds: set[int] = set()  # The `real_child_fds` that a thread waits for.
_silent_fds: set[int] = set()  # The `real_child_fds` that have had no data for a second.
_pollers: "dict[int, select.poll]" = {}  # Real poll objects, by descriptor.
has_shared_pipes = False  # Whether other processes of this host may hold the same pipes.


def enter_namespaces(workspace: str) -> None:
    """Join the Linux namespaces that hold the simulation's private mounts, if they exist.

    The same system calls are made even if the namespaces do not exist. This keeps the process's
    memory layout the same in both cases. See apps/simulation/fs_isolation.py.
    """
    for namespace in ("user", "ipc", "mnt"):
        fd = _libc.open(os.fsencode(f"{workspace}/ns/{namespace}"), os.O_RDONLY)
        _libc.setns(fd, 0)
        _libc.close(fd)
    # Drop the capabilities that entering a user namespace has granted.
    capabilities = (ctypes.c_uint32 * 8)(CAPABILITY_VERSION)
    _libc.capset(capabilities, ctypes.byref(capabilities, 8) if os.geteuid() else None)


def poll_fd(fd: int, timeout_ms: int = 0) -> int:
    """Return the poll events of a descriptor, waiting up to `timeout_ms` of real time."""
    socket = sockets.by_fd.get(fd)
    if socket is not None:
        return socket.poll_events()

    if fd not in _pollers:
        _pollers[fd] = _Poll()
        _pollers[fd].register(fd, IN | OUT)
    events = _pollers[fd].poll(timeout_ms)
    bits = events[0][1] if events else 0
    if fd in real_child_fds and not bits & (IN | HUP) and fd not in _silent_fds:
        _awaited_fds.add(fd)  # See `await_real_children`.
    return bits


def await_real_children() -> bool:
    """Give child processes that run outside the simulation real time to make progress.

    This is called before simulated time advances, and covers only children that a thread of this
    process is waiting for. The wait lasts up to one second, or longer while a child is busy.

    Returns:
        Whether a child has produced output or exited.
    """
    if not _awaited_fds:
        return False
    poll = _Poll()
    for fd in _awaited_fds:
        poll.register(fd, IN)

    events = poll.poll(1000)
    is_busy = True
    polls = 0
    while not events and is_busy:
        is_busy = _is_any_child_busy(polls < MAX_SLEEP_POLLS)
        polls += 1
        # Poll even if no child is busy, because one may have exited during the check.
        events = poll.poll(100 if is_busy else 0)

    if not events:
        _silent_fds.update(_awaited_fds)
    _awaited_fds.clear()
    return bool(events)


def _is_any_child_busy(include_sleeping: bool) -> bool:
    """Return whether another process in this Unix session is running or waiting for the disk.

    With `include_sleeping`, a process in a timed sleep also counts. Simulated processes are blocked
    during this call, so they never count.
    """
    own_pid = os.readlink("/proc/self")
    own_session_id = str(_getsid(0))
    for pid in filter(str.isdigit, _listdir("/proc")):
        try:
            with _real_open(f"/proc/{pid}/stat") as file:
                state, _, _, session_id, *_ = file.read().rpartition(")")[2].split()
            if session_id != own_session_id or pid == own_pid:
                continue
            with _real_open(f"/proc/{pid}/wchan") as file:
                if state in "RD" or (include_sleeping and "nanosleep" in file.read()):
                    return True
        except OSError:
            continue  # The process has exited.
    return False


def _is_pipe(fd: int) -> bool:
    """Return whether `fd` is a pipe between simulated processes, possibly an inherited one."""
    return fd in pipe_fds or (fd > 2 and fd not in real_child_fds and _is_fifo_or_socket(fd))


def _is_fifo_or_socket(fd: int) -> bool:
    try:
        mode = os.fstat(fd).st_mode
    except OSError:
        return False
    return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)


def _register_pipe(fds: tuple[int, int]) -> tuple[int, int]:
    """Mark both descriptors of a new pipe as blocking in simulated time, and return them."""
    pipe_fds.update(fds)
    return fds


def notify_pipe_peers() -> None:
    """Wake the other simulated processes on this host, so that they check their shared pipes."""
    if has_shared_pipes and channel.outbox[-1:] != [("look",)]:
        channel.outbox.append(("look",))


def read(fd: int, size: int) -> bytes:
    """Replace `os.read`, with support for simulated sockets and pipes."""
    if fd in sockets.by_fd:
        return _BorrowedSocket(fd).recv(size)
    if _is_pipe(fd) and os.get_blocking(fd):
        threads.wait(lambda: poll_fd(fd) & (IN | HUP | ERR))
    try:
        data = real_read(fd, size)
    except BlockingIOError:
        threads.record_spin()
        raise
    if not data:
        threads.record_step()
    if fd in pipe_fds:
        notify_pipe_peers()  # A writer may be waiting for buffer space.
    return data


def write(fd: int, data: "ReadableBuffer") -> int:
    """Replace `os.write`, with support for simulated sockets and pipes."""
    if fd in sockets.by_fd:
        return _BorrowedSocket(fd).send(data)
    if not _is_pipe(fd):
        _silent_fds.clear()  # A silent child may respond to this input.
        return real_write(fd, data)
    if not os.get_blocking(fd):
        if not poll_fd(fd) & (OUT | ERR):
            threads.record_spin()
        notify_pipe_peers()
        return real_write(fd, data)
    view = memoryview(data).cast("B")
    written = 0
    while written < len(view):
        threads.wait(lambda: poll_fd(fd) & (OUT | ERR))
        notify_pipe_peers()
        written += real_write(fd, view[written : written + PIPE_BUF])
    return written


class _BorrowedSocket(sockets.Socket):
    """A temporary socket object that does not own its descriptor."""

    __slots__ = ()

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._state = sockets.by_fd[fd]
        self._family = 2
        self._timeout = None

    def __del__(self) -> None:
        """Leave the descriptor open, because this object does not own it."""
        pass


def readv(fd: int, buffers: "Iterable[WriteableBuffer]") -> int:
    """Replace `os.readv`, with support for simulated sockets and pipes."""
    views = [memoryview(buffer).cast("B") for buffer in buffers]
    data = memoryview(read(fd, sum(map(len, views))))
    size = 0
    for buffer in views:
        chunk = data[size : size + len(buffer)]
        buffer[: len(chunk)] = chunk
        size += len(chunk)
    return size


def sendfile(
    out_fd: int, in_fd: int, offset: "int | None" = None, count: int = 0, *_: object, **__: object
) -> int:
    """Replace `os.sendfile`, with support for simulated sockets and pipes as the destination."""
    data = real_read(in_fd, count) if offset is None else os.pread(in_fd, count, offset)
    return write(out_fd, data) if data else 0


def stat_file(path: "FileDescriptorOrPath", **options: "Any") -> os.stat_result:
    """Call the real `os.stat`, and count the call in order to detect busy waiting.

    This function replaces `os.stat`. After many calls the thread sleeps briefly, so that simulated
    time advances in a loop that polls a file.
    """
    threads.record_step()
    return _stat(path, **options)


class _SortedScandir:
    """A replacement for `os.scandir` that yields entries sorted by name."""

    def __init__(self, path: str = ".") -> None:
        with _scandir(path) as entries:
            self._remaining = iter(sorted(entries, key=lambda entry: entry.name))

    def __iter__(self) -> "_SortedScandir":
        return self

    def __next__(self) -> "os.DirEntry[str]":
        return next(self._remaining)

    def close(self) -> None:
        self._remaining = iter(())

    def __enter__(self) -> "_SortedScandir":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def close(fd: int) -> None:
    """Replace `os.close`. Closing the connection to the simulator fails with EBADF."""
    if fd == channel.fd:
        raise OSError(errno.EBADF, os.strerror(errno.EBADF))
    for fds in (pipe_fds, real_child_fds, _silent_fds, _awaited_fds):
        fds.discard(fd)
    sockets.close(fd)
    notify_pipe_peers()


def closerange(low: int, high: int) -> None:
    """Replace `os.closerange`, which daemons call, keeping the connection to the simulator."""
    for fd in map(int, _listdir("/proc/self/fd")):
        if low <= fd < high and fd != channel.fd:
            try:
                close(fd)
            except OSError:
                pass


def _wrap_file_lock(lock: "Callable[..., T]") -> "Callable[..., T]":
    """Wrap `flock` or `lockf` to poll instead of blocking, so that the lock's holder can run."""

    def lock_by_polling(fd: "FileDescriptorLike", operation: int, *rest: int) -> "T":
        while True:
            try:
                return lock(fd, operation | fcntl.LOCK_NB, *rest)
            except OSError as error:
                if error.errno not in (errno.EAGAIN, errno.EACCES):
                    raise
                if operation & fcntl.LOCK_NB:
                    threads.record_spin()
                    raise
            threads.wait(None, clock.now() + LOCK_POLL_INTERVAL_NS)

    return lock_by_polling


class _PipeIO(io.RawIOBase):
    """A replacement for `io.FileIO` on pipes and simulated sockets."""

    def __init__(self, fd: int, mode: str, closefd: bool) -> None:
        self._fd = fd
        self._closefd = closefd
        self.mode = mode
        self.name = fd

    def fileno(self) -> int:
        return self._fd

    def readable(self) -> bool:
        return "r" in self.mode

    def writable(self) -> bool:
        return "w" in self.mode or "a" in self.mode

    def readinto(self, buffer: "WriteableBuffer") -> "int | None":
        try:
            return readv(self._fd, [buffer])
        except BlockingIOError:
            return None

    def write(self, data: "ReadableBuffer") -> int:
        return write(self._fd, data)

    def close(self) -> None:
        if not self.closed:
            super().close()
            if self._closefd:
                close(self._fd)


def open_file(
    file: "FileDescriptorOrPath",
    mode: str = "r",
    buffering: int = -1,
    encoding: "str | None" = None,
    errors: "str | None" = None,
    newline: "str | None" = None,
    closefd: bool = True,
    opener: "Callable[[str, int], int] | None" = None,
) -> "IO[Any] | io.IOBase":
    """Replace `open`, with support for simulated sockets, pipes and PIDs."""
    if isinstance(file, str) and file.startswith(f"/proc/{channel.sim_pid}/"):  # psutil does this.
        file = "/proc/self/" + file.removeprefix(f"/proc/{channel.sim_pid}/")
    if isinstance(file, str) and file == "/proc/net/dev":
        return io.BytesIO(NET_DEVICES.encode()) if "b" in mode else io.StringIO(NET_DEVICES)
    if not isinstance(file, int) or not (file in sockets.by_fd or _is_pipe(file)):
        return _real_open(file, mode, buffering, encoding, errors, newline, closefd, opener)

    raw = _PipeIO(file, mode, closefd)
    if buffering == 0:
        return raw
    buffered = io.BufferedReader(raw) if raw.readable() else io.BufferedWriter(raw)
    if "b" in mode:
        return buffered
    return io.TextIOWrapper(buffered, encoding, errors, newline, line_buffering=buffering == 1)


def wrap_std_streams() -> None:
    """Make the standard streams wait in simulated time if they are pipes to other guests."""
    for fd, name, mode in ((0, "stdin", "r"), (1, "stdout", "w"), (2, "stderr", "w")):
        original = getattr(sys, name)
        if original is None or not _is_fifo_or_socket(fd):
            continue
        pipe_fds.add(fd)
        encoding = original.encoding
        errors = original.errors
        if mode == "w" and original.write_through:  # PYTHONUNBUFFERED or -u.
            raw: Any = _PipeIO(fd, mode, False)
            file: object = io.TextIOWrapper(raw, encoding, errors, write_through=True)
        else:
            buffering = 1 if name == "stderr" else -1  # By line, or the default.
            file = open_file(fd, mode, buffering, encoding, errors, closefd=False)
        setattr(sys, name, file)
        setattr(sys, f"__{name}__", file)


patch(sockets, files=sys.modules[__name__])
threads.await_real_children = await_real_children
patch(builtins, open=open_file)
patch(io, open=open_file)
fcntl.flock = _wrap_file_lock(fcntl.flock)
fcntl.lockf = _wrap_file_lock(fcntl.lockf)
os.pipe = lambda: _register_pipe(_pipe())
os.pipe2 = lambda flags: _register_pipe(_pipe2(flags))
os.read = read
os.write = write
os.sendfile = sendfile
os.close = close
os.closerange = closerange
patch(os, stat=stat_file, readv=readv, writev=lambda fd, buffers: write(fd, b"".join(buffers)))
if hasattr(os, "readinto"):  # since Python 3.14
    os.readinto = lambda fd, buffer: readv(fd, [buffer])
patch(os, listdir=lambda path=".": sorted(_listdir(path)), scandir=_SortedScandir)
