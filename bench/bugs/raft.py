"""Planted variants of the replicated log, for every system that stands on it.

Each is the plain system with one class of its nodes' Raft replaced by a subclass that does one
thing otherwise.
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
from weaklink.harness.contracts.state_machine import Effect, Persist
from weaklink.harness.contracts.workload import SeededVariant, copy_with
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import (
    AppendEntries,
    HardState,
    RaftEntry,
    RequestVote,
    SnapshotRecord,
)
from weaklink.systems.raft.raft import (
    FOUNDER,
    RaftElection,
    RaftFollower,
    RaftIdentity,
    RaftLeader,
    RaftNode,
    RaftReconfigurator,
    RaftTimeouts,
)


def patch_raft(mixin: type[Any] | None = None, **component_types: type[Any]) -> SystemPatch:
    """Replaces the Raft of a system's nodes by one that is also a `mixin`, made of these parts
    (`leader_type`, ...)."""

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
    """Says what it has written down before it has."""

    def take_effects(self) -> list[Effect]:
        effects = super().take_effects()
        persists = [e for e in effects if isinstance(e, Persist)]
        return [*(e for e in effects if not isinstance(e, Persist)), *persists]


class MinorityQuorum(RaftLeader[Any]):
    """Counts one less than a majority as a quorum."""

    def quorum_size(self) -> int:
        return max(1, super().quorum_size() - 1)


class NoTermCheck(RaftFollower[Any]):
    """Takes entries of any leader, be its term long over, and answers it in that term."""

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
    """Votes for the first candidate that asks, whatever its log."""

    def is_log_up_to_date(self, request: RequestVote) -> bool:
        return True


class ConflictKeepsTail(RaftFollower[Any]):
    """Replaces its own entries that differ from the leader's, and keeps the entries after those."""

    def merge_entries(self, prev_index: int, entries: tuple[RaftEntry[Any], ...]) -> None:
        log = self._raft.log
        end = prev_index + len(entries)
        tail = log.entries[end - log.snapshot_index :]
        super().merge_entries(prev_index, entries)
        if log.last_index == end:
            log.entries.extend(tail)


class VoteNotPersisted(RaftNode[Any]):
    """Writes down its term, and not whom it voted for."""

    def take_effects(self) -> list[Effect]:
        return [_strip_vote(effect) for effect in super().take_effects()]


class VoteBeforeFsync(RaftNode[Any]):
    """Says whom it votes for before that is written down; all else it writes down first."""

    def take_effects(self) -> list[Effect]:
        effects = super().take_effects()
        vote_persists = [
            e for e in effects if isinstance(e, Persist) and isinstance(e.record, HardState)
        ]
        return [*(e for e in effects if e not in vote_persists), *vote_persists]


class SnapshotForgetsVote(RaftNode[Any]):
    """Writes a snapshot down in place of all there is, but without its vote."""

    def _make_snapshot_record(self, chunks: tuple[bytes, ...]) -> SnapshotRecord[Any]:
        return replace(super()._make_snapshot_record(chunks), voted_for=None)


def _strip_vote(effect: Effect) -> Effect:
    if isinstance(effect, Persist) and isinstance(effect.record, HardState):
        return Persist(HardState(effect.record.term, None))
    return effect


class ServesEarly(RaftLeader[Any]):
    """Confirms reads before it knows all that earlier leaders committed."""

    def has_committed_in_term(self) -> bool:
        return True


class CountsOldTerms(RaftLeader[Any]):
    """Commits by counting what an earlier term left (paper, figure 8). It sends entries one by one,
    as otherwise its own first entry comes along with those and saves it nearly always."""

    max_batch_entries = 1

    def can_commit(self, index: int) -> bool:
        return True


class SnapshotLosesTail(RaftNode[Any]):
    """Writes a snapshot in place of the whole log, also of what came after it."""

    def uncompacted_entries(self) -> tuple[RaftEntry[Any], ...]:
        return ()


class VotesAfterDiskLoss(RaftIdentity):
    """Takes itself for one of the first members whenever nothing is stored."""

    def _initial_kind(self) -> str:
        return FOUNDER


class ReadsWithoutRound(RaftLeader[Any]):
    """Confirms reads at once, without asking whether it still leads."""

    def quorum_round(self) -> int:
        return self._reads.round

    def _broadcast_round(self) -> None:
        super()._broadcast_round()
        self._confirm_ready_reads()


