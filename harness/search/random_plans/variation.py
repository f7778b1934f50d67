"""The starting point of every generated plan: its base plan without faults."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.build.plan_loader import may_declare_guarantees
from weaklink.harness.interfaces.performance import LIMITS_CHECK
from weaklink.harness.plan.kind import STANDARD_KIND
from weaklink.harness.plan.schema import NO_THRESHOLDS, Plan
from weaklink.harness.results.campaign_stats import FUZZ_PLAN_PREFIX


def start_variation(base: Plan, seed: int) -> Plan:
    """Return a base plan under its generated name, without its faults and what depends on them."""
    return replace(
        base,
        name=name_variation(base),
        title=f"Generated from {base.name}",
        description=base.description if may_declare_guarantees(str(base.path)) else "",
        nemesis=(),
        excluded_episodes={},
        thresholds=NO_THRESHOLDS,
        limits=(),
        wait_until_ready=False,  # Faults during the start-up can reveal bugs too.
        expect={name: verdict for name, verdict in base.expect.items() if name != LIMITS_CHECK},
        seed=seed,
        test_count=1,
        path=None,
    )


def name_variation(base: Plan) -> str:
    """Return the name of the plans that are generated from `base`."""
    return FUZZ_PLAN_PREFIX + base.name


def is_paced_by_measurement(plan: Plan) -> bool:
    """Return whether the plans generated from `plan` depend on the measured failover time."""
    return not plan.driver.is_simulated and plan.kind == STANDARD_KIND
