"""Decide how the clients of an application wait for it at the start and the end of a run."""

from __future__ import annotations

from functools import cached_property

from weaklink.apps.intercept.lasting_faults import awaits_late_recovery, has_connection_errors
from weaklink.apps.plan_sections import has_custom_operations, has_scenario, tracks_steps
from weaklink.apps.services.checkers.attempts import ClientPlacement
from weaklink.apps.services.checkers.recovery import CustomOperationWatcher, OperationSample
from weaklink.apps.services.properties.watch_periods import LIVE_LASTING_FAULT_WATCH
from weaklink.harness.base.durations import Nanos
from weaklink.harness.build.generators import GeneratorBuilder
from weaklink.harness.generator.recovery import RecoveryObserver
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.service_check import (
    SERVICE_TIMEOUT,
    SIMULATED_MAX_DELAY,
    RecoveryRule,
)
from weaklink.harness.plan.schema import Plan


class ApplicationGeneratorBuilder(GeneratorBuilder):
    """Adapts the generator of a run to custom operations, and to faults at steps."""

    def _choose_recovery_timeout(self) -> Nanos:
        plan = self._plan
        if plan.recovery_time is not None or not awaits_late_recovery(plan):
            return super()._choose_recovery_timeout()
        if plan.driver.is_simulated:
            return SERVICE_TIMEOUT + SIMULATED_MAX_DELAY
        return LIVE_LASTING_FAULT_WATCH

    def _choose_rule(self) -> RecoveryRule:
        if has_custom_operations(self._plan) or has_scenario(self._plan):
            return RecoveryRule.NONE
        return super()._choose_rule()

    def _choose_observer(self) -> RecoveryObserver | None:
        plan = self._plan
        # Without a fault, nothing excuses the errors of custom operations.
        if not (has_custom_operations(plan) and plan.nemesis):
            return super()._choose_observer()
        placement = ClientPlacement(self._built.nodes, plan.concurrency)
        return CustomOperationWatcher(placement, self._recovery_limit, _choose_sample(plan))

    def _has_startup_faults(self) -> bool:
        # A step may precede the first response.
        return super()._has_startup_faults() or tracks_steps(self._plan)

    def _is_read(self, op: Op) -> bool:
        if has_custom_operations(self._plan):
            return op.f in self._read_names
        return super()._is_read(op)

    @cached_property
    def _read_names(self) -> frozenset[str]:
        return self._built.read_names


def _choose_sample(plan: Plan) -> OperationSample:
    if has_connection_errors(plan):  # A pool may use a broken connection only now and then.
        return OperationSample.AFTER_LIMIT
    # The many cases of a sweep must stay short unless something is suspicious.
    return OperationSample.SUSPECTS if tracks_steps(plan) else OperationSample.FULL
