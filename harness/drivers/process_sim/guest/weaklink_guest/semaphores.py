"""The locks and queues of multiprocessing stand on semaphores of the system, for which a process
would wait out of our sight. Here a semaphore is a named pipe with as many bytes in it as may still
come in: it can be waited for, and shared."""

import _multiprocessing
import array
import fcntl
import os
import termios

from weaklink_guest import clock, files, threads

RECURSIVE = 0


def _path(name):
    import tempfile

    return os.path.join(tempfile.gettempdir(), "semaphore" + name.replace("/", "-"))


class SemLock:
    """_multiprocessing.SemLock."""

    SEM_VALUE_MAX = 2**15  # what a pipe has room for

    def __init__(self, kind, value, maxvalue, name, unlink):
        os.mkfifo(_path(name))
        self._open(kind, maxvalue, name)
        if value:
            os.write(self.handle, bytes(value))
        if unlink:
            sem_unlink(name)
            self.name = None

    def _open(self, kind, maxvalue, name):
        self.kind, self.maxvalue, self.name = kind, maxvalue, name
        self._held, self._owner = 0, None  # by this process
        self.handle = os.open(_path(name), os.O_RDWR | os.O_NONBLOCK)
        files.pipes.add(self.handle)

    @classmethod
    def _rebuild(cls, handle, kind, maxvalue, name):
        lock = cls.__new__(cls)
        lock._open(kind, maxvalue, name)
        return lock

    def __del__(self):
        if hasattr(self, "handle"):
            os.close(self.handle)

    def _can_enter(self):
        return files.state(self.handle) & files.IN

    def acquire(self, block=True, timeout=None):
        if self.kind == RECURSIVE and self._is_mine():
            self._held += 1
            return True
        until = clock.after(timeout)
        while True:
            try:
                os.read(self.handle, 1)
                break
            except BlockingIOError:
                if not block or not threads.wait(self._can_enter, until):
                    return False
        self._held += 1
        self._owner = threads.get_ident()
        return True

    def release(self):
        if self.kind == RECURSIVE:
            if not self._is_mine():
                raise AssertionError("attempt to release recursive lock not owned by thread")
            if self._held > 1:
                self._held -= 1
                return
        elif self._get_value() >= self.maxvalue:
            raise ValueError("semaphore or lock released too many times")
        self._held -= 1
        os.write(self.handle, b"x")

    def __enter__(self):
        return self.acquire()

    def __exit__(self, *_):
        self.release()

    def _count(self):
        return self._held

    def _is_mine(self):
        return self._held > 0 and self._owner == threads.get_ident()

    def _is_zero(self):
        return not self._can_enter()

    def _get_value(self):
        size = array.array("i", [0])
        fcntl.ioctl(self.handle, termios.FIONREAD, size)
        return size[0]

    def _after_fork(self):
        self._held = 0


def sem_unlink(name):
    """_multiprocessing.sem_unlink."""
    os.unlink(_path(name))


_multiprocessing.SemLock, _multiprocessing.sem_unlink = SemLock, sem_unlink
