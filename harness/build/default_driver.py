"""Choose the driver of a plan that names none."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.parser import ParsedPlan
from weaklink.harness.plan.schema import Plan
from weaklink.systems import EXTERNAL_SYSTEMS


def apply_default_driver(parsed: ParsedPlan) -> ParsedPlan:
    """Select `live` if the plan has no `driver`, and its system cannot be simulated."""
    plan = parsed.plan
    written = parsed.tree.child("driver")
    if plan is None or (written and written.value is not None) or not _needs_live_driver(plan):
        return parsed
    return parsed._replace(plan=replace(plan, driver=DriverMode.LIVE))


def _needs_live_driver(plan: Plan) -> bool:
    if not plan.driver.is_simulated or plan.system.name not in EXTERNAL_SYSTEMS:
        return False
    from weaklink.harness.build.external_validation import explain_no_simulation

    system = ResolvedPlan(plan, imports_plugins=False, system_only=True).unbound_system
    if not isinstance(system, ExternalSystem):  # It is invalid, which validation reports.
        return False
    services = set(map(system.service_of, all_node_ids(system)))
    return bool(explain_no_simulation(plan, system)) or not all(
        service.is_simulated_by_default() for service in services
    )
