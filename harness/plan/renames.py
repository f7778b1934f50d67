"""The table of deprecated and removed spellings in plans. rename_rules.py explains the rules."""

from __future__ import annotations

from weaklink.harness.plan.application_renames import REQUEST_RENAMES, SYSTEM_RENAMES
from weaklink.harness.plan.rename_rules import (
    RemovedOption,
    RenamedComponent,
    RenamedKey,
    RenamedValue,
    RenameRule,
    Rewrite,
    Scope,
)
from weaklink.harness.plan.yaml_source import Tree


def _unquote_number(node: Tree) -> str | None:
    """Convert a number that `weaklink maelstrom test` used to save as a string."""
    if not isinstance(node.value, str) or not node.value.replace(".", "", 1).isdecimal():
        return None
    node.value = float(node.value)
    return f"a quoted number is deprecated; use {node.value}"


def _negate(value: object) -> object:
    """Negate a boolean. Leave any other value for the validator to reject."""
    return not value if isinstance(value, bool) else value


def _integer_to_bool(value: object) -> object:
    return bool(value) if type(value) is int and value >= 0 else value


RENAMED_CHECKERS = {
    "lost": "lost-writes",
    "nodes": "node-crashes",
    "roles": "single-leader",
    "faults": "faults-applied",
}
_LOG_KEYS = {"never": "forbid", "except": "allow", "known": "builtin_patterns"}

_TOP_LEVEL: tuple[RenameRule, ...] = (
    RenamedKey(Scope.PLAN, "promises", "properties"),
    RenamedKey(Scope.PLAN, "require", "thresholds"),
    RenamedKey(Scope.PLAN, "thresholds.ok", "min_ok_ops"),
    RenamedKey(Scope.PLAN, "thresholds.during_faults", "min_ok_ops_during_faults"),
    RenamedKey(Scope.PLAN, "thresholds.faults", "all_faults_applied", _integer_to_bool),
    RenamedKey(Scope.PLAN, "witnesses", "pinned_clients"),
    RenamedKey(Scope.PLAN, "tune", "overrides"),
    RenamedKey(Scope.PLAN, "costs", "service_times"),
    RenamedKey(Scope.PLAN, "burst", "burst_on_role_change"),
    RenamedKey(Scope.PLAN, "recovery", "recovery_time"),
    RenamedKey(Scope.PLAN, "options", "driver_options"),
    *(
        RenamedKey(scope, f"{logs}.{old}", new)
        for scope in (Scope.PLAN, Scope.SYSTEM)
        for logs in ("logs", "logs.services.*")
        for old, new in _LOG_KEYS.items()
    ),
    # A user-defined workload may have a checker of its own that is called `lost`.
    *(
        RenamedKey(Scope.PLAN, f"expect.{old}", new, workloads=("set",) if old == "lost" else ())
        for old, new in RENAMED_CHECKERS.items()
    ),
    RenamedValue(Scope.PLAN, "checkers.**", "faults", RENAMED_CHECKERS["faults"]),
    *(RenamedKey(Scope.SERVICE, f"logs.{old}", new) for old, new in _LOG_KEYS.items()),
)


# Options of drivers.
_DRIVERS: tuple[RenameRule, ...] = (
    RenamedKey(Scope.PLAN, "driver_options.depth", "schedule_depth"),
    RenamedKey(Scope.PLAN, "driver_options.choices", "schedule_choices"),
    RenamedKey(Scope.PLAN, "driver_options.date", "start_time"),
    RenamedKey(Scope.PLAN, "driver_options.settle", "cooldown"),
    RenamedKey(Scope.PLAN, "driver_options.drift", "clock_drift"),
    RenamedKey(Scope.PLAN, "driver_options.skew", "clock_skew"),
    RenamedKey(Scope.PLAN, "driver_options.fabric", "network_backend"),
    RenamedKey(Scope.PLAN, "driver_options.disk", "disk_backend"),
    RenamedValue(Scope.PLAN, "driver_options.disk_backend", "own", "fuse"),
    RemovedOption(
        Scope.PLAN,
        "driver_options.disk_backend",
        "use `fuse`, which injects the same faults",
        value="lazyfs",
    ),
)


