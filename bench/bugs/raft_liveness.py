"""Seeded bugs of Raft that break only liveness. `weaklink fuzz` should report each."""

from __future__ import annotations

from typing import Any

from bench.bugs.inject import liveness_bug, make_subclass
from bench.bugs.raft import patch_raft
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.raft.leader import RaftLeader
from weaklink.systems.raft.progress import FollowerProgress
from weaklink.systems.raft.reconfiguration import RaftReconfigurator, ReconfiguringLeader


class IgnoresSilentMajority(RaftLeader[Any]):
    """Keeps leading without replies, so its heartbeats prevent an election during a one-way cut."""

    def on_heartbeat(self, now: Nanos) -> None:
        for progress in self.progress.values():
            progress.last_heard_at = now
        super().on_heartbeat(now)


class PromotesOnlyAddedNodes(RaftReconfigurator):
    """Promotes a learner only on request, so a node that lost its disk never votes again."""

    def __init__(self, leader: ReconfiguringLeader, now: Nanos) -> None:
        super().__init__(leader, now)
        self._requested: set[NodeId] = set()

    def _add_node(self, node: NodeId, now: Nanos) -> bool:
        self._requested.add(node)
        return super()._add_node(node, now)

    def on_follower_reply(self, node: NodeId, progress: FollowerProgress, now: Nanos) -> None:
        if node in self._requested or node not in self._config.learners:
            super().on_follower_reply(node, progress, now)


class StaysInactiveAfterTransfer(RaftReconfigurator):
    """Abandons a leadership transfer that timed out, but does not accept writes again."""

    def on_heartbeat(self, now: Nanos) -> None:
        raft = self._leader.raft
        was_active = raft.is_active_leader
        super().on_heartbeat(now)
        if not was_active:
            raft.leader = None


def _make_leader_type(reconfigurator_type: type[RaftReconfigurator]) -> type[Any]:
    return make_subclass("PlantedLeader", (RaftLeader,), reconfigurator_type=reconfigurator_type)


VARIANTS: dict[str, SeededVariant] = {
    "deaf-leader-stays": liveness_bug(
        "a leader that can send but not receive never steps down",
        patch_raft(leader_type=IgnoresSilentMajority),
        caught_by="liveness",
    ),
    "learner-never-promoted": liveness_bug(
        "a node that lost its disk catches up, but never becomes a voter again",
        patch_raft(leader_type=_make_leader_type(PromotesOnlyAddedNodes)),
        caught_by="liveness",
    ),
    "failed-transfer-blocks": liveness_bug(
        "a leader accepts no writes after a leadership transfer has timed out",
        patch_raft(leader_type=_make_leader_type(StaysInactiveAfterTransfer)),
        caught_by="liveness",
    ),
}
