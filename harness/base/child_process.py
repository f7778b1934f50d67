"""Run a function in a child process, and exchange pickled messages with it.

This uses pipes directly, because importing `multiprocessing` would slow down every check. Its
children would also import the user's main module, and could import from the user's project.
"""

from __future__ import annotations

import os
import pickle
import select
import signal
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any, Self

from weaklink.harness.base.project_imports import make_import_variables

_LENGTH_BYTES = 8


class Channel:
    """One end of a connection between a parent and its child.

    It never reads ahead, so a message that has arrived cannot hide from `wait_for_messages`.
    """

    def __init__(self, read_fd: int, write_fd: int) -> None:
        self._read_fd = read_fd
        self._write_fd = write_fd
        self._unsent = bytearray()

    def fileno(self) -> int:
        """Return the descriptor from which messages are read."""
        return self._read_fd

    def send(self, message: object, *, block: bool = True) -> None:
        """Send a message.

        Args:
            message: Any value that can be pickled.
            block: Whether to wait while the pipe is full. Otherwise the rest stays in a buffer,
                and is sent with the next message.

        Raises:
            BrokenPipeError: If the other end is closed.
        """
        data = pickle.dumps(message)
        self._unsent += len(data).to_bytes(_LENGTH_BYTES)
        self._unsent += data
        os.set_blocking(self._write_fd, block)
        with suppress(BlockingIOError):
            while self._unsent:
                del self._unsent[: os.write(self._write_fd, self._unsent)]

    def receive(self) -> Any:
        """Wait for the next message, and return it.

        Raises:
            EOFError: If the other end was closed before it had sent a whole message.
        """
        return pickle.loads(self._read(int.from_bytes(self._read(_LENGTH_BYTES))))

    def close(self) -> None:
        """Close both pipes, and discard what has not been sent."""
        os.close(self._read_fd)
        os.close(self._write_fd)

    def _read(self, size: int) -> bytearray:
        data = bytearray()
        while len(data) < size:
            chunk = os.read(self._read_fd, size - len(data))
            if not chunk:
                raise EOFError("the other process has closed its pipe")
            data += chunk
        return data


ChildFunction = Callable[[Channel], None]


class ChildProcess(ABC):
    """A process that runs a function. Leaving a `with` block kills it.

    If the parent is killed, the child's next use of its channel fails, and the function must then
    return. Only the parent handles Ctrl-C.

    Attributes:
        pid: Its process ID.
        channel: The parent's end of the connection to it.
    """

    def __init__(self, pid: int, channel: Channel) -> None:
        self.pid = pid
        self.channel = channel
        self._is_closed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @abstractmethod
    def poll(self) -> int | None:
        """Return the exit status, which is negative for a signal, or None if it is running."""

    @abstractmethod
    def wait(self) -> int:
        """Wait until it has exited, and return the exit status."""

    def send_signal(self, number: int) -> None:
        """Send a signal, unless the process has exited, and its ID may belong to another."""
        if self.poll() is None:
            os.kill(self.pid, number)

    def close(self) -> None:
        """Kill the process if it is still running, wait for it, and close the channel."""
        self.send_signal(signal.SIGKILL)
        self.wait()
        if not self._is_closed:
            self._is_closed = True
            self.channel.close()


class SpawnedProcess(ChildProcess):
    """A child in a new interpreter, which is safe to start while other threads are running.

    It has the parent's `sys.path`, and hides the user's project from Weaklink in the same way. What
    it prints goes to standard error.

    Args:
        function: A function at the top level of a module.
        pass_fds: Further descriptors that the child inherits.
    """

    def __init__(self, function: ChildFunction, pass_fds: Sequence[int] = ()) -> None:
        import subprocess

        code = (
            f"from {__name__} import run_spawned; "
            f"from {function.__module__} import {function.__name__} as function; "
            "run_spawned(function)"
        )
        channel, (stdin, stdout) = _open_pipes()
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", code],
                stdin=stdin,
                stdout=stdout,
                env={**os.environ, **make_import_variables()},
                start_new_session=True,
                pass_fds=pass_fds,
            )
        except BaseException:
            channel.close()
            raise
        finally:
            os.close(stdin)
            os.close(stdout)
        super().__init__(self._process.pid, channel)

    def poll(self) -> int | None:
        return self._process.poll()

    def wait(self) -> int:
        return self._process.wait()


class ForkedProcess(ChildProcess):
    """A copy of this process, which shares its imports and its standard streams.

    It exits without any cleanup when `function` returns or raises.
    """

    def __init__(self, function: ChildFunction) -> None:
        channel, child_fds = _open_pipes()
        child_channel = Channel(*child_fds)
        sys.stdout.flush()
        pid = os.fork()
        if pid == 0:
            status = 1
            try:
                signal.signal(signal.SIGINT, signal.SIG_IGN)
                channel.close()
                function(child_channel)
                status = 0
            finally:
                os._exit(status)
        child_channel.close()
        super().__init__(pid, channel)
        self._exit_status: int | None = None

    def poll(self) -> int | None:
        return self._reap(os.WNOHANG)

    def wait(self) -> int:
        status = self._reap(0)
        assert status is not None
        return status

    def _reap(self, options: int) -> int | None:
        if self._exit_status is None:
            pid, status = os.waitpid(self.pid, options)
            if pid:
                self._exit_status = os.waitstatus_to_exitcode(status)
        return self._exit_status


def wait_for_messages(children: Iterable[ChildProcess], timeout_s: float) -> list[ChildProcess]:
    """Return the children that have begun a message or closed their pipe, once there are any.

    After `timeout_s`, the result is empty.
    """
    children_by_fd = {child.channel.fileno(): child for child in children}
    poller = select.poll()  # `select` refuses large descriptors, which a live run can have.
    for fd in children_by_fd:
        poller.register(fd, select.POLLIN)
    return [children_by_fd[fd] for fd, _ in poller.poll(timeout_s * 1000)]


def run_spawned(function: ChildFunction) -> None:
    """Take the channel from the standard streams of a `SpawnedProcess`, and call its function.

    A user's model that prints or reads input thus cannot corrupt the messages.
    """
    channel = Channel(os.dup(0), os.dup(1))
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    os.dup2(2, 1)
    sys.stdout = sys.stderr  # The process is killed, so buffered output would be lost.
    with suppress(EOFError, BrokenPipeError):  # The parent is gone.
        function(channel)


def _open_pipes() -> tuple[Channel, tuple[int, int]]:
    """Return the parent's channel, and the descriptors from which the child reads and writes."""
    child_read_fd, write_fd = os.pipe()
    read_fd, child_write_fd = os.pipe()
    return Channel(read_fd, write_fd), (child_read_fd, child_write_fd)
