"""Run a plan's commands on the controller's machine, and capture their output."""

from __future__ import annotations

import asyncio
import os
import signal
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Mapping
from contextlib import suppress

from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.log import log_command
from weaklink.harness.clients.services import CommandResult
from weaklink.harness.drivers.live.processes.child_env import (
    locate_working_directory,
    start_command,
)


def _local_directory_or_none(directory: str) -> str | None:
    return directory if os.path.isdir(directory) else None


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

    Cancellation kills the command. Its output so far becomes a note of the CancelledError.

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
    assert process.stdout and process.stderr
    output = (bytearray(), bytearray())
    try:
        await asyncio.gather(
            _read_into(output[0], process.stdout), _read_into(output[1], process.stderr)
        )
        await process.wait()
    except asyncio.CancelledError as cancellation:
        cancellation.add_note(
            truncate_middle(b"".join(output).decode(errors="replace").strip(), 2_000)
        )
        if process.returncode is None:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
        raise
    stdout, stderr = (data.decode(errors="replace").strip() for data in output)
    return CommandResult(command[0], process.returncode or 0, stdout, stderr)


async def _read_into(buffer: bytearray, stream: asyncio.StreamReader) -> None:
    while data := await stream.read(1 << 16):
        buffer.extend(data)
