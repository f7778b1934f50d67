"""Say which faults this machine cannot inject into the system of a plan."""

from __future__ import annotations

from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import LOCAL_HOST_KINDS, Plan


def explain_unavailable_fault(plan: Plan, system: System, name: str) -> str:
    """Return a sentence on what this machine lacks for a fault, or "".

    Only programs need anything of the machine, and other hosts are not asked.
    """
    is_local = plan.hosts in LOCAL_HOST_KINDS and not plan.driver.is_simulated
    if not (is_local and isinstance(system, ExternalSystem)):
        return ""
    from weaklink.harness.drivers.live.platforms.choice import describe_needs
    from weaklink.harness.machine.doctor import host_probes  # Slow to import.

    explain = host_probes.explain_unavailable_fault
    if plan.driver is DriverMode.VM:
        explain = host_probes.explain_unavailable_guest_fault
    if problem := explain(name, describe_needs(system, plan.hosts, plan.driver_options)):
        return f"This machine cannot inject them ({problem}); see `weaklink doctor`."
    return ""


def lacks_fuse(plan: Plan) -> bool:
    """Return whether a plan's programs run on this machine, which cannot give them FUSE."""
    if plan.hosts not in LOCAL_HOST_KINDS:
        return False
    from weaklink.harness.machine.doctor import host_probes  # Slow to import.

    return not host_probes.has_fuse(in_guest=plan.driver is DriverMode.VM)
