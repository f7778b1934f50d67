"""Start programs again: when a fault asks for it, and when the verdict on an exit does."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from functools import partial

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.supervisor import AutoRestarter, NodeSupervisor
from weaklink.harness.drivers.live.programs.circumstances import Circumstances
from weaklink.harness.drivers.live.programs.cluster_admin import ClusterAdministrator
from weaklink.harness.drivers.live.programs.disk_faults import ProgramDiskFaults
from weaklink.harness.drivers.live.programs.launcher import ExternalLauncher
from weaklink.harness.drivers.live.programs.probes import ReadinessProbe
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import SupportsStartHook
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_exits import DiskTrouble, ExitVerdict, Occasion, Restart
from weaklink.nemesis.actions import ActionResult, StartNode

# How long to watch nodes that keep exiting at the end of a run, besides the recovery time.
CRASH_LOOP_TIMEOUT_S = 70.0
POLL_INTERVAL_S = 0.25


class NodeStarter:
    """Starts the nodes of a running cluster, and watches them until they are up.

    Its arguments are the cluster's other parts. `report_failure` reports a start that has failed.

    Attributes:
        restarter: Restarts nodes after their exits, and counts that.
        restart_counts: How often each node has been restarted since a fault last started it.
        starting_nodes: The nodes that were restarted, and do not accept connections yet.
        postponed_nodes: The nodes that exited while they were cut off. See `retry_postponed`.
        waiting_fault: Is set while a node is held until the nemesis injects a fault.
        yields_to_waiting_fault: Whether that also ends the wait for a node's port. The fault may
            have to kill the node during a recovery that precedes opening the port.
    """

    def __init__(
        self,
        system: ExternalSystem,
        nodes: Mapping[NodeId, ClusterMember],
        supervisor: NodeSupervisor,
        launcher: ExternalLauncher,
        probe: ReadinessProbe,
        administrator: ClusterAdministrator,
        circumstances: Circumstances,
        disk_faults: ProgramDiskFaults,
        report_failure: Callable[[NodeId, InfrastructureError, Occasion], Awaitable[object]],
    ) -> None:
        self._system = system
        self._nodes = nodes
        self._supervisor = supervisor
        self._launcher = launcher
        self._probe = probe
        self._administrator = administrator
        self._circumstances = circumstances
        self._disk_faults = disk_faults
        self._report_failure = report_failure
        self.restarter = AutoRestarter(supervisor, self._restart_after_exit)
        self.restart_counts = Counter[NodeId]()
        self.starting_nodes: set[NodeId] = set()
        self.postponed_nodes: set[NodeId] = set()
        self.waiting_fault = asyncio.Event()
        self.yields_to_waiting_fault = False
        self._monitored_starts: list[ClusterMember] = []
        self._stable_at_s: dict[NodeId, float] = {}  # Until when each node is being watched.
        self._has_crash_loop = False

    async def start(self, node: NodeId, *, wait_until_ready: bool = False) -> ActionResult:
        """Restart a node, and wait until it accepts connections, or raise InfrastructureError.

        With `wait_until_ready`, also wait until it serves requests. Returns with `is_starting` once
        another fault may hold the node back, so that the start does not delay its heal. If a fault
        has reconfigured the node, the result includes its new version.
        """
        if self._administrator.is_removed(node):  # Without its data, it could found a new cluster.
            return ActionResult(False, f"{node} was removed from the cluster")
        member = self._nodes[node]
        is_held_back = partial(self._probe.is_blocked, member)
        self._circumstances.record_start(node)
        self._disk_faults.record_start(node)
        self.starting_nodes.add(node)
        self.postponed_nodes.discard(node)
        try:
            await self._supervisor.spawn(member, self._launcher)
            if self._system.service_of(node).implements(SupportsStartHook):
                self._supervisor.run_in_background(self._administrator.prepare_restarted_node(node))
            is_starting = is_held_back() or not await self._wait_until_up(member)
            if is_starting:
                self._supervisor.run_in_background(self._monitor_start(member, member.incarnation))
            else:
                self.starting_nodes.discard(node)
        except InfrastructureError as error:
            await self._abandon_start(member, error)
            raise
        if wait_until_ready and not is_starting:
            is_starting = not await self._probe.wait_for_restart(
                member, until_serving=True, should_stop=is_held_back
            )
        version = await self._launcher.operator.fetch_version(member, "is")
        return ActionResult(True, "", version, is_starting=is_starting)

    async def _wait_until_up(self, member: ClusterMember) -> bool:
        """Wait until a node accepts connections, or return False if another fault intervenes.

        That fault may take away a peer that the node needs.
        """
        wait = self._probe.wait_until_up(member, stop_if_blocked=True)
        if not self.yields_to_waiting_fault:
            return await wait
        up = asyncio.ensure_future(wait)
        interrupted = asyncio.ensure_future(self.waiting_fault.wait())
        try:
            await asyncio.wait((up, interrupted), return_when=asyncio.FIRST_COMPLETED)
            return up.done() and up.result()
        finally:
            up.cancel()
            interrupted.cancel()

    async def finish_start(self, action: StartNode) -> None:
        """Continue the wait of a `start` that returned early, unless a fault is waiting."""
        member = self._nodes[action.node]
        wait = partial(self._probe.wait_for_restart, member, should_stop=self.waiting_fault.is_set)
        await wait(until_serving=False)
        if action.wait_until_ready:
            await wait(until_serving=True)

    async def wait_until_ready(self, node: NodeId, timeout_s: float | None = None) -> None:
        """Wait until a restarted node passes the readiness checks of its first start.

        Raises:
            InfrastructureError: If the node exits for good, or is not ready after `timeout_s`
                seconds. The default is the node's startup timeout.
        """
        member = self._nodes[node]
        settings = self._system.service_of(node).node_settings
        timeout_s = timeout_s or self._probe.choose_timeout_s(member)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while True:
                    try:
                        return await self._probe.wait_until_ready(member)
                    except InfrastructureError:
                        if not settings.restart_on_exit:
                            raise
                    await asyncio.sleep(POLL_INTERVAL_S)
        event = f"was not ready within {timeout_s:g} s of its restart"
        raise await member.make_error(ErrorCode.NODE_START_TIMEOUT, event)

    async def _monitor_start(self, member: ClusterMember, incarnation: int) -> None:
        """Report a restarted node that never accepts connections.

        `incarnation` is the number of its process. Nothing is reported if the node has since been
        killed or started again.
        """
        self._monitored_starts.append(member)
        try:
            await self._probe.wait_until_up(member)
            self.starting_nodes.discard(member.name)
        except InfrastructureError as error:
            if member.incarnation == incarnation and not member.killed:
                await self._abandon_start(member, error)
                await self._report_failure(member.name, error, Occasion.START)
        finally:
            self._monitored_starts.remove(member)

    async def _abandon_start(self, member: ClusterMember, error: InfrastructureError) -> None:
        """Kill a node that failed to start, and note whether a disk fault had reached it."""
        has_exited = error.code == ErrorCode.NODE_START_FAILED
        # If the supervisor has explained this exit, a restart may have cleared the evidence since.
        if has_exited and member.stopping_disk_fault:
            return
        await self._supervisor.abandon(member, error)
        trouble = await self._disk_faults.find_trouble(member)
        # The supervisor reports no exit for a node that hung, so its restart is arranged here.
        if trouble is not DiskTrouble.FAILING or (
            not has_exited and self._disk_faults.restart_on_heal(member.name)
        ):
            member.stopping_disk_fault = trouble

    # After an exit

    def follow(self, verdict: ExitVerdict) -> None:
        """Arrange the restart that the verdict on an exit asks for."""
        exit = verdict.exit
        member = self._nodes[exit.node]
        if verdict.restart is Restart.SOON:
            self.restart_counts[exit.node] += 1
            self.restarter.schedule(member, is_clean=exit.status == 0)
            self._has_crash_loop |= verdict.completes_loop
        elif verdict.restart is Restart.WHEN_HEALTHY:
            self.postponed_nodes.add(exit.node)
        # The heal of a full disk restarts its node in any case.
        elif verdict.restart is Restart.AFTER_DISK_FAULT and exit.disk is DiskTrouble.FAILING:
            if not self._disk_faults.restart_on_heal(exit.node):
                self.restarter.schedule_uncounted(member)
        if verdict.watch:
            self._stable_at_s[exit.node] = time.monotonic() + verdict.watch / SECOND

    async def _restart_after_exit(self, node: NodeId) -> None:
        try:
            await self.start(node)
        except InfrastructureError as error:
            if not self._nodes[node].killed:
                await self._report_failure(node, error, Occasion.RESTART)

    async def wait_until_stable(
        self, recovery_time: Nanos, has_disabling_disk_fault: Callable[[NodeId], bool]
    ) -> None:
        """Wait until nodes that started or exited recently either stay up or have failed."""
        while any(  # noqa: ASYNC110 (the startup timeout ends the wait)
            not (self._probe.is_blocked(member) or has_disabling_disk_fault(member.name))
            for member in self._monitored_starts
        ):
            await asyncio.sleep(POLL_INTERVAL_S)
        deadline = time.monotonic() + recovery_time / SECOND + CRASH_LOOP_TIMEOUT_S
        while not self._has_crash_loop and time.monotonic() <= deadline:
            if all(time.monotonic() >= at for at in self._stable_at_s.values()):
                return
            await asyncio.sleep(POLL_INTERVAL_S)

    async def retry_postponed(self) -> None:
        """Start the nodes that exited while they were cut off, if all others are healthy now.

        They start in the stages of the first start, so they cannot excuse each other.
        """
        exited = {node for node in self.postponed_nodes if self._nodes[node].process is None}
        if not exited or not await self._are_others_healthy(exited):
            return
        for stage in self._system.startup_stages():
            starts = [asyncio.create_task(self._retry(node)) for node in stage if node in exited]
            try:
                await asyncio.gather(*starts)
            except InfrastructureError as error:
                if (node := error.info.fields.get("node", "")) in exited:
                    await self._report_failure(node, error, Occasion.RETRY)
                return
            finally:
                for start in starts:
                    start.cancel()

    async def _retry(self, node: NodeId) -> None:
        await self.start(node)
        self.starting_nodes.add(node)  # It may open its port before it reads its data.
        await self.wait_until_ready(node)

    async def _are_others_healthy(self, exited: set[NodeId]) -> bool:
        """Return whether no fault is active, and all nodes but `exited` are ready members."""
        others = [member for node, member in self._nodes.items() if node not in exited]
        if self._circumstances.has_active_fault():
            return False
        if not all(peer.is_active() for peer in others):
            return False
        if not all(map(self._administrator.is_full_member, self._nodes)):
            return False
        try:
            for peer in others:
                await self.wait_until_ready(peer.name)
        except InfrastructureError:
            return False
        return True
