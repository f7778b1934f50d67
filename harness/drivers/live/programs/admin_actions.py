"""Administrative actions on external systems: reconfiguration, backup, restore and commands."""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import CommandResult, Host
from weaklink.harness.drivers.live.processes.child_env import add_package_paths, wrap_with_packages
from weaklink.harness.drivers.live.programs.adapter_calls import AdapterFailures, check_return_type
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_protocols import SupportsBackup, SupportsVersion
from weaklink.harness.interfaces.external_system import ExternalSystem, LaunchSpec
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.nemesis.actions import Backup, RestoreBackup, StartCommand

VERSION_TIMEOUT_S = 1.0

# A node's own address, the addresses of all nodes as it sees them, and its directory.
NodeLayout = tuple[NodeAddress, NodeAddresses, str]
# Takes the elements of a NodeLayout, followed by the path of the backup file.
BackupCommandBuilder = Callable[[NodeAddress, NodeAddresses, str, str], Sequence[str]]


def describe_launch(system: ExternalSystem, layout: NodeLayout) -> LaunchSpec:
    """Ask the adapter how a node starts, and put the node's packages on its PATH."""
    node, addresses, directory = layout
    service = system.service_of(node.name)
    spec = system.launch(node, addresses, directory)
    check_return_type(spec, service, "launch", LaunchSpec)
    environment = add_package_paths(service.node_settings.packages, spec.argv, spec.environment)
    return replace(spec, environment=environment)


