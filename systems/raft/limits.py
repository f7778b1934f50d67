"""The sizes of Raft's batches and windows, which affect its speed but no guarantee."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from weaklink.harness.base.options import Options

Capacity = Annotated[int, Meta(ge=1)]
# A follower hears nothing while one message is being transmitted. At 100 Mbit/s, a leader needs
# 31 ms to send this much to six followers, which is well below the election timeout.
LARGE_MESSAGE_BYTES = 64 << 10


class RaftLimits(Options):
    """The limits of log replication.

    Attributes:
        append_batch: The maximum number of entries in one message to a follower.
        append_bytes: The maximum size of those entries, unless the first one is larger.
        append_window: The maximum number of such messages that a follower has not acknowledged.
        promotion_lag: The number of committed entries that a new member may lack when it becomes
            a voter.
    """

    append_batch: Capacity = 256
    append_bytes: Capacity = LARGE_MESSAGE_BYTES
    append_window: Capacity = 4
    promotion_lag: Annotated[int, Meta(ge=0)] = 64


FUZZED_RAFT_LIMITS = {
    "append_batch": (1, 2, 8),
    "append_bytes": (200,),
    "append_window": (1, 2, 32),
    "promotion_lag": (0, 2),
}
