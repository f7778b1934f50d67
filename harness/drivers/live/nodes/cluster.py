"""The base class of live clusters: their state, and the faults that all of them support.

There is one subclass for each kind of system: `StateMachineCluster`, `ExternalCluster` and
`StdioCluster`. Each controls its processes through a `NodeSupervisor` and its own `NodeLauncher`.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import chain, repeat
from typing import Any

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.base.fatal_signals import (
    PROGRAM_ERROR_SIGNALS,
    describe_exit_status,
    find_fatal_signal,
)
from weaklink.harness.base.rng import random_stream
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.nodes import clock_disk_faults
from weaklink.harness.drivers.live.nodes.catch_up import CatchUpTracker
from weaklink.harness.drivers.live.nodes.failures import FailureLog
from weaklink.harness.drivers.live.nodes.file_watcher import FileWatcher
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.supervisor import (
    ExitEvidence,
    HandshakeLauncher,
    NodeSupervisor,
)
from weaklink.harness.drivers.live.nodes.trigger_poller import poll_triggers
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import NativeProcess, ProcessHandle
from weaklink.harness.drivers.live.platforms.placement import Placement, RunSetup
from weaklink.harness.drivers.live.processes import process_tree
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import CpuUse, FileSizes
from weaklink.harness.interfaces.node_exits import (
    DiskTrouble,
    ExitRecord,
    ExitVerdict,
    NodeExit,
    Occasion,
    Restart,
)
from weaklink.harness.interfaces.state_machine import find_diverged_nodes
from weaklink.nemesis.actions import (
    DISK_CORRUPTED,
    DISK_FULL,
    Action,
    ActionResult,
    ClockAction,
    ClusterView,
    DiskAction,
    DropLinks,
    ExternalSystemAction,
    ShapeLinks,
)
from weaklink.nemesis.runtime.actions import MembershipTracker, NodeFaults, RoleTracker
from weaklink.nemesis.runtime.triggers import LOGS, PROGRAM_VERBS, WRITES, TriggerSet

ReportedStates = dict[NodeId, NodeState | None]  # None if the node reported no state.

RESPONSE_TIMEOUT_S = 10.0  # For a running node to report its state or its clock.
MIN_REPORTED_LAG_S = 1.0  # Background work can make replicas differ for a moment.
DUMP_RETRY_DELAYS_S = (0.02, 0.05, 0.1, 0.2, 0.3)  # The last one repeats.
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
        failures: The exits of nodes, and the other failures.
        hung_nodes: The nodes whose stacks to take at the end of the run.
        secret: Authenticates the run's connections. It is sent only through control pipes.
        failed: Completes with an error when a host or the fabric is lost.
    """

    # How long final states that differ must stay unchanged. Their logs show whether they only lag.
    _quiet_period_s = 1.0
    _max_replica_stall: Nanos = 0  # For how long the system's replicas are known to stand still.
    _awaited_states: Mapping[NodeId, NodeState] = {}  # What `await_replicas` last saw.
    _captured_states: dict[NodeId, NodeState] | None = None

    def __init__(self, setup: RunSetup, placement: Placement) -> None:
        self._setup = setup
        self._config = config = setup.config
        self._options = options = setup.options
        self._placement = placement
        self._rng = random_stream(config.seed, "crash")
        self.origin: Nanos = 0
        self.stalled_time: Nanos = 0
        self.roles = RoleTracker(config.trigger_filters, self.view)
        self.node_faults = NodeFaults()
        self.triggers = TriggerSet(config.triggers, self.roles.report_trigger)
        self.file_watcher = FileWatcher(
            self.triggers, setup.directory, is_recording=options.record_file_events
        )
        self.members = MembershipTracker(config.system.nodes, self.triggers)
        self.link_fault_tags: set[str] = set()
        assert config.judge_exit, "the live driver needs a judge of exits"
        self.failures = FailureLog(config.judge_exit)
        self.hung_nodes: set[NodeId] = set()
        self._catch_up_notes: dict[NodeId, RunNote] = {}
        self.secret = setup.secret
        self.failed = setup.failed
        self.hosts = placement.hosts
        self.fabric = NetworkFabric()  # `open` replaces it.
        self._nodes = placement.nodes
        self._supervisor = NodeSupervisor(self.roles, self)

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
            await self._placement.close()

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
        for member in self._nodes.values():
            self._watch_node(member)

    def _watch_node(self, member: ClusterMember) -> None:
        polled = self.triggers
        if self.file_watcher.is_attached:
            polled = polled.select_verbs(LOGS, WRITES)
        if polled.has_verb(*PROGRAM_VERBS):
            self._supervisor.run_in_background(poll_triggers(polled, member))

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

    async def read_states(self) -> dict[NodeId, NodeState]:
        """Return the current state of each running node that reports one."""
        states = await self._poll_states(self._nodes)
        return {node: state for node, state in states.items() if state is not None}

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

    async def refresh_roles(self) -> None:  # noqa: B027
        """Bring `roles` up to date, if the nodes do not report each change themselves."""

    async def list_files(self, nodes: Iterable[NodeId]) -> dict[NodeId, FileSizes]:
        """Return the sizes of the data files of those of `nodes` whose hosts answer."""
        sizes: dict[NodeId, FileSizes] = {}
        for node in nodes:
            member = self._nodes[node]
            with suppress(InfrastructureError):  # A lost host is reported elsewhere.
                stats = await member.host.call(host_files.stat_files, member.data_dir)
                sizes[node] = {name: size for name, (_, _, size) in stats.items()}
        return sizes

    async def count_messages(self) -> dict[NodeId, int]:
        """Return how many messages each node has handled, or else its host's network packets."""
        if counts := self.fabric.count_messages():
            return dict(counts)
        packets = {}
        for node, member in self._nodes.items():
            if member.process:
                with suppress(InfrastructureError):
                    pid = member.process.pid
                    packets[node] = await member.host.call(host_files.count_packets, pid)
        return packets

    async def measure_cpu_use(self) -> dict[NodeId, CpuUse]:
        """Return for how long the threads of each running node have run, and waited for a CPU."""
        uses = {}
        for node, member in self._nodes.items():
            if member.process:
                with suppress(InfrastructureError):
                    times = await member.host.call(process_tree.measure_cpu_use, member.process.pid)
                    uses[node] = CpuUse(*times)
        return uses

    async def capture_final_states(self) -> None:
        """Take the states that `collect_final_states` returns, although the run continues."""
        if self._captured_states is None:
            self._captured_states = await self._read_settled_states()

    async def capture_diverged_states(self, allowed_lag: Nanos) -> dict[NodeId, NodeState]:
        """Wait until the replicas agree. If they do not, return their states, which are final."""
        reported = await self._poll_states(self._nodes)
        states = await self._track_catch_up(reported, self._poll_states, allowed_lag)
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
        delays_s = chain(DUMP_RETRY_DELAYS_S, repeat(DUMP_RETRY_DELAYS_S[-1]))
        while nodes := tracker.list_awaited_nodes():
            await asyncio.sleep(next(delays_s))
            tracker.record(await fetch(nodes), time.monotonic())
        for node, lag_s in tracker.measure_catch_ups().items():
            if lag_s >= MIN_REPORTED_LAG_S:
                message = f"{node} was behind, and caught up after {lag_s:.1f} s"
                note = RunNote(NoteCode.REPLICA_CAUGHT_UP, message, node)
                self._catch_up_notes.setdefault(node, note)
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
            self.failures.add_node_failure(error.info)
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
        return [*self.failures.list_notes(), *self._catch_up_notes.values()]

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
            await self._report_crash_while_stopping(member, status)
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
        return await clock_disk_faults.apply_disk_fault_to(member, action, self.node_faults)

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

    def record_action(self, action: Action) -> None:
        """Update the record of active clock and disk faults after `action` was applied."""
        self.node_faults.record(action)

    # Exits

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
        """Return the nodes that have exited, and that only a fault would restart."""
        return []

    async def inspect_exit(self, member: ClusterMember, exit_code: int) -> ExitEvidence:
        """Examine the host of a node that has just exited."""
        disk = await self._find_disk_trouble(member, exit_code)
        return ExitEvidence(disk, await self._describe_port_conflict(member))

    async def on_exit(
        self, member: ClusterMember, error: InfrastructureError, evidence: ExitEvidence
    ) -> None:
        """Report an unexpected exit, and disconnect the node.

        If a request was waiting for the node, its sender gets the error, and reports it instead.
        """
        if not member.fail_request(error) or evidence.disk:
            self._report_exit(member, Occasion.RUNNING, error, evidence)
        await self._disconnect(member.name)

    async def report_failed_start(
        self, node: NodeId, error: InfrastructureError, occasion: Occasion = Occasion.START
    ) -> ExitVerdict:
        """Report that a node did not start, and return the verdict on that."""
        member = self._nodes[node]
        disk = self._get_stopping_disk_fault(node)
        evidence = ExitEvidence(disk, await self._describe_port_conflict(member))
        return self._report_exit(member, occasion, error, evidence)

    async def _report_crash_while_stopping(self, member: ClusterMember, status: int) -> None:
        is_full = (member.name, DISK_FULL) in self.node_faults.active
        disk = DiskTrouble.FULL if is_full else await self._find_disk_trouble(member, status)
        event = f"crashed while it was being stopped ({describe_exit_status(status)})"
        error = await member.make_error(ErrorCode.NODE_CRASHED, event, exit_status=status)
        self._report_exit(member, Occasion.STOPPING, error, ExitEvidence(disk))

    def _report_exit(
        self,
        member: ClusterMember,
        occasion: Occasion,
        error: InfrastructureError,
        evidence: ExitEvidence,
    ) -> ExitVerdict:
        """Record the facts about an exit, and act on the verdict."""
        elapsed = time.monotonic_ns() - self.origin - self.stalled_time if self.origin else 0
        exit = NodeExit(
            node=member.name,
            start=member.start_count,
            time=max(elapsed - self._options.warmup, 0),
            occasion=occasion,
            error=error.info,
            is_down=member.process is None,
            is_damaged=self._is_damaged(member.name),
            disk=evidence.disk,
            port_conflict=evidence.port_conflict,
        )
        verdict = self.failures.add_exit(self._add_circumstances(exit))
        self._follow_verdict(verdict)
        return verdict

    def _add_circumstances(self, exit: NodeExit) -> NodeExit:
        """Return an exit with the facts that only this kind of cluster knows."""
        return exit

    def _follow_verdict(self, verdict: ExitVerdict) -> None:
        if verdict.restart is Restart.AFTER_DISK_FAULT:
            self._nodes[verdict.exit.node].stopping_disk_fault = verdict.exit.disk

    def collect_exit_record(self) -> ExitRecord:
        """Return the facts about the run's exits and its other failures, at its end."""
        return ExitRecord(
            events=tuple(self.failures.events),
            starts={node: member.start_count for node, member in self._nodes.items()},
            damaged=tuple(filter(self._is_damaged, self._nodes)),
        )

    def has_disabling_disk_fault(self, node: NodeId) -> bool:
        """Return whether an injected disk fault may keep a node from starting."""
        return bool(self._get_stopping_disk_fault(node)) or self._is_damaged(node)

    def _get_stopping_disk_fault(self, node: NodeId) -> DiskTrouble:
        fault = self._nodes[node].stopping_disk_fault
        # After an I/O error, the node is restarted even if the fault has just been healed.
        is_current = fault is DiskTrouble.FAILING or (node, fault) in self.node_faults.active
        return fault if is_current else DiskTrouble.NONE

    def _is_damaged(self, node: NodeId) -> bool:
        return (node, DISK_CORRUPTED) in self.node_faults.active

    async def _find_disk_trouble(self, member: ClusterMember, exit_code: int) -> DiskTrouble:
        """Return the disk fault that has reached a process that has ended."""
        return DiskTrouble.NONE

    async def _describe_port_conflict(self, member: ClusterMember) -> str:
        """Return a message if another program has taken a port of a node that is down, or ""."""
        return ""

    async def _disconnect(self, node: NodeId) -> None:  # noqa: B027
        """Stop routing traffic to a node that is down."""
