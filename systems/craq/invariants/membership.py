"""A replica's place in its chain, and the rules for joining and for leases."""

from __future__ import annotations

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.cluster_config import ChainConfig, ClusterLayout
from weaklink.systems.craq.invariants import cite
from weaklink.systems.craq.invariants.disk import SyncedChainState
from weaklink.systems.craq.message import DiskRecord, LayoutVersionRecord, LeaseGrant, LeaseRequest

_NO_LEASE: Nanos = -(1 << 62)


class MembershipRules:
    """Records what the managers have told a replica, and checks that it acts accordingly.

    Attributes:
        chain: The chain that the replica is in, or an empty one if it is a spare.
        lease_expiry: The end of its lease, on its own clock.
    """

    def __init__(self, node: NodeId, disk: SyncedChainState) -> None:
        self.node = node
        self.layout = ClusterLayout()
        self.chain = ChainConfig()
        self.predecessor: NodeId = ""
        self.successor: NodeId = ""
        self.lease_expiry = _NO_LEASE
        self._lease_start = _NO_LEASE
        self._disk = disk
        self._request_times: set[Nanos] = set()
        self._join_target: int | None = None  # The length of the log that a joining node copies.

    @property
    def is_head(self) -> bool:
        return bool(self.chain.nodes) and not self.predecessor

    @property
    def is_tail(self) -> bool:
        return bool(self.chain.nodes) and not self.successor

    @property
    def has_joined(self) -> bool:
        """Whether the replica is a member that has copied all that its chain had before it."""
        if self.chain.joining != self.node:
            return bool(self.chain.nodes)
        log = self._disk.log
        if self.is_head and log and log[-1].epoch == self.chain.epoch:
            return True  # It had joined before it restarted.
        return self._join_target is not None and len(log) >= self._join_target

    def cite_layout(self) -> CitedStep:
        """Cite the adoption of the current layout."""
        return cite.adoption(self.node, self.layout)

    def adopt_layout(self, layout: ClusterLayout) -> None:
        """Check that a layout is no older than any before, and is meant for this disk."""
        disk = self._disk
        chain = next((known for known in layout.chains if self.node in known.nodes), ChainConfig())
        if layout.version < disk.layout_version:
            problem = f"is older than layout {disk.layout_version}, which it had adopted before"
        elif chain.nodes and layout.disks.get(self.node) != disk.disk_id:
            problem = "relies on the data of another disk"
        else:
            self._enter_chain(chain)
            self.layout = layout
            return
        raise InvariantViolationError(
            f"{self.node} adopted layout {layout.version}, which {problem}",
            code="craq-invalid-layout-adopted",
            node=self.node,
            steps=[
                cite.announcement(None, layout),
                CitedStep.persisting(
                    self.node,
                    LayoutVersionRecord,
                    f"adopts layout {disk.layout_version}",
                    lambda record: record.layout_version == disk.layout_version,
                ),
                CitedStep.persisting(self.node, DiskRecord, "begins to use a new disk"),
            ],
        )

    def _enter_chain(self, chain: ChainConfig) -> None:
        if chain.epoch != self.chain.epoch:
            self._join_target = None
        self.chain = chain
        self.predecessor = ""
        self.successor = ""
        if chain.nodes:
            padded = ("", *chain.nodes, "")
            index = padded.index(self.node)
            self.predecessor = padded[index - 1]
            self.successor = padded[index + 1]

    def on_neighbor_log(self, epoch: int, last_seq: int) -> None:
        """Record the length of the log of the neighbor from which a joining replica copies."""
        if epoch == self.chain.epoch and (
            self._join_target is None or last_seq < self._join_target
        ):
            self._join_target = last_seq

    def on_lease_request(self, request: LeaseRequest) -> None:
        self._request_times.add(request.sent_at)
        if request.is_caught_up and self.chain.nodes and request.epoch == self.chain.epoch:
            self.check_joined("told the manager that it had caught up")

    def on_grant(self, grant: LeaseGrant) -> None:
        """Record a lease, which counts from this incarnation's request, in the current layout."""
        is_current = grant.layout.version == self.layout.version
        if grant.duration and is_current and grant.requested_at in self._request_times:
            self.lease_expiry = max(self.lease_expiry, grant.requested_at + grant.duration)
            self._lease_start = max(self._lease_start, grant.requested_at)

    def check_joined(self, action: str) -> None:
        """Check that a new member acts only once it has its neighbor's log.

        See Chain Replication, 3.1, "Extending a Chain", and CRAQ, 5.3.
        """
        if not self.has_joined:
            raise InvariantViolationError(
                f"{self.node} {action}, but is not a member that has copied its chain's log",
                code="craq-acted-before-joining",
                node=self.node,
                steps=[
                    self.cite_layout(),
                    cite.neighbor_log(self.node),
                    cite.entry(self.node, len(self._disk.log)),
                ],
            )

    def check_serving(self, action: str, now: Nanos) -> None:
        """Check that the replica has joined, and that no manager can have evicted it yet."""
        self.check_joined(action)
        if now < self.lease_expiry:
            return
        if self.lease_expiry == _NO_LEASE:
            problem = "it has had no lease since it started"
        else:
            delay = format_duration(now - self.lease_expiry)
            problem = f"its lease, which counts from its request, expired {delay} earlier"
        raise InvariantViolationError(
            f"{self.node} {action}, but {problem}",
            code="craq-serving-without-lease",
            node=self.node,
            steps=[
                cite.lease(self.node),
                CitedStep.sending(
                    self.node,
                    LeaseRequest,
                    "asks for the lease that it has",
                    lambda request: request.sent_at == self._lease_start,
                ),
            ],
        )
