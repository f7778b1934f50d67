"""Load and validate plans, and assemble the test that runs one.

`load_plan` and `find_plan_errors` never import user code, so they are safe for untrusted plans. The
functions that build a plan import the `module:factory` components that it names.

Validation reports all errors at once, but skips the checks that depend on an invalid part. For
example, targets and queries need a valid system, `ops` and `expect` need a valid workload, and a
fault needs valid options before it is checked against the system and the driver.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.intercept.steps import StepFault
from weaklink.apps.plan_sections import get_session, has_command, tracks_steps
from weaklink.harness.base.errors import PlanError, SourceLocation, ValidationIssue
from weaklink.harness.base.options import OptionCode, OptionError, format_path
from weaklink.harness.contracts.checker import Checker, OnlineChecker
from weaklink.harness.contracts.client_protocol import SupportsClientProtocol
from weaklink.harness.contracts.driver import Driver, DriverConfig
from weaklink.harness.contracts.driver_kind import DriverCapabilities, DriverMode
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.system import System, all_node_ids, is_import_path
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.injection.triggers import parse_triggers
from weaklink.harness.plan.env_files import check_program_files
from weaklink.harness.plan.parser import ParsedPlan, PlanDraft, PlanSource
from weaklink.harness.plan.schema import LogRules, Plan
from weaklink.harness.plan.yaml_source import FieldOverride
from weaklink.harness.runner.building.ambiguities import warn_about_ambiguities
from weaklink.harness.runner.building.components import build_driver, build_upgraded_system
from weaklink.harness.runner.building.libraries import require_plan_libraries
from weaklink.harness.runner.building.plan_builder import BuiltPlan, PlanBuilder
from weaklink.harness.runner.building.resolved_plan import ResolvedPlan
from weaklink.harness.runner.building.seeded_bugs import without_bug
from weaklink.harness.runner.building.system_config import locate_errors, log_rules
from weaklink.harness.runner.building.validation import check_driver
from weaklink.nemesis.package import compose_packages
from weaklink.nemesis.target import find_representative_nodes


class RunnableTest(Struct, frozen=True):
    """Everything that one run needs.

    Attributes:
        driver: Executes the run.
        driver_config: The system, the nemesis and the options, for the driver.
        generator: Emits the operations and faults.
        checkers: Check the history, by name.
        online_checker: Checks during the run and can stop it, if the plan has `stop_on`.
        log_rules: What each node must not log.
        exports: See `Workload.exports`.
        declarations: The history event that lists what the plan's Python code defines, if any.
    """

    driver: Driver
    driver_config: DriverConfig
    generator: Any
    checkers: Mapping[str, Checker]
    online_checker: OnlineChecker | None = None
    log_rules: Mapping[NodeId, LogRules] = {}
    exports: Mapping[str, Callable[[History, Path], None]] = {}
    declarations: Op | None = None

    @property
    def capabilities(self) -> DriverCapabilities:
        """The capabilities of the driver."""
        return self.driver.kind.capabilities


def load_plan(source: PlanSource, overrides: Sequence[str | FieldOverride] = ()) -> Plan:
    """Read and validate a plan, without importing anything that it names.

    Each ambiguous value gives a PlanWarning.

    Args:
        source: A YAML file, or a mapping with the same content.
        overrides: Changes such as "system.bug=x".

    Raises:
        PlanError: With every problem, each with its line and its path.
    """
    parsed = PlanDraft(source, overrides).parse()
    plan = validate_parsed(parsed, imports_plugins=False).plan
    warn_about_ambiguities(plan, parsed.tree)
    return plan


def load_built_plan(source: PlanSource, overrides: Sequence[str | FieldOverride] = ()) -> BuiltPlan:
    """Load a plan like `load_plan`, and also import and build its components for a run."""
    parsed = PlanDraft(source, overrides).parse()
    built = _build_for_run(parsed)
    warn_about_ambiguities(built.plan, parsed.tree)
    return built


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


def load_saved_plan(path: Path, overrides: Sequence[str | FieldOverride] = ()) -> BuiltPlan:
    """Load a saved plan like `load_built_plan`, but without warnings.

    The user did not write a saved plan, so there is nothing to update.
    """
    return _build_for_run(PlanDraft(path, overrides).parse())


def _build_for_run(parsed: ParsedPlan) -> BuiltPlan:
    built = validate_parsed(parsed, imports_plugins=True).to_built_plan()
    if has_command(built.plan) and not get_session(built.plan):
        message = (
            f"only a sweep executes a command: use `weaklink sweep {built.plan.path or 'PLAN'}`"
        )
        parsed.require_valid([OptionError(("workload",), message, OptionCode.UNSUPPORTED)])
    return built


def validate_parsed(parsed: ParsedPlan, *, imports_plugins: bool) -> PlanBuilder:
    builder = PlanBuilder(
        ResolvedPlan(parsed.plan or parsed.require_valid(), imports_plugins=imports_plugins)
    )
    file_errors, file_issues = check_program_files(builder.plan)
    parsed.issues.extend(file_issues)
    parsed.require_valid([*builder.errors, *file_errors])
    return builder


def find_plan_errors(plan: Plan) -> list[OptionError]:
    """Validate a plan's system, workload and faults without importing user code.

    Return the errors, or an empty list if the plan is valid.
    """
    return PlanBuilder(ResolvedPlan(plan, imports_plugins=False)).errors


def is_runnable(plan: Plan | ResolvedPlan) -> bool:
    """Return whether a plan is valid, by importing and constructing all its components."""
    return not PlanBuilder(plan if isinstance(plan, ResolvedPlan) else ResolvedPlan(plan)).errors


def build_plan(plan: Plan) -> BuiltPlan:
    """Construct the components of a plan for one run.

    Raises:
        PlanError: If the plan is invalid.
    """
    builder = PlanBuilder(ResolvedPlan(plan))
    _raise_errors(plan, builder.errors)
    return builder.to_built_plan()


def _raise_errors(plan: Plan, errors: Sequence[OptionError]) -> None:
    """Raise a PlanError that lists `errors`, unless there are none."""
    if errors:
        location = SourceLocation(str(plan.path or plan.name))
        raise PlanError(
            [
                ValidationIssue(location, format_path(error.path), error.message, error.code)
                for error in errors
            ]
        )


def assemble_test(runnable: Plan | BuiltPlan) -> RunnableTest:
    """Build the driver, generator and checkers that one run of a plan needs.

    Raises:
        PlanError: If the plan is invalid.
    """
    from weaklink.harness.runner.building.checkers import build_checkers, build_online_checker
    from weaklink.harness.runner.building.generators import build_generator

    built = runnable if isinstance(runnable, BuiltPlan) else build_plan(runnable)
    plan = built.plan
    system = built.system
    workload = built.workload
    require_plan_libraries(plan, system)
    faults = compose_packages(built.faults)
    online = build_online_checker(built)
    return RunnableTest(
        driver=build_driver(plan, system),
        driver_config=build_driver_config(built),
        generator=build_generator(built, faults, online),
        checkers=build_checkers(built, reports_state=system.reports_state),
        online_checker=online,
        log_rules=_log_rules_by_node(plan, system),
        exports=workload.exports,
        declarations=built.python.to_op() if built.python else None,
    )


def build_driver_config(built: BuiltPlan) -> DriverConfig:
    """Collect what a driver needs to run a plan."""
    plan = built.plan
    system = built.system
    workload = built.workload
    cwd = str(plan.workload.options.get("cwd") or ".")
    config = DriverConfig(
        spec=built.spec,
        system=system,
        nemesis=compose_packages(built.faults).nemesis,
        seed=plan.seed,
        concurrency=plan.concurrency,
        options=plan.driver_options,
        pipeline=workload.pipeline,
        service_times=plan.service_times,
        hosts=plan.hosts,
        properties=built.properties,
        application=built.application,
        command_directory=os.path.realpath(cwd) if has_command(plan) else "",
        reconfigure=partial(build_upgraded_system, built.spec),
        upgrades=[
            (node, fault.options["to"])
            for fault in plan.nemesis
            if fault.name == "upgrade"
            for node in find_representative_nodes(fault.options, system)
        ],
        fault_programs=[
            str(fault.options["command"][0]) for fault in plan.nemesis if fault.name == "exec"
        ],
        triggers=[trigger for fault in plan.nemesis for trigger in parse_triggers(fault.options)],
        wrap_client=workload.for_system(system.supports).wrap_client,
        is_smoke=plan.is_smoke,
        recovery_time=plan.final_read_delay,
        may_destroy_data=built.may_destroy_data,
        records_steps=tracks_steps(plan),
        step_faults=_list_step_faults(built),
    )
    if not get_session(plan):
        return config
    from weaklink.apps.services.properties.python_declarations import PythonDeclarations
    from weaklink.apps.sweep.scenario.session import add_session

    return add_session(config, plan, built.python or PythonDeclarations())


def _list_step_faults(built: BuiltPlan) -> tuple[StepFault, ...]:
    faults = (getattr(package.nemesis, "step_fault", None) for package in built.faults)
    return tuple(filter(None, faults))


def _log_rules_by_node(plan: Plan, system: System) -> dict[NodeId, LogRules]:
    """Return the forbidden and allowed log patterns for each node, including one-shot jobs."""
    external = system if isinstance(system, ExternalSystem) else None
    started = [name for stage in external.startup_stages() for name in stage] if external else []
    service_of = {node: name for name, nodes in system.services.items() for node in nodes}
    plan_rules = log_rules(plan)
    by_node = {}
    for node in dict.fromkeys((*all_node_ids(system), *started)):
        rules = plan_rules + plan_rules.services.get(service_of.get(node, node), LogRules())
        if external and rules.builtin_patterns:
            rules += LogRules(external.service_of(node).node_settings.fatal_log_patterns)
        by_node[node] = rules
    return by_node


def build_recheck_checkers(plan: Plan, history: History) -> dict[str, Checker]:
    """Return the checkers with which to check a saved run again, without importing user code.

    Any deliberately seeded bug is removed from the plan, because checkers must not know about it.

    Raises:
        PlanError: If the plan is no longer valid, or if its checkers are user code.
    """
    from weaklink.apps.services.properties.python_declarations import find_declarations
    from weaklink.harness.runner.building.checkers import build_checkers

    recorded = find_declarations(history)
    names = plan.checkers if recorded.operations else (plan.workload.name, *plan.checkers)
    if plugins := list(filter(is_import_path, names)):
        message = f"{plugins[0]!r} is user code, which is imported only when the plan is run"
        _raise_errors(plan, [OptionError((), message, OptionCode.UNSUPPORTED)])
    system = without_bug(plan.system)
    workload = without_bug(plan.workload)
    plan = replace(plan, driver_options={}, system=system, workload=workload)
    builder = PlanBuilder(ResolvedPlan(plan, imports_plugins=False, recorded=recorded))
    _raise_errors(plan, builder.errors)
    reports_state = builder.system.reports_state if builder.system else bool(history.node_states)
    return build_checkers(builder.to_checkable_plan(), reports_state=reports_state)
