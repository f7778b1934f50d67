"""Helpers that patch classes into a built system, and declare seeded variants."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weaklink.harness.interfaces.workload import CORRECT, LIVENESS, SAFETY, SeededVariant, copy_with

INVARIANTS = "invariants"  # The check that inspects the nodes' internal state.

SystemPatch = Callable[[Any], Any]


def make_subclass(
    name: str, bases: tuple[type[Any], ...], /, **component_types: type[Any]
) -> type[Any]:
    """Create a subclass of `bases` that overrides the given class attributes.

    Raises:
        AttributeError: If no base has one of the attributes, so the override would have no effect.
    """
    for attribute in component_types:
        if not any(hasattr(base, attribute) for base in bases):
            raise AttributeError(f"{bases[-1].__name__} has no attribute {attribute!r} to override")
    return type(name, bases, dict(component_types))


def patch_node(*mixins: type[Any], **component_types: type[Any]) -> SystemPatch:
    """Return a patch that mixes `mixins` into the system's node class.

    Keyword arguments replace component classes of the node, such as `store_type`.
    """

    def patch(system: Any) -> Any:
        return copy_with(
            system,
            node_type=make_subclass("Planted", (*mixins, system.node_type), **component_types),
        )

    return patch


def patch_state_machine(machine_type: type[Any]) -> SystemPatch:
    """Return a patch that replaces the replicated state machine of the system's nodes."""

    def patch(system: Any) -> Any:
        return copy_with(system, machine_type=machine_type)

    return patch


def safety_bug(
    description: str,
    patch: SystemPatch,
    *plans: str,
    caught_by: str = "linearizable",
    **options: Any,
) -> SeededVariant:
    """Declare a variant that violates a safety guarantee.

    Args:
        description: What the variant does wrong, as shown in listings and tables.
        patch: Returns a copy of a built system with the bug applied.
        *plans: The names of the bundled plans that should expose the bug.
        caught_by: The check that is expected to detect the bug.
        **options: System options to set in those plans.
    """
    return SeededVariant(description, SAFETY, patch, plans, caught_by, options)


def rare_bug(
    description: str, patch: SystemPatch, caught_by: str = "linearizable"
) -> SeededVariant:
    """Declare a safety bug that no bundled plan targets, and that fuzzing should find."""
    return SeededVariant(description, SAFETY, patch, (), caught_by)


def liveness_bug(
    description: str, patch: SystemPatch, *plans: str, caught_by: str = "", **options: Any
) -> SeededVariant:
    """Declare a variant that slows or stalls the system. See `safety_bug` for the arguments."""
    return SeededVariant(description, LIVENESS, patch, plans, caught_by, options)


def harmless_variant(description: str, patch: SystemPatch, *plans: str) -> SeededVariant:
    """Declare a variant that behaves differently but satisfies every guarantee."""
    return SeededVariant(description, CORRECT, patch, plans)
