"""A Jepsen-style fault-injection harness with a linearizability checker.

    from weaklink import CasRegisterModel, check

    check("history.jsonl", CasRegisterModel()).verdict

The names exported here are the public API. All subpackages are internal and may change. Names are
imported lazily, so that `import weaklink` is fast and node processes do not load NumPy.
"""

from __future__ import annotations

from weaklink.harness.base import project_imports as _project_imports

_project_imports.protect_own_imports()

TYPE_CHECKING = False  # Importing `typing` would slow down the helper processes of every run.
if TYPE_CHECKING:
    from typing import Any

    from weaklink.harness.base.extensions import ExtensionPoint

# The names that each module exports. __init__.pyi repeats them for type checkers.
_HOMES = {
    "checker.api": "check",
    "checker.bounded_staleness": "BoundedStalenessChecker",
    "checker.linearizability.checker": "LinearizabilityChecker",
    "checker.models": "MODELS",
    "checker.models.base": "BLIND OBSERVER UNKNOWN UPDATE Model",
    "checker.models.collections": "AppendListModel FifoQueueModel PriorityQueueModel SetModel"
    " StackModel",
    "checker.models.counter": "CounterModel UniqueIdsModel",
    "checker.models.kv": "KvAppendModel KvFetchAppendModel KvModel MultiKvModel MultiRegisterModel",
    "checker.models.lock": "FencedLockModel LeasedLockModel MutexModel OwnerMutexModel"
    " ReentrantMutexModel SemaphoreModel",
    "checker.models.register": "CasRegisterModel RegisterModel VersionedRegisterModel",
    "checker.run.availability": "AvailabilityChecker",
    "checker.run.convergence": "ConvergenceChecker",
    "checker.run.faults_applied": "FaultsAppliedChecker",
    "checker.run.stats": "StatsChecker",
    "checker.run.thresholds": "ThresholdChecker",
    "checker.transactions": "TransactionChecker",
    "checker.properties.kafka": "KafkaChecker",
    "checker.zookeeper": "ZooKeeperChecker",
    "harness.api": "run run_matrix start",
    "harness.base.cited_steps": "CitedStep",
    "harness.base.durations": "SECOND parse_duration",
    "harness.base.errors": "FaultError InfrastructureError InvariantViolationError",
    "harness.base.options": "Duration OptionError Options",
    "harness.clients.coroutine": "CoroutineClient SendAndWait Sleep",
    "harness.interactive.cluster": "Cluster",
    "checker.interface": "CheckResult Verdict",
    "harness.interfaces.external_protocols": "ClusterContext SupportsBackup SupportsFormation"
    " SupportsLeadershipTransfer SupportsMaintenance SupportsMembership SupportsReadiness"
    " SupportsRoles SupportsStartHook SupportsStateDump SupportsUrl SupportsVersion",
    "harness.interfaces.external_settings": "ClientLibrary ClientSettings ExternalCapabilities"
    " HostRequirement NodeSettings SimulationSupport",
    "harness.interfaces.external_system": "ExternalClient ExternalSystem LaunchSpec",
    "harness.interfaces.node_address": "NodeAddress",
    "checker.proof.findings": "Finding",
    "nemesis.tolerance": "FaultLimit",
    "nemesis.actions": "BumpClock ClusterView DropLinks FillDisk KillNode PauseNode"
    " PowerFailure Role ShapeLinks SlowDisk StrobeClock",
    "harness.interfaces.state_machine": "CancelTimer NodeStateMachine Persist ReportState Send"
    " SetTimer make_node_state",
    "harness.interfaces.liveness": "ClusterHealth LivenessRule",
    "harness.interfaces.guarantees": "Guarantee SettingRange",
    "harness.interfaces.system": "StateMachineSystem StepChecker StepMonitor System"
    " SystemCapabilities plugin",
    "harness.interfaces.workload": "Workload",
    "harness.history.history": "History dump_jsonl",
    "harness.history.op": "Op fail info invoke ok",
    "harness.history.recorder": "HistoryRecorder",
    "harness.publishing.matrices": "MatrixResult",
    "harness.search.api": "chaos fuzz",
    "harness.search.campaign_result": "CampaignResult",
    "harness.search.events": "CampaignProgress CampaignStarted FailureFound RunFinished"
    " SearchEvent SearchFinished SearchNotice ShrinkStarted",
    "harness.search.failures": "FailedRuns",
    "harness.results.history_loader": "load",
}


def _load_public_names() -> ExtensionPoint[Any]:
    """Return the public names of the harness and of the optional packages."""
    from weaklink.harness.base.extensions import ExtensionPoint

    import_paths = {
        name: f"weaklink.{module}:{name}"
        for module, names in _HOMES.items()
        for name in names.split()
    }
    return ExtensionPoint("PUBLIC_NAMES", import_paths)


def __getattr__(name: str) -> Any:
    if name == "__all__":
        return sorted(_load_public_names())
    # Tools look for names such as `__wrapped__` in every module, which must not cause imports.
    if name.startswith("_") or name not in (public_names := _load_public_names()):
        raise AttributeError(f"module 'weaklink' has no attribute {name!r}")
    value = public_names[name]
    globals()[name] = value
    return value
