"""The live cluster of state machines. Each node is a Weaklink process with a control pipe."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from weaklink.harness.base.durations import HOUR, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.capture.manifest import (
    MANIFEST_FILE,
    CaptureManifest,
    DeliveryFault,
)
from weaklink.harness.drivers.live.capture.writer import CaptureWriter, get_capture_path
from weaklink.harness.drivers.live.clocks.clocks_and_timers import ControllerClock
from weaklink.harness.drivers.live.disks import wal
from weaklink.harness.drivers.live.links.fabric import StateMachineRouting
from weaklink.harness.drivers.live.nodes import clock_disk_faults
from weaklink.harness.drivers.live.nodes.cluster import RESPONSE_TIMEOUT_S, LiveCluster
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.supervisor import READY_TIMEOUT_S
from weaklink.harness.drivers.live.options import LiveOptions, NetworkBackend
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import ControlPipe, ProcessHandle
from weaklink.harness.drivers.live.platforms.placement import Placement, RunSetup, create_links
from weaklink.harness.drivers.live.processes import control_channel
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.node_exits import DiskTrouble
from weaklink.nemesis.actions import (
    CLIENTS,
    DISK_FULL,
    ActionResult,
    ClockAction,
    DropLinks,
    ShapeLinks,
    has_clock_faults,
)

NODE_MAIN = "weaklink.harness.run.node_main"


class StateMachineCluster(LiveCluster):
    """A cluster whose nodes run a system's state machines, one in each process."""

    def __init__(self, setup: RunSetup, placement: Placement) -> None:
        super().__init__(setup, placement)
        self.routing: StateMachineRouting  # Both depend on the fabric, which `open` selects.
        self._launcher: StateMachineLauncher
        self._rejected_connections = 0  # Connections to nodes from outside this run.
        self._manifest = CaptureManifest(is_remote=self.hosts.kind == "ssh")
        self._link_faults: dict[str, DeliveryFault] = {}  # The active ones, by tag.
        self._downtimes: dict[NodeId, DeliveryFault] = {}  # Of the nodes that are down.

    async def open(self) -> None:
        """Prepare the hosts and the network, and start a process for each node."""
        await self.hosts.open()
        self.fabric = await create_links(self._setup, self._placement)
        assert isinstance(self.fabric, StateMachineRouting)
        self.routing = self.fabric
        self._launcher = StateMachineLauncher(
            self._config,
            self.routing,
            self.secret,
            self._on_message,
            self._add_capture_writer,
        )
        await self._start_all(self._launcher)

    async def start(self, node: NodeId, *, wait_until_ready: bool = False) -> ActionResult:
        """Restart a node from its write-ahead log. This always waits until the node is ready."""
        await self._supervisor.restart(self._nodes[node], self._launcher, self.origin)
        if downtime := self._downtimes.pop(node, None):
            downtime.end = time.monotonic_ns()
        return ActionResult(True)

    async def kill(self, node: NodeId) -> ActionResult:
        """Send SIGKILL to a node."""
        self._begin_downtime(node)
        return await super().kill(node)

    async def _disconnect(self, node: NodeId) -> None:
        self._begin_downtime(node)
        await self.routing.detach(node)

    async def _find_disk_trouble(self, member: ClusterMember, exit_code: int) -> DiskTrouble:
        is_full = (member.name, DISK_FULL) in self.node_faults.active
        has_given_up = is_full and exit_code == wal.DISK_FULL_EXIT_CODE
        return DiskTrouble.FULL if has_given_up else DiskTrouble.NONE

    def _begin_downtime(self, node: NodeId) -> None:
        if node not in self._downtimes:
            links = frozenset((source, node) for source in (CLIENTS, *self._nodes))
            now = time.monotonic_ns()
            self._downtimes[node] = DeliveryFault(f"{node} was down", links, now)
            self._manifest.stops.setdefault(node, []).append(now)
            self._manifest.faults.append(self._downtimes[node])

    async def apply_link_fault(self, action: DropLinks | ShapeLinks) -> ActionResult:
        """Start disturbing the action's links, and add the fault to the capture's manifest."""
        start = time.monotonic_ns()
        result = await super().apply_link_fault(action)
        links = frozenset(action.links)
        if isinstance(action, DropLinks):
            fault = DeliveryFault("partition", links, start)
        else:
            # The proxy loses whole messages. TCP resends the packets that the kernel loses.
            is_lossy = action.loss and self.fabric.kind == NetworkBackend.PROXY
            reason = "packet loss" if is_lossy else ""
            max_delay = action.delay + action.jitter
            fault = DeliveryFault(reason, links, start, is_total=False, max_delay=max_delay)
        self._link_faults[action.tag] = fault
        self._manifest.faults.append(fault)
        return result

    async def heal_link_fault(self, tag: str) -> ActionResult:
        """Heal the link fault with this tag. The result counts the messages that it affected."""
        result = await super().heal_link_fault(tag)
        if fault := self._link_faults.pop(tag, None):
            fault.end = time.monotonic_ns()
        return result

    def open_client_capture(self) -> CaptureWriter | None:
        """Open the clients' capture file, or return None if the run captures nothing."""
        path = self._add_capture_writer(CLIENTS)
        return CaptureWriter(path) if path else None

    def _add_capture_writer(self, owner: str) -> Path | None:
        """Count a new process of a node or of CLIENTS, and return its capture file, if any."""
        if self._config.capture_directory is None or self._manifest.is_remote:
            return None
        self._manifest.writers[owner] = self._manifest.writers.get(owner, 0) + 1
        return get_capture_path(self._config.capture_directory, owner)

    def save_capture_manifest(self, clock: ControllerClock) -> None:
        """Write the manifest of the capture at the end of the run. `clock` is the history's."""
        if directory := self._config.capture_directory:
            self._manifest.origin = clock.origin - clock.stalled_time
            self._manifest.stalls = clock.stalls
            self._manifest.end = time.monotonic_ns()
            with suppress(OSError):  # The recording will say that the capture is missing.
                (directory / MANIFEST_FILE).write_bytes(msgspec.json.encode(self._manifest))

    async def wipe(self, node: NodeId) -> ActionResult:
        """Delete the write-ahead log of a node that is down. The result counts its records."""
        member = self._nodes[node]
        assert member.process is None
        return ActionResult(
            True, "", {"records": await member.host.call(wal.remove_wal, member.wal_path)}
        )

    async def crash(self, node: NodeId, *, torn: bool) -> ActionResult:
        """Kill a node and discard its unsynced log records, or only some of them if `torn`."""
        killed = await self.kill(node)
        member = self._nodes[node]
        lost = await clock_disk_faults.discard_unsynced_records(
            member.host.call, Path(member.wal_path), self._rng, torn=torn
        )
        return ActionResult(True, "", killed.evidence | lost)

    async def set_clock(self, action: ClockAction) -> ActionResult:
        """Shift, strobe or reset a node's clock."""
        member = self._nodes[action.node]
        read_clock = partial(_request, member, control_channel.ClockRequest(), RESPONSE_TIMEOUT_S)
        return await clock_disk_faults.apply_clock_fault(
            action,
            member.host.call,
            Path(member.wal_path),
            read_clock if member.is_active() else None,
        )

    async def fetch_node_state(
        self, node: NodeId, timeout_s: float = RESPONSE_TIMEOUT_S
    ) -> NodeState | None:
        """Ask a node for a dump of its state machine, or raise InfrastructureError on a timeout."""
        member = self._nodes[node]
        response: control_channel.NodeStateResponse = await _request(
            member, control_channel.NodeStateRequest(), timeout_s
        )
        member.sync_count = response.sync_count
        return response.state

    async def collect_metrics(self) -> dict[str, Any]:
        """Return the memory, fsync and traffic metrics, and the number of rejected connections."""
        metrics = await super().collect_metrics()
        if self._rejected_connections:
            by_fabric = metrics.get("connections_refused", 0)
            metrics["connections_refused"] = by_fabric + self._rejected_connections
        return metrics

    def _on_message(self, member: ClusterMember, message: control_channel.FromNode) -> None:
        """Handle a message that a node's process sent to the controller.

        Reports of roles, fault triggers, membership and rejected connections are recorded. Any
        other message is the response to the controller's pending request.
        """
        if isinstance(message, control_channel.RoleReport):
            self.roles.on_role_report(member.name, asdict(message))
        elif isinstance(message, control_channel.TriggerReport):
            self.roles.report_trigger(member.name, message.state, message.description, message.peer)
        elif isinstance(message, control_channel.MembershipReport):
            self.roles.record_membership(member.name, asdict(message))
            self.members.on_membership_report(asdict(message))
        elif isinstance(message, control_channel.ConnectionRejected):
            self._rejected_connections += 1
        else:
            member.resolve_request(message)


