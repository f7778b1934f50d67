"""The live cluster of external programs, such as databases and the user's own services.

`ExternalCluster` connects a `Platform` with the parts that its package docstring lists, and passes
each fault to the part that applies it.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.analysis.replica_lag import QUIET_PERIOD
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.drivers.live.disks.backends import BACKEND_MODULES
from weaklink.harness.drivers.live.nodes.cluster import RESPONSE_TIMEOUT_S, LiveCluster
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.supervisor import ExitEvidence
from weaklink.harness.drivers.live.platforms.host import distinct_hosts
from weaklink.harness.drivers.live.platforms.placement import RunSetup
from weaklink.harness.drivers.live.platforms.platform import Platform
from weaklink.harness.drivers.live.programs.adapter_calls import AdapterFailures
from weaklink.harness.drivers.live.programs.circumstances import Circumstances
from weaklink.harness.drivers.live.programs.cluster_admin import ClusterAdministrator
from weaklink.harness.drivers.live.programs.disk_faults import ProgramDiskFaults
from weaklink.harness.drivers.live.programs.launcher import ExternalLauncher
from weaklink.harness.drivers.live.programs.link_faults import RelayFaults
from weaklink.harness.drivers.live.programs.preparation import (
    list_uploads,
    list_working_directories,
)
from weaklink.harness.drivers.live.programs.prerequisites import (
    check_fault_programs,
    check_programs,
    check_upgrades,
)
from weaklink.harness.drivers.live.programs.probes import PollTimer, ReadinessProbe, poll_role
from weaklink.harness.drivers.live.programs.program_upload import upload_programs
from weaklink.harness.drivers.live.programs.starter import NodeStarter
from weaklink.harness.drivers.live.programs.state_reader import StateReader
from weaklink.harness.drivers.live.programs.stored_state import describe_stored_state, has_data
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_exits import (
    DiskTrouble,
    ExitRecord,
    ExitVerdict,
    NodeExit,
    RestartPolicy,
)
from weaklink.nemesis.actions import (
    CLIENTS,
    REMOVE_NODE,
    WITHOUT_FILES,
    Action,
    ActionResult,
    AwaitCommand,
    Backup,
    ClockAction,
    ClusterView,
    ConnectionFault,
    CorruptFile,
    CorruptRecord,
    DiskAction,
    DropLinks,
    ExtensionAction,
    ExternalSystemAction,
    FailDiskCalls,
    Reconfigure,
    ResetConnections,
    RestoreBackup,
    ShapeLinks,
    StartCommand,
    StartNode,
    command_ended_state,
)

RELAY_WARNING = (
    "Partitions use TCP relays instead, which programs bypass if they learn each other's real "
    "addresses"
)


class ExternalCluster(LiveCluster):
    """A cluster whose nodes are external programs, on any platform."""

    # A program's dump has no log, and its backlog may move in bursts.
    _quiet_period_s = QUIET_PERIOD / SECOND

    def __init__(self, setup: RunSetup, platform: Platform) -> None:
        super().__init__(setup, platform.placement)
        config = setup.config
        system = config.system
        assert isinstance(system, ExternalSystem)
        self.system = system
        self.platform = platform
        self.network = network = platform.addresses
        self.run_directory = setup.directory
        self._max_replica_stall = system.capabilities.max_replica_stall

        self._adapter_failures = failures = AdapterFailures()
        self._relay_faults = RelayFaults(network)
        self._states = StateReader(system, network, failures)
        self._disk_faults = ProgramDiskFaults(
            platform.disks, self.node_faults, self.wait_for_exit_reports, self.sync_remote_logs
        )
        self._circumstances = Circumstances(
            self._nodes,
            network,
            self.node_faults,
            self.link_fault_tags,
            self.view,
            config.recovery_time,
        )
        self._launcher = self._create_launcher()
        self._role_timers: dict[NodeId, PollTimer] = {}
        self._probe = ReadinessProbe(
            system,
            network,
            self._is_held_back,
            restart_timeout_s=config.restart_timeout / SECOND,
            backs_off=not config.is_sandboxed,
        )
        self.administrator = ClusterAdministrator(
            system,
            self._nodes,
            network,
            self._launcher,
            self._probe,
            self.view,
            failures,
            self._supervisor.run_in_background,
        )
        self.starter = NodeStarter(
            system,
            self._nodes,
            self._supervisor,
            self._launcher,
            self._probe,
            self.administrator,
            self._circumstances,
            self._disk_faults,
            self.report_failed_start,
        )

    def _create_launcher(self) -> ExternalLauncher:
        platform = self.platform
        return ExternalLauncher(
            self._config, self.network, platform.disks, platform.clocks, self._adapter_failures
        )

    async def open(self) -> None:
        """Check the required programs, set up the hosts and network, and start all nodes."""
        config = self._config
        platform = self.platform
        services = {name: self.system.service_of(name) for name in self._nodes}

        self.file_watcher.attach(self.hosts, self._nodes.values())
        directories = self._list_working_directories()
        await platform.open_hosts(partial(platform.directories.protect, directories))
        await check_programs(
            self.hosts, services, with_tools=Backup in config.nemesis.required_actions
        )
        await check_upgrades(self.hosts, config)
        await check_fault_programs(self.hosts.controller_host, config.fault_programs, self.system)
        await platform.disks.select_backend(distinct_hosts(self.hosts))

        self.fabric = await platform.create_links()
        await upload_programs(list_uploads(config, self.hosts), self.run_directory)
        await self._open_network()
        await self._start_nodes()
        if self._options.sync_after_setup:
            for member in self._nodes.values():
                await platform.disks.sync_running_node(member)
        self.origin = time.monotonic_ns()
        self._start_monitoring_nodes()

    def _list_working_directories(self) -> set[str]:
        return list_working_directories(self._config)

    async def _open_network(self) -> None:
        await self.fabric.open()
        await self.network.open(self.fabric)

    async def _start_nodes(self) -> None:
        for node in self._nodes:
            self.system.service_of(node).node_addresses = self.network.addresses
        self._launcher.operator.check_upgrade_commands(self._nodes)
        startup = self.platform.startup(
            self.system,
            self.network,
            self._supervisor,
            self._launcher,
            self._probe,
            self.administrator,
            skips_setup=self.platform.is_restored,
        )
        await startup.run(self._nodes, self.hosts)
        if REMOVE_NODE in self._config.nemesis.required_operations:
            await self.administrator.verify_initial_members()
        self.network.share_ports()

    def _start_monitoring_nodes(self) -> None:
        """Start to poll each node's role, and to measure how long its process lives."""
        for member in self._nodes.values():
            self._circumstances.record_start(member.name)
            self._supervisor.run_in_background(
                poll_role(
                    member,
                    self.system,
                    self.network,
                    self.roles,
                    self.platform.role_interval_s,
                    self._adapter_failures,
                    self._role_timers.setdefault(member.name, PollTimer()),
                )
            )

    async def refresh_roles(self) -> None:
        """Ask each node for its role now, instead of relying on the latest poll."""
        await asyncio.gather(*(timer.demand_poll() for timer in self._role_timers.values()))

    async def close(self) -> None:
        """Stop all processes, and release the hosts and the reserved ports."""
        async with contextlib.AsyncExitStack() as cleanup:  # In reverse order, even after an error.
            cleanup.callback(self.platform.directories.close)
            cleanup.callback(self.network.release_ports)
            cleanup.push_async_callback(super().close)
            cleanup.push_async_callback(self.network.close)
            self._supervisor.close()
            self._relay_faults.close()

    # Starts

    async def start(self, node: NodeId, *, wait_until_ready: bool = False) -> ActionResult:
        """Restart a node; see `NodeStarter.start`."""
        return await self.starter.start(node, wait_until_ready=wait_until_ready)

    async def wait_until_stable(self) -> None:
        """Wait until nodes that started or exited recently either stay up or have failed."""
        await self.starter.wait_until_stable(
            self._config.recovery_time, self.has_disabling_disk_fault
        )

    async def restart_cut_off_nodes(self) -> None:
        """Start the nodes that exited while they were cut off, if all others are healthy now."""
        await self.starter.retry_postponed()

    def restarts_on_exit(self, node: NodeId) -> bool:
        """Return whether the plan has a node restarted automatically when it exits."""
        return bool(self.system.service_of(node).node_settings.restart_on_exit)

    def _is_held_back(self, member: ClusterMember) -> bool:
        """Return whether something other than a starting node itself may be delaying it."""
        if not self.origin:  # Nodes of later stages are down, but no node waits for them.
            return False
        # A triggered fault may be waiting for this start.
        return self.file_watcher.is_holding() or self._circumstances.is_hindered(member)

    # Exits

    async def _find_disk_trouble(self, member: ClusterMember, exit_code: int) -> DiskTrouble:
        return await self._disk_faults.find_trouble(member)

    async def _describe_port_conflict(self, member: ClusterMember) -> str:
        if member.process is None:
            with contextlib.suppress(InfrastructureError):  # `failed` reports a lost host.
                return await self.network.describe_port_conflict(member)
        return ""

    async def on_exit(
        self, member: ClusterMember, error: InfrastructureError, evidence: ExitEvidence
    ) -> None:
        """Report an unexpected exit, unless the platform's first start deals with it."""
        if hint := self._probe.describe_recent_probes(member):
            error = error.with_context(hint=hint)
        if self.origin or not self.platform.startup.handles_exits:
            await super().on_exit(member, error, evidence)
        else:
            await self._disconnect(member.name)

    def _add_circumstances(self, exit: NodeExit) -> NodeExit:
        node = exit.node
        member = self._nodes[node]
        circumstances = self._circumstances
        is_first_worker = member.incarnation == 1 and not circumstances.listens(node)
        return replace(
            exit,
            is_external=True,
            is_starting=node in self.starter.starting_nodes,
            may_be_signaled=circumstances.has_recent_command(),
            may_be_job=self.platform.has_unmarked_jobs and is_first_worker,
            membership=self.administrator.get_membership(node),
            restart_policy=self._find_restart_policy(node, exit.status),
            peers=circumstances.describe_peers(member),
            age=circumstances.measure_age(node),
        )

    def _find_restart_policy(self, node: NodeId, exit_status: int | None) -> RestartPolicy:
        restart_on_exit = self.system.service_of(node).node_settings.restart_on_exit
        if not restart_on_exit:
            return RestartPolicy.UNAVAILABLE if restart_on_exit is None else RestartPolicy.UNSET
        if self.platform.allows_restart(node, exit_status, self.starter.restart_counts[node]):
            return RestartPolicy.ALWAYS
        return RestartPolicy.EXHAUSTED

    def _follow_verdict(self, verdict: ExitVerdict) -> None:
        super()._follow_verdict(verdict)
        self.starter.follow(verdict)

    def collect_exit_record(self) -> ExitRecord:
        """Return the facts about the run's exits, with the nodes that are removed from it."""
        removed = tuple(filter(self.administrator.is_removed, self._nodes))
        return replace(super().collect_exit_record(), removed=removed)

    def list_lost_nodes(self) -> list[NodeId]:
        """Return the nodes that have exited, and that nothing restarts before the final reads."""
        crashed = self.failures.list_blamed_starts()
        return [
            node
            for node, member in self._nodes.items()
            if member.process is None
            and (
                (node, member.start_count) in crashed
                or node in self.starter.postponed_nodes
                or self._circumstances.is_dispensable(member)
            )
            and not self.restarts_on_exit(node)
        ]

    # Faults

    def record_action(self, action: Action) -> None:
        """Record that a fault action was applied. As in Docker, a start resets the restarts."""
        super().record_action(action)
        self._circumstances.record_action(action)
        if isinstance(action, StartNode):
            self.starter.restart_counts[action.node] = 0

    async def kill(self, node: NodeId) -> ActionResult:
        """Send SIGKILL to all processes of a node, and keep its ports reserved."""
        self.network.hold_ports(node)
        return await super().kill(node)

    async def _disconnect(self, node: NodeId) -> None:
        self.network.close_relays(node)

    def _apply_connection_fault(self, action: ConnectionFault) -> None:
        assert isinstance(action, ResetConnections), f"unknown action {action!r}"
        self._relay_faults.reset_connections(action)

    async def apply_link_fault(self, action: DropLinks | ShapeLinks) -> ActionResult:
        """Start disturbing the action's links, and look for connections that escape that."""
        result = await super().apply_link_fault(action)
        self._relay_faults.watch_for_bypasses(action)
        return result

    async def heal_link_fault(self, tag: str) -> ActionResult:
        """Heal a link fault or a connection fault. The result counts what it affected."""
        if result := self._relay_faults.end_reset(tag):
            self.link_fault_tags.discard(tag)
            return result
        return await self._relay_faults.add_bypasses(tag, await super().heal_link_fault(tag))

    async def wipe(self, node: NodeId) -> ActionResult:
        """Delete the data of a node that is down. The result counts the deleted files."""
        return await self.platform.disks.wipe(self._nodes[node])

    async def crash(self, node: NodeId, *, torn: bool) -> ActionResult:
        """Kill a node and discard its unsynced writes, or only some of them if `torn`."""
        disks = self.platform.disks
        if disks.no_power_failure_reason:
            return ActionResult(False, disks.no_power_failure_reason)
        killed = await self.kill(node)
        fraction = self._rng.random() if torn else 0.0
        lost = await disks.discard_unsynced(self._nodes[node], torn=torn, fraction=fraction)
        if not any(lost.values()) and not await has_data(self._nodes[node]):
            lost[WITHOUT_FILES] = 1
        return replace(killed, evidence=killed.evidence | lost)

    async def set_clock(self, action: ClockAction) -> ActionResult:
        """Shift, strobe or reset the clock that a node's program sees."""
        return await self.platform.clocks.set_clock(action, self._nodes[action.node])

    async def apply_disk_fault(self, action: DiskAction) -> ActionResult:
        """Slow down, fill or heal a node's disk. Corrupting a record is not supported."""
        if isinstance(action, CorruptRecord):
            return ActionResult(
                False,
                f"cannot corrupt a record: the file format of {self.system.name!r} is unknown",
            )
        return await self._disk_faults.apply(self._nodes[action.node], action)

    async def run_admin_action(self, action: ExternalSystemAction) -> ActionResult:
        """Apply an action that only external systems support, or raise InfrastructureError."""
        assert not isinstance(action, ExtensionAction), f"unknown action {action!r}"
        if isinstance(action, ConnectionFault):
            self._apply_connection_fault(action)
            self.link_fault_tags.add(action.tag)
            return ActionResult(True)
        if isinstance(action, StartCommand):
            return self._start_command(action)
        if isinstance(action, AwaitCommand):
            return await self._await_command(action)

        member = self._nodes[action.node]
        operator = self._launcher.operator
        if isinstance(action, CorruptFile):
            return await self._disk_faults.corrupt_file(member, action)
        if isinstance(action, FailDiskCalls):
            return await self._disk_faults.start_io_errors(member, action)
        if isinstance(action, Reconfigure):
            system = operator.build_reconfigured_system(member, action.options)
            await check_programs(self.hosts, {member.name: system.service_of(member.name)})
            return ActionResult(True, "", await operator.reconfigure(member, system))
        evidence = await operator.back_up_or_restore(action, member)
        if isinstance(action, RestoreBackup):
            await self.platform.disks.sync_mount(member)
        return ActionResult(True, "", evidence)

    def _start_command(self, action: StartCommand) -> ActionResult:
        def on_exit() -> None:
            self.roles.report_trigger(CLIENTS, command_ended_state(action.tag))
            self._circumstances.record_command_exit()

        urls = self.system.url_placeholders(self.network.get_advertised_addresses(CLIENTS))
        self._circumstances.record_command_start()
        self._launcher.operator.start_command(action, self.hosts.controller_host, urls, on_exit)
        return ActionResult(True)

    async def _await_command(self, action: AwaitCommand) -> ActionResult:
        try:
            evidence = await self._launcher.operator.wait_for_command(action.tag)
        except InfrastructureError as error:
            self.failures.add_node_failure(error.info)
            return ActionResult(False, str(error))
        return ActionResult(True, "", evidence)

    # Observation

    def view(self) -> ClusterView:
        """Return a snapshot of the cluster's state."""
        return replace(super().view(), runs_programs=True)

    async def check_health(self) -> dict[NodeId, str]:
        """Return why each running node that fails its health check does so.

        The `node-crashes` check reports the nodes that have exited.
        """
        running = [member for member in self._nodes.values() if member.is_active()]
        problems = await asyncio.gather(*map(self._probe.find_health_problem, running))
        return {
            member.name: problem
            for member, problem in zip(running, problems, strict=True)
            if problem
        }

    async def fetch_node_state(
        self, node: NodeId, timeout_s: float = RESPONSE_TIMEOUT_S
    ) -> NodeState | None:
        """Ask a node for its data; see `StateReader.fetch`."""
        return await self._states.fetch(self._nodes[node], timeout_s)

    async def fetch_final_state(self, node: NodeId) -> NodeState | None:
        """Return a node's state at the end of the run, or None if it never responds."""
        state = await self._states.fetch_final(self._nodes[node], RESPONSE_TIMEOUT_S)
        self.hung_nodes |= self._states.unreadable_nodes
        return state

    async def collect_metrics(self) -> dict[str, Any]:
        """Return the memory and traffic metrics, and the disk backend's name if one is used."""
        backend = self.platform.disks.backend
        return {**await super().collect_metrics(), **({"disk": backend} if backend else {})}

    def find_gaps(self) -> Sequence[Gap]:
        """Return gaps for unobserved leaders, disks, membership changes and unread replicas.

        Call `collect_notes` first.
        """
        voters = [
            node for node in self._nodes if self.system.service_of(node).capabilities.has_terms
        ]
        gaps = [*self._adapter_failures.find_gaps(voters), *self.administrator.find_gaps()]
        gaps += self.platform.disks.find_gaps()
        if self._has_lagging_replica():  # `convergence` reports it too, unless it is turned off.
            message = "the final reads were omitted, because a replica was still catching up"
            gaps.append(Gap(GapCode.CHECK_SKIPPED, message, "Increase `recovery_time`."))
        # The convergence check misses only the clients' nodes, and not those behind a router.
        covered = {*self.system.nodes, *self._circumstances.list_damaged_nodes()}
        if unread := self._states.unreadable_nodes - covered:
            message = f"`convergence` omitted {', '.join(sorted(unread))}, which could not be read"
            gaps.append(
                Gap(GapCode.CHECK_SKIPPED, message, "Look for the cause in the node's log.")
            )
        return tuple(gaps)

    async def collect_notes(self) -> Sequence[RunNote]:
        """Return notes for the user about problems that did not end the run.

        These are adapter methods that always failed, missing network isolation, automatic restarts,
        and outside services that the nodes could not reach.
        """
        notes = [*self._adapter_failures.notes(), *await super().collect_notes()]
        notes += self.platform.directories.notes
        notes += self.starter.restarter.notes()
        await self.platform.disks.collect_records()
        notes += self.platform.disks.list_notes()
        notes += await describe_stored_state(
            self.system,
            list(self._nodes.values()),
            self._launcher.plan_files,
            has_disk_faults=self.platform.disks.backend in BACKEND_MODULES,
        )
        if reason := self.platform.placement.no_isolation:
            message = f"nodes run without network namespaces: {reason}. {RELAY_WARNING}"
            return (*notes, RunNote(NoteCode.NO_NETWORK_ISOLATION, message))
        hints = await self.network.unreachable_service_hints(
            *distinct_hosts(self.hosts), self.hosts.controller_host
        )
        return (*notes, *(RunNote(NoteCode.SERVICE_UNREACHABLE, hint) for hint in hints))
