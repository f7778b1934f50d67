"""Seeded variants of the Raft key-value store: operations, deduplication and leases."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from bench.bugs.inject import (
    SystemPatch,
    harmless_variant,
    make_subclass,
    patch_node,
    patch_state_machine,
    safety_bug,
)
from bench.bugs.raft import patch_raft
from weaklink.harness.base.durations import Nanos
from weaklink.harness.interfaces.workload import SeededVariant, copy_with
from weaklink.systems.raft.election import RaftElection
from weaklink.systems.raft.kv_message import KvWrite
from weaklink.systems.raft.kv_state_machine import (
    APPEND,
    READ,
    Add,
    AppliedRequest,
    DeduplicationTable,
    Extend,
    KvCommand,
    KvResult,
    KvStateMachine,
    Txn,
)
from weaklink.systems.raft.kv_store import KvReplica
from weaklink.systems.raft.leader import RaftLeader
from weaklink.systems.raft.message import RaftEntry, RequestVote, RequestVoteReply
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.reads import LeaderLease


def patch_lease(lease_class: type[LeaderLease]) -> SystemPatch:
    """Return a patch that makes Raft leaders use `lease_class` for their leases."""
    return patch_raft(
        leader_type=make_subclass("PlantedLeader", (RaftLeader,), lease_type=lease_class)
    )


# --- operations


class AppendsTwice(KvStateMachine):
    """Skips deduplication for appends, so a retried append executes again."""

    def apply(self, entry: RaftEntry[KvCommand], position: int) -> AppliedRequest | None:
        if isinstance(entry.command, Extend):
            applied = AppliedRequest(position, self.execute(entry.command))
            self.dedup.add(entry.client, entry.seq, applied)
            return applied
        return super().apply(entry, position)


class ReturnsLatestCount(KvReplica):
    """Returns the counter's value at reply time instead of the increment's own result."""

    def on_applied(self, entry: RaftEntry[Any], result: Any) -> None:
        key = (entry.client, entry.seq)
        if isinstance(entry.command, Add) and key in self._pending_writes:
            self._proposed.discard(key)
            self._unanswered_increments[key] = entry.command.key
            return
        super().on_applied(entry, result)

    def on_caught_up(self) -> None:
        for (client, seq), key in self._unanswered_increments.items():
            pending = self._pending_writes.pop((client, seq), None)
            if pending is not None:
                count = self.machine.values.get(key)
                self._send_reply(
                    pending[0], seq, AppliedRequest(self.applied_position, KvResult(count))
                )
        self._unanswered_increments.clear()
        super().on_caught_up()

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._unanswered_increments: dict[tuple[str, int], Any] = {}


class DedupWindowNotSaved(KvStateMachine):
    """Restores the values from a snapshot, but not the deduplication table."""

    def restore(self, chunks: Any) -> None:
        super().restore(chunks)
        self.dedup = DeduplicationTable()


class HalfAppliesTxn(KvStateMachine):
    """Sometimes skips a transaction's remaining appends, but reports success."""

    # Stop at an append, other than the first micro-operation, that would make a list's length a
    # multiple of this.
    stop_period = 12

    def execute_txn(self, micro_ops: Any) -> KvResult:
        stop_index = next(
            (i for i, micro_op in enumerate(micro_ops) if i and self._should_stop_at(micro_op)),
            len(micro_ops),
        )
        kept_indexes = [i for i, (f, *_) in enumerate(micro_ops) if i < stop_index or f != APPEND]
        result = super().execute_txn([micro_ops[i] for i in kept_indexes])
        results = dict(zip(kept_indexes, result.value, strict=True))
        return KvResult([results.get(i, list(micro_op)) for i, micro_op in enumerate(micro_ops)])

    def _should_stop_at(self, micro_op: Any) -> bool:
        f, key, _ = micro_op
        return (
            f == APPEND
            and len(self.values.get(key) or ()) % self.stop_period == self.stop_period - 1
        )


class ReadsBeforeApply(KvReplica):
    """Evaluates a transaction's reads when the request arrives, not when it is applied."""

    def _on_write(self, source: str, write: KvWrite[Any]) -> None:
        is_applied = self.machine.dedup.find(write.client, write.seq) is not None
        if isinstance(write.command, Txn) and source not in self.all_nodes and not is_applied:
            get_value = self.machine.values.get
            keys = self._select_early_keys(write.command.parts)
            self._early_reads[write.client, write.seq] = {key: get_value(key) for key in keys}
        super()._on_write(source, write)

    def _select_early_keys(self, micro_ops: Any) -> list[Any]:
        """Return the keys to read when the request arrives."""
        return [key for _, key, _ in micro_ops]

    def _send_reply(self, to: str, seq: int, applied: AppliedRequest) -> None:
        early_values = self._early_reads.pop((to, seq), None)
        if early_values and isinstance(applied.result.value, list):
            results = []
            for f, key, value in applied.result.value:
                if f == APPEND:
                    early_values[key] = [*(early_values[key] or ()), value]
                results.append([f, key, early_values.get(key, value) if f == READ else value])
            applied = AppliedRequest(applied.position, KvResult(results))
        super()._send_reply(to, seq, applied)

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._early_reads: dict[tuple[str, int], dict[Any, Any]] = {}


