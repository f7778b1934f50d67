"""The evidence on which the verdicts of a run rest, as it is saved in results.json."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.analysis.frequent_errors import FrequentError
from weaklink.harness.analysis.operation_counts import OperationCounts
from weaklink.harness.analysis.performance import RunPerformance
from weaklink.harness.analysis.role_changes import RoleChange
from weaklink.harness.base.durations import Nanos
from weaklink.harness.plan.schema import DisabledCheck
from weaklink.nemesis.recorded.episodes import FailoverOutcome, ReplicaOutcome


class FaultCount(Struct, frozen=True):
    """How often a fault was applied to a target: a service, a link or a target of the plan.

    Attributes:
        fault: The plan's word for the fault.
        target: The target.
        count: The number of injections.
        affected: What the injections affected, without repetitions: nodes, such as "n1+n3" or
            "z1 (coordination server)", the sides of a partition, or maintenance tasks.
    """

    fault: str
    target: str
    count: int
    affected: tuple[str, ...] = ()


class CoverageRow(Struct, frozen=True):
    """What all visits of an episode, or all injections of a timed fault, covered.

    Attributes:
        name: The episode's name, or the fault with its target.
        count: The number of visits or injections.
        nodes: What they affected, without repetitions.
        ok: How often each kind of operation succeeded during the fault. In an episode, that is the
            last fault.
        failover: The worst outcome of the failovers, if any was expected.
        replicas: The worst outcome of comparing the replicas afterward, if they were compared.
    """

    name: str
    count: int
    nodes: tuple[str, ...]
    ok: Mapping[str, int]
    failover: FailoverOutcome | None = None
    replicas: ReplicaOutcome | None = None


class Coverage(Struct, frozen=True):
    """The table of what a run covered.

    Attributes:
        rows: The episodes or faults, in the order of their first occurrence.
        has_episodes: Whether the rows are episodes.
        excluded: Why the standard test left out some episodes, by name.
    """

    rows: tuple[CoverageRow, ...] = ()
    has_episodes: bool = False
    excluded: Mapping[str, str] = {}


class RunEvidence(Struct, frozen=True):
    """What a run exercised and checked, and what it did not check.

    Attributes:
        operations: The outcomes of each operation, by name.
        frequent_errors: The commonest error of each operation that often got one.
        faults: The faults that were applied.
        coverage: What was served during each episode or fault, if the check `coverage` applies.
        role_changes: The changes of roles and membership after the start-up, in time order.
        properties: What each property that holds rests on, by name.
        checks: The same for the other valid checks that state their evidence.
        recovery: A description of the recovery from the last fault, or "".
        recovery_ns: The time that this recovery took, if it was measured.
        longest_outage: A description of the longest outage and its fault, or "".
        longest_outage_ns: The length of that outage, if it was measured.
        unserved: The number of unserved requests that `availability` excused, by the reason.
        warnings: The warning of each check or fault that has one, by name.
        disabled: The checks, and parts of checks, that the plan turned off.
        gaps: What should have been checked, but was not.
        performance: The latency and throughput, by phase and operation.
    """

    operations: Mapping[str, OperationCounts] = {}
    faults: tuple[FaultCount, ...] = ()
    coverage: Coverage = Coverage()
    role_changes: tuple[RoleChange, ...] = ()
    properties: Mapping[str, str] = {}
    checks: Mapping[str, str] = {}
    recovery: str = ""
    recovery_ns: Nanos | None = None
    longest_outage: str = ""
    longest_outage_ns: Nanos | None = None
    unserved: Mapping[str, int] = {}
    warnings: Mapping[str, str] = {}
    disabled: tuple[DisabledCheck, ...] = ()
    gaps: tuple[Gap, ...] = ()
    performance: RunPerformance = RunPerformance()
    frequent_errors: tuple[FrequentError, ...] = ()
