"""What makes a cluster of nodes that are up: requests and commands, tried until they succeed."""

from __future__ import annotations

import asyncio
import os
from asyncio.subprocess import DEVNULL, PIPE, STDOUT
from collections.abc import Awaitable, Callable, Mapping

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.log import log_command
from weaklink.harness.contracts.external_system import format_client_error
from weaklink.harness.drivers.live.hosts.child_env import start_command

_WAIT_TIMEOUT_S = 0.5  # seconds to wait at a time


class BootstrapTasks:
    """Deeds by name, each done once."""

    def __init__(self) -> None:
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def poll_task(self, name: str, action: Callable[[], Awaitable[object]]) -> bool:
        """Whether this has succeeded; it goes on while nobody waits. Raises InfrastructureError
        where it did not, and begins it anew when it is asked again."""

        async def run_action() -> None:
            await action()

        task = self._tasks.get(name) or asyncio.create_task(run_action())
        self._tasks[name] = task
        finished, _ = await asyncio.wait([task], timeout=_WAIT_TIMEOUT_S)
        if finished and (error := task.exception()):
            del self._tasks[name]
            raise InfrastructureError(
                f"{name}: {format_client_error(error)}",
                code=ErrorCode.SETUP_REQUEST_FAILED,
                output=format_client_error(error),
            )
        return bool(finished)


def _local_directory_or_none(directory: str) -> str | None:
    """The folder, unless it is on another machine."""
    return directory if os.path.isdir(directory) else None


async def run_local_command(
    command: list[str], directory: str = "", environment: Mapping[str, str] = {}
) -> str:
    """What a command says that is run beside weaklink, in this folder (if it is there) and with
    this added to its environment. Raises InfrastructureError where it fails."""
    log_command("local", command)
    process = await start_command(
        command,
        environment,
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=STDOUT,
        cwd=_local_directory_or_none(directory),
    )
    try:
        stdout, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    output = stdout.decode(errors="replace").strip()
    if process.returncode:
        output = truncate_middle(output)
        raise InfrastructureError(
            f"{command[0]} ended with code {process.returncode}: {output}",
            code=ErrorCode.COMMAND_FAILED,
            program=command[0],
            exit_status=process.returncode,
            output=output,
        )
    return output
