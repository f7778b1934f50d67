"""Find the type of each fault of a plan."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.options import OptionPath
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.catalog import DataEffect, FaultType, get_fault_type


def iter_known_faults(plan: Plan) -> Iterator[tuple[OptionPath, ComponentSpec, FaultType]]:
    """Yield the path in the plan, the entry and the type of each fault with a recognized name."""
    from weaklink.nemesis.faults import REGISTRY

    for index, fault in enumerate(plan.nemesis):
        if fault.name in REGISTRY or is_import_path(fault.name):
            yield ("nemesis", index), fault, get_fault_type(fault.name)


def has_data_effect(plan: Plan, effect: DataEffect) -> bool:
    """Return whether a fault of the plan has this effect on the data of its nodes."""
    types = (get_fault_type(fault.name, fault.options) for fault in plan.nemesis)
    return any(fault.data_effect is effect for fault in types)
