"""How the fuzzer and the shrinker vary an `http` fault."""

from __future__ import annotations

from random import Random
from typing import Any

from weaklink.apps.intercept.steps import REPEATABLE_EFFECTS, StepEffect
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.runtime.link_selector import SELECTOR_KEYS
from weaklink.nemesis.scenarios.fault_variation import FaultVariation
from weaklink.nemesis.scenarios.timeline import Failovers, Injection
from weaklink.nemesis.scenarios.traits import RunTraits

HTTP_SCOPE_KEYS = frozenset({*SELECTOR_KEYS, "method", "path"})


class HttpVariation(FaultVariation):
    """Changes what happens to the requests that a fault selects, but not the selection."""

    weight = 3

    def vary(self, fault: ComponentSpec, traits: RunTraits, rng: Random) -> Injection:
        """Sample an effect and a probability."""
        scope = {name: value for name, value in fault.options.items() if name in HTTP_SCOPE_KEYS}
        effect = rng.choice(REPEATABLE_EFFECTS)
        varied: dict[str, Any] = {"effect": effect.value, "probability": rng.choice((0.1, 0.5, 1))}
        if effect is StepEffect.ERROR:
            varied["status"] = rng.choice((429, 500, 503))
        elif effect in (StepEffect.DELAY_REPLY, StepEffect.HOLD):
            varied["delay"] = Failovers(traits.sample_duration(rng, 50, 10_000))
        return Injection("http", scope | varied)

    def simplify(self, fault: ComponentSpec) -> ComponentSpec:
        """Remove the `probability`, so that fewer requests suffice to fail."""
        options = {name: value for name, value in fault.options.items() if name != "probability"}
        return ComponentSpec(fault.name, options)


HTTP_VARIATION = HttpVariation()
