"""The live cluster of a system whose nodes are containers."""

from __future__ import annotations

import asyncio
import os
import re
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.codes import AppGapCode, AppNoteCode
from weaklink.apps.compose.container_spec import (
    COMMAND_CONTAINER,
    RestartLimits,
    SupportsContainers,
)
from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.ca_bundles import extend_bundles
from weaklink.apps.compose.containers.checkpoints import check_memory_mounts
from weaklink.apps.compose.containers.engine import run_in_thread
from weaklink.apps.compose.containers.fabric import ContainerFabric
from weaklink.apps.compose.containers.hosts import ContainerHosts
from weaklink.apps.compose.containers.network import ContainerNetwork
from weaklink.apps.compose.containers.outside_calls import OutsideCall, OutsideCallMonitor
from weaklink.apps.compose.containers.startup import ONESHOT_HINT, ContainerStartup
from weaklink.apps.intercept.certificates import RunAuthority
from weaklink.apps.intercept.traffic import TrafficFlow, TrafficKind
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.backend_selection import select_link_fabric
from weaklink.harness.drivers.live.platforms.host import Host
from weaklink.harness.drivers.live.platforms.local.hosts import RunReaper
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import (
    CLIENTS,
    DISK_FULL,
    Action,
    ActionResult,
    ClockAction,
    DiskAction,
    FillDisk,
    HealDisk,
    StartNode,
)

# How programs report ENOSPC. The kernel does not count the writes that a full disk rejects.
NO_SPACE_PATTERN = re.compile(
    rb"(?im)^.*(no space left|ENOSPC|disk (is )?full|not enough (disk )?space|errno:? 28\b)"
)


class ContainerDisks(ExternalDisks):
    """Volumes need no backend, because `ContainerCluster` fills them from outside."""

    async def select_backend(self, hosts: Sequence[Host]) -> None:
        """Select none."""

    async def has_rejected_write(self, member: ClusterMember) -> bool:
        """Return True: that cannot be observed, so a full disk explains every exit."""
        return True