# Options of the bundled systems.
_SYSTEMS: tuple[RenameRule, ...] = (
    RenamedKey(Scope.SYSTEM, "spare", "spares", only=("raft", "zookeeper")),
    RenamedKey(Scope.SYSTEM, "ping", "heartbeat", only=("craq",)),
    RenamedKey(Scope.SYSTEM, "detect", "failure_timeout", only=("craq",)),
    RenamedKey(Scope.SYSTEM, "margin", "lease_margin", only=("craq",)),
    RenamedKey(Scope.SYSTEM, "session", "session_timeout", only=("craq",)),
)


# Options of the built-in databases.
_DATABASES: tuple[RenameRule, ...] = (
    RenamedKey(Scope.SYSTEM, "patience", "lock_timeout", only=("etcd",)),
)


# Names and options of workloads.
_WORKLOADS: tuple[RenameRule, ...] = (
    RenamedComponent(Scope.WORKLOAD, "robustness", "etcd-robustness"),
    RenamedKey(Scope.WORKLOAD, "read_share", "read_ratio"),
    RenamedKey(Scope.WORKLOAD, "put_share", "put_ratio"),
    RenamedKey(Scope.WORKLOAD, "poll_share", "poll_ratio"),
    RenamedKey(Scope.WORKLOAD, "cas_share", "cas_ratio"),
    RenamedKey(Scope.WORKLOAD, "hot_share", "hot_ratio"),
    RenamedKey(Scope.WORKLOAD, "most_parts", "max_txn_length"),
    RenamedKey(Scope.WORKLOAD, "most_writes", "max_writes_per_key"),
    RenamedKey(Scope.WORKLOAD, "most", "max_transfer", only=("bank",)),
    RenamedKey(Scope.WORKLOAD, "patience", "retry_timeout"),
    RenamedKey(Scope.WORKLOAD, "think", "think_time"),
    RenamedKey(Scope.WORKLOAD, "hold", "hold_time"),
    RenamedKey(Scope.WORKLOAD, "freeze", "pause_probability"),
    RenamedKey(Scope.WORKLOAD, "die", "crash_probability"),
    RenamedKey(Scope.WORKLOAD, "guard", "fencing", only=("lock",)),
    RenamedKey(
        Scope.WORKLOAD, "spread", "round_robin_reads", only=("register", "cas-register", "kv")
    ),
    RenamedKey(Scope.WORKLOAD, "spread", "random_node_ratio", only=("tree",)),
    Rewrite(Scope.WORKLOAD, "availability", _unquote_number, systems=("maelstrom",)),
)


# Names and options of faults.
# No service may have one of the old names, because the rules would rename it in `targets`.
RENAMED_TARGETS = {"that-node": "trigger-node", "expendable": "quorum-safe"}
_ROLLING = ("restart", "upgrade", "replace")
_FAULTS: tuple[RenameRule, ...] = (
    RenamedComponent(Scope.FAULT, "run", "exec"),
    RenamedComponent(Scope.FAULT, "member", "membership"),
    RenamedComponent(Scope.FAULT, "move", "move-shards"),
    RenamedKey(Scope.FAULT, "for", "duration"),
    RenamedKey(Scope.FAULT, "when", "trigger"),
    RenamedKey(Scope.FAULT, "after", "trigger_delay"),
    RenamedKey(Scope.FAULT, "from", "not_before"),
    RenamedKey(Scope.FAULT, "each", "node_interval", only=_ROLLING),
    RenamedKey(Scope.FAULT, "grace", "grace_period", only=(*_ROLLING, "restore")),
    RenamedKey(Scope.FAULT, "limit", "timeout", only=("exec",)),
    RenamedKey(Scope.FAULT, "late", "duplicate_delay", only=("packet", "slow")),
    RenamedKey(Scope.FAULT, "announced", "silent_wipe", convert=_negate, only=("kill", "corrupt")),
    RenamedKey(Scope.FAULT, "by", "delta", only=("bump-clock",)),
    *(
        RenamedValue(Scope.FAULT, "targets.**", old, new, in_text=True)
        for old, new in RENAMED_TARGETS.items()
    ),
)


RENAMES = (
    *SYSTEM_RENAMES,
    *_TOP_LEVEL,
    *_DRIVERS,
    *_SYSTEMS,
    *_DATABASES,
    *_WORKLOADS,
    *_FAULTS,
    *REQUEST_RENAMES,
)


def original_system_key(system: str, key: str) -> str:
    """Return the name that an option of a system had before any renaming."""
    rules = (
        rule for rule in RENAMES if isinstance(rule, RenamedKey) and rule.scope is Scope.SYSTEM
    )
    return next((rule.path for rule in rules if rule.new == key and system in rule.only), key)
