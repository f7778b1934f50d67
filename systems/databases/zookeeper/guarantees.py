"""What Apache ZooKeeper's manual guarantees."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues, SettingRange
from weaklink.systems.databases.guarantees import (
    MEMBER_CHANGES,
    MINORITY_DAMAGE,
    POWER_FAILURES,
    SERVER_FAULTS,
    declare_faults,
    exclude_quorum_losses,
)
from weaklink.systems.databases.zookeeper.options import ZooKeeperServerOptions

_MANUAL = "https://zookeeper.apache.org/doc/r3.8.0"
_QUORUM_READS = {"read_mode": "quorum"}
_GUARANTEES = (
    Guarantee(
        workload="cas-register",
        system_options=_QUORUM_READS,
        source=f"{_MANUAL}/zookeeperInternals.html#sc_consistency",
    ),
    Guarantee(
        workload="tree",
        workload_options={"syncs": 0},  # The checker expects more of a sync than the manual does.
        system_options=_QUORUM_READS,
        accepted_gaps=("logs-not-checked",),  # The servers do not report their logs.
        source=f"{_MANUAL}/zookeeperProgrammers.html#ch_zkGuarantees",
    ),
)
_SAFE_SETTINGS: dict[str, SafeValues] = {
    "tick": SettingRange("300ms", "700ms"),
    "snapshot_every": (50, 300, 1000),
    "settings.preAllocSize": (16, 1024),
    "settings.snapshot.compression.method": ("gz",),
    "settings.flushDelay": (2, 20),
    "settings.maxBatchSize": (2,),
    "settings.commitProcessor.numWorkerThreads": (0,),
}
_ENSEMBLE_SETTINGS: dict[str, SafeValues] = {
    "reconfig": (True,),
    # Whether a follower that is far behind gets a snapshot, or the log.
    "settings.snapshotSizeFactor": (-1, 1000),
    "settings.learner.asyncSending": (True,),
}
_CHECKED_FILES = ("log.*", "snapshot.*")  # The files that have checksums.
_MIN_DURABLE_SNAPSHOT_INTERVAL = 1000


def declare_zookeeper(
    capabilities: ExternalCapabilities, options: ZooKeeperServerOptions, nodes: int
) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults of an ensemble with this many servers."""
    settings = dict(_SAFE_SETTINGS)
    if nodes > 1:
        settings |= _ENSEMBLE_SETTINGS

    excluded = exclude_quorum_losses(nodes)
    if not options.reconfig:
        excluded |= dict.fromkeys(MEMBER_CHANGES, "Members can change only with `reconfig: true`.")
    if options.read_mode != "quorum" and nodes > 1:
        excluded["pause"] = (
            "After a pause, a former leader can serve a sync from stale state (ZOOKEEPER-1675)."
        )
    if options.snapshot_every < _MIN_DURABLE_SNAPSHOT_INTERVAL:
        excluded |= dict.fromkeys(
            POWER_FAILURES,
            "Snapshots are not synced, so if they are frequent, all recent ones may be lost.",
        )
    if options.turns_off("forceSync"):
        excluded |= dict.fromkeys(
            (*POWER_FAILURES, "io-error"),
            "Without `forceSync`, a write is acknowledged before it is on disk.",
        )
    limits = {"corrupt-file": replace(MINORITY_DAMAGE, files=_CHECKED_FILES)}
    return replace(
        declare_faults(capabilities, (*SERVER_FAULTS, *MEMBER_CHANGES), excluded, limits),
        guarantees=_GUARANTEES,
        cluster_sizes=(3, 5, 1),
        safe_settings=settings,
    )
