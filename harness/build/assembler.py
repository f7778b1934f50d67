"""Construct the parts of a run that depend on the kind of its plan."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from weaklink import systems
from weaklink.checker.interface import Checker
from weaklink.checker.run.exits import judge_exit
from weaklink.harness.analysis.health_check import OperationHealthCheck
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.build import components
from weaklink.harness.build.checkers import CheckerBuilder
from weaklink.harness.build.generators import GeneratorBuilder
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.clients.padding import pad_values
from weaklink.harness.generator import Generator
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import Driver, DriverConfig
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.service_check import START_TIMEOUT
from weaklink.harness.plan.kind import load_class
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.runtime.triggers import parse_triggers
from weaklink.nemesis.schedule.package import compose_packages


class RunAssembler:
    """Supplies the parts that `assemble_test` combines. A `PlanKind` may name a subclass."""

    generator_builder: type[GeneratorBuilder] = GeneratorBuilder
    checker_builder: type[CheckerBuilder] = CheckerBuilder

    def __init__(self, plan: Plan) -> None:
        self._plan = plan

    def build_driver(self, built: BuiltPlan) -> Driver:
        """Construct the driver that executes the run."""
        return components.build_driver(self._plan, built.system)

    def build_driver_config(self, built: BuiltPlan) -> DriverConfig:
        """Collect what the driver needs to run the plan."""
        plan = self._plan
        system = built.system
        wrap_client = built.workload.wrap_client
        if built.workload.value_size:
            wrap_client = partial(pad_values, built.workload.value_size)
        return DriverConfig(
            spec=built.spec,
            system=system,
            nemesis=compose_packages(built.faults).nemesis,
            seed=plan.seed,
            concurrency=plan.concurrency,
            options=plan.driver_options,
            pipeline=built.workload.pipeline,
            service_times=plan.service_times,
            hosts=plan.hosts,
            reconfigure=partial(
                components.build_upgraded_system, built.workload_builder.build_system, built.spec
            ),
            upgrades=built.list_upgrades(),
            fault_programs=[program for fault in built.faults for program in fault.needs.programs],
            triggers=[
                trigger for entry in plan.nemesis for trigger in parse_triggers(entry.options)
            ],
            trigger_filters=[
                trigger for fault in built.faults for trigger in fault.trigger_filters
            ],
            wrap_client=wrap_client,
            has_composite_ops=built.workload.wrap_client is not None,
            recovery_time=plan.final_read_delay,
            restart_timeout=_choose_restart_timeout(plan),
            may_destroy_data=built.may_destroy_data,
            judge_exit=judge_exit,
        )

    def build_interpreter(
        self,
        built: BuiltPlan,
        generator: Generator,
        record: Callable[[Op], None],
        log: Callable[[str], None] | None,
    ) -> Interpreter:
        """Construct the interpreter that executes `generator`, and passes events to `record`."""
        plan = self._plan
        # In simulated time, a reaction is immediate. In real time, it takes at least a nanosecond.
        reaction_time = 1 if plan.driver is DriverMode.LIVE else 0
        return Interpreter(
            generator, plan.concurrency, record, log=log, reaction_time=reaction_time
        )

    def build_health_check(
        self, built: BuiltPlan, checkers: Mapping[str, Checker]
    ) -> OperationHealthCheck | None:
        """Return the monitor that aborts a run if the operations on an external system all fail."""
        if not isinstance(built.system, ExternalSystem):
            return None
        from weaklink.checker.run.evidence import EvidenceChecker

        evidence = checkers.get(EvidenceChecker.name)
        required = evidence.required_successes() if isinstance(evidence, EvidenceChecker) else None
        return OperationHealthCheck(required)

    def estimate_extra_time(self) -> Nanos:
        """Return the longest time for which the run may wait after its workload and recovery."""
        return 0

    def needs_namespaces(self) -> bool:
        """Return whether a live run uses Linux namespaces on this machine."""
        if self._plan.driver is not DriverMode.LIVE:
            return False
        is_bundled = self._plan.system.name in systems.REGISTRY
        return self._plan.hosts == "namespaces" or (self._plan.hosts == "local" and not is_bundled)


def create_assembler(plan: Plan) -> RunAssembler:
    """Return the assembler for the plan's kind."""
    return load_class(plan.kind.run_assembler, RunAssembler)(plan)


def _choose_restart_timeout(plan: Plan) -> Nanos:
    """Return the time in which a restarted node may load its data before it opens its port.

    It is 0, which leaves the startup timeout, if the plan has its own limit, or if the test has
    already waited for a restart in vain.
    """
    has_limit = plan.sets_system_option("startup_timeout") or plan.recovery_time is not None
    has_failed = ErrorCode.NODE_START_TIMEOUT in plan.short_waits.errors
    return 0 if has_limit or has_failed else START_TIMEOUT
