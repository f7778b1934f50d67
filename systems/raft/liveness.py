"""When a Raft cluster must make progress.

With pre-vote, and a leader that steps down without a majority, Raft is live as long as a majority
of voters can all reach each other, whatever the other links do (Howard and Abraham, "Raft does not
Guarantee Liveness in the face of Network Faults", 2020).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, cast

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.liveness import ClusterHealth
from weaklink.harness.interfaces.state_machine import NodeStateMachine
from weaklink.systems.raft.message import RaftConfiguration
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.replicated_service import ReplicatedService
from weaklink.systems.raft.timing import RaftTimeouts

# Two for the old leader to step down, two for its followers to notice, and twelve for about eight
# elections, since votes may be split.
RECOVERY_ELECTION_TIMEOUTS = 16
# A vote is split if two candidates start within a sync and a message of each other. At this ratio
# that happens in less than a third of all elections.
DELAYS_PER_ELECTION_TIMEOUT = 16

RaftNodes = Mapping[NodeId, RaftNode[Any]]


class RaftLiveness:
    """The `LivenessRule` of servers that are subclasses of `ReplicatedService`.

    Args:
        servers: The names of the servers. All other nodes are ignored.
        timeouts: The timeouts of the servers.
        spares: The number of servers, counted from the last, that need not be members.
        client_time: How long clients may take to find a working server, in nanoseconds.
        delay_limits: Further upper bounds for `max_delay`, in nanoseconds.
    """

    def __init__(
        self,
        servers: Sequence[NodeId],
        timeouts: RaftTimeouts,
        *,
        spares: int = 0,
        client_time: Nanos = 0,
        delay_limits: Sequence[Nanos] = (),
    ) -> None:
        self._servers = servers
        self._spares = servers[len(servers) - spares :]
        self.time_limit = RECOVERY_ELECTION_TIMEOUTS * timeouts.election + client_time
        self.max_delay = min([timeouts.election // DELAYS_PER_ELECTION_TIMEOUT, *delay_limits])

    def find_core(self, health: ClusterHealth) -> Collection[NodeId]:
        """Find the voters that are connected to every server that could be the leader.

        Args:
            health: The state of the cluster.

        Returns:
            The voters, or none unless some fully connected servers are a majority in every
            configuration that may be in effect. A voter that lost its disk does not count.
        """
        running = self._select_servers(health.running)
        if not running:
            return []
        configs = _list_possible_configs({**self._select_servers(health.stopped), **running})
        if not _has_connected_majority(running, configs, health):
            return []
        core = set(running)
        for config in configs:
            core &= _find_intact_voters(running, config)
        for leader in running:
            neighbors = {node for node in running if health.are_connected((leader, node))}
            if any(len(neighbors & config.voters.keys()) >= config.majority for config in configs):
                core &= neighbors
        return sorted(core)

    def find_stragglers(
        self, state_machines: Mapping[NodeId, NodeStateMachine], removed: Collection[NodeId]
    ) -> Mapping[NodeId, str]:
        """Find the servers that are not voters, or have not committed the leader's whole log.

        Args:
            state_machines: The state machines of all nodes.
            removed: The servers that need not be members.

        Returns:
            What each such server lacks.
        """
        rafts = self._select_servers(state_machines)
        leaders = [raft for raft in rafts.values() if raft.is_active_leader]
        if not leaders:
            return dict.fromkeys(rafts, "has no leader")
        leader = max(leaders, key=lambda raft: raft.term)
        config = leader.config
        voters = _find_intact_voters(rafts, config)
        stragglers = {}
        for node, raft in rafts.items():
            if node not in config.voters and node not in config.learners:
                if node not in removed and node not in self._spares:
                    stragglers[node] = "is not a member"
            elif node not in voters:
                stragglers[node] = "is not a voter"
            elif raft.leader != leader.node_id:
                stragglers[node] = f"does not follow the leader {leader.node_id}"
            elif raft.commit_index < leader.log.last_index:
                stragglers[node] = (
                    f"has committed {raft.commit_index} of {leader.log.last_index} entries"
                )
        return stragglers

    def _select_servers(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> RaftNodes:
        return {
            node: cast(ReplicatedService, state_machines[node]).raft
            for node in self._servers
            if node in state_machines
        }


def _list_possible_configs(rafts: RaftNodes) -> list[RaftConfiguration]:
    """List the last configuration that is known to be committed, and all later ones."""
    committed = max(raft.config_log.config_at(raft.commit_index).index for raft in rafts.values())
    return [
        config
        for raft in rafts.values()
        for config in raft.config_log.configs
        if config.index >= committed
    ]


def _find_intact_voters(rafts: RaftNodes, config: RaftConfiguration) -> set[NodeId]:
    """Find the nodes that have the disk under which they vote in `config`."""
    return {
        node
        for node, raft in rafts.items()
        if config.voters.get(node) == raft.identity.claimed_disk_id
    }


def _has_connected_majority(
    running: RaftNodes, configs: Sequence[RaftConfiguration], health: ClusterHealth
) -> bool:
    """Return whether some fully connected group of nodes is a majority in all of `configs`."""
    quorums = [(_find_intact_voters(running, config), config.majority) for config in configs]
    groups = [set(running)]
    while groups:
        group = groups.pop()
        if any(len(voters & group) < majority for voters, majority in quorums):
            continue
        node = min((link[0] for link in health.cut_links if group.issuperset(link)), default=None)
        if node is None:
            return True
        # A connected subset either lacks this node, or has only its neighbors.
        groups.append(group - {node})
        groups.append({other for other in group if health.are_connected((node, other))})
    return False
