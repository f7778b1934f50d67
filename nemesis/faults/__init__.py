"""The built-in faults, by their names in a plan.

An entry of a plan's `nemesis` list is `{fault: NAME, ...options}`. `REGISTRY[NAME]` takes the
fault's options struct and returns a `FaultDefinition`, which nemesis/schedule/ schedules.
The factories are listed in nemesis/catalog.py. A run imports only the faults of its plan.

nemesis/targets.py parses `targets`, `groups` and `links` into one type, `Target`.
`LinkResolver` turns it into directed links, so a network fault only says what happens on them. A
fault that follows another gets its generator when `chains` sees the other's report.
`ProgramMembers` orders a node's removal, wipe and return, for every fault that changes members.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.nemesis.catalog import FAULT_ALIASES, FAULT_TYPES
from weaklink.nemesis.faults.options import FaultDefinition

IMPORT_PATHS = {name: fault.factory for name, fault in FAULT_TYPES.items() if fault.factory}
IMPORT_PATHS |= {alias: IMPORT_PATHS[name] for alias, name in FAULT_ALIASES.items()}
REGISTRY: ExtensionPoint[Callable[[Any], FaultDefinition]] = ExtensionPoint("FAULTS", IMPORT_PATHS)
