"""Run a plan in a subprocess when the current process is not suitable."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.hosts import unshare
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.built_plan import BuiltPlan, as_plan
from weaklink.harness.runner.process_pool import carry_out
from weaklink.systems import REGISTRY

R = TypeVar("R")


def patience(plan: Plan) -> float:
    """Seconds after which nobody waits for a run any more."""
    return 300 + 5 * (plan.time_limit + plan.recovery_time) / SECOND


def with_rights(do: Callable[[Plan | BuiltPlan], R], runnable: Plan | BuiltPlan) -> R:
    """`do(plan)`; in a process of its own, where only such a one may make the networks that the
    plan's nodes are to have. Raises what it raises, and InfrastructureError where that process
    ends."""
    plan = as_plan(runnable)
    is_bundled = plan.system.name in REGISTRY
    is_here = plan.hosts == "namespaces" or (plan.hosts == "local" and not is_bundled)
    is_at_hand = plan.system.name.startswith("__main__:")  # which another process cannot import
    if plan.driver.deterministic or not is_here or is_at_hand or not unshare.may_take_rights():
        return do(runnable)
    return apart(do, plan)


def apart(do: Callable[[Plan], R], plan: Plan) -> R:
    """`do(plan)` in a process of its own. Raises what it raises, and InfrastructureError where that
    process ends."""
    ((_, _, came),) = carry_out(do, [plan], 1, patience)
    if isinstance(came, InfrastructureError):
        raise came
    return came
