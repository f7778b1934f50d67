"""The monitor of one incarnation of a manager."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import (
    Effect,
    Message,
    Persist,
    ReportState,
    Send,
    WalRecord,
)
from weaklink.systems.craq.cluster_config import ChainConfig, ClusterLayout
from weaklink.systems.craq.invariants import cite
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import DiskProbe, DiskProbeReply, LeaseGrant, LeaseRequest
from weaklink.systems.craq.zookeeper_coordination import LEADER_PATH, ElectedManager
from weaklink.systems.zookeeper.message import (
    ConnectRequest,
    SessionReply,
    SessionRequest,
    StreamItem,
    ZkSuccess,
)


class _SessionLease:
    """The time until which an elected manager's ZooKeeper session certainly lasts."""

    def __init__(self) -> None:
        self.expiry: Nanos = 0
        self._timeout: Nanos = 0
        self._latest_time: Nanos = 0  # The clock may be set back while a request waits.
        self._sent_at: dict[tuple[str, int], Nanos] = {}  # By session and request number.

    def on_send(self, message: Message) -> None:
        if type(message) is ConnectRequest:
            self._timeout = message.timeout_ms * MS
        elif type(message) is SessionRequest and getattr(message.body, "path", "") == LEADER_PATH:
            self._sent_at.setdefault((message.session, message.seq), self._latest_time)

    def on_step(self, message: Message, now: Nanos) -> None:
        self._latest_time = max(self._latest_time, now)
        if type(message) is StreamItem and type(message.payload) is SessionReply:
            sent_at = self._sent_at.get((message.session, message.payload.seq))
            if sent_at is not None and type(message.payload.result) is ZkSuccess:
                self.expiry = max(self.expiry, sent_at + self._timeout)


