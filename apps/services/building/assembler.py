"""Construct the parts of a run that has custom operations, properties or steps."""

from __future__ import annotations

import os
from collections.abc import Callable

from weaklink.apps.cluster.config import ApplicationConfig, extend_config
from weaklink.apps.intercept.lasting_faults import awaits_late_recovery
from weaklink.apps.intercept.step_fault import StepNemesis
from weaklink.apps.plan_sections import (
    ApplicationSection,
    defines_operations_or_properties,
    has_command,
    has_user_class,
    tracks_steps,
)
from weaklink.apps.services.building.checkers import ApplicationCheckerBuilder
from weaklink.apps.services.building.generators import ApplicationGeneratorBuilder
from weaklink.apps.services.building.properties import find_max_polling_time
from weaklink.apps.services.building.workload_builder import (
    ApplicationWorkloadBuilder,
    get_python_declarations,
    list_properties,
)
from weaklink.harness.base.durations import Nanos
from weaklink.harness.build.assembler import RunAssembler
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.generator import Generator
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import Driver
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.service_check import SIMULATED_MAX_DELAY


class ApplicationAssembler(RunAssembler):
    """Assembles the runs of an application."""

    generator_builder = ApplicationGeneratorBuilder
    checker_builder = ApplicationCheckerBuilder

    def build_driver(self, built: BuiltPlan) -> Driver:
        if self._plan.driver.is_simulated or not isinstance(built.system, ExternalSystem):
            return super().build_driver(built)
        from weaklink.apps.cluster.driver import ApplicationDriver

        return ApplicationDriver()

    def build_driver_config(self, built: BuiltPlan) -> ApplicationConfig:
        plan = self._plan
        assert isinstance(built.workload_builder, ApplicationWorkloadBuilder)
        cwd = str(plan.workload.options.get("cwd") or ".")
        nemeses = [fault.nemesis for fault in built.faults]
        return extend_config(
            super().build_driver_config(built),
            properties=list_properties(built),
            application=built.workload_builder.build_clients(built.system),
            command_directory=os.path.realpath(cwd) if has_command(plan) else "",
            records_steps=tracks_steps(plan),
            step_faults=tuple(
                nemesis.step_fault for nemesis in nemeses if isinstance(nemesis, StepNemesis)
            ),
        )

    def build_interpreter(
        self,
        built: BuiltPlan,
        generator: Generator,
        record: Callable[[Op], None],
        log: Callable[[str], None] | None,
    ) -> Interpreter:
        interpreter = super().build_interpreter(built, generator, record, log)
        if python := get_python_declarations(built):
            # With this event, the saved run can be checked again without the user's code.
            interpreter.on_observation(python.to_op(), 0)
        return interpreter

    def estimate_extra_time(self) -> Nanos:
        plan = self._plan
        section = plan.get_section(ApplicationSection)
        extra = 2 * (section.settle or 0)
        if plan.driver.is_simulated:
            if section.properties or has_user_class(plan):  # Busy programs may be as slow as live.
                extra += SIMULATED_MAX_DELAY
            if awaits_late_recovery(plan):  # The clients may wait for a recovery just as long.
                extra += SIMULATED_MAX_DELAY
        elif defines_operations_or_properties(plan):
            extra += find_max_polling_time(plan)
        return extra

    def needs_namespaces(self) -> bool:
        # A command is isolated on this machine, wherever the nodes are.
        return has_command(self._plan) or super().needs_namespaces()
