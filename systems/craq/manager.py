"""The chain manager, which is the only authority on the membership of each chain.

    steady --a node fails--> fencing: its lease is not renewed --the lease expires--> next epoch
    steady --a chain is short and a spare has caught up--> next epoch, with the spare joining

- A layout is persisted before it is announced.
- A node has failed if it loses contact, in either direction, with the manager or with another
  member, because a chain needs all its links. The largest fully connected subset survives.
- The manager counts a lease from the grant, which is later than the request from which the node
  counts it. A restarted manager does not know what it granted, so it counts from its own start.
- A node that an administrator removed is evicted like a failed node, if the others can continue.
- At most one member is joining, and it is never left as the only member. The manager waits for a
  synced member instead. A chain therefore survives the restart of its last synced member, but not
  its permanent loss. A joining node may be the head; it then copies from its successor.
- A member with another disk than the layout names has failed. Heartbeats may predate such a loss,
  so an eviction first probes that a surviving full member still has its disk.
- The members of the initial layout register their disks with their first heartbeat. They cannot
  have lost anything until then, because a chain commits nothing without all its members.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos, format_duration
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Persist, ReportState, Send, SetTimer
from weaklink.systems.craq.administration import (
    AdminDecision,
    decide_admin_request,
    fence_admin_decision,
)
from weaklink.systems.craq.cluster_config import (
    NO_DISK,
    TAIL,
    ChainConfig,
    ClusterLayout,
    CraqTimeouts,
    insert_node,
)
from weaklink.systems.craq.message import (
    CraqAdminReply,
    CraqAdminRequest,
    DiskProbe,
    DiskProbeReply,
    LeaseGrant,
    LeaseRequest,
)

TICK_INTERVAL: Nanos = 50 * MS
# Extra time for nodes to contact the manager when the cluster first starts.
STARTUP_GRACE_PERIOD: Nanos = 3 * SECOND


class _ProposedEviction(Struct):
    """A layout without some members, which awaits a survivor's reply to a DiskProbe."""

    probe_id: int
    layout: ClusterLayout
    is_confirmed: bool = False
    reasons: dict[NodeId, str] = {}  # Why each member is evicted, for the run's summary.