class OverlappingConfigChanges(RaftReconfigurator):
    """Begins a change while the one before is not committed, or nothing of its own term is."""

    def _is_config_committed(self) -> bool:
        return True


# --- bugs that only slow


class NoCommitNotification(RaftLeader[Any]):
    """Never says that it has committed, so that followers hear of it by the next heartbeat."""

    def broadcast_commit(self) -> None:
        """Tell nobody."""


# --- correct ones


class SmallBatches(RaftLeader[Any]):
    """Sends entries one by one."""

    max_batch_entries = 1


class NoConflictHints(RaftFollower[Any]):
    """Lets its leader find out where its log differs entry by entry."""

    def _find_conflict_index(self, prev_index: int) -> int:
        return prev_index


class OversizedQuorum(RaftLeader[Any]):
    """Waits for one more than a majority, where there are enough."""

    def quorum_size(self) -> int:
        return min(len(self.raft.config.voters), super().quorum_size() + 1)


def double_timeouts(system: Any) -> Any:
    """Elections and heartbeats at half the pace."""
    timing: RaftTimeouts = system.timeouts
    doubled = replace(timing, election=2 * timing.election, heartbeat=2 * timing.heartbeat)
    return copy_with(system, timeouts=doubled)


VARIANTS: dict[str, SeededVariant] = {
    "ack-before-fsync": safety_bug(
        "entries and votes are answered before they are durable",
        patch_raft(AckBeforeFsync),
        "raft-kill-all",
        caught_by=INVARIANTS,
    ),
    "minority-quorum": safety_bug(
        "the leader commits, and confirms reads, with one less than a majority",
        patch_raft(leader_type=MinorityQuorum),
        "raft-partition",
        caught_by=INVARIANTS,
    ),
    "no-term-check": safety_bug(
        "followers take entries from, and answer, a leader of an older term",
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
        "a follower whose log differs keeps what comes after the entries that it is sent",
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
        "votes are answered before they are durable",
        patch_raft(VoteBeforeFsync),
        "raft-restart",
        caught_by=INVARIANTS,
    ),
    "image-forgets-vote": safety_bug(
        "a snapshot takes the place of what was written down, and leaves the vote out",
        patch_raft(SnapshotForgetsVote),
        "raft-snapshot",
        caught_by=INVARIANTS,
    ),
    "leader-serves-early": safety_bug(
        "a new leader answers reads before it has committed in its own term",
        patch_raft(leader_type=ServesEarly),
        "raft-kill-all",
    ),
    "commit-old-term-by-count": safety_bug(
        "a leader commits entries of earlier terms by counting",
        patch_raft(leader_type=CountsOldTerms),
        "raft-votes",
        caught_by=INVARIANTS,
    ),
    "snapshot-loses-tail": safety_bug(
        "what follows a snapshot in the log is lost when it is written",
        patch_raft(SnapshotLosesTail),
        "raft-snapshot",
        caught_by=INVARIANTS,
    ),
    "blank-votes": safety_bug(
        "a node that lost its disk votes and acknowledges as if it had not",
        patch_raft(identity_type=VotesAfterDiskLoss),
        "raft-lost-disk",
        caught_by=INVARIANTS,
    ),
    "reads-without-round": safety_bug(
        "a leader answers reads without asking whether it still leads",
        patch_raft(leader_type=ReadsWithoutRound),
        "raft-partition",
    ),
    "hasty-changes": safety_bug(
        "members change before the change before is committed",
        patch_raft(
            leader_type=make_subclass(
                "Hasty", (RaftLeader,), reconfigurator_type=OverlappingConfigChanges
            )
        ),
        "raft-member",
        caught_by=INVARIANTS,
    ),
    "late-commit": liveness_bug(
        "followers hear of a commit only with the next heartbeat or entry",
        patch_raft(leader_type=NoCommitNotification),
        "raft-packet",
    ),
    "slow-timers": harmless_variant("elections and heartbeats at half the pace", double_timeouts),
    "small-batches": harmless_variant("one entry a message", patch_raft(leader_type=SmallBatches)),
    "no-hints": harmless_variant(
        "logs are repaired entry by entry", patch_raft(follower_type=NoConflictHints)
    ),
    "one-more": harmless_variant(
        "the leader waits for one more than a majority", patch_raft(leader_type=OversizedQuorum)
    ),
}
