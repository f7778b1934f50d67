"""A replica node of CRAQ (USENIX ATC 2009) or plain chain replication (OSDI 2004).

    write   the head creates a dirty version -> ... -> the tail commits it and replies
            as the acknowledgment travels back, each node marks the version clean
    read    any replica with a lease returns a clean key directly; for a dirty key it asks
            the tail which version is committed, and returns that version
    join    spare (copies from the tail) -> joining -> member, once it has its predecessor's
            entries or, as head, its successor's (back-propagation, CRAQ section 2.6)

These are implemented by `ChainReplica`, `CraqReadPath` and `ReplicaCatchUp`. This module combines
them, and handles the layouts and leases from the manager.

Differences from the papers:

- *Leases.* A node answers reads and version queries, and a tail commits, only under a lease, which
  counts from when it was requested. The manager does not evict a node until its lease has expired.
  A clean version is therefore current: a later write would have had to pass through this node, or
  wait for its lease to expire. A node checks the time before each reply, so pauses are safe.
- *One log.* Updates and acknowledgments are numbered per chain instead of per key. A node's
  progress, the common prefix of two logs and the commit point are then single numbers.
- *Rejections are logged.* The head compares a compare-and-set with the committed value, or rejects
  it as "busy" if the key is dirty. A rejection travels down the chain as an entry without writes.
  All earlier updates of the key are committed and all later ones follow it, so the value that it
  observed is correct for its position in the log. It is linearized when the tail commits it, and
  needs no lease. A delayed duplicate of the request gets the logged reply instead of being
  evaluated again.
- *Single-chain transactions* (CRAQ section 2.4.1) are one entry with several writes, and need no
  locks or second round. Read-only transactions are also logged.
- *Multi-chain transactions*: see systems.craq.two_phase_commit.
- *Entries are persisted before they are forwarded*, so a node that restarts before the manager
  evicts it remains a member.
- *Disks have IDs*, and the layout names each member's disk. A node that has lost its disk ignores
  the layouts in which it is a member. The manager evicts it, and it then joins like any spare.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.state_machine import (
    Effect,
    Persist,
    ReportState,
    Send,
    SetTimer,
    make_node_state,
)
from weaklink.systems.craq.catch_up import ReplicaCatchUp
from weaklink.systems.craq.chain_replica import ChainReplica
from weaklink.systems.craq.cluster_config import (
    NO_CHAIN,
    ChainConfig,
    ChainPosition,
    ClusterLayout,
    CraqLimits,
    CraqTimeouts,
)
from weaklink.systems.craq.message import (
    Ack,
    AppendRecord,
    CatchUpReply,
    CatchUpRequest,
    ChainEntry,
    DiskProbe,
    DiskProbeReply,
    DiskRecord,
    LayoutVersionRecord,
    LeaseGrant,
    LeaseRequest,
    LogSyncReply,
    LogSyncRequest,
    LossProbe,
    LossReport,
    NotReady,
    PeerHeartbeat,
    Redirect,
    Request,
    TruncateRecord,
    Update,
    VersionQuery,
    VersionReply,
)
from weaklink.systems.craq.read_path import CraqReadPath, StalenessBound, StalenessTracker
from weaklink.systems.craq.shard_migration import MIGRATION_MESSAGES, SlotMigrator
from weaklink.systems.craq.two_phase_commit import TXN_MESSAGES, TwoPhaseCommit
from weaklink.systems.craq.update_evaluation import TXN

MIN_REFRESH_INTERVAL: Nanos = 20 * MS  # Rate limit for unscheduled lease requests.


class CraqNode(ChainReplica):
    """The state machine of one replica; see the module docstring for the protocol.

    `all_nodes` includes the spares. `timeouts` must match the managers'. Without `apportioned`,
    only the tail serves reads. Without a `staleness_bound`, reads are strongly consistent.
    """

    staleness_type: type[StalenessTracker] = StalenessTracker
    migration_type: type[SlotMigrator] = SlotMigrator
    read_path_type: type[CraqReadPath] = CraqReadPath
    catch_up_type: type[ReplicaCatchUp] = ReplicaCatchUp
    two_phase_commit_type: type[TwoPhaseCommit] = TwoPhaseCommit

    def __init__(
        self,
        node_id: NodeId,
        all_nodes: Sequence[NodeId],
        managers: Sequence[NodeId],
        timeouts: CraqTimeouts,
        rng: Random,
        *,
        apportioned: bool = True,
        staleness_bound: StalenessBound | None = None,
        limits: CraqLimits = CraqLimits(),
    ) -> None:
        super().__init__(node_id, timeouts, rng, limits)
        self.all_nodes = tuple(all_nodes)
        self.peers = tuple(node for node in all_nodes if node != node_id)
        self.managers = tuple(managers)
        self.last_heard_at: dict[NodeId, Nanos] = {}
        self.last_lease_request_at = self.last_acked_at = 0
        self.lease_request_count = 0
        staleness = (
            self.staleness_type(staleness_bound, timeouts.drift) if staleness_bound else None
        )
        self.migrator = self.migration_type(self)
        self.read_path = self.read_path_type(
            self, self.migrator, staleness, apportioned=apportioned
        )
        self.catch_up = self.catch_up_type(self, self.read_path)
        self.two_phase_commit = self.two_phase_commit_type(self, self.migrator)
        self._handlers: dict[type, Callable[[NodeId, Any, Nanos], list[Effect]]] = {
            Update: self._on_update,
            Ack: self._on_ack,
            LossProbe: self._on_loss_probe,
            LossReport: self._on_loss_report,
            VersionQuery: self.read_path.on_version_query,
            VersionReply: self.read_path.on_version_reply,
            LogSyncRequest: self.catch_up.on_log_sync_request,
            LogSyncReply: self.catch_up.on_log_sync_reply,
            CatchUpRequest: self.catch_up.on_catch_up_request,
            CatchUpReply: self.catch_up.on_catch_up_reply,
        }

    # -- the NodeStateMachine interface --

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Recover the log from the persisted `records`, and start the periodic timer.

        The node learns its chain position later, from the manager.
        """
        log: list[ChainEntry] = []
        committed_seq = 0
        for record in records:
            if type(record) is AppendRecord:
                log.extend(record.entries)
                committed_seq = max(committed_seq, record.committed_seq)
            elif type(record) is TruncateRecord:
                del log[record.last_seq :]
                committed_seq = min(committed_seq, record.last_seq)
            elif type(record) is DiskRecord:
                self.disk_id = record.disk_id
            else:
                self.min_layout_version = record.layout_version
                if record.chain_id != self.log_chain_id:
                    self._switch_chain(record.chain_id)
                    log = []
                    committed_seq = 0
        self.store.restore(log, committed_seq)
        self.read_path.reset(self.store.last_seq)
        self.last_heard_at = dict.fromkeys(self.peers, now)
        self.last_acked_at = now - 1  # So that the grant for a request sent now counts as newer.
        effects: list[Effect] = [] if records else [Persist(DiskRecord(self.disk_id))]
        return [*effects, *self.on_timer("tick", now)]

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Handle a message from a client, a manager or another replica.

        Replication messages carry an epoch, the version of the chain's membership. A message from
        an older epoch is dropped. A message from a newer epoch makes this node ask the managers for
        the current cluster layout.
        """
        kind = type(message)
        if kind is Request:
            return self._on_request(message, now)
        if kind is LeaseGrant:
            return self._on_lease_grant(message, now)
        if kind is DiskProbe:
            return [Send(source, DiskProbeReply(message.id, self.disk_id))]
        self.last_heard_at[source] = now
        if kind is PeerHeartbeat:
            return self._refresh_layout(now) if message.layout_version > self.layout.version else ()
        if kind in TXN_MESSAGES:
            return self.two_phase_commit.receive(message, now)
        if kind in MIGRATION_MESSAGES:
            if message.layout_version > self.layout.version:
                return self._refresh_layout(now)
            return self.migrator.receive(source, message, now)
        if message.epoch == self.epoch:
            return self._handlers[kind](source, message, now)
        return self._refresh_layout(now) if message.epoch > self.epoch else ()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Renew the lease, send heartbeats, and retry any work that is outstanding."""
        self._clamp_timestamps(now)
        heartbeat = PeerHeartbeat(self.layout.version)
        effects: list[Effect] = [
            SetTimer("tick", self.timeouts.heartbeat),
            *self.request_lease(now),
            *(Send(peer, heartbeat) for peer in self.peers),
            *self.catch_up.request_missing(),
        ]
        if self.link is not None:
            effects += self.link.tick(self.store.log, self.store.committed_seq, now)
        if self.store.open_txns and self.is_active_head:
            effects += self.two_phase_commit.tick(now)
        if self.layout.migration:
            return effects + self.migrator.advance(now)
        return effects

    def _clamp_timestamps(self, now: Nanos) -> None:
        """Keep a clock that was set back from postponing timeouts until it has caught up."""
        if self.last_acked_at > now:
            self.last_acked_at = now - 1
        for peer, heard_at in self.last_heard_at.items():
            if heard_at > now:
                self.last_heard_at[peer] = now

    def dump(self) -> NodeState:
        """Return the committed log and state, for comparison with the other nodes of the chain."""
        return replace(self.dump_without_log(), log=self.store.dump_log())

    def dump_without_log(self) -> NodeState:
        """Return the committed state, and the chain whose nodes should have the same."""
        chain_id = self.position.chain_id
        is_unused_spare = (
            self.layout.version > 0
            and chain_id == NO_CHAIN
            and self.node_id not in self.layout.removed
        )
        return replace(
            make_node_state([], self.store.dump_state()),
            group=f"{self.node_id}" if chain_id == NO_CHAIN else f"{chain_id}",
            is_missing=not (self.is_synced or is_unused_spare),
        )

    def get_log_position(self) -> int:
        """Return the number of entries in the `dump`."""
        return min(self.store.committed_seq, len(self.store.log))

    def describe_state(self, keys: Sequence[Any]) -> Mapping[str, object]:
        """Summarize the replica's chain and log, and its clean and dirty versions of `keys`."""
        fields: dict[str, object] = {
            "chain": self.position.config.describe_nodes(),
            "chain epoch": self.epoch,
            "layout epoch": self.layout.version,
            "last entry": self.store.last_seq,
            "commit": self.store.committed_seq,
            "caught up": "yes" if self.is_synced else "no",
            "lease until": f"{self.lease_expiry / SECOND:.3f} s",  # On the node's own clock.
        }
        if self.is_sharded:
            fields["locked keys"] = len(self.store.locks)
        for key in keys:
            versions = self.store.versions_by_key.get(key)
            if versions is None:
                fields[f"key {key}"] = None
                continue
            fields[f"key {key}"] = versions.value
            summary = f"v{versions.version}"
            if versions.dirty:
                summary += f", dirty v{min(versions.dirty)}"
            if len(versions.dirty) > 1:
                summary += f" to v{versions.latest_version}"
            fields[f"key {key} version"] = summary
        return fields

    # -- a client's request --

    def _on_request(self, request: Request, now: Nanos) -> list[Effect]:
        """Serve a client's read or update, or redirect the client if its epoch differs."""
        if request.f == "read" and self.read_path.can_read_locally(request, now):
            return [self.read_path.reply_with_clean_version(request)]
        if request.epoch != self.epoch or not self.epoch:
            return self._on_epoch_mismatch(request, now)
        if request.f == "read":
            return self.read_path.on_read(request, now)
        return self._on_write(request, now)

    def _on_epoch_mismatch(self, request: Request, now: Nanos) -> list[Effect]:
        """Answer a request whose epoch is not this node's by sending the client the layout."""
        if not self.layout.version:
            return [Send(request.client, NotReady(request.id, 0))]
        effects = self._refresh_layout(now) if request.epoch > self.layout.version else []
        return [*effects, Send(request.client, Redirect(request.id, self.layout))]

    def _on_write(self, request: Request, now: Nanos) -> list[Effect]:
        """Append a new update request to the log, or forward it if this node is not the head."""
        if not self.position.is_head:
            return [Send(self.position.head, request)]
        if not self.is_synced:
            return [Send(request.client, NotReady(request.id, self.epoch))]
        last_request = self.store.last_requests.get(request.client)
        if last_request is not None and request.id <= last_request.id:
            return self._on_duplicate_request(request, last_request)
        if self.is_sharded and not self.migrator.can_accept_write(request):
            return [self.migrator.redirect(request)]
        if self.store.locks and self.two_phase_commit.is_blocked(request):
            self.two_phase_commit.defer(request)
            return []
        if request.f == TXN:
            chains = self.two_phase_commit.chain_ids_for(request.value)
            if any(chain != self.position.chain_id for chain in chains):
                return self.two_phase_commit.begin(request, chains, now)
        return self.append_entry(self._request_to_entry(request), now)

    def _on_duplicate_request(self, request: Request, last_request: ChainEntry) -> list[Effect]:
        """Handle a client's retry of an update that is already in the log.

        `last_request` is the log entry of the client's most recent update. If `request` repeats
        that update and the entry is committed, resend the reply. Otherwise do nothing: older
        requests need no reply, and the tail replies to an uncommitted update when the update
        commits.
        """
        if (
            request.id == last_request.id
            and last_request.seq <= self.store.committed_seq
            and self._needs_reply(last_request)
        ):
            return [self._make_reply(last_request)]
        return []

    # -- extensions of the write path --

    def _on_update(self, source: NodeId, update: Update, now: Nanos) -> list[Effect]:
        effects = super()._on_update(source, update, now)
        return effects if self.is_synced else effects + self.catch_up.finish_if_caught_up(now)

    def persist(self, entries: tuple[ChainEntry, ...], now: Nanos) -> list[Effect]:
        """Persist entries, and record their arrival time for bounded-staleness reads."""
        self.read_path.record_arrival(entries, now)
        return super().persist(entries, now)

    def _after_commit(self, committed: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        """Resume the work that was waiting for the log entries in `committed` to commit.

        This work consists of two-phase commits across chains, the migration of keys between chains,
        and deferred queries for a key's committed version.
        """
        effects: list[Effect] = []
        if not self.position.predecessor:
            for entry in committed:
                if entry.txn_phase is not None:
                    effects += self.two_phase_commit.on_phase_committed(entry, entry.txn_phase, now)
        if self.layout.migration:
            effects += self.migrator.advance(now)
        if self.read_path.deferred_queries:
            return effects + self.read_path.answer_deferred_queries(now)
        return effects

    # -- the manager: leases and configurations --

    def request_lease(self, now: Nanos) -> list[Effect]:
        """Send a lease request to all managers. Only the leader replies."""
        self.last_lease_request_at = now
        self.lease_request_count += 1
        cutoff = now - self.timeouts.failure_timeout
        reachable = tuple(
            peer for peer, heard_at in self.last_heard_at.items() if heard_at > cutoff
        )
        is_caught_up = self.catch_up.is_caught_up
        finished_migration = self.migrator.finished_migration_id()
        request = LeaseRequest(
            self.epoch,
            self.incarnation,
            now,
            self.last_acked_at,
            reachable,
            is_caught_up,
            finished_migration,
            self.disk_id,
            self.lease_request_count,
        )
        return [Send(manager, request) for manager in self.managers]

    def _refresh_layout(self, now: Nanos) -> list[Effect]:
        """Request the manager's newer layout, at most once per MIN_REFRESH_INTERVAL."""
        if now - self.last_lease_request_at >= MIN_REFRESH_INTERVAL:
            return self.request_lease(now)
        return []

    def _on_lease_grant(self, grant: LeaseGrant, now: Nanos) -> list[Effect]:
        """Adopt the layout in a manager's grant, and extend this node's lease if one is granted.

        The lease counts from when this node requested it.
        """
        if not grant.layout.accepts_disk(self.node_id, self.disk_id):
            # A manager that has just started needs a request to learn the ID of this disk.
            return self.request_lease(now)
        is_first_layout = not self.min_layout_version
        effects = self._adopt_layout(grant.layout, now)
        if is_first_layout:  # The requests so far only registered the disk.
            self.last_acked_at = max(self.last_acked_at, now - 1)
            effects += self.request_lease(now)
        if grant.incarnation == self.incarnation and grant.requested_at > self.last_acked_at:
            self.last_acked_at = grant.requested_at
            if grant.duration and grant.layout.version == self.layout.version:
                self.lease_expiry = max(self.lease_expiry, grant.requested_at + grant.duration)
                effects += self.commit_at_tail(now)
        return effects

    def _adopt_layout(self, layout: ClusterLayout, now: Nanos) -> list[Effect]:
        """Switch to `layout` if it is newer than the current one."""
        if layout.version <= self.layout.version or layout.version < self.min_layout_version:
            return []
        self.min_layout_version = layout.version
        self.layout = layout
        position = ChainPosition(self.node_id, layout, self.all_nodes)
        if position.chain_id != NO_CHAIN:
            self._switch_chain(position.chain_id)
        effects: list[Effect] = [Persist(LayoutVersionRecord(layout.version, self.log_chain_id))]
        # A report from before a restart may end this node's join. A head then has all entries,
        # and its successor no longer answers its requests for them.
        has_joined_as_head = position.is_head and position.config.joining != self.node_id
        if position.epoch != self.epoch or (has_joined_as_head and not self.is_synced):
            effects += self._enter_epoch(position.config, now)
        self.position = position
        return effects + self.migrator.advance(now) if layout.migration else effects

    def _switch_chain(self, chain_id: int) -> None:
        """Assign this node's log to the chain `chain_id`.

        If the log belonged to a different chain, its entries are discarded.
        """
        if chain_id != self.log_chain_id:
            self.log_chain_id = chain_id
            self.store.truncate(0)
            self.catch_up.request_id += 1
            self.read_path.reset(0)

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        """Take up this node's role in a new epoch of a chain, whose members `config` lists.

        Waiting client requests are redirected, and this node starts to fetch any entries that it
        lacks.
        """
        self.epoch = config.epoch
        position = self.position = ChainPosition(self.node_id, self.layout, self.all_nodes)
        is_joining = config.joining == self.node_id and not self._has_acted_as_head()
        self.is_synced = position.is_member and not is_joining
        self.has_compared_logs = False
        self.catch_up.deferred_sync = None
        self.link = None
        if position.successor:
            self.link = self.link_type(position.successor, self.epoch, self.limits.update_entries)
        # Clients must retry reads that await the old tail's reply, and updates of locked keys.
        waiting = [
            *self.read_path.take_pending_reads(),
            *self.two_phase_commit.take_blocked_requests(),
        ]
        effects: list[Effect] = [
            ReportState(
                "role",
                {"role": position.role, "epoch": self.layout.version, "group": position.chain_id},
            ),
            *(Send(request.client, Redirect(request.id, self.layout)) for request in waiting),
            *self.catch_up.request_missing(),
        ]
        if is_joining:
            effects.append(ReportState("state", {"state": "joining"}))
        return effects + self.commit_at_tail(now)

    def _has_acted_as_head(self) -> bool:
        """Return whether this node has already acted as the head of the current epoch.

        A joining head may do so, and restart, before the manager learns that it has caught up. It
        must not copy its successor's log again: that would discard updates that are in transit.
        """
        log = self.store.log
        return self.position.is_head and bool(log) and log[-1].epoch == self.epoch
