"""What the manuals of Redis and Valkey guarantee."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues
from weaklink.systems.databases.guarantees import (
    CLUSTER_FAULTS,
    CRASHES,
    FAILOVER_CAUSES,
    MEMBER_CHANGES,
    SERVER_FAULTS,
    WALL_CLOCK_TIMERS,
    WRITE_FAILURES,
    declare_faults,
)
from weaklink.systems.databases.redis.options import RedisOptions

_MANAGEMENT = "https://redis.io/docs/latest/operate/oss_and_stack/management"
_TRANSACTIONS = "https://redis.io/docs/latest/develop/using-commands/transactions/"
_SYNCED = {"fsync": "always"}
# A failover loses writes by design, but the replicas of a fixed primary must catch up.
_REPLICATION = Guarantee(
    name="replication",
    workload="append",
    workload_options={"level": "strict-serializable"},
    system_options={**_SYNCED, "sentinels": 1, "down_after": "60m"},
    cluster_sizes=(2, 3),
    source=f"{_MANAGEMENT}/replication/",
)
_GUARANTEES = (
    Guarantee(
        workload="append",
        workload_options={"level": "strict-serializable"},
        system_options=_SYNCED,
        cluster_sizes=(1,),
        source=_TRANSACTIONS,
    ),
    _REPLICATION,
    # Each workload has other commands, and each command has its own code for replication.
    replace(_REPLICATION, name="replicated-set", workload="set", workload_options={}),
    replace(
        _REPLICATION, name="replicated-registers", workload="cas-register", workload_options={}
    ),
    Guarantee(
        workload="set",
        system_options=_SYNCED,
        cluster_sizes=(1,),
        source=f"{_MANAGEMENT}/persistence/",
    ),
    # The manual promises 1 s. The server postpones a write by up to 2 s while a sync is in
    # progress, and a busy machine needs a margin.
    Guarantee(
        name="everysec",
        workload="set",
        workload_options={"max_loss_age": "3s"},
        system_options={"fsync": "everysec"},
        cluster_sizes=(1,),
        extra_faults=CRASHES,
        source=f"{_MANAGEMENT}/persistence/",
    ),
    Guarantee(
        workload="cas-register", system_options=_SYNCED, cluster_sizes=(1,), source=_TRANSACTIONS
    ),
)
# They need `COMMAND DOCS`, and absolute expiration times.
_SINCE_VERSION_7 = (
    Guarantee(
        workload="same-state",
        system_options=_SYNCED,
        cluster_sizes=(1,),
        source=f"{_MANAGEMENT}/persistence/",
    ),
    replace(_REPLICATION, name="replicated-state", workload="same-state", workload_options={}),
)
_SAFE_SETTINGS: dict[str, SafeValues] = {
    "settings.auto-aof-rewrite-min-size": ("4kb", "64kb"),
    "settings.auto-aof-rewrite-percentage": (10,),
    "settings.aof-use-rdb-preamble": (False,),
    "settings.save": ("1 1",),
    "settings.hz": (100,),
    "settings.set-max-intset-entries": (4,),
    # These are the names of version 6.2, which later versions accept too.
    "settings.hash-max-ziplist-entries": (2,),
    "settings.zset-max-ziplist-entries": (2,),
    "settings.list-max-ziplist-size": (2,),
    "settings.list-compress-depth": (1,),
    "settings.stream-node-max-entries": (2,),
    "settings.lazyfree-lazy-user-del": (True, False),
    "settings.lazyfree-lazy-server-del": (True, False),
    "settings.rdbcompression": (False,),
    "settings.io-threads": (2,),
    "settings.lua-time-limit": (5,),  # In ms. The server then answers others during a script.
}
_REPLICATION_SETTINGS: dict[str, SafeValues] = {
    "settings.repl-backlog-size": ("16kb",),
    "settings.repl-diskless-sync": (True, False),
    "settings.repl-diskless-load": ("swapdb", "on-empty-db"),
}


def declare_redis(
    capabilities: ExternalCapabilities, name: str, options: RedisOptions, servers: int
) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults of a primary with `servers - 1` replicas.

    `name` is "redis" or "valkey", whose versions differ.
    """
    settings = dict(_SAFE_SETTINGS)
    if name == "valkey" or (options.version and not options.is_older_than(7)):
        settings["settings.aof-timestamp-enabled"] = (True,)
    excluded = {}
    if servers > 1:
        settings |= _REPLICATION_SETTINGS
        if name == "valkey" and not options.is_older_than(8):
            settings["settings.dual-channel-replication-enabled"] = (True,)
        excluded = dict.fromkeys(
            FAILOVER_CAUSES if options.can_fail_over else (*MEMBER_CHANGES, "transfer"),
            "A failover may lose acknowledged writes.",
        )
    excluded["silent-wipe"] = "A primary that restarts without its data also empties its replicas."
    excluded["corrupt-file"] = "The append-only file has no checksums."
    if not options.syncs_each_write:
        excluded |= dict.fromkeys(
            (*CRASHES, *WRITE_FAILURES),
            "Without `appendfsync always`, a write may be acknowledged before it is on disk.",
        )
    faults = CLUSTER_FAULTS if servers > 1 else SERVER_FAULTS
    return replace(
        declare_faults(capabilities, faults, excluded, WALL_CLOCK_TIMERS),
        has_stale_reads=servers > 1 and options.can_fail_over,  # A deposed primary still answers.
        fails_over=options.can_fail_over,
        guarantees=_GUARANTEES if options.is_older_than(7) else _GUARANTEES + _SINCE_VERSION_7,
        cluster_sizes=(1, 2, 3),
        syncs_directories=True,
        needs_ordered_writes=True,  # After a gap in the log, an operator runs `redis-check-aof`.
        safe_settings=settings,
    )