class ChainManager:
    """The state machine of a single, unreplicated manager that stores the layout on its disk.

    `nodes` lists all replicas, including spares. `initial_layout` is published if the manager
    starts with an empty disk.
    """

    startup_grace_period: Nanos = STARTUP_GRACE_PERIOD
    join_position: str = TAIL  # Where a spare is inserted into its chain.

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
        self.last_granted_at: dict[NodeId, Nanos] = {}  # The last renewal of each node's lease.
        # When each node was last known to have two-way contact with this manager.
        self.last_healthy_at: dict[NodeId, Nanos] = {}
        self.lease_requests: dict[NodeId, LeaseRequest] = {}  # The latest from each node.
        self.request_numbers: dict[tuple[NodeId, int], int] = {}  # The highest, by incarnation.
        self.evicting: frozenset[NodeId] = frozenset()  # Their leases are no longer renewed.
        self.last_tick_at: Nanos = 0
        self._proposals: dict[int, _ProposedEviction] = {}  # By chain ID.

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Recover the last layout in the persisted `records`, or publish the initial layout."""
        self.last_tick_at = now
        self.last_granted_at = dict.fromkeys(self.nodes, now)
        self.last_healthy_at = dict.fromkeys(self.nodes, now)
        if records:
            self.layout = records[-1]
            return [*self._announce(), SetTimer("tick", TICK_INTERVAL)]
        self.last_healthy_at = dict.fromkeys(self.nodes, now + self.startup_grace_period)
        return [*self.publish_layout(self.initial_layout, now), SetTimer("tick", TICK_INTERVAL)]

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Handle a lease request, the reply to a probe, or an admin request."""
        if isinstance(message, LeaseRequest):
            return self._on_lease_request(source, message, now)
        if isinstance(message, DiskProbeReply):
            return self._on_probe_reply(source, message, now)
        if isinstance(message, CraqAdminRequest):
            return self._on_admin_request(source, message, now)
        return ()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Reconfigure a chain if necessary, and schedule the next tick."""
        was_paused = now - self.last_tick_at > self.timeouts.failure_timeout
        self.last_tick_at = now
        if was_paused:  # The nodes' silence was caused by this manager's pause.
            self.last_healthy_at = {
                node: max(healthy_at, now) for node, healthy_at in self.last_healthy_at.items()
            }
        self._clamp_timestamps(now)
        return [SetTimer("tick", TICK_INTERVAL), *self._reconfigure(now)]

    def _clamp_timestamps(self, now: Nanos) -> None:
        """Keep a clock that was set back from postponing evictions until it has caught up."""
        for node in self.nodes:
            if self.last_granted_at[node] > now:
                self.last_granted_at[node] = now
            if self.last_healthy_at[node] > now:
                grace = 0 if node in self.layout.disks else self.startup_grace_period
                self.last_healthy_at[node] = min(self.last_healthy_at[node], now + grace)

    def dump(self) -> None:
        """Return None, because a manager stores no replicated data."""
        return

    def describe_state(self, keys: Sequence[Any]) -> Mapping[str, object]:
        """Summarize the layout that this manager knows."""
        layout = self.layout
        fields: dict[str, object] = {
            "chain": " | ".join(chain.describe_nodes() for chain in layout.chains) or "none",
            "chain epoch": " | ".join(str(chain.epoch) for chain in layout.chains) or 0,
            "layout epoch": layout.version,
            "evicting": " ".join(sorted(self.evicting)) or "none",
        }
        if migration := layout.migration:
            slots = f"{migration.first_slot}-{migration.end_slot - 1}"
            fields["moving slots"] = f"{slots} to chain {migration.target}"
        return fields

    # -- leases --

    def _on_lease_request(self, node: NodeId, request: LeaseRequest, now: Nanos) -> list[Effect]:
        """Record a node's heartbeat, and reply with the layout and, if permitted, a lease."""
        # Late copies of its old heartbeats would keep a failed node in its chain.
        if request.number < self.request_numbers.get((node, request.incarnation), 0):
            return []
        self.request_numbers[node, request.incarnation] = request.number
        self.lease_requests[node] = request
        if not self.layout.accepts_disk(node, request.disk_id):
            # Once all members have reported, one write can register all their disks. Do that now,
            # instead of at the next tick.
            has_heard_all = all(member in self.lease_requests for member in self.layout.members())
            return self._register_disks(now) if has_heard_all else []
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
        """Return the duration of the lease that `node` may be granted now, or 0 to deny it."""
        is_member = self.layout.chain_id_for_node(node) is not None
        return self.timeouts.lease if is_member and node not in self.evicting else 0

    def _maybe_finish_join(self, node: NodeId, request: LeaseRequest, now: Nanos) -> list[Effect]:
        """Make a joining node a full member if it reports that it has caught up."""
        if not request.is_caught_up:
            return []
        for chain_id, config in enumerate(self.layout.chains):
            if node == config.joining and request.epoch == config.epoch:
                return self.publish_layout(self.layout.with_join_finished(chain_id), now)
        return []

    def _maybe_finish_migration(self, request: LeaseRequest, now: Nanos) -> list[Effect]:
        """Finish the slot migration if the target chain reports having committed all its data."""
        migration = self.layout.migration
        if migration is None or request.finished_migration != migration.id:
            return []
        return self.publish_layout(self.layout.with_migration_finished(), now)

    # -- disks --

    def _register_disks(self, now: Nanos) -> list[Effect]:
        """Publish the disk IDs of the initial members that have reported for the first time."""
        layout = self.layout
        disks = {
            node: request.disk_id
            for node, request in self.lease_requests.items()
            if layout.get_disk_id(node) == NO_DISK
            and not layout.accepts_disk(node, request.disk_id)
        }
        if not disks:
            return []
        return self.publish_layout(
            replace(layout, version=layout.version + 1).with_disks(disks), now
        )

    def _probe_survivors(self, chain_id: int, layout: ClusterLayout, now: Nanos) -> list[Effect]:
        """Return the probes that must be answered before `layout` is published, if any."""
        config = layout.chains[chain_id]
        if set(config.nodes).issuperset(self.layout.chains[chain_id].nodes):
            return []
        effects: list[Effect] = []
        proposal = self._proposals.get(chain_id)
        if proposal is None or proposal.layout != layout:
            proposal = _ProposedEviction(now, layout)
            self._proposals[chain_id] = proposal
            effects.append(self._report_members(layout))
        if not proposal.is_confirmed:
            effects += [Send(node, DiskProbe(proposal.probe_id)) for node in config.full_members]
        proposal.reasons = {
            node: self._explain_eviction(node, config.nodes, now)
            for node in self.layout.chains[chain_id].nodes
            if node not in config.nodes
        }
        return effects

    def _on_probe_reply(self, node: NodeId, reply: DiskProbeReply, now: Nanos) -> list[Effect]:
        chain_id = self.layout.chain_id_for_node(node)
        if chain_id is None or not self.layout.accepts_disk(node, reply.disk_id):
            return []
        proposal = self._proposals.get(chain_id)
        if proposal is None or proposal.probe_id != reply.id or proposal.is_confirmed:
            return []
        proposal.is_confirmed = True
        return self._reconfigure(now)

    # -- administration --

    def _on_admin_request(
        self, source: NodeId, request: CraqAdminRequest, now: Nanos
    ) -> list[Effect]:
        """Perform the next step of an admin request, and reply with its status."""
        if request.f.endswith("-node") and request.value not in self.nodes:
            decision = AdminDecision(error=f"there is no node {request.value}")
        else:
            decision = decide_admin_request(
                self.layout, self.initial_layout, request.f, request.value
            )
        decision = fence_admin_decision(decision, self.layout, source, request)
        effects = self.publish_layout(decision.next_layout, now) if decision.next_layout else []
        reply = CraqAdminReply(
            request.id, True, decision.done, decision.error, decision.value, self.layout.version
        )
        return [*effects, Send(source, reply)]

    # -- layouts --

    def _reconfigure(self, now: Nanos) -> list[Effect]:
        """Remove failed nodes from a chain, or add a spare node to a healthy chain.

        A failed node gets no new leases, and is removed once its last lease has expired. Each call
        changes at most one chain. Return the effects that publish the new layout, if any.
        """
        if registration := self._register_disks(now):
            return registration
        layout = self.layout
        survivors_by_chain = [self._select_survivors(config, now) for config in layout.chains]
        self.evicting = frozenset(
            node
            for config, survivors in zip(layout.chains, survivors_by_chain, strict=True)
            for node in config.nodes
            if node not in survivors
        )
        effects: list[Effect] = []
        for chain_id, survivors in enumerate(survivors_by_chain):
            if next_layout := self._next_layout(chain_id, survivors, now):
                probes = self._probe_survivors(chain_id, next_layout, now)
                if not probes:
                    return effects + self.publish_layout(next_layout, now)
                effects += probes
        return effects

    def _next_layout(
        self, chain_id: int, survivors: tuple[NodeId, ...], now: Nanos
    ) -> ClusterLayout | None:
        """Return the cluster layout after the next change to one chain, or None.

        `survivors` are the chain's members that should stay. If all members stay, the change is to
        add a spare node, if one is needed and ready. Otherwise the change is to remove the other
        members, but only after their leases have expired.
        """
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
        """Return the members that should stay in the chain `config`, in chain order.

        The result is the largest group of healthy members that can all reach each other. The group
        must include a member that has all committed entries. If there is no such group, all members
        stay.

        Members that an administrator has removed stay only if the chain cannot continue without
        them.
        """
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
        """Return the largest subset of `nodes` that can all reach each other, or ().

        `config` describes the nodes' chain. A node that is still joining that chain cannot be the
        subset's only member, because such a node may lack committed entries.
        """
        for size in range(len(nodes), 0, -1):
            for subset in combinations(nodes, size):
                if subset != (config.joining,) and self._are_fully_connected(subset):
                    return subset
        return ()

    def _explain_eviction(self, node: NodeId, survivors: Sequence[NodeId], now: Nanos) -> str:
        """Return why `node` is not among the `survivors`, as a clause that follows its name."""
        request = self.lease_requests.get(node)
        if node in self.layout.removed:
            return "at an administrator's request"
        if request and not self.layout.accepts_disk(node, request.disk_id):
            return "which had lost its disk"
        if self._is_healthy(node, now):
            peers = [peer for peer in survivors if not self._are_fully_connected((node, peer))]
            return f"which had lost contact with {' and '.join(peers) or 'the chain'}"
        duration = format_duration(now - self.last_healthy_at[node])
        if request and request.sent_at - request.last_acked_at >= self.timeouts.failure_timeout:
            return f"which had received no timely reply for {duration}"
        return f"which had not answered for {duration}"

    def _is_healthy(self, node: NodeId, now: Nanos) -> bool:
        return now - self.last_healthy_at[node] < self.timeouts.failure_timeout

    def _are_fully_connected(self, nodes: Sequence[NodeId]) -> bool:
        """Return whether each of `nodes` reported all the others as reachable.

        Nodes that have not reported yet are ignored.
        """
        for node in nodes:
            request = self.lease_requests.get(node)
            if request and any(
                peer != node and peer in self.lease_requests and peer not in request.reachable_peers
                for peer in nodes
            ):
                return False
        return True

    def _admit_spare(self, chain_id: int, now: Nanos) -> ClusterLayout | None:
        """Return a new cluster layout that adds a spare node to a chain that is too short.

        The spare must be healthy and must have caught up with the chain's log. Return None if there
        is no such spare, if the chain is long enough, or if another node is still joining.
        """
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
                members = insert_node(config.nodes, node, self.join_position)
                next_layout = self.layout.with_new_epoch(chain_id, members, node)
                return next_layout.with_disks({node: request.disk_id})
        return None

    def publish_layout(self, layout: ClusterLayout, now: Nanos) -> list[Effect]:
        """Adopt a new layout, persist it, and send it to all nodes."""
        self._adopt_layout(layout)
        return [Persist(layout), *self._announce()]

    def _adopt_layout(self, layout: ClusterLayout) -> None:
        """Make `layout` the current layout in memory, without persisting or announcing it."""
        self.layout = layout
        self.evicting = self.evicting.intersection(layout.members())

    def _announce(self, role: str = "manager") -> list[Effect]:
        """Return the effects that report this manager's `role` to the test harness.

        The role "manager" means that this manager is the active one. The active manager also
        reports the cluster's members, and sends the current layout to all nodes.
        """
        version = self.layout.version
        effects: list[Effect] = [ReportState("role", {"role": role, "epoch": version})]
        if role == "manager":
            effects.append(self._report_members(self.layout))
            effects += [Send(node, LeaseGrant(self.layout)) for node in self.nodes]
        return effects

    def _report_members(self, layout: ClusterLayout) -> ReportState:
        """Report the members, including spares, and the chains of a current or proposed layout."""
        members = [node for node in self.nodes if node not in layout.removed]
        chains = [list(config.full_members) for config in layout.chains]
        data = {"members": members, "epoch": self.layout.version, "chains": chains}
        data["layout"] = [list(config.nodes) for config in self.layout.chains]
        for proposal in self._proposals.values():
            if proposal.layout == self.layout:
                data["reasons"] = proposal.reasons
        return ReportState("members", data)
