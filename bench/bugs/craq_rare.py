"""Bugs of chain replication and CRAQ that take a rare situation, for `weaklink fuzz` to find.
No plan of craq was made for any of them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from bench.bugs.craq import patch_manager
from bench.bugs.inject import patch_node, rare_bug
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import Effect
from weaklink.harness.contracts.workload import SeededVariant
from weaklink.harness.history.node_state import NodeId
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
    """Takes what the tail says for the answer to whatever read its client waits for."""

    def on_version_reply(self, source: NodeId, reply: VersionReply, now: Nanos) -> list[Effect]:
        pending_read = self.pending_reads.get(reply.client)
        if pending_read is not None:
            reply = replace(reply, id=pending_read.id)
        return super().on_version_reply(source, reply, now)

    def _dirty_value(self, versions: KeyVersions, version: int) -> Any:
        return versions.dirty.get(version, versions.value)


class RepliesAfterLease(CraqReadPath):
    """The tail says for 200 ms more which version is committed when its lease is over."""

    def on_version_query(self, source: NodeId, query: VersionQuery, now: Nanos) -> list[Effect]:
        return super().on_version_query(source, query, now - LEASE_GRACE_PERIOD)


class FenceWithoutMargin(ChainManager):
    """Waits for a lease as long as that lasts on its own clock."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.timeouts = replace(self.timeouts, drift=0.0, lease_margin=0)


class PreparesAgain(TwoPhaseCommit):
    """Does not know a transaction again that is over."""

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
    """Takes what its predecessor says of any log that it had for what it says of this."""

    def on_log_sync_reply(self, source: NodeId, reply: LogSyncReply, now: Nanos) -> list[Effect]:
        rewritten = replace(
            reply, incarnation=self.node.incarnation, successor_last_seq=self.node.store.last_seq
        )
        return super().on_log_sync_reply(source, rewritten, now)


class IgnoresClockDrift(StalenessTracker):
    """Counts how old a value is as if all clocks went at one speed."""

    def __init__(self, tolerance: StalenessBound, drift: float) -> None:
        super().__init__(tolerance, 0.0)


class LeaseEndsAtTick(CraqNode):
    """Compares its lease with the time of its last tick, so the lease lasts until the first tick
    after its end."""

    _last_tick_time: Nanos = 0

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        if name == "tick":
            self._last_tick_time = now
        return super().on_timer(name, now)

    def is_serving(self, now: Nanos) -> bool:
        return super().is_serving(self._last_tick_time)


class RejectsCasAtHead(CraqNode):
    """The head answers a compare-and-set that does not match at once, since it changes nothing. A
    head that has been replaced compares with an old value."""

    def append_entry(self, entry: ChainEntry, now: Nanos) -> list[Effect]:
        if entry.error == "precondition-failed" and entry.txn_phase is None:
            return [self._make_reply(entry)]
        return super().append_entry(entry, now)


class TruncatesOnlyInMemory(ReplicaCatchUp):
    """Drops the entries that its chain never got, but does not write that down. They are back in
    its log after the next restart."""

    def _truncate_log(self, common_seq: int) -> list[Effect]:
        super()._truncate_log(common_seq)
        return []


class ForgetsJoining(ChainManager):
    """When it takes a lost node out of a chain, it forgets that another is still joining. That one
    then counts as a full member, whatever it lacks."""

    def _next_layout(
        self, chain_id: int, survivors: tuple[NodeId, ...], now: Nanos
    ) -> ClusterLayout | None:
        layout = super()._next_layout(chain_id, survivors, now)
        if layout is None or survivors == self.layout.chains[chain_id].nodes:
            return layout
        return self.layout.with_new_epoch(chain_id, survivors)


class TrustsNodeClock(ChainManager):
    """Counts a lease from the time in the ping, as the node does. But that is a time on the node's
    clock, which may be behind the manager's."""

    def _on_lease_request(self, node: NodeId, request: LeaseRequest, now: Nanos) -> list[Effect]:
        effects = super()._on_lease_request(node, request, now)
        if self.lease_duration_for(node, now):
            self.last_granted_at[node] = request.sent_at
        return effects


VARIANTS: dict[str, SeededVariant] = {
    "any-sync": rare_bug(
        "what a predecessor said of an earlier log is taken for this one's",
        patch_node(catch_up_type=AcceptsAnySync),
    ),
    "prepares-again": rare_bug(
        "a transaction that is over is prepared again by a late copy",
        patch_node(two_phase_commit_type=PreparesAgain),
    ),
    "bound-without-margin": rare_bug(
        "how old a value may be is counted as if all clocks went at one speed",
        patch_node(staleness_type=IgnoresClockDrift),
    ),
    "query-grace": rare_bug(
        "a tail says which version is committed for 200 ms after its lease",
        patch_node(read_path_type=RepliesAfterLease),
    ),
    "any-version": rare_bug(
        "the tail's answer about one read is taken for one about the next",
        patch_node(read_path_type=AcceptsAnyVersionReply),
    ),
    "fence-without-margin": rare_bug(
        "the manager waits for a lease as if all clocks went at one speed",
        patch_manager(FenceWithoutMargin),
    ),
    "lease-ends-at-tick": rare_bug(
        "a replica notices the end of its lease only at its next tick", patch_node(LeaseEndsAtTick)
    ),
    "refusal-at-head": rare_bug(
        "a head refuses a compare-and-set by itself, even after it has been replaced",
        patch_node(RejectsCasAtHead),
    ),
    "cut-not-written": rare_bug(
        "entries that a returning node dropped are back in its log after a restart",
        patch_node(catch_up_type=TruncatesOnlyInMemory),
    ),
    "joining-forgotten": rare_bug(
        "a node that is still joining counts as a member once another node is lost",
        patch_manager(ForgetsJoining),
    ),
    "fence-by-node-clock": rare_bug(
        "the manager counts a lease from a time on the replica's clock",
        patch_manager(TrustsNodeClock),
    ),
}
