"""Start a command from uvloop's event loop without forking the controller.

uvloop's own subprocesses use `fork`, which takes milliseconds in a large process. Afterwards, the
first write to each of the controller's pages faults. `Popen` uses `vfork` instead.
"""

from __future__ import annotations

import asyncio
import errno
import os
import subprocess
from collections.abc import Sequence
from typing import IO, Any

DEFAULT_LINE_LIMIT = 1 << 16  # In bytes, as in asyncio.
# Callers wait once the output has ended or they have killed the command, so its exit is near.
FIRST_EXIT_POLL_S = 0.001
MAX_EXIT_POLL_S = 0.05


class SpawnedCommand:
    """A running command, with the part of `asyncio.subprocess.Process` that live runs need.

    `stdout` and `stderr` are None unless they are pipes.
    """

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process
        self.pid = process.pid
        self.stdout: asyncio.StreamReader | None = None
        self.stderr: asyncio.StreamReader | None = None
        self._transports: list[asyncio.ReadTransport] = []

    async def connect_pipes(self, limit: int) -> None:
        """Begin to read the command's output, in lines of at most `limit` bytes."""
        self.stdout = await self._open_reader(self._process.stdout, limit)
        self.stderr = await self._open_reader(self._process.stderr, limit)

    async def _open_reader(self, pipe: IO[bytes] | None, limit: int) -> asyncio.StreamReader | None:
        if pipe is None:
            return None
        reader = asyncio.StreamReader(limit)
        protocol = asyncio.StreamReaderProtocol(reader)
        # uvloop closes the descriptor itself. A file that owned it would close it again later,
        # when its number belongs to something else.
        with pipe:
            file = os.fdopen(os.dup(pipe.fileno()), "rb", 0, closefd=False)
        transport, _ = await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, file)
        self._transports.append(transport)
        return reader

    @property
    def returncode(self) -> int | None:
        """The exit status, or None while the command runs."""
        return self._process.poll()

    async def wait(self) -> int:
        """Wait until the command has exited, stop reading its output, and return its status."""
        interval_s = FIRST_EXIT_POLL_S
        while (status := self.returncode) is None:
            await asyncio.sleep(interval_s)
            interval_s = min(2 * interval_s, MAX_EXIT_POLL_S)
        for transport in self._transports:
            transport.close()
        return status

    def kill(self) -> None:
        """Send SIGKILL, unless the command has exited."""
        self._process.kill()


async def spawn_command(
    command: Sequence[str], *, limit: int = DEFAULT_LINE_LIMIT, **options: Any
) -> SpawnedCommand:
    """Start a command with the `options` of `Popen`. `limit` is the longest line of its output.

    Raises:
        OSError: If the command cannot be started.
    """
    try:
        process = subprocess.Popen(command, bufsize=0, **options)  # noqa: ASYNC220
    except OSError as error:
        if error.errno != errno.ENOEXEC:
            raise
        # A shell also executes a script that does not begin with `#!`.
        in_shell = ["/bin/sh", "-c", 'exec "$@"', "sh", *command]
        process = subprocess.Popen(in_shell, bufsize=0, **options)  # noqa: ASYNC220

    spawned = SpawnedCommand(process)
    try:
        await spawned.connect_pipes(limit)
    except BaseException:  # Such as a cancellation. The caller has no means to end the command.
        with process:  # This closes the pipes, and reaps the process.
            process.kill()
        raise
    return spawned
