"""Seeded bugs of ZooKeeper that break only liveness. `weaklink fuzz` should report each."""

from __future__ import annotations

from typing import Any

from bench.bugs.inject import liveness_bug, patch_node
from bench.bugs.raft import patch_raft
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.raft.identity import RaftIdentity
from weaklink.systems.raft.leader import RaftLeader
from weaklink.systems.raft.message import EnrollReply
from weaklink.systems.zookeeper.message import ForwardedConnect, ForwardedWrite
from weaklink.systems.zookeeper.server import ZooKeeperServer


class SyncWaitsForAll(RaftLeader[Any]):
    """Confirms a sync only when every follower has replied, instead of a majority."""

    def quorum_round(self) -> int:
        acked_rounds = [progress.acked_round for progress in self.progress.values()]
        return min([super().quorum_round(), *acked_rounds])


class IgnoresRefusal(RaftIdentity):
    """Treats a refusal of its disk ID as a stale reply, so it never rejoins after a wipe."""

    def on_enroll_reply(self, source: NodeId, message: EnrollReply, now: Nanos) -> None:
        if message.disk_id == self.disk_id:
            super().on_enroll_reply(source, message, now)


class StaysShutDown(ZooKeeperServer):
    """Stops its request processing when it steps down, and does not restart it if reelected."""

    _is_shut_down = False

    def on_leader_change(self) -> None:
        if self.session_tracker is not None:
            self._is_shut_down = True
        super().on_leader_change()

    def _on_forwarded(self, source: NodeId, message: ForwardedWrite | ForwardedConnect) -> None:
        if not self._is_shut_down:
            super()._on_forwarded(source, message)


VARIANTS: dict[str, SeededVariant] = {
    "sync-waits-for-all": liveness_bug(
        "a sync blocks for as long as any follower is unreachable",
        patch_raft(leader_type=SyncWaitsForAll),
        caught_by="liveness",
    ),
    "wiped-server-never-votes": liveness_bug(
        "a server that lost its disk serves clients, but never becomes a voter again",
        patch_raft(identity_type=IgnoresRefusal),
        caught_by="liveness",
    ),
    "reelected-leader-idle": liveness_bug(
        "a server that leads for a second time proposes no requests",
        patch_node(StaysShutDown),
        caught_by="liveness",
    ),
}
