"""What surrounds a program when it starts or exits: its peers, and the faults near in time.

This module only observes. `checker/run/exits.py` says which circumstances excuse an exit.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence, Set

from weaklink.harness.base.durations import Nanos
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_exits import PeerFacts, ProcessAge
from weaklink.nemesis.actions import (
    CLIENTS,
    DISK_CORRUPTED,
    DISK_SLOW,
    THREADS_STALLING,
    Action,
    ClusterView,
    DirectedLink,
    DropLinks,
    KillNode,
    ShapeLinks,
    StallAction,
    StartNode,
    TerminateNode,
)
from weaklink.nemesis.runtime.actions import NodeFaults

_SIGNAL_DELAY_S = 2.0  # How long a node that a command has signaled may take to be seen as dead.


class Circumstances:
    """Follows the faults of a cluster of programs, and describes what they do to each node.

    Args:
        nodes: The cluster's nodes.
        network: Their addresses.
        node_faults: The cluster's active clock, disk and stall faults.
        link_fault_tags: The tags of its active link faults.
        get_view: Returns a snapshot of its state.
        recovery_time: How long the plan lets the system recover from a fault.
    """

    def __init__(
        self,
        nodes: Mapping[NodeId, ClusterMember],
        network: ExternalNetwork,
        node_faults: NodeFaults,
        link_fault_tags: Set[str],
        get_view: Callable[[], ClusterView],
        recovery_time: Nanos,
    ) -> None:
        self._nodes = nodes
        self._network = network
        self._node_faults = node_faults
        self._link_fault_tags = link_fault_tags
        self._get_view = get_view
        self._recovery_time = recovery_time
        self._faulty_links: dict[str, Sequence[DirectedLink]] = {}  # By the tag of the fault.
        self._recent_commands = 0
        # These are readings of the monotonic clock.
        self._started_at: dict[NodeId, Nanos] = {}
        self._last_fault_at: Nanos | None = None
        self._last_stall_at: Nanos | None = None

    # Events

    def record_start(self, node: NodeId) -> None:
        """Note that the life of a node's process begins."""
        self._started_at[node] = time.monotonic_ns()

    def record_action(self, action: Action) -> None:
        """Note that a fault action was applied.

        Stopping or starting a node without ports disturbs nothing, because no node connects to it.
        """
        if isinstance(action, DropLinks | ShapeLinks):
            self._faulty_links[action.tag] = action.links
        if isinstance(action, StallAction):
            self._last_stall_at = time.monotonic_ns()
        elif not isinstance(action, KillNode | TerminateNode | StartNode) or self.listens(
            action.node
        ):
            self._last_fault_at = time.monotonic_ns()

    def record_command_start(self) -> None:
        """Note that the command of an `exec` fault has started. It may signal any node."""
        self._recent_commands += 1

    def record_command_exit(self) -> None:
        """Note that such a command has ended."""

        def forget_command() -> None:
            self._recent_commands -= 1

        asyncio.get_running_loop().call_later(_SIGNAL_DELAY_S, forget_command)

    # Faults

    def has_recent_command(self) -> bool:
        """Return whether the command of an `exec` fault is running, or has just ended."""
        return self._recent_commands > 0

    def has_active_fault(self) -> bool:
        """Return whether any fault could be disturbing a healthy node."""
        return self._has_disturbing_fault() or self._has_stalls()

    def _has_disturbing_fault(self) -> bool:
        """Return whether a network, clock or disk fault is active, or a node is paused or killed.

        A killed node counts only if it has a port that other nodes may connect to.
        """
        if self._link_fault_tags:
            return True
        for node, fault in self._node_faults.active:
            if fault == THREADS_STALLING:
                continue
            if fault != DISK_CORRUPTED:
                return True
            # Corruption matters only while a node that the others need is not running.
            corrupted = self._nodes[node]
            if not corrupted.is_active() and not self.is_dispensable(corrupted):
                return True
        return any(
            member.paused or (member.killed and self.listens(name))
            for name, member in self._nodes.items()
        )

    def _has_stalls(self) -> bool:
        return any(fault == THREADS_STALLING for _, fault in self._node_faults.active)

    def measure_age(self, node: NodeId) -> ProcessAge | None:
        """Return the age of a process that has just ended, or None during the first start."""
        now = time.monotonic_ns()
        if self._has_disturbing_fault():
            self._last_fault_at = now
        if self._has_stalls():
            self._last_stall_at = now
        if node not in self._started_at:
            return None
        return ProcessAge(
            lifetime=now - self._started_at[node],
            since_fault=None if self._last_fault_at is None else now - self._last_fault_at,
            since_stall=None if self._last_stall_at is None else now - self._last_stall_at,
            recovery_time=self._recovery_time,
        )

    # Peers

    def listens(self, node: NodeId) -> bool:
        """Return whether a node has a port."""
        return bool(self._network.addresses[node].ports)

    def is_hindered(self, member: ClusterMember) -> bool:
        """Return whether a starting node is paused or slowed down, or may lack its peers."""
        slowdowns = {(member.name, DISK_SLOW), (member.name, THREADS_STALLING)}
        is_slow = not slowdowns.isdisjoint(self._node_faults.active)
        return member.paused or is_slow or self._may_lack_peers(member)

    def describe_peers(self, member: ClusterMember) -> PeerFacts:
        """Return which other nodes a node can reach."""
        node = member.name
        unreachable = set(filter(self.listens, self._list_absent_peers(member)))
        for tag in self._link_fault_tags:
            for link in self._faulty_links.get(tag, ()):
                if node in link:
                    unreachable |= set(link) - {node, CLIENTS}
        return PeerFacts(
            replicas=self._get_view().list_replicas(node),
            unreachable=tuple(sorted(unreachable)),
            may_lack_any=self._may_lack_peers(member),
            has_unknown_links=any(tag not in self._faulty_links for tag in self._link_fault_tags),
        )

    def _may_lack_peers(self, member: ClusterMember) -> bool:
        return bool(self._link_fault_tags or self._list_absent_peers(member))

    def _list_absent_peers(self, member: ClusterMember) -> set[NodeId]:
        """Return the other nodes that are down or paused."""
        absent = set()
        for peer in self._nodes.values():
            is_running = peer.is_active() and not peer.killed
            if peer is not member and not is_running and not self.is_dispensable(peer):
                absent.add(peer.name)
        return absent

    def list_damaged_nodes(self) -> set[NodeId]:
        """Return the nodes whose files a fault has corrupted."""
        return {node for node, fault in self._node_faults.active if fault == DISK_CORRUPTED}

    def is_dispensable(self, member: ClusterMember) -> bool:
        """Return whether a node is in a damaged minority, and no fault is holding it down.

        It may never return, so its absence must not excuse the failures of other nodes.
        """
        damaged = self.list_damaged_nodes()
        return (
            member.name in damaged
            and not (member.killed or member.paused)
            and self._get_view().is_minority(damaged, among_peers_of=member.name)
        )
