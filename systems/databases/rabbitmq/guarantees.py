"""What RabbitMQ's manual guarantees."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues, SettingRange
from weaklink.systems.databases.guarantees import (
    FAILOVER_CAUSES,
    MEMBER_CHANGES,
    MINORITY_DAMAGE,
    POWER_FAILURES,
    SERVER_FAULTS,
    UNDOCUMENTED_IO_ERRORS,
    declare_faults,
    exclude_quorum_losses,
)
from weaklink.systems.databases.rabbitmq.options import RabbitMQOptions

_SAFE_SETTINGS: dict[str, SafeValues] = {
    "tick": SettingRange(4, 10),
    "settings.raft.wal_max_size_bytes": SettingRange(65_536, 1_048_576),
    "settings.raft.segment_max_entries": SettingRange(32, 512),
    "settings.raft.wal_max_batch_size": SettingRange(1, 4096),
}


def declare_rabbitmq(
    capabilities: ExternalCapabilities, options: RabbitMQOptions, nodes: int
) -> ExternalCapabilities:
    """Add the guarantee, safe settings and faults of a cluster with this many brokers."""
    system_options = {"queue": "quorum"}
    if not options.version or options.is_older_than(4, 3):  # Debian's versions are older too.
        system_options["partitions"] = "pause_minority"
    durability = Guarantee(
        workload="total-queue",
        system_options=system_options,
        source="https://www.rabbitmq.com/docs/quorum-queues#data-safety",
    )
    redelivery = Guarantee(
        workload="acked-queue",
        # A broker notices a lost client after two or three heartbeats of 5 s.
        workload_options={"redelivery_time": "30s"},
        system_options=system_options,
        source="https://www.rabbitmq.com/docs/confirms#automatic-requeueing",
    )
    excluded = exclude_quorum_losses(nodes)
    excluded["io-error"] = UNDOCUMENTED_IO_ERRORS
    excluded["fill-disk"] = "A broker relies on its disk alarm to keep the disk from filling up."
    if options.queue != "quorum":
        excluded |= dict.fromkeys(
            (*FAILOVER_CAUSES, "reset") if nodes > 1 else POWER_FAILURES,
            "Only a quorum queue is certain to keep its messages when a broker fails.",
        )
    limits = {"corrupt-file": replace(MINORITY_DAMAGE, files=("*.wal", "*.segment"))}
    return replace(
        declare_faults(capabilities, (*SERVER_FAULTS, "reset", *MEMBER_CHANGES), excluded, limits),
        guarantees=(durability, redelivery),
        redelivers_messages=True,
        cluster_sizes=(3, 1, 5),
        safe_settings=_SAFE_SETTINGS,
    )
