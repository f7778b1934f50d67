"""Seeded bugs of the ZooKeeper-like service that need two coordinated events.

No bundled plan targets them. They measure the effectiveness of `weaklink fuzz`.
"""

from __future__ import annotations

from typing import Any

from bench.bugs.inject import patch_node, patch_state_machine, rare_bug
from bench.bugs.zookeeper_rare import AppliesLateDuplicates
from weaklink.harness.base.durations import Nanos
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.zookeeper.message import ForwardedWrite, SessionTxn
from weaklink.systems.zookeeper.server import LeaderSessionTracker, ZooKeeperServer


class CountsSilenceFromSnapshot(ZooKeeperServer):
    """Starts the timeouts of the sessions in a received snapshot, although it is a follower.

    A server must install a snapshot, and become the next leader a session timeout or more later.
    """

    _snapshot_times: dict[str, Nanos] | None = None

    def on_snapshot_restored(self) -> None:
        super().on_snapshot_restored()
        if self.raft.leader is not None:
            self._snapshot_times = dict.fromkeys(self.machine.sessions, self.now)

    def on_caught_up(self) -> None:
        super().on_caught_up()
        if self.session_tracker is not None and self._snapshot_times:
            tracker = self.session_tracker
            times = self._snapshot_times
            self._snapshot_times = None
            tracker._last_heard_at = times | tracker._last_heard_at


class TrustsFirstWriteOfTerm(LeaderSessionTracker):
    """Compares a session's first write of a term only with the session's latest write.

    A duplicate of an older write must be held across an election.
    """

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
        session = self._machine.sessions.get(write.session)
        is_first = write.session not in self._last_proposed
        if is_first and session is not None and write.seq < session.last_write_seq:
            txn = SessionTxn(write.connection_id, write.prev_write_seq, write.op)
            self._propose(write.session, write.seq, txn)
        else:
            super().propose_write(write, now)


def trust_first_write_of_term(system: Any) -> Any:
    """Return a copy of `system` in which only `TrustsFirstWriteOfTerm` filters old duplicates."""
    return patch_state_machine(AppliesLateDuplicates)(
        patch_node(session_tracker_type=TrustsFirstWriteOfTerm)(system)
    )


class NumbersSyncsPerLeader(ZooKeeperServer):
    """Restarts its read index tokens for each leader.

    The old leader's reply must be held across an election, and reach a server that is behind.
    """

    _first_token: int | None = None

    def on_leader_change(self) -> None:
        self._first_token = self.last_read_token = self._first_token or self.last_read_token
        super().on_leader_change()


VARIANTS: dict[str, SeededVariant] = {
    "silent-since-snapshot": rare_bug(
        "a new leader counts session timeouts from when it installed a snapshot as a follower",
        patch_node(CountsSilenceFromSnapshot),
        caught_by="zookeeper",
    ),
    "write-outlives-leader": rare_bug(
        "a new leader applies a late duplicate of a write that its predecessor committed",
        trust_first_write_of_term,
        caught_by="zookeeper",
    ),
    "sync-reply-outlives-leader": rare_bug(
        "a late reply of the previous leader completes a sync that was sent to the new leader",
        patch_node(NumbersSyncsPerLeader),
    ),
}
