"""Membership changes and leadership transfer (Raft dissertation, 4 and 3.10)."""

from __future__ import annotations

from typing import Any, Protocol

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.log import with_learner, with_voter, without_member
from weaklink.systems.raft.message import RaftConfiguration
from weaklink.systems.raft.progress import FollowerProgress
from weaklink.systems.raft.roles import RaftContext


class ReconfiguringLeader(Protocol):
    """The members of `RaftLeader` that `RaftReconfigurator` uses."""

    raft: RaftContext[Any]
    progress: dict[NodeId, FollowerProgress]

    def has_committed_in_term(self) -> bool:
        """Return whether this leader has committed an entry in its current term."""

    def propose_config(self, config: RaftConfiguration, now: Nanos) -> None:
        """Append, activate and replicate a configuration."""

    def send_timeout_now(self, node: NodeId) -> None:
        """Tell `node` to start an election immediately."""


class RaftReconfigurator:
    """The leader's handling of membership changes and leadership transfer.

    A change starts only after the previous configuration and an entry of the leader's own term are
    committed (the published fix to section 4.1 of the Raft dissertation). A new member is a learner
    until it has nearly caught up. A voter that lost its disk becomes a learner again (see
    `RaftIdentity`). Learners are recorded in the log, so a new leader can finish a change.
    """

    def __init__(self, leader: ReconfiguringLeader, now: Nanos) -> None:
        self._leader = leader
        self._transferee: NodeId | None = None  # The target of a leadership transfer.
        self._transfer_deadline: Nanos = 0

    def apply_admin_action(self, action: str, node: NodeId, now: Nanos) -> bool | str:
        """Take the next step of an "add-node", "remove-node" or "transfer" action.

        Returns:
            True if it is complete, False if it is in progress, or the reason for rejecting it.
        """
        if action == "add-node":
            return self._add_node(node, now)
        if action == "remove-node":
            return self._remove_node(node, now)
        if action == "transfer":
            return self._transfer_leadership(node, now)
        return f"unknown admin action {action}"

    @property
    def _config(self) -> RaftConfiguration:
        return self._leader.raft.config

    def _is_config_committed(self) -> bool:
        """Return whether the configuration and an entry of the current term are committed."""
        return (
            self._config.index <= self._leader.raft.commit_index
            and self._leader.has_committed_in_term()
        )

    def _add_node(self, node: NodeId, now: Nanos) -> bool:
        """Take the next step of adding `node` to the cluster, and return whether it is done.

        A new node is first proposed as a learner (a non-voting member). The addition is done once a
        committed configuration lists the node as a voter.
        """
        config = self._config
        if node not in config.voters and node not in config.learners:
            if self._is_config_committed():
                self._leader.propose_config(with_learner(config, node, self._next_index()), now)
            return False
        return node in config.voters and self._is_config_committed()

    def _remove_node(self, node: NodeId, now: Nanos) -> bool | str:
        """Propose the removal of `node` from the cluster, if no other change is in progress.

        Returns:
            True once the removal is committed, False until then, or the reason for rejecting it.
        """
        config = self._config
        if node not in config.voters and node not in config.learners:
            return self._is_config_committed()
        if config.voters.keys() == {node}:
            return "the node is the last voter"
        if self._is_config_committed():
            self._leader.propose_config(without_member(config, node, self._next_index()), now)
        return False

    def _next_index(self) -> int:
        return self._leader.raft.log.last_index + 1

    def on_follower_reply(self, node: NodeId, progress: FollowerProgress, now: Nanos) -> None:
        """Advance a membership change or leadership transfer after a reply from `node`.

        `progress` is the replication state of that follower. If the follower is the chosen next
        leader and has the whole log, it is asked to start an election. A learner that has caught up
        becomes a voter. A voter that has lost its disk becomes a learner.
        """
        raft = self._leader.raft
        disk_id = progress.disk_id
        if node == self._transferee and progress.match_index == raft.log.last_index:
            self._leader.send_timeout_now(node)

        if disk_id is None or disk_id < 0:
            return  # The follower does not know yet whether it has its original disk.
        if not raft.is_active_leader or not self._is_config_committed():
            return

        config = self._config
        if node in config.learners:
            required_index = max(config.index, raft.commit_index - raft.limits.promotion_lag)
            if progress.match_index >= required_index:
                promoted = with_voter(config, node, disk_id, self._next_index())
                self._leader.propose_config(promoted, now)
        elif disk_id and config.voters.get(node, disk_id) != disk_id and len(config.voters) > 1:
            self._leader.propose_config(with_learner(config, node, self._next_index()), now)

    def on_heartbeat(self, now: Nanos) -> None:
        """Advance a leadership transfer, if one is needed, at each heartbeat.

        A leader that was removed from the cluster starts a transfer automatically. If a transfer
        times out, a removed leader steps down, and any other leader resumes serving requests.
        """
        raft = self._leader.raft
        if raft.node_id not in self._config.voters and self._is_config_committed():
            if raft.is_active_leader:
                raft.leader = None
                self._transfer_deadline = now + raft.timeouts.election
            self._transferee = self._pick_transferee()
        if self._transferee is None:
            return
        if now < self._transfer_deadline:
            self._transfer_if_caught_up()
        elif raft.node_id in self._config.voters:
            raft.leader = raft.node_id
            self._transferee = None
        else:
            raft.become_follower(raft.term, None, now)

    def on_clock_step_back(self, now: Nanos) -> None:
        """Keep the end of a leadership transfer within one election timeout from `now`."""
        latest_deadline = now + self._leader.raft.timeouts.election
        self._transfer_deadline = min(self._transfer_deadline, latest_deadline)

    def _transfer_leadership(self, node: NodeId, now: Nanos) -> bool | str:
        """Start transferring leadership to `node`.

        Client requests wait until the transfer completes or an election timeout has passed.

        Returns:
            True if `node` is the leader, False while in progress, or the reason for rejecting it.
        """
        raft = self._leader.raft
        if node == raft.node_id:
            return self._leader.has_committed_in_term()
        if node not in self._config.voters:
            return "the node is not a voter"
        if self._transferee is None and self._is_config_committed():
            self._transferee = node
            self._transfer_deadline = now + raft.timeouts.election
            raft.leader = None
            self._transfer_if_caught_up()
        return False

    def _transfer_if_caught_up(self) -> None:
        """Tell the chosen next leader to start an election, once it has the whole log."""
        if self._transferee is not None:
            progress = self._leader.progress.get(self._transferee)
            if progress is not None and progress.match_index == self._leader.raft.log.last_index:
                self._leader.send_timeout_now(self._transferee)

    def _pick_transferee(self) -> NodeId | None:
        """Return the other voter with the highest match index, or None if there is none."""
        voters = [node for node in self._config.voters if node in self._leader.progress]
        return max(voters, key=lambda node: self._leader.progress[node].match_index, default=None)


def explain_removals(old: RaftConfiguration, new: RaftConfiguration) -> dict[NodeId, str]:
    """Return why each voter of `old` is no voter in the next configuration, `new`."""
    return {
        node: "which had lost its disk" if node in new.learners else "at an administrator's request"
        for node in old.voters
        if node not in new.voters
    }
