"""List the built-in components that a plan can name, without importing them."""

from __future__ import annotations

from collections.abc import Iterable

from weaklink import checker, systems, workloads
from weaklink.checker.lookup import list_model_names
from weaklink.nemesis.faults import REGISTRY as FAULTS


def list_component_names() -> Iterable[tuple[str, list[str]]]:
    """Yield a category, such as "systems" or "faults", with the names available in it."""
    yield "systems", list(systems.REGISTRY)
    yield "databases", list(systems.EXTERNAL_SYSTEMS)
    yield "workloads", list(workloads.REGISTRY)
    yield "faults", list(FAULTS)
    yield "checkers", ["linearizable", *checker.REGISTRY]
    yield "models", list_model_names()
