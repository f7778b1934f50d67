"""Load a system that a test starts and uses directly, without a workload."""

from __future__ import annotations

from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.build.driver_validation import check_driver
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.system_config import locate_errors
from weaklink.harness.interfaces.client_protocol import SupportsClientProtocol
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.parser import PlanDraft
from weaklink.harness.plan.schema import Plan


def load_system(draft: PlanDraft) -> tuple[Plan, System]:
    """Load the system of a plan, which need not have a workload, and import what it names.

    Raises:
        PlanError: If the system is invalid, or a test could not connect to it.
    """
    draft.keep_only_system()
    parsed = draft.parse()
    plan = parsed.plan or parsed.require_valid()
    resolved = ResolvedPlan(plan, system_only=True)
    system = resolved.valid_system
    parsed.require_valid(locate_errors(plan, [*resolved.errors, *check_driver(plan, system)]))
    name = plan.system.name
    if isinstance(system, SupportsClientProtocol):
        if plan.driver is DriverMode.SIM:
            message = f'{name!r} accepts connections only when it runs live; pass "driver=live"'
            parsed.require_valid([OptionError(("driver",), message, OptionCode.UNSUPPORTED)])
    elif not isinstance(system, ExternalSystem):
        message = (
            f"{name!r} has no URLs; only programs, services, databases and zookeeper can be started"
        )
        parsed.require_valid([OptionError(("system",), message, OptionCode.UNSUPPORTED)])
    assert system is not None
    return plan, system
