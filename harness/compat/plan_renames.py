"""The table of deprecated and removed spellings in plans. rename_rules.py explains the rules."""

from __future__ import annotations

from weaklink.apps.intercept.steps import RENAMED_EFFECTS
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.compat.application_renames import REQUEST_RENAMES, SYSTEM_RENAMES
from weaklink.harness.compat.rename_rules import (
    RemovedOption,
    RenamedComponent,
    RenamedKey,
    RenamedValue,
    RenameRule,
    RenameScope,
    RewriteRule,
)
from weaklink.harness.plan.schema import SERVICES
from weaklink.harness.plan.yaml_source import PlanNode


def _unquote_number(node: PlanNode) -> str | None:
    """Convert a plan value such as the string "1.5" to a float, in place."""
    if not isinstance(node.value, str) or not node.value.replace(".", "", 1).isdecimal():
        return None
    node.value = float(node.value)
    return f"a quoted number is deprecated; use {node.value}"


def _drop_other_ports(service: PlanNode) -> str | None:
    if not service.child("other_ports"):
        return None
    del service.value["other_ports"]
    return "`other_ports` is deprecated, because all ports are intercepted; remove it"


def _reject_service_name(_service: PlanNode) -> None:
    """Reject a service that has a target's old name, which the rules would replace in `targets`."""
    raise OptionError((), "this name is reserved for a fault target", OptionCode.CONFLICT)


def _negate(value: object) -> object:
    """Negate a boolean. Leave any other value for the validator to reject."""
    return not value if isinstance(value, bool) else value


def _integer_to_bool(value: object) -> object:
    return bool(value) if type(value) is int and value >= 0 else value


_CHECKERS = {
    "lost": "lost-writes",
    "nodes": "node-crashes",
    "roles": "single-leader",
    "faults": "faults-applied",
}
_LOG_KEYS = {"never": "forbid", "except": "allow", "known": "builtin_patterns"}

_TOP_LEVEL: tuple[RenameRule, ...] = (
    RenamedKey(RenameScope.PLAN, "promises", "properties"),
    RenamedKey(RenameScope.PLAN, "require", "thresholds"),
    RenamedKey(RenameScope.PLAN, "thresholds.ok", "min_ok_ops"),
    RenamedKey(RenameScope.PLAN, "thresholds.during_faults", "min_ok_ops_during_faults"),
    RenamedKey(RenameScope.PLAN, "thresholds.faults", "all_faults_applied", _integer_to_bool),
    RenamedKey(RenameScope.PLAN, "witnesses", "pinned_clients"),
    RenamedKey(RenameScope.PLAN, "tune", "overrides"),
    RenamedKey(RenameScope.PLAN, "costs", "service_times"),
    RenamedKey(RenameScope.PLAN, "burst", "burst_on_role_change"),
    RenamedKey(RenameScope.PLAN, "recovery", "recovery_time"),
    RenamedKey(RenameScope.PLAN, "options", "driver_options"),
    *(
        RenamedKey(scope, f"{logs}.{old}", new)
        for scope in (RenameScope.PLAN, RenameScope.SYSTEM)
        for logs in ("logs", "logs.services.*")
        for old, new in _LOG_KEYS.items()
    ),
    # A user-defined workload may define an unrelated checker called `lost`.
    *(
        RenamedKey(
            RenameScope.PLAN, f"expect.{old}", new, workloads=("set",) if old == "lost" else ()
        )
        for old, new in _CHECKERS.items()
    ),
    RenamedValue(RenameScope.PLAN, "checkers.**", "faults", _CHECKERS["faults"]),
    *(RenamedKey(RenameScope.SERVICE, f"logs.{old}", new) for old, new in _LOG_KEYS.items()),
)


# Options of drivers.
_DRIVERS: tuple[RenameRule, ...] = (
    RenamedKey(RenameScope.PLAN, "driver_options.depth", "schedule_depth"),
    RenamedKey(RenameScope.PLAN, "driver_options.choices", "schedule_choices"),
    RenamedKey(RenameScope.PLAN, "driver_options.date", "start_time"),
    RenamedKey(RenameScope.PLAN, "driver_options.settle", "cooldown"),
    RenamedKey(RenameScope.PLAN, "driver_options.drift", "clock_drift"),
    RenamedKey(RenameScope.PLAN, "driver_options.skew", "clock_skew"),
    RenamedKey(RenameScope.PLAN, "driver_options.fabric", "network_backend"),
    RenamedKey(RenameScope.PLAN, "driver_options.disk", "disk_backend"),
    RenamedValue(RenameScope.PLAN, "driver_options.disk_backend", "own", "fuse"),
    RemovedOption(
        RenameScope.PLAN,
        "driver_options.disk_backend",
        "use `fuse`, which injects the same faults",
        value="lazyfs",
    ),
)


