"""The faults that CRAQ tolerates in each mode."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.interfaces.system import SystemCapabilities
from weaklink.nemesis.tolerance import NO_LIMIT, FaultLimit
from weaklink.systems.craq.read_path import StalenessBound

_UNLIMITED_FAULTS = (
    "partition",
    "packet",
    "kill",
    "pause",
    "restart",
    "slow-disk",
    "fill-disk",
    "lose-unsynced",
    "torn-write",
)
_CLOCK_FAULTS = ("bump-clock", "strobe-clock")
_REMOVAL = FaultLimit(
    description="The last full member of a chain cannot be removed, because it has the only copy "
    "of the chain's data. Only replicas can be removed.",
    replicas_only=True,
)
_DISK_LOSS = FaultLimit(
    description="One full member of each chain must keep its disk, because evicted and joining "
    "nodes may lack committed updates. The disks that store the layout must survive too.",
    replicas_only=True,
)
_MEMBER_LOSSES = {
    "membership": _REMOVAL,
    "wipe": _REMOVAL,
    "silent-wipe": _DISK_LOSS,
    "corrupt": _DISK_LOSS,
}


def declare_craq_faults(
    capabilities: SystemCapabilities, staleness_bound: StalenessBound | None, lease_margin: Nanos
) -> SystemCapabilities:
    """Add the tolerated and the excluded faults to the capabilities of a cluster.

    Args:
        capabilities: The cluster's other capabilities, including its `chains`.
        staleness_bound: The bound of reads, or None if they are strongly consistent.
        lease_margin: The extra time that the manager waits for a lease to expire.

    Returns:
        The complete capabilities.
    """
    tolerated = dict.fromkeys(_UNLIMITED_FAULTS, NO_LIMIT)
    excluded = {
        "corrupt-last": "A damaged last record looks like a torn write, so the node drops it, and "
        "serves reads without an update that it has acknowledged."
    }
    if len(capabilities.chains) > 1:
        tolerated["move-shards"] = NO_LIMIT
    if any(len(chain) > 1 for chain in capabilities.chains):
        tolerated |= _MEMBER_LOSSES
    else:
        excluded |= dict.fromkeys(_MEMBER_LOSSES, "A chain of one node has one copy of its data.")
    max_step = lease_margin // 4
    if staleness_bound == StalenessBound():
        tolerated |= dict.fromkeys(_CLOCK_FAULTS, NO_LIMIT)
    elif staleness_bound is not None and staleness_bound.time is not None:
        reason = "A replica measures the age of a value on its clock, so a jump can exceed `bound`."
        excluded |= dict.fromkeys(_CLOCK_FAULTS, reason)
    elif max_step < MS:
        reason = "`lease_margin` is too small to cover a jump of the clocks that measure a lease."
        excluded |= dict.fromkeys(_CLOCK_FAULTS, reason)
    else:
        limit = FaultLimit(
            description="A clock may be off by a quarter of `lease_margin`. The margin must cover "
            "a replica's clock that goes back during a lease, while the manager's goes forward.",
            max_clock_step=max_step,
        )
        tolerated |= dict.fromkeys(_CLOCK_FAULTS, limit)
    return replace(capabilities, tolerated_faults=tolerated, excluded_faults=excluded)
