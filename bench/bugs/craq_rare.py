"""Seeded bugs of chain replication and CRAQ that need rare conditions.

No bundled plan targets them. They measure the effectiveness of `weaklink fuzz`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from bench.bugs.craq import patch_manager
from bench.bugs.inject import patch_node, rare_bug
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.craq.catch_up import ReplicaCatchUp
from weaklink.systems.craq.cluster_config import ClusterLayout
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import (
    PREPARE,
    ChainEntry,
    LeaseRequest,
    LogSyncReply,
    TxnPhase,
    TxnPrepare,
    VersionQuery,
    VersionReply,
)
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.craq.read_path import CraqReadPath, StalenessBound, StalenessTracker
from weaklink.systems.craq.two_phase_commit import TwoPhaseCommit
from weaklink.systems.craq.update_evaluation import evaluate_txn
from weaklink.systems.craq.versioned_store import KeyVersions

LEASE_GRACE_PERIOD: Nanos = 200 * MS


class AcceptsAnyVersionReply(CraqReadPath):
    """Matches a version reply to the client's pending read without checking the request ID."""

    def on_version_reply(self, source: NodeId, reply: VersionReply, now: Nanos) -> list[Effect]:
        pending_read = self.pending_reads.get(reply.client)
        if pending_read is not None:
            reply = replace(reply, id=pending_read.id)
        return super().on_version_reply(source, reply, now)

    def _dirty_value(self, versions: KeyVersions, version: int) -> Any:
        return versions.dirty.get(version, versions.value)


class RepliesAfterLease(CraqReadPath):
    """Answers version queries for 200 ms after the tail's lease has expired."""

    def on_version_query(self, source: NodeId, query: VersionQuery, now: Nanos) -> list[Effect]:
        return super().on_version_query(source, query, now - LEASE_GRACE_PERIOD)


class FenceWithoutMargin(ChainManager):
    """Waits for a lease to expire without a margin for clock drift."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.timeouts = replace(self.timeouts, drift=0.0, lease_margin=0)


class PreparesAgain(TwoPhaseCommit):
    """Prepares a finished transaction again when a duplicate prepare message arrives."""

    def _on_prepare(self, prepare: TxnPrepare, now: Nanos) -> list[Effect]:
        store = self.node.store
        txn = (prepare.client, prepare.id)
        if txn in store.finished_txns:
            outcome = evaluate_txn(prepare.micro_ops, self.node.latest_version)
            if not outcome.error and not any(key in store.locks for _, key, _ in prepare.micro_ops):
                return self.node.append_txn_entry(
                    *txn, outcome, now, TxnPhase(PREPARE, prepare.coordinator)
                )
        return super()._on_prepare(prepare, now)


class AcceptsAnySync(ReplicaCatchUp):
    """Accepts a log sync reply that refers to an earlier incarnation or state of the log."""

    def on_log_sync_reply(self, source: NodeId, reply: LogSyncReply, now: Nanos) -> list[Effect]:
        rewritten = replace(
            reply, incarnation=self.node.incarnation, successor_last_seq=self.node.store.last_seq
        )
        return super().on_log_sync_reply(source, rewritten, now)


class IgnoresClockDrift(StalenessTracker):
    """Computes staleness without a margin for clock drift."""

    def __init__(self, tolerance: StalenessBound, drift: float) -> None:
        super().__init__(tolerance, 0.0)


class LeaseEndsAtTick(CraqNode):
    """Checks the lease against the time of the last tick, which extends it by up to a tick."""

    _last_tick_time: Nanos = 0

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        if name == "tick":
            self._last_tick_time = now
        return super().on_timer(name, now)

    def is_serving(self, now: Nanos) -> bool:
        return super().is_serving(self._last_tick_time)


class RejectsCasAtHead(CraqNode):
    """Rejects a mismatched compare-and-set at the head, without replicating the result.

    A head that has been replaced then compares with a stale value.
    """

    def append_entry(self, entry: ChainEntry, now: Nanos) -> list[Effect]:
        if entry.error == "precondition-failed" and entry.txn_phase is None:
            return [self._make_reply(entry)]
        return super().append_entry(entry, now)


class TruncatesOnlyInMemory(ReplicaCatchUp):
    """Truncates uncommitted entries without persisting that, so a restart restores them."""

    def _truncate_log(self, common_seq: int) -> list[Effect]:
        super()._truncate_log(common_seq)
        return []


class ForgetsJoining(ChainManager):
    """Forgets that a node is still joining when it removes a failed node.

    The joining node then counts as a full member before it has caught up.
    """

    def _next_layout(
        self, chain_id: int, survivors: tuple[NodeId, ...], now: Nanos
    ) -> ClusterLayout | None:
        layout = super()._next_layout(chain_id, survivors, now)
        if layout is None or survivors == self.layout.chains[chain_id].nodes:
            return layout
        return self.layout.with_new_epoch(chain_id, survivors)


class TrustsNodeClock(ChainManager):
    """Measures a lease from the request's timestamp, although the node's clock may be behind."""

    def _on_lease_request(self, node: NodeId, request: LeaseRequest, now: Nanos) -> list[Effect]:
        effects = super()._on_lease_request(node, request, now)
        if self.lease_duration_for(node, now):
            self.last_granted_at[node] = request.sent_at
        return effects


VARIANTS: dict[str, SeededVariant] = {
    "any-sync": rare_bug(
        "a log sync reply about an earlier log is applied to the current one",
        patch_node(catch_up_type=AcceptsAnySync),
    ),
    "prepares-again": rare_bug(
        "a late duplicate message prepares a finished transaction again",
        patch_node(two_phase_commit_type=PreparesAgain),
    ),
    "bound-without-margin": rare_bug(
        "the staleness bound has no margin for clock drift",
        patch_node(staleness_type=IgnoresClockDrift),
    ),
    "query-grace": rare_bug(
        "the tail answers version queries for 200 ms after its lease expires",
        patch_node(read_path_type=RepliesAfterLease),
    ),
    "any-version": rare_bug(
        "the tail's version reply for one read is used for the next read",
        patch_node(read_path_type=AcceptsAnyVersionReply),
    ),
    "fence-without-margin": rare_bug(
        "the manager waits for a lease to expire without a margin for clock drift",
        patch_manager(FenceWithoutMargin),
    ),
    "lease-ends-at-tick": rare_bug(
        "a replica notices that its lease has expired only at the next tick",
        patch_node(LeaseEndsAtTick),
    ),
    "refusal-at-head": rare_bug(
        "a head rejects a compare-and-set locally, even after it has been replaced",
        patch_node(RejectsCasAtHead),
    ),
    "cut-not-written": rare_bug(
        "entries that a rejoining node truncated reappear after a restart",
        patch_node(catch_up_type=TruncatesOnlyInMemory),
    ),
    "joining-forgotten": rare_bug(
        "a joining node becomes a full member when another node fails",
        patch_manager(ForgetsJoining),
    ),
    "fence-by-node-clock": rare_bug(
        "the manager measures a lease from a timestamp on the replica's clock",
        patch_manager(TrustsNodeClock),
    ),
}
