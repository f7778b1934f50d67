"""Tests that process faults apply to all descendants of a node."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from tests.support.live.leaked_processes import find_processes, wait_for_leaked_processes
from tests.support.paths import ROOT
from weaklink.harness.drivers.live.platforms.host import KILLED, RUNNING, STOPPED, ProcessSpec
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost, LocalProcess, RunReaper

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not Path("/proc/self/environ").exists(), reason="requires /proc"),
]
PROGRAM = str(Path(__file__).with_name("process_tree_node.py"))
PROCESS_NAMES = ("child", "daemon", "first", "forking", "orphan")

KILLED_CONTROLLER_SCRIPT = """
import os, signal, sys
from pathlib import Path
from tests.integration.live.test_process_tree import with_process_tree

async def die(running):
    os.kill(os.getpid(), signal.SIGKILL)

with_process_tree(Path(sys.argv[1]), die)
"""


def heartbeat_counts(directory: Path) -> dict[str, int]:
    return {
        name: (directory / name).stat().st_size
        for name in PROCESS_NAMES
        if (directory / name).exists()
    }


def wait_for_heartbeats(directory: Path) -> None:
    """Wait until every process has written another heartbeat."""
    before = heartbeat_counts(directory)
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        now = heartbeat_counts(directory)
        if len(now) == len(PROCESS_NAMES) and all(
            now[name] > before.get(name, 0) for name in PROCESS_NAMES
        ):
            return
        time.sleep(0.005)
    raise AssertionError(f"heartbeats stalled: {before}, {heartbeat_counts(directory)}")


def with_process_tree(directory: Path, action: Callable[[LocalProcess], Awaitable[None]]) -> None:
    """Start the process tree, and run `action` once all its processes are running."""

    async def main() -> None:
        reaper = RunReaper()
        host = LocalHost(directory, reaper)
        try:
            argv = (sys.executable, PROGRAM, str(directory))
            task = ProcessSpec(
                name="n1", directory=str(directory), log_path=str(directory / "log"), argv=argv
            )
            running = await host.start(task)
            wait_for_heartbeats(directory)
            await action(running)
        finally:
            await host.close()
            reaper.close()

    asyncio.run(main())


def test_pause_and_resume_apply_to_all_descendants(tmp_path: Path, run_token: str) -> None:
    async def action(running: LocalProcess) -> None:
        for _ in range(3):
            await running.set_state(STOPPED)
            before = heartbeat_counts(tmp_path)
            await asyncio.sleep(0.05)
            assert heartbeat_counts(tmp_path) == before
            await running.set_state(RUNNING)
            wait_for_heartbeats(tmp_path)

    with_process_tree(tmp_path, action)


def test_killed_node_leaves_no_process(tmp_path: Path, run_token: str) -> None:
    async def action(running: LocalProcess) -> None:
        await running.set_state(KILLED)
        assert len(find_processes(run_token)) == 1  # Only the reaper.
        assert await running.reap() == -9

    with_process_tree(tmp_path, action)


def test_run_end_kills_process_tree_of_paused_node(tmp_path: Path, run_token: str) -> None:
    async def action(running: LocalProcess) -> None:
        await running.set_state(STOPPED)

    with_process_tree(tmp_path, action)
    assert wait_for_leaked_processes(run_token, 0) == []


def test_killed_controller_leaves_no_node_process(tmp_path: Path, run_token: str) -> None:
    root = ROOT
    controller = subprocess.run(
        [sys.executable, "-c", KILLED_CONTROLLER_SCRIPT, str(tmp_path)], cwd=root
    )
    assert controller.returncode == -9
    assert wait_for_leaked_processes(run_token, 10) == []


def test_exited_node_cannot_be_paused(tmp_path: Path, run_token: str) -> None:
    async def action(running: LocalProcess) -> None:
        running.signal(9)
        await running.exited.wait()
        with pytest.raises(TimeoutError):
            await running.set_state(STOPPED)

    with_process_tree(tmp_path, action)
    assert wait_for_leaked_processes(run_token, 0) == []