# Options of the bundled systems.
_SYSTEMS: tuple[RenameRule, ...] = (
    RenamedKey(RenameScope.SYSTEM, "spare", "spares", only=("raft", "zookeeper")),
    RenamedKey(RenameScope.SYSTEM, "ping", "heartbeat", only=("craq",)),
    RenamedKey(RenameScope.SYSTEM, "detect", "failure_timeout", only=("craq",)),
    RenamedKey(RenameScope.SYSTEM, "margin", "lease_margin", only=("craq",)),
    RenamedKey(RenameScope.SYSTEM, "session", "session_timeout", only=("craq",)),
    RewriteRule(RenameScope.PLAN, "system.services.*", _drop_other_ports, only=("compose",)),
)


# Options of the built-in databases.
_DATABASES: tuple[RenameRule, ...] = (
    RenamedKey(RenameScope.SYSTEM, "patience", "lock_timeout", only=("etcd",)),
)


# Names and options of workloads.
_WORKLOADS: tuple[RenameRule, ...] = (
    RenamedComponent(RenameScope.WORKLOAD, "robustness", "etcd-robustness"),
    RenamedKey(RenameScope.WORKLOAD, "read_share", "read_ratio"),
    RenamedKey(RenameScope.WORKLOAD, "put_share", "put_ratio"),
    RenamedKey(RenameScope.WORKLOAD, "poll_share", "poll_ratio"),
    RenamedKey(RenameScope.WORKLOAD, "cas_share", "cas_ratio"),
    RenamedKey(RenameScope.WORKLOAD, "hot_share", "hot_ratio"),
    RenamedKey(RenameScope.WORKLOAD, "most_parts", "max_txn_length"),
    RenamedKey(RenameScope.WORKLOAD, "most_writes", "max_writes_per_key"),
    RenamedKey(RenameScope.WORKLOAD, "most", "max_transfer", only=("bank",)),
    RenamedKey(RenameScope.WORKLOAD, "patience", "retry_timeout"),
    RenamedKey(RenameScope.WORKLOAD, "think", "think_time"),
    RenamedKey(RenameScope.WORKLOAD, "hold", "hold_time"),
    RenamedKey(RenameScope.WORKLOAD, "freeze", "pause_probability"),
    RenamedKey(RenameScope.WORKLOAD, "die", "crash_probability"),
    RenamedKey(RenameScope.WORKLOAD, "guard", "fencing", only=("lock",)),
    RenamedKey(
        RenameScope.WORKLOAD, "spread", "round_robin_reads", only=("register", "cas-register", "kv")
    ),
    RenamedKey(RenameScope.WORKLOAD, "spread", "random_node_ratio", only=("tree",)),
    RewriteRule(RenameScope.WORKLOAD, "availability", _unquote_number, systems=("maelstrom",)),
)


# Names and options of faults.
_TARGETS = {"that-node": "trigger-node", "expendable": "quorum-safe"}
_ROLLING = ("restart", "upgrade", "replace")
_FAULTS: tuple[RenameRule, ...] = (
    RenamedComponent(RenameScope.FAULT, "run", "exec"),
    RenamedComponent(RenameScope.FAULT, "member", "membership"),
    RenamedComponent(RenameScope.FAULT, "move", "move-shards"),
    RenamedKey(RenameScope.FAULT, "for", "duration"),
    RenamedKey(RenameScope.FAULT, "when", "trigger"),
    RenamedKey(RenameScope.FAULT, "after", "trigger_delay"),
    RenamedKey(RenameScope.FAULT, "from", "not_before"),
    RenamedKey(RenameScope.FAULT, "each", "node_interval", only=_ROLLING),
    RenamedKey(RenameScope.FAULT, "grace", "grace_period", only=(*_ROLLING, "restore")),
    RenamedKey(RenameScope.FAULT, "limit", "timeout", only=("exec",)),
    RenamedKey(RenameScope.FAULT, "late", "duplicate_delay", only=("packet", "slow")),
    RenamedKey(
        RenameScope.FAULT, "announced", "silent_wipe", convert=_negate, only=("kill", "corrupt")
    ),
    *(
        RenamedValue(RenameScope.FAULT, "effect", old, new, only=("http", "step"))
        for old, new in RENAMED_EFFECTS.items()
    ),
    RenamedKey(RenameScope.FAULT, "by", "delta", only=("bump-clock",)),
    *(
        RenamedValue(RenameScope.FAULT, "targets.**", old, new, in_text=True)
        for old, new in _TARGETS.items()
    ),
    *(
        RewriteRule(
            RenameScope.PLAN, f"system.services.{old}", _reject_service_name, only=(SERVICES,)
        )
        for old in _TARGETS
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
