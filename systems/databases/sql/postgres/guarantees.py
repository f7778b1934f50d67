"""What the manuals of PostgreSQL and Patroni guarantee."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues, SettingRange
from weaklink.systems.databases.guarantees import (
    CLUSTER_FAULTS,
    CRASHES,
    FAILOVER_CAUSES,
    POWER_FAILURES,
    SERVER_FAULTS,
    WALL_CLOCK_TIMERS,
    WRITE_FAILURES,
    declare_faults,
    exclude_quorum_losses,
)
from weaklink.systems.databases.sql.guarantees import (
    ONLY_PRIMARY,
    list_client_settings,
    promise_isolation,
)
from weaklink.systems.databases.sql.operations import get_checked_level
from weaklink.systems.databases.sql.postgres.options import PatroniOptions, PostgresOptions

_MANUAL = "https://www.postgresql.org/docs/current"
_ISOLATION = f"{_MANUAL}/transaction-iso.html"
_SYNCHRONOUS_MODE = {"synchronous_mode": True, "synchronous_mode_strict": True}
_SAFE_SETTINGS: dict[str, SafeValues] = {
    # Frequent checkpoints, evictions, vacuums and freezing.
    "settings.checkpoint_timeout": ("30s",),
    "settings.checkpoint_completion_target": (0.1,),
    "settings.shared_buffers": ("2MB", "16MB"),
    "settings.wal_buffers": ("32kB",),
    "settings.autovacuum_naptime": ("1s",),
    "settings.vacuum_freeze_min_age": (0,),
    # Other ways to write the log, to find a row, and to lock it.
    "settings.commit_delay": SettingRange(100, 5000),
    "settings.wal_compression": ("on",),
    "settings.wal_recycle": ("off",),
    "settings.wal_level": ("logical",),
    "settings.enable_seqscan": ("off",),
    "settings.enable_indexscan": ("off",),
    "settings.max_pred_locks_per_page": (0, 32),
}


def declare_postgres(
    capabilities: ExternalCapabilities, options: PostgresOptions, nodes: int
) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults of a primary with `nodes - 1` standbys."""
    settings = _list_safe_settings(options, nodes)
    if nodes > 1:
        settings["settings.synchronous_standby_names"] = ("ANY 1 (*)",)
    excluded = {**_exclude_data_losses(options), "silent-wipe": ONLY_PRIMARY}
    return replace(
        declare_faults(capabilities, SERVER_FAULTS, excluded, WALL_CLOCK_TIMERS),
        isolation_level=get_checked_level(options.isolation, has_snapshot_isolation=True),
        fails_over=False,
        guarantees=_list_guarantees(options),
        cluster_sizes=(1, 2, 3),
        safe_settings=settings,
    )


def declare_patroni(
    capabilities: ExternalCapabilities, options: PatroniOptions, nodes: int
) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults of a cluster that Patroni manages."""
    excluded = exclude_quorum_losses(nodes) | _exclude_data_losses(options)
    if nodes > 1 and not all(options.dynamic.get(name) for name in _SYNCHRONOUS_MODE):
        excluded |= dict.fromkeys(
            FAILOVER_CAUSES,
            "Without `synchronous_mode_strict`, a failover may lose acknowledged writes.",
        )
    # No isolation level is promised across a failover, because a commit that no standby has
    # confirmed can become visible, and then be lost.
    durability = Guarantee(
        workload="set",
        system_options={"dynamic": _SYNCHRONOUS_MODE},
        source="https://patroni.readthedocs.io/en/latest/replication_modes.html",
    )
    # Each snapshot still has only whole transactions.
    snapshots = Guarantee(
        workload="bank",
        system_options={"dynamic": _SYNCHRONOUS_MODE, "isolation": "repeatable read"},
        source=_ISOLATION,
    )
    return replace(
        declare_faults(capabilities, CLUSTER_FAULTS, excluded, WALL_CLOCK_TIMERS),
        isolation_level=get_checked_level(options.isolation, has_snapshot_isolation=True),
        has_stale_reads=nodes > 1,  # A deposed primary still answers.
        guarantees=(durability, snapshots),
        cluster_sizes=(3,),
        safe_settings=_list_safe_settings(options, nodes),
    )


def _list_guarantees(options: PostgresOptions) -> tuple[Guarantee, ...]:
    # A standby can catch up only if the primary has kept the log that it missed.
    retention = "wal_keep_segments" if options.is_older_than(13) else "wal_keep_size"
    log = {"wal_segment_mb": 1, "settings": {retention: 1024}}
    survives_power_failures = not any(map(options.turns_off, ("fsync", "full_page_writes")))
    serializable = promise_isolation("serializable", "serializable", _ISOLATION, **log)
    return (
        serializable,
        promise_isolation("repeatable read", "snapshot-isolation", _ISOLATION, **log),
        Guarantee(workload="set", system_options=log, source=f"{_MANUAL}/wal-reliability.html"),
        replace(serializable, name="serializable-registers", workload="rw-register"),
        # A standby lags, and may show commits in another order than the primary.
        Guarantee(
            name="standby-reads",
            workload="append",
            workload_options={"level": "read-atomic", "replica_read_ratio": 0.3},
            system_options={"isolation": "repeatable read", **log},
            cluster_sizes=(2, 3),
            source=f"{_MANUAL}/hot-standby.html",
        ),
        promise_isolation("read committed", "read-committed", _ISOLATION, **log),
        Guarantee(workload="cas-register", system_options=log, source=_ISOLATION),
        # The manual promises three times `wal_writer_delay`, or 600 ms. The rest is a margin.
        Guarantee(
            name="asynchronous-commit",
            workload="set",
            workload_options={"max_loss_age": "3s"},
            system_options={**log, "settings": {retention: 1024, "synchronous_commit": "off"}},
            cluster_sizes=(1,),
            extra_faults=CRASHES if survives_power_failures else ("kill",),
            source=f"{_MANUAL}/wal-async-commit.html",
        ),
    )


def _list_safe_settings(options: PostgresOptions, nodes: int) -> dict[str, SafeValues]:
    settings = list_client_settings(options) | _SAFE_SETTINGS
    settings["settings.max_wal_size"] = (f"{2 * options.wal_segment_mb}MB",)
    if nodes > 1:
        settings["settings.hot_standby_feedback"] = ("on",)
        settings["settings.wal_receiver_timeout"] = ("3s",)
    return settings


def _exclude_data_losses(options: PostgresOptions) -> dict[str, str]:
    excluded = {
        "corrupt-file": "Recovery takes a damaged record for the end of the log, and several "
        "kinds of files have no checksums."
    }
    for name, faults in (
        ("fsync", POWER_FAILURES),
        ("full_page_writes", POWER_FAILURES),
        ("synchronous_commit", (*CRASHES, *WRITE_FAILURES)),
    ):
        if options.turns_off(name):
            excluded |= dict.fromkeys(faults, f"Without `{name}`, a crash may lose commits.")
    return excluded
