"""A remote host's agent, here on this machine behind pipes: what SSH would carry, without SSH."""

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
from weaklink.harness.drivers.live.hosts.host import GONE, Task
from weaklink.harness.drivers.live.hosts.ssh import SshHost
from weaklink.harness.plan.ssh_target import SshOptions, remote

pytestmark = pytest.mark.live

LONG = 600_000  # bytes: a log that is fetched in several parts


class Pipes:
    """The agent's process, as an SSH channel shows it."""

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


class NearHost(SshHost):
    """A host that nobody has to log in to."""

    def _open_channel(self, archives: Any) -> Any:
        agent = "weaklink.harness.drivers.live.hosts.agent"
        return Pipes([sys.executable, "-P", "-m", agent, self.name, self._there])


def test_agent_runs_and_ends_processes_and_their_logs_are_fetched(tmp_path: Path) -> None:
    host = asyncio.run(_visit(tmp_path))
    assert (tmp_path / "n1" / "n.log").read_bytes() == bytes(LONG)
    assert not Path(host.folder("n1")).exists()


async def _visit(results: Path) -> SshHost:
    host = NearHost(remote("ssh://root@near"), SshOptions(), results, "token", str)
    await host.prepare(())
    try:
        assert abs(host.offset) < 60 * SECOND  # one machine has one clock
        assert (await host.run(["sh", "-c", 'echo "<$PYTHONPATH>"'])).text == "<>"  # none of ours
        folder = host.folder("n1")
        task = Task(
            name="n1", folder=folder, log=f"{folder}/n.log", argv=("head", f"-c{LONG}", "/dev/zero")
        )
        writes = await host.start(task)
        await writes.ended.wait()
        assert await writes.reap() == 0
        sleeps = await host.start(replace(task, argv=("sleep", "600")))
        assert await sleeps.peak_mb() > 0
        await sleeps.make(GONE)
        with pytest.raises(InfrastructureError, match=re.escape("near: [Errno 2]")):
            await host.call(os.listdir, f"{folder}/missing")
        await host.fetch()
    finally:
        await host.close()
    return host
