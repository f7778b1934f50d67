"""The safety properties of read indexes and leases (Raft dissertation, 6.4).

A client notices a stale read only if its key was written meanwhile. These checks notice any. They
need no common clock: whatever an earlier check saw has happened before a node's next step.
"""

from __future__ import annotations

from bisect import bisect_left

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.systems.raft.message import make_position, position_to_index
from weaklink.systems.raft.replicated_service import ReplicatedService


class RaftReadInvariants:
    """Checks the reads and the lease of one incarnation of a node."""

    def __init__(self, replica: ReplicatedService) -> None:
        self._replica = replica
        # For each check: the node's last read token, and the cluster's leader term and commit
        # index. A read with a higher token began after that check.
        self._checks: list[tuple[int, int, int]] = []
        self._checked_read = replica.last_read_index
        self._last_step_at: Nanos = replica.now

    def check(self, leader_term: int, commit_index: int) -> None:
        """Check the node's latest read index, and its lease at its latest step.

        Args:
            leader_term: The highest term that has had a leader.
            commit_index: The highest index that any node has committed.

        Raises:
            InvariantViolationError: If a property is violated.
        """
        replica = self._replica
        if replica.last_read_index is not self._checked_read:
            self._checked_read = replica.last_read_index
            self._check_read_index(*self._checked_read)
        if self._checks and replica.raft.term < leader_term and replica.now != self._last_step_at:
            self._check_lease()
        self._last_step_at = replica.now
        self._checks.append((replica.last_read_token, leader_term, commit_index))

    def _check_read_index(self, token: int, position: int) -> None:
        """Check that a read index reflects each election and commit that preceded the read."""
        earlier_checks = bisect_left(self._checks, (token,))
        if not earlier_checks or token > self._replica.last_read_token:
            return  # The read precedes the first check, or belongs to another incarnation.
        _, leader_term, commit_index = self._checks[earlier_checks - 1]
        node = self._replica.node_id
        if position < make_position(leader_term, 0):
            raise InvariantViolationError(
                f"{node} began a read after the election of term {leader_term}, but an earlier "
                "leader confirmed it",
                code="raft-read-from-deposed-leader",
                node=node,
            )
        if position_to_index(position) < commit_index:
            raise InvariantViolationError(
                f"{node} began a read after entry {commit_index} was committed, but got the read "
                f"index {position_to_index(position)}",
                code="raft-stale-read-index",
                node=node,
            )

    def _check_lease(self) -> None:
        """Check that a lease has ended before the next leader is elected."""
        raft = self._replica.raft
        _, leader_term, _ = self._checks[-1]
        if raft.term < leader_term and raft.holds_lease(self._replica.now):
            raise InvariantViolationError(
                f"{raft.node_id} held its lease of term {raft.term} after the election of term "
                f"{leader_term}",
                code="raft-lease-overlap",
                node=raft.node_id,
            )
