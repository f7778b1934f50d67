"""A fault of a node's process reaches every descendant of it, and is proved of each."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from tests.support.live.leaked_processes import left_after, processes
from tests.support.paths import ROOT
from weaklink.harness.drivers.live.hosts.host import GONE, RUNNING, STOPPED, Task
from weaklink.harness.drivers.live.hosts.local import LocalHost, LocalRunning, Reaper

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not Path("/proc/self/environ").exists(), reason="looks into /proc"),
]
PROGRAM = str(Path(__file__).with_name("family.py"))
ALL = ("child", "daemon", "first", "forking", "orphan")

KILLED = """
import os, signal, sys
from pathlib import Path
from tests.integration.live.test_family import with_family

async def die(running):
    os.kill(os.getpid(), signal.SIGKILL)

with_family(Path(sys.argv[1]), die)
"""


def counts(folder: Path) -> dict[str, int]:
    """How far each has counted."""
    return {name: (folder / name).stat().st_size for name in ALL if (folder / name).exists()}


def all_count_on(folder: Path) -> None:
    """Returns once every one has counted on."""
    before, end = counts(folder), time.monotonic() + 30
    while time.monotonic() < end:
        now = counts(folder)
        if len(now) == len(ALL) and all(now[name] > before.get(name, 0) for name in ALL):
            return
        time.sleep(0.005)
    raise AssertionError(f"these stand still: {before}, {counts(folder)}")


def with_family(folder: Path, act: Callable[[LocalRunning], Awaitable[None]]) -> None:
    """Start the program, and do this to it once all of it counts."""

    async def work() -> None:
        reaper = Reaper()
        host = LocalHost(folder, reaper)
        try:
            argv = (sys.executable, PROGRAM, str(folder))
            task = Task(name="n1", folder=str(folder), log=str(folder / "log"), argv=argv)
            running = await host.start(task)
            all_count_on(folder)
            await act(running)
        finally:
            await host.close()
            reaper.close()

    asyncio.run(work())


def test_paused_node_writes_nothing_by_any_process_and_goes_on_by_all(
    tmp_path: Path, token: str
) -> None:
    async def act(running: LocalRunning) -> None:
        for _ in range(3):
            await running.make(STOPPED)
            before = counts(tmp_path)
            await asyncio.sleep(0.05)
            assert counts(tmp_path) == before
            await running.make(RUNNING)
            all_count_on(tmp_path)

    with_family(tmp_path, act)


def test_killed_node_leaves_no_process(tmp_path: Path, token: str) -> None:
    async def act(running: LocalRunning) -> None:
        await running.make(GONE)
        assert len(processes(token)) == 1  # the reaper
        assert await running.reap() == -9

    with_family(tmp_path, act)


def test_run_that_ends_leaves_no_process_of_a_paused_node(tmp_path: Path, token: str) -> None:
    async def act(running: LocalRunning) -> None:
        await running.make(STOPPED)

    with_family(tmp_path, act)
    assert left_after(token, 0) == []


def test_controller_that_is_killed_leaves_no_process_of_a_node(tmp_path: Path, token: str) -> None:
    root = ROOT
    ended = subprocess.run([sys.executable, "-c", KILLED, str(tmp_path)], cwd=root)
    assert ended.returncode == -9
    assert left_after(token, 10) == []


def test_node_that_has_ended_cannot_be_paused(tmp_path: Path, token: str) -> None:
    async def act(running: LocalRunning) -> None:
        running.signal(9)
        await running.ended.wait()
        with pytest.raises(TimeoutError):
            await running.make(STOPPED)

    with_family(tmp_path, act)
    assert left_after(token, 0) == []
