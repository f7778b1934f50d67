"""A Jepsen-style fault-injection harness with a linearizability checker.

    from weaklink import CasRegisterModel, check

    check("history.jsonl", CasRegisterModel()).verdict

The names exported here are the public API. All subpackages are internal and may change. Names are
imported lazily, so that `import weaklink` is fast and node processes do not load NumPy.
"""

from __future__ import annotations

from importlib import import_module

from weaklink.harness.base import project_imports as _project_imports

_project_imports.protect_own_imports()

TYPE_CHECKING = False  # Importing `typing` would slow down the helper processes of every run.
if TYPE_CHECKING:
    from typing import Any

    from weaklink.apps.services.workload.users.api import (
        Indeterminate as Indeterminate,
        Rejected as Rejected,
        User as User,
        always as always,
        eventually as eventually,
        operation as operation,
    )
    from weaklink.apps.services.workload.users.json_values import OperationRecord as OperationRecord
    from weaklink.apps.services.workload.users.property_run import PropertyRun as PropertyRun
    from weaklink.apps.sweep.api import sweep as sweep
    from weaklink.apps.sweep.events import (
        CaseFinished as CaseFinished,
        FindingsConfirmed as FindingsConfirmed,
        StepsRecorded as StepsRecorded,
        SweepProgress as SweepProgress,
    )
    from weaklink.apps.sweep.report.sweep_report import CaseReport as CaseReport
    from weaklink.apps.sweep.result import SweepResult as SweepResult
    from weaklink.checker.api import check as check
    from weaklink.checker.bounded_staleness import (
        BoundedStalenessChecker as BoundedStalenessChecker,
    )
    from weaklink.checker.linearizability.checker import (
        LinearizabilityChecker as LinearizabilityChecker,
    )
    from weaklink.checker.models import MODELS as MODELS
    from weaklink.checker.models.base import (
        BLIND as BLIND,
        OBSERVER as OBSERVER,
        UNKNOWN as UNKNOWN,
        UPDATE as UPDATE,
        Model as Model,
    )
    from weaklink.checker.models.collections import (
        AppendListModel as AppendListModel,
        FifoQueueModel as FifoQueueModel,
        PriorityQueueModel as PriorityQueueModel,
        SetModel as SetModel,
        StackModel as StackModel,
    )
    from weaklink.checker.models.counter import (
        CounterModel as CounterModel,
        UniqueIdsModel as UniqueIdsModel,
    )
    from weaklink.checker.models.kv import (
        KvAppendModel as KvAppendModel,
        KvFetchAppendModel as KvFetchAppendModel,
        KvModel as KvModel,
        MultiKvModel as MultiKvModel,
        MultiRegisterModel as MultiRegisterModel,
    )
    from weaklink.checker.models.lock import (
        FencedLockModel as FencedLockModel,
        LeasedLockModel as LeasedLockModel,
        MutexModel as MutexModel,
        OwnerMutexModel as OwnerMutexModel,
        ReentrantMutexModel as ReentrantMutexModel,
        SemaphoreModel as SemaphoreModel,
    )
    from weaklink.checker.models.register import (
        CasRegisterModel as CasRegisterModel,
        RegisterModel as RegisterModel,
        VersionedRegisterModel as VersionedRegisterModel,
    )
    from weaklink.checker.run.availability import AvailabilityChecker as AvailabilityChecker
    from weaklink.checker.run.convergence import ConvergenceChecker as ConvergenceChecker
    from weaklink.checker.run.faults_applied import FaultsAppliedChecker as FaultsAppliedChecker
    from weaklink.checker.run.stats import StatsChecker as StatsChecker
    from weaklink.checker.run.thresholds import ThresholdChecker as ThresholdChecker
    from weaklink.checker.transactions import TransactionChecker as TransactionChecker
    from weaklink.checker.zookeeper import ZooKeeperChecker as ZooKeeperChecker
    from weaklink.harness.api import run as run, simulation as simulation, start as start
    from weaklink.harness.base.durations import SECOND as SECOND, parse_duration as parse_duration
    from weaklink.harness.base.errors import (
        FaultError as FaultError,
        InfrastructureError as InfrastructureError,
        InvariantViolationError as InvariantViolationError,
        PlanDeprecationWarning as PlanDeprecationWarning,
    )
    from weaklink.harness.base.options import (
        Duration as Duration,
        OptionError as OptionError,
        Options as Options,
    )
    from weaklink.harness.client.coroutine import (
        CoroutineClient as CoroutineClient,
        SendAndWait as SendAndWait,
        Sleep as Sleep,
    )
    from weaklink.harness.cluster.client import Cluster as Cluster
    from weaklink.harness.contracts.checker import CheckResult as CheckResult, Verdict as Verdict
    from weaklink.harness.contracts.external_system import (
        ClientLibrary as ClientLibrary,
        ClientSettings as ClientSettings,
        ExternalCapabilities as ExternalCapabilities,
        ExternalClient as ExternalClient,
        ExternalSystem as ExternalSystem,
        HostRequirement as HostRequirement,
        LaunchSpec as LaunchSpec,
        NodeAddress as NodeAddress,
        NodeSettings as NodeSettings,
        SimulationSupport as SimulationSupport,
        SupportsBackup as SupportsBackup,
        SupportsMembership as SupportsMembership,
        SupportsReadiness as SupportsReadiness,
        SupportsRoles as SupportsRoles,
        SupportsStateDump as SupportsStateDump,
        SupportsUrl as SupportsUrl,
        SupportsVersion as SupportsVersion,
    )
    from weaklink.harness.contracts.fault_tolerance import (
        ClusterHealth as ClusterHealth,
        FaultLimit as FaultLimit,
        LivenessRule as LivenessRule,
    )
    from weaklink.harness.contracts.findings import Finding as Finding
    from weaklink.harness.contracts.nemesis import (
        BumpClock as BumpClock,
        ClusterView as ClusterView,
        DropLinks as DropLinks,
        FillDisk as FillDisk,
        KillNode as KillNode,
        PauseNode as PauseNode,
        PowerFailure as PowerFailure,
        Role as Role,
        ShapeLinks as ShapeLinks,
        SlowDisk as SlowDisk,
        StrobeClock as StrobeClock,
    )
    from weaklink.harness.contracts.state_machine import (
        CancelTimer as CancelTimer,
        NodeStateMachine as NodeStateMachine,
        Persist as Persist,
        ReportState as ReportState,
        Send as Send,
        SetTimer as SetTimer,
        make_node_state as make_node_state,
    )
    from weaklink.harness.contracts.system import (
        StateMachineSystem as StateMachineSystem,
        System as System,
        SystemCapabilities as SystemCapabilities,
        plugin as plugin,
    )
    from weaklink.harness.contracts.workload import Workload as Workload
    from weaklink.harness.history.history import History as History, dump_jsonl as dump_jsonl
    from weaklink.harness.history.op import (
        Op as Op,
        fail as fail,
        info as info,
        invoke as invoke,
        ok as ok,
    )
    from weaklink.harness.history.recorder import HistoryRecorder as HistoryRecorder
    from weaklink.harness.search.api import chaos as chaos, fuzz as fuzz
    from weaklink.harness.search.campaign_result import CampaignResult as CampaignResult
    from weaklink.harness.search.events import (
        CampaignProgress as CampaignProgress,
        CampaignStarted as CampaignStarted,
        FailureFound as FailureFound,
        RunFinished as RunFinished,
        SearchEvent as SearchEvent,
        SearchFinished as SearchFinished,
        SearchNotice as SearchNotice,
        ShrinkStarted as ShrinkStarted,
    )
    from weaklink.harness.search.failures import FailedRuns as FailedRuns
    from weaklink.harness.store.history_loader import load as load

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
    "checker.zookeeper": "ZooKeeperChecker",
    "harness.api": "run simulation start",
    "harness.base.durations": "SECOND parse_duration",
    "harness.base.errors": "FaultError InfrastructureError InvariantViolationError"
    " PlanDeprecationWarning",
    "harness.base.options": "Duration OptionError Options",
    "harness.client.coroutine": "CoroutineClient SendAndWait Sleep",
    "harness.cluster.client": "Cluster",
    "harness.contracts.checker": "CheckResult Verdict",
    "harness.contracts.external_system": "ClientLibrary ClientSettings ExternalCapabilities"
    " ExternalClient ExternalSystem HostRequirement LaunchSpec NodeAddress NodeSettings"
    " SimulationSupport SupportsBackup SupportsMembership SupportsReadiness SupportsRoles"
    " SupportsStateDump SupportsUrl SupportsVersion",
    "harness.contracts.findings": "Finding",
    "harness.contracts.nemesis": "BumpClock ClusterView DropLinks FillDisk KillNode PauseNode"
    " PowerFailure Role ShapeLinks SlowDisk StrobeClock",
    "harness.contracts.state_machine": "CancelTimer NodeStateMachine Persist ReportState Send"
    " SetTimer make_node_state",
    "harness.contracts.fault_tolerance": "ClusterHealth FaultLimit LivenessRule",
    "harness.contracts.system": "StateMachineSystem System SystemCapabilities plugin",
    "harness.contracts.workload": "Workload",
    "harness.history.history": "History dump_jsonl",
    "harness.history.op": "Op fail info invoke ok",
    "harness.history.recorder": "HistoryRecorder",
    "apps.sweep.report.sweep_report": "CaseReport",
    "harness.search.api": "chaos fuzz",
    "apps.sweep.api": "sweep",
    "harness.search.campaign_result": "CampaignResult",
    "harness.search.events": "CampaignProgress CampaignStarted FailureFound RunFinished"
    " SearchEvent SearchFinished SearchNotice ShrinkStarted",
    "harness.search.failures": "FailedRuns",
    "apps.sweep.events": "CaseFinished FindingsConfirmed StepsRecorded SweepProgress",
    "apps.sweep.result": "SweepResult",
    "harness.store.history_loader": "load",
    "apps.services.workload.users.api": "Indeterminate Rejected User always eventually operation",
    "apps.services.workload.users.json_values": "OperationRecord",
    "apps.services.workload.users.property_run": "PropertyRun",
}
_HOME = {name: module for module, names in _HOMES.items() for name in names.split()}
__all__ = sorted(_HOME)


def __getattr__(name: str) -> Any:
    if name not in _HOME:
        raise AttributeError(f"module 'weaklink' has no attribute {name!r}")
    value = getattr(import_module(f"weaklink.{_HOME[name]}"), name)
    globals()[name] = value
    return value