class ManagerMonitor:
    """Checks the layouts and leases that a manager sends; see `StepMonitor`."""

    def __init__(self, manager: ChainManager, records: Sequence[WalRecord]) -> None:
        self._node = manager.node_id
        self._timeouts = manager.timeouts
        self._session = _SessionLease() if isinstance(manager, ElectedManager) else None
        self._synced_version = records[-1].version if records else 0
        self._layout: ClusterLayout | None = None  # The last that it announced as the leader.
        self._granted_at: dict[NodeId, Nanos] = {}
        self._caught_up: set[tuple[NodeId, int]] = set()  # The reports, by node and epoch.
        # Since the last layout: the IDs of the probes sent, and the disks that have answered.
        self._probe_ids: set[int] = set()
        self._probed_disks: set[tuple[NodeId, int]] = set()
        self._replicas = manager.nodes
        self._now: Nanos = 0

    def check_step(
        self, source: NodeId, message: Message, effects: Sequence[Effect], now: Nanos
    ) -> None:
        """Check the layouts and leases among the effects of a step."""
        if now < self._now:
            self._granted_at = {node: min(time, now) for node, time in self._granted_at.items()}
        self._now = now
        self._record_message(source, message)
        for effect in effects:
            if type(effect) is Send:
                try:
                    self._check_message(effect.to, effect.message, message)
                except InvariantViolationError as error:
                    error.effect = effect
                    raise
            elif type(effect) is Persist:
                self._synced_version = effect.record.version
            elif type(effect) is ReportState and effect.data.get("role") == "standby":
                self._layout = None

    def _record_message(self, source: NodeId, message: Message) -> None:
        if self._session:
            self._session.on_step(message, self._now)
        if type(message) is LeaseRequest and message.is_caught_up:
            self._caught_up.add((source, message.epoch))
        elif type(message) is DiskProbeReply and message.id in self._probe_ids:
            self._probed_disks.add((source, message.disk_id))

    def _check_message(self, to: NodeId, message: Message, cause: Message) -> None:
        if type(message) is LeaseGrant:
            if message.layout is not self._layout:
                self._check_layout(message.layout)
            if message.duration:
                self._check_grant(to, message, cause)
        elif type(message) is DiskProbe:
            self._probe_ids.add(message.id)
        elif self._session:
            self._session.on_send(message)

    def _check_grant(self, replica: NodeId, grant: LeaseGrant, request: Message) -> None:
        """Check that a lease ends before this manager, or a successor, can evict its holder."""
        self._granted_at[replica] = self._now
        if type(request) is not LeaseRequest or grant.requested_at != request.sent_at:
            problem = "that does not count from its request"
        elif not any(replica in chain.nodes for chain in grant.layout.chains):
            problem = "although it is in no chain"
        elif grant.duration > self._timeouts.lease:
            problem = f"of {format_duration(grant.duration)}, which is too long"
        elif self._session and self._now + grant.duration > self._session.expiry:
            problem = "that may outlast the manager's own ZooKeeper session"
        else:
            return
        raise InvariantViolationError(
            f"{self._node} granted {replica} a lease {problem}",
            code="craq-invalid-lease",
            node=self._node,
            steps=[
                cite.announcement(self._node, grant.layout),
                CitedStep.receiving(self._node, StreamItem, "hears from ZooKeeper"),
            ],
        )

    def _check_layout(self, layout: ClusterLayout) -> None:
        previous = self._layout
        self._layout = layout
        if self._session is None and layout.version > self._synced_version:
            raise InvariantViolationError(
                f"{self._node} announced layout {layout.version} before syncing it",
                code="craq-state-not-synced",
                node=self._node,
                steps=[cite.announcement(self._node, previous)] if previous else [],
            )
        if previous is None:  # Its predecessor may just have granted leases.
            self._granted_at = dict.fromkeys(self._replicas, self._now)
        elif layout.version == previous.version:
            return
        elif layout.version == previous.version + 1:
            for old, new in zip(previous.chains, layout.chains, strict=True):
                if problem := self._find_objection(old, new, previous):
                    raise InvariantViolationError(
                        f"{self._node} changed the chain {old.describe_nodes()} to "
                        f"{new.describe_nodes()}, but {problem}",
                        code="craq-unsafe-reconfiguration",
                        steps=[
                            cite.announcement(self._node, previous),
                            *(self._cite_report(node) for node in new.nodes),
                        ],
                    )
                self._check_leases_expired(old, new)
        self._probe_ids.clear()
        self._probed_disks.clear()

    def _cite_report(self, replica: NodeId) -> CitedStep:
        def describe(request: LeaseRequest) -> str:
            progress = "has caught up" if request.is_caught_up else "has not caught up"
            return f"hears that {replica} {progress} in epoch {request.epoch}"

        return CitedStep.receiving(self._node, LeaseRequest, describe, source=replica)

    def _find_objection(self, old: ChainConfig, new: ChainConfig, layout: ClusterLayout) -> str:
        """Return why a change could lose a committed entry (Chain Replication, 3.1), or ""."""
        survivors = [node for node in old.nodes if node in new.nodes]
        if [node for node in new.nodes if node in old.nodes] != survivors:
            return "that reorders its members"
        if new.nodes != old.nodes and new.epoch <= old.epoch:
            return "did not start a new epoch"
        if not new.full_members:
            return "no member is known to have all committed entries"
        for node in new.full_members:
            has_joined = node == old.joining and (node, old.epoch) in self._caught_up
            if node not in old.full_members and not has_joined:
                return f"{node} has not reported that it has caught up"
        disks = {(node, layout.get_disk_id(node)) for node in new.full_members}
        if len(survivors) < len(old.nodes) and not disks & self._probed_disks:
            return "no remaining member has confirmed that it still has its disk"
        return ""

    def _check_leases_expired(self, old: ChainConfig, new: ChainConfig) -> None:
        """Check that an evicted replica has stopped serving, even if its clock is slow."""
        longest_lease = int(self._timeouts.lease * (1 + self._timeouts.drift))
        for replica in old.nodes:
            elapsed = self._now - self._granted_at[replica]
            if replica not in new.nodes and elapsed < longest_lease:
                raise InvariantViolationError(
                    f"{self._node} evicted {replica} only {format_duration(elapsed)} after the "
                    f"last lease that it may have, which can last {format_duration(longest_lease)}",
                    code="craq-eviction-during-lease",
                    node=self._node,
                    steps=[
                        cite.lease(replica),
                        CitedStep.reaching(
                            self._node, "evicting", replica, f"decides to evict {replica}"
                        ),
                    ],
                )
