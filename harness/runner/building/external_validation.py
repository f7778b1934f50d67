"""Check that a program or a database supports the driver, the hosts and the faults of a plan."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.apps.intercept.steps import DISK
from weaklink.apps.services.stubs.calls import SupportsStubCalls
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.contracts.driver import select_driver
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    SimulationSupport,
    SupportsContainers,
)
from weaklink.harness.contracts.nemesis import CLIENTS
from weaklink.harness.contracts.system import all_node_ids
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.runner.building.fault_kinds import iter_known_faults


def check_external_system(plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
    """Yield an error for each driver or fault that an external program or database cannot use."""
    if isinstance(system, SupportsContainers):
        yield from _check_containers(plan)
    elif plan.has_command and plan.driver.deterministic:
        message = "a command cannot be simulated: use `driver: live`, which is its default"
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
    elif select_driver(plan.driver, system) is DriverKind.PROCESS_SIM:
        services = [system.service_of(node) for node in all_node_ids(system)]
        unsupported = (
            service.name
            for service in services
            if service.capabilities.simulation is SimulationSupport.NONE
        )
        if first_unsupported := next(unsupported, ""):
            supported = "only Python programs and a single PostgreSQL, Redis or Valkey can"
            message = f"{first_unsupported!r} cannot be simulated ({supported}): use `driver: live`"
            yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)

    stubs = [
        node
        for node in all_node_ids(system)
        if isinstance(system.service_of(node), SupportsStubCalls)
    ]
    if stubs and not isinstance(plan.hosts, str):
        message = f"the stub {system.service_of(stubs[0]).name} cannot run on a remote host"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)
    if plan.tracks_steps:
        yield from _check_steps(plan, system)
    yield from _check_faults(plan, system)


def _check_faults(plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
    name = system.name
    disk_backend = plan.driver_options.get("disk_backend")
    for path, fault, kind in iter_known_faults(plan):
        if kind == "clock" and (message := _explain_no_clock_faults(plan, fault, system)):
            yield OptionError(path, message, OptionCode.UNSUPPORTED)
        if kind in ("http", "reset") and (problem := _explain_no_relays(plan, system)):
            message = f"in a live run, this fault needs TCP relays, which {problem}"
            yield OptionError(path, message, OptionCode.UNSUPPORTED)
        if fault.name == "corrupt":
            problem = f"the record format and recovery procedure of {name!r} are unknown"
            message = (
                f"corrupt supports only state machine systems: {problem}; use corrupt-file instead"
            )
            yield OptionError(path, message, OptionCode.UNSUPPORTED)
        if fault.name in ("slow-disk", "fill-disk") and disk_backend == "syscalls":
            message = (
                f"the {disk_backend} backend cannot inject {fault.name}: use `disk_backend: fuse`"
            )
            yield OptionError(path, message, OptionCode.UNSUPPORTED)


def _explain_no_clock_faults(plan: Plan, fault: ComponentSpec, system: ExternalSystem) -> str:
    """Return why the clock of one of a fault's targets cannot be changed, or "" if all can."""
    from weaklink.harness.drivers.live.faketime import explain_fixed_clock
    from weaklink.nemesis.target import find_representative_nodes

    if isinstance(system, SupportsContainers):  # Its `unsupported_actions` have the reason.
        return ""
    is_live_here = not plan.driver.deterministic and plan.hosts in ("local", "namespaces")
    for node in find_representative_nodes(fault.options, system):
        service = system.service_of(node)
        if reason := service.capabilities.clock_faults_unsupported_reason:
            return f"the clock of {service.name!r} cannot be moved: {reason}"
        if is_live_here and (reason := explain_fixed_clock(service.node_settings.list_programs())):
            return reason
    return ""


def _check_containers(plan: Plan) -> Iterator[OptionError]:
    """Yield an error for each fault, driver or `hosts` setting that containers cannot use."""
    for path, fault, kind in iter_known_faults(plan):
        if kind == "packet" and fault.options.get("duplicate"):
            message = "the packets of containers cannot be duplicated"
            yield OptionError((*path, "duplicate"), message, OptionCode.UNSUPPORTED)
    if plan.driver.deterministic:
        message = (
            "containers cannot be simulated: use `driver: live`, or write a plan for the simulator "
            "(see apps/docs/how-to/compose.md#simulate-the-project)"
        )
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
    elif plan.hosts != "local":
        message = "containers run on this machine's engine: remove `hosts`"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)


def _check_steps(plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
    """Yield the errors of a plan that records steps or has `step` faults."""
    if problem := _explain_no_relays(plan, system):
        message = f"in a live run, steps are observed by TCP relays, which {problem}"
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
    names = list(system.services or all_node_ids(system))
    for path, fault, kind in iter_known_faults(plan):
        if kind != "step":
            continue
        for key, special in (("sender", CLIENTS), ("receiver", DISK)):
            name = fault.options.get(key, special)
            if name not in (*names, special):
                message = f"there is no service {name!r}: {suggest_spelling(str(name), names)}"
                yield OptionError((*path, key), message, OptionCode.UNKNOWN_NAME)


def _explain_no_relays(plan: Plan, system: ExternalSystem) -> str:
    """Return why a live run of the plan cannot use TCP relays, or "" if it can or is simulated."""
    if plan.driver.deterministic:
        return ""
    if not system.capabilities.supports_relays:
        return f"{system.name!r} would bypass"
    if plan.hosts not in ("local", "namespaces"):
        return "work only on this machine: use `hosts: local`"
    if plan.driver_options.get("network_backend") == "nft":
        return "`network_backend: nft` disables"
    if any(
        fault.options.get("duplicate") or fault.options.get("reorder") for fault in plan.nemesis
    ):
        return "cannot duplicate or reorder packets, as another fault of the plan requires"
    return ""
