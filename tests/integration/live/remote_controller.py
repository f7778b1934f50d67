"""A controller to be killed: starts a process on a remote host, says so, then waits for a minute.

Arguments: the host's address, and the run's token.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from weaklink.harness.drivers.live.hosts import upload
from weaklink.harness.drivers.live.hosts.host import Task
from weaklink.harness.drivers.live.hosts.ssh import SshHost
from weaklink.harness.plan.ssh_target import SshOptions, remote


async def visit(address: str, token: str) -> None:
    host = SshHost(remote(address), SshOptions(), Path("/nowhere"), token, str)
    await host.prepare(upload.archives("raft"))
    folder = host.folder("n1")
    task = Task(name="n1", folder=folder, log=f"{folder}/node.log", argv=("sleep", "60"))
    await host.start(task)
    sys.stdout.write("started\n")
    sys.stdout.flush()
    await asyncio.sleep(60)


if __name__ == "__main__":
    asyncio.run(visit(*sys.argv[1:]))
