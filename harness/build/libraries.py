"""Check the optional libraries of a plan and install what it needs, before anything is started.

A command checks all its plans first. Each run checks again, because a worker may be on another
machine. Listing or validating a plan needs none of these libraries.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.base.install_hints import require_ssh_libraries
from weaklink.harness.build.packages import RunPackages
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Plan


def prepare_dependencies(plan: Plan, systems: Sequence[System]) -> RunPackages:
    """Work like `prepare_packages`, and also build the kernel if the plan runs in a guest."""
    packages = prepare_packages(plan, systems)
    prepare_kernel(plan.driver)
    return packages


def prepare_kernel(driver: DriverMode) -> None:
    """Build the guest's kernel if the driver needs it, or raise InfrastructureError."""
    if driver is DriverMode.VM:
        from weaklink.harness.drivers.vm.kernel_cache import ensure_kernel

        ensure_kernel()


def prepare_packages(plan: Plan, systems: Sequence[System]) -> RunPackages:
    """Install the packages that a plan asks for, and return them.

    Args:
        plan: The plan.
        systems: Its system, followed by those that its `upgrade` faults switch to.

    Raises:
        UserError: If a package or a version does not exist.
        InfrastructureError: If an installation fails, or a library is missing.
    """
    require_plan_libraries(plan, systems[0])
    packages = RunPackages(systems)
    packages.install()
    return packages


def require_plan_libraries(plan: Plan, system: System) -> None:
    """Raise InfrastructureError if the plan's sections or hosts need an extra that is missing."""
    for section in plan.sections:
        section.require_libraries(plan, system)
    if not isinstance(plan.hosts, str) and not plan.driver.is_simulated:
        require_ssh_libraries()
