"""Let the fuzzer and the shrinker vary a fault that an optional package defines."""

from __future__ import annotations

from random import Random
from typing import Protocol

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.scenarios.timeline import Injection
from weaklink.nemesis.scenarios.traits import RunTraits


class FaultVariation(Protocol):
    """Derives other faults from one in a plan.

    Attributes:
        weight: How often the fuzzer samples this kind. The built-in kinds have 1 to 3.
    """

    weight: int

    def vary(self, fault: ComponentSpec, traits: RunTraits, rng: Random) -> Injection:
        """Return a random fault that resembles `fault`. The fuzzer gives it a schedule."""

    def simplify(self, fault: ComponentSpec) -> ComponentSpec:
        """Return a fault that the shrinker should try instead, or `fault` itself."""


FAULT_VARIATIONS = ExtensionPoint[FaultVariation]("FAULT_VARIATIONS")  # By the fault's name.
