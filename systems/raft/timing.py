"""The timers and timeouts of Raft."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.options import OptionCode, OptionError

ELECTION_TIMER = "election"
HEARTBEAT_TIMER = "heartbeat"
LONG_AGO = -(2**63)  # Precedes every reading of a clock, which 0 does not after a step back.


class RaftTimeouts(Struct, frozen=True):
    """The timing parameters of Raft, in nanoseconds.

    Attributes:
        election: The minimum election timeout. The actual timeout is random, up to twice this.
        heartbeat: The interval between the leader's heartbeats.
        lease: The duration of the leader's lease (see `LeaderLease`). 0 disables leases.
    """

    election: Nanos = 300 * MS
    heartbeat: Nanos = 60 * MS
    lease: Nanos = 0

    @property
    def leader_stickiness(self) -> Nanos:
        """How long after hearing from a leader a voter votes for no other node."""
        return self.election * 4 // 5

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if followers would depose a healthy leader (Raft paper, 5.6)."""
        if self.heartbeat >= self.election:
            message = "must be shorter than `election_timeout`, or no leader can stay in office"
            yield OptionError(("heartbeat",), message, OptionCode.CONFLICT)
