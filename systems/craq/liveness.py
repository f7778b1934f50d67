"""When a CRAQ cluster must make progress."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import combinations
from math import ceil

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.liveness import ClusterHealth, LivenessRule
from weaklink.harness.interfaces.state_machine import NodeStateMachine
from weaklink.systems.craq.cluster_config import ClusterLayout, CraqLimits, CraqTimeouts
from weaklink.systems.craq.manager import TICK_INTERVAL, ChainManager
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.craq.two_phase_commit import TwoPhaseCommit

# The amounts of data that the time limit allows to be copied at the longest delay.
COPIED_ENTRIES = 1024
MOVED_RECORDS = 128
DELAYS_PER_EXCHANGE = 3  # A request, a sync and a reply.
DELAYS_PER_HEARTBEAT = 6  # A renewal must arrive well before the next one is due.
COMMITS_PER_OPERATION = 4  # A transaction across chains needs the most.


class CraqLiveness:
    """The `LivenessRule` of CRAQ and plain chain replication.

    Each chain needs one full member that has its disk, and is connected to the managers. With an
    ensemble, both must also be connected to a working majority of it. Links within a chain may be
    cut in any way, but links between chains must work, for transactions and shard moves.

    The time limit is the sum of:

    - two evictions, each of `failure_timeout` plus the wait for a lease to expire;
    - one join for each member of the longest chain, each of two heartbeats and a manager's tick;
    - the time to copy 1,024 log entries;
    - with several chains, a transaction's vote timeout, and the time to move 128 records;
    - with an ensemble, that rule's limit.

    Args:
        managers: The names of the managers.
        initial_layout: The first layout.
        timeouts: The timeouts of replicas and managers.
        limits: The sizes of transfers.
        client_timeout: A client's time limit for one operation.
        ensemble: The rule of the coordination servers, if there are any. Its time limit must
            include the replacement of a manager.
    """

    def __init__(
        self,
        managers: Sequence[NodeId],
        initial_layout: ClusterLayout,
        timeouts: CraqTimeouts,
        limits: CraqLimits,
        client_timeout: Nanos,
        ensemble: LivenessRule | None,
    ) -> None:
        self._managers = managers
        self._initial_layout = initial_layout
        self._ensemble = ensemble
        length = max(initial_layout.target_lengths)
        self.max_delay = min(
            timeouts.heartbeat // DELAYS_PER_HEARTBEAT,
            client_timeout // (COMMITS_PER_OPERATION * DELAYS_PER_EXCHANGE * length),
        )
        self.time_limit = 2 * (timeouts.failure_timeout + timeouts.lease_expiry_wait)
        self.time_limit += length * (2 * timeouts.heartbeat + TICK_INTERVAL)
        if ensemble is not None:
            self.max_delay = min(self.max_delay, ensemble.max_delay)
            self.time_limit += ensemble.time_limit
        exchanges = ceil(COPIED_ENTRIES / limits.catch_up_entries)
        if len(initial_layout.chains) > 1:
            exchanges += ceil(MOVED_RECORDS / limits.migration_chunk)
            self.time_limit += TwoPhaseCommit.vote_timeout
        self.time_limit += exchanges * DELAYS_PER_EXCHANGE * self.max_delay

    def find_core(self, health: ClusterHealth) -> Collection[NodeId]:
        """Find the full members that have their disks, and can renew their leases.

        Args:
            health: The state of the cluster.

        Returns:
            These members, or none unless the conditions in the class docstring hold.
        """
        servers: Collection[NodeId] = ()
        if self._ensemble is not None:
            servers = self._ensemble.find_core(health)
            if not servers:
                return []
        # Any manager that can reach another node may be the active one.
        managers = [name for name in self._managers if _reaches_any(health, name, health.running)]
        if not managers or not all(_reaches_all(health, name, servers) for name in managers):
            return []
        layout = self._find_newest_layout([*health.running.values(), *health.stopped.values()])
        usable = []
        for name in layout.members():
            node = health.running.get(name)
            if not isinstance(node, CraqNode) or not _reaches_any(health, name, managers):
                if name not in layout.disks:
                    return []  # The manager waits longer for a member that it has never heard from.
            elif not _reaches_all(health, name, [*managers, *servers]):
                return []  # The member may be evicted and admitted again any number of times.
            elif name not in layout.disks or layout.accepts_disk(name, node.disk_id):
                usable.append(name)
        return _select_core(health, layout, usable)

    def find_stragglers(
        self, state_machines: Mapping[NodeId, NodeStateMachine], removed: Collection[NodeId]
    ) -> Mapping[NodeId, str]:
        """Find the replicas and coordination servers that are missing or have unfinished work.

        Args:
            state_machines: The state machines of all nodes and managers.
            removed: The replicas that need not be members.

        Returns:
            What each such node lacks.
        """
        stragglers: dict[NodeId, str] = {}
        if self._ensemble is not None:
            stragglers.update(self._ensemble.find_stragglers(state_machines, ()))
        layout = self._find_newest_layout(state_machines.values())
        required = len(self._initial_layout.members()) - len(removed)
        for name, node in state_machines.items():
            if not isinstance(node, CraqNode) or name in removed:
                continue
            if name in layout.removed:
                stragglers[name] = "is removed from the cluster"
            elif name in layout.members():
                if problem := _describe_unfinished_work(node, layout):
                    stragglers[name] = problem
            elif len(layout.members()) < required:
                stragglers[name] = "has not joined a chain that is too short"
        return stragglers

    def _find_newest_layout(self, machines: Iterable[NodeStateMachine]) -> ClusterLayout:
        layouts = [node.layout for node in machines if isinstance(node, CraqNode | ChainManager)]
        return max([self._initial_layout, *layouts], key=lambda layout: layout.version)


def _reaches_all(health: ClusterHealth, node: NodeId, peers: Iterable[NodeId]) -> bool:
    return all(health.are_connected((node, peer)) for peer in peers)


def _reaches_any(health: ClusterHealth, node: NodeId, peers: Iterable[NodeId]) -> bool:
    return any(health.are_connected((node, peer)) for peer in peers if peer != node)


def _select_core(
    health: ClusterHealth, layout: ClusterLayout, usable: Sequence[NodeId]
) -> list[NodeId]:
    """Return the full members among `usable`, if all chains have one and can reach each other."""
    for first, second in combinations(usable, 2):
        is_between_chains = layout.chain_id_for_node(first) != layout.chain_id_for_node(second)
        if is_between_chains and not health.are_connected((first, second)):
            return []
    core = []
    for config in layout.chains:
        members = [node for node in config.full_members if node in usable]
        if not members:
            return []
        core += members
    return core


def _describe_unfinished_work(node: CraqNode, layout: ClusterLayout) -> str:
    """Say what a member lacks in an idle cluster, or return "" if it lacks nothing."""
    store = node.store
    if node.layout.version != layout.version:
        return f"has layout {node.layout.version} instead of {layout.version}"
    if node.position.config.joining == node.node_id:
        return "is still joining its chain"
    if not node.is_serving(node.last_lease_request_at):
        return "has no lease"
    if store.committed_seq < store.last_seq:
        return f"has committed {store.committed_seq} of {store.last_seq} entries"
    if store.open_txns:
        return "holds the locks of an undecided transaction"
    if layout.migration is not None and layout.migration.target == node.position.chain_id:
        return "is still waiting for moved keys"
    return ""
