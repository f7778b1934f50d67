"""Follow the standard error of a client program, which reports every fault that it meets."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress

from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.log import LOGGER, redact
from weaklink.harness.base.request_trace import trace_step
from weaklink.harness.base.text import sanitize_line

KEPT_LINES = 8  # Enough for an exception, and where it was raised.
MAX_LINE_LENGTH = 300
END_TIMEOUT_S = 0.5  # A child of the program may keep the pipe open after the program has exited.
_LOGGER = LOGGER.getChild("client")


class ErrorOutput:
    """Passes each line to the log of `-v` and to a smoke run, and keeps the last ones.

    Args:
        stream: The program's standard error.
        node: The node of the client.
    """

    def __init__(self, stream: asyncio.StreamReader, node: str) -> None:
        self._last_lines = deque[str](maxlen=KEPT_LINES)
        self._task = asyncio.create_task(self._follow(stream, node))

    async def _follow(self, stream: asyncio.StreamReader, node: str) -> None:
        while not stream.at_eof():
            with suppress(ValueError):  # The stream has discarded a line that exceeds its limit.
                line = (await stream.readline()).decode(errors="replace").rstrip()
                if line:
                    self._record(sanitize_line(redact(line)), node)

    def _record(self, line: str, node: str) -> None:
        _LOGGER.debug("%s: %s", node, line)
        trace_step(f"stderr: {line}")
        self._last_lines.append(truncate_middle(line, MAX_LINE_LENGTH))

    async def read_last_lines(self) -> list[str]:
        """Return the last lines of a program that has exited."""
        await asyncio.wait([self._task], timeout=END_TIMEOUT_S)
        return list(self._last_lines)

    def close(self) -> None:
        """Stop reading."""
        self._task.cancel()
