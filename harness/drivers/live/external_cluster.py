"""The live cluster of external programs, such as databases and the user's own services.

`ExternalCluster` applies faults and attributes failures. It delegates to:

- prerequisites.py: checks that libraries and programs are installed;
- `ExternalNetwork`: addresses, port reservations and routing;
- `ExternalLauncher`: builds and starts each process;
- `StartupSequence`: the first start, in dependency order;
- `ReadinessProbe` and `poll_role`: query the running programs;
- `NodeSupervisor` and `AutoRestarter`: detect exits, and restart nodes;
- `CrashLoopDetector`: decides whether faults explain those exits.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.apps.intercept.bypass_monitor import BypassMonitor
from weaklink.apps.intercept.certificates import RunAuthority
from weaklink.apps.intercept.request_faults import BrokenConnection, InterceptionReport
from weaklink.apps.intercept.steps import (
    DISK,
    StepEffect,
    StepEvent,
    StepFault,
    StepOrigin,
    StepReached,
)
from weaklink.apps.intercept.traffic import TrafficFlow, UndecodedTraffic
from weaklink.apps.services.stubs.calls import CA_FILE, RunCertificate, SupportsStubCalls
from weaklink.apps.services.stubs.server import StubServers
from weaklink.harness.base.captured_secrets import register_captured_secret, subscribe_to_secrets
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError, describe_exception
from weaklink.harness.base.fatal_signals import (
    PROGRAM_ERROR_SIGNALS,
    find_fatal_signal,
    may_be_refusal,
)
from weaklink.harness.base.file_names import TRUST_DIRECTORY
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.client.services import MultiServiceSystem
from weaklink.harness.contracts.checkpoints import SupportsCheckpoints
from weaklink.harness.contracts.driver import DriverConfig
from weaklink.harness.contracts.external_system import ExternalSystem, fetch_state
from weaklink.harness.contracts.gaps import Gap
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    DISK_CORRUPTED,
    DISK_FULL,
    DISK_SLOW,
    Action,
    ActionResult,
    AwaitCommand,
    Backup,
    ClockAction,
    CorruptFile,
    CorruptRecord,
    DirectedLink,
    DiskAction,
    DisruptRequests,
    DropLinks,
    ExternalSystemAction,
    KillNode,
    KillSender,
    MarkStepFault,
    Reconfigure,
    ShapeLinks,
    StartCommand,
    StartNode,
    TerminateNode,
    command_ended_state,
)
from weaklink.harness.contracts.state_machine import make_node_state
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.adapter_calls import AdapterFailures
from weaklink.harness.drivers.live.backend_selection import select_fabric
from weaklink.harness.drivers.live.checkpoint_state import ControllerState
from weaklink.harness.drivers.live.checkpoint_workspace import CheckpointWorkspace
from weaklink.harness.drivers.live.checkpoints import CheckpointError
from weaklink.harness.drivers.live.child_runtime import await_shielded
from weaklink.harness.drivers.live.cluster import RESPONSE_TIMEOUT_S, LiveCluster
from weaklink.harness.drivers.live.cluster_member import ClusterMember
from weaklink.harness.drivers.live.crash_loops import MAX_UNEXPLAINED_EXITS, CrashLoopDetector
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.external_launcher import ExternalLauncher
from weaklink.harness.drivers.live.external_network import ExternalNetwork
from weaklink.harness.drivers.live.external_probes import ReadinessProbe, poll_role
from weaklink.harness.drivers.live.external_startup import StartupSequence
from weaklink.harness.drivers.live.faketime import ExternalClocks
from weaklink.harness.drivers.live.hosts.host import (
    Host,
    RemoteHost,
    SupportsSenderKill,
    distinct_hosts,
)
from weaklink.harness.drivers.live.hosts.local import LocalHosts
from weaklink.harness.drivers.live.hosts.scratch_directory import remove_tree
from weaklink.harness.drivers.live.network.fabric import NetworkFabric
from weaklink.harness.drivers.live.network_selection import select_network_class
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.prerequisites import (
    check_client_libraries,
    check_fault_programs,
    check_programs,
    check_upgrades,
)
from weaklink.harness.drivers.live.program_upload import upload_programs
from weaklink.harness.drivers.live.supervisor import AutoRestarter
from weaklink.harness.drivers.live.working_directories import WorkingDirectories
from weaklink.harness.history.node_state import NodeId, NodeState

FLUSH_TIMEOUT_S = 60.0
FINAL_DUMP_TIMEOUT_S = 20.0
FINAL_DUMP_RETRY_DELAY_S = 0.5
CRASH_LOOP_TIMEOUT_S = 60.0  # How long to watch nodes that keep exiting at the end of a run.
# The runs of a sweep mostly wait, in simulation for minutes, and aim at no role.
SESSION_ROLE_INTERVAL_S = 3.0
SIMULATED_SESSION_ROLE_INTERVAL_S = 30.0
CRASH_LOOP_POLL_INTERVAL_S = 0.25

RESTART_HINT = "If a service manager restarts it in production, set `restart: always`"
RELAY_WARNING = (
    "Partitions use TCP relays instead, which programs bypass if they learn each other's real "
    "addresses"
)
_SIGNAL_DELAY_S = 2.0  # How long a node that a command has signaled may take to be seen as dead.


class ExternalCluster(LiveCluster):
    """A cluster whose nodes are external programs.

    A back end for another kind of hosts is a subclass. It overrides the `_create_...` methods, and
    the classes of the parts below.
    """

    _disks_class = ExternalDisks
    _working_directories_class = WorkingDirectories
    _startup_class = StartupSequence
    _quiet_period_s = 10.0  # A program's dump has no log, and its backlog may move in bursts.

    def __init__(self, config: DriverConfig, directory: Path, options: LiveOptions) -> None:
        super().__init__(config, directory, options)
        system = config.system
        assert isinstance(system, ExternalSystem)
        self.system = system
        self.network = self._create_network()
        self._clocks = ExternalClocks(config.nemesis, self.hosts.capabilities)
        self._disks = self._disks_class(config.nemesis, options.disk_backend)
        self._adapter_failures = AdapterFailures()
        self.stubs = StubServers(self.network, self.triggers)
        self._launcher = ExternalLauncher(
            config,
            system,
            self.network,
            self._disks,
            self._clocks,
            self.node_faults,
            self._adapter_failures,
            self.stubs,
        )
        # During the first start, nodes of later stages are down, but no node waits for them.
        self._probe = ReadinessProbe(
            system, self.network, lambda member: bool(self.origin) and self._is_held_back(member)
        )
        self._restarter = AutoRestarter(self._supervisor, self._restart_after_exit)
        self._crash_loops = CrashLoopDetector(config.recovery_time / SECOND)
        self.run_directory = directory
        self._trust_directory = directory.absolute() / TRUST_DIRECTORY
        self._working_directories = self._working_directories_class(
            directory, config.checkpoint_store
        )
        self._request_fault_tags: set[str] = set()  # A subset of `link_fault_tags`.
        self._step_faults = {fault.trigger: fault for fault in self._config.step_faults}
        self._step_callbacks: dict[str, Callable[[NodeId], None]] = {}
        self._step_origins: dict[str, StepOrigin] = {}
        self._is_child_by_origin: dict[StepOrigin, bool] = {}
        self._has_recorded_traffic = False
        self.broken_connections = 0  # Those that keep getting an injected error.
        self._killed_senders: dict[str, NodeId] = {}  # While their faults are active.
        self._step_reached = asyncio.Event()  # Set while a step fault waits for the nemesis.
        self._step_skip_reasons: dict[str, str] = {}  # By trigger.
        self._bypass_monitor: BypassMonitor | None = None
        self._monitored_starts: list[ClusterMember] = []
        self._starting_nodes: set[NodeId] = set()  # Restarted, and not yet accepting connections.
        self._faulty_links: dict[str, Sequence[DirectedLink]] = {}  # By the tag of the fault.
        self._recent_commands = 0  # Those of `exec` faults, which may signal any node.
        self._authority: RunAuthority | None = None
        self._certificate_pem = b""
        self._captured_secrets: dict[str, None] = {}  # An ordered set.
        self._checkpoint_cleanup = contextlib.ExitStack()
        self._workspace: CheckpointWorkspace | None = None
        self._restored_directory: Path | None = None
        if config.checkpoint_store and config.restored_checkpoint:
            self._restored_directory = config.checkpoint_store / config.restored_checkpoint

    async def open(self) -> None:
        """Check the required programs, set up the hosts and network, and start all nodes."""
        config = self._config
        system = self.system
        network = self.network
        services = {name: system.service_of(name) for name in self._nodes}
        faults = config.step_faults
        if any(fault.step.receiver == DISK for fault in faults) and config.hosts != "simulated":
            raise InfrastructureError(
                "syncs and renames are observed only in simulation: use `driver: sim`",
                code=ErrorCode.DISK_FAULTS_UNAVAILABLE,
            )
        for fault in faults:
            self._check_step_effect(fault)
        check_client_libraries(dict.fromkeys((system, *services.values())))

        if config.checkpoint_store:
            self._open_checkpoint_store(config.checkpoint_store)
        tls_stubs = [
            node
            for node, service in services.items()
            if isinstance(service, SupportsStubCalls) and any(service.port_tls.values())
        ]
        if tls_stubs:
            self._install_authority(self.authority)

        await self._open_hosts()
        await check_programs(
            self.hosts, services, with_tools=Backup in config.nemesis.required_actions
        )
        await check_upgrades(self.hosts, config)
        await check_fault_programs(self.hosts.controller_host, config.fault_programs)
        await self._disks.select_backend(distinct_hosts(self.hosts))

        self.fabric = await self._create_fabric()
        await upload_programs(self._list_uploads(), self.run_directory)
        await self.fabric.open()
        await network.open(self.fabric)
        has_https = any(address.uses_https for address in network.addresses.values())
        if tls_stubs or (has_https and config.intercepts_requests):
            self.stubs.certificate = self._issue_certificate(tls_stubs)
        if config.intercepts_requests:
            await self._open_interception()

        self._launcher.operator.check_upgrade_commands(self._nodes)
        startup = self._startup_class(
            system,
            network,
            self._supervisor,
            self._launcher,
            self._probe,
            is_restored=bool(self._restored_directory),
        )
        await startup.run(self._nodes, self._job_host)
        network.share_ports()
        if self._bypass_monitor:
            await self._bypass_monitor.start()
        self.origin = time.monotonic_ns()
        self._start_monitoring_nodes()

    def _start_monitoring_nodes(self) -> None:
        """Start to poll each node's role, and to watch for crash loops."""
        config = self._config
        role_interval_s = self.hosts.capabilities.role_poll_interval_s
        if config.session and config.hosts == "simulated":
            role_interval_s = SIMULATED_SESSION_ROLE_INTERVAL_S
        elif config.session:
            role_interval_s = SESSION_ROLE_INTERVAL_S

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
        self._working_directories.protect(self._list_working_directories(), self._workspace)
        await self.hosts.open()

    @property
    def authority(self) -> RunAuthority:
        if self._authority is None:
            self._authority = RunAuthority()
        return self._authority

    def _install_authority(self, authority: RunAuthority) -> None:
        """Make all nodes and jobs trust a certificate authority."""
        assert isinstance(self.system, MultiServiceSystem)
        authority.export(self._trust_directory)
        self._launcher.trust_directory = str(self._trust_directory)
        self.system.ca_file = str(self._trust_directory / CA_FILE)

    def _issue_certificate(self, stubs: Sequence[NodeId]) -> RunCertificate:
        hosts = (host for node in stubs for host in self.network.list_host_names(node))
        if not self._certificate_pem:
            self._certificate_pem = self.authority.issue(["localhost", *hosts])
        return RunCertificate(
            self._certificate_pem, frozenset(stubs), self.stubs.record_failed_handshake
        )

    @property
    def _job_host(self) -> Host:
        return self.hosts.controller_host

    def watch_triggers(self) -> None:
        super().watch_triggers()
        if self._config.records_steps:
            rules = [fault.to_rule() for fault in self._config.step_faults]
            self.network.interception.start_recording(rules)

    async def _open_interception(self) -> None:
        config = self._config
        services = {node: name for name, nodes in self.system.services.items() for node in nodes}
        self.network.interception.open(
            services,
            self._on_interception_report,
            tracks_code=config.records_steps or config.has_disk_steps,
        )
        if self.stubs.certificate:
            self.network.interception.terminate_tls(self.stubs.certificate)

        if config.records_steps and config.monitors_bypasses and not config.step_faults:
            self._bypass_monitor = self.network.create_bypass_monitor(services)
        if self._bypass_monitor and not await self._bypass_monitor.install_counters():
            self._bypass_monitor.close()
            self._bypass_monitor = None

    async def record_traffic(self) -> None:
        self._has_recorded_traffic = True
        monitor = self._bypass_monitor
        if self._config.records_steps and not self._step_faults:
            flows = self.network.interception.list_undecoded_flows()
            if monitor:
                flows += await monitor.list_flows()
            flows += await self._list_blocked_flows()
            is_complete = bool(monitor) or not self.network.can_be_bypassed
            self.roles.on_observation(UndecodedTraffic(tuple(flows), is_complete).to_op())

    async def _list_blocked_flows(self) -> list[TrafficFlow]:
        return []

    def add_step_fault(self, fault: StepFault, on_reached: Callable[[NodeId], None]) -> None:
        """Wait for a fault's step from now on, then call `on_reached` with the affected node."""
        self._check_step_effect(fault)
        self._step_faults[fault.trigger] = fault
        self._step_callbacks[fault.trigger] = on_reached
        self.network.interception.add_rule(fault.to_rule())

    def _check_step_effect(self, fault: StepFault) -> None:
        is_from_container = self.hosts.kind == "containers" and fault.step.sender != CLIENTS
        if fault.effect is StepEffect.SILENCE and sys.platform != "linux" and not is_from_container:
            raise InfrastructureError(
                "the effect `silence` needs a sender that runs on Linux or in a container",
                code=ErrorCode.NETWORK_FAULTS_UNAVAILABLE,
            )

    def _on_interception_report(self, report: InterceptionReport) -> None:
        if self._has_recorded_traffic:  # The shutdown of the nodes is not part of the test.
            return
        if isinstance(report, StepEvent) and (origin := report.origin):
            report = replace(report, origin=None, is_from_child=self._is_from_child(origin))
        if isinstance(report, BrokenConnection):
            self.broken_connections += -1 if report.is_closed else 1

        if isinstance(report, StepReached):
            self._step_reached.set()
            self._step_skip_reasons[report.tag] = report.skip_reason
            self._step_origins[report.tag] = report.origin
            self.roles.on_observation(report.to_op(self._step_faults[report.tag]))
            if callback := self._step_callbacks.pop(report.tag, None):
                callback(report.node)
        else:
            self.roles.on_observation(report.to_op())

    def _is_from_child(self, origin: StepOrigin) -> bool:
        # The lookup delays the request, and only a run without faults is used to derive cases.
        if origin not in self._is_child_by_origin and not self._step_faults:
            tree = self._get_sender_tree(origin.node)
            self._is_child_by_origin[origin] = tree is not None and tree.may_be_child(origin.handle)
        return self._is_child_by_origin.get(origin, False)

    def _get_sender_tree(self, node: NodeId) -> SupportsSenderKill | None:
        process = self._nodes[node].process if node in self._nodes else None
        return process if isinstance(process, SupportsSenderKill) else None

    async def _kill_sender(self, action: KillSender) -> ActionResult:
        tag = action.fault.trigger
        process = self._get_sender_tree(action.node)
        self._killed_senders[tag] = action.node
        if process and await process.kill_sender(self._step_origins[tag].handle):
            return ActionResult(True, "", {"killed": 1})
        del self._killed_senders[tag]
        return ActionResult(False, f"the sending process of {action.node} was not found")

    def _mark_step_fault(self, action: MarkStepFault) -> ActionResult:
        """Record the start or the end of a step fault. Return its evidence once that is final."""
        tag = action.fault.trigger
        evidence = {}
        self._step_reached.clear()
        if action.is_active and (reason := self._step_skip_reasons.get(tag)):
            return ActionResult(False, reason)
        if not action.is_active or action.fault.effect.is_crash:  # The node is already down.
            evidence = self.network.interception.remove_rule(tag)
        if action.is_active:
            self.link_fault_tags.add(tag)
        else:
            self.link_fault_tags.discard(tag)
            self._killed_senders.pop(tag, None)
        return ActionResult(True, "", dict(evidence))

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
        return {*directories, self._config.command_directory} - {""}

    async def close(self) -> None:
        """Stop all processes, and release the hosts and the reserved ports."""
        async with contextlib.AsyncExitStack() as cleanup:  # In reverse order, even after an error.
            cleanup.callback(self._checkpoint_cleanup.close)
            cleanup.callback(self._working_directories.close)
            cleanup.callback(self.network.release_ports)
            cleanup.push_async_callback(super().close)
            cleanup.push_async_callback(self.network.close)
            if self._bypass_monitor:
                self._bypass_monitor.close()
            self._supervisor.close()  # A stub that stops now has not crashed.
            await self.stubs.close()

    async def start(self, node: NodeId, *, wait_until_ready: bool = False) -> ActionResult:
        """Restart a node, and wait until it accepts connections.

        With `wait_until_ready`, also wait until it serves requests. Returns with `is_starting` once
        another fault may hold the node back, so that the start does not delay its heal. If a fault
        has reconfigured the node, the result includes its new version.
        """
        member = self._nodes[node]
        self._crash_loops.record_start(node, time.monotonic())
        self._starting_nodes.add(node)
        try:
            await self._supervisor.spawn(member, self._launcher)
            is_starting = self._is_held_back(member) or not await self._wait_until_up(member)
            if is_starting:
                self._supervisor.run_in_background(self._monitor_start(member, member.incarnation))
            else:
                self._starting_nodes.discard(node)
        except InfrastructureError:
            await self._abandon_start(member)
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
        """Continue the wait of a `start` that returned early, unless a step fault is reached."""
        member = self._nodes[action.node]
        wait = partial(self._probe.wait_for_restart, member, should_stop=self._step_reached.is_set)
        await wait(until_serving=False)
        if action.wait_until_ready:
            await wait(until_serving=True)

    async def _wait_until_up(self, member: ClusterMember) -> bool:
        """Wait until a node accepts connections, or return False if another fault intervenes.

        That fault may take away a peer that the node needs. A step fault may have to kill the node
        during a recovery that it performs before it opens its port.
        """
        wait = self._probe.wait_until_up(member, stop_if_blocked=True)
        if not self._config.records_steps:
            return await wait
        up = asyncio.ensure_future(wait)
        reached = asyncio.ensure_future(self._step_reached.wait())
        try:
            await asyncio.wait((up, reached), return_when=asyncio.FIRST_COMPLETED)
            return up.done() and up.result()
        finally:
            up.cancel()
            reached.cancel()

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

    def count_crashes(self) -> Counter[NodeId]:
        """Return how often each node has exited with an error, to be restarted automatically."""
        return self._restarter.count_crashes()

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
                await self._abandon_start(member)
                if not self.has_disabling_disk_fault(member.name):
                    await self.record_node_failure(member.name, error)
        finally:
            self._monitored_starts.remove(member)

    async def _abandon_start(self, member: ClusterMember) -> None:
        """Kill a node that failed to start, and note whether a full disk was the cause."""
        if member.process is not None:
            await self._supervisor.reap(member)
        member.out_of_space = await self._launcher.ran_out_of_space(member, 0)

    def _is_held_back(self, member: ClusterMember) -> bool:
        """Return whether a starting node is paused, has a slow disk, or may lack its peers."""
        has_slow_disk = (member.name, DISK_SLOW) in self.node_faults.active
        return member.paused or has_slow_disk or self._lacks_peers(member)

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
            return self._lacks_peers(member)  # The links of a request-level fault are not known.
        lost = set(filter(self._listens, self._list_absent_peers(member)))
        for tag in self.link_fault_tags:
            for link in self._faulty_links[tag]:
                if node in link:
                    lost |= set(link) - {node, CLIENTS}
        services = (*self.system.services.values(), self.system.nodes, self.system.managers)
        replicas = next(nodes for nodes in services if node in nodes)
        return not lost.issubset(replicas) or 2 * len(lost) >= len(replicas)

    def _is_crash(self, node: NodeId, exit_status: int | None) -> bool:
        """Return whether a node died of a fatal signal that no fault has sent or caused."""
        fatal_signal = find_fatal_signal(exit_status)
        if fatal_signal is None:
            return False
        if fatal_signal not in PROGRAM_ERROR_SIGNALS:
            return not (self._recent_commands or node in self._killed_senders.values())
        return not (node in self._list_damaged_nodes() and may_be_refusal(exit_status))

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

    async def record_node_failure(self, node: NodeId, error: InfrastructureError) -> None:
        """Handle a node that crashed or did not start, as described by `error`.

        If the plan sets `restart_on_exit`, an exited node is restarted. A fatal signal is recorded
        against the node even then.
        """
        exit_status = error.info.fields.get("exit_status")
        if not self._is_crash(node, exit_status):
            await self._record_exit(node, error)
        elif error.code == ErrorCode.NODE_CRASHED:  # A failed start reports the same exit again.
            self._add_node_failure(error.info)
            if self._decide_restart(node, exit_status):
                self._restarter.schedule(self._nodes[node])

    async def _record_exit(self, node: NodeId, error: InfrastructureError) -> None:
        """Restart a node that exited or did not start, or else record its failure.

        A node with damaged files may exit. Two cases count as infrastructure errors, which make the
        run unknown: another program took the node's port, or the node was cut off.
        """
        member = self._nodes[node]
        if member.process is None:
            if node in self._killed_senders.values():  # The end of that fault restarts it.
                return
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

        if (
            member.process is None
            and restarts is False
            and error.code != ErrorCode.NODE_START_TIMEOUT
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
        elif error.code == ErrorCode.PORT_IN_USE or not self._is_cut_off(member):
            await super().record_node_failure(node, error)
        else:
            context = "other nodes were down or partitioned at the time"
            self.infrastructure_errors.append(error.info.with_context(context, peers_down=True))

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

    def is_stub(self, node: NodeId) -> bool:
        """Return whether a node belongs to a stub service."""
        return isinstance(self.system.service_of(node), SupportsStubCalls)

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
        if not isinstance(action, KillNode | TerminateNode | StartNode) or self._listens(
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

    # Checkpoints

    async def save_checkpoint(self, name: str) -> None:
        """Pause all nodes, copy their files and the stubs' state, and let them continue.

        Args:
            name: A new file name in the run's `checkpoint_store`.

        Raises:
            CheckpointError: If copying is impossible or unsafe. The nodes continue.
        """
        assert self._config.checkpoint_store
        directory = self._config.checkpoint_store / name
        self._check_checkpoint_support()
        try:
            directory.mkdir()
            await self._prepare_checkpoint()
            async with self._pause_nodes():
                try:
                    self._export_state().save(directory)
                    await self._save_files(directory)
                except BaseException:
                    remove_tree(directory)  # The nodes must not continue on a full disk.
                    raise
        except (OSError, InfrastructureError) as error:
            reason = describe_exception(error).message
            raise CheckpointError(f"the nodes could not be paused and copied: {reason}") from error

    def get_node_directory(self, node: NodeId) -> str:
        """Return the directory that has a node's files, on its host."""
        return self._nodes[node].directory

    def _check_checkpoint_support(self) -> None:
        if self.system.node_settings.host_services:
            raise CheckpointError("the data of `host_services` is outside the run")
        if unsupported := self._nodes.keys() - self._checkpoint_adapters.keys():
            raise CheckpointError(f"the adapter of {min(unsupported)} does not support checkpoints")

    @cached_property
    def _checkpoint_adapters(self) -> dict[NodeId, SupportsCheckpoints]:
        adapters = {node: self.system.service_of(node) for node in self._nodes}
        return {
            node: adapter
            for node, adapter in adapters.items()
            if isinstance(adapter, SupportsCheckpoints)
        }

    async def _prepare_checkpoint(self) -> None:
        """Have the running nodes write out their data, or raise CheckpointError."""
        if self._workspace is None:
            raise CheckpointError("only live programs on a local Linux machine can be copied")
        if self._disks.backend:
            raise CheckpointError("disks that are prepared for faults cannot be copied")
        await self._flush_nodes()

    async def _flush_nodes(self) -> None:
        for node, adapter in self._checkpoint_adapters.items():
            try:
                async with asyncio.timeout(FLUSH_TIMEOUT_S):
                    await adapter.flush(self.network.direct_addresses[node])
            except Exception as error:  # Each client library has different exceptions.
                reason = describe_exception(error).message
                raise CheckpointError(f"{node} did not save its data: {reason}") from error

    async def _save_files(self, directory: Path) -> None:
        """Copy the paused nodes' files to a checkpoint, or raise OSError or CheckpointError."""
        assert self._workspace
        await await_shielded(asyncio.to_thread(self._workspace.writer.save, directory))

    def _export_state(self) -> ControllerState:
        adapters = self._checkpoint_adapters
        return ControllerState(
            adapters={node: adapter.export_state() for node, adapter in adapters.items()},
            stub_calls=self.stubs.calls,
            setup_wrote_data=self._launcher.setup_wrote_data,
            node_ports=self.network.node_ports,
            relay_ports=self.network.relay_ports,
            authority=self._authority.key_pair if self._authority else None,
            certificate=self._certificate_pem,
            secrets=list(self._captured_secrets),
        )

    def _import_state(self, state: ControllerState) -> None:
        for node, adapter in self._checkpoint_adapters.items():
            adapter.import_state(state.adapters[node])
        self.stubs.restore_calls(state.stub_calls)
        self._launcher.setup_wrote_data = state.setup_wrote_data
        self.network.node_ports = state.node_ports
        self.network.relay_ports = state.relay_ports
        if state.authority:
            self._authority = RunAuthority(state.authority)
        self._certificate_pem = state.certificate
        for secret in state.secrets:
            register_captured_secret(secret)

    def _open_checkpoint_store(self, store: Path) -> None:
        """Prepare to save checkpoints, and restore the one that the run starts from."""
        self._checkpoint_cleanup.enter_context(
            subscribe_to_secrets(self._captured_secrets.setdefault)
        )
        try:
            if self._restored_directory:
                self._import_state(ControllerState.load(self._restored_directory))
            if self.hosts.kind in ("local", "namespaces") and sys.platform == "linux":
                self._open_workspace(CheckpointWorkspace(store))
        except OSError as error:
            name = self._config.restored_checkpoint
            action = f"restore the checkpoint {name!r}" if name else "prepare for checkpoints"
            raise InfrastructureError(
                f"cannot {action}: {error.strerror}",
                code=ErrorCode.CHECKPOINT_UNAVAILABLE,
                errno=error.errno,
            ) from error

    def _open_workspace(self, workspace: CheckpointWorkspace) -> None:
        assert self._reaper
        self._checkpoint_cleanup.callback(workspace.close)
        workspace.open(self._restored_directory)
        self._workspace = workspace
        self._reaper.move_home(workspace.home)
        self._trust_directory = workspace.scratch / TRUST_DIRECTORY
        self._launcher.job_parent = workspace.nodes
        for node, member in self._nodes.items():
            member.directory = str(workspace.nodes / node)

    @contextlib.asynccontextmanager
    async def _pause_nodes(self) -> AsyncIterator[None]:
        async with contextlib.AsyncExitStack() as paused:
            for node, member in self._nodes.items():
                if member.is_active():
                    await self.pause(node)
                    paused.push_async_callback(self._resume_if_up, member)
            yield

    async def _resume_if_up(self, member: ClusterMember) -> None:
        if member.process is not None:
            await self.resume(member.name)

    # Faults

    async def kill(self, node: NodeId) -> ActionResult:
        """Send SIGKILL to all processes of a node, and keep its ports reserved."""
        self.network.hold_ports(node)
        return await super().kill(node)

    async def _disconnect(self, node: NodeId) -> None:
        self.network.close_relays(node)

    async def heal_link_fault(self, tag: str) -> ActionResult:
        """Heal a link fault or a request-level fault. The result counts what it affected."""
        if tag not in self._request_fault_tags:
            return await super().heal_link_fault(tag)
        self._request_fault_tags.remove(tag)
        self.link_fault_tags.discard(tag)
        return ActionResult(True, "", dict(self.network.interception.remove_rule(tag)))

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
        if self.is_stub(node):
            return killed
        fraction = self._rng.random() if torn else 0.0
        lost = await self._disks.discard_unsynced(self._nodes[node], torn=torn, fraction=fraction)
        return replace(killed, evidence=killed.evidence | lost)

    async def set_clock(self, action: ClockAction) -> ActionResult:
        """Shift, strobe or reset the clock that a node's program sees."""
        if self.is_stub(action.node):
            return ActionResult(False, f"{action.node} is a stub, which has no clock")
        return await self._clocks.set_clock(action, self._nodes[action.node])

    async def apply_disk_fault(self, action: DiskAction) -> ActionResult:
        """Slow down, fill or heal a node's disk. Corrupting a record is not supported."""
        if self.is_stub(action.node):
            return ActionResult(False, f"{action.node} is a stub, which has no disk")
        if isinstance(action, CorruptRecord):
            return ActionResult(
                False,
                f"cannot corrupt a record: the file format of {self.system.name!r} is unknown",
            )
        return await super().apply_disk_fault(action)

    async def _corrupt_file(self, action: CorruptFile) -> ActionResult:
        if (action.node, DISK_FULL) in self.node_faults.active:
            return ActionResult(False, f"{action.node}'s disk is full")
        await self.sync_remote_logs()  # The damage must not excuse lines that were logged earlier.
        if evidence := await self._disks.corrupt_file(self._nodes[action.node], action):
            return ActionResult(True, "", evidence)
        return ActionResult(False, f"{action.node} has no data in files that match {action.files}")

    async def run_admin_action(self, action: ExternalSystemAction) -> ActionResult:
        """Apply an action that only external systems support, or raise InfrastructureError."""
        if isinstance(action, CorruptFile):
            return await self._corrupt_file(action)
        if isinstance(action, DisruptRequests):
            self.network.interception.add_rule(action)
            self._request_fault_tags.add(action.tag)
            self.link_fault_tags.add(action.tag)
            return ActionResult(True)
        if isinstance(action, MarkStepFault):
            return self._mark_step_fault(action)
        if isinstance(action, KillSender):
            return await self._kill_sender(action)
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
            return ActionResult(True, "", await operator.back_up_or_restore(action, member))
        system = operator.build_reconfigured_system(member, action.options)
        await check_programs(self.hosts, {member.name: system.service_of(member.name)})
        return ActionResult(True, "", await operator.reconfigure(member, system))

    # Observation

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
        return None

    async def collect_metrics(self) -> dict[str, Any]:
        """Return the memory and traffic metrics, and the disk backend's name if one is used."""
        backend = {"disk": self._disks.backend} if self._disks.backend else {}
        return {**await super().collect_metrics(), **backend}

    def find_gaps(self) -> Sequence[Gap]:
        """Return the gaps of the stubs, and one if the leaders of terms could not be observed."""
        voters = [
            node for node in self._nodes if self.system.service_of(node).capabilities.has_terms
        ]
        return (*self.stubs.find_gaps(), *self._adapter_failures.find_gaps(voters))

    async def collect_notes(self) -> Sequence[RunNote]:
        """Return notes for the user about problems that did not end the run.

        These are adapter methods that always failed, missing network isolation, automatic restarts,
        and outside services that the nodes could not reach.
        """
        failures = [*self._adapter_failures.notes(), *await super().collect_notes()]
        failures += self._working_directories.notes
        failures += self._restarter.notes()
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
