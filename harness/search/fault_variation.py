"""Let the fuzzer and the shrinker vary a fault that an optional package defines."""

from __future__ import annotations

from random import Random
from typing import Any, Protocol

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.plan.schema import ComponentSpec


class TimingSampler(Protocol):
    """Samples times that suit the system under test."""

    def sample_schedule(self) -> dict[str, Any]:
        """Sample the options that say when a fault starts and ends."""

    def sample_duration_ms(self, low: float, high: float) -> float:
        """Sample a duration in milliseconds from `low` to roughly `high`."""


class FaultVariation(Protocol):
    """Derives other faults from one in a plan.

    Attributes:
        weight: How often the fuzzer samples this kind. The built-in kinds have 1 to 3.
    """

    weight: int

    def vary(self, fault: ComponentSpec, timing: TimingSampler, rng: Random) -> ComponentSpec:
        """Return a random fault that resembles `fault`, with a new schedule."""

    def simplify(self, fault: ComponentSpec) -> ComponentSpec:
        """Return a fault that the shrinker should try instead, or `fault` itself."""


FAULT_VARIATIONS = ExtensionPoint[FaultVariation]("FAULT_VARIATIONS")  # By the fault's name.
