"""Inject, hold and heal the faults of one visit, at the pace at which the system serves."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence

from msgspec import Struct

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.generator.threads import PackageThread
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.service_check import (
    MIN_RECOVERY_TIME,
    SERVICE_TIMEOUT,
    START_TIMEOUT,
)
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.catalog import NodeEffect, get_fault_type
from weaklink.nemesis.episodes.observer import ServiceObserver
from weaklink.nemesis.episodes.schedules import schedule_visit
from weaklink.nemesis.episodes.visits import EpisodeVisit, has_own_targets
from weaklink.nemesis.faults.fault_report import NOTHING_TO_HEAL
from weaklink.nemesis.recorded.episodes import FailoverOutcome
from weaklink.nemesis.schedule.package import EpisodePart, NemesisPackage
from weaklink.nemesis.targets import OTHERS, RELATIVE_TARGETS, NodeSetTarget, Target, name_nodes

POLL_INTERVAL = 50 * MS
BRIEF_POLL_INTERVAL = 5 * MS  # A whole visit with schedules may last less than the other one.
# For how long the system serves the workload before the first visit, before each later one, and
# after the healing.
FIRST_WARM_UP = SECOND
WARM_UP = 300 * MS
COOL_DOWN = 300 * MS
# How long the workload waits to be served after the healing. The service check then takes over.
COOL_DOWN_TIMEOUT = 2 * SECOND
# For how long a restarted majority serves before the other nodes return. A fault that is shorter
# than this, and that another follows, gets only a few updates.
BRIEF_SERVICE = 100 * MS
# A system without failover serves at once during a fault, or not at all.
NO_FAILOVER_TIMEOUT = SECOND
MAX_HEAL_ATTEMPTS = 5

IdleClients = Mapping[NodeId, slice]  # Which of the clients of each node must not send requests.
_HALF = slice(1, None, 2)
_ALL_BUT_ONE = slice(1, None)
_ALL = slice(None)


class VisitResult(Struct):
    """What happened to the faults of a visit. See `EpisodeEnd` for the fields."""

    nodes: tuple[NodeId, ...] = ()
    skipped_faults: list[str] = []
    failover: FailoverOutcome = FailoverOutcome.NOT_EXPECTED
    healed_at: Nanos = 0


class _ActiveFault(Struct, frozen=True):
    """A fault that is not healed yet. The other nodes must do without its `nodes_out`."""

    package: NemesisPackage
    nodes_out: frozenset[NodeId] = frozenset()
    stops_nodes: bool = False


class EpisodePacer:
    """Generates the nemesis operations of a plan's visits, while the clients run the workload.

    Args:
        plan: The plan, whose `standard` has been expanded.
        system: Its system.
        packages: Its faults.
        observer: Receives the events of the workload and the faults.
        is_over: Returns whether the run must end as soon as it can.
        reserve_clients: Keeps some clients idle, until its next call.
    """

    def __init__(
        self,
        plan: Plan,
        system: System,
        packages: Sequence[NemesisPackage],
        observer: ServiceObserver,
        is_over: Callable[[], bool],
        reserve_clients: Callable[[IdleClients], None],
    ) -> None:
        self._plan = plan
        self._system = system
        self._packages = packages
        self._observer = observer
        self._is_over = is_over
        self._reserve_clients = reserve_clients
        self._runner = ScriptRunner()
        self._warm_up = FIRST_WARM_UP
        self._service_timeout = max(SERVICE_TIMEOUT, plan.recovery_time or 0)
        self._restart_timeout = max(START_TIMEOUT, self._service_timeout)
        if isinstance(system, ExternalSystem):  # The majority may need a replica that is behind.
            self._restart_timeout += system.capabilities.max_replica_stall
        self._longest_failover: Nanos = 0
        self._has_missed_failover = False  # The run can then no longer pass, so it waits less.
        self._awaits_all_keys = True
        self._active: list[_ActiveFault] = []

    def perform(self, visit: EpisodeVisit, result: VisitResult) -> gen.Generator:
        """Return the operations of a visit, which record in `result` what happens."""
        run = self._run_schedules if visit.has_schedules else self._run_visit
        return gen.nemesis(self._runner.run(run(visit, result)))

    def _run_schedules(self, visit: EpisodeVisit, result: VisitResult) -> Script[None]:
        """Perform a visit whose faults say themselves when they start, and for how long."""
        packages = [self._packages[index] for index in visit.entries]
        observer = self._observer
        yield from self._await_service(self._service_timeout, interval=BRIEF_POLL_INTERVAL)
        observer.first_targets.clear()
        yield schedule_visit(packages)
        for package in packages:
            if package.name in observer.fault_reports and not self._is_healed(package):
                yield from self._heal(package)

        result.healed_at = self._runner.now
        result.nodes = observer.first_targets.get(packages[0].name, ())
        result.skipped_faults = [
            package.name for package in packages if package.name not in observer.first_targets
        ]
        yield from self._await_service(COOL_DOWN_TIMEOUT, interval=BRIEF_POLL_INTERVAL)

    def _run_visit(self, visit: EpisodeVisit, result: VisitResult) -> Script[None]:
        yield from self._await_service(self._service_timeout)
        yield gen.sleep(self._warm_up)
        self._warm_up = WARM_UP

        for index in visit.entries:
            yield from self._inject(visit, index, result)
            if result.skipped_faults:
                break
        self._reserve_clients({})
        yield from self._heal_all(result)
        yield from self._await_service(COOL_DOWN_TIMEOUT)
        yield gen.sleep(COOL_DOWN)

    def _inject(self, visit: EpisodeVisit, index: int, result: VisitResult) -> Script[None]:
        """Start the fault at `index` of the plan's `nemesis`, and wait until the next is due."""
        fault = self._plan.nemesis[index]
        package = self._packages[index]
        part = package.episode_part
        assert isinstance(part, EpisodePart)
        is_first = index == visit.entries[0]
        target = visit.target if is_first else self._choose_target(fault, part, result.nodes)
        if fault.options.get("targets") in RELATIVE_TARGETS and not target.names:
            return  # The cluster has no such nodes.
        stops_nodes = get_fault_type(fault.name, fault.options).node_effect is NodeEffect.DOWN
        if stops_nodes and not has_own_targets(fault) and self._stopped_nodes & set(result.nodes):
            yield from self._recover_briefly(result)

        yield PackageThread(
            gen.to_generator(part.injections.begin(target, part.duration)), package.name
        )
        if part.injections.has_own_cycle:
            return
        report = self._observer.fault_reports[package.name]
        if report.state != "installed":
            self._active.append(_ActiveFault(package))
            result.skipped_faults.append(package.name)
            return
        nodes_out = frozenset(report.targets if _takes_nodes_out(fault, target) else ())
        self._active.append(_ActiveFault(package, nodes_out, stops_nodes))
        if is_first:
            result.nodes = report.targets
        if not part.duration:
            return

        if nodes_out and index != visit.entries[-1] and part.duration < BRIEF_SERVICE:
            # More than a few updates would bury the state that the next fault is meant to find.
            serving = set(self._system.nodes) - self._nodes_out
            yield from self._await_failover(result, self._service_timeout, quiet_nodes=serving)
            self._reserve_clients(dict.fromkeys(serving, _ALL))
            yield gen.sleep(part.duration)
            return
        if nodes_out:
            # The requests that matter most reach those nodes just after the failover. By then, all
            # of their clients would be waiting for answers, or would have reconnected or left.
            self._reserve_clients(dict.fromkeys(self._nodes_out, _HALF))
            yield from self._await_failover(result, self._service_timeout)
        self._reserve_clients({})
        yield from self._hold(part.duration)
        if result.failover is FailoverOutcome.SERVED:
            yield from self._hold_for_other_keys(part.duration)

    @property
    def _nodes_out(self) -> set[NodeId]:
        return {node for fault in self._active for node in fault.nodes_out}

    @property
    def _stopped_nodes(self) -> set[NodeId]:
        return {node for fault in self._active if fault.stops_nodes for node in fault.nodes_out}

    @property
    def _ample_failover_time(self) -> Nanos:
        return max(MIN_RECOVERY_TIME, 2 * self._longest_failover)

    def _choose_target(
        self, fault: ComponentSpec, part: EpisodePart, first_nodes: Sequence[NodeId]
    ) -> Target:
        """Return the target of a later fault, given the nodes that the first one hit."""
        if (word := fault.options.get("targets")) in RELATIVE_TARGETS:
            system = self._system
            groups = (*system.services.values(), system.nodes, system.managers)
            peers = next((group for group in groups if set(group) & set(first_nodes)), system.nodes)
            others = [node for node in peers if node not in (*first_nodes, *self._stopped_nodes)]
            minority = (len(peers) - 1) // 2
            return NodeSetTarget(name_nodes(others if word == OTHERS else others[:minority]))
        if has_own_targets(fault) or not first_nodes:
            return part.injections.draw_target()
        return NodeSetTarget(name_nodes(first_nodes))

    def _await_failover(
        self, result: VisitResult, timeout: Nanos, quiet_nodes: Collection[NodeId] = ()
    ) -> Script[None]:
        """Wait until the other nodes serve updates, or until it is clear that they will not."""
        if self._nodes_out.issuperset(self._system.nodes):
            return
        is_expected = self._expects_failover()
        if not self._system.capabilities.fails_over:
            timeout = NO_FAILOVER_TIMEOUT
        elif not is_expected:
            timeout = MIN_RECOVERY_TIME
        elif self._has_missed_failover:
            timeout = min(timeout, self._ample_failover_time)
        start = self._runner.now
        has_served = yield from self._await_service(timeout, quiet_nodes)
        if has_served:
            self._longest_failover = max(self._longest_failover, self._runner.now - start)
        if self._is_over() or result.failover is FailoverOutcome.UNSERVED:
            return
        if has_served:
            result.failover = FailoverOutcome.SERVED
        elif is_expected:
            result.failover = FailoverOutcome.UNSERVED
            self._has_missed_failover = True

    def _expects_failover(self) -> bool:
        system = self._system
        if (
            not system.capabilities.fails_over
            or self._plan.thresholds.min_ok_ops_during_faults == 0
        ):
            return False
        nodes_out = self._nodes_out
        groups = system.services.values() or [system.nodes]
        return all(2 * len(nodes_out.intersection(group)) < len(group) for group in groups)

    def _hold_for_other_keys(self, duration: Nanos) -> Script[None]:
        """Wait for keys that have a leader of their own, as shards do, and hold the fault again."""
        observer = self._observer
        if not (self._awaits_all_keys and observer.has_stalled_key()):
            return
        if not self._expects_failover():
            return
        self._reserve_clients(dict.fromkeys(self._nodes_out, _HALF))
        # If they are never served, they have no failover, and later visits need not wait for one.
        self._awaits_all_keys = yield from self._await(
            lambda: not observer.has_stalled_key(), self._service_timeout
        )
        self._reserve_clients({})
        yield from self._hold(duration)

    def _hold(self, duration: Nanos) -> Script[None]:
        """Wait for `duration`, and for longer if no client has sent a request by then."""
        self._observer.watch(self._nodes_out)
        yield gen.sleep(duration)
        yield from self._await(lambda: self._observer.has_requests, MIN_RECOVERY_TIME)

    def _recover_briefly(self, result: VisitResult) -> Script[None]:
        """Heal the faults so far, and let the system serve a few updates."""
        self._reserve_clients(dict.fromkeys(self._system.nodes, _ALL_BUT_ONE))
        yield from self._heal_all(result)
        yield from self._await_service(self._service_timeout, quiet_nodes=self._system.nodes)
        self._reserve_clients(dict.fromkeys(self._system.nodes, _ALL))

    def _heal_all(self, result: VisitResult) -> Script[None]:
        """End the faults that leave nodes running, and then restart nodes in reverse order."""
        # A preparation ends before the nodes return, so that it does not shape their recovery.
        running = [fault for fault in self._active if not fault.stops_nodes]
        stopped = [fault for fault in self._active if fault.stops_nodes]
        for fault in (*running, *reversed(stopped)):
            yield from self._heal(fault.package)
            self._active.remove(fault)
            if fault.stops_nodes and self._active and self._expects_failover():
                # Those that have returned must serve before the rest can repair their state.
                yield from self._await_failover(result, self._restart_timeout)
                yield gen.sleep(BRIEF_SERVICE)
        result.healed_at = self._runner.now

    def _heal(self, package: NemesisPackage) -> Script[None]:
        """End a fault, and try again if that fails, as when a member cannot be added yet."""
        for _ in range(MAX_HEAL_ATTEMPTS):
            yield package.final_generator
            if self._is_healed(package):
                return
            yield gen.sleep(SECOND)

    def _is_healed(self, package: NemesisPackage) -> bool:
        report = self._observer.fault_reports[package.name]
        return report.reason in ("", NOTHING_TO_HEAL) and not report.absent

    def _await_service(
        self, timeout: Nanos, quiet_nodes: Collection[NodeId] = (), interval: Nanos = POLL_INTERVAL
    ) -> Script[bool]:
        """Wait until an update is served, at first with only one client of each quiet node."""
        observer = self._observer
        observer.watch(self._nodes_out)
        if quiet_nodes:
            self._reserve_clients(dict.fromkeys(quiet_nodes, _ALL_BUT_ONE))
            quiet_time = min(timeout, self._ample_failover_time)
            if (yield from self._await(lambda: observer.has_served, quiet_time)):
                return True
            self._reserve_clients({})  # Those few clients may be stuck, or only read.
            timeout -= quiet_time
        return (yield from self._await(lambda: observer.has_served, timeout, interval))

    def _await(
        self, condition: Callable[[], bool], timeout: Nanos, interval: Nanos = POLL_INTERVAL
    ) -> Script[bool]:
        deadline = self._runner.now + timeout
        while not condition() and self._runner.now < deadline and not self._is_over():
            yield gen.sleep(interval)
        return condition()


def _takes_nodes_out(fault: ComponentSpec, target: Target) -> bool:
    """Return whether the others must do without a fault's nodes.

    A partition that leaves some of their links intact may stop a correct system, as when a leader
    still sends heartbeats but hears no replies.
    """
    if not isinstance(target, NodeSetTarget) or fault.options.get("direction", "both") != "both":
        return False
    return get_fault_type(fault.name, fault.options).node_effect.takes_node_out
