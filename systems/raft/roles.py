"""The roles of a Raft node, and the state that the code of all roles shares."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Protocol

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Message
from weaklink.systems.raft.identity import RaftIdentity
from weaklink.systems.raft.limits import RaftLimits
from weaklink.systems.raft.log import ConfigurationLog, RaftLog
from weaklink.systems.raft.message import CommandT, RaftConfiguration
from weaklink.systems.raft.timing import RaftTimeouts

FOLLOWER = "follower"
PRE_CANDIDATE = "pre-candidate"
CANDIDATE = "candidate"
LEADER = "leader"


class RaftContext(Protocol[CommandT]):
    """The members of `RaftNode` that its election, follower and leader components use."""

    node_id: NodeId
    limits: RaftLimits
    timeouts: RaftTimeouts
    rng: Random
    estimate_size: Callable[[CommandT], int]

    # State that survives a restart.
    identity: RaftIdentity
    term: int
    voted_for: NodeId | None
    log: RaftLog[CommandT]
    config_log: ConfigurationLog
    snapshot_chunks: tuple[bytes, ...]

    # Volatile state.
    role: str
    leader: NodeId | None
    commit_index: int

    # Output for the node's owner.
    effects: list[Effect]
    confirmed_reads: list[tuple[int, int]]
    pending_restore: tuple[bytes, ...] | None

    @property
    def config(self) -> RaftConfiguration:
        """The active configuration."""

    @property
    def is_active_leader(self) -> bool:
        """Whether this node is the leader and accepts requests; false during a transfer."""

    @property
    def has_leader_role(self) -> bool:
        """Whether this node is the leader, even during a leadership transfer."""

    def become_leader(self, now: Nanos) -> None:
        """Become the leader of the current term."""

    def become_follower(self, term: int, leader: NodeId | None, now: Nanos) -> None:
        """Become a follower in `term`. `leader` is None if the leader is not known."""

    def set_term(self, term: int, voted_for: NodeId | None) -> None:
        """Enter a new term with the given vote, or with no vote if `voted_for` is None."""

    def grant_vote(self, node: NodeId) -> None:
        """Vote for `node` in the current term."""

    def is_new_leader(self, source: NodeId, term: int) -> bool:
        """Return whether this node does not yet follow `source` as the leader of `term`."""

    def on_leader_contact(self, now: Nanos) -> None:
        """Record a message from the leader, which postpones the election timeout."""

    def is_in_lease_window(self, now: Nanos) -> bool:
        """Return whether this node heard from a leader so recently that it must deny votes."""

    def send(self, to: NodeId, message: Message) -> None:
        """Queue a message to the node `to`, after persisting any change of term or vote."""

    def persist_hard_state(self) -> None:
        """Persist the term and vote if they changed. This must precede any outgoing message."""

    def persist_snapshot(self, chunks: tuple[bytes, ...]) -> None:
        """Persist the snapshot in `chunks`, together with the rest of the node's state."""
