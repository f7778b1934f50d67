"""Break a replicated system, record what its clients saw, and judge it.

from weaklink import CasRegister, check
check("history.jsonl", CasRegister()).verdict

These names are for other projects (docs/how-to/: library.md, adapter.md, protocol.md); the rooms
beside this file are inside, and may change. A name is imported when it is first asked for, so that
`import weaklink` takes no time, and a node of a run needs no NumPy.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from weaklink.checker.api import check as check
    from weaklink.checker.bounded_staleness import BoundedStaleness as BoundedStaleness
    from weaklink.checker.linearizability.checker import Linearizable as Linearizable
    from weaklink.checker.models import MODELS as MODELS
    from weaklink.checker.models.base import (
        OBSERVER as OBSERVER,
        UNKNOWN as UNKNOWN,
        UPDATE as UPDATE,
        Model as Model,
    )
    from weaklink.checker.models.collections import (
        AppendList as AppendList,
        FifoQueue as FifoQueue,
        PriorityQueue as PriorityQueue,
        Set as Set,
        Stack as Stack,
    )
    from weaklink.checker.models.counter import Counter as Counter, UniqueIds as UniqueIds
    from weaklink.checker.models.kv import (
        Kv as Kv,
        KvAppend as KvAppend,
        MultiKv as MultiKv,
        MultiRegister as MultiRegister,
    )
    from weaklink.checker.models.lock import (
        FencedLock as FencedLock,
        LeasedLock as LeasedLock,
        Mutex as Mutex,
        OwnerMutex as OwnerMutex,
        ReentrantMutex as ReentrantMutex,
        Semaphore as Semaphore,
    )
    from weaklink.checker.models.register import (
        CasRegister as CasRegister,
        Register as Register,
        VersionedRegister as VersionedRegister,
    )
    from weaklink.checker.run.availability import Availability as Availability
    from weaklink.checker.run.convergence import Convergence as Convergence
    from weaklink.checker.run.faults import Faults as Faults
    from weaklink.checker.run.min_coverage import Required as Required
    from weaklink.checker.run.stats import Stats as Stats
    from weaklink.checker.transactions import Transactions as Transactions
    from weaklink.checker.zookeeper import ZooKeeperGuarantee as ZooKeeperGuarantee
    from weaklink.harness.api import run as run, world as world
    from weaklink.harness.base.durations import SECOND as SECOND, duration as duration
    from weaklink.harness.base.errors import (
        InvariantViolated as InvariantViolated,
        PlanDeprecationWarning as PlanDeprecationWarning,
    )
    from weaklink.harness.base.options import (
        Duration as Duration,
        OptionError as OptionError,
        Options as Options,
    )
    from weaklink.harness.client.coroutine import Ask as Ask, Script as Script, Sleep as Sleep
    from weaklink.harness.contracts.checker import Result as Result, Verdict as Verdict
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
    from weaklink.harness.contracts.findings import Finding as Finding
    from weaklink.harness.contracts.nemesis import (
        BumpClock as BumpClock,
        Crash as Crash,
        Cut as Cut,
        FillDisk as FillDisk,
        Kill as Kill,
        Pause as Pause,
        Role as Role,
        Shape as Shape,
        SlowDisk as SlowDisk,
        StrobeClock as StrobeClock,
        View as View,
    )
    from weaklink.harness.contracts.state_machine import (
        CancelTimer as CancelTimer,
        Core as Core,
        Note as Note,
        Persist as Persist,
        Send as Send,
        SetTimer as SetTimer,
        dump_of as dump_of,
    )
    from weaklink.harness.contracts.system import (
        StateMachineSystem as StateMachineSystem,
        System as System,
        SystemCapabilities as SystemCapabilities,
        for_plans as for_plans,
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
    from weaklink.harness.history.recorder import Recording as Recording
    from weaklink.harness.store.history_loader import load as load

_HOMES = {
    "checker.api": "check",
    "checker.linearizability.checker": "Linearizable",
    "checker.models.base": "OBSERVER UNKNOWN UPDATE Model",
    "checker.models": "MODELS",
    "checker.models.kv": "Kv KvAppend MultiKv MultiRegister",
    "checker.models.lock": "FencedLock LeasedLock Mutex OwnerMutex ReentrantMutex Semaphore",
    "checker.models.counter": "Counter UniqueIds",
    "checker.models.collections": "AppendList FifoQueue PriorityQueue Set Stack",
    "checker.models.register": "CasRegister Register VersionedRegister",
    "checker.run.availability": "Availability",
    "checker.run.convergence": "Convergence",
    "checker.run.min_coverage": "Required",
    "checker.run.faults": "Faults",
    "checker.run.stats": "Stats",
    "checker.bounded_staleness": "BoundedStaleness",
    "checker.transactions": "Transactions",
    "checker.zookeeper": "ZooKeeperGuarantee",
    "harness.base.durations": "SECOND duration",
    "harness.contracts.checker": "Result Verdict",
    "harness.contracts.findings": "Finding",
    "harness.contracts.external_system": "ClientLibrary ClientSettings ExternalCapabilities"
    " ExternalClient ExternalSystem HostRequirement LaunchSpec NodeAddress NodeSettings"
    " SupportsBackup SupportsMembership SupportsReadiness SupportsRoles SupportsStateDump"
    " SupportsUrl SupportsVersion SimulationSupport",
    "harness.contracts.nemesis": "BumpClock Crash Cut FillDisk Kill Pause Role Shape SlowDisk"
    " StrobeClock View",
    "harness.contracts.state_machine": "CancelTimer Core Note Persist Send SetTimer dump_of",
    "harness.contracts.system": "StateMachineSystem System SystemCapabilities for_plans",
    "harness.contracts.workload": "Workload",
    "harness.base.errors": "InvariantViolated PlanDeprecationWarning",
    "harness.base.options": "Duration OptionError Options",
    "harness.history.history": "History dump_jsonl",
    "harness.api": "run world",
    "harness.history.op": "Op fail info invoke ok",
    "harness.store.history_loader": "load",
    "harness.history.recorder": "Recording",
    "harness.client.coroutine": "Ask Script Sleep",
}
_HOME = {name: module for module, names in _HOMES.items() for name in names.split()}
__all__ = sorted(_HOME)
_RENAMED = {
    "Database": "ExternalSystem",
    "Launch": "LaunchSpec",
    "Library": "ClientLibrary",
    "Needed": "HostRequirement",
}


def __getattr__(name: str) -> Any:
    if name in _RENAMED:  # `from ... import` would discard the message of an AttributeError.
        hint = "see 'Upgrade an older adapter' in docs/how-to/adapter.md"
        raise ImportError(f"weaklink.{name} is now weaklink.{_RENAMED[name]}; {hint}")
    if name not in _HOME:
        raise AttributeError(f"module 'weaklink' has no attribute {name!r}")
    value = getattr(import_module(f"weaklink.{_HOME[name]}"), name)
    globals()[name] = value
    return value
