"""Run a system without clients, to learn which of its traffic is housekeeping."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.apps.cluster.config import extend_config
from weaklink.apps.intercept.observed_steps import get_steps, get_traffic
from weaklink.apps.intercept.traffic import UndecodedTraffic
from weaklink.apps.sweep.gaps import ObservedActivity
from weaklink.harness.base.durations import SECOND, Nanos, serialize_duration
from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.run.timeout import run_timeout

# An idle run is longer than the recording, so it has at least as many heartbeats despite jitter.
DURATION_FACTOR = 1.25
EXTRA_SECONDS = 2


def observe_idle_run(plan: Plan, duration: Nanos, executor: ExecutorConfig) -> ObservedActivity:
    """Return what a system does without clients, or no activity after an error.

    Args:
        plan: The plan of the recording.
        duration: How long the recording lasted, in nanoseconds.
        executor: Where the run executes.
    """
    seconds = round(DURATION_FACTOR * duration / SECOND) + EXTRA_SECONDS
    options = {**plan.driver_options, "cooldown": serialize_duration(seconds * SECOND)}
    idle = replace(plan, ops=(), time_limit=SECOND, driver_options=options)
    ((_, _, result),) = executor.imap_unordered(
        _run_without_queries, [idle], 1, lambda idle_plan: run_timeout(idle_plan) + seconds
    )
    return result if isinstance(result, ObservedActivity) else ObservedActivity()


class _QueryRemover:
    """A `DriverConfigHook` that keeps the properties from causing traffic."""

    effect = ""

    def install(self, config: DriverConfig) -> DriverConfig:
        return extend_config(config, properties=())


def _run_without_queries(plan: Plan) -> ObservedActivity:
    try:
        result = run_plan(plan, RunOptions(retention=Retention.NONE, hook=_QueryRemover()))
    except WeaklinkError:  # Nothing then counts as housekeeping, so every gap remains.
        return ObservedActivity()
    return ObservedActivity(get_steps(result), get_traffic(result) or UndecodedTraffic())
