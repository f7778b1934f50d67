"""How a variant is planted: a built system with another class in it, and its entry in the table."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weaklink.harness.contracts.workload import CORRECT, LIVENESS, SAFETY, SeededVariant, copy_with

INVARIANTS = "invariants"  # what catches a variant by looking into the nodes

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
    """Makes a system's nodes also instances of `mixins`, with these parts (`store_type`, ...)."""

    def patch(system: Any) -> Any:
        return copy_with(
            system,
            node_type=make_subclass("Planted", (*mixins, system.node_type), **component_types),
        )

    return patch


def patch_state_machine(machine_type: type[Any]) -> SystemPatch:
    """Replaces the state machine of a system's nodes."""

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
    """A variant that breaks a promise, as the checker `caught_by` is to see under these plans; `options`
    are added to their system's."""
    return SeededVariant(description, SAFETY, patch, plans, caught_by, options)


def rare_bug(
    description: str, patch: SystemPatch, caught_by: str = "linearizable"
) -> SeededVariant:
    """A variant that breaks a promise only in situations that no plan was made for."""
    return SeededVariant(description, SAFETY, patch, (), caught_by)


def liveness_bug(
    description: str, patch: SystemPatch, *plans: str, caught_by: str = "", **options: Any
) -> SeededVariant:
    """A variant that only slows or stalls."""
    return SeededVariant(description, LIVENESS, patch, plans, caught_by, options)


def harmless_variant(description: str, patch: SystemPatch, *plans: str) -> SeededVariant:
    """A variant that keeps every promise, otherwise than usual."""
    return SeededVariant(description, CORRECT, patch, plans)
