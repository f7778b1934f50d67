"""The shrink pass that removes spellings. A step that has none left returns to its default."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.harness.build.safe_settings import change_settings, omit_settings
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans.features import SPELLINGS, list_spellings
from weaklink.harness.search.shrink.deletion import ProbabilisticDeletion, normalize_weights
from weaklink.harness.search.shrink.failing_run import FailingRun

COUNTEREXAMPLE_WEIGHT = 5  # The same as for the keys of the counterexample among operations.


class SpellingDeletion(ProbabilisticDeletion):
    """Deletes spellings, first those that no operation of the counterexample has used."""

    def __init__(self) -> None:
        super().__init__(SPELLINGS, _estimate_priors)

    def get_items(self, plan: Plan) -> Sequence[str]:
        """Return the names of the plan's spellings."""
        return list_spellings(plan)

    def with_items(self, plan: Plan, items: Sequence[str]) -> Plan:
        """Return the plan with these spellings."""
        if items:
            return replace(plan, system=change_settings(plan.system, {SPELLINGS: list(items)}))
        return replace(plan, system=omit_settings(plan.system, [SPELLINGS]))


def _estimate_priors(run: FailingRun) -> list[float]:
    calls = [run.history.calls[index] for index in run.counterexample]
    used = {name for call in calls for name in call.last_op.spellings}
    weights = [COUNTEREXAMPLE_WEIGHT if name in used else 1 for name in list_spellings(run.plan)]
    return normalize_weights(weights, expected_count=0.8)
