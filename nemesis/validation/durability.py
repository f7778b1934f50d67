"""Restrict the faults of a system that is not durable, whose nodes cannot return."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.catalog import KILL, get_fault_type
from weaklink.nemesis.runtime.triggers import START_KEYS
from weaklink.nemesis.tolerance import RESTARTS_WITH_DATA

_NO_RETURN = "with `durable: false`, a node that has stopped does not return"


def stops_nodes_for_good(fault: ComponentSpec, system: System) -> bool:
    """Return whether a plan's entry kills nodes that are then never restarted."""
    return not system.capabilities.is_durable and get_fault_type(fault.name, fault.options) is KILL


def find_durability_errors(plan: Plan, system: System) -> Iterator[OptionError]:
    """Yield an error for each part of a plan that would restart a node without its state."""
    if system.capabilities.is_durable:
        return
    final_labels = []
    for index, fault in enumerate(plan.nemesis):
        options = fault.options
        heals = options.get("heals")
        problem = ""
        if stops_nodes_for_good(fault, system):
            final_labels.append(options.get("label"))
            if "episode" not in options or not START_KEYS.isdisjoint(options):
                problem = "give this fault an `episode`, and no schedule"
        elif get_fault_type(fault.name, options).name in RESTARTS_WITH_DATA:
            problem = f"remove `{fault.name}`, which restarts nodes"
        elif isinstance(heals, list | tuple) and any(label in final_labels for label in heals):
            problem = "a `kill` cannot be healed"
        if problem:
            yield OptionError(("nemesis", index), f"{_NO_RETURN}: {problem}", OptionCode.CONFLICT)
    for entry in plan.fuzz.list_tolerated():
        if entry.fault in RESTARTS_WITH_DATA:
            message = f"{_NO_RETURN}: remove `{entry.fault}`, which restarts nodes"
            yield OptionError(("fuzz", "tolerated_faults"), message, OptionCode.CONFLICT)
