"""The faults that a service on the bundled Raft tolerates."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.interfaces.system import SystemCapabilities
from weaklink.nemesis.tolerance import NO_LIMIT, FaultLimit

_DISK_LOSS = FaultLimit(
    description="A majority of the voters must keep their disks until the others are voters "
    "again, because a committed entry may be stored on only a majority."
)
_LAST_VOTER = "The last voter cannot be removed, because it has the only copy of the log."
_TOLERATED_FAULTS = {
    "partition": NO_LIMIT,
    "packet": NO_LIMIT,
    "kill": NO_LIMIT,
    "pause": NO_LIMIT,
    "restart": NO_LIMIT,
    "membership": FaultLimit(description=_LAST_VOTER),
    "transfer": NO_LIMIT,
    "wipe": FaultLimit(description=_LAST_VOTER),
    "silent-wipe": _DISK_LOSS,
    "corrupt": _DISK_LOSS,
    "bump-clock": NO_LIMIT,
    "strobe-clock": NO_LIMIT,
    "slow-disk": NO_LIMIT,
    "fill-disk": NO_LIMIT,
    "lose-unsynced": NO_LIMIT,
    "torn-write": NO_LIMIT,
}


def declare_raft_faults(
    capabilities: SystemCapabilities, voters: int, *, has_leases: bool
) -> SystemCapabilities:
    """Add the tolerated and the excluded faults to the capabilities of a service.

    Args:
        capabilities: The service's other capabilities.
        voters: The number of initial members.
        has_leases: Whether a leader serves reads under a lease.

    Returns:
        The complete capabilities.
    """
    excluded = {
        "corrupt-last": "A damaged last record looks like a torn write, so the node drops it, and "
        "forgets a vote or an entry that a majority may depend on."
    }
    if has_leases:
        excluded |= dict.fromkeys(
            ("bump-clock", "strobe-clock"),
            "A lease is a period on the leader's clock, in which voters wait on theirs. After a "
            "jump of either clock, a new leader can be elected while the old one serves reads.",
        )
    if voters < 3:
        excluded |= dict.fromkeys(
            ("silent-wipe", "corrupt"),
            "With fewer than three voters, one lost disk leaves no majority that has its data.",
        )
    if voters < 2:
        excluded |= dict.fromkeys(("membership", "wipe"), _LAST_VOTER)
    tolerated = {name: limit for name, limit in _TOLERATED_FAULTS.items() if name not in excluded}
    return replace(capabilities, tolerated_faults=tolerated, excluded_faults=excluded)
