"""What etcd's documentation guarantees, and under which faults and settings."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues, SettingRange
from weaklink.nemesis.tolerance import FaultLimit
from weaklink.systems.databases.guarantees import (
    CLUSTER_FAULTS,
    declare_faults,
    exclude_quorum_losses,
)

_API_GUARANTEES = "https://etcd.io/docs/v3.5/learning/api_guarantees/"
_STRONG_READS = {"read_mode": "strong"}
_GUARANTEES = (
    Guarantee(workload="cas-register", system_options=_STRONG_READS, source=_API_GUARANTEES),
    Guarantee(workload="set", system_options=_STRONG_READS, source=_API_GUARANTEES),
    Guarantee(workload="etcd-robustness", system_options=_STRONG_READS, source=_API_GUARANTEES),
    Guarantee(
        workload="append",
        workload_options={"level": "strict-serializable"},
        system_options=_STRONG_READS,
        source=_API_GUARANTEES,
    ),
    Guarantee(
        workload="lease-lock",
        workload_options={"fenced": True},
        system_options={**_STRONG_READS, "confirm_locks": True},
        source="https://etcd.io/docs/v3.5/learning/why/#notes-on-the-usage-of-lock-and-lease",
    ),
)

# https://etcd.io/docs/v3.5/tuning/. An election timeout must be at least five heartbeats.
_SAFE_SETTINGS: dict[str, SafeValues] = {
    "heartbeat": SettingRange("30ms", "60ms"),
    "election_timeout": SettingRange("300ms", "1s"),
    "snapshot_every": SettingRange(10, 1000),
    "statement_pause": ("2ms", "20ms"),
    "settings.pre-vote": (False,),
    "settings.backend-batch-limit": (1, 100),
    "settings.backend-batch-interval": ("10ms", "2s"),
}

# https://etcd.io/docs/v3.5/op-guide/failures/
_LOG_DAMAGE = FaultLimit(
    description="Only the write-ahead log and the Raft snapshots have checksums. A member that "
    "finds them damaged refuses to start, so a majority must stay intact.",
    minority_only=True,
    files=("*.wal", "*.snap"),
    modes=("bitflip",),
)


def declare_etcd(capabilities: ExternalCapabilities, members: int) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults of a cluster with this many members."""
    excluded = exclude_quorum_losses(members)
    return replace(
        declare_faults(capabilities, CLUSTER_FAULTS, excluded, {"corrupt-file": _LOG_DAMAGE}),
        guarantees=_GUARANTEES,
        cluster_sizes=(3, 1, 5),
        safe_settings=_SAFE_SETTINGS,
    )
