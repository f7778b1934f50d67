"""The table of deprecated and removed spellings in plans. rename_rules.py explains the rules."""

from __future__ import annotations

from weaklink.harness.plan.rename_rules import RenameRule

_TOP_LEVEL: tuple[RenameRule, ...] = ()


# Options of drivers.
_DRIVERS: tuple[RenameRule, ...] = ()


# Options of the bundled systems.
_SYSTEMS: tuple[RenameRule, ...] = ()


# Names and options of workloads.
_WORKLOADS: tuple[RenameRule, ...] = ()


# Names and options of faults.
_FAULTS: tuple[RenameRule, ...] = ()


RENAMES = (*_TOP_LEVEL, *_DRIVERS, *_SYSTEMS, *_WORKLOADS, *_FAULTS)
