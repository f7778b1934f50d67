"""Commands that start from uvloop's event loop."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path
from subprocess import PIPE

import pytest
import uvloop

from weaklink.harness.drivers.live.processes.spawned_command import spawn_command


async def capture(*command: str) -> tuple[int, bytes, bytes]:
    process = await spawn_command(command, stdout=PIPE, stderr=PIPE)
    assert process.stdout and process.stderr
    output = await process.stdout.read()
    errors = await process.stderr.read()
    return await process.wait(), output, errors


def test_a_command_has_its_output_and_exit_status() -> None:
    assert uvloop.run(capture("sh", "-c", "echo a; echo b >&2; exit 3")) == (3, b"a\n", b"b\n")


def test_a_script_needs_no_interpreter_line(tmp_path: Path) -> None:
    script = tmp_path / "probe"
    script.write_text('echo "$1"\n')
    script.chmod(0o755)
    assert uvloop.run(capture(str(script), "two words")) == (0, b"two words\n", b"")


def test_a_missing_program_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        uvloop.run(capture(str(tmp_path / "missing")))


def test_a_killed_command_reports_the_signal() -> None:
    async def start_and_kill() -> int:
        process = await spawn_command(["sleep", "60"])
        assert process.returncode is None
        process.kill()
        return await process.wait()

    assert uvloop.run(start_and_kill()) == -signal.SIGKILL


def test_commands_leave_no_descriptor_open() -> None:
    async def count_descriptors() -> int:
        await capture("true")
        return len(os.listdir("/dev/fd"))

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        assert runner.run(count_descriptors()) == runner.run(count_descriptors())
