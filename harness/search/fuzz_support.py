"""Let each kind of plan offer its own faults to the fuzzer."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.plan.kind import PlanKind, load_class
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans.fault_schedules import SamplerFactory


class FuzzSupport:
    """Tells the fuzzer about the base plans of one kind. This class describes standard plans."""

    def prepare_samplers(
        self, plans: Sequence[Plan], executor: ExecutorConfig
    ) -> tuple[Mapping[str, SamplerFactory], Sequence[Gap]]:
        """Find out which faults suit the `plans`, before the campaign's first run.

        Returns:
            What replaces `FaultSampler`, by the plan's name, and a gap for each plan whose faults
                could not be determined.
        """
        return {}, ()

    def is_optional(self, plan: Plan, operation: str) -> bool:
        """Return whether a campaign may pass although this operation never succeeded."""
        return False


def get_fuzz_support(kind: PlanKind) -> FuzzSupport:
    """Return the support for the plans of one kind."""
    return load_class(kind.fuzz_support, FuzzSupport)()
