"""What the leader knows about the log and the responsiveness of each follower."""

from __future__ import annotations

from weaklink.harness.base.durations import Nanos
from weaklink.systems.raft.timing import LONG_AGO


class FollowerProgress:
    """The leader's replication state for one follower."""

    __slots__ = (
        "acked_round",
        "acked_round_start",
        "chunks_installed",
        "disk_id",
        "has_advanced",
        "inflight",
        "large_chunk_round",
        "last_heard_at",
        "last_reply",
        "match_index",
        "next_index",
    )

    def __init__(self, next_index: int, now: Nanos) -> None:
        self.next_index = next_index  # The first entry not yet sent.
        self.match_index = 0  # The follower's log is known to match up to here.
        self.inflight: list[int] = []  # The last index of each unacknowledged batch or snapshot.
        self.last_heard_at = now
        self.disk_id: int | None = None  # As claimed by the follower; None until it replies.
        self.acked_round = 0
        self.acked_round_start: Nanos = LONG_AGO  # When `acked_round` began.
        self.chunks_installed = 0  # Progress of the snapshot transfer, if any.
        # The round in which a large snapshot chunk was sent, while it may still be in transit.
        self.large_chunk_round: int | None = None
        self.has_advanced = False  # Whether the follower has progressed since the last heartbeat.
        self.last_reply = (-1, 0)  # The last (round, step) that `accept_if_newer` accepted.

    def accept_if_newer(self, round_: int, step: int) -> bool:
        """Record a follower's reply and return True, unless it is a duplicate or outdated.

        `round_` numbers the leader's heartbeat that the reply answers. `step` orders the replies
        within one round; an example is the number of snapshot chunks received.

        The leader must not answer duplicates, or a duplicating network would multiply messages
        forever.
        """
        if (round_, step) <= self.last_reply:
            return False
        self.last_reply = (round_, step)
        return True

    def release_inflight(self, match_index: int) -> None:
        """Free the window of the batches that the follower has stored, up to `match_index`.

        Counting replies would not do. Each reply to an empty heartbeat would widen the window by
        one, until a busy leader sent every entry in a separate message.
        """
        while self.inflight and self.inflight[0] <= match_index:
            del self.inflight[0]

    def reset_inflight_if_stalled(self) -> None:
        """Assume that unacknowledged appends were lost if the follower has stalled.

        The follower has stalled if it made no progress since the previous heartbeat. Forgetting
        the in-flight appends lets the leader send again. If entries were really lost, the
        follower rejects the next AppendEntries, which causes a retransmission.

        A large snapshot chunk may just be slow, and each copy would delay the next chunk further.
        It counts as lost only after the follower has answered a later heartbeat.
        """
        if not self.has_advanced and self.large_chunk_round is None:
            self.inflight = []
        self.has_advanced = False
