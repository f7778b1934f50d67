"""A controller for tests to kill. It starts a remote process, prints "started", and waits.

The arguments are the host's address and the run token.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.drivers.live.platforms.ssh import code_archive
from weaklink.harness.drivers.live.platforms.ssh.hosts import SshHost
from weaklink.harness.plan.ssh_target import SshOptions, parse_ssh_target


async def start_remote_process(address: str, token: str) -> None:
    host = SshHost(parse_ssh_target(address), SshOptions(), Path("/nowhere"), token, str)
    await host.connect(code_archive.build_agent_archives("raft"))
    node_dir = host.node_directory("n1")
    task = ProcessSpec(
        name="n1", directory=node_dir, log_path=f"{node_dir}/node.log", argv=("sleep", "60")
    )
    await host.start(task)
    sys.stdout.write("started\n")
    sys.stdout.flush()
    await asyncio.sleep(60)


if __name__ == "__main__":
    asyncio.run(start_remote_process(*sys.argv[1:]))
