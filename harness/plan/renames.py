"""The table of deprecated and removed spellings in plans. rename_rules.py explains the rules."""

from __future__ import annotations

from weaklink.harness.plan.rename_rules import (
    RenamedComponent,
    RenamedKey,
    RenamedValue,
    RenameRule,
    Scope,
)


def _negate(value: object) -> object:
    """Negate a boolean. Leave any other value for the validator to reject."""
    return not value if isinstance(value, bool) else value


_TOP_LEVEL: tuple[RenameRule, ...] = ()


# Options of drivers.
_DRIVERS: tuple[RenameRule, ...] = ()


# Options of the bundled systems.
_SYSTEMS: tuple[RenameRule, ...] = ()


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


RENAMES = (*_TOP_LEVEL, *_DRIVERS, *_SYSTEMS, *_WORKLOADS, *_FAULTS)
