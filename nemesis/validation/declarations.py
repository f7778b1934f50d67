"""Combine the faults that a plan declares under `fuzz` with those that its system declares."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, SystemCapabilities
from weaklink.harness.plan.fuzz_options import FuzzOptions
from weaklink.nemesis.actions import MAINTENANCE, PREPARE_JOIN, TRANSFER
from weaklink.nemesis.catalog import STANDARD_FAULTS
from weaklink.nemesis.tolerance import NO_LIMIT, FaultLimit

_FAULTS_BY_OPERATION = {
    PREPARE_JOIN: ("membership", "replace"),
    TRANSFER: ("transfer",),
    MAINTENANCE: ("maintenance",),
}


def list_default_faults(system: System) -> list[str]:
    """Return the faults that a system must tolerate if it declares none.

    These are the standard faults, and a program's own cluster operations.
    """
    names = list(STANDARD_FAULTS)
    if isinstance(system, ExternalSystem):
        for operation, faults in _FAULTS_BY_OPERATION.items():
            if operation in system.admin_operations:
                names += faults
    return names


def add_plan_faults(system: System, options: FuzzOptions) -> SystemCapabilities:
    """Return the system's capabilities with the plan's declarations, which take precedence."""
    capabilities = system.capabilities
    tolerated = dict(capabilities.tolerated_faults)
    excluded = dict(capabilities.excluded_faults)
    if options.tolerated_faults and not tolerated:
        tolerated = dict.fromkeys(list_default_faults(system), NO_LIMIT)
    for entry in options.list_tolerated():
        excluded.pop(entry.fault, None)
        tolerated[entry.fault] = FaultLimit(
            minority_only=entry.minority_only,
            max_clock_step=entry.max_clock_step,
            files=entry.files,
            modes=entry.modes,
        )
    excluded.update(options.excluded_faults)
    tolerated = {name: limit for name, limit in tolerated.items() if name not in excluded}
    return replace(capabilities, tolerated_faults=tolerated, excluded_faults=excluded)
