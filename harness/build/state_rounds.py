"""Connect the rounds of the workload `same-state` to a run."""

from __future__ import annotations

from weaklink.harness import generator as gen
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.service_check import MIN_RECOVERY_TIME
from weaklink.workloads.same_state.trials import POLL_INTERVAL, TrialSettings
from weaklink.workloads.watcher import WorkloadWatcher


def make_trial_settings(
    built: BuiltPlan, runner: ScriptRunner, watcher: WorkloadWatcher
) -> TrialSettings:
    """Return what the workload's trials need to know about a run."""
    allowed_lag = max(MIN_RECOVERY_TIME, built.plan.final_read_delay)
    if isinstance(built.system, ExternalSystem):
        allowed_lag = max(allowed_lag, built.system.capabilities.max_replica_stall)

    def list_replicas() -> list[NodeId]:
        exempt_nodes = watcher.find_exempt_nodes()
        return [node for node in built.nodes if node not in exempt_nodes]

    return TrialSettings(
        runner=runner,
        client_count=min(built.plan.concurrency, len(built.nodes)),
        list_replicas=list_replicas,
        allowed_lag=allowed_lag,
    )


def repeat_rounds(built: BuiltPlan, runner: ScriptRunner, watcher: WorkloadWatcher) -> Script[None]:
    """Compare only the replicas, until the time limit of a plan without faults."""
    settings = make_trial_settings(built, runner, watcher)
    deadline = runner.now + built.plan.time_limit
    while runner.now < deadline and not built.workload.rounds.is_blocked:
        yield from built.workload.rounds.run_round(settings, None)
        yield gen.sleep(POLL_INTERVAL)  # A round that fails may take no time.
