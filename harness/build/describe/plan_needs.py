"""Find what this machine lacks to run a plan, without installing or starting anything."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.libraries import require_plan_libraries
from weaklink.harness.build.packages import RunPackages, list_services
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.drivers.live.programs.prerequisites import describe_missing_local_programs
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan


def list_unmet_needs(plan: Plan) -> list[str]:
    """Return a sentence for each missing server, program, library or extra, and how to get it.

    The sentences are those with which a run would stop. No code that the plan names is imported,
    so a user-defined system has no needs here, and neither has an invalid one.
    """
    system = ResolvedPlan(plan, imports_plugins=False, system_only=True).valid_system
    if system is None:
        return []
    packages = RunPackages([system])
    checks: list[Callable[[], None]] = [
        partial(require_plan_libraries, plan, system),
        packages.require_client_libraries,
        packages.require_installers,
    ]
    needs = []
    for check in checks:
        try:
            check()
        except InfrastructureError as error:
            needs.append(str(error))
    if isinstance(system, ExternalSystem) and isinstance(plan.hosts, str):  # Not SSH hosts.
        for service in list_services(system):
            needs += describe_missing_local_programs(service)
    secrets = SecretRedactor(plan)
    return [secrets.redact(need) for need in dict.fromkeys(needs)]
