# The public API, for type checkers and editors. They cannot follow the lazy imports of __init__.py,
# or discover the names that an optional package registers. `start` is declared with those, because
# it may return that package's subclass of `Cluster`.

from weaklink.apps.public_names import *  # noqa: F403
from weaklink.checker.api import check as check
from weaklink.checker.bounded_staleness import BoundedStalenessChecker as BoundedStalenessChecker
from weaklink.checker.interface import CheckResult as CheckResult, Verdict as Verdict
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
from weaklink.checker.proof.findings import Finding as Finding
from weaklink.checker.properties.kafka import KafkaChecker as KafkaChecker
from weaklink.checker.run.availability import AvailabilityChecker as AvailabilityChecker
from weaklink.checker.run.convergence import ConvergenceChecker as ConvergenceChecker
from weaklink.checker.run.faults_applied import FaultsAppliedChecker as FaultsAppliedChecker
from weaklink.checker.run.stats import StatsChecker as StatsChecker
from weaklink.checker.run.thresholds import ThresholdChecker as ThresholdChecker
from weaklink.checker.transactions import TransactionChecker as TransactionChecker
from weaklink.checker.zookeeper import ZooKeeperChecker as ZooKeeperChecker
from weaklink.harness.api import run as run, run_matrix as run_matrix
from weaklink.harness.base.cited_steps import CitedStep as CitedStep
from weaklink.harness.base.durations import SECOND as SECOND, parse_duration as parse_duration
from weaklink.harness.base.errors import (
    FaultError as FaultError,
    InfrastructureError as InfrastructureError,
    InvariantViolationError as InvariantViolationError,
)
from weaklink.harness.base.options import (
    Duration as Duration,
    OptionError as OptionError,
    Options as Options,
)
from weaklink.harness.clients.coroutine import (
    CoroutineClient as CoroutineClient,
    SendAndWait as SendAndWait,
    Sleep as Sleep,
)
from weaklink.harness.history.history import History as History, dump_jsonl as dump_jsonl
from weaklink.harness.history.op import (
    Op as Op,
    fail as fail,
    info as info,
    invoke as invoke,
    ok as ok,
)
from weaklink.harness.history.recorder import HistoryRecorder as HistoryRecorder
from weaklink.harness.interactive.cluster import Cluster as Cluster
from weaklink.harness.interfaces.external_protocols import (
    ClusterContext as ClusterContext,
    SupportsBackup as SupportsBackup,
    SupportsFormation as SupportsFormation,
    SupportsLeadershipTransfer as SupportsLeadershipTransfer,
    SupportsMaintenance as SupportsMaintenance,
    SupportsMembership as SupportsMembership,
    SupportsReadiness as SupportsReadiness,
    SupportsRoles as SupportsRoles,
    SupportsStartHook as SupportsStartHook,
    SupportsStateDump as SupportsStateDump,
    SupportsUrl as SupportsUrl,
    SupportsVersion as SupportsVersion,
)
from weaklink.harness.interfaces.external_settings import (
    ClientLibrary as ClientLibrary,
    ClientSettings as ClientSettings,
    ExternalCapabilities as ExternalCapabilities,
    HostRequirement as HostRequirement,
    NodeSettings as NodeSettings,
    SimulationSupport as SimulationSupport,
)
from weaklink.harness.interfaces.external_system import (
    ExternalClient as ExternalClient,
    ExternalSystem as ExternalSystem,
    LaunchSpec as LaunchSpec,
)
from weaklink.harness.interfaces.guarantees import (
    Guarantee as Guarantee,
    SettingRange as SettingRange,
)
from weaklink.harness.interfaces.liveness import (
    ClusterHealth as ClusterHealth,
    LivenessRule as LivenessRule,
)
from weaklink.harness.interfaces.node_address import NodeAddress as NodeAddress
from weaklink.harness.interfaces.state_machine import (
    CancelTimer as CancelTimer,
    NodeStateMachine as NodeStateMachine,
    Persist as Persist,
    ReportState as ReportState,
    Send as Send,
    SetTimer as SetTimer,
    make_node_state as make_node_state,
)
from weaklink.harness.interfaces.system import (
    StateMachineSystem as StateMachineSystem,
    StepChecker as StepChecker,
    StepMonitor as StepMonitor,
    System as System,
    SystemCapabilities as SystemCapabilities,
    plugin as plugin,
)
from weaklink.harness.interfaces.workload import Workload as Workload
from weaklink.harness.publishing.matrices import MatrixResult as MatrixResult
from weaklink.harness.results.history_loader import load as load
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
from weaklink.nemesis.actions import (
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
from weaklink.nemesis.tolerance import FaultLimit as FaultLimit
