"""Simulated semaphores, on which the locks and queues of multiprocessing are built.

Waiting on a system semaphore would be invisible to the simulator. Here a semaphore is a named pipe
that holds one byte per permit, so it can be polled and shared between processes.
"""

import _multiprocessing  # type: ignore[import-not-found]
import array
import fcntl
import os
import termios

from weaklink_guest import clock, files, sockets, threads
from weaklink_guest.patching import patch

RECURSIVE_MUTEX = 0


def _fifo_path(name: str) -> str:
    """Return the path of the named pipe that implements the semaphore `name`."""
    import tempfile

    return os.path.join(tempfile.gettempdir(), "semaphore" + name.replace("/", "-"))


class SemLock:
    """A replacement for `_multiprocessing.SemLock`."""

    SEM_VALUE_MAX = 2**15  # Fits in a pipe's buffer.
    name: "str | None"
    _owner: "int | None"

    def __init__(self, kind: int, value: int, maxvalue: int, name: str, unlink: bool) -> None:
        os.mkfifo(_fifo_path(name))
        self._open_fifo(kind, maxvalue, name)
        if value:
            os.write(self.handle, bytes(value))
        if unlink:
            sem_unlink(name)
            self.name = None

    def _open_fifo(self, kind: int, maxvalue: int, name: str) -> None:
        """Initialize this object by opening the named pipe of the semaphore `name`."""
        self.kind = kind
        self.maxvalue = maxvalue
        self.name = name
        # These two describe only the threads of this process.
        self._hold_count = 0
        self._owner = None
        self.handle = os.open(_fifo_path(name), os.O_RDWR | os.O_NONBLOCK)
        files.pipe_fds.add(self.handle)

    @classmethod
    def _rebuild(cls, handle: int, kind: int, maxvalue: int, name: str) -> "SemLock":
        """Reopen the semaphore `name` in another process, when multiprocessing unpickles it."""
        lock = cls.__new__(cls)
        lock._open_fifo(kind, maxvalue, name)
        return lock

    def __del__(self) -> None:
        if hasattr(self, "handle"):
            os.close(self.handle)

    def _can_acquire(self) -> int:
        return files.poll_fd(self.handle) & sockets.IN

    def acquire(self, block: bool = True, timeout: "float | None" = None) -> bool:
        threads.record_step()
        if self.kind == RECURSIVE_MUTEX and self._is_mine():
            self._hold_count += 1
            return True
        deadline = clock.deadline_after(timeout)
        while True:
            try:
                # Not `os.read`, which would sleep after many failures. `Event.is_set` holds a lock
                # during each of its attempts, so other processes could never take that lock.
                files.real_read(self.handle, 1)
                files.notify_pipe_peers()
                break
            except BlockingIOError:
                if not block or not threads.wait(self._can_acquire, deadline):
                    return False
        self._hold_count += 1
        self._owner = threads.get_ident()
        return True

    def release(self) -> None:
        if self.kind == RECURSIVE_MUTEX:
            if not self._is_mine():
                raise AssertionError("attempt to release recursive lock not owned by thread")
            if self._hold_count > 1:
                self._hold_count -= 1
                return
        elif self._get_value() >= self.maxvalue:
            raise ValueError("semaphore or lock released too many times")
        self._hold_count -= 1
        os.write(self.handle, b"x")

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *_: object) -> None:
        self.release()

    def _count(self) -> int:
        """Return how many times this process has acquired the semaphore without releasing it."""
        return self._hold_count

    def _is_mine(self) -> bool:
        return self._hold_count > 0 and self._owner == threads.get_ident()

    def _is_zero(self) -> bool:
        """Return whether the semaphore has no permits left."""
        threads.record_step()
        return not self._can_acquire()

    def _get_value(self) -> int:
        """Return the number of available permits."""
        threads.record_step()
        size = array.array("i", [0])
        fcntl.ioctl(self.handle, termios.FIONREAD, size)
        return size[0]

    def _after_fork(self) -> None:
        """Reset the hold count in a forked child, which does not own its parent's permits."""
        self._hold_count = 0


def sem_unlink(name: str) -> None:
    """Remove the named pipe that implements the semaphore `name`."""
    os.unlink(_fifo_path(name))


patch(_multiprocessing, SemLock=SemLock, sem_unlink=sem_unlink)
