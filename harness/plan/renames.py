"""The table of deprecated and removed spellings in plans. rename_rules.py explains the rules."""

from __future__ import annotations

from weaklink.harness.plan.rename_rules import (
    RemovedOption,
    RenamedComponent,
    RenamedKey,
    RenamedValue,
    RenameRule,
    Scope,
)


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
    RemovedOption(Scope.PLAN, "driver_options.disk", "use `own`, the FUSE backend", value="lazyfs"),
)


# Options of the bundled systems.
_SYSTEMS: tuple[RenameRule, ...] = ()


# Options of the built-in databases.
_DATABASES: tuple[RenameRule, ...] = (
    RenamedKey(Scope.SYSTEM, "patience", "lock_timeout", only=("etcd",)),
)


# Names and options of workloads.
_WORKLOADS: tuple[RenameRule, ...] = ()


# Names and options of faults.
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
    RenamedValue(Scope.FAULT, "targets.**", "that-node", "trigger-node", in_text=True),
    RenamedValue(Scope.FAULT, "targets.**", "expendable", "quorum-safe", in_text=True),
)


RENAMES = (*_TOP_LEVEL, *_DRIVERS, *_SYSTEMS, *_DATABASES, *_WORKLOADS, *_FAULTS)
