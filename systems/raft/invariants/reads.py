"""The rules for reads that bypass the log (dissertation, 6.4)."""

from __future__ import annotations

from collections.abc import Hashable

from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.interfaces.state_machine import Message
from weaklink.systems.raft.invariants import cite
from weaklink.systems.raft.invariants.disk import SyncedRaftState
from weaklink.systems.raft.message import ReadIndexReply, position_to_index


class ReadRules:
    """Checks that a node answers a read only after a leader has confirmed that it still leads.

    A client notices a stale read only if its key was written meanwhile. These rules notice any read
    that could have been stale. They measure time by counting the node's steps.
    """

    def __init__(self, disk: SyncedRaftState) -> None:
        self._disk = disk
        # For each read: the step of its first arrival, the cluster's commit index then, and the
        # message.
        self._arrivals: dict[Hashable, tuple[int, int, Message]] = {}
        self._last_arrival = 0
        self._requests: dict[int, int] = {}  # The step that sent each ReadIndex, by token.
        # The reads that arrived up to a step may be answered from a log index on: (step, index).
        # No pair is better than another in both respects, so both are ascending.
        self._confirmations: list[tuple[int, int]] = []

    def on_arrival(self, read: Hashable, step: int, commit_index: int, message: Message) -> None:
        """Record that a read has arrived, when the cluster had committed up to `commit_index`."""
        self._arrivals.setdefault(read, (step, commit_index, message))
        self._last_arrival = step

    @property
    def is_waiting(self) -> bool:
        """Whether a read has arrived since the step of the latest confirmation."""
        confirmed_step, _ = self._confirmations[-1] if self._confirmations else (0, 0)
        return self._last_arrival > confirmed_step

    def has_arrived(self, read: Hashable) -> bool:
        return read in self._arrivals

    def on_request(self, token: int, step: int) -> None:
        """Record that the node asks the leader for a read index."""
        self._requests[token] = step

    def on_reply(self, reply: ReadIndexReply) -> None:
        """Record a read index from the leader, unless this incarnation did not ask for it."""
        if reply.token in self._requests:
            self.confirm(self._requests[reply.token], position_to_index(reply.position))

    def confirm(self, step: int, index: int) -> None:
        """Allow the reads that arrived up to `step` to be answered from log index `index` on."""
        confirmations = self._confirmations
        later = []
        while confirmations and confirmations[-1][0] > step:
            later.append(confirmations.pop())
        if not later or later[-1][1] > index:
            while confirmations and confirmations[-1][1] >= index:
                confirmations.pop()
            confirmations.append((step, index))
        confirmations += reversed(later)

    def check_answer(self, read: Hashable, index: int, description: str) -> None:
        """Check that a read may be answered with the state after entry `index`.

        `description` names the read in an error message.
        """
        node = self._disk.node
        arrival_step, commit_index, request = self._arrivals[read]
        if index < commit_index:
            raise InvariantViolationError(
                f"{node} answered {description} as of entry {index}, but entry {commit_index} was "
                "committed before it arrived",
                code="raft-stale-read-index",
                node=node,
                steps=[
                    cite.commit(None, commit_index),
                    cite.arrival(node, request, description),
                    cite.commit(node, index),
                ],
            )
        problem = "with a lease, or with a majority's replies to a heartbeat sent after it arrived"
        for step, read_index in reversed(self._confirmations):
            if step < arrival_step:
                break
            if read_index <= index:
                return
            problem = f"for a state before entry {read_index}, the read index or first of its term"
        raise InvariantViolationError(
            f"{node} answered {description} as of entry {index}, which no leader had confirmed "
            f"{problem}",
            code="raft-unconfirmed-read",
            node=node,
            steps=[
                cite.arrival(node, request, description),
                cite.reply(node),
                cite.leadership(node, self._disk.term),
            ],
        )
