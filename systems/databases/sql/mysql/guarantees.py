"""What the manuals of MySQL, MariaDB and Galera guarantee."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues, SettingRange
from weaklink.nemesis.tolerance import FaultLimit
from weaklink.systems.databases.guarantees import (
    CRASHES,
    MEMBER_CHANGES,
    POWER_FAILURES,
    SERVER_FAULTS,
    WALL_CLOCK_TIMERS,
    declare_faults,
    exclude_quorum_losses,
)
from weaklink.systems.databases.sql.guarantees import (
    ONLY_PRIMARY,
    list_client_settings,
    promise_isolation,
)
from weaklink.systems.databases.sql.mysql.options import MariaDbOptions
from weaklink.systems.databases.sql.operations import get_checked_level

_MYSQL_ISOLATION = (
    "https://dev.mysql.com/doc/refman/8.4/en/innodb-transaction-isolation-levels.html"
)
_MARIADB_ISOLATION = "https://mariadb.com/kb/en/set-transaction/"
_INNODB_VARIABLES = (
    "https://mariadb.com/docs/server/server-usage/storage-engines/innodb/innodb-system-variables"
)
_MYSQL_SERIALIZABLE = promise_isolation("serializable", "serializable", _MYSQL_ISOLATION)
_MYSQL_GUARANTEES = (
    _MYSQL_SERIALIZABLE,
    Guarantee(workload="set", source="https://dev.mysql.com/doc/refman/8.4/en/mysql-acid.html"),
    # Writes bypass the snapshot, so `append` may see "a state that never existed". In `bank`, the
    # transactions that read do not write, and must see one snapshot.
    Guarantee(
        name="repeatable-read",
        workload="bank",
        system_options={"isolation": "repeatable read"},
        source=_MYSQL_ISOLATION,
    ),
    promise_isolation("read committed", "read-committed", _MYSQL_ISOLATION),
    Guarantee(workload="cas-register", source=_MYSQL_ISOLATION),
    # Unlike an append, most of these writes keep the size of the row, and happen in place.
    replace(_MYSQL_SERIALIZABLE, name="serializable-registers", workload="rw-register"),
)
_MARIADB_DURABILITY = Guarantee(
    workload="set", source=f"{_INNODB_VARIABLES}#innodb_flush_log_at_trx_commit"
)
_MARIADB_SNAPSHOTS = promise_isolation(
    "repeatable read",
    "snapshot-isolation",
    f"{_INNODB_VARIABLES}#innodb_snapshot_isolation",
    settings={"innodb_snapshot_isolation": True},
)
_MARIADB_GUARANTEES = (
    promise_isolation("serializable", "serializable", _MARIADB_ISOLATION),
    _MARIADB_DURABILITY,
    _MARIADB_SNAPSHOTS,
    promise_isolation("read committed", "read-committed", _MARIADB_ISOLATION),
    Guarantee(workload="cas-register", source=_MARIADB_ISOLATION),
)
_GALERA_GUARANTEES = (
    _MARIADB_DURABILITY,
    _MARIADB_SNAPSHOTS,
    Guarantee(
        workload="register",
        system_options={"settings": {"wsrep_sync_wait": 15}},
        source="https://mariadb.com/kb/en/galera-cluster-system-variables/#wsrep_sync_wait",
    ),
)
_INNODB_SETTINGS: dict[str, SafeValues] = {
    "settings.innodb_buffer_pool_size": ("24M",),
    "settings.innodb_max_dirty_pages_pct": (1,),
    "settings.innodb_purge_batch_size": (10,),
    "settings.innodb_adaptive_hash_index": ("on", "off"),
    "settings.innodb_file_per_table": ("off",),
    "settings.innodb_lock_wait_timeout": (1,),
}


def declare_mysql(
    capabilities: ExternalCapabilities, options: MariaDbOptions, nodes: int
) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults of a source with `nodes - 1` replicas."""
    settings = list_client_settings(options) | _INNODB_SETTINGS
    settings |= {
        "settings.loose_innodb_redo_log_capacity": ("8M",),  # Versions before 8.0.30 ignore it.
        "settings.max_binlog_size": ("32K", "256K"),
        "settings.binlog_group_commit_sync_delay": SettingRange(100, 5000),
        "settings.binlog_row_image": ("minimal", "noblob"),
        "settings.binlog_transaction_compression": ("on",),
        "settings.binlog_cache_size": (4096,),
        "settings.binlog_order_commits": ("off",),
        "settings.innodb_change_buffering": ("all", "none"),
        "settings.innodb_page_size": ("8K",),
        "settings.innodb_max_undo_log_size": ("10M",),
        "settings.innodb_purge_rseg_truncate_frequency": (1,),
        # With these, even a small table's indexes are built in several pieces.
        "settings.innodb_sort_buffer_size": ("64K",),
        "settings.loose_innodb_ddl_buffer_size": ("128K",),
        "settings.innodb_fill_factor": (20,),
    }
    excluded = _exclude_data_losses(options)
    if nodes > 1:
        settings["settings.replica_parallel_workers"] = (1, 8)
        settings["settings.max_relay_log_size"] = ("32K",)
        excluded["io-error"] = "A replica that cannot write stops until an operator restarts it."
    if str(options.settings.get("sync_binlog", 1)) != "1":
        excluded |= dict.fromkeys(
            (*POWER_FAILURES, "io-error"), "Without `sync_binlog: 1`, commits may be lost."
        )
    return replace(
        declare_faults(capabilities, SERVER_FAULTS, excluded, WALL_CLOCK_TIMERS),
        isolation_level=_get_innodb_level(options),
        fails_over=False,
        guarantees=_MYSQL_GUARANTEES,
        cluster_sizes=(1, 2),
        safe_settings=settings,
    )


