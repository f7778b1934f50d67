"""Check that a plan's driver and hosts can run its system."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.drivers.sim import message_costs
from weaklink.harness.interfaces.driver import select_driver
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import System, short_name
from weaklink.harness.plan.kind import STANDARD_KIND
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.validation.conflicts import check_stdio_faults


def check_driver(plan: Plan, system: System | None) -> Iterator[OptionError]:
    """Yield the errors in a plan's `driver`, `hosts`, `service_times` and `driver_options`."""
    from weaklink.harness.build.driver_options import check_driver_options

    driver = select_driver(plan.driver, system).capabilities
    if plan.hosts != "local" and not driver.supports_hosts:
        message = "the simulator has no hosts: use `driver: live` (--driver live)"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)
    if plan.driver is DriverMode.VM:
        yield from _check_guest_plan(plan)
    if plan.service_times and not driver.supports_service_times:
        message = "service times are supported only for simulated state machine systems"
        yield OptionError(("service_times",), message, OptionCode.UNSUPPORTED)
    elif system:
        yield from message_costs.check_service_times(plan.service_times, system)
    if isinstance(system, ExternalSystem):
        from weaklink.harness.build.external_validation import check_external_system

        yield from check_external_system(plan, system)
    elif system and driver.runs_processes and plan.system.name.startswith("__main__:"):
        message = (
            f"each node must import {short_name(plan.system.name)}: move it from __main__ to an "
            "importable module"
        )
        yield OptionError(("system",), message, OptionCode.UNSUPPORTED)
    if isinstance(system, StdioSystem):
        yield from _check_stdio_system(plan, system)
    yield from check_driver_options(plan, system)


def _check_guest_plan(plan: Plan) -> Iterator[OptionError]:
    """Yield an error for each part of a plan that cannot run inside the guest of `vm`."""
    if not isinstance(plan.hosts, str):
        message = "the driver `vm` has no network to reach SSH hosts: use `hosts: namespaces`"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)
    if plan.kind != STANDARD_KIND:
        message = "the driver `vm` does not run application tests: use `driver: live` or `sim`"
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)


def _check_stdio_system(plan: Plan, system: System) -> Iterator[OptionError]:
    """Yield an error for each driver, host or fault that Maelstrom-style programs cannot use."""
    nodes = f"nodes of {system.name!r}"
    if plan.driver not in system.drivers:
        message = f"{nodes} are programs, which cannot be simulated: use `driver: live`"
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
    if plan.hosts != "local":
        message = f"{nodes} can run only on this machine: use `hosts: local`"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)
    yield from check_stdio_faults(plan, system)
