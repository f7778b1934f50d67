"""The sizes of a server's buffers and chunks, which affect its speed but no guarantee."""

from __future__ import annotations

from weaklink.systems.raft.limits import FUZZED_RAFT_LIMITS, Capacity, RaftLimits


class ZooKeeperLimits(RaftLimits):
    """The limits of a server.

    Attributes:
        cached_results: The number of results that are kept for each session, to answer retries.
            If a session has more outstanding writes, some may time out when it moves.
        reorder_buffer: The number of a session's requests that a server holds while an earlier
            one is missing.
        resend_batch: The maximum number of replies and watch events in one retransmission.
        chunk_znodes: The maximum number of znodes in one chunk of a snapshot.
        chunk_sessions: The maximum number of sessions in one chunk of a snapshot.
    """

    cached_results: Capacity = 128
    reorder_buffer: Capacity = 1000
    resend_batch: Capacity = 100
    chunk_znodes: Capacity = 5000
    chunk_sessions: Capacity = 100


DEFAULT_LIMITS = ZooKeeperLimits()
FUZZED_ZOOKEEPER_LIMITS = {
    **FUZZED_RAFT_LIMITS,
    "cached_results": (2, 8),
    "reorder_buffer": (1, 2),
    "resend_batch": (1, 2),
    "chunk_znodes": (2, 8),
    "chunk_sessions": (4, 16),
}