class ReadsFirstKeyEarly(ReadsBeforeApply):
    """Reads the first key of a read-only transaction when the request arrives."""

    def _select_early_keys(self, micro_ops: Any) -> list[Any]:
        return [micro_ops[0][1]] if all(f == READ for f, *_ in micro_ops) else []


# --- leases


class LeaseStartsAtReceipt(LeaderLease):
    """Measures a lease from the receipt of the replies instead of from the round's start."""

    def round_start_time(self, round_: int, now: Nanos) -> Nanos:
        return now


class LeaseKeptAfterTransfer(LeaderLease):
    """Keeps the lease after starting a leadership transfer."""

    def revoke(self) -> None:
        """Keep the lease."""


class LeaseTooLong(LeaderLease):
    """Lasts 2.5 times as long as it should, which exceeds the voters' leader stickiness."""

    def is_valid(self, sent_at: Nanos, now: Nanos) -> bool:
        return bool(self.duration) and now < sent_at + 5 * self.duration // 2


class NoLeaderStickiness(RaftElection):
    """Votes for a candidate despite recent contact with a leader."""

    def is_leader_sticky(self, now: Nanos) -> bool:
        return False

    def _decide_pre_vote(self, request: RequestVote, now: Nanos) -> RequestVoteReply:
        granted = request.term > self.raft.term and self._can_vote_for(request)
        return RequestVoteReply(request.term if granted else self.raft.term, granted, True)


class VotesRightAfterRestart(RaftNode[Any]):
    """Votes immediately after a restart, although a leader's lease may still be valid."""

    def start(self, records: Any, now: Nanos) -> None:
        super().start(records, now)
        self._last_leader_contact = now - self.timeouts.leader_stickiness


# --- harmless variants


class HalfLengthLease(LeaderLease):
    """Expires after half the normal duration."""

    def is_valid(self, sent_at: Nanos, now: Nanos) -> bool:
        return super().is_valid(sent_at, now + self.duration // 2)


def disable_leases(system: Any) -> Any:
    """Return a copy of `system` without leader leases."""
    return copy_with(system, timeouts=replace(system.timeouts, lease=0))


KV_PLAN = "raft-kv"
TXN_PLAN = "raft-txn"
LEASE_PLAN = "raft-lease"
HANDOVER_PLAN = "raft-handover"
STICKINESS_PLAN = "raft-steadfast"

VARIANTS: dict[str, SeededVariant] = {
    "append-twice": safety_bug(
        "a retried append is executed again",
        patch_state_machine(AppendsTwice),
        KV_PLAN,
    ),
    "count-at-once": safety_bug(
        "an increment returns the counter's value at reply time instead of its result",
        patch_node(ReturnsLatestCount),
        KV_PLAN,
    ),
    "window-not-saved": safety_bug(
        "snapshots omit the deduplication table",
        patch_state_machine(DedupWindowNotSaved),
        KV_PLAN,
    ),
    "txn-half-applied": safety_bug(
        "a transaction is sometimes applied only in part",
        patch_state_machine(HalfAppliesTxn),
        TXN_PLAN,
        caught_by="transactions",
    ),
    "txn-reads-first": safety_bug(
        "a transaction reads when it arrives instead of when it is applied: lost update",
        patch_node(ReadsBeforeApply),
        TXN_PLAN,
        caught_by="transactions",
    ),
    "txn-reads-apart": safety_bug(
        "a read-only transaction reads its first key earlier than the others: read skew",
        patch_node(ReadsFirstKeyEarly),
        TXN_PLAN,
        caught_by="transactions",
    ),
    "lease-from-receipt": safety_bug(
        "a leader's lease is measured from the receipt of replies instead of from the request",
        patch_lease(LeaseStartsAtReceipt),
        LEASE_PLAN,
    ),
    "lease-kept-after-transfer": safety_bug(
        "a leader keeps serving under its lease after transferring leadership",
        patch_lease(LeaseKeptAfterTransfer),
        HANDOVER_PLAN,
    ),
    "lease-too-long": safety_bug(
        "a leader's lease lasts longer than voters wait for it to expire",
        patch_lease(LeaseTooLong),
        LEASE_PLAN,
    ),
    "lease-without-stickiness": safety_bug(
        "nodes vote for a candidate despite recent contact with a leader",
        patch_raft(election_type=NoLeaderStickiness),
        STICKINESS_PLAN,
    ),
    "lease-forgotten": safety_bug(
        "a restarted node votes immediately, although a leader's lease may still be valid",
        patch_raft(VotesRightAfterRestart),
        STICKINESS_PLAN,
    ),
    "short-lease": harmless_variant("leases are half as long", patch_lease(HalfLengthLease)),
    "no-lease": harmless_variant("every read waits for a quorum round", disable_leases),
}
