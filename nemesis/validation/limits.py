"""Compare a plan's faults with those that its system declares to tolerate."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import convert_options
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.actions import QUORUM_SAFE, TRIGGER_NODE
from weaklink.nemesis.catalog import STROBE_CLOCK, DataEffect, get_declared_name, get_fault_type
from weaklink.nemesis.faults.clock import BumpClockOptions, StrobeClockOptions
from weaklink.nemesis.targets import parse_targets
from weaklink.nemesis.validation.durability import stops_nodes_for_good

_MINORITY_TARGETS = ("one", "minority", "minority-third", QUORUM_SAFE)


def may_destroy_data(plan: Plan, system: System | None) -> bool:
    """Return whether a correct system may stop for good under the plan's faults.

    That is so if a fault loses data in a way that the system does not declare to tolerate, or on
    half of its nodes at once. `QuorumGuard` keeps smaller losses from adding up. `system` is None
    if it is user code that has not been imported.
    """
    return any(_destroys_too_much(fault, system) for fault in plan.nemesis)


def warn_untolerated_faults(plan: Plan, system: System) -> Iterator[RunNote]:
    """Yield a note for each kind of fault that exceeds what the system declares to tolerate."""
    capabilities = system.capabilities
    if not capabilities.tolerated_faults:
        return
    promised: set[str] = set()
    for guarantee in capabilities.guarantees:
        has_options = guarantee.workload_options.keys() <= plan.workload.options.keys()
        if guarantee.workload == plan.workload.name and has_options:
            promised.update(guarantee.extra_faults)
    problems = {}
    for fault in plan.nemesis:
        if stops_nodes_for_good(fault, system):
            continue
        name = get_declared_name(fault.name, fault.options)
        limit = capabilities.tolerated_faults.get(name)
        if name in capabilities.excluded_faults and name not in promised:
            problems[name] = f"in this configuration. {capabilities.excluded_faults[name]}"
        elif limit and (
            _destroys_too_much(fault, system) or _jumps_further(fault, limit.max_clock_step)
        ):
            problems[name] = f"to this extent. {limit.description}"
    for name, problem in problems.items():
        message = f"{system.name} does not tolerate {name} {problem}".rstrip(". ")
        yield RunNote(NoteCode.FAULT_NOT_TOLERATED, message)


def _jumps_further(fault: ComponentSpec, max_step: Nanos | None) -> bool:
    if max_step is None:
        return False
    if fault.name == STROBE_CLOCK.name:
        return abs(convert_options(StrobeClockOptions, fault.options).delta) > max_step
    options = convert_options(BumpClockOptions, fault.options)
    return options.delta is UNSET or abs(options.delta) + (options.jitter or 0) > max_step


def _destroys_too_much(fault: ComponentSpec, system: System | None) -> bool:
    fault_type = get_fault_type(fault.name, fault.options)
    if fault_type.data_effect is not DataEffect.ERASES_SILENTLY:
        return False
    name = fault_type.name
    if system is None or name not in system.capabilities.tolerated_faults:
        return True
    limit = system.capabilities.tolerated_faults[name]
    small_targets = {*_MINORITY_TARGETS, *system.nodes, "head", "middle", "tail"}
    if not (limit.replicas_only and system.managers):
        small_targets |= {*system.roles, *system.managers, TRIGGER_NODE}
    max_minority = max(1, (len(system.nodes) - 1) // 2)
    for target in parse_targets(fault.options):
        names = list(map(str, target.names))
        if not small_targets.issuperset(names) or len(names) > max_minority:
            return True
    return False
