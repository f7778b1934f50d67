"""Construct the parts of a run that has custom operations, properties or steps."""

from __future__ import annotations

import os
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from weaklink.apps.cluster.config import ApplicationConfig, extend_config
from weaklink.apps.intercept.lasting_faults import awaits_late_recovery, has_connection_errors
from weaklink.apps.intercept.step_fault import StepNemesis
from weaklink.apps.plan_sections import (
    ApplicationSection,
    defines_operations_or_properties,
    has_command,
    has_custom_operations,
    has_user_class,
    tracks_steps,
)
from weaklink.apps.services.building.checkers import ApplicationCheckerBuilder
from weaklink.apps.services.building.properties import find_max_polling_time
from weaklink.apps.services.building.workload_builder import (
    ApplicationWorkloadBuilder,
    get_python_declarations,
    list_properties,
)
from weaklink.apps.services.checkers.recovery import CustomOperationWatcher, OperationSample
from weaklink.apps.services.properties.watch_periods import LIVE_LASTING_FAULT_WATCH
from weaklink.checker.run.recovery import RecoveryWatcher
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.driver import Driver
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.recovery_limits import SIMULATED_MAX_DELAY
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.building.assembler import RunAssembler
from weaklink.harness.runner.building.generators import (
    SERVICE_TIMEOUT,
    ClientPolicy,
    WatcherFactory,
)
from weaklink.harness.runner.building.plan_builder import BuiltPlan


class ApplicationAssembler(RunAssembler):
    """Assembles the runs of an application."""

    checker_builder = ApplicationCheckerBuilder

    def build_driver(self, built: BuiltPlan) -> Driver:
        if self._plan.driver.deterministic or not isinstance(built.system, ExternalSystem):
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

    def choose_client_policy(self, built: BuiltPlan) -> ClientPolicy:
        plan = self._plan
        policy = ClientPolicy(
            recovery_timeout=_choose_recovery_timeout(plan),
            create_watcher=_choose_watcher(plan),
            awaits_startup=not tracks_steps(plan),  # A step may precede the first response.
            # Without a fault, nothing excuses the errors of custom operations.
            outlasts_failures=not has_custom_operations(plan),
        )
        if not (plan.pinned_clients and has_custom_operations(plan)):
            return policy
        reads = built.read_names
        return replace(policy, is_read=lambda op: op.f in reads)

    def list_initial_events(self, built: BuiltPlan) -> Sequence[Op]:
        python = get_python_declarations(built)
        return [python.to_op()] if python else []

    def estimate_extra_time(self) -> Nanos:
        plan = self._plan
        section = plan.get_section(ApplicationSection)
        extra = 2 * (section.settle or 0)
        if plan.driver.deterministic:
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


def _choose_recovery_timeout(plan: Plan) -> Nanos:
    if not awaits_late_recovery(plan):
        return SERVICE_TIMEOUT
    if plan.driver.deterministic:
        return SERVICE_TIMEOUT + SIMULATED_MAX_DELAY
    return LIVE_LASTING_FAULT_WATCH


def _choose_watcher(plan: Plan) -> WatcherFactory:
    if not has_custom_operations(plan):
        return RecoveryWatcher
    return partial(CustomOperationWatcher, sample=_choose_sample(plan))


def _choose_sample(plan: Plan) -> OperationSample:
    if has_connection_errors(plan):  # A pool may use a broken connection only now and then.
        return OperationSample.AFTER_LIMIT
    # The many cases of a sweep must stay short unless something is suspicious.
    return OperationSample.SUSPECTS if tracks_steps(plan) else OperationSample.FULL
