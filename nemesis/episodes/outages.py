"""Wait for a system to serve without the nodes that faults have taken out, and measure that.

A failover is expected unless half of the nodes are out, the system declares that it has none, or
the plan sets `min_ok_ops_during_faults` to 0. It gets SERVICE_TIMEOUT or a longer `recovery_time`,
and at least START_TIMEOUT if the other nodes have just restarted. Where none is expected, the wait
is brief, and its end is no failure.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from statistics import median_low

from msgspec import Struct

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.service_check import (
    MIN_RECOVERY_TIME,
    SERVICE_TIMEOUT,
    START_TIMEOUT,
)
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Plan, choose_short_wait
from weaklink.nemesis.episodes.load import ALL_BUT_ONE, ClientLoad
from weaklink.nemesis.episodes.observer import ServiceObserver
from weaklink.nemesis.episodes.waits import Waits
from weaklink.nemesis.recorded.episodes import FailoverOutcome

# A system without failover serves at once during a fault, or not at all.
NO_FAILOVER_TIMEOUT = SECOND
MIN_OUTAGE = 150 * MS  # Hardly a failure detector is quicker, so a shorter gap shows no failover.


class Failover(Struct, frozen=True):
    """The result of one wait for the other nodes. It has a `time` if they served."""

    outcome: FailoverOutcome
    time: Nanos | None = None


# A function that waits for an update once more, with a longer timeout for the clients. Its argument
# does the waiting, given a time limit. It returns whether the update was served, but slowly.
PatientRetry = Callable[[Callable[[Nanos], Script[bool]]], Script[bool]]


class Outages:
    """Waits for service, and remembers how long failovers have taken.

    Attributes:
        has_missed_failover: Whether the other nodes have ever failed to serve when they should.
            The run can then no longer pass, so later waits are short.
        longest_failover: The longest time that they have needed, which sets that short wait.
        service_timeout: For how long a system that has all its nodes may serve no update.
        retry_patiently: Tells nodes that do not serve from those that are only slow.
    """

    def __init__(
        self,
        plan: Plan,
        system: System,
        runner: ScriptRunner,
        observer: ServiceObserver,
        load: ClientLoad,
        waits: Waits,
        is_over: Callable[[], bool],
    ) -> None:
        self.has_missed_failover = False
        self.longest_failover: Nanos = 0
        self.service_timeout = max(SERVICE_TIMEOUT, plan.recovery_time or 0)
        self.retry_patiently: PatientRetry | None = None
        self._system = system
        self._runner = runner
        self._observer = observer
        self._load = load
        self._waits = waits
        self._is_over = is_over
        self._demands_failover = plan.thresholds.min_ok_ops_during_faults != 0
        self._restart_timeout = max(START_TIMEOUT, self.service_timeout)
        if isinstance(system, ExternalSystem):  # The majority may need a replica that is behind.
            self._restart_timeout += system.capabilities.max_replica_stall
        if plan.short_waits.recovery:  # The test has been patient once.
            self._restart_timeout = self.service_timeout
        self._takeover_times: list[Nanos] = []

    @property
    def typical_failover(self) -> Nanos | None:
        """How long the other nodes usually take to replace one, if they ever had to."""
        return median_low(self._takeover_times) if self._takeover_times else None

    @property
    def _ample_time(self) -> Nanos:
        return max(MIN_RECOVERY_TIME, 2 * self.longest_failover)

    @property
    def _short_wait(self) -> Nanos:
        return choose_short_wait(self.longest_failover)

    def expects_failover(self, nodes_out: set[NodeId]) -> bool:
        """Return whether the system must serve without `nodes_out`."""
        fails_over = self._system.capabilities.fails_over
        return fails_over and self._demands_failover and self._has_majority(nodes_out)

    def await_failover(
        self, nodes_out: set[NodeId], roles: Collection[str], quiet_nodes: Collection[NodeId] = ()
    ) -> Script[Failover]:
        """Wait until the other nodes serve updates, or until it is clear that they will not.

        Args:
            nodes_out: The nodes that faults have taken out.
            roles: The roles that they had, as far as they are known.
            quiet_nodes: The nodes of which only one client sends requests at first.
        """
        failover = yield from self._await_others(nodes_out, self.service_timeout, quiet_nodes)
        if failover.time is None:
            return failover
        has_outage = self._observer.outage >= MIN_OUTAGE
        has_taken_over = set(roles) != {"follower"} if roles else has_outage
        if not has_taken_over:
            return failover
        if has_outage:
            self._takeover_times.append(failover.time)
        return Failover(FailoverOutcome.SERVED, failover.time)

    def await_restarted_majority(
        self, nodes_out: set[NodeId], quiet_nodes: Collection[NodeId] = ()
    ) -> Script[Failover]:
        """Wait until nodes that have just restarted serve updates without `nodes_out`."""
        return (yield from self._await_others(nodes_out, self._restart_timeout, quiet_nodes))

    def await_chance(self, nodes_out: set[NodeId], quiet_nodes: Collection[NodeId]) -> Script[bool]:
        """Give the other nodes ample time to serve updates, although they need not."""
        timeout = self._short_wait if self.has_missed_failover else 2 * self._ample_time
        return (yield from self.await_service(nodes_out, timeout, quiet_nodes))

    def await_service(
        self, nodes_out: set[NodeId], timeout: Nanos, quiet_nodes: Collection[NodeId] = ()
    ) -> Script[bool]:
        """Wait until an update is served, at first with only one client of each quiet node."""
        observer = self._observer
        observer.watch(nodes_out)

        def is_decided() -> bool:
            return observer.has_served or self._has_lost_servers(nodes_out)

        if quiet_nodes:
            self._load.reserve(dict.fromkeys(quiet_nodes, ALL_BUT_ONE))
            quiet_time = min(timeout, self._ample_time)
            if (yield from self._waits.until(is_decided, quiet_time)):
                return observer.has_served
            self._load.reserve({})  # Those few clients may be stuck, or only read.
            timeout -= quiet_time
        yield from self._waits.until(is_decided, timeout)
        return observer.has_served

    def _await_others(
        self, nodes_out: set[NodeId], timeout: Nanos, quiet_nodes: Collection[NodeId] = ()
    ) -> Script[Failover]:
        if nodes_out.issuperset(self._system.nodes):
            return Failover(FailoverOutcome.NOT_EXPECTED)
        is_expected = self.expects_failover(nodes_out)
        if not self._system.capabilities.fails_over:
            timeout = NO_FAILOVER_TIMEOUT
        elif not is_expected:
            timeout = MIN_RECOVERY_TIME
        elif self.has_missed_failover:
            timeout = min(timeout, self._short_wait)
        start = self._runner.now
        has_served = yield from self.await_service(nodes_out, timeout, quiet_nodes)
        if not has_served and is_expected and self.retry_patiently and self._may_be_slow(nodes_out):
            start = self._runner.now  # If they are slow, the first wait could not see them serve.
            has_served = yield from self.retry_patiently(partial(self.await_service, nodes_out))
        if has_served:
            waited = self._runner.now - start
            self.longest_failover = max(self.longest_failover, waited)
            return Failover(FailoverOutcome.NOT_NEEDED, waited)
        if self._is_over() or not self._has_majority(nodes_out | self._observer.lost_nodes):
            return Failover(FailoverOutcome.NOT_EXPECTED)
        if not is_expected:
            return Failover(FailoverOutcome.ABSENT)
        self.has_missed_failover = True
        return Failover(FailoverOutcome.UNSERVED)

    def _may_be_slow(self, nodes_out: set[NodeId]) -> bool:
        """Return whether the others may serve too late, as if each update awaited `nodes_out`."""
        if self.has_missed_failover or self._is_over() or self._has_lost_servers(nodes_out):
            return False
        return self._observer.has_timed_out

    def _has_majority(self, nodes_out: set[NodeId]) -> bool:
        groups = self._system.services.values() or [self._system.nodes]
        return all(2 * len(nodes_out.intersection(group)) < len(group) for group in groups)

    def _has_lost_servers(self, nodes_out: set[NodeId]) -> bool:
        """Return whether so many nodes have exited that no failover can be expected any more."""
        lost_nodes = self._observer.lost_nodes - nodes_out
        return bool(lost_nodes) and not self._has_majority(lost_nodes | nodes_out)