def declare_mariadb(
    capabilities: ExternalCapabilities, options: MariaDbOptions
) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults of a single MariaDB server."""
    settings = list_client_settings(options) | _INNODB_SETTINGS
    settings["settings.innodb_log_file_size"] = ("4M",)
    excluded = _exclude_data_losses(options)
    return replace(
        declare_faults(capabilities, SERVER_FAULTS, excluded, WALL_CLOCK_TIMERS),
        isolation_level=_get_innodb_level(options),
        guarantees=_MARIADB_GUARANTEES,
        cluster_sizes=(1,),
        safe_settings=settings,
    )


def declare_galera(
    capabilities: ExternalCapabilities, options: MariaDbOptions, nodes: int
) -> ExternalCapabilities:
    """Add the guarantees, safe settings and faults of a Galera cluster with this many nodes."""
    settings = list_client_settings(options) | _INNODB_SETTINGS
    settings["settings.wsrep_slave_threads"] = (4,)
    settings["settings.wsrep_provider_options"] = ("gcs.fc_limit=2", "gcs.fc_limit=500")
    excluded = exclude_quorum_losses(nodes) | _exclude_data_losses(options)
    excluded |= dict.fromkeys(
        (*MEMBER_CHANGES, "silent-wipe", "pause", "io-error"),
        "A node exits by design if its state transfer is interrupted, and must be restarted.",
    )
    minority = FaultLimit(
        description="Only a minority may be down. Otherwise an operator may have to bootstrap the "
        "cluster again.",
        minority_only=True,
    )
    limits = WALL_CLOCK_TIMERS | dict.fromkeys((*CRASHES, "restart"), minority)
    return replace(
        declare_faults(capabilities, (*SERVER_FAULTS, *MEMBER_CHANGES), excluded, limits),
        isolation_level=_get_galera_level(options),
        has_stale_reads=nodes > 1,  # A node reads before it has applied the others' commits.
        guarantees=_GALERA_GUARANTEES,
        cluster_sizes=(3, 5),
        safe_settings=settings,
    )


def _get_innodb_level(options: MariaDbOptions) -> str:
    return get_checked_level(options.isolation, has_snapshot_isolation=_has_snapshots(options))


def _get_galera_level(options: MariaDbOptions) -> str:
    """Return the level of a cluster, whose nodes share no locks, and may serve stale reads."""
    if options.isolation in ("read uncommitted", "read committed"):
        return _get_innodb_level(options)
    if _has_snapshots(options):
        return "snapshot-isolation,strong-read-committed"
    return "strong-read-committed"


def _has_snapshots(options: MariaDbOptions) -> bool:
    settings = {name.replace("-", "_"): value for name, value in options.settings.items()}
    return str(settings.get("innodb_snapshot_isolation")).lower() in ("on", "true", "1")


def _exclude_data_losses(options: MariaDbOptions) -> dict[str, str]:
    excluded = {
        "silent-wipe": ONLY_PRIMARY,
        "corrupt-file": "InnoDB stops at a damaged page, and needs a backup to recover.",
        "fill-disk": "The server retries a write only once a minute, and replication may stop "
        "until an operator restarts it.",
    }
    flush = str(options.settings.get("innodb_flush_log_at_trx_commit", 1))
    if flush in ("0", "2"):
        excluded |= dict.fromkeys(
            (*(CRASHES if flush == "0" else POWER_FAILURES), "io-error"),
            f"With `innodb_flush_log_at_trx_commit: {flush}`, recent commits may be lost.",
        )
    return excluded
