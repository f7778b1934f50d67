"""`weaklink doctor`: what this machine, or each host, has and can do."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.exit_codes import EXIT_BROKEN, EXIT_OK
from weaklink.harness.base.options import convert_options
from weaklink.harness.cli.terminal import say, say_json
from weaklink.harness.drivers.live.child_runtime import fresh_loop
from weaklink.harness.drivers.live.hosts.local import Reaper
from weaklink.harness.drivers.live.hosts.probe import probe
from weaklink.harness.drivers.live.hosts.scratch import ScratchDirectory
from weaklink.harness.drivers.live.hosts.ssh import SshHosts
from weaklink.harness.plan.ssh_target import SshOptions
from weaklink.harness.runner import host_capabilities, plan_loader

HERE = "this machine"
NODE, SYSTEM = "n1", "toy"  # as a remote host is opened for them; nothing of it is started


def doctor(hosts: Sequence[str], *, sets: Sequence[str], json: bool) -> int:
    """Print what each host can do, or this machine where none is named; returns 255 where a host
    cannot be used."""
    access = convert_options(
        SshOptions, plan_loader.options_from_flags(sets, "driver_options", struct=SshOptions)
    )
    code = EXIT_OK
    for place, host in enumerate(hosts or [HERE]):
        try:
            findings = probe() if host == HERE else examine(host, access)
        except InfrastructureError as error:
            code = EXIT_BROKEN
            if json:
                say_json({"host": host, "error": str(error)})
            else:
                say(str(error), err=True)
            continue
        abilities = host_capabilities.rows(findings, is_controller=host == HERE)
        if json:
            say_json({"host": host, "able": abilities, "seen": findings})
        else:
            say(("\n" if place else "") + host_capabilities.text(host, findings, abilities))
    return code


def examine(address: str, access: SshOptions) -> Mapping[str, list[str]]:
    """What a host has and can do (harness.drivers.live.hosts.probe), as a run would see it: by the
    agent, which is gone again at the end. Raises InfrastructureError where the host cannot be used,
    UserError for a wrong address."""
    with ScratchDirectory() as folder, fresh_loop() as loop:
        return loop.run_until_complete(_examine(address, access, folder))


async def _examine(address: str, access: SshOptions, folder: Path) -> Mapping[str, list[str]]:
    failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    reaper = Reaper()
    try:
        hosts = SshHosts([address], [NODE], folder, reaper, SYSTEM, access, failed)
        try:
            await hosts.open()
            return await hosts.of[NODE].call(probe)
        finally:
            await hosts.close()
    finally:
        reaper.close()
