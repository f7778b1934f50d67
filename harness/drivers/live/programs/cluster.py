"""The live cluster of external programs, such as databases and the user's own services.

`ExternalCluster` applies faults and attributes failures. It delegates to:

- prerequisites.py: checks that programs are installed;
- `ExternalNetwork`: addresses, port reservations and routing;
- `ExternalLauncher`: builds and starts each process;
- `StartupSequence`: the first start, in dependency order;
- `ClusterAdministrator`: forms the cluster, and changes its members and its leader;
- `ReadinessProbe` and `poll_role`: query the running programs;
- `NodeSupervisor` and `AutoRestarter`: detect exits, and restart nodes;
- `CrashLoopDetector`: decides whether faults explain those exits.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.analysis.replica_lag import QUIET_PERIOD
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError, describe_exception
from weaklink.harness.base.fatal_signals import (
    PROGRAM_ERROR_SIGNALS,
    find_fatal_signal,
    may_be_refusal,
)
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.drivers.live.clocks.faketime import ExternalClocks
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.links.bypass_watch import BypassWatch
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.nodes.cluster import (
    RESPONSE_TIMEOUT_S,
    LiveCluster,
    wait_for_disk_fault_exit,
)
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.supervisor import AutoRestarter
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.backend_selection import select_fabric
from weaklink.harness.drivers.live.platforms.host import Host, RemoteHost, distinct_hosts
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHosts
from weaklink.harness.drivers.live.platforms.network_selection import select_network_class
from weaklink.harness.drivers.live.programs.adapter_calls import AdapterFailures
from weaklink.harness.drivers.live.programs.cluster_admin import ClusterAdministrator
from weaklink.harness.drivers.live.programs.crash_loops import (
    MAX_UNEXPLAINED_EXITS,
    CrashLoopDetector,
)
from weaklink.harness.drivers.live.programs.launcher import ExternalLauncher
from weaklink.harness.drivers.live.programs.prerequisites import (
    check_fault_programs,
    check_programs,
    check_upgrades,
)
from weaklink.harness.drivers.live.programs.probes import ReadinessProbe, poll_role
from weaklink.harness.drivers.live.programs.program_upload import upload_programs
from weaklink.harness.drivers.live.programs.startup import StartupSequence
from weaklink.harness.drivers.live.programs.working_directories import WorkingDirectories
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_protocols import SupportsStartHook, fetch_state
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.state_machine import make_node_state
from weaklink.nemesis.actions import (
    CLIENTS,
    DISK_CORRUPTED,
    DISK_FAILING,
    DISK_FULL,
    DISK_SLOW,
    REMOVE_NODE,
    THREADS_STALLING,
    Action,
    ActionResult,
    AwaitCommand,
    Backup,
    ClockAction,
    ClusterView,
    ConnectionFault,
    CorruptFile,
    CorruptRecord,
    DirectedLink,
    DiskAction,
    DropLinks,
    ExtensionAction,
    ExternalSystemAction,
    FailDiskCalls,
    HealDisk,
    KillNode,
    Reconfigure,
    ResetConnections,
    RestoreBackup,
    ShapeLinks,
    StallAction,
    StartCommand,
    StartNode,
    TerminateNode,
    command_ended_state,
)

FINAL_DUMP_TIMEOUT_S = 20.0
FINAL_DUMP_RETRY_DELAY_S = 0.5
CRASH_LOOP_TIMEOUT_S = 60.0  # How long to watch nodes that keep exiting at the end of a run.
CRASH_LOOP_POLL_INTERVAL_S = 0.25
ROLE_INTERVAL_S = 0.25  # The time between two queries for a node's role.

RESTART_HINT = "If a service manager restarts it in production, set `restart: always`"
RELAY_WARNING = (
    "Partitions use TCP relays instead, which programs bypass if they learn each other's real "
    "addresses"
)
_SIGNAL_DELAY_S = 2.0  # How long a node that a command has signaled may take to be seen as dead.
# The startup timeout expires only while a node has its peers.
_UNRELATED_TO_PEERS = (ErrorCode.PORT_IN_USE, ErrorCode.NODE_START_TIMEOUT)


class ExternalCluster(LiveCluster):
    """A cluster whose nodes are external programs.

    A back end for another kind of hosts is a subclass. It overrides the `_create_...` methods, and
    the classes of the parts below.
    """

    _clocks_class = ExternalClocks
    _disks_class = ExternalDisks
    _working_directories_class = WorkingDirectories
    _launcher_class = ExternalLauncher
    _startup_class = StartupSequence
    _skips_setup = False  # Whether the nodes' files already have the effects of the jobs.
    # A program's dump has no log, and its backlog may move in bursts.
    _quiet_period_s = QUIET_PERIOD / SECOND

    def __init__(self, config: DriverConfig, directory: Path, options: LiveOptions) -> None:
        super().__init__(config, directory, options)
        system = config.system
        assert isinstance(system, ExternalSystem)
        self.system = system
        self._max_replica_stall = system.capabilities.max_replica_stall
        self.network = self._create_network()
        self._bypass_watches: dict[str, BypassWatch] = {}  # By the tag of a link fault.
        self._clocks = self._clocks_class(config.nemesis)
        self._disks = self._disks_class(
            config.nemesis, options, needs_ordered_writes=system.capabilities.needs_ordered_writes
        )
        self._adapter_failures = AdapterFailures()
        self._launcher = self._launcher_class(
            config,
            system,
            self.network,
            self._disks,
            self._clocks,
            self.node_faults,
            self._adapter_failures,
        )
        # During the first start, nodes of later stages are down, but no node waits for them.
        self._probe = ReadinessProbe(
            system,
            self.network,
            lambda member: bool(self.origin) and self._is_held_back(member),
            backs_off=not self.is_sandboxed,
        )
        self.administrator = ClusterAdministrator(
            system,
            self._nodes,
            self.network,
            self._launcher,
            self._probe,
            self.view,
            self._adapter_failures,
            self._supervisor.run_in_background,
        )
        self._restarter = AutoRestarter(self._supervisor, self._restart_after_exit)
        self._crash_loops = CrashLoopDetector(config.recovery_time / SECOND)
        self.run_directory = directory
        self._working_directories = self._working_directories_class(directory)
        self._reset_counts: dict[str, int] = {}  # Of connections, by the tag of the active fault.
        self._monitored_starts: list[ClusterMember] = []
        self._starting_nodes: set[NodeId] = set()  # Restarted, and not yet accepting connections.
        self._faulty_links: dict[str, Sequence[DirectedLink]] = {}  # By the tag of the fault.
        self._unreadable_nodes: set[NodeId] = set()  # Running, but without a final state.
        self._unexplained_exits: dict[NodeId, Gap] = {}  # Of nodes that were leaving or joining.
        # These two describe a node's latest process, so a start clears them.
        self._absent_exits: dict[NodeId, ErrorInfo] = {}  # It exited while leaving or joining.
        self._cut_off_exits: set[NodeId] = set()  # It exited while it may have lacked its peers.
        # By node with an active `io-error` fault: whether the heal has to restart it.
        self._awaits_disk_heal: dict[NodeId, bool] = {}
        self._recent_commands = 0  # Those of `exec` faults, which may signal any node.

    async def open(self) -> None:
        """Check the required programs, set up the hosts and network, and start all nodes."""
        config = self._config
        system = self.system
        services = {name: system.service_of(name) for name in self._nodes}

        self.file_watcher.attach(self.hosts, self._nodes.values())
        await self._open_hosts()
        await check_programs(
            self.hosts, services, with_tools=Backup in config.nemesis.required_actions
        )
        await check_upgrades(self.hosts, config)
        await check_fault_programs(self.hosts.controller_host, config.fault_programs, system)
        await self._disks.select_backend(distinct_hosts(self.hosts))

        self.fabric = await self._create_fabric()
        await upload_programs(self._list_uploads(), self.run_directory)
        await self._open_network()
        await self._start_nodes()
        if self._options.sync_after_setup:
            for member in self._nodes.values():
                await self._disks.sync_running_node(member)
        self.origin = time.monotonic_ns()
        self._start_monitoring_nodes()

    async def _open_network(self) -> None:
        await self.fabric.open()
        await self.network.open(self.fabric)

    async def _start_nodes(self) -> None:
        for node in self._nodes:
            self.system.service_of(node).node_addresses = self.network.addresses
        self._launcher.operator.check_upgrade_commands(self._nodes)
        startup = self._startup_class(
            self.system,
            self.network,
            self._supervisor,
            self._launcher,
            self._probe,
            self.administrator,
            skips_setup=self._skips_setup,
        )
        await startup.run(self._nodes, self._job_host)
        if REMOVE_NODE in self._config.nemesis.required_operations:
            await self.administrator.verify_initial_members()
        self.network.share_ports()

    def _choose_role_interval_s(self) -> float:
        return ROLE_INTERVAL_S

    def _start_monitoring_nodes(self) -> None:
        """Start to poll each node's role, and to watch for crash loops."""
        role_interval_s = self._choose_role_interval_s()
        for member in self._nodes.values():
            self._crash_loops.record_start(member.name, time.monotonic())
            self._supervisor.run_in_background(
                poll_role(
                    member,
                    self.system,
                    self.network,
                    self.roles,
                    role_interval_s,
                    self._adapter_failures,
                )
            )

    def _create_network(self) -> ExternalNetwork:
        return select_network_class(self.hosts)(self._config, self.hosts, self._nodes)

    async def _create_fabric(self) -> NetworkFabric:
        return await select_fabric(
            self._config, self.hosts, self._options, self.secret, self.failed
        )

    async def _open_hosts(self) -> None:
        self._working_directories.protect(self._list_working_directories())
        await self.hosts.open()

    @property
    def _job_host(self) -> Host:
        return self.hosts.controller_host

    def _list_system_versions(self) -> list[ExternalSystem]:
        """Return the plan's system, and each system that an upgrade turns it into."""
        config = self._config
        upgraded = (config.reconfigure(node, options) for node, options in config.upgrades)
        return [system for system in (self.system, *upgraded) if isinstance(system, ExternalSystem)]

    def _list_uploads(self) -> dict[RemoteHost, set[str]]:
        """Return the local paths that each remote host needs, also after upgrades."""
        uploads: dict[RemoteHost, set[str]] = {}
        for system in self._list_system_versions():
            for node, host in self.hosts.by_node.items():
                if isinstance(host, RemoteHost):
                    settings = system.service_of(node).node_settings
                    uploads.setdefault(host, set()).update({*settings.uploads, settings.cwd} - {""})
        return uploads

    def _list_working_directories(self) -> set[str]:
        """Return the user's directories in which nodes and jobs run, also after upgrades."""
        directories = {
            system.service_of(name).node_settings.cwd
            for system in self._list_system_versions()
            for stage in system.startup_stages()
            for name in stage
        }
        return directories - {""}

    async def close(self) -> None:
        """Stop all processes, and release the hosts and the reserved ports."""
        async with contextlib.AsyncExitStack() as cleanup:  # In reverse order, even after an error.
            cleanup.callback(self._working_directories.close)
            cleanup.callback(self.network.release_ports)
            cleanup.push_async_callback(super().close)
            cleanup.push_async_callback(self.network.close)
            self._supervisor.close()
            for watch in self._bypass_watches.values():
                watch.cancel()

    async def start(self, node: NodeId, *, wait_until_ready: bool = False) -> ActionResult:
        """Restart a node, and wait until it accepts connections.

        With `wait_until_ready`, also wait until it serves requests. Returns with `is_starting` once
        another fault may hold the node back, so that the start does not delay its heal. If a fault
        has reconfigured the node, the result includes its new version.
        """
        if self.administrator.is_removed(node):  # Without its data, it could found a new cluster.
            return ActionResult(False, f"{node} was removed from the cluster")
        member = self._nodes[node]
        self._crash_loops.record_start(node, time.monotonic())
        self._starting_nodes.add(node)
        self._absent_exits.pop(node, None)
        self._cut_off_exits.discard(node)
        if node in self._awaits_disk_heal:
            self._awaits_disk_heal[node] = False
        try:
            await self._supervisor.spawn(member, self._launcher)
            if self.system.service_of(node).implements(SupportsStartHook):
                self._supervisor.run_in_background(self.administrator.prepare_restarted_node(node))
            is_starting = self._is_held_back(member) or not await self._wait_until_up(member)
            if is_starting:
                self._supervisor.run_in_background(self._monitor_start(member, member.incarnation))
            else:
                self._starting_nodes.discard(node)
        except InfrastructureError as error:
            await self._abandon_start(member, error)
            raise
        if wait_until_ready and not is_starting:
            is_starting = not await self._probe.wait_for_restart(
                member, until_serving=True, should_stop=partial(self._is_held_back, member)
            )
        version = await self._launcher.operator.fetch_version(member, "is")
        return ActionResult(True, "", version, is_starting=is_starting)

    async def _restart_after_exit(self, node: NodeId) -> None:
        """Restart a node that has exited, and record a failure if it then stays down."""
        try:
            await self.start(node)
        except InfrastructureError as error:
            # The supervisor reports another exit, which schedules a new attempt.
            if error.code == ErrorCode.NODE_START_FAILED:
                return
            if self._nodes[node].killed or self.has_disabling_disk_fault(node):
                return
            if error.code == ErrorCode.NODE_START_TIMEOUT:
                self._add_node_failure(error.info)
            else:
                self.infrastructure_errors.append(error.info)

    async def finish_start(self, action: StartNode) -> None:
        """Continue the wait of a `start` that returned early, unless a fault is waiting."""
        member = self._nodes[action.node]
        wait = partial(self._probe.wait_for_restart, member, should_stop=self._has_waiting_fault)
        await wait(until_serving=False)
        if action.wait_until_ready:
            await wait(until_serving=True)

    async def _wait_until_up(self, member: ClusterMember) -> bool:
        """Wait until a node accepts connections, or return False if another fault intervenes.

        That fault may take away a peer that the node needs.
        """
        return await self._probe.wait_until_up(member, stop_if_blocked=True)

    def _has_waiting_fault(self) -> bool:
        """Return whether a node is being held until the nemesis injects a fault."""
        return False

    async def wait_until_ready(self, node: NodeId, timeout_s: float | None = None) -> None:
        """Wait until a restarted node passes the readiness checks of its first start.

        Raises:
            InfrastructureError: If the node exits for good, or is not ready after `timeout_s`
                seconds. The default is the node's startup timeout.
        """
        member = self._nodes[node]
        timeout_s = timeout_s or self.system.service_of(node).node_settings.startup_timeout_s
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while True:
                    try:
                        return await self._probe.wait_until_ready(member)
                    except InfrastructureError:
                        if not self.restarts_on_exit(node):
                            raise
                    await asyncio.sleep(CRASH_LOOP_POLL_INTERVAL_S)
        event = f"was not ready within {timeout_s:g} s of its restart"
        raise await member.make_error(ErrorCode.NODE_START_TIMEOUT, event)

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

    def restarts_on_exit(self, node: NodeId) -> bool:
        """Return whether the plan has a node restarted automatically when it exits."""
        return bool(self.system.service_of(node).node_settings.restart_on_exit)

    async def _monitor_start(self, member: ClusterMember, incarnation: int) -> None:
        """Record a failure if a restarted node never accepts connections.

        `incarnation` is the node's start count at that restart. Nothing is recorded if the node has
        since been killed or started again.
        """
        self._monitored_starts.append(member)
        try:
            await self._probe.wait_until_up(member)
            self._starting_nodes.discard(member.name)
        except InfrastructureError as error:
            if member.incarnation == incarnation and not member.killed:
                await self._abandon_start(member, error)
                if not self.has_disabling_disk_fault(member.name):
                    await self.record_node_failure(member.name, error)
        finally:
            self._monitored_starts.remove(member)

    async def _abandon_start(self, member: ClusterMember, error: InfrastructureError) -> None:
        """Kill a node that failed to start, and note whether a disk fault was the cause."""
        # If the supervisor has explained this exit, a restart may have cleared the evidence since.
        if error.code == ErrorCode.NODE_START_FAILED and member.stopping_disk_fault:
            return
        await self._supervisor.abandon(member, error)
        fault = await self._launcher.find_stopping_disk_fault(member, 0)
        if fault != DISK_FAILING:
            member.stopping_disk_fault = fault
        elif error.code != ErrorCode.NODE_START_FAILED and member.name in self._awaits_disk_heal:
            member.stopping_disk_fault = fault  # It has not exited, so `_on_exit` is not called.
            self._awaits_disk_heal[member.name] = True

    async def _on_exit(self, member: ClusterMember, error: InfrastructureError | None) -> None:
        """Handle an unexpected exit. After an I/O error, restart the node once its disk works."""
        await super()._on_exit(member, error)
        if member.stopping_disk_fault != DISK_FAILING:
            return
        message = f"node {member.name} exited, which is allowed after an I/O error"
        self._add_note(member.name, NoteCode.IO_ERROR_EXIT, message)
        if member.name in self._awaits_disk_heal:
            self._awaits_disk_heal[member.name] = True
        else:
            self._restarter.schedule_uncounted(member)

    async def _has_unusable_disk(self, node: NodeId) -> bool:
        if await super()._has_unusable_disk(node):
            return True
        return bool(await self._launcher.find_stopping_disk_fault(self._nodes[node], 0))

    def _is_held_back(self, member: ClusterMember) -> bool:
        """Return whether a starting node is paused or slowed down, or may lack its peers."""
        if self.file_watcher.is_holding():  # The triggered fault may be waiting for this start.
            return True
        slowdowns = {(member.name, DISK_SLOW), (member.name, THREADS_STALLING)}
        is_slow = not slowdowns.isdisjoint(self.node_faults.active)
        return member.paused or is_slow or self._lacks_peers(member)

    def _lacks_peers(self, member: ClusterMember) -> bool:
        """Return whether any peer may be unreachable. A starting node may need any of them."""
        return bool(self.link_fault_tags or self._list_absent_peers(member))

    def _list_absent_peers(self, member: ClusterMember) -> set[NodeId]:
        """Return the other nodes that are down or paused."""
        absent = set()
        for peer in self._nodes.values():
            is_running = peer.is_active() and not peer.killed
            if peer is not member and not is_running and not self._is_dispensable(peer):
                absent.add(peer.name)
        return absent

    def _is_cut_off(self, member: ClusterMember) -> bool:
        """Return whether a node has lost something without which a correct program may exit.

        A running node needs a majority of its replicas, and may need any other service that
        listens on a port. The loss of a minority is what replicas exist to survive.
        """
        node = member.name
        if node in self._starting_nodes or self.link_fault_tags - self._faulty_links.keys():
            return self._lacks_peers(member)  # The links of a connection fault are not known.
        lost = set(filter(self._listens, self._list_absent_peers(member)))
        for tag in self.link_fault_tags:
            for link in self._faulty_links[tag]:
                if node in link:
                    lost |= set(link) - {node, CLIENTS}
        replicas = self.view().list_replicas(node)
        return not lost.issubset(replicas) or 2 * len(lost) >= len(replicas)

    def _is_crash(self, node: NodeId, exit_status: int | None) -> bool:
        """Return whether a node died of a fatal signal that no fault has sent or caused."""
        fatal_signal = find_fatal_signal(exit_status)
        if fatal_signal is None:
            return False
        if fatal_signal not in PROGRAM_ERROR_SIGNALS:
            return not self._may_have_been_signaled(node)
        return not (node in self._list_damaged_nodes() and may_be_refusal(exit_status))

    def _may_have_been_signaled(self, node: NodeId) -> bool:
        return self._recent_commands > 0

    def _on_command_exit(self, tag: str) -> None:
        def forget_command() -> None:
            self._recent_commands -= 1

        self.roles.report_trigger(CLIENTS, command_ended_state(tag))
        asyncio.get_running_loop().call_later(_SIGNAL_DELAY_S, forget_command)

    def _list_damaged_nodes(self) -> set[NodeId]:
        return {node for node, fault in self.node_faults.active if fault == DISK_CORRUPTED}

    def _is_dispensable(self, member: ClusterMember) -> bool:
        """Return whether a node is in a damaged minority, and no fault is holding it down.

        It may never return, so its absence must not excuse the failures of other nodes.
        """
        damaged = self._list_damaged_nodes()
        return (
            member.name in damaged
            and not (member.killed or member.paused)
            and self.view().is_minority(damaged, among_peers_of=member.name)
        )

    def list_lost_nodes(self) -> list[NodeId]:
        """Return the nodes of a damaged minority that have exited, and are not restarted."""
        return [
            node
            for node, member in self._nodes.items()
            if member.process is None
            and self._is_dispensable(member)
            and not self.restarts_on_exit(node)
        ]

    async def record_node_failure(self, node: NodeId, error: InfrastructureError) -> None:
        """Handle a node that crashed or did not start, as described by `error`.

        If the plan sets `restart_on_exit`, an exited node is restarted. A fatal signal is recorded
        against the node even then.
        """
        exit_status = error.info.fields.get("exit_status")
        if not self._is_crash(node, exit_status):
            if self.administrator.is_full_member(node):
                await self._record_exit(node, error)
            elif error.code == ErrorCode.NODE_CRASHED:
                self._record_absent_exit(node, error.info)
            elif error.code == ErrorCode.NODE_START_FAILED:
                self._absent_exits.setdefault(node, error.info)
        elif error.code == ErrorCode.NODE_CRASHED:  # A failed start reports the same exit again.
            self._add_node_failure(error.info)
            if self._decide_restart(node, exit_status):
                self._restarter.schedule(self._nodes[node])

    def _record_absent_exit(self, node: NodeId, error: ErrorInfo) -> None:
        """Record the exit of a node that is leaving or joining. Its fault starts it again.

        A program may exit because it was removed, or because it cannot reach a member to join.
        Neither explains a panic or an uncaught exception, but a log is no proof of a defect.
        """
        if node in self._list_damaged_nodes():
            self._note_damaged_exit(node, error)
            return
        self._absent_exits[node] = error
        is_joining = self.administrator.is_joining(node)
        message = f"{node} exited while it was {'joining' if is_joining else 'leaving'} the cluster"
        crash_report = error.fields.get("fatal_error")
        if crash_report:
            message += f": {crash_report}"
        if crash_report or (is_joining and not self._lacks_peers(self._nodes[node])):
            self._unexplained_exits.setdefault(node, _make_exit_gap(node, message, error))
        else:
            self._add_note(node, NoteCode.ABSENT_NODE_EXITED, f"{message}, which is allowed")

    async def _record_exit(self, node: NodeId, error: InfrastructureError) -> None:
        """Restart a node that exited or did not start, or else record its failure.

        A node with damaged files may exit. Two cases count as infrastructure errors, which make the
        run unknown: another program took the node's port, or the node was cut off.
        """
        member = self._nodes[node]
        if member.process is None:
            # A lost host is reported through `failed`.
            with contextlib.suppress(InfrastructureError):
                if conflict := await self.network.describe_port_conflict(member):
                    error = InfrastructureError(
                        f"{conflict} while {node} was down: {error.info.message}",
                        code=ErrorCode.PORT_IN_USE,
                        **error.info.fields,
                    )

        restarts = self._decide_restart(node, error.info.fields.get("exit_status"))
        if node in self._list_damaged_nodes() and error.code != ErrorCode.PORT_IN_USE:
            self._note_damaged_exit(node, error.info)
            if member.process is None and restarts:
                self._restarter.schedule(member)
            return

        # A failed start reports its exit a second time, when the peers may have returned.
        was_cut_off = node in self._cut_off_exits or self._is_cut_off(member)
        is_unable_to_start = node in self._starting_nodes and not was_cut_off
        if (
            member.process is None
            and restarts is False
            and error.code != ErrorCode.NODE_START_TIMEOUT
            and not is_unable_to_start
        ):
            hints = filter(None, (error.info.fields.get("hint"), RESTART_HINT))
            error = error.with_context(hint="\n".join(hints))
        if member.process is None and restarts:
            is_clean = error.info.fields.get("exit_status") == 0
            self._restarter.schedule(member, is_clean=is_clean)
            if is_clean:
                self._crash_loops.record_clean_exit(node)
            else:
                self._check_crash_loop(node, error)
        elif error.code in _UNRELATED_TO_PEERS or not was_cut_off:
            await super().record_node_failure(node, error)
        else:
            context = "other nodes were down or partitioned at the time"
            self.infrastructure_errors.append(error.info.with_context(context, peers_down=True))
            self._cut_off_exits.add(node)

    async def restart_cut_off_nodes(self) -> None:
        """Start the nodes that exited while they were cut off, if all others are healthy now.

        They start in the stages of the first start, so they cannot excuse each other. A node that
        exits again fails the run. Any other outcome leaves it unknown, because of the first exit.
        """
        exited = {node for node in self._cut_off_exits if self._nodes[node].process is None}
        if not exited or not await self._are_others_healthy(exited):
            return
        for stage in self.system.startup_stages():
            starts = [
                asyncio.create_task(self._start_again(node)) for node in stage if node in exited
            ]
            try:
                await asyncio.gather(*starts)
            except InfrastructureError as error:
                node = error.info.fields.get("node", "")
                if (
                    error.code == ErrorCode.NODE_START_FAILED
                    and node not in self._list_damaged_nodes()
                ):
                    if not await self.network.describe_port_conflict(self._nodes[node]):
                        context = "started again after all faults had ended"
                        self._add_node_failure(error.info.with_context(context))
                return
            finally:
                for start in starts:
                    start.cancel()

    async def _start_again(self, node: NodeId) -> None:
        await self.start(node)
        self._starting_nodes.add(node)  # It may open its port before it reads its data.
        await self.wait_until_ready(node)

    async def _are_others_healthy(self, exited: set[NodeId]) -> bool:
        """Return whether no fault is active, and all nodes but `exited` are ready members."""
        others = [member for node, member in self._nodes.items() if node not in exited]
        if self._has_disturbing_fault() or self._has_stalls():
            return False
        if not all(peer.is_active() for peer in others):
            return False
        if not all(map(self.administrator.is_full_member, self._nodes)):
            return False
        try:
            for peer in others:
                await self.wait_until_ready(peer.name)
        except InfrastructureError:
            return False
        return True

    def _note_damaged_exit(self, node: NodeId, error: ErrorInfo) -> None:
        message = f"{error.message}, which is allowed after `corrupt-file`"
        detail = error.fields.get("fatal_error") or f"see {node}/node.log"
        self._add_note(node, NoteCode.DAMAGED_NODE_EXITED, f"{message}: {detail}")

    def _decide_restart(self, node: NodeId, exit_status: int | None) -> bool | None:
        """Return whether to restart a node that exited.

        False and None both mean no. With False, the error advises the user to set `restart`.
        """
        return self.system.service_of(node).node_settings.restart_on_exit

    def _check_crash_loop(self, node: NodeId, error: InfrastructureError) -> None:
        """Count an exit of `node`, and record a failure if the node is in a crash loop.

        A crash loop is a series of exits that no injected fault explains. `error` describes the
        latest exit. A loop caused by a port conflict counts as an infrastructure error instead.
        """
        if self._has_disturbing_fault():
            self._crash_loops.record_fault(time.monotonic())
        elif self._has_stalls():
            self._crash_loops.record_stall(time.monotonic())
        if not self._crash_loops.record_exit(node, time.monotonic()):
            return
        if error.code == ErrorCode.PORT_IN_USE:
            self.infrastructure_errors.append(error.info)
            return
        message = (
            f"crash loop: {error.info.message}, and no fault explains "
            f"{MAX_UNEXPLAINED_EXITS + 1} of its exits"
        )
        self._add_node_failure(ErrorInfo(ErrorCode.CRASH_LOOP, message, error.info.fields))

    def _has_disturbing_fault(self) -> bool:
        """Return whether any active fault could explain why a healthy node exits.

        Network, clock and disk faults count, and so does a paused node. A killed node counts only
        if it has a port that other nodes may connect to.
        """
        if self.link_fault_tags:
            return True
        for node, fault in self.node_faults.active:
            if fault == THREADS_STALLING:
                continue
            if fault != DISK_CORRUPTED:
                return True
            # Corruption matters only while a node that the others need is not running.
            corrupted = self._nodes[node]
            if not corrupted.is_active() and not self._is_dispensable(corrupted):
                return True
        return any(
            member.paused or (member.killed and self._listens(name))
            for name, member in self._nodes.items()
        )

    def _has_stalls(self) -> bool:
        return any(fault == THREADS_STALLING for _, fault in self.node_faults.active)

    def _listens(self, node: NodeId) -> bool:
        return bool(self.network.addresses[node].ports)

    def record_action(self, action: Action) -> None:
        """Record that a fault action was applied, so that later node exits can be excused.

        An exit that follows a fault does not count toward a crash loop. Stopping or starting a node
        that has no ports excuses nothing, because no other node connects to that node.
        """
        super().record_action(action)
        if isinstance(action, DropLinks | ShapeLinks):
            self._faulty_links[action.tag] = action.links
        if isinstance(action, StallAction):
            self._crash_loops.record_stall(time.monotonic())
        elif not isinstance(action, KillNode | TerminateNode | StartNode) or self._listens(
            action.node
        ):
            self._crash_loops.record_fault(time.monotonic())

    async def wait_until_stable(self) -> None:
        """Wait until nodes that started or exited recently either stay up or have failed."""
        while any(  # noqa: ASYNC110 (the startup timeout ends the wait)
            not (self._is_held_back(member) or self.has_disabling_disk_fault(member.name))
            for member in self._monitored_starts
        ):
            await asyncio.sleep(CRASH_LOOP_POLL_INTERVAL_S)
        deadline = time.monotonic() + self._crash_loops.aftermath_s + CRASH_LOOP_TIMEOUT_S
        while self._crash_loops.is_undecided(time.monotonic()):
            if time.monotonic() > deadline:
                return
            await asyncio.sleep(CRASH_LOOP_POLL_INTERVAL_S)

    # Faults

    async def kill(self, node: NodeId) -> ActionResult:
        """Send SIGKILL to all processes of a node, and keep its ports reserved."""
        self.network.hold_ports(node)
        return await super().kill(node)

    async def _disconnect(self, node: NodeId) -> None:
        self.network.close_relays(node)

    def _apply_connection_fault(self, action: ConnectionFault) -> None:
        assert isinstance(action, ResetConnections), f"unknown action {action!r}"
        self._reset_counts[action.tag] = self.network.reset_connections(action.links)

    async def apply_link_fault(self, action: DropLinks | ShapeLinks) -> ActionResult:
        """Start disturbing the action's links, and look for connections that escape that."""
        result = await super().apply_link_fault(action)
        if watch := self.network.watch_for_bypasses(action.links):
            self._bypass_watches[action.tag] = watch
        return result

    async def heal_link_fault(self, tag: str) -> ActionResult:
        """Heal a link fault or a connection fault. The result counts what it affected."""
        if watch := self._bypass_watches.pop(tag, None):
            result = await super().heal_link_fault(tag)
            if bypassed := await watch.finish():
                return replace(result, evidence={**result.evidence, "bypassed": bypassed})
            return result
        if tag not in self._reset_counts:
            return await super().heal_link_fault(tag)
        self.link_fault_tags.discard(tag)
        count = self._reset_counts.pop(tag)
        return ActionResult(True, "", {"connections": count} if count else {})

    async def wipe(self, node: NodeId) -> ActionResult:
        """Delete the data directory of a node that is down. The result counts the deleted files."""
        member = self._nodes[node]
        assert member.process is None
        return ActionResult(
            True,
            "",
            {"files": await member.host.call(host_files.remove_directory, member.data_dir)},
        )

    async def crash(self, node: NodeId, *, torn: bool) -> ActionResult:
        """Kill a node and discard its unsynced writes, or only some of them if `torn`."""
        killed = await self.kill(node)
        fraction = self._rng.random() if torn else 0.0
        lost = await self._disks.discard_unsynced(self._nodes[node], torn=torn, fraction=fraction)
        return replace(killed, evidence=killed.evidence | lost)

    async def set_clock(self, action: ClockAction) -> ActionResult:
        """Shift, strobe or reset the clock that a node's program sees."""
        return await self._clocks.set_clock(action, self._nodes[action.node])

    async def apply_disk_fault(self, action: DiskAction) -> ActionResult:
        """Slow down, fill or heal a node's disk. Corrupting a record is not supported."""
        if isinstance(action, CorruptRecord):
            return ActionResult(
                False,
                f"cannot corrupt a record: the file format of {self.system.name!r} is unknown",
            )
        if isinstance(action, HealDisk) and action.fault == DISK_FAILING:
            return await self._heal_io_errors(self._nodes[action.node])
        return await super().apply_disk_fault(action)

    async def _start_io_errors(self, action: FailDiskCalls) -> ActionResult:
        self.node_faults.record(action)  # The node may exit before its host confirms the fault.
        self._awaits_disk_heal[action.node] = False
        await self._disks.start_io_errors(self._nodes[action.node], action)
        return ActionResult(True)

    async def _heal_io_errors(self, member: ClusterMember) -> ActionResult:
        """End a node's I/O errors. If the result has "ended", the caller must restart the node."""
        evidence = {}
        if count := await self._disks.stop_io_errors(member):
            evidence["failed"] = count
            await wait_for_disk_fault_exit(member)
            await self.wait_for_exit_reports()
        if self._awaits_disk_heal.pop(member.name):
            evidence["ended"] = 1
        return ActionResult(True, "", evidence)

    async def _corrupt_file(self, action: CorruptFile) -> ActionResult:
        if (action.node, DISK_FULL) in self.node_faults.active:
            return ActionResult(False, f"{action.node}'s disk is full")
        if (action.node, DISK_FAILING) in self.node_faults.active:
            return ActionResult(False, f"{action.node}'s disk is failing")
        await self.sync_remote_logs()  # The damage must not excuse lines that were logged earlier.
        if evidence := await self._disks.corrupt_file(self._nodes[action.node], action):
            return ActionResult(True, "", evidence)
        return ActionResult(False, f"{action.node} has no data in files that match {action.files}")

    async def run_admin_action(self, action: ExternalSystemAction) -> ActionResult:
        """Apply an action that only external systems support, or raise InfrastructureError."""
        assert not isinstance(action, ExtensionAction), f"unknown action {action!r}"
        if isinstance(action, CorruptFile):
            return await self._corrupt_file(action)
        if isinstance(action, FailDiskCalls):
            return await self._start_io_errors(action)
        if isinstance(action, ConnectionFault):
            self._apply_connection_fault(action)
            self.link_fault_tags.add(action.tag)
            return ActionResult(True)
        operator = self._launcher.operator
        if isinstance(action, StartCommand):
            urls = self.system.url_placeholders(self.network.get_advertised_addresses(CLIENTS))
            on_exit = partial(self._on_command_exit, action.tag)
            self._recent_commands += 1
            operator.start_command(action, self.hosts.controller_host, urls, on_exit)
            return ActionResult(True)
        if isinstance(action, AwaitCommand):
            try:
                return ActionResult(True, "", await operator.wait_for_command(action.tag))
            except InfrastructureError as error:
                self.node_failures.append(error.info)
                return ActionResult(False, str(error))
        member = self._nodes[action.node]
        if not isinstance(action, Reconfigure):
            evidence = await operator.back_up_or_restore(action, member)
            if isinstance(action, RestoreBackup):
                await self._disks.sync_mount(member)
            return ActionResult(True, "", evidence)
        system = operator.build_reconfigured_system(member, action.options)
        await check_programs(self.hosts, {member.name: system.service_of(member.name)})
        return ActionResult(True, "", await operator.reconfigure(member, system))

    # Observation

    def view(self) -> ClusterView:
        """Return a snapshot of the cluster's state."""
        return replace(super().view(), runs_programs=True)

    async def fetch_node_state(
        self, node: NodeId, timeout_s: float = RESPONSE_TIMEOUT_S
    ) -> NodeState | None:
        """Ask a node for its data, or return None if the system's adapter does not support that.

        Raises:
            InfrastructureError: If the query fails or times out.
        """
        try:
            return await self._query_node_state(node, timeout_s)
        except Exception as error:
            event = f"did not report its state ({describe_exception(error).message})"
            raise await self._nodes[node].make_error(ErrorCode.DUMP_FAILED, event) from error

    async def _query_node_state(self, node: NodeId, timeout_s: float) -> NodeState | None:
        async with asyncio.timeout(timeout_s):
            state = await fetch_state(self.system, self.network.addresses[node])
        return None if state is None else make_node_state([], state)

    async def fetch_final_state(self, node: NodeId) -> NodeState | None:
        """Return a node's state at the end of the run, retrying while it may still be recovering.

        Returns None if the node never responds. The checker then reports the missing state.
        """
        deadline = time.monotonic() + FINAL_DUMP_TIMEOUT_S
        while time.monotonic() < deadline and self._nodes[node].process is not None:
            with self._adapter_failures.catch("dump", node):
                return await self._query_node_state(node, RESPONSE_TIMEOUT_S)
            await asyncio.sleep(FINAL_DUMP_RETRY_DELAY_S)
        if self._nodes[node].process is not None:
            self._unreadable_nodes.add(node)
            self.hung_nodes.add(node)
        return None

    async def collect_metrics(self) -> dict[str, Any]:
        """Return the memory and traffic metrics, and the disk backend's name if one is used."""
        backend = {"disk": self._disks.backend} if self._disks.backend else {}
        return {**await super().collect_metrics(), **backend}

    def find_gaps(self) -> Sequence[Gap]:
        """Return gaps for unobserved leaders, membership changes and unread replicas."""
        voters = [
            node for node in self._nodes if self.system.service_of(node).capabilities.has_terms
        ]
        gaps = [*self._adapter_failures.find_gaps(voters), *self._find_exit_gaps()]
        gaps += self._find_crash_loop_gaps()
        gaps += self.administrator.find_gaps()
        if self._has_lagging_replica():  # `convergence` reports it too, unless it is turned off.
            message = "the final reads were omitted, because a replica was still catching up"
            gaps.append(Gap(GapCode.CHECK_SKIPPED, message, "Increase `recovery_time`."))
        # The convergence check misses only the clients' nodes, and not those behind a router.
        if unread := self._unreadable_nodes - set(self.system.nodes) - self._list_damaged_nodes():
            message = f"`convergence` omitted {', '.join(sorted(unread))}, which could not be read"
            gaps.append(
                Gap(GapCode.CHECK_SKIPPED, message, "Look for the cause in the node's log.")
            )
        return tuple(gaps)

    def _find_exit_gaps(self) -> list[Gap]:
        """Return a gap for each leaving or joining node whose exit nothing explains.

        If the node never ran again, only a confirmed removal or damaged files explain its exit.
        """
        gaps = dict(self._unexplained_exits)
        for node, error in self._absent_exits.items():
            if not self.administrator.is_removed(node) and node not in self._list_damaged_nodes():
                message = f"{node} stayed down after an unfinished membership change"
                gaps.setdefault(node, _make_exit_gap(node, message, error))
        return list(gaps.values())

    def _find_crash_loop_gaps(self) -> list[Gap]:
        return [
            Gap(
                GapCode.EXITS_DURING_STALLS,
                f"{node} crashed {count} times, and no fault but `stall` explains that",
                f"Read {node}/node.log to see whether a race caused the exits, or a timeout.",
            )
            for node, count in self._crash_loops.count_doubtful_loops().items()
        ]

    async def collect_notes(self) -> Sequence[RunNote]:
        """Return notes for the user about problems that did not end the run.

        These are adapter methods that always failed, missing network isolation, automatic restarts,
        and outside services that the nodes could not reach.
        """
        failures = [*self._adapter_failures.notes(), *await super().collect_notes()]
        failures += self._working_directories.notes
        failures += self._restarter.notes()
        failures += self._disks.list_notes()
        if isinstance(self.hosts, LocalHosts) and self.hosts.fallback_reason:
            message = (
                f"nodes run without network namespaces: {self.hosts.fallback_reason}. "
                f"{RELAY_WARNING}"
            )
            return (*failures, RunNote(NoteCode.NO_NETWORK_ISOLATION, message))
        hints = await self.network.unreachable_service_hints(
            *distinct_hosts(self.hosts), self.hosts.controller_host
        )
        return (
            *failures,
            *(RunNote(NoteCode.SERVICE_UNREACHABLE, hint) for hint in hints),
        )


def _make_exit_gap(node: NodeId, message: str, error: ErrorInfo) -> Gap:
    remedy = f"Read {node}/node.log to see whether the exit is a defect."
    return Gap(GapCode.MEMBER_EXIT_UNEXPLAINED, f"{message}: {error}", remedy)
