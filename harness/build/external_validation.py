"""Check that a program or a database supports the driver, the hosts and the faults of a plan."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol, runtime_checkable

from weaklink.harness.base.install_hints import REMOTE_PACKAGES_PROBLEM
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.build.driver_providers import is_driver_installed
from weaklink.harness.drivers.live.platforms import choice
from weaklink.harness.interfaces.driver import select_driver
from weaklink.harness.interfaces.external_settings import SimulationSupport
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.actions import BumpClock
from weaklink.nemesis.catalog import CORRUPT, RESET
from weaklink.nemesis.targets import parse_targets
from weaklink.nemesis.validation.kinds import iter_known_faults


@runtime_checkable
class SupportsDriverCheck(Protocol):
    """A system that decides by itself how it can be run, because it has its own hosts."""

    def check_driver(self, plan: Plan) -> Iterator[OptionError]:
        """Yield an error for each driver, `hosts` setting or fault that the system cannot use."""
        ...


def check_external_system(plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
    """Yield an error for each driver or fault that an external program or database cannot use."""
    if isinstance(system, SupportsDriverCheck):
        yield from system.check_driver(plan)
    elif plan.driver.is_simulated and (message := explain_no_simulation(plan, system)):
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)

    if not isinstance(plan.hosts, str) and not plan.driver.is_simulated:
        services = map(system.service_of, all_node_ids(system))
        if any(service.node_settings.packages for service in services):
            yield OptionError(("hosts",), REMOTE_PACKAGES_PROBLEM, OptionCode.UNSUPPORTED)
        if system.node_settings.hostnames:
            message = "Weaklink does not name remote hosts: remove the program's `hostname`"
            yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)

    for section in plan.sections:
        yield from section.check_external_system(plan, system)
    yield from _check_faults(plan, system)


def explain_no_simulation(plan: Plan, system: ExternalSystem) -> str:
    """Return why a system cannot run with `driver: sim`, or "" if it can."""
    for node in all_node_ids(system):
        service = system.service_of(node)
        if service.capabilities.simulation is SimulationSupport.NONE:
            supported = "only Python programs and a single PostgreSQL, Redis or Valkey can"
            return f"{service.name!r} cannot be simulated ({supported}): use `driver: live`"
    settings = system.node_settings
    if settings.hostnames or (settings.fixed_ports and not settings.share_localhost):
        return "simulated nodes have no `hostname`, and cannot share a port: use `driver: live`"
    kind = select_driver(plan.driver, system)
    if not is_driver_installed(kind):
        return (
            f"simulating {system.name!r} needs the driver {kind}, which this installation of "
            "Weaklink does not include: use `driver: live`"
        )
    return ""


def _check_faults(plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
    name = system.name
    for path, fault, fault_type in iter_known_faults(plan):
        if fault_type.moves_clocks and (message := _explain_no_clock_faults(plan, fault, system)):
            yield OptionError(path, message, OptionCode.UNSUPPORTED)
        if fault_type is RESET:
            yield from check_connection_fault(path, plan, system)
        if fault.name == CORRUPT.name:
            problem = f"the record format and recovery procedure of {name!r} are unknown"
            message = (
                f"corrupt supports only state machine systems: {problem}; use corrupt-file instead"
            )
            yield OptionError(path, message, OptionCode.UNSUPPORTED)


def _explain_no_clock_faults(plan: Plan, fault: ComponentSpec, system: ExternalSystem) -> str:
    """Return why the clock of one of a fault's targets cannot be changed, or "" if all can."""
    from weaklink.harness.drivers.live.clocks.faketime import explain_fixed_clock
    from weaklink.nemesis.faults.target import find_representative_nodes

    if BumpClock in system.capabilities.unsupported_actions:  # `check_fault` reports that.
        return ""
    is_live_here = not plan.driver.is_simulated and plan.hosts in ("local", "namespaces")
    try:
        targets = parse_targets(fault.options, system.services)
    except OptionError:  # Building the fault reports that.
        return ""
    for node in find_representative_nodes(targets, system):
        service = system.service_of(node)
        if is_live_here and (reason := explain_fixed_clock(service.node_settings.list_programs())):
            return reason
    return ""


def check_connection_fault(
    path: OptionPath, plan: Plan, system: ExternalSystem
) -> Iterator[OptionError]:
    """Yield an error if the fault at `path`, which affects single connections, cannot work."""
    if problem := explain_no_relays(plan, system):
        message = f"in a live run, this fault needs TCP relays, which {problem}"
        yield OptionError(path, message, OptionCode.UNSUPPORTED)


def explain_no_relays(plan: Plan, system: ExternalSystem) -> str:
    """Return why a live run of the plan cannot use TCP relays, or "" if it can or is simulated."""
    if plan.driver.is_simulated:
        return ""
    needs = choice.describe_needs(system, plan.hosts, plan.driver_options)
    if reason := choice.explain_no_relays(needs):
        return reason
    if any(
        fault.options.get("duplicate") or fault.options.get("reorder") for fault in plan.nemesis
    ):
        return "cannot duplicate or reorder packets, as another fault of the plan requires"
    return ""
