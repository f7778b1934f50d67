"""Let the power failures of some generated plans undo unsynced changes to directories."""

from __future__ import annotations

from random import Random

from weaklink.harness.build.host_faults import lacks_fuse
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans.cluster_config import try_changes
from weaklink.nemesis.catalog import HostNeed, get_fault_type
from weaklink.nemesis.scenarios.single_faults import POWER_FAILURES

STRICT_PROBABILITY = 0.25  # A failure on a common file system is worth more, so most runs seek one.


def add_strict_directories(plan: Plan) -> Plan:
    """Return a generated plan, sometimes with `strict_directories` if its system is built for it.

    The random choice is separate from the others, and a value in the base plan takes precedence.
    """
    if Random(f"strict directories {plan.seed}").random() >= STRICT_PROBABILITY:
        return plan
    if not any(fault.name in POWER_FAILURES for fault in plan.nemesis):
        return plan
    current = ResolvedPlan(plan)
    if not may_have_strict_directories(current):
        return plan
    options = {"strict_directories": True, **plan.driver_options}
    return try_changes(current, driver_options=options).plan


def may_have_strict_directories(base: ResolvedPlan) -> bool:
    """Return whether the base plan, or else the search, sets `strict_directories` in some runs."""
    plan = base.plan
    if "strict_directories" in plan.driver_options:
        return bool(plan.driver_options["strict_directories"])
    if not (isinstance(base.system, ExternalSystem) and base.system.capabilities.syncs_directories):
        return False
    # Other hosts are not examined, so a plan says that they lack FUSE by excluding a disk fault.
    excluded = map(get_fault_type, plan.fuzz.excluded_faults.keys() - POWER_FAILURES)
    if any(HostNeed.WRITE_TRACKING in fault.needs for fault in excluded):
        return False
    return not lacks_fuse(plan)
