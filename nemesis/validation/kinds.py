"""Classify the faults of a plan."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.options import OptionPath
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.actions import CUSTOM_FAULT, FAULT_ALIASES, FAULT_KINDS


def fault_kind(fault: str) -> str:
    """Return the kind of a fault, given its name in a plan.

    A fault that `FAULT_KINDS` does not list is user-defined or composite, and has the general kind.

    >>> fault_kind("torn-write"), fault_kind("slow"), fault_kind("kill"), fault_kind("mine:Flood")
    ('disk', 'packet', 'kill', 'fault')
    """
    name = FAULT_ALIASES.get(fault, fault)
    for kind in FAULT_KINDS:
        if name == kind.name or name in kind.start_ops:
            return kind.name
    return CUSTOM_FAULT


def iter_known_faults(plan: Plan) -> Iterator[tuple[OptionPath, ComponentSpec, str]]:
    """Yield `(path in the plan, fault, fault kind)` for each fault that has a recognized name.

    The kind is a category such as "disk" or "clock".
    """
    from weaklink.nemesis.faults import REGISTRY

    for index, fault in enumerate(plan.nemesis):
        if fault.name in REGISTRY or is_import_path(fault.name):
            yield ("nemesis", index), fault, fault_kind(fault.name)
