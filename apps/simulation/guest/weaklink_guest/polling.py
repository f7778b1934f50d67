"""Simulated select, poll and epoll."""

import errno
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

ALWAYS_REPORTED = ERR | HUP | real.POLLNVAL  # Even if they are not in the mask.
ONESHOT = real.EPOLLONESHOT
EDGE_TRIGGERED = real.EPOLLET


def _to_fd(file: "FileDescriptorLike") -> int:
    fd = file if isinstance(file, int) else file.fileno()
    if fd < 0:
        raise ValueError(f"file descriptor cannot be a negative integer ({fd})")
    return fd


def _is_open(fd: int) -> bool:
    """Return whether `fd` is an open file descriptor."""
    try:
        os.fstat(fd)
    except OSError:
        return False
    return True


class Poll:
    """A replacement for `select.poll`."""

    timeout_units_per_s = 1000

    def __init__(self, *_: object, **__: object) -> None:
        self._masks: dict[int, int] = {}  # By descriptor.
        self.closed = False

    def register(self, fd: "FileDescriptorLike", eventmask: int = IN | OUT | real.POLLPRI) -> None:
        self._masks[_to_fd(fd)] = eventmask

    def modify(self, fd: "FileDescriptorLike", eventmask: int) -> None:
        if _to_fd(fd) not in self._masks:
            raise FileNotFoundError(2, "No such file or directory")
        self._masks[_to_fd(fd)] = eventmask

    def unregister(self, fd: "FileDescriptorLike") -> None:
        del self._masks[_to_fd(fd)]

    def _ready_events(self) -> list[tuple[int, int]]:
        """Return `(fd, events)` for each descriptor that is ready now."""
        poll_fd = files.poll_fd
        masks = self._masks.items()
        return [
            (fd, bits) for fd, mask in masks if (bits := poll_fd(fd) & (mask | ALWAYS_REPORTED))
        ]

    def poll(self, timeout: "float | None" = None, maxevents: int = -1) -> list[tuple[int, int]]:
        """Wait up to `timeout` simulated ms, and return the ready `(fd, events)` pairs."""
        threads.record_step()  # A descriptor at EOF is always ready.
        if timeout is None or timeout < 0:
            return threads.wait(self._ready_events)
        if timeout > 0:
            return threads.wait(
                self._ready_events, clock.deadline_after(timeout / self.timeout_units_per_s)
            )
        events = self._ready_events()
        if not events and threads.record_spin():  # Time has advanced, so poll again.
            return self._ready_events()
        return events


class Epoll(Poll):
    """A replacement for `select.epoll`, with edge-triggered and one-shot modes."""

    timeout_units_per_s = 1

    def __init__(self, *_: object, **__: object) -> None:
        super().__init__()
        # By descriptor: its close generation when it was registered.
        self._generations: dict[int, int | None] = {}
        self._seen_close_count = 0  # `sockets.close_count` at the last check.
        # By descriptor: its last reported `_edge_state`.
        self._last_reported: dict[int, tuple[int, int]] = {}

    def _forget_closed(self) -> None:
        """Unregister the descriptors that have been closed, as the kernel's epoll does."""
        if self._seen_close_count == sockets.close_count:
            return
        self._seen_close_count = sockets.close_count
        for fd, generation in list(self._generations.items()):
            if sockets.close_generations.get(fd) != generation:
                del self._generations[fd], self._masks[fd]

    def register(self, fd: "FileDescriptorLike", eventmask: int = IN | OUT | real.POLLPRI) -> None:
        self._forget_closed()
        if _to_fd(fd) in self._masks:
            raise FileExistsError(17, "File exists")
        if not _is_open(_to_fd(fd)):
            raise OSError(9, "Bad file descriptor")
        super().register(fd, eventmask)
        self._generations[_to_fd(fd)] = sockets.close_generations.get(_to_fd(fd))
        self._last_reported.pop(_to_fd(fd), None)

    def modify(self, fd: "FileDescriptorLike", eventmask: int) -> None:
        self._forget_closed()
        super().modify(fd, eventmask)
        self._last_reported.pop(_to_fd(fd), None)

    def unregister(self, fd: "FileDescriptorLike") -> None:
        self._forget_closed()
        if _to_fd(fd) not in self._masks:
            raise FileNotFoundError(2, "No such file or directory")
        super().unregister(fd)
        del self._generations[_to_fd(fd)]

    def _edge_state(self, fd: int, bits: int) -> tuple[int, int]:
        """Return a snapshot of `fd` that edge-triggered polling uses to detect new events.

        The snapshot is a pair: `bits`, the mask of events that are ready, and the number of input
        events that the socket has received so far.
        """
        state = sockets.by_fd.get(fd)
        return bits, state.event_count if state else 0

    def _ready_events(self) -> list[tuple[int, int]]:
        """Return `(fd, events)` for each descriptor that `poll` should report now.

        An edge-triggered descriptor is omitted if nothing has changed since it was last reported. A
        one-shot descriptor is omitted if it has already been reported.
        """
        self._forget_closed()
        events = Poll._ready_events(self)
        return events and [
            (fd, bits)
            for fd, bits in events
            if self._masks[fd] & ~(ONESHOT | EDGE_TRIGGERED)
            and not (
                self._masks[fd] & EDGE_TRIGGERED
                and self._last_reported.get(fd) == self._edge_state(fd, bits)
            )
        ]

    def poll(self, timeout: "float | None" = None, maxevents: int = -1) -> list[tuple[int, int]]:
        """Wait up to `timeout` simulated seconds, and return the ready `(fd, events)` pairs."""
        events = super().poll(timeout)
        for fd, bits in events:
            if self._masks[fd] & ONESHOT:
                self._masks[fd] = 0
            elif self._masks[fd] & EDGE_TRIGGERED:
                self._last_reported[fd] = self._edge_state(fd, bits)
        return events

    def close(self) -> None:
        self.closed = True

    def fileno(self) -> int:
        """Return -1, because a simulated epoll object has no descriptor."""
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
    """Replace `select.select`. Exceptional conditions are never reported."""
    if not all(_is_open(_to_fd(file)) for file in (*readers, *writers)):
        raise OSError(errno.EBADF, "Bad file descriptor")

    def ready() -> "tuple[list[Any], list[Any]]":
        return (
            [file for file in readers if files.poll_fd(_to_fd(file)) & (IN | HUP | ERR)],
            [file for file in writers if files.poll_fd(_to_fd(file)) & (OUT | ERR)],
        )

    threads.record_step()
    if timeout != 0:
        threads.wait(lambda: any(ready()), clock.deadline_after(timeout))
    elif not any(ready()):
        threads.record_spin()
    return (*ready(), [])


real.select = select
patch(real, poll=Poll, epoll=Epoll)
