"""A slow or failed step is an attempt with its output, and the run keeps its verdict."""

from __future__ import annotations

import asyncio
import os
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

import weaklink
from tests.integration.live.test_agent import LocalAgentHost
from tests.integration.live.test_run_isolation import SERVER_SOURCE, write_plan
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost, RunReaper
from weaklink.harness.plan.ssh_target import SshOptions, parse_ssh_target
from weaklink.systems.programs.commands import capture_command


@pytest.mark.parametrize("place", ["controller", "local host", "remote host"])
def test_cancelled_command_is_killed_and_leaves_its_output(tmp_path: Path, place: str) -> None:
    pid_file = tmp_path / "pid"
    pid_file.touch()
    # The blanks exceed a pipe's buffer, so the text has been read when the file is written.
    script = f"echo waiting for a lock; printf %2000000s; echo $$ > {pid_file}; exec sleep 600"

    async def run_command(cleanup: AsyncExitStack) -> object:
        if place == "controller":
            return await capture_command(["sh", "-c", script])
        host: LocalHost | LocalAgentHost
        if place == "local host":
            reaper = RunReaper()
            cleanup.callback(reaper.close)
            host = LocalHost(tmp_path, reaper)
        else:
            host = LocalAgentHost(
                parse_ssh_target("ssh://root@near"), SshOptions(), tmp_path, "token", str
            )
            await host.connect(())
        cleanup.push_async_callback(host.close)
        return await host.run(["sh"], input=script.encode(), timeout_s=600)

    async def cancel_command() -> None:
        async with AsyncExitStack() as cleanup:
            task = asyncio.create_task(run_command(cleanup))
            while not (task.done() or pid_file.read_text()):
                await asyncio.wait([task], timeout=0.01)
            task.cancel()
            with pytest.raises(asyncio.CancelledError) as raised:
                await task
            assert raised.value.__notes__ == ["waiting for a lock"]
            with pytest.raises(ProcessLookupError):
                os.kill(int(pid_file.read_text()), 0)

    asyncio.run(cancel_command())


def test_slow_task_and_failed_backup_are_counted_attempts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("server.py").write_text(SERVER_SOURCE)
    service = {
        "admin_timeout": "200ms",
        "maintenance": {"slow": {"command": ["sleep", 600], "node": "target"}},
        "backup": ["sh", "-c", "echo no tape; exit 1", "{backup}"],
        "restore": ["true", "{backup}"],
    }
    nemesis = [
        {"fault": "maintenance", "task": "slow", "targets": "api1", "at": "0s"},
        {"fault": "restore", "targets": "api1", "at": "0s", "duration": "100ms"},
    ]
    write_plan("", service, nemesis=nemesis, driver="live")
    result = weaklink.run("plan.yaml")
    assert result.results["node-crashes"].verdict == "valid"
    assert result.results["faults-applied"].verdict == "unknown"
    assert "maintenance" in result.evidence.warnings
    assert "no tape" in result.evidence.warnings["restore"]
