"""How a system declares when it must make progress despite faults."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Protocol

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import NodeStateMachine


class ClusterHealth(Struct, frozen=True):
    """The nodes and links that work, at a time when each either works well or not at all.

    Attributes:
        running: The state machines of the nodes and managers that are neither down nor paused.
        stopped: The last state machines of the others. A node is missing if its disk has been
            wiped since.
        cut_links: The links that drop all messages, as `(source, target)`.
    """

    running: Mapping[NodeId, NodeStateMachine]
    stopped: Mapping[NodeId, NodeStateMachine] = {}
    cut_links: frozenset[tuple[NodeId, NodeId]] = frozenset()

    def are_connected(self, nodes: Collection[NodeId]) -> bool:
        """Return whether all of `nodes` are running, and each can send to all the others.

        Args:
            nodes: The names of nodes or managers.
        """
        if not all(node in self.running for node in nodes):
            return False
        return not any(source in nodes and target in nodes for source, target in self.cut_links)


class LivenessRule(Protocol):
    """Says when a simulated system must make progress. Its methods must not change any node.

    The model is the liveness mode of TigerBeetle's simulator ("Simulation Testing For Liveness",
    2023): the faults stop changing, and a healthy core must then serve despite the other nodes.

    Attributes:
        time_limit: How long the system may take to serve again, or to bring all members up to
            date, in nanoseconds.
        max_delay: The longest time for one message or one disk sync with which `time_limit`
            holds, in nanoseconds.
    """

    time_limit: Nanos
    max_delay: Nanos

    def find_core(self, health: ClusterHealth) -> Collection[NodeId]:
        """Find the replicas whose clients must be served although some nodes or links are faulty.

        Args:
            health: The state of the cluster. Clients can reach all running nodes.

        Returns:
            The replicas, or none if too few nodes are healthy and connected.
        """
        ...

    def find_stragglers(
        self, state_machines: Mapping[NodeId, NodeStateMachine], removed: Collection[NodeId]
    ) -> Mapping[NodeId, str]:
        """Find the nodes that are not yet back and caught up, after all faults were healed.

        Args:
            state_machines: The state machines of all nodes and managers.
            removed: The nodes that the workload asked to remove. They need not be members.

        Returns:
            For each such node, what it lacks, as in "is not a voter".
        """
        ...
