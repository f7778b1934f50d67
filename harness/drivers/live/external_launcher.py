"""Start the processes of external programs."""

from __future__ import annotations

import shlex
import signal
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.file_names import DISK_DIRECTORIES
from weaklink.harness.base.log import redact
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    LaunchSpec,
    NodeAddress,
    SimulationSupport,
)
from weaklink.harness.contracts.nemesis import CLIENTS, FULL
from weaklink.harness.drivers.live import host_files, node_faults
from weaklink.harness.drivers.live.adapter_calls import AdapterFailures, check_return_type
from weaklink.harness.drivers.live.admin_actions import Laid, Operator
from weaklink.harness.drivers.live.disks.backends import ProgramDisks
from weaklink.harness.drivers.live.external_network import ExternalNetwork
from weaklink.harness.drivers.live.faketime import ProgramClocks
from weaklink.harness.drivers.live.hosts.host import Running
from weaklink.harness.drivers.live.member import Member
from weaklink.harness.drivers.live.ports import free
from weaklink.harness.faults.injection import Ills

# A command prefix. In a user namespace, root appears as `nobody`, while root still owns the files.
NOBODY = "unshare --user --map-user=65534 --map-group=65534"
AS_NOBODY = ("sh", "-c", f'test "$(id -u)" != 0 || set -- {NOBODY} "$@"; exec "$@"', "sh")


class ExternalLauncher:
    """The `Launcher` of external programs. It provides the disks and clocks that faults need.

    Attributes:
        operator: Tracks the upgrades and reconfigurations that change how a node is started.
    """

    def __init__(
        self,
        setup: Setup,
        database: ExternalSystem,
        network: ExternalNetwork,
        disks: ProgramDisks,
        clocks: ProgramClocks,
        active_faults: Ills,
        adapter_failures: AdapterFailures,
    ) -> None:
        self._database = database
        self._network = network
        self._disks = disks
        self._clocks = clocks
        self._active_faults = active_faults
        self.operator = Operator(setup, database, self._layout, adapter_failures)

    async def reset(self, member: Member) -> None:
        for name in DISK_DIRECTORIES:
            await member.host.call(host_files.remove, f"{member.folder}/{name}")
        await node_faults.start_afresh(member.host.call, Path(member.wal))

    async def launch(self, member: Member) -> Running:
        service = self._database.service_of(member.name)
        spec = self.operator.database(member.name).launch(*self._layout(member))
        check_return_type(spec, service, "launch", LaunchSpec)
        programs = [
            need.name for need in service.node_settings.requirements if "/" not in need.name
        ]
        prefix = await self._disks.mount(member)
        environment = {**spec.environment, **await self._clocks.make_ready(member, programs)}
        environment = self._network.hand_over_ports(member.name, environment)
        member.stop_signal = signal.Signals[service.node_settings.stop_signal]
        running = await self._execute(member, replace(spec, environment=environment), prefix)
        self._network.open_relays(member.name, for_clients=False)
        return running

    async def launch_job(self, job: Member) -> Running:
        """Start a one-off command, such as a migration, which sees the nodes as clients do."""
        names, address = self._database.service_of(job.name).node_settings.ports, job.host.address
        ports = dict(zip(names, free(address, len(names)), strict=True))
        place = self._network.advertised(NodeAddress(job.name, address, ports))
        spec = self._database.launch(place, self._network.advertised_to(CLIENTS), job.folder)
        check_return_type(spec, self._database.service_of(job.name), "launch", LaunchSpec)
        return await self._execute(job, spec)

    async def ran_out_of_space(self, member: Member, exit_code: int) -> bool:
        """Return whether the node's disk is full and has rejected a write.

        The exit code of an arbitrary program has no known meaning.
        """
        if (member.name, FULL) not in self._active_faults.now:
            return False
        return await self._disks.has_refused(member) or member.write_rejected

    async def _execute(
        self, member: Member, spec: LaunchSpec, prefix: Sequence[str] = ()
    ) -> Running:
        """Write the files of a node or job, and start its command after `prefix`."""
        service, folder = self._database.service_of(member.name), member.folder
        await member.host.call(host_files.make, member.data)
        for name, text in {**spec.files, "command": shlex.join(map(redact, spec.argv))}.items():
            await member.host.call(host_files.write_inside, folder, name, text.encode())
        as_nobody = service.node_settings.run_as_non_root
        argv = (*prefix, *(AS_NOBODY if as_nobody else ()), *spec.argv)
        is_beside = service.capabilities.simulation is SimulationSupport.NATIVE_SERVER
        return await member.start(
            spec.environment, argv=argv, cwd=folder, is_beside=is_beside, as_nobody=as_nobody
        )

    def _layout(self, member: Member) -> Laid:
        """Return a node's own address, the addresses of its peers, and its directory."""
        network, name = self._network, member.name
        return (
            network.advertised(network.addresses[name]),
            network.advertised_to(name),
            member.folder,
        )
