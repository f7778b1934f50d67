"""Waiting for several descriptors at a time: select, poll and epoll."""

import os
import select as real

from weaklink_guest import clock, files, sockets, threads
from weaklink_guest.patching import patch
from weaklink_guest.sockets import ERR, HUP, IN, OUT

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Any

    from _typeshed import FileDescriptorLike

ALWAYS = ERR | HUP | real.POLLNVAL  # are told unasked
ONCE, EDGE = real.EPOLLONESHOT, real.EPOLLET


def _number(what: "FileDescriptorLike") -> int:
    fd = what if isinstance(what, int) else what.fileno()
    if fd < 0:
        raise ValueError(f"file descriptor cannot be a negative integer ({fd})")
    return fd


def _is_open(fd: int) -> bool:
    try:
        os.fstat(fd)
    except OSError:
        return False
    return True


class Poll:
    """select.poll."""

    unit = 1000  # of a timeout, in a second

    def __init__(self, *_: object, **__: object) -> None:
        self._wanted: dict[int, int] = {}  # masks, by descriptor
        self.closed = False

    def register(self, fd: "FileDescriptorLike", eventmask: int = IN | OUT | real.POLLPRI) -> None:
        self._wanted[_number(fd)] = eventmask

    def modify(self, fd: "FileDescriptorLike", eventmask: int) -> None:
        if _number(fd) not in self._wanted:
            raise FileNotFoundError(2, "No such file or directory")
        self._wanted[_number(fd)] = eventmask

    def unregister(self, fd: "FileDescriptorLike") -> None:
        del self._wanted[_number(fd)]

    def _ready(self) -> list[tuple[int, int]]:
        """What can be done now: pairs of a descriptor and its bits."""
        state, wanted = files.state, self._wanted.items()
        return [(fd, bits) for fd, mask in wanted if (bits := state(fd) & (mask | ALWAYS))]

    def poll(self, timeout: "float | None" = None, maxevents: int = -1) -> list[tuple[int, int]]:
        if timeout is None or timeout < 0:
            return threads.wait(self._ready)
        if timeout > 0:
            return threads.wait(self._ready, clock.after(timeout / self.unit))
        found = self._ready()
        return self._ready() if not found and threads.spin() else found


class Epoll(Poll):
    """select.epoll. It forgets what is closed, and may tell of changes alone, or once."""

    unit = 1

    def __init__(self, *_: object, **__: object) -> None:
        super().__init__()
        self._lives: dict[int, int | None] = {}  # by descriptor, which of its lives is meant
        self._closings = 0  # of all descriptors, when it last looked
        self._told: dict[int, tuple[int, int]] = {}  # by descriptor, of what

    def _forget_closed(self) -> None:
        if self._closings == sockets.closings:
            return
        self._closings = sockets.closings
        for fd, life in list(self._lives.items()):
            if sockets.closed.get(fd) != life:
                del self._lives[fd], self._wanted[fd]

    def register(self, fd: "FileDescriptorLike", eventmask: int = IN | OUT | real.POLLPRI) -> None:
        self._forget_closed()
        if _number(fd) in self._wanted:
            raise FileExistsError(17, "File exists")
        if not _is_open(_number(fd)):
            raise OSError(9, "Bad file descriptor")
        super().register(fd, eventmask)
        self._lives[_number(fd)] = sockets.closed.get(_number(fd))
        self._told.pop(_number(fd), None)

    def modify(self, fd: "FileDescriptorLike", eventmask: int) -> None:
        self._forget_closed()
        super().modify(fd, eventmask)
        self._told.pop(_number(fd), None)

    def unregister(self, fd: "FileDescriptorLike") -> None:
        self._forget_closed()
        if _number(fd) not in self._wanted:
            raise FileNotFoundError(2, "No such file or directory")
        super().unregister(fd)
        del self._lives[_number(fd)]

    def _news(self, fd: int, bits: int) -> tuple[int, int]:
        state = sockets.by_fd.get(fd)
        return bits, state.news if state else 0

    def _ready(self) -> list[tuple[int, int]]:
        self._forget_closed()
        found = Poll._ready(self)
        return found and [
            (fd, bits)
            for fd, bits in found
            if self._wanted[fd] & ~(ONCE | EDGE)
            and not (self._wanted[fd] & EDGE and self._told.get(fd) == self._news(fd, bits))
        ]

    def poll(self, timeout: "float | None" = None, maxevents: int = -1) -> list[tuple[int, int]]:
        found = super().poll(timeout)
        for fd, bits in found:
            if self._wanted[fd] & ONCE:
                self._wanted[fd] = 0
            elif self._wanted[fd] & EDGE:
                self._told[fd] = self._news(fd, bits)
        return found

    def close(self) -> None:
        self.closed = True

    def fileno(self) -> int:
        return -1

    def __enter__(self) -> "Epoll":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def select(
    readers: "Iterable[Any]",
    writers: "Iterable[Any]",
    others: "Iterable[Any]",
    timeout: "float | None" = None,
) -> "tuple[list[Any], list[Any], list[Any]]":
    """select.select."""

    if not all(_is_open(_number(one)) for one in (*readers, *writers)):
        raise OSError(9, "Bad file descriptor")

    def ready() -> "tuple[list[Any], list[Any]]":
        return (
            [one for one in readers if files.state(_number(one)) & (IN | HUP | ERR)],
            [one for one in writers if files.state(_number(one)) & (OUT | ERR)],
        )

    if timeout != 0:
        threads.wait(lambda: any(ready()), clock.after(timeout))
    elif not any(ready()):
        threads.spin()
    return (*ready(), [])


real.select = select
patch(real, poll=Poll, epoll=Epoll)
