"""Tests of the remote agent, run locally over pipes instead of SSH."""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.host import KILLED, ProcessSpec
from weaklink.harness.drivers.live.platforms.ssh.hosts import SshHost
from weaklink.harness.plan.ssh_target import SshOptions, parse_ssh_target

pytestmark = pytest.mark.live

LOG_SIZE_BYTES = 600_000  # Large enough to be fetched in several chunks.


class PipeChannel:
    """A local agent process with the interface of an SSH channel."""

    def __init__(self, command: Sequence[str]) -> None:
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0, env=os.environ
        )

    def recv(self, size: int) -> bytes:
        assert self.process.stdout is not None
        return self.process.stdout.read(size) or b""

    def recv_stderr(self, size: int) -> bytes:
        assert self.process.stderr is not None
        return self.process.stderr.read(size) or b""

    def sendall(self, data: bytes) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(data)

    def close(self) -> None:
        with self.process:
            pass


class LocalAgentHost(SshHost):
    """An SshHost that runs its agent locally, without logging in."""

    def _open_channel(self, archives: Any) -> Any:
        agent = "weaklink.harness.drivers.live.platforms.ssh.remote_agent"
        return PipeChannel([sys.executable, "-P", "-m", agent, self.name, self._remote_directory])


def test_agent_runs_and_ends_processes_and_their_logs_are_fetched(tmp_path: Path) -> None:
    host = asyncio.run(_exercise_agent(tmp_path))
    assert (tmp_path / "n1" / "n.log").read_bytes() == bytes(LOG_SIZE_BYTES)
    assert not Path(host.node_directory("n1")).exists()


async def _exercise_agent(results_dir: Path) -> SshHost:
    host = LocalAgentHost(
        parse_ssh_target("ssh://root@near"), SshOptions(), results_dir, "token", str
    )
    await host.connect(())
    try:
        assert abs(host.clock_offset) < 60 * SECOND  # Both ends share a clock.
        assert (await host.run(["sh", "-c", 'echo "<$PYTHONPATH>"'])).text == "<>"  # Not inherited.
        node_dir = host.node_directory("n1")
        task = ProcessSpec(
            name="n1",
            directory=node_dir,
            log_path=f"{node_dir}/n.log",
            argv=("head", f"-c{LOG_SIZE_BYTES}", "/dev/zero"),
        )
        writer = await host.start(task)
        await writer.exited.wait()
        assert await writer.reap() == 0
        sleeper = await host.start(replace(task, argv=("sleep", "600")))
        assert await sleeper.peak_memory_mb() > 0
        await sleeper.dump_stacks(f"{node_dir}/stacks")
        assert f"process {sleeper.pid} " in (await host.run(["cat", f"{node_dir}/stacks"])).text
        await sleeper.freeze()
        await sleeper.set_state(KILLED)
        with pytest.raises(InfrastructureError, match=re.escape("near: [Errno 2]")):
            await host.call(os.listdir, f"{node_dir}/missing")
        await host.fetch_logs()
    finally:
        await host.close()
    return host
