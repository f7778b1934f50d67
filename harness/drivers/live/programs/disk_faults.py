"""Inject the disk faults of programs, and tell which of them have reached a process."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable

from weaklink.harness.base.durations import SECOND
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_exits import DiskTrouble
from weaklink.nemesis.actions import (
    DISK_FAILING,
    DISK_FULL,
    ActionResult,
    CorruptFile,
    DiskAction,
    FailDiskCalls,
    HealDisk,
)
from weaklink.nemesis.runtime.actions import NodeFaults

# How long a node may take to exit after an I/O error or a full disk that has been healed since.
IO_ERROR_GRACE_PERIOD = 10 * SECOND


class ProgramDiskFaults:
    """The disk faults of one run's programs.

    Args:
        disks: The back end.
        node_faults: The cluster's active faults.
        wait_for_exit_reports: Waits until each exit that has been noticed is recorded.
        sync_logs: Copies what remote nodes have logged so far.
    """

    def __init__(
        self,
        disks: ExternalDisks,
        node_faults: NodeFaults,
        wait_for_exit_reports: Callable[[], Awaitable[None]],
        sync_logs: Callable[[], Awaitable[None]],
    ) -> None:
        self._disks = disks
        self._node_faults = node_faults
        self._wait_for_exit_reports = wait_for_exit_reports
        self._sync_logs = sync_logs
        # By node with an active `io-error` fault: whether the heal has to restart it.
        self._awaits_heal: dict[NodeId, bool] = {}
        # By node and start: when the full disk that had rejected a write was healed.
        self._freed_at_s: dict[tuple[NodeId, int], float] = {}

    async def find_trouble(self, member: ClusterMember) -> DiskTrouble:
        """Return the disk fault that has reached a node's latest process.

        A full disk must have rejected a write, and must still be full. An I/O error must have
        reached this very process, and its fault must be active, or the error recent. A write that
        was rejected just before the heal counts as such an error.
        """
        active = self._node_faults.active
        if (member.name, DISK_FULL) in active:
            if await self._disks.has_rejected_write(member) or member.write_rejected:
                return DiskTrouble.FULL
        freed_at_s = self._freed_at_s.get((member.name, member.start_count), -math.inf)
        if time.monotonic() - freed_at_s < IO_ERROR_GRACE_PERIOD / SECOND:
            return DiskTrouble.FAILING
        time_since_error = await self._disks.measure_time_since_error(member)
        if time_since_error is None:
            return DiskTrouble.NONE
        is_recent = time_since_error < IO_ERROR_GRACE_PERIOD
        is_failing = is_recent or (member.name, DISK_FAILING) in active
        return DiskTrouble.FAILING if is_failing else DiskTrouble.NONE

    def restart_on_heal(self, node: NodeId) -> bool:
        """Have the heal of a node's I/O errors restart it. Return False if they have ended."""
        if node in self._awaits_heal:
            self._awaits_heal[node] = True
        return node in self._awaits_heal

    def record_start(self, node: NodeId) -> None:
        """Note that a node is being started, so that no heal has to do that."""
        if node in self._awaits_heal:
            self._awaits_heal[node] = False

    async def apply(self, member: ClusterMember, action: DiskAction) -> ActionResult:
        """Slow down, fill or heal a node's disk."""
        if isinstance(action, HealDisk) and action.fault == DISK_FAILING:
            return await self._heal_io_errors(member)
        result = await self._disks.apply_fault(member, action, self._node_faults)
        if result.evidence.get("refused") and not result.evidence.get("ended"):
            self._freed_at_s[member.name, member.start_count] = time.monotonic()
        return result

    async def start_io_errors(self, member: ClusterMember, action: FailDiskCalls) -> ActionResult:
        """Make some of a node's writes or syncs fail."""
        self._node_faults.record(action)  # The node may exit before its host confirms the fault.
        self._awaits_heal[member.name] = False
        await self._disks.start_io_errors(member, action)
        return ActionResult(True)

    async def _heal_io_errors(self, member: ClusterMember) -> ActionResult:
        """End a node's I/O errors. If the result has "ended", the caller must restart the node."""
        evidence = {}
        if count := await self._disks.stop_io_errors(member):
            evidence["failed"] = count
            await member.wait_for_disk_fault_exit()
            await self._wait_for_exit_reports()
        if self._awaits_heal.pop(member.name):
            evidence["ended"] = 1
        return ActionResult(True, "", evidence)

    async def corrupt_file(self, member: ClusterMember, action: CorruptFile) -> ActionResult:
        """Damage a file of a node that is down, unless its disk has another fault."""
        node = member.name
        if (node, DISK_FULL) in self._node_faults.active:
            return ActionResult(False, f"{node}'s disk is full")
        if (node, DISK_FAILING) in self._node_faults.active:
            return ActionResult(False, f"{node}'s disk is failing")
        await self._sync_logs()  # The damage must not excuse lines that were logged earlier.
        if evidence := await self._disks.corrupt_file(member, action):
            return ActionResult(True, "", evidence)
        return ActionResult(False, f"{node} has no data in files that match {action.files}")
