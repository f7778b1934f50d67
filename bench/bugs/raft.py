"""Seeded bugs and harmless variants of Raft, shared by all systems that are built on it.

Each variant replaces one Raft class with a subclass that changes one behavior.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from bench.bugs.inject import (
    INVARIANTS,
    SystemPatch,
    harmless_variant,
    liveness_bug,
    make_subclass,
    safety_bug,
)
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Persist
from weaklink.harness.interfaces.workload import SeededVariant, copy_with
from weaklink.systems.raft.election import RaftElection
from weaklink.systems.raft.follower import RaftFollower
from weaklink.systems.raft.identity import FOUNDER, RaftIdentity
from weaklink.systems.raft.leader import RaftLeader
from weaklink.systems.raft.message import (
    AppendEntries,
    HardState,
    RaftEntry,
    RequestVote,
    SnapshotRecord,
)
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.reconfiguration import RaftReconfigurator
from weaklink.systems.raft.timing import RaftTimeouts


def patch_raft(mixin: type[Any] | None = None, **component_types: type[Any]) -> SystemPatch:
    """Return a patch that mixes `mixin` into the Raft class of the system's nodes.

    Keyword arguments replace component classes of Raft, such as `leader_type`.
    """

    def patch(system: Any) -> Any:
        node_class: type[Any] = system.node_type
        bases = (node_class.raft_type,) if mixin is None else (mixin, node_class.raft_type)
        raft_class = make_subclass("PlantedRaft", bases, **component_types)
        return copy_with(
            system, node_type=make_subclass("PlantedNode", (node_class,), raft_type=raft_class)
        )

    return patch


# --- bugs


class AckBeforeFsync(RaftNode[Any]):
    """Sends messages before the records that they depend on are durable."""

    def take_effects(self) -> list[Effect]:
        effects = super().take_effects()
        persists = [e for e in effects if isinstance(e, Persist)]
        return [*(e for e in effects if not isinstance(e, Persist)), *persists]


class MinorityQuorum(RaftLeader[Any]):
    """Counts one less than a majority as a quorum."""

    def quorum_size(self) -> int:
        return max(1, super().quorum_size() - 1)


class NoTermCheck(RaftFollower[Any]):
    """Accepts entries from a leader of an older term, and replies in that term."""

    def on_append_entries(self, source: NodeId, message: AppendEntries[Any], now: Nanos) -> None:
        raft = self._raft
        current_term = raft.term
        if raft.has_leader_role or message.term >= current_term:
            super().on_append_entries(source, message, now)
            return
        raft.term = message.term
        super().on_append_entries(source, message, now)
        raft.term = current_term


class ElectShorterLog(RaftElection):
    """Grants votes without checking that the candidate's log is up to date."""

    def is_log_up_to_date(self, request: RequestVote) -> bool:
        return True


class ConflictKeepsTail(RaftFollower[Any]):
    """Overwrites conflicting entries, but does not truncate the entries after them."""

    def merge_entries(self, prev_index: int, entries: tuple[RaftEntry[Any], ...]) -> None:
        log = self._raft.log
        end = prev_index + len(entries)
        tail = log.entries[end - log.snapshot_index :]
        super().merge_entries(prev_index, entries)
        if log.last_index == end:
            log.entries.extend(tail)


class VoteNotPersisted(RaftNode[Any]):
    """Persists the term, but not the vote."""

    def take_effects(self) -> list[Effect]:
        return [_strip_vote(effect) for effect in super().take_effects()]


class VoteBeforeFsync(RaftNode[Any]):
    """Sends a vote before it is durable. Other records are persisted in the correct order."""

    def take_effects(self) -> list[Effect]:
        effects = super().take_effects()
        vote_persists = [
            e for e in effects if isinstance(e, Persist) and isinstance(e.record, HardState)
        ]
        return [*(e for e in effects if e not in vote_persists), *vote_persists]


class SnapshotForgetsVote(RaftNode[Any]):
    """Omits the vote from the snapshot record that replaces the write-ahead log."""

    def _make_snapshot_record(self, chunks: tuple[bytes, ...]) -> SnapshotRecord[Any]:
        return replace(super()._make_snapshot_record(chunks), voted_for=None)


def _strip_vote(effect: Effect) -> Effect:
    if isinstance(effect, Persist) and isinstance(effect.record, HardState):
        return Persist(HardState(effect.record.term, None))
    return effect


class ServesEarly(RaftLeader[Any]):
    """Serves reads before committing an entry in its own term."""

    def has_committed_in_term(self) -> bool:
        return True


class CountsOldTerms(RaftLeader[Any]):
    """Commits entries of earlier terms by counting replicas (Raft paper, figure 8).

    It sends one entry per message. Otherwise the first entry of the new term would be replicated
    with the older ones, which almost always hides the bug.
    """

    max_batch_entries = 1

    def can_commit(self, index: int) -> bool:
        return True


class SnapshotLosesTail(RaftNode[Any]):
    """Discards the entries after the snapshot index when it compacts the log."""

    def uncompacted_entries(self) -> tuple[RaftEntry[Any], ...]:
        return ()


class VotesAfterDiskLoss(RaftIdentity):
    """Acts as a founding member whenever its disk is empty, even after data loss."""

    def _initial_kind(self) -> str:
        return FOUNDER