class ClusterOperator:
    """Performs the administrative actions of one run, and tracks reconfigured nodes."""

    def __init__(
        self,
        config: DriverConfig,
        system: ExternalSystem,
        get_layout: Callable[[ClusterMember], NodeLayout],
        adapter_failures: AdapterFailures,
    ) -> None:
        self._config = config
        self._system = system
        self._get_layout = get_layout
        self._adapter_failures = adapter_failures
        self._reconfigured: dict[NodeId, ExternalSystem] = {}
        self._backup = b""
        # Keyed by the fault's tag.
        self._running_commands: dict[str, tuple[list[str], asyncio.Task[CommandResult]]] = {}

    def get_system(self, node: NodeId) -> ExternalSystem:
        """Return the adapter that launches a node: the plan's, unless a fault reconfigured it."""
        return self._reconfigured.get(node, self._system)

    def check_upgrade_commands(self, nodes: Mapping[NodeId, ClusterMember]) -> None:
        """Raise InfrastructureError if an upgraded node's command cannot be built.

        This finds a missing script, for example.
        """
        for node, overrides in self._config.upgrades:
            system = self._config.reconfigure(node, overrides)
            assert isinstance(system, ExternalSystem)
            try:
                system.launch(*self._get_layout(nodes[node]))
            except InfrastructureError as error:
                raise error.with_context("the fault `upgrade` cannot run") from None

    def build_reconfigured_system(
        self, member: ClusterMember, overrides: Mapping[str, Any]
    ) -> ExternalSystem:
        """Return the system that results from applying `overrides` to the node's service.

        Raises:
            InfrastructureError: If the new system would launch the node in the same way as now.
        """
        new_system = self._config.reconfigure(member.name, overrides) if overrides else self._system
        assert isinstance(new_system, ExternalSystem)
        if isinstance(new_system, MultiServiceSystem) and isinstance(
            self._system, MultiServiceSystem
        ):
            new_system.auxiliary_placeholders = self._system.auxiliary_placeholders
        values = self._system.service_of(member.name).cluster_values
        new_system.service_of(member.name).cluster_values = values
        layout = self._get_layout(member)
        old_launch = describe_launch(self.get_system(member.name), layout)
        if describe_launch(new_system, layout) == old_launch:
            raise InfrastructureError(
                f"the new options do not change how {member.name} is started",
                code=ErrorCode.UPGRADE_UNAVAILABLE,
                node=member.name,
            )
        return new_system

    async def reconfigure(self, member: ClusterMember, system: ExternalSystem) -> dict[str, str]:
        """Use `system` for the node's future starts, and return `{"was": old_version}`.

        The result is {} if the node does not report a version.
        """
        self._reconfigured[member.name] = system
        return await self.fetch_version(member, "was")

    async def fetch_version(self, member: ClusterMember, evidence_key: str) -> dict[str, str]:
        """Ask a reconfigured node for its software version, and return `{evidence_key: version}`.

        The result is {} if the node was never reconfigured, is not running, or reports no version.
        """
        version = ""
        name = member.name
        service = self._system.service_of(name)
        is_running = member.process is not None and not member.paused
        if name in self._reconfigured and is_running and isinstance(service, SupportsVersion):
            with self._adapter_failures.catch("version", name):
                async with asyncio.timeout(VERSION_TIMEOUT_S):
                    version = await service.version(self._get_layout(member)[0].to_public())
        return {evidence_key: version} if version else {}

    async def back_up_or_restore(
        self, action: Backup | RestoreBackup, member: ClusterMember
    ) -> dict[str, int]:
        """Take a backup on a node, or restore the latest backup to the node.

        The controller stores the backup, so any node can restore it. If a restore fails, the node
        keeps its previous data.

        Returns:
            `{"bytes": size}` for a backup, or `{"restored": 1}` for a restore.

        Raises:
            InfrastructureError: If the tool fails or the backup is empty.
        """
        call = member.host.call
        service = self._system.service_of(member.name)
        assert isinstance(service, SupportsBackup)  # Checked with the plan.
        backup_dir = f"{member.directory}/backup"
        old_data_dir = f"{member.data_dir}.old"
        backup_path = f"{backup_dir}/all"
        if isinstance(action, Backup):
            await call(host_files.remove_directory, backup_dir)
            await call(host_files.make_directory, backup_dir)
            await self._run_backup_tool(member, service, service.backup, backup_path)
            self._backup = await call(host_files.read_file, backup_path)
            if not self._backup:
                raise InfrastructureError(
                    f"{member.name}: the backup is empty",
                    code=ErrorCode.BACKUP_EMPTY,
                    node=member.name,
                )
            return {"bytes": len(self._backup)}
        await call(host_files.write_inside, member.directory, backup_path, self._backup)
        await call(host_files.move_contents, member.data_dir, old_data_dir)
        try:
            await self._run_backup_tool(member, service, service.restore, backup_path)
        except InfrastructureError:
            await call(host_files.move_contents, old_data_dir, member.data_dir)
            raise
        finally:
            await call(host_files.remove_directory, old_data_dir)
        return {"restored": 1}

    def start_command(
        self,
        action: StartCommand,
        host: Host,
        placeholders: Mapping[str, str],
        on_exit: Callable[[], None],
    ) -> None:
        """Start a command on `host` in the background, and call `on_exit` when it exits.

        Each `{name}` in its arguments is replaced with the value from `placeholders`.
        """
        command = [
            re.sub(r"\{(\w+)\}", lambda match: placeholders.get(match[1], match[0]), arg)
            for arg in action.command
        ]
        command = [restore_braces(arg) for arg in command]
        argv = wrap_with_packages(self._system.node_settings.packages, command)
        task = asyncio.create_task(host.run(argv, timeout_s=action.timeout / SECOND))
        task.add_done_callback(lambda _: on_exit())
        self._running_commands[action.tag] = command, task

    async def wait_for_command(self, tag: str) -> dict[str, int]:
        """Wait for the background command of the fault with this tag, and return `{"exit": 0}`.

        Raises:
            InfrastructureError: If the command fails or times out.
        """
        command, task = self._running_commands.pop(tag)
        result = await task
        if result.exit_code:
            raise InfrastructureError(
                f"`{shlex.join(command)}` exited with code {result.exit_code}: {result.text}",
                code=ErrorCode.COMMAND_FAILED,
                program=command[0],
                exit_status=result.exit_code,
                output=result.text,
            )
        return {"exit": 0}

    async def _run_backup_tool(
        self,
        member: ClusterMember,
        service: ExternalSystem,
        build_command: BackupCommandBuilder,
        backup_path: str,
    ) -> None:
        """Run a backup or restore command on a node's host, or raise InfrastructureError.

        `build_command` is the method of the node's `service` that returns the command line.
        `backup_path` is the backup file on that host.
        """
        address, addresses, directory = self._get_layout(member)
        service_addresses = {name: addresses[name] for name in all_node_ids(service)}
        command = check_return_type(
            build_command(address, service_addresses, directory, backup_path),
            service,
            build_command.__name__,
            list,
            tuple,
        )
        current = self.get_system(member.name).service_of(member.name)
        argv = wrap_with_packages(current.node_settings.packages, command)
        result = await member.host.run(argv, timeout_s=service.node_settings.startup_timeout_s)
        if result.exit_code:
            raise InfrastructureError(
                f"{member.name}: {shlex.join(command)}: {result.text}",
                code=ErrorCode.COMMAND_FAILED,
                node=member.name,
                program=command[0],
                exit_status=result.exit_code,
                output=result.text,
            )
