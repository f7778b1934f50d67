"""What the manual of NATS JetStream guarantees."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues
from weaklink.nemesis.tolerance import FaultLimit
from weaklink.systems.databases.guarantees import (
    CLOCK_JUMPS,
    CLUSTER_FAULTS,
    MINORITY_DAMAGE,
    POWER_FAILURES,
    UNDOCUMENTED_IO_ERRORS,
    WALL_CLOCK_TIMERS,
    declare_faults,
    exclude_quorum_losses,
)
from weaklink.systems.databases.nats.options import NatsOptions
from weaklink.systems.databases.nats.stream import StreamType

_DURABILITY = "https://docs.nats.io/nats-concepts/jetstream"
_DEDUPLICATION = "https://docs.nats.io/using-nats/developer/develop_jetstream/model_deep_dive"
# All sets would share one stream, and the final reads would consume it once for each.
_ONE_SET = {"keys": 1}
# Two seconds of `ack_wait`, twice the error of a clock, and a margin.
_REDELIVERY_TIME = "10s"
# A former leader with uncommitted entries can stand still for minutes before it catches up.
_MAX_REPLICA_STALL = 300 * SECOND
_DUPLICATE_WINDOW = FaultLimit(
    description="A clock may be off by 30 s, because a stream recognizes a repeated message for "
    "only two minutes.",
    max_clock_step=30 * SECOND,
)


def declare_nats(
    capabilities: ExternalCapabilities, options: NatsOptions, nodes: int, stream_type: StreamType
) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults of a stream with this many replicas."""
    guarantees = [
        Guarantee(
            name="replicated",
            workload="set",
            workload_options=_ONE_SET,
            cluster_sizes=(3, 5),
            source=_DURABILITY,
        ),
        Guarantee(
            name="exactly-once",
            workload="set",
            workload_options=_ONE_SET,
            system_options={"retries": 2},
            source=_DEDUPLICATION,
        ),
        # Only writes are linearizable, so the client confirms each read with one. The manual also
        # claims monotonic reads, but direct gets violate that without any fault, as NATS's
        # maintainers say in https://github.com/nats-io/nats-architecture-and-design/pull/358.
        Guarantee(
            name="key-value",
            workload="cas-register",
            system_options={"read_mode": "sync"},
            source=_DURABILITY,
        ),
        Guarantee(
            name="work-queue",
            workload="acked-queue",
            workload_options={"confirmed_acks": True, "redelivery_time": _REDELIVERY_TIME},
            source=_DEDUPLICATION,
        ),
    ]
    settings: dict[str, SafeValues] = {
        # The size of a block, and that at which a log is compacted, are fixed at some megabytes.
        "message_size": (500, 4000, 8000),
        "settings.ping_interval": ("2s",),
        "settings.write_deadline": ("1s",),
    }
    if stream_type is StreamType.BUCKET:
        settings["stream_config.max_msgs_per_subject"] = (2, 64)
    elif stream_type is StreamType.QUEUE:
        settings["stream_config.retention"] = ("interest", "limits")
    if not options.is_older_than(2, 10):
        settings["stream_config.compression"] = ("s2",)
        settings["settings.jetstream.key"] = ("encrypts-the-files",)
        synced = Guarantee(
            name="synced",
            workload="set",
            workload_options=_ONE_SET,
            system_options={"sync_interval": "always"},
            source=_DURABILITY,
        )
        guarantees.insert(0, synced)
        if options.sync_interval != "always":
            settings["sync_interval"] = ("1s", "always")
        if nodes > 1:
            settings["settings.cluster.pool_size"] = (1,)
            settings["settings.cluster.compression"] = ("s2_fast",)

    excluded = exclude_quorum_losses(nodes)
    excluded["io-error"] = UNDOCUMENTED_IO_ERRORS
    excluded["fill-disk"] = "A server whose disk is full turns JetStream off until it is restarted."
    if options.settings.get("jetstream.sync_interval", options.sync_interval) != "always":
        excluded |= dict.fromkeys(
            POWER_FAILURES,
            "Without `sync_interval: always`, a message is acknowledged before it is on disk.",
        )
    limits = {"corrupt-file": MINORITY_DAMAGE}
    if options.retries:
        limits |= dict.fromkeys(CLOCK_JUMPS, _DUPLICATE_WINDOW)
    if stream_type is StreamType.QUEUE:
        limits |= WALL_CLOCK_TIMERS
    return replace(
        declare_faults(capabilities, CLUSTER_FAULTS, excluded, limits),
        has_stale_reads=nodes > 1,  # A deposed leader still lists the elements of a set.
        max_replica_stall=_MAX_REPLICA_STALL,
        guarantees=tuple(guarantees),
        cluster_sizes=(3, 5, 1),
        safe_settings=settings,
    )
