"""Linearizable reads that bypass the log: read index and leases (Raft dissertation, 6.4)."""

from __future__ import annotations

from collections import deque

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.timing import LONG_AGO

PendingReadIndex = tuple[NodeId | None, int]  # (requester, or None for this node; token)


class ReadIndexQueue:
    """Reads that wait for a majority to acknowledge a round that began after they arrived.

    Reads that arrive while a round with reads is in flight are batched into the next round.
    """

    def __init__(self) -> None:
        self.round = 0  # The current heartbeat round, which every AppendEntries carries.
        # Reads that wait for the leader's first commit in its term.
        self._deferred: list[PendingReadIndex] = []
        # (read, read index) for the reads that wait for the next round to begin.
        self._queued: list[tuple[PendingReadIndex, int]] = []
        # (round, read, read index) for the reads whose round has begun, oldest first.
        self._in_flight: deque[tuple[int, PendingReadIndex, int]] = deque()

    def defer(self, read: PendingReadIndex) -> None:
        """Hold a read that arrived before the leader's first commit in its term."""
        self._deferred.append(read)

    def take_deferred(self) -> list[PendingReadIndex]:
        """Remove and return the reads that were passed to `defer`."""
        deferred = self._deferred
        self._deferred = []
        return deferred

    def enqueue(self, read: PendingReadIndex, position: int) -> bool:
        """Queue a read until the next heartbeat confirms that this node is the leader.

        `position` is the read index: the leader's commit position when the read arrived. Return
        True if the caller should send that heartbeat now, because no earlier reads are waiting for
        one.
        """
        self._queued.append((read, position))
        return not self._in_flight

    def start_round(self) -> None:
        """Start a new heartbeat round, whose acknowledgment will confirm all queued reads."""
        self.round += 1
        if self._queued:
            self._in_flight.extend((self.round, read, position) for read, position in self._queued)
            self._queued = []

    def take_confirmed(self, confirmed_round: int) -> list[tuple[NodeId | None, int, int]]:
        """Remove and return the waiting reads that the leader may now answer.

        `confirmed_round` is the number of the latest heartbeat that a majority has acknowledged.
        Each read is returned as `(requester, token, read index)`. The requester is None for a read
        on the leader itself.
        """
        reads: list[tuple[NodeId | None, int, int]] = []
        while self._in_flight:
            round_, (requester, token), position = self._in_flight[0]
            if round_ > confirmed_round:
                break
            self._in_flight.popleft()
            reads.append((requester, token, position))
        return reads

    @property
    def needs_round(self) -> bool:
        """Whether the leader should send a heartbeat now, to confirm the queued reads.

        This is false while earlier reads are still waiting for their heartbeat's acknowledgments.
        """
        return bool(self._queued) and not self._in_flight


class LeaderLease:
    """A period in which no other leader can be elected, so that reads need no round trip.

    See section 6.4.1 of the Raft dissertation. After contact with a leader, a voter denies votes
    for `RaftTimeouts.leader_stickiness` on its own clock, except in a leadership transfer. A
    restarted voter does not know its last contact, so it waits equally long. No other node can
    therefore be elected until that time has passed since the leader *sent* a message that a
    majority acknowledged. The lease counts from then, on the leader's clock, and is shortened by
    the maximum clock drift. After TimeoutNow, the leader has no lease for the rest of its term,
    because the recipient may start an election at any time.

    The class records when each heartbeat round began, which is a lower bound on when the round's
    messages were sent. A `duration` of 0 disables leases.
    """

    def __init__(self, duration: Nanos) -> None:
        self.duration = duration
        self._round_starts: dict[int, Nanos] = {}

    def start_round(self, round_: int, now: Nanos) -> None:
        """Record that the leader sends its heartbeat number `round_` at time `now`.

        A lease runs from the time at which a heartbeat was sent. Heartbeats that are older than the
        lease duration are forgotten.
        """
        if not self.duration:
            return
        for old_round, started_at in list(self._round_starts.items()):
            if started_at + self.duration < now:
                del self._round_starts[old_round]
        self._round_starts[round_] = now

    def round_start_time(self, round_: int, now: Nanos) -> Nanos:
        """Return the time at which the leader sent its heartbeat number `round_`.

        Return LONG_AGO if that time has been forgotten, because its lease has expired.
        """
        return self._round_starts.get(round_, LONG_AGO)

    def is_valid(self, sent_at: Nanos, now: Nanos) -> bool:
        """Return whether the leader's lease is still valid at `now`.

        `sent_at` is the time at which the leader sent a heartbeat that a majority acknowledged. The
        lease runs from that time.
        """
        return now < sent_at + self.duration

    def revoke(self) -> None:
        """Disable the lease for the rest of this term."""
        self.duration = 0
