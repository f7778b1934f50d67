"""Classify the faults of a plan."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.options import OptionPath
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.catalog import get_fault_type


def fault_kind(fault: str) -> str:
    """Return the kind of a fault, given its name in a plan.

    >>> fault_kind("torn-write"), fault_kind("slow"), fault_kind("kill"), fault_kind("mine:Flood")
    ('disk', 'packet', 'kill', 'fault')
    """
    return get_fault_type(fault).kind


def iter_known_faults(plan: Plan) -> Iterator[tuple[OptionPath, ComponentSpec, str]]:
    """Yield `(path in the plan, fault, fault kind)` for each fault that has a recognized name.

    The kind is a category such as "disk" or "clock".
    """
    from weaklink.nemesis.faults import REGISTRY

    for index, fault in enumerate(plan.nemesis):
        if fault.name in REGISTRY or is_import_path(fault.name):
            yield ("nemesis", index), fault, fault_kind(fault.name)
