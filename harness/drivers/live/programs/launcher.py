"""Start the processes of external programs."""

from __future__ import annotations

import asyncio
import shlex
import signal
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath

from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.file_names import DISK_DIRECTORIES
from weaklink.harness.base.log import redact
from weaklink.harness.drivers.live.clocks.faketime import ExternalClocks
from weaklink.harness.drivers.live.disks import io_errors
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.nodes import clock_disk_faults
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.host import ProcessHandle, ProcessSpec, RemoteHost
from weaklink.harness.drivers.live.platforms.port_reservation import find_free_ports
from weaklink.harness.drivers.live.processes.child_env import locate_working_directory
from weaklink.harness.drivers.live.programs.adapter_calls import AdapterFailures
from weaklink.harness.drivers.live.programs.admin_actions import (
    ClusterOperator,
    NodeLayout,
    describe_launch,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_system import ExternalSystem, LaunchSpec
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import CLIENTS

# A command prefix. In a user namespace, root appears as `nobody`, while root still owns the files.
UNSHARE_AS_NOBODY = "unshare --user --map-user=65534 --map-group=65534"
RUN_AS_NOBODY_PREFIX = (
    "sh",
    "-c",
    f'test "$(id -u)" != 0 || set -- {UNSHARE_AS_NOBODY} "$@"; exec "$@"',
    "sh",
)


class ExternalLauncher:
    """The `NodeLauncher` of external programs. It provides the disks and clocks that faults need.

    Attributes:
        operator: Tracks the upgrades and reconfigurations that change how a node is started.
        joined_members: The `NodeAddress.joins` of each node that is not a founding member.
        plan_files: The files that each node's latest `LaunchSpec` had.
    """

    def __init__(
        self,
        config: DriverConfig,
        network: ExternalNetwork,
        disks: ExternalDisks,
        clocks: ExternalClocks,
        adapter_failures: AdapterFailures,
    ) -> None:
        assert isinstance(config.system, ExternalSystem)
        self._system = system = config.system
        self._network = network
        self._disks = disks
        self._clocks = clocks
        # By node whose setup commands have run: whether they wrote to its data directory.
        self.setup_wrote_data: dict[NodeId, bool] = {}
        # By service. Replicas must not run a migration concurrently.
        self._setup_locks: defaultdict[ExternalSystem, asyncio.Lock] = defaultdict(asyncio.Lock)
        self.joined_members: dict[NodeId, tuple[NodeId, ...]] = {}
        self.plan_files: dict[NodeId, list[str]] = {}
        self._environments: dict[NodeId, Mapping[str, str]] = {}  # Without those of faults.
        self.operator = ClusterOperator(config, system, self._get_layout, adapter_failures)

    async def reset(self, member: ClusterMember) -> None:
        """Delete a node's data and clear its clock and disk faults, before its first start."""
        for name in DISK_DIRECTORIES:
            await member.host.call(host_files.remove_directory, f"{member.directory}/{name}")
        await clock_disk_faults.reset_faults(member.host.call, Path(member.wal_path))
        await member.host.call(io_errors.reset_errors, member.directory)

    async def launch(self, member: ClusterMember) -> ProcessHandle:
        """Prepare a node's disk, clock and ports, and start its program."""
        service = self._system.service_of(member.name)
        spec = describe_launch(self.operator.get_system(member.name), self._get_layout(member))
        self._environments[member.name] = spec.environment
        disk_prefix = await self._disks.mount(member)
        clock_prefix, clock_environment = await self._clocks.prepare_launch(member)
        prefix = (*disk_prefix, *clock_prefix)
        environment = {**spec.environment, **clock_environment}
        environment = self._network.hand_over_ports(member.name, environment)
        member.stop_signal = signal.Signals[service.node_settings.stop_signal]
        running = await self._execute(member, replace(spec, environment=environment), prefix)
        self._network.open_relays(member.name, for_clients=False)
        return running

    async def launch_job(self, job: ClusterMember) -> ProcessHandle:
        """Start a one-off command, such as a schema migration, and return its process.

        The command reaches the nodes at the same addresses as clients do.
        """
        port_names = self._system.service_of(job.name).node_settings.ports
        address = job.host.address
        ports = dict(zip(port_names, find_free_ports(address, len(port_names)), strict=True))
        job_address = self._network.to_advertised_address(NodeAddress(job.name, address, ports))
        addresses = self._network.get_advertised_addresses(CLIENTS)
        spec = describe_launch(self._system, (job_address, addresses, job.directory))
        return await self._execute(job, spec)

    async def run_command(self, member: ClusterMember, argv: Sequence[str]) -> str:
        """Run a command on a node's host; see `ClusterContext.run`."""
        settings = self._system.service_of(member.name).node_settings
        environment = self._environments.get(member.name, {})
        variables = [f"{name}={value}" for name, value in environment.items()]
        prefix = RUN_AS_NOBODY_PREFIX if settings.run_as_non_root else ()
        # The variables may be secrets, so they stay out of the logged command line.
        directory = shlex.quote(self._find_working_directory(member))
        if self._runs_in_data_directory(member):  # A wipe may have removed it.
            await member.host.call(host_files.make_directory, member.data_dir)
        script = f'cd {directory} && exec env {shlex.join(variables)} "$@" </dev/null\n'
        result = await member.host.run(
            ["sh", "-s", "--", *prefix, *argv],
            input=script.encode(),
            timeout_s=settings.admin_timeout_s,
        )
        if result.exit_code:
            raise InfrastructureError(
                redact(
                    f"`{shlex.join(argv)}` exited with code {result.exit_code}: {result.output}"
                ),
                code=ErrorCode.COMMAND_FAILED,
                node=member.name,
                program=argv[0],
                exit_status=result.exit_code,
                output=result.text,
            )
        return result.stdout.decode(errors="replace")

    async def _execute(
        self, member: ClusterMember, spec: LaunchSpec, prefix: Sequence[str] = ()
    ) -> ProcessHandle:
        """Write the files in `spec`, run its setup commands if necessary, and start its command.

        `prefix` is prepended to the command line.
        """
        service = self._system.service_of(member.name)
        call = member.host.call
        directory = self._find_working_directory(member)

        await call(host_files.make_directory, member.data_dir)
        is_new_disk = await call(host_files.is_empty, member.data_dir)
        await self._write_files(member, spec.files, directory)
        if is_new_disk:  # A power failure must undo neither a wipe, nor the writing of these files.
            await self._disks.sync_mount(member)
        command_line = member.command_line = shlex.join(map(redact, spec.argv))
        await call(host_files.write_inside, member.log_directory, "command", command_line.encode())

        if spec.setup_commands and await self._needs_setup(member):
            await self._run_setup(member, spec, prefix, directory)
        if service.node_settings.ready_log_pattern:
            member.ready_log_offset = len(await call(host_files.read_file, member.log_path))

        return await member.start(self._describe_process(member, spec, prefix, directory))

    async def _write_files(
        self, member: ClusterMember, files: Mapping[str, str], directory: str
    ) -> None:
        """Write the plan's files for a node that runs in `directory`.

        A data directory gets only links to them. They are not the program's state, so no disk
        fault must damage them, or count them as data that survived.
        """
        call = member.host.call
        self.plan_files[member.name] = [str(PurePosixPath(name)) for name in files]
        for name, text in files.items():
            if directory == member.data_dir:
                await call(host_files.write_inside, member.directory, name, text.encode())
                await call(host_files.link_inside, directory, name, f"{member.directory}/{name}")
            else:
                await call(host_files.write_inside, directory, name, text.encode())

    async def _is_data_empty(self, member: ClusterMember) -> bool:
        """Return whether a node's data directory has nothing but links to the plan's files."""
        files = self.plan_files[member.name] if self._runs_in_data_directory(member) else []
        links = [name.partition("/")[0] for name in files]
        return await member.host.call(host_files.is_empty, member.data_dir, links)

    def _runs_in_data_directory(self, member: ClusterMember) -> bool:
        """Return whether a node does so. It is the same after an upgrade, which keeps its files."""
        return self._system.service_of(member.name).node_settings.runs_in_data_directory

    def _find_working_directory(self, member: ClusterMember) -> str:
        cwd = self.operator.get_system(member.name).service_of(member.name).node_settings.cwd
        if not cwd and self._runs_in_data_directory(member):
            return member.data_dir
        directory = locate_working_directory(cwd) or member.directory
        if cwd and isinstance(member.host, RemoteHost):
            directory = member.host.upload_directory + cwd
        return directory

    def _describe_process(
        self, member: ClusterMember, spec: LaunchSpec, prefix: Sequence[str], directory: str
    ) -> ProcessSpec:
        """Describe the process that runs the command of `spec` in `directory`."""
        as_nobody = self._system.service_of(member.name).node_settings.run_as_non_root
        return replace(
            member.describe_process(),
            argv=(*prefix, *(RUN_AS_NOBODY_PREFIX if as_nobody else ()), *spec.argv),
            environment=spec.environment,
            cwd=directory,
            as_nobody=as_nobody,
            hostname=self._system.node_settings.hostnames.get(member.name, ""),
        )

    async def _needs_setup(self, member: ClusterMember) -> bool:
        """Return whether a node's setup commands have not run yet, or their files were wiped."""
        if member.name not in self.setup_wrote_data:
            return True
        return self.setup_wrote_data[member.name] and await self._is_data_empty(member)

    async def _run_setup(
        self, member: ClusterMember, spec: LaunchSpec, prefix: Sequence[str], directory: str
    ) -> None:
        """Run a node's setup commands in `directory`, or raise InfrastructureError."""
        service = self._system.service_of(member.name)
        settings = service.node_settings
        user_prefix = RUN_AS_NOBODY_PREFIX if settings.run_as_non_root else ()
        async with self._setup_locks[service]:
            for command in spec.setup_commands:
                process = await member.host.start(
                    ProcessSpec(
                        name=member.name,
                        directory=member.directory,
                        log_path=member.log_path,
                        argv=(*user_prefix, *command),
                        environment=spec.environment,
                        cwd=directory,
                        as_nobody=settings.run_as_non_root,
                        hostname=self._system.node_settings.hostnames.get(member.name, ""),
                    )
                )
                name = f"the `init` command of {member.name}"
                await member.wait_for_job(process, name, settings.startup_timeout_s)
        wrote_data = not await self._is_data_empty(member)
        self.setup_wrote_data[member.name] = wrote_data
        if wrote_data:  # In production, the installation is long past when the power fails.
            await self._disks.sync_mount(member)

    def _get_layout(self, member: ClusterMember) -> NodeLayout:
        """Return a node's own address, the addresses of its peers, and its directory."""
        network = self._network
        name = member.name
        address = network.to_advertised_address(network.addresses[name])
        return (
            replace(address, joins=self.joined_members.get(name, ())),
            network.get_advertised_addresses(name),
            member.directory,
        )
