"""Let each kind of plan offer its own faults to the fuzzer."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.plan.kind import PlanKind, load_class
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans.run_traits import TrafficSource


class FuzzSupport:
    """Tells the fuzzer about the base plans of one kind. This class describes standard plans."""

    def record_traffic(
        self, plans: Sequence[Plan], executor: ExecutorConfig
    ) -> tuple[Mapping[str, TrafficSource], Sequence[Gap]]:
        """Find out what the systems of the `plans` do, before the campaign's first run.

        Returns:
            Their traffic by the plan's name, and a gap for each plan that could not be recorded.
        """
        return {}, ()

    def is_optional(self, plan: Plan, operation: str) -> bool:
        """Return whether a campaign may pass although this operation never succeeded."""
        return False


def get_fuzz_support(kind: PlanKind) -> FuzzSupport:
    """Return the support for the plans of one kind."""
    return load_class(kind.fuzz_support, FuzzSupport)()
