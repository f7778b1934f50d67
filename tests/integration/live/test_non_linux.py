"""The controller's parts work without Linux. The last test repeats the others in an imitation."""

from __future__ import annotations

import asyncio
import os
import resource
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from tests.support.paths import NON_LINUX, ROOT
from weaklink.harness.drivers.live.links.connections import LOOPBACK
from weaklink.harness.drivers.live.links.tcp_relay import TcpRelay
from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost, RunReaper
from weaklink.harness.drivers.live.platforms.port_reservation import PortPlaceholder
from weaklink.harness.drivers.live.processes.open_file_limit import (
    USUAL_LIMIT,
    ensure_open_file_limit,
)

START_DAEMON = """
import subprocess, sys
argv = [sys.executable, "-c", "import time; time.sleep(300)"]
print(subprocess.Popen(argv, start_new_session=True).pid)
sys.exit(3)
"""


@pytest.mark.quick
@pytest.mark.live
def test_exited_command_is_noticed_and_its_daemon_is_killed(tmp_path: Path) -> None:
    log = tmp_path / "log"
    argv = (sys.executable, "-c", START_DAEMON)

    async def scenario(host: LocalHost) -> None:
        spec = ProcessSpec(name="command", directory=str(tmp_path), log_path=str(log), argv=argv)
        process = await host.start(spec)
        await process.exited.wait()
        daemon = psutil.Process(int(log.read_text()))
        process.signal(signal.SIGSTOP)
        assert await process.reap() == 3
        daemon.wait(30)

    with closing(RunReaper()) as reaper:
        asyncio.run(scenario(LocalHost(tmp_path, reaper)))


@pytest.mark.quick
def test_relay_keeps_its_port_while_it_refuses_connections() -> None:
    async def scenario() -> None:
        with closing(TcpRelay("n1", (), LOOPBACK, lambda _, sock: sock.close())) as relay:
            address = LOOPBACK, relay.port
            for _ in range(2):
                with pytest.raises(ConnectionRefusedError):
                    socket.create_connection(address)
                with pytest.raises(OSError, match="in use"):
                    PortPlaceholder(address)
                relay.listen(())
                socket.create_connection(address).close()
                relay.refuse_connections()

    asyncio.run(scenario())


def test_low_limit_on_open_files_is_raised() -> None:
    ensure_open_file_limit(1)
    assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] >= USUAL_LIMIT


@pytest.mark.linux
def test_this_module_passes_in_the_imitation() -> None:
    result = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", __file__],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": str(NON_LINUX)},
        capture_output=True,
        text=True,
    )
    assert result.returncode == 0 and "1 skipped" in result.stdout, result.stdout
