"""Seeded bugs of Raft and its key-value store that need two coordinated events.

No bundled plan targets them. They measure the effectiveness of `weaklink fuzz`.
"""

from __future__ import annotations

from collections.abc import Iterable

from bench.bugs.inject import patch_state_machine, rare_bug
from bench.bugs.raft import patch_raft
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.raft.election import RaftElection
from weaklink.systems.raft.kv_state_machine import KvStateMachine
from weaklink.systems.raft.message import RequestVote


class PrefersLongerLog(RaftElection):
    """Votes for a candidate with a longer log, even if its last entry has an older term.

    An isolated leader must accept a burst of writes, and return just as its successor is lost.
    """

    def is_log_up_to_date(self, request: RequestVote) -> bool:
        is_longer = request.last_log_index > self.raft.log.last_index
        return is_longer or super().is_log_up_to_date(request)


class IgnoresSnapshotInVote(RaftElection):
    """Compares a candidate's log only with the entries that follow the voter's snapshot.

    A follower must be behind, and the leader must fail just after another node's snapshot.
    """

    def is_log_up_to_date(self, request: RequestVote) -> bool:
        return not self.raft.log.entries or super().is_log_up_to_date(request)


class RestoresLatestResults(KvStateMachine):
    """Restores only each client's latest result from a snapshot.

    A node must restore a snapshot, and then receive a very late duplicate of a write as leader.
    """

    def restore(self, chunks: Iterable[bytes]) -> None:
        super().restore(chunks)
        for client, results in self.dedup.results.items():
            self.dedup.results[client] = {max(results): results[max(results)]}


VARIANTS: dict[str, SeededVariant] = {
    "longer-log-wins": rare_bug(
        "nodes vote for a candidate with a longer log, even if its last term is older",
        patch_raft(election_type=PrefersLongerLog),
    ),
    "vote-ignores-snapshot": rare_bug(
        "a node whose whole log is compacted votes for any candidate",
        patch_raft(election_type=IgnoresSnapshotInVote),
    ),
    "restore-keeps-latest-result": rare_bug(
        "a restored snapshot deduplicates only each client's latest write",
        patch_state_machine(RestoresLatestResults),
    ),
}
