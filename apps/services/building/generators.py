"""Decide how the clients of an application wait for it at the start and the end of a run."""

from __future__ import annotations

from functools import cached_property

from weaklink.apps.intercept.lasting_faults import awaits_late_recovery, has_connection_errors
from weaklink.apps.plan_sections import has_custom_operations, tracks_steps
from weaklink.apps.services.checkers.recovery import CustomOperationWatcher, OperationSample
from weaklink.apps.services.properties.watch_periods import LIVE_LASTING_FAULT_WATCH
from weaklink.checker.run.recovery import RecoveryWatcher, SampleDepth
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.recovery_limits import SIMULATED_MAX_DELAY
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.building.generators import SERVICE_TIMEOUT, GeneratorBuilder


class ApplicationGeneratorBuilder(GeneratorBuilder):
    """Adapts the generator of a run to custom operations, and to faults at steps."""

    def _choose_recovery_timeout(self) -> Nanos:
        plan = self._plan
        if plan.recovery_time is not None or not awaits_late_recovery(plan):
            return super()._choose_recovery_timeout()
        if plan.driver.deterministic:
            return SERVICE_TIMEOUT + SIMULATED_MAX_DELAY
        return LIVE_LASTING_FAULT_WATCH

    def _create_watcher(self, depth: SampleDepth) -> RecoveryWatcher:
        if not has_custom_operations(self._plan):
            return super()._create_watcher(depth)
        sample = _choose_sample(self._plan)
        return CustomOperationWatcher(self._placement, self._recovery_limit, depth, sample=sample)

    def _awaits_startup(self) -> bool:
        # A step may precede the first response.
        return super()._awaits_startup() and not tracks_steps(self._plan)

    def _outlasts_failures(self) -> bool:
        # Without a fault, nothing excuses the errors of custom operations.
        return super()._outlasts_failures() and not has_custom_operations(self._plan)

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