class StateMachineLauncher:
    """The `HandshakeLauncher` of state machines.

    `on_message` receives all control messages. `add_capture_writer` is called for each new process,
    and returns its capture file or None.
    """

    def __init__(
        self,
        config: DriverConfig,
        routing: StateMachineRouting,
        secret: bytes,
        on_message: Callable[[ClusterMember, control_channel.FromNode], None],
        add_capture_writer: Callable[[NodeId], Path | None],
    ) -> None:
        self._setup = config
        self._routing = routing
        self._secret = secret
        self._on_message = on_message
        self._add_capture_writer = add_capture_writer
        self._warmup = config.driver_options(LiveOptions).warmup
        self._clock_lead = HOUR if has_clock_faults(config.nemesis) else 0

    async def reset(self, member: ClusterMember) -> None:
        """Delete a node's log and clear its clock and disk faults, before its first start."""
        await member.host.call(host_files.make_directory, member.directory)
        await member.host.call(wal.remove_wal, member.wal_path)
        await clock_disk_faults.reset_faults(member.host.call, Path(member.wal_path))

    async def launch(self, member: ClusterMember) -> ProcessHandle:
        """Start a node's process, with a control channel to the controller."""
        pipe = ControlPipe(control_channel.FromNode, partial(self._on_message, member))
        return await member.start(replace(member.describe_process(), module=NODE_MAIN), pipe)

    async def configure(self, member: ClusterMember) -> None:
        """Send a new node its configuration, and connect it to the network once it listens."""
        capture_path = self._add_capture_writer(member.name)
        request = control_channel.ConfigureNode(
            member.name,
            self._setup.spec,
            str(self._setup.seed),
            member.incarnation,
            member.wal_path,
            dict(self._routing.peer_addresses(member.name)),
            member.host.address,
            self._routing.listen_ports(member.name),
            self._secret,
            tuple(self._setup.triggers),
            str(capture_path) if capture_path else None,
        )
        listening = await _request(member, request, READY_TIMEOUT_S)
        await self._routing.attach(member.name, (listening.peer_port, listening.client_port))

    async def activate(self, member: ClusterMember, origin: Nanos) -> None:
        """Tell a configured node to start its state machine, and wait until it has.

        `origin` is the controller's monotonic clock at the start of the run.
        """
        request = control_channel.ActivateNode(
            origin + member.host.clock_offset, self._clock_lead, self._warmup
        )
        await _request(member, request, READY_TIMEOUT_S)


async def _request(member: ClusterMember, request: Any, timeout_s: float) -> Any:
    """Send a control message to a node and return its response, or raise InfrastructureError."""

    def send() -> None:
        assert member.process is not None
        member.process.channel.send(request)

    try:
        response = await member.request(send, timeout_s)
    except TimeoutError:
        if isinstance(request, control_channel.NodeStateRequest):
            code = ErrorCode.DUMP_FAILED
            event = "did not report its state"
        elif isinstance(request, control_channel.ClockRequest):
            code = ErrorCode.NODE_UNRESPONSIVE
            event = "did not report its clock"
        else:
            code = ErrorCode.NODE_START_TIMEOUT
            event = "was not ready"
        raise await member.make_error(code, f"{event} within {timeout_s:.0f} s") from None
    if isinstance(response, control_channel.ProcessFailed):
        raise InfrastructureError.from_info(response.error.with_context(node=member.name))
    return response