class ReadsWithoutRound(RaftLeader[Any]):
    """Serves reads without confirming its leadership with a quorum."""

    def quorum_round(self) -> int:
        return self._reads.round

    def _broadcast_round(self) -> None:
        super()._broadcast_round()
        self._confirm_ready_reads()


class OverlappingConfigChanges(RaftReconfigurator):
    """Starts a membership change before the last one, or an entry of this term, commits."""

    def _is_config_committed(self) -> bool:
        return True


# --- liveness bugs


class NoCommitNotification(RaftLeader[Any]):
    """Does not announce commits, so followers learn of them from the next heartbeat."""

    def broadcast_commit(self) -> None:
        """Send nothing."""


class OversizedQuorum(RaftLeader[Any]):
    """Waits for one more than a majority, if the cluster has enough voters."""

    def quorum_size(self) -> int:
        return min(len(self.raft.config.voters), super().quorum_size() + 1)


# --- harmless variants


class SmallBatches(RaftLeader[Any]):
    """Sends one entry per message."""

    max_batch_entries = 1


class NoConflictHints(RaftFollower[Any]):
    """Sends no conflict hints, so the leader backtracks one entry at a time."""

    def _find_conflict_index(self, prev_index: int) -> int:
        return prev_index


def double_timeouts(system: Any) -> Any:
    """Return a copy of `system` with the election timeout and heartbeat interval doubled."""
    timing: RaftTimeouts = system.timeouts
    doubled = replace(timing, election=2 * timing.election, heartbeat=2 * timing.heartbeat)
    return copy_with(system, timeouts=doubled)


VARIANTS: dict[str, SeededVariant] = {
    "ack-before-fsync": safety_bug(
        "entries are acknowledged and votes granted before they are durable",
        patch_raft(AckBeforeFsync),
        "raft-kill-all",
        caught_by=INVARIANTS,
    ),
    "minority-quorum": safety_bug(
        "the leader commits entries and confirms reads with one less than a majority",
        patch_raft(leader_type=MinorityQuorum),
        "raft-partition",
        caught_by=INVARIANTS,
    ),
    "no-term-check": safety_bug(
        "followers accept and acknowledge entries from a leader of an older term",
        patch_raft(follower_type=NoTermCheck),
        "raft-pause",
        caught_by=INVARIANTS,
    ),
    "elect-shorter-log": safety_bug(
        "nodes vote for a candidate whose log is behind theirs",
        patch_raft(election_type=ElectShorterLog),
        "raft-votes",
        caught_by=INVARIANTS,
    ),
    "conflict-keeps-tail": safety_bug(
        "a follower overwrites conflicting entries but keeps the entries after them",
        patch_raft(follower_type=ConflictKeepsTail),
        "raft-votes",
        caught_by=INVARIANTS,
    ),
    "vote-not-persisted": safety_bug(
        "a node that restarts may vote again in the same term",
        patch_raft(VoteNotPersisted),
        "raft-restart",
        caught_by=INVARIANTS,
    ),
    "vote-before-fsync": safety_bug(
        "votes are granted before they are durable",
        patch_raft(VoteBeforeFsync),
        "raft-restart",
        caught_by=INVARIANTS,
    ),
    "image-forgets-vote": safety_bug(
        "the snapshot that replaces the write-ahead log omits the vote",
        patch_raft(SnapshotForgetsVote),
        "raft-snapshot",
        caught_by=INVARIANTS,
    ),
    "leader-serves-early": safety_bug(
        "a new leader serves reads before committing an entry in its own term",
        patch_raft(leader_type=ServesEarly),
        "raft-kill-all",
    ),
    "commit-old-term-by-count": safety_bug(
        "a leader commits entries of earlier terms by counting replicas",
        patch_raft(leader_type=CountsOldTerms),
        "raft-votes",
        caught_by=INVARIANTS,
    ),
    "snapshot-loses-tail": safety_bug(
        "writing a snapshot discards the log entries after it",
        patch_raft(SnapshotLosesTail),
        "raft-snapshot",
        caught_by=INVARIANTS,
    ),
    "blank-votes": safety_bug(
        "a node that lost its disk keeps voting and acknowledging entries",
        patch_raft(identity_type=VotesAfterDiskLoss),
        "raft-lost-disk",
        caught_by=INVARIANTS,
    ),
    "reads-without-round": safety_bug(
        "a leader serves reads without confirming its leadership",
        patch_raft(leader_type=ReadsWithoutRound),
        "raft-partition",
    ),
    "hasty-changes": safety_bug(
        "a membership change starts before the previous one is committed",
        patch_raft(
            leader_type=make_subclass(
                "Hasty", (RaftLeader,), reconfigurator_type=OverlappingConfigChanges
            )
        ),
        "raft-member",
        caught_by=INVARIANTS,
    ),
    "late-commit": liveness_bug(
        "followers learn of a commit only from the next heartbeat or entry",
        patch_raft(leader_type=NoCommitNotification),
        "raft-packet",
    ),
    "slow-timers": harmless_variant(
        "the election timeout and heartbeat interval are doubled", double_timeouts
    ),
    "small-batches": harmless_variant(
        "each message carries one entry", patch_raft(leader_type=SmallBatches)
    ),
    "no-hints": harmless_variant(
        "logs are repaired one entry at a time", patch_raft(follower_type=NoConflictHints)
    ),
    "one-more": liveness_bug(
        "the leader waits for one more than a majority",
        patch_raft(leader_type=OversizedQuorum),
        caught_by="liveness",
    ),
}
