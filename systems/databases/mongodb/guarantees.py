"""What MongoDB's manual guarantees for replica sets and sharded clusters."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues, SettingRange
from weaklink.systems.databases.guarantees import (
    CLUSTER_FAULTS,
    CRASHES,
    FAILOVER_CAUSES,
    MEMBER_CHANGES,
    MINORITY_DAMAGE,
    WALL_CLOCK_TIMERS,
    WRITE_FAILURES,
    declare_faults,
    exclude_quorum_losses,
)
from weaklink.systems.databases.mongodb.options import MongoOptions

_MANUAL = "https://www.mongodb.com/docs/manual"
_CHECKED_FILES = ("*.wt", "WiredTigerLog.*")  # The files that have checksums.
_MAJORITY = {"write_concern": "majority"}
_LINEARIZABLE = {**_MAJORITY, "read_concern": "linearizable"}
_SNAPSHOT = {
    **_MAJORITY,
    "txn_read_concern": "snapshot",
    # By default, a transaction whose client or router is gone blocks its documents for a minute.
    "settings": {"setParameter.transactionLifetimeLimitSeconds": 10},
}
# A router leaves it to the driver to repeat a transaction that met a moved chunk or a new primary.
_SHARDED = {"shards": 2, "retry_for": "30s"}
# On a few hot keys, repeated transactions conflict again, and hardly any commits. One guarantee
# therefore has the contention, and the other has the retries.
_GUARANTEES = (
    Guarantee(
        name="transactions",
        workload="append",
        workload_options={"level": "snapshot-isolation"},
        system_options={**_SNAPSHOT, "retry_for": "0s"},
        source=f"{_MANUAL}/core/transactions/",
    ),
    Guarantee(
        name="sharded-transactions",
        workload="append",
        workload_options={
            "level": "snapshot-isolation",
            "keys": 200,
            "key_distribution": "uniform",
        },
        system_options={**_SNAPSHOT, **_SHARDED},
        cluster_sizes=(1, 3),
        source=f"{_MANUAL}/core/transactions-sharded-clusters/",
    ),
    Guarantee(
        workload="cas-register",
        system_options=_LINEARIZABLE,
        source=f"{_MANUAL}/reference/read-concern-linearizable/",
    ),
    Guarantee(
        workload="set", system_options=_MAJORITY, source=f"{_MANUAL}/reference/write-concern/"
    ),
)
_SAFE_SETTINGS: dict[str, SafeValues] = {
    "retry_for": ("10s", "30s"),
    "statement_pause": ("5ms", "50ms", "200ms"),
    "settings.storage.syncPeriodSecs": SettingRange(1, 10),  # The time between checkpoints.
    "settings.storage.journal.commitIntervalMs": SettingRange(10, 500),
    "settings.storage.wiredTiger.engineConfig.journalCompressor": ("none",),
    # The smallest cache, from which `bulk-load` evicts pages.
    "settings.storage.wiredTiger.engineConfig.cacheSizeGB": (0.25,),
    "settings.setParameter.internalQueryExecYieldIterations": (10,),
    "settings.setParameter.maxTransactionLockRequestTimeoutMillis": (100,),
}
_REPLICATION_SETTINGS: dict[str, SafeValues] = {
    "election_timeout": SettingRange("2s", "4s"),
    "settings.setParameter.replBatchLimitOperations": SettingRange(5, 100),
    "settings.setParameter.replWriterThreadCount": (1,),
    "settings.setParameter.collectionClonerBatchSize": (10,),
}


def declare_mongodb(
    capabilities: ExternalCapabilities, options: MongoOptions, members: int
) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults, for replica sets with this many members."""
    guarantees: tuple[Guarantee, ...] = _GUARANTEES
    if not options.is_older_than(5):
        guarantees = tuple(map(_shorten_shutdown, guarantees))
    settings = dict(_SAFE_SETTINGS)
    if members > 1:
        settings |= _REPLICATION_SETTINGS

    excluded = exclude_quorum_losses(members)
    if options.is_older_than(5):
        excluded |= dict.fromkeys(
            MEMBER_CHANGES, "Before 5.0, a new member votes although it has no data yet."
        )
    is_default_majority = options.write_concern == "default" and not options.is_older_than(5)
    if options.write_concern != "majority" and not is_default_majority:
        excluded |= dict.fromkeys(
            FAILOVER_CAUSES if members > 1 else (*CRASHES, *WRITE_FAILURES),
            "Without `write_concern: majority`, a crash or a failover may undo a write.",
        )
    limits = {**WALL_CLOCK_TIMERS, "corrupt-file": replace(MINORITY_DAMAGE, files=_CHECKED_FILES)}
    return replace(
        declare_faults(capabilities, CLUSTER_FAULTS, excluded, limits),
        has_stale_reads=members > 1,  # Only a read of a single document can be linearizable.
        guarantees=guarantees,
        cluster_sizes=(3, 1, 5),
        safe_settings=settings,
    )


def _shorten_shutdown(guarantee: Guarantee) -> Guarantee:
    """Let a server shut down cleanly. By default it first waits 15 s, and `restart` kills it."""
    options = guarantee.system_options
    settings = {
        **options.get("settings", {}),
        "setParameter.shutdownTimeoutMillisForSignaledShutdown": 500,
    }
    if options.get("shards"):
        settings["setParameter.mongosShutdownTimeoutMillisForSignaledShutdown"] = 500
    return replace(guarantee, system_options={**options, "settings": settings})
