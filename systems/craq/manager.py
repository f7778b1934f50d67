"""The configuration manager: it alone says who is in which chain, one chain an epoch.

    steady --a node is lost--> fencing: its lease is not renewed --it is over--> next epoch
    steady --a chain is short, and a spare has caught up--> next epoch: it joins at the tail, or
                                                    where else it is to

- The layout is on disk before anybody hears of it.
- A node is lost when it has not been heard, or does not hear the manager, or when it and another of
  the chain do not hear one another: a chain needs all its links. Of those that all hear one another
  the largest set stays.
- Every lease is counted here from the grant, which is later than the node's own count, from its
  ping. A manager that was started again does not know what it granted, and counts from its start.
- Whom an administrator has taken out leaves its chain as if it were lost, if others can go on.
- A chain never consists of a node that still lacks something, which is one at most; rather than
  that, it waits for one that does not. So the last member's death is not survived, and that it
  comes back is. One that lacks something may be the head: it gets that from its successor.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import combinations
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.state_machine import Effect, Persist, ReportState, Send, SetTimer
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.administration import AdminDecision, decide_admin_request
from weaklink.systems.craq.cluster_config import (
    TAIL,
    ChainConfig,
    ClusterLayout,
    CraqTimeouts,
    insert_node,
)
from weaklink.systems.craq.message import CraqAdminReply, CraqAdminRequest, LeaseGrant, LeaseRequest

TICK_INTERVAL: Nanos = 50 * MS
# how long nodes that start for the first time may take to be heard
STARTUP_GRACE_PERIOD: Nanos = 3 * SECOND


class ChainManager:
    """The core of a manager that is alone, and keeps the layout on its own disk. It begins with
    `initial_layout`; `nodes` are all, spares too."""

    startup_grace_period: Nanos = STARTUP_GRACE_PERIOD
    join_position: str = TAIL  # where in its chain

    def __init__(
        self,
        node_id: NodeId,
        nodes: Sequence[NodeId],
        initial_layout: ClusterLayout,
        timeouts: CraqTimeouts,
    ) -> None:
        self.node_id = node_id
        self.nodes = tuple(nodes)
        self.initial_layout = initial_layout
        self.timeouts = timeouts
        self.layout = ClusterLayout()
        self.last_granted_at: dict[NodeId, Nanos] = {}  # when its lease was last renewed
        # when it was last known to hear us and be heard
        self.last_healthy_at: dict[NodeId, Nanos] = {}
        self.lease_requests: dict[NodeId, LeaseRequest] = {}  # the last of each
        self.evicting: frozenset[NodeId] = frozenset()  # not renewed, to be left out
        self.last_tick_at: Nanos = 0

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Go on with the last layout."""
        self.last_tick_at = now
        self.last_granted_at = dict.fromkeys(self.nodes, now)
        self.last_healthy_at = dict.fromkeys(self.nodes, now)
        if records:
            self.layout = records[-1]
            return [*self._announce(), SetTimer("tick", TICK_INTERVAL)]
        self.last_healthy_at = dict.fromkeys(self.nodes, now + self.startup_grace_period)
        return [*self.publish_layout(self.initial_layout, now), SetTimer("tick", TICK_INTERVAL)]

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Pings, and what an administrator asks for."""
        if isinstance(message, LeaseRequest):
            return self._on_lease_request(source, message, now)
        return (
            self._on_admin_request(source, message, now)
            if isinstance(message, CraqAdminRequest)
            else ()
        )

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Look whether the chain has to change."""
        was_paused, self.last_tick_at = now - self.last_tick_at > self.timeouts.failure_timeout, now
        if was_paused:  # it was this manager that stood still: nobody could be heard
            self.last_healthy_at = {
                node: max(healthy_at, now) for node, healthy_at in self.last_healthy_at.items()
            }
        return [SetTimer("tick", TICK_INTERVAL), *self._reconfigure(now)]

    def dump(self) -> None:
        """A manager holds no replica."""
        return

    # -- leases --

    def _on_lease_request(self, node: NodeId, request: LeaseRequest, now: Nanos) -> list[Effect]:
        self.lease_requests[node] = request
        if request.sent_at - request.last_acked_at < self.timeouts.failure_timeout:
            self.last_healthy_at[node] = now
        effects = [
            *self._maybe_finish_join(node, request, now),
            *self._maybe_finish_migration(request, now),
        ]
        lease = self.lease_duration_for(node, now)
        if lease:
            self.last_granted_at[node] = now
        return [
            *effects,
            Send(node, LeaseGrant(self.layout, request.incarnation, request.sent_at, lease)),
        ]

    def lease_duration_for(self, node: NodeId, now: Nanos) -> Nanos:
        """The lease that a node may have now, from when it asked; 0 for none."""
        is_member = self.layout.chain_id_for_node(node) is not None
        return self.timeouts.lease if is_member and node not in self.evicting else 0

    def _maybe_finish_join(self, node: NodeId, request: LeaseRequest, now: Nanos) -> list[Effect]:
        """The joining node lacks nothing any more."""
        if not request.is_caught_up:
            return []
        for chain_id, config in enumerate(self.layout.chains):
            if node == config.joining and request.epoch == config.epoch:
                return self.publish_layout(self.layout.with_join_finished(chain_id), now)
        return []

    def _maybe_finish_migration(self, request: LeaseRequest, now: Nanos) -> list[Effect]:
        """The target of the move that is under way has taken all."""
        migration = self.layout.migration
        if migration is None or request.finished_migration != migration.id:
            return []
        return self.publish_layout(self.layout.with_migration_finished(), now)

    # -- administration --

    def _on_admin_request(
        self, source: NodeId, request: CraqAdminRequest, now: Nanos
    ) -> list[Effect]:
        """Do what an administrator asks for, one step at a time, and say how far it is."""
        if request.f.endswith("-node") and request.value not in self.nodes:
            decision = AdminDecision(error=f"there is no node {request.value}")
        else:
            decision = decide_admin_request(
                self.layout, self.initial_layout, request.f, request.value
            )
        effects = self.publish_layout(decision.next_layout, now) if decision.next_layout else []
        reply = CraqAdminReply(request.id, True, decision.done, decision.error, decision.value)
        return [*effects, Send(source, reply)]

    # -- layouts --

    def _reconfigure(self, now: Nanos) -> list[Effect]:
        """Fence who is lost, then leave them out; let spares in where nobody is lost. One change at
        a time."""
        layout = self.layout
        survivors_by_chain = [self._select_survivors(config, now) for config in layout.chains]
        self.evicting = frozenset(
            node
            for config, survivors in zip(layout.chains, survivors_by_chain, strict=True)
            for node in config.nodes
            if node not in survivors
        )
        for chain_id, survivors in enumerate(survivors_by_chain):
            if next_layout := self._next_layout(chain_id, survivors, now):
                return self.publish_layout(next_layout, now)
        return []

    def _next_layout(
        self, chain_id: int, survivors: tuple[NodeId, ...], now: Nanos
    ) -> ClusterLayout | None:
        """The next layout for what a chain needs now, if it is time for it."""
        config = self.layout.chains[chain_id]
        if survivors == config.nodes:
            return self._admit_spare(chain_id, now)
        evicted = self.evicting.intersection(config.nodes)
        if any(
            now < self.last_granted_at[node] + self.timeouts.lease_expiry_wait for node in evicted
        ):
            return None
        return self.layout.with_new_epoch(
            chain_id, survivors, config.joining if config.joining in survivors else ""
        )

    def _select_survivors(self, config: ChainConfig, now: Nanos) -> tuple[NodeId, ...]:
        """Who of a chain may stay: the largest set, in chain order, that all hear one another and
        one of whom lacks nothing. Without those that an administrator has taken out, unless no
        other can go on. The whole chain where there is no such set."""
        healthy = tuple(node for node in config.nodes if self._is_healthy(node, now))
        staying = tuple(node for node in healthy if node not in self.layout.removed)
        return (
            self._largest_connected_subset(staying, config)
            or self._largest_connected_subset(healthy, config)
            or config.nodes
        )

    def _largest_connected_subset(
        self, nodes: Sequence[NodeId], config: ChainConfig
    ) -> tuple[NodeId, ...]:
        for size in range(len(nodes), 0, -1):
            for subset in combinations(nodes, size):
                if subset != (config.joining,) and self._are_fully_connected(subset):
                    return subset
        return ()

    def _is_healthy(self, node: NodeId, now: Nanos) -> bool:
        return now - self.last_healthy_at[node] < self.timeouts.failure_timeout

    def _are_fully_connected(self, nodes: Sequence[NodeId]) -> bool:
        """Whether each of these hears all others, by what they last said."""
        for node in nodes:
            request = self.lease_requests.get(node)
            if request and any(
                peer != node and peer in self.lease_requests and peer not in request.reachable_peers
                for peer in nodes
            ):
                return False
        return True

    def _admit_spare(self, chain_id: int, now: Nanos) -> ClusterLayout | None:
        """A spare that has caught up with a chain that is short joins it; one at a time."""
        config = self.layout.chains[chain_id]
        if config.joining or not self.layout.is_under_replicated(chain_id):
            return None
        for node in self.nodes:
            request = self.lease_requests.get(node)
            if request is None or not request.is_caught_up or request.epoch != config.epoch:
                continue
            is_assigned = self.layout.assigned_chain_id(node, self.nodes) == chain_id
            if node in config.nodes or not is_assigned:
                continue
            if self._is_healthy(node, now) and self._are_fully_connected((*config.nodes, node)):
                return self.layout.with_new_epoch(
                    chain_id, insert_node(config.nodes, node, self.join_position), node
                )
        return None

    def publish_layout(self, layout: ClusterLayout, now: Nanos) -> list[Effect]:
        """The next layout: written down, then told to all."""
        self._adopt_layout(layout)
        return [Persist(layout), *self._announce()]

    def _adopt_layout(self, layout: ClusterLayout) -> None:
        self.layout = layout
        self.evicting = self.evicting.intersection(layout.members())

    def _announce(self, role: str = "manager") -> list[Effect]:
        """For the harness, and, as a manager, for all nodes."""
        version = self.layout.version
        members = [node for node in self.nodes if node not in self.layout.removed]  # spares, too
        effects: list[Effect] = [ReportState("role", {"role": role, "epoch": version})]
        if role == "manager":
            effects.append(ReportState("members", {"members": members, "epoch": version}))
            effects += [Send(node, LeaseGrant(self.layout)) for node in self.nodes]
        return effects
