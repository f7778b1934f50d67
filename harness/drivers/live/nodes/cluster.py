"""The base class of live clusters: their state, and the faults that all of them support.

There is one subclass for each kind of system: `StateMachineCluster`, `ExternalCluster` and
`StdioCluster`. Each controls its processes through a `NodeSupervisor` and its own `NodeLauncher`.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.base.fatal_signals import (
    PROGRAM_ERROR_SIGNALS,
    describe_exit_status,
    find_fatal_signal,
    may_be_refusal,
)
from weaklink.harness.base.rng import random_stream
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.nodes.catch_up import CatchUpTracker
from weaklink.harness.drivers.live.nodes.file_watcher import FileWatcher
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.supervisor import HandshakeLauncher, NodeSupervisor
from weaklink.harness.drivers.live.nodes.trigger_poller import poll_triggers
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.platforms.backend_selection import select_hosts
from weaklink.harness.drivers.live.platforms.host import HostGroup, NativeProcess, ProcessHandle
from weaklink.harness.drivers.live.platforms.local.hosts import RunReaper
from weaklink.harness.drivers.live.state_machines import clock_disk_faults
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.state_machine import find_diverged_nodes
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.nemesis.actions import (
    DISK_CORRUPTED,
    DISK_FAILING,
    DISK_FULL,
    Action,
    ActionResult,
    ClockAction,
    ClusterView,
    DiskAction,
    DropLinks,
    ExternalSystemAction,
    FillDisk,
    ShapeLinks,
)
from weaklink.nemesis.runtime.actions import MembershipTracker, NodeFaults, RoleTracker
from weaklink.nemesis.runtime.triggers import LOGS, PROGRAM_VERBS, WRITES, TriggerSet

ReportedStates = dict[NodeId, NodeState | None]  # None if the node reported no state.

RESPONSE_TIMEOUT_S = 10.0  # For a running node to report its state or its clock.
MIN_REPORTED_LAG_S = 1.0  # Background work can make replicas differ for a moment.
DUMP_RETRY_DELAY_S = 0.3
EXIT_POLLS = 100  # How often to check, every 10 ms, whether a disk fault has made a node exit.
_HANG_CODES = (
    ErrorCode.NODE_START_TIMEOUT,
    ErrorCode.NODE_UNRESPONSIVE,
    ErrorCode.DUMP_FAILED,
    ErrorCode.SETUP_REQUEST_FAILED,
)


class LiveCluster(ABC):
    """All processes of a live run except the controller. The creator must call `close`.

    Attributes:
        origin: The monotonic clock at the start of the run.
        stalled_time: How long the controller has been suspended since then.
        link_fault_tags: The tags of the active link faults.
        node_failures: Failures that are attributed to the nodes.
        infrastructure_errors: Failures that are not attributed to the nodes.
        hung_nodes: The nodes whose stacks to take at the end of the run.
        secret: Authenticates the run's connections. It is sent only through control pipes.
        failed: Completes with an error when a host or the fabric is lost.
        is_sandboxed: Whether another process isolates the controller, and handles its signals.
    """

    is_sandboxed = False
    # How long final states that differ must stay unchanged. Their logs show whether they only lag.
    _quiet_period_s = 1.0
    _max_replica_stall: Nanos = 0  # For how long the system's replicas are known to stand still.
    _awaited_states: Mapping[NodeId, NodeState] = {}  # What `await_replicas` last saw.
    _captured_states: dict[NodeId, NodeState] | None = None

    def __init__(self, config: DriverConfig, directory: Path, options: LiveOptions) -> None:
        self._config = config
        self._options = options
        self._rng = random_stream(config.seed, "crash")
        self.origin: Nanos = 0
        self.stalled_time: Nanos = 0
        self.roles = RoleTracker(config.trigger_filters, self.view)
        self.node_faults = NodeFaults()
        self.triggers = TriggerSet(config.triggers, self.roles.report_trigger)
        self.file_watcher = FileWatcher(
            self.triggers, directory, is_recording=options.record_file_events
        )
        self.members = MembershipTracker(config.system.nodes, self.triggers)
        self.link_fault_tags: set[str] = set()
        self.node_failures: list[ErrorInfo] = []
        self.infrastructure_errors: list[ErrorInfo] = []
        self.hung_nodes: set[NodeId] = set()
        self._node_notes: dict[tuple[NodeId, NoteCode], RunNote] = {}
        self.secret = secrets.token_bytes(32)
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        names = tuple(all_node_ids(config.system))
        self._reaper: RunReaper | None = None
        self.hosts: HostGroup = self._create_hosts(directory)
        self.fabric = NetworkFabric()  # `open` replaces it.
        self._nodes = {name: ClusterMember(name, self.hosts.by_node[name]) for name in names}
        self._supervisor = NodeSupervisor(self.roles, self._on_exit)

    def _create_hosts(self, directory: Path) -> HostGroup:
        """Create the hosts without opening them, and the reaper if they need one."""
        self._reaper = RunReaper()
        return select_hosts(self._config, directory, self._options, self._reaper, self.failed)

    @abstractmethod
    async def open(self) -> None:
        """Prepare the hosts and the network, and start all nodes, or raise InfrastructureError."""

    @abstractmethod
    async def start(self, node: NodeId, *, wait_until_ready: bool = False) -> ActionResult:
        """Restart a node from its directory, or raise InfrastructureError.

        With `wait_until_ready`, also wait until the node serves requests, if the cluster can detect
        that.
        """

    @abstractmethod
    async def wipe(self, node: NodeId) -> ActionResult:
        """Delete the persistent data of a node that is down."""

    @abstractmethod
    async def fetch_node_state(
        self, node: NodeId, timeout_s: float = RESPONSE_TIMEOUT_S
    ) -> NodeState | None:
        """Return a node's state, or None if the system cannot report it.

        Raises:
            InfrastructureError: If the node does not respond within `timeout_s` seconds.
        """

    async def close(self) -> None:
        """Stop every process, whatever its state, and release the hosts."""
        self._supervisor.close()
        try:
            self.file_watcher.close()
            await self.fabric.close()
        finally:
            await self.hosts.close()
            if self._reaper:
                self._reaper.close()

    async def _start_all(self, launcher: HandshakeLauncher) -> None:
        """Set up the network, and start all nodes so that they begin at the same time."""
        nodes = self._nodes.values()
        spawns = (self._supervisor.spawn(member, launcher) for member in nodes)
        await asyncio.gather(self.fabric.open(), *spawns)
        await asyncio.gather(*map(launcher.configure, nodes))
        self.origin = time.monotonic_ns()
        await asyncio.gather(*(launcher.activate(member, self.origin) for member in nodes))

    # Observation

    def watch_starts(self, on_start: Callable[[NodeId, ProcessHandle], None]) -> None:
        """Call `on_start` with each process that is started for a node from now on."""
        for member in self._nodes.values():
            member.on_start = on_start

    def watch_triggers(self) -> None:
        """Start watching the nodes' logs and files, if the plan triggers a fault on such events."""
        if not self.triggers.has_verb(*PROGRAM_VERBS):
            return
        for member in self._list_watched_nodes():
            self._watch_node(member)

    def _watch_node(self, member: ClusterMember) -> None:
        polled = self.triggers
        if self.file_watcher.is_attached:
            polled = polled.select_verbs(LOGS, WRITES)
        if polled.has_verb(*PROGRAM_VERBS):
            self._supervisor.run_in_background(poll_triggers(polled, member))

    def _list_watched_nodes(self) -> list[ClusterMember]:
        """Return the nodes whose logs and files can trigger faults."""
        return list(self._nodes.values())

    def start_recording(  # noqa: B027
        self, on_observation: Callable[[Op], None], now: Callable[[], Nanos]
    ) -> None:
        """Pass the events that a subclass observes to `on_observation`, once the clock runs."""

    def view(self) -> ClusterView:
        """Return a snapshot of the cluster's state."""
        nodes = self._nodes.values()
        system = self._config.system
        return ClusterView(
            system.nodes,
            system.managers,
            frozenset(member.name for member in nodes if member.process is not None),
            frozenset(member.name for member in nodes if member.paused),
            self.roles.snapshot(),
            self.members.current,
            self.node_faults.active,
            services=system.services,
        )

    async def await_replicas(self) -> bool:
        """Wait until the replicas agree or have settled. Return False if one is still behind.

        A node that does not answer is not asked again, which could hide that it recovered late.
        """
        states = await self._poll_states(self._nodes)
        self._awaited_states = await self._track_catch_up(states, self._poll_states)
        return not self._has_lagging_replica()

    def _has_lagging_replica(self) -> bool:
        return any(state.is_changing for state in self._awaited_states.values())

    async def _poll_states(self, nodes: Iterable[NodeId]) -> ReportedStates:
        """Ask each running node once for its state."""
        states: ReportedStates = dict.fromkeys(nodes)
        for node in states:
            if self._nodes[node].is_active():
                with contextlib.suppress(InfrastructureError):
                    states[node] = await self.fetch_node_state(node)
        return states

    async def check_health(self) -> dict[NodeId, str]:
        """Return why each running node that fails its health check does so."""
        return {}

    async def capture_final_states(self) -> None:
        """Take the states that `collect_final_states` returns, although the run continues."""
        if self._captured_states is None:
            self._captured_states = await self._read_settled_states()

    async def capture_diverged_states(self) -> dict[NodeId, NodeState]:
        """Wait until the replicas agree. If they do not, return their states, which are final."""
        reported = await self._poll_states(self._nodes)
        # Unlike at the end of a run, nothing has waited for `recovery_time` yet.
        states = await self._track_catch_up(reported, self._poll_states, self._config.recovery_time)
        if not find_diverged_nodes(states):
            return {}
        self._captured_states = states
        return states

    async def collect_final_states(self) -> dict[NodeId, NodeState]:
        """Return the states that the checkers compare, after the last operation of the run."""
        if self._captured_states is None:
            return await self._read_settled_states()
        return self._captured_states

    async def _read_settled_states(self) -> dict[NodeId, NodeState]:
        """Return the state of each running node at the end of the run.

        Paused nodes are resumed first. Replicas whose states differ are queried again for as long
        as one of them may be catching up.
        """
        if self._has_lagging_replica():  # The final reads were omitted, so the run must not pass.
            return dict(self._awaited_states)
        reported = await self._fetch_final_states(self._nodes)
        if all(state == self._awaited_states.get(node) for node, state in reported.items()):
            return dict(self._awaited_states)  # They had settled before the final reads.
        return await self._track_catch_up(reported, self._fetch_final_states)

    async def _track_catch_up(
        self,
        reported: ReportedStates,
        fetch: Callable[[Iterable[NodeId]], Awaitable[ReportedStates]],
        allowed_lag: Nanos = 0,
    ) -> dict[NodeId, NodeState]:
        """Fetch the states of replicas that differ until they settle, and return the last ones."""
        states = {node: state for node, state in reported.items() if state is not None}
        allowed_lag_s = max(allowed_lag, self._max_replica_stall) / SECOND
        tracker = CatchUpTracker(states, time.monotonic(), self._quiet_period_s, allowed_lag_s)
        while nodes := tracker.list_awaited_nodes():
            await asyncio.sleep(DUMP_RETRY_DELAY_S)
            tracker.record(await fetch(nodes), time.monotonic())
        for node, lag_s in tracker.measure_catch_ups().items():
            if lag_s >= MIN_REPORTED_LAG_S:
                message = f"{node} was behind, and caught up after {lag_s:.1f} s"
                self._add_note(node, NoteCode.REPLICA_CAUGHT_UP, message)
        return tracker.get_final_states()

    async def _fetch_final_states(self, nodes: Iterable[NodeId]) -> ReportedStates:
        states: ReportedStates = dict.fromkeys(nodes)
        for node in states:
            member = self._nodes[node]
            if member.paused:
                await self.resume(node)
            if member.process is not None:
                await member.update_peak_memory()
                states[node] = await self.fetch_final_state(node)
        return states

    async def fetch_final_state(self, node: NodeId) -> NodeState | None:
        """Return a node's state at the end of the run, or None if it is not available.

        If the node does not respond, a node failure is recorded.
        """
        try:
            return await self.fetch_node_state(node)
        except InfrastructureError as error:
            self.node_failures.append(error.info)
            return None

    async def collect_metrics(self) -> dict[str, Any]:
        """Return the run's metrics: peak node memory, fsyncs and network traffic."""
        traffic = await self.fabric.collect_traffic()
        nodes = self._nodes.values()
        return {
            "node_peak_mb": round(max(member.peak_mb for member in nodes), 1),
            "hosts": self.hosts.kind,
            "network_backend": self.fabric.kind,
            "fsyncs": sum(member.sync_count for member in nodes),  # Of the last incarnations only.
            **traffic,
        }

    async def collect_notes(self) -> Sequence[RunNote]:
        """Return remarks that help the user to interpret the run."""
        return list(self._node_notes.values())

    def _add_note(self, node: NodeId, code: NoteCode, message: str) -> None:
        """Add a note about a node, unless it already has one with this code."""
        self._node_notes.setdefault((node, code), RunNote(code, message))

    def find_gaps(self) -> Sequence[Gap]:
        """Return what the cluster should have observed, but could not."""
        return ()

    async def sync_remote_logs(self) -> None:
        """Copy what remote nodes have logged so far into the run directory."""
        if catch_up := getattr(self.hosts, "fetch_new_logs", None):
            await catch_up()

    async def dump_hung_nodes(self, errors: Sequence[ErrorInfo]) -> None:
        """Log the stacks of `hung_nodes`, and of the nodes that `errors` report as not answering.

        Only `close` may follow, because this can end the nodes.
        """
        silent = {error.fields.get("node") for error in errors if error.code in _HANG_CODES}
        members = [
            member for node, member in self._nodes.items() if node in self.hung_nodes | silent
        ]
        if members:
            self._supervisor.close()
            await asyncio.gather(*(member.dump_stacks() for member in members))

    # Faults

    async def freeze(self, nodes: Sequence[NodeId]) -> list[NodeId]:
        """Stop the processes of nodes that are about to be killed, and return those that it did."""
        frozen: list[NodeId] = []

        async def freeze_member(member: ClusterMember) -> None:
            if isinstance(member.process, NativeProcess):
                with contextlib.suppress(InfrastructureError):  # The kill reports a lost host.
                    await member.process.freeze()
                    frozen.append(member.name)

        members = [member for node, member in self._nodes.items() if node in nodes]
        await asyncio.gather(*map(freeze_member, members))
        return frozen

    async def terminate(self, node: NodeId, grace: Nanos) -> ActionResult:
        """Ask a node to shut down, and kill it if it is still running after `grace` ns."""
        await self._supervisor.request_shutdown(self._nodes[node], grace)
        return await self.kill(node)

    async def kill(self, node: NodeId) -> ActionResult:
        """Send SIGKILL to all processes of a node, and record a crash that came just before."""
        member = self._nodes[node]
        evidence = await self._supervisor.kill(member)
        status = -evidence["signal"] if "signal" in evidence else evidence["exit"]
        has_crashed = find_fatal_signal(status) in PROGRAM_ERROR_SIGNALS - {member.stop_signal}
        if has_crashed and not member.was_dumped:
            if not (may_be_refusal(status) and await self._has_unusable_disk(node)):
                event = f"crashed while it was being stopped ({describe_exit_status(status)})"
                error = await member.make_error(ErrorCode.NODE_CRASHED, event, exit_status=status)
                self._add_node_failure(error.info)
        await self._disconnect(node)
        return ActionResult(True, "", evidence)

    async def pause(self, node: NodeId) -> ActionResult:
        """Send SIGSTOP to all processes of a node."""
        state = await self._supervisor.set_paused(self._nodes[node], True)
        return ActionResult(True, "", {"state": state})

    async def resume(self, node: NodeId) -> ActionResult:
        """Send SIGCONT to all processes of a node."""
        state = await self._supervisor.set_paused(self._nodes[node], False)
        return ActionResult(True, "", {"state": state})

    async def apply_link_fault(self, action: DropLinks | ShapeLinks) -> ActionResult:
        """Start dropping, delaying or otherwise disturbing the traffic on the action's links."""
        await self.fabric.apply_fault(action)
        self.link_fault_tags.add(action.tag)
        return ActionResult(True)

    async def heal_link_fault(self, tag: str) -> ActionResult:
        """Heal the link fault with this tag. The result counts the messages that it affected."""
        counts = await self.fabric.heal_fault(tag)
        self.link_fault_tags.discard(tag)
        return ActionResult(True, "", dict(counts))

    async def apply_disk_fault(self, action: DiskAction) -> ActionResult:
        """Apply or heal a disk fault. The result says whether a full disk made the node exit."""
        member = self._nodes[action.node]
        if isinstance(action, FillDisk):
            self.node_faults.record(action)  # The node may exit before its host confirms the fault.
        outcome = await clock_disk_faults.apply_disk_fault(
            action, member.host.call, Path(member.wal_path)
        )
        if outcome.evidence.get("refused"):
            member.write_rejected = True
            if await wait_for_disk_fault_exit(member):
                return ActionResult(True, "", {**outcome.evidence, "ended": 1})
        return outcome

    @abstractmethod
    async def crash(self, node: NodeId, *, torn: bool) -> ActionResult:
        """Kill a node and discard its unsynced writes, or only some of them if `torn`."""

    @abstractmethod
    async def set_clock(self, action: ClockAction) -> ActionResult:
        """Shift or reset a node's clock, or raise InfrastructureError."""

    async def run_admin_action(self, action: ExternalSystemAction) -> ActionResult:
        """Raise AssertionError, because only external programs support these actions.

        ExternalCluster overrides this method to back up, restore or reconfigure a node, or to run a
        command.
        """
        raise AssertionError(f"{action!r} applies only to external programs")

    # Attribution

    def record_action(self, action: Action) -> None:
        """Update the record of active clock and disk faults after `action` was applied."""
        self.node_faults.record(action)

    async def wait_until_stable(self) -> None:  # noqa: B027
        """Do nothing; a hook for waiting until crashed nodes have settled.

        ExternalCluster restarts crashed nodes automatically. It overrides this method to wait until
        each such node either stays up or is in a crash loop.
        """

    async def restart_cut_off_nodes(self) -> None:  # noqa: B027
        """Do nothing; a hook for testing whether nodes that exited during a fault can start."""

    async def wait_for_exit_reports(self) -> None:
        """Wait until each node exit that has been noticed is recorded."""
        if self._supervisor.exit_reports:
            await asyncio.wait(self._supervisor.exit_reports)

    def list_lost_nodes(self) -> list[NodeId]:
        """Return the nodes that are allowed to stay down, and that only a fault would restart."""
        return []

    def has_disabling_disk_fault(self, node: NodeId) -> bool:
        """Return whether an injected disk fault explains why a node does not start."""
        fault = self._nodes[node].stopping_disk_fault
        if fault == DISK_FAILING:  # It is restarted even if the fault has just been healed.
            return True
        return not self.node_faults.active.isdisjoint({(node, fault), (node, DISK_CORRUPTED)})

    async def _has_unusable_disk(self, node: NodeId) -> bool:
        return not self.node_faults.active.isdisjoint({(node, DISK_FULL), (node, DISK_CORRUPTED)})

    async def record_node_failure(self, node: NodeId, error: InfrastructureError) -> None:
        """Record that a node crashed or did not start.

        A port conflict counts as an infrastructure error, and anything else as a failure of the
        node.
        """
        if error.code == ErrorCode.PORT_IN_USE:
            self.infrastructure_errors.append(error.info)
        else:
            self._add_node_failure(error.info)

    def _add_node_failure(self, error: ErrorInfo) -> None:
        """Record a failure with its time on the history's clock, which is 0 during the start-up."""
        elapsed = time.monotonic_ns() - self.origin - self.stalled_time if self.origin else 0
        self.node_failures.append(
            error.with_context(time_ns=max(elapsed - self._options.warmup, 0))
        )

    async def _disconnect(self, node: NodeId) -> None:  # noqa: B027
        """Stop routing traffic to a node that is down."""

    async def _on_exit(self, member: ClusterMember, error: InfrastructureError | None) -> None:
        """Disconnect a node that exited unexpectedly, and record `error` unless it is None."""
        if error is not None:
            await self.record_node_failure(member.name, error)
        elif member.stopping_disk_fault == DISK_FULL:
            message = f"node {member.name} exited, which is allowed while its disk is full"
            self._add_note(member.name, NoteCode.FULL_NODE_EXITED, message)
        await self._disconnect(member.name)


async def wait_for_disk_fault_exit(member: ClusterMember) -> bool:
    """Return whether a disk fault has made a node exit, or does so within about a second."""
    for _ in range(EXIT_POLLS):
        if member.stopping_disk_fault:
            break
        await asyncio.sleep(0.01)
    return bool(member.stopping_disk_fault)