class ContainerCluster(ApplicationCluster):
    """An `ApplicationCluster` whose hosts are `ContainerHosts`."""

    hosts: ContainerHosts
    network: ContainerNetwork
    _disks_class = ContainerDisks
    _startup_class = ContainerStartup

    def _create_hosts(self, directory: Path) -> ContainerHosts:
        system = self._config.system
        assert isinstance(system, SupportsContainers)
        self._reaper = RunReaper()
        fills_disks = FillDisk in self._config.nemesis.required_actions
        return ContainerHosts(
            system.container_project, directory, self._reaper, fills_disks=fills_disks
        )

    def _create_network(self) -> ContainerNetwork:
        return ContainerNetwork(self._config, self.hosts, self._nodes)

    async def _create_fabric(self) -> NetworkFabric:
        """Provide only for link faults, because `ContainerNetwork` has its own relays."""
        return await select_link_fabric(
            self._config, self.hosts, self._options, self.secret, self.failed, ContainerFabric
        )

    async def open(self) -> None:
        """Create the project's containers, and start them."""
        self._log_sizes: dict[NodeId, int] = {}  # Of the nodes with full disks, when those filled.
        self._restarts = Counter[NodeId]()
        self.hosts.on_loss = self._abort
        self._outside = OutsideCallMonitor(self.hosts)
        self._startup_calls = Counter[OutsideCall]()
        try:
            await super().open()
        except InfrastructureError as error:
            raise await self._add_call_hints(error) from None
        if self._config.records_steps and not self._config.step_faults:
            self._startup_calls = await self._outside.count_calls()

    async def _add_call_hints(self, error: InfrastructureError) -> InfrastructureError:
        """Add the blocked calls, and those that a stub rejected, to a start-up error."""
        gaps = (gap for gap in self.stubs.find_gaps() if gap.code != AppGapCode.STUB_NOT_CALLED)
        hints = [error.info.fields.get("hint"), *(f"{gap.message}. {gap.remedy}" for gap in gaps)]
        with suppress(InfrastructureError):
            hints += await self._outside.describe_calls()
        return error.with_context(hint="\n".join(filter(None, hints))) if any(hints) else error

    async def _open_hosts(self) -> None:
        """Open them first: under a command's overlay, the engine's files would seem to differ."""
        await self.hosts.open(self._config.checkpoint_store, self._config.restored_checkpoint)
        self._working_directories.protect(self._list_working_directories())
        await self._outside.open()
        if not self._restored_directory:
            await self._extend_ca_bundles(*self.hosts.model.containers)
        elif COMMAND_CONTAINER in self.hosts.model.containers:
            await self._extend_ca_bundles(COMMAND_CONTAINER)

    async def _prepare_checkpoint(self) -> None:
        check_memory_mounts(self.hosts.model)
        await run_in_thread(self.hosts.project.prepare_checkpoint)
        await self._flush_nodes()

    @asynccontextmanager
    async def _pause_nodes(self) -> AsyncIterator[None]:
        """Pause the nodes in parallel, because each request to the engine takes a while."""
        nodes = [node for node, member in self._nodes.items() if member.is_active()]
        try:
            for result in await asyncio.gather(*map(self.pause, nodes), return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
            yield
        finally:
            await asyncio.gather(*(self.resume(node) for node in nodes if self._nodes[node].paused))

    async def _save_files(self, directory: Path) -> None:
        await run_in_thread(self.hosts.project.save_checkpoint, directory.name)

    async def _extend_ca_bundles(self, *nodes: NodeId) -> None:
        if self.hosts.model.stub_hosts:
            project = self.hosts.project
            containers = [project.containers[node] for node in nodes]
            await run_in_thread(extend_bundles, project.api, containers, self.authority.pem)

    async def _list_blocked_flows(self) -> list[TrafficFlow]:
        services = {node: name for name, nodes in self.system.services.items() for node in nodes}
        flows = Counter[TrafficFlow]()
        for call, count in (await self._outside.count_calls() - self._startup_calls).items():
            sender = services.get(call.node, call.node)
            flow = TrafficFlow(TrafficKind.BLOCKED, sender, call.host, call.port, stub=call.stub)
            flows[flow] += count
        return [flow.with_messages({0: count}) for flow, count in flows.items()]

    def _abort(self, error: InfrastructureError) -> None:
        if not self.failed.done():
            self.failed.set_exception(error)
            self.failed.exception()  # Prevents asyncio's "never retrieved" warning.

    def _install_authority(self, authority: RunAuthority) -> None:
        self.hosts.authority = authority

    @property
    def _job_host(self) -> Host:
        return self.hosts.containers[CLIENTS]

    async def record_node_failure(self, node: NodeId, error: InfrastructureError) -> None:
        """Handle a node that exited, unless `ContainerStartup` does or it looks like a job."""
        if not self.origin:
            return
        member = self._nodes[node]
        status = error.info.fields.get("exit_status")
        stays_down = not self._decide_restart(node, status)
        has_finished = status == 0 and member.incarnation == 1 and not self._lacks_peers(member)
        if stays_down and has_finished and not self._listens(node):
            self.infrastructure_errors.append(error.with_context(hint=ONESHOT_HINT).info)
            return
        if stays_down and self.restarts_on_exit(node):
            error = error.with_context(hint="Its restart policy does not restart it in this case")
        await super().record_node_failure(node, error)
        self._restarts[node] += 1

    def _decide_restart(self, node: NodeId, exit_status: int | None) -> bool | None:
        limits = self.hosts.model.restart_limits.get(node, RestartLimits())
        is_allowed = limits.allow(exit_status, self._restarts[node])
        return super()._decide_restart(node, exit_status) if is_allowed else None

    def record_action(self, action: Action) -> None:
        """Record a fault action. As in Docker, a manual start resets the count of restarts."""
        super().record_action(action)
        if isinstance(action, StartNode):
            self._restarts[action.node] = 0

    async def wipe(self, node: NodeId) -> ActionResult:
        """Replace the container of a node that is down, and empty the volumes that only it uses."""
        if self.is_stub(node):
            return ActionResult(False, f"{node} is a stub, which has no disk")
        count = await run_in_thread(self.hosts.project.wipe, node)
        await self._extend_ca_bundles(node)
        return ActionResult(True, "", {"files": count})

    async def crash(self, node: NodeId, *, torn: bool) -> ActionResult:
        """Do nothing, and say why."""
        return ActionResult(False, "a container's unsynced writes cannot be discarded")

    async def set_clock(self, action: ClockAction) -> ActionResult:
        """Do nothing, and say why."""
        return ActionResult(False, "the clock of a container cannot be changed")

    async def apply_disk_fault(self, action: DiskAction) -> ActionResult:
        """Fill a node's volumes, or free them. The evidence is what the node logged meanwhile."""
        member = self._nodes[action.node]
        project = self.hosts.project
        is_heal = isinstance(action, HealDisk) and action.fault == DISK_FULL
        if not (self.hosts.fills_disks and (is_heal or isinstance(action, FillDisk))):
            return ActionResult(
                False, "containers support only the disk fault `fill-disk` of a plan"
            )
        volumes = project.list_disks([action.node])
        if not volumes:
            return ActionResult(False, f"{action.node} has no volume that could be filled")

        helper = project.get_storage_helper()
        log_start = self._log_sizes.pop(action.node, 0)
        # A volume that nodes share stays full until the last of them is healed.
        already_full = project.list_disks(self._log_sizes)
        paths = [f"/volumes/{name}" for name in volumes if name not in already_full]
        if is_heal:
            for path in paths:
                await run_in_thread(helper.call, helper_main.release, path)
            log = await member.host.call(host_files.read_file, member.log_path)
            counts = {
                "refused": len(NO_SPACE_PATTERN.findall(log, log_start)),
                "ended": int(member.stopping_disk_fault == DISK_FULL),
            }
            return ActionResult(True, "", {name: count for name, count in counts.items() if count})

        self.node_faults.record(action)  # The node may exit before the last volume is full.
        self._log_sizes[action.node] = await member.host.call(os.path.getsize, member.log_path)
        sizes = [await run_in_thread(helper.call, helper_main.fill, path) for path in paths]
        return ActionResult(True, "", {"filled_mb": sum(sizes) // 1_000_000})

    async def collect_metrics(self) -> dict[str, Any]:
        return {**await super().collect_metrics(), "passed": self.network.forwarded_chunks}

    async def collect_notes(self) -> Sequence[RunNote]:
        """Return the usual notes, and those about blocked calls and ignored variables."""
        notes = list(await super().collect_notes())
        hints = await self._outside.describe_calls()
        notes += [RunNote(NoteCode.SERVICE_UNREACHABLE, hint) for hint in hints]
        if names := self.hosts.model.ignored_variables:
            example = f'{names[0]}: "${{{names[0]}}}"'
            message = (
                f"the Compose file uses {', '.join(names)} of your shell, which Weaklink does not "
                f"pass on; to pass one, add `variables: {{{example}}}` to `system`"
            )
            notes.append(RunNote(AppNoteCode.VARIABLE_IGNORED, message))
        return notes
