"""What makes a cluster of nodes that are up: requests and commands, tried until they succeed."""

from __future__ import annotations

import asyncio
import os
from asyncio.subprocess import DEVNULL, PIPE, STDOUT
from collections.abc import Awaitable, Callable, Mapping

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, shortened
from weaklink.harness.base.log import log_command
from weaklink.harness.contracts.external_system import error_text
from weaklink.harness.drivers.live.hosts.child_env import start_command

LIMIT = 0.5  # seconds to wait at a time


class Forming:
    """Deeds by name, each done once."""

    def __init__(self) -> None:
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def done(self, name: str, do: Callable[[], Awaitable[object]]) -> bool:
        """Whether this has succeeded; it goes on while nobody waits. Raises InfrastructureError
        where it did not, and begins it anew when it is asked again."""

        async def begin() -> None:
            await do()

        task = self._tasks.get(name) or asyncio.create_task(begin())
        self._tasks[name] = task
        is_over, _ = await asyncio.wait([task], timeout=LIMIT)
        if is_over and (error := task.exception()):
            del self._tasks[name]
            raise InfrastructureError(
                f"{name}: {error_text(error)}",
                code=ErrorCode.SETUP_REQUEST_FAILED,
                output=error_text(error),
            )
        return bool(is_over)


def _if_here(folder: str) -> str | None:
    """The folder, unless it is on another machine."""
    return folder if os.path.isdir(folder) else None


async def run(command: list[str], folder: str = "", environment: Mapping[str, str] = {}) -> str:
    """What a command says that is run beside weaklink, in this folder (if it is there) and with
    this added to its environment. Raises InfrastructureError where it fails."""
    log_command("local", command)
    process = await start_command(
        command, environment, stdin=DEVNULL, stdout=PIPE, stderr=STDOUT, cwd=_if_here(folder)
    )
    try:
        said, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    text = said.decode(errors="replace").strip()
    if process.returncode:
        text = shortened(text)
        raise InfrastructureError(
            f"{command[0]} ended with code {process.returncode}: {text}",
            code=ErrorCode.COMMAND_FAILED,
            program=command[0],
            exit_status=process.returncode,
            output=text,
        )
    return text
