"""The groups of faults, limits and reasons that the guarantees of several databases share.

Each database declares its guarantees in a pure function of its options and size. A declaration
follows the manual, not the behavior of a release: a known bug is no reason to exclude a fault.
docs/generated/database-guarantees.md is generated from the declarations.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.nemesis.tolerance import NO_LIMIT, FaultLimit

NETWORK_FAULTS = ("partition", "packet")
CLOCK_JUMPS = ("bump-clock", "strobe-clock")
POWER_FAILURES = ("lose-unsynced", "torn-write")
CRASHES = ("kill", *POWER_FAILURES)
# These manuals say that a server stops at an I/O error, and recovers: PostgreSQL's under
# `data_sync_retry`, MySQL's under `binlog_error_action`, and ZooKeeper's under "Supervision".
# Those of etcd, MariaDB, MongoDB and Redis only promise that an acknowledged write is on disk.
WRITE_FAILURES = ("fill-disk", "io-error")
UNDOCUMENTED_IO_ERRORS = "The manual does not say that a server recovers from an I/O error."
MEMBER_CHANGES = ("membership", "replace", "wipe")
# The faults that apply to every database.
SERVER_FAULTS = (
    *NETWORK_FAULTS,
    *CRASHES,
    *CLOCK_JUMPS,
    "pause",
    "restart",
    "maintenance",
    "slow-disk",
    *WRITE_FAILURES,
    "corrupt-file",
    "silent-wipe",
)
CLUSTER_FAULTS = (*SERVER_FAULTS, *MEMBER_CHANGES, "transfer")
FAILOVER_CAUSES = tuple(name for name in CLUSTER_FAULTS if name != "maintenance")

WALL_CLOCK_TIMERS = dict.fromkeys(
    CLOCK_JUMPS,
    FaultLimit(
        description="A clock may be off by 2 s. The server's timers follow the wall clock, so a "
        "step back delays them by as much.",
        max_clock_step=2 * SECOND,
    ),
)
MINORITY_DAMAGE = FaultLimit(
    description="Bits may flip on a minority of the replicas, whose checksums must reveal it. No "
    "checksum reveals that a log was truncated.",
    minority_only=True,
    modes=("bitflip",),
)


def exclude_quorum_losses(members: int) -> dict[str, str]:
    """Return the faults that no majority-based cluster of this size tolerates, with reasons."""
    excluded = {
        "silent-wipe": "A member that has lost its data must be removed and added again, or it may "
        "vote for a leader that lacks committed writes."
    }
    if members < 3:
        excluded |= dict.fromkeys(
            (*MEMBER_CHANGES, "corrupt-file"),
            "With fewer than three members, a majority needs all of them.",
        )
    if members == 1:
        excluded["transfer"] = "A single member has no successor."
    return excluded


def declare_faults(
    capabilities: ExternalCapabilities,
    faults: Iterable[str],
    excluded: Mapping[str, str],
    limits: Mapping[str, FaultLimit],
) -> ExternalCapabilities:
    """Declare each of `faults` as excluded if it has a reason, and otherwise as tolerated."""
    tolerated = {}
    reasons = {}
    for name in faults:
        if name in excluded:
            reasons[name] = excluded[name]
        else:
            tolerated[name] = limits.get(name, NO_LIMIT)
    return replace(capabilities, tolerated_faults=tolerated, excluded_faults=reasons)
