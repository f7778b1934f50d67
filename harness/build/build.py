"""Turn a plan into a test that can be run.

    file ──load_plan──▶ Plan ──build_plan──▶ BuiltPlan ──assemble_test──▶ RunnableTest

A plan is validated by constructing its components, so `load_built_plan` takes the first two steps
for the cost of one. Only `load_plan` imports no user code, and is safe for an untrusted plan.

Validation reports all errors at once, but skips the checks that depend on an invalid part. For
example, targets and queries need a valid system, `ops` and `expect` need a valid workload, and a
fault needs valid options before it is checked against the system and the driver.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from weaklink.checker.interface import Checker
from weaklink.harness.analysis.health_check import OperationHealthCheck
from weaklink.harness.build.ambiguities import warn_about_ambiguities
from weaklink.harness.build.default_driver import apply_default_driver
from weaklink.harness.build.plan_builder import BuiltPlan, PlanBuilder
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.system_config import log_rules
from weaklink.harness.build.workload_unsent import warn_about_unsent_operations
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import Driver, DriverConfig
from weaklink.harness.interfaces.driver_kind import DriverCapabilities
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.harness.machine.installer.spec import InstalledPackage
from weaklink.harness.plan.parser import PlanDraft, PlanSource
from weaklink.harness.plan.schema import LogRules, Plan
from weaklink.harness.plan.yaml_source import FieldOverride

if TYPE_CHECKING:
    from weaklink.harness.build.online_checks import OnlineChecks
    from weaklink.harness.generator.interpreter import Interpreter


class RunnableTest(Struct, frozen=True):
    """Everything that one run needs.

    Attributes:
        driver: Executes the run.
        driver_config: The system, the nemesis and the options, for the driver.
        generator: Emits the operations and faults.
        build_interpreter: Returns the interpreter of `generator`, given the functions that receive
            its events and its log messages.
        checkers: Check the history, by name.
        online_checks: Check the history during the run, which ends if they find a violation.
        report_crash: Tells the episodes that a node has failed, which fails the current visit.
        log_rules: What each node must not log.
        exports: See `Workload.exports`.
        health_check: Aborts the run if its operations never succeed.
        workload_rate: See `Workload.rate`.
        value_size: See `Workload.value_size`.
        packages: The exact versions of the servers and libraries that the plan asked for.
    """

    driver: Driver
    driver_config: DriverConfig
    generator: Any
    build_interpreter: Callable[[Callable[[Op], None], Callable[[str], None] | None], Interpreter]
    checkers: Mapping[str, Checker]
    online_checks: OnlineChecks | None = None
    report_crash: Callable[[], None] = lambda: None
    log_rules: Mapping[NodeId, LogRules] = {}
    exports: Mapping[str, Callable[[History, Path], None]] = {}
    health_check: OperationHealthCheck | None = None
    workload_rate: float = 0
    packages: tuple[InstalledPackage, ...] = ()
    value_size: int = 0

    @property
    def capabilities(self) -> DriverCapabilities:
        """The capabilities of the driver."""
        return self.driver.kind.capabilities


def load_plan(source: PlanSource, overrides: Sequence[str | FieldOverride] = ()) -> Plan:
    """Read and validate a plan, without importing anything that it names.

    Each ambiguous value, and each operation of the client that nothing sends, gives a PlanWarning.

    Args:
        source: A YAML file, or a mapping with the same content.
        overrides: Changes such as "system.bug=x".

    Raises:
        PlanError: With every problem, each with its line and its path.
    """
    parsed = apply_default_driver(PlanDraft(source, overrides).parse())
    builder = PlanBuilder.from_parsed(parsed, imports_plugins=False)
    warn_about_ambiguities(builder.plan, parsed.tree)
    warn_about_unsent_operations(builder.plan, builder.system, builder.workload, parsed.tree)
    return builder.plan


def load_built_plan(
    source: PlanSource, overrides: Sequence[str | FieldOverride] = (), *, warns: bool = True
) -> BuiltPlan:
    """Load a plan like `load_plan`, and also import and construct its components for one run.

    Turn off `warns` for a saved plan, which the user did not write.
    """
    parsed = apply_default_driver(PlanDraft(source, overrides).parse())
    built = PlanBuilder.from_parsed(parsed, imports_plugins=True).to_built_plan()
    parsed.require_valid(built.workload_builder.check_runnable())
    if warns:
        warn_about_ambiguities(built.plan, parsed.tree)
        warn_about_unsent_operations(built.plan, built.system, built.workload, parsed.tree)
    return built


def build_plan(plan: Plan, *, imports_plugins: bool = True) -> BuiltPlan:
    """Construct the system, the workload and the faults of a plan for one run.

    Raises:
        PlanError: If the plan is invalid.
        UserError: If the plan names the user's code, but `imports_plugins` is off.
    """
    return PlanBuilder(ResolvedPlan(plan, imports_plugins=imports_plugins)).to_built_plan()


def assemble_test(runnable: Plan | BuiltPlan) -> RunnableTest:
    """Combine a plan's components into the driver, the generator and the checkers of one run.

    Raises:
        PlanError: If the plan is invalid.
        InfrastructureError: If the run needs a library that is not installed.
    """
    # These are slow to import, and a command that only loads plans does not need them.
    from weaklink.harness.build.assembler import create_assembler
    from weaklink.harness.build.libraries import prepare_packages
    from weaklink.harness.build.online_checks import build_online_checks

    built = runnable if isinstance(runnable, BuiltPlan) else build_plan(runnable)
    packages = prepare_packages(built.plan, built.list_systems())
    packages.activate()
    assembler = create_assembler(built.plan)

    # 1. The driver executes the run, with the system and the nemesis in its configuration.
    driver = assembler.build_driver(built)
    driver_config = assembler.build_driver_config(built)

    # 2. The generator schedules the operations and faults. Online checks can stop it early.
    online_checks = build_online_checks(built)
    generator_builder = assembler.generator_builder(built, online_checks)
    generator = generator_builder.build()

    # 3. The checkers give the verdicts on the history.
    checkers = assembler.checker_builder(built, reports_state=built.system.reports_state).build()

    return RunnableTest(
        driver,
        driver_config,
        generator,
        partial(assembler.build_interpreter, built, generator),
        checkers,
        online_checks,
        report_crash=generator_builder.report_crash,
        log_rules=_log_rules_by_node(built.plan, built.system),
        exports=built.workload.exports,
        health_check=None
        if generator_builder.has_baseline
        else assembler.build_health_check(built, checkers),
        workload_rate=built.workload.rate,
        value_size=built.workload.value_size,
        packages=packages.list_versions(),
    )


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
