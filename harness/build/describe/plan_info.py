"""Derive facts about plans and their components for commands, reports and the fuzzer."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.seeded_bugs import bugs_in_plan
from weaklink.harness.build.system_config import effective_traits
from weaklink.harness.build.workload_builder import build_plan_system
from weaklink.harness.history.history import History
from weaklink.harness.history.op import EVENT_LIMIT_F
from weaklink.harness.interfaces.driver import select_driver
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, is_import_path
from weaklink.harness.interfaces.workload import SystemInfo
from weaklink.harness.plan.schema import PROGRAM, SERVICES, Plan
from weaklink.systems import get_system_traits


def driver_kind(plan: Plan) -> DriverKind:
    """Return the driver that runs a plan. This may have to build the plan's system."""
    return select_driver(
        plan.driver, ResolvedPlan(plan).system if plan.driver.is_simulated else None
    )


def guess_driver_kind(plan: Plan) -> DriverKind:
    """Return the likely driver of a plan, without importing user code.

    Unlike `driver_kind`, this tolerates a plan that no longer builds.
    """
    if plan.driver.is_simulated and not is_import_path(plan.system.name):
        with suppress(UserError):
            return select_driver(plan.driver, build_plan_system(plan))
    return select_driver(plan.driver, None)


def simulates_user_code(plan: Plan, system: System) -> bool:
    """Return whether a simulated plan runs user-defined Python components in this process.

    If so, the run is deterministic only with a fixed hash seed.
    """
    names = [fault.name for fault in plan.nemesis]
    if not plan.has_opaque_operations:  # Their code runs in a simulated process instead.
        names.append(plan.workload.name)
    if not isinstance(system, ExternalSystem):
        names.append(plan.system.name)
    return plan.driver.is_simulated and any(map(is_import_path, names))


def find_workload_end(plan: Plan, history: History) -> Nanos:
    """Return the plan's time limit, or the earlier time at which its run reached `max_events`."""
    return min([plan.time_limit, *(op.time for op in history.observations(EVENT_LIMIT_F))])


def system_name(plan: Plan) -> str:
    """Return the display name of a plan's system. For a user's program, this is its own name."""
    if effective_traits(plan).named_after_program:
        with suppress(UserError):  # The program may be gone when an old run is displayed.
            return build_plan_system(plan).name
    return plan.system.name


def is_named_after_file(plan: Plan) -> bool:
    """Return whether `system_name` is the file name of a program, which any rebuild may change."""
    if plan.system.name != SERVICES:
        return plan.system.name in (PROGRAM, "maelstrom")
    services = plan.system.options.get("services")
    if not isinstance(services, Mapping):
        return False
    processes = [service for service in services.values() if not _is_request(service)]
    return len(processes) == 1 and isinstance(processes[0], Mapping) and "command" in processes[0]


def _is_request(service: object) -> bool:
    return isinstance(service, Mapping) and "oneshot" in service and "command" not in service


def find_program_names(plans: Iterable[Plan]) -> set[str]:
    """Return the names of those systems that are named after the file of a program."""
    return {system_name(plan) for plan in plans if is_named_after_file(plan)}


def describe_system(plan: Plan, driver: DriverKind | None = None) -> SystemInfo:
    """Describe a plan's system for reports, without importing user code.

    `driver` is the driver that ran the plan, if that is known.
    """
    return SystemInfo(
        system_name(plan),
        driver or guess_driver_kind(plan),
        bugs_in_plan(plan),
        get_system_traits(plan.system.name).describe_size(plan.nodes),
    )


def list_validation_notes(plan: Plan) -> Iterator[str]:
    """Yield the reasons why a plan that was loaded without errors may still fail to start."""
    from weaklink.harness.build.describe.plan_needs import list_unmet_needs  # Slow to import.

    yield from list_unmet_needs(plan)
    names = [component.name for component in (plan.system, plan.workload, *plan.nemesis)]
    for name in filter(is_import_path, (*names, *plan.checkers)):
        yield f"{name} and its options are validated only when the plan runs"
