"""Helpers for the requests and commands that form a cluster after its nodes have started."""

from __future__ import annotations

import asyncio
import os
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.log import log_command
from weaklink.harness.contracts.external_system import format_client_error
from weaklink.harness.drivers.live.hosts.child_env import locate_working_directory, start_command

_WAIT_TIMEOUT_S = 0.5  # How long one call of `poll_task` waits.


class BootstrapTasks:
    """Named background tasks, each of which runs until it has succeeded once."""

    def __init__(self) -> None:
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def poll_task(self, name: str, action: Callable[[], Awaitable[object]]) -> bool:
        """Start `action` as the task `name` if necessary, and return whether it has succeeded.

        Waits only briefly. The action continues in the background between calls with the same
        `name`.

        Raises:
            InfrastructureError: If the action failed. The next call starts it again.
        """

        async def run_action() -> None:
            await action()

        task = self._tasks.get(name) or asyncio.create_task(run_action())
        self._tasks[name] = task
        finished, _ = await asyncio.wait([task], timeout=_WAIT_TIMEOUT_S)
        if finished and (error := task.exception()):
            del self._tasks[name]
            if isinstance(error, InfrastructureError) and error.code == ErrorCode.SETUP_REJECTED:
                raise error.with_context(name)
            raise InfrastructureError(
                f"{name}: {format_client_error(error)}",
                code=ErrorCode.SETUP_REQUEST_FAILED,
                output=format_client_error(error),
            )
        return bool(finished)

    def forget(self, name: str) -> None:
        """Cancel the task `name` or discard its result, so that the next poll starts it again."""
        if (task := self._tasks.pop(name, None)) and not task.cancel() and not task.cancelled():
            task.exception()  # Otherwise asyncio reports that it was never retrieved.


def _local_directory_or_none(directory: str) -> str | None:
    """Return `directory` if it exists on this machine, otherwise None."""
    return directory if os.path.isdir(directory) else None


class CommandResult(Struct, frozen=True):
    """The exit status and the output of a command that has ended."""

    program: str
    exit_status: int
    stdout: str
    stderr: str

    def to_error(self) -> InfrastructureError:
        """Return the error that reports a nonzero exit status."""
        output = truncate_middle(f"{self.stdout}\n{self.stderr}".strip())
        return InfrastructureError(
            f"{self.program} exited with code {self.exit_status}: {output}",
            code=ErrorCode.COMMAND_FAILED,
            program=self.program,
            exit_status=self.exit_status,
            output=output,
        )


async def run_local_command(
    command: list[str], directory: str = "", environment: Mapping[str, str] = {}
) -> str:
    """Run a command like `capture_command`, and return its standard output.

    Raises:
        InfrastructureError: Unless the command succeeds.
    """
    result = await capture_command(command, directory, environment)
    if result.exit_status:
        raise result.to_error()
    return result.stdout


async def capture_command(
    command: list[str], directory: str = "", environment: Mapping[str, str] = {}
) -> CommandResult:
    """Run a command on the controller's machine, and return its exit status and output.

    Args:
        command: The program and its arguments.
        directory: The working directory. It is ignored if it does not exist on this machine.
        environment: Additional environment variables.
    """
    log_command("local", command)
    process = await start_command(
        command,
        environment,
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=PIPE,
        cwd=_local_directory_or_none(locate_working_directory(directory)),
    )
    try:
        output = await process.communicate()
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    stdout, stderr = (data.decode(errors="replace").strip() for data in output)
    return CommandResult(command[0], process.returncode or 0, stdout, stderr)
