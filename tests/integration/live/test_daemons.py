"""A detached daemon ends with the node or the run that started it, and with no other."""

from __future__ import annotations

import asyncio
import os
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost, LocalProcess, RunReaper
from weaklink.harness.drivers.live.processes import libc
from weaklink.harness.drivers.live.processes.process_tree import read_thread_state

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not which("prlimit"), reason="requires prlimit"),
]

# Prints the pid of a process with a new session, an empty environment, and no inherited file.
DAEMON_SOURCE = """
import subprocess
streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
print(subprocess.Popen(["sleep", "600"], start_new_session=True, env={}, **streams).pid)
"""
START_DAEMON = (sys.executable, "-S", "-c", DAEMON_SOURCE)


class Daemons:
    """The daemons that a test has started, by name."""

    def __init__(self) -> None:
        self._pids: dict[str, int] = {}
        self._pidfds: list[int] = []

    def add(self, name: str, output: bytes) -> None:
        self._pids[name] = int(output)
        self._pidfds.append(libc.pidfd_open(int(output)))

    def list_running(self) -> set[str]:
        return {
            name for name, pid in self._pids.items() if read_thread_state(pid, pid) not in b"ZX"
        }

    def kill(self) -> None:
        for pidfd in self._pidfds:
            with suppress(ProcessLookupError):
                libc.pidfd_send_signal(pidfd, signal.SIGKILL)
            os.close(pidfd)


@pytest.fixture
def daemons() -> Iterator[Daemons]:
    started = Daemons()
    yield started
    started.kill()


async def run_node(host: LocalHost, directory: Path, *argv: str) -> tuple[LocalProcess, bytes]:
    """Start a node, wait until its first process has exited, and return it with its output."""
    log = directory / "log"
    spec = ProcessSpec(name="n1", directory=str(directory), log_path=str(log), argv=argv)
    process = await host.start(spec)
    await process.exited.wait()
    return process, log.read_bytes()


def test_runs_in_one_process_kill_only_their_own_daemons(tmp_path: Path, daemons: Daemons) -> None:
    own_limit = resource.getrlimit(resource.RLIMIT_RSS)

    async def main() -> None:
        reapers = {name: RunReaper() for name in ("first", "second")}
        hosts = {name: LocalHost(tmp_path, reaper) for name, reaper in reapers.items()}
        nodes = {}
        for run, host in hosts.items():
            daemons.add(f"{run} command", (await host.run(START_DAEMON)).stdout)
            for name in (f"{run} n1", f"{run} n2"):
                nodes[name], output = await run_node(host, tmp_path / name, *START_DAEMON)
                daemons.add(name, output)
        daemons.add("caller", await asyncio.to_thread(subprocess.check_output, START_DAEMON))
        everyone = daemons.list_running()
        assert len(everyone) == 7

        await nodes["first n1"].reap()
        assert daemons.list_running() == everyone - {"first n1"}
        await hosts["first"].close()
        reapers["first"].close()
        assert daemons.list_running() == {"second command", "second n1", "second n2", "caller"}
        await hosts["second"].close()
        reapers["second"].close()
        assert daemons.list_running() == {"caller"}

    asyncio.run(main())
    assert resource.getrlimit(resource.RLIMIT_RSS) == own_limit


@pytest.mark.parametrize("program", ["no-such-program", "./missing", "/etc/passwd"])
def test_program_that_cannot_be_executed_is_reported(program: str, tmp_path: Path) -> None:
    reaper = RunReaper()
    try:
        with pytest.raises(InfrastructureError) as failure:
            asyncio.run(run_node(LocalHost(tmp_path, reaper), tmp_path, program))
    finally:
        reaper.close()
    assert failure.value.code == ErrorCode.SPAWN_FAILED


def test_command_starts_under_a_hard_limit(tmp_path: Path) -> None:
    script = """
import os, resource
from weaklink.harness.drivers.live.processes.limit_mark import wrap_with_limit
resource.setrlimit(resource.RLIMIT_RSS, (2**40, 2**40))
command = wrap_with_limit(["echo", "started"], {"WEAKLINK_NODE": "mark"})
os.execvp(command[0], command)
"""
    assert subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path) == b"started\n"
