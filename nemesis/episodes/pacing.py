"""Inject, hold and heal the faults of one visit, at the pace at which the system serves."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from msgspec import Struct

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import convert_options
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
from weaklink.harness.plan.schema import NO_FAULT, UNLIMITED_RATE, ComponentSpec, Plan
from weaklink.nemesis.catalog import NodeEffect, get_fault_type
from weaklink.nemesis.episodes.load import ClientLoad
from weaklink.nemesis.episodes.no_fault import NoFaultOptions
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
# Once a failover has been missed, the run cannot pass. This still outlasts most elections.
MIN_SHORT_WAIT = 2 * SECOND
MIN_OUTAGE = 100 * MS  # No failure detector is quicker, so a shorter gap shows no failover.
MAX_HEAL_ATTEMPTS = 5
VOLLEY_SIZE = 12  # Several requests for each node and key, but too few to overload a small server.
VOLLEY_INTERVAL = 30 * MS  # Unless the plan has a `rate`, which the volleys then keep on average.

# The later of two outcomes in this list stands for a visit that had both.
_FAILOVER_RANKS = (
    FailoverOutcome.NOT_EXPECTED,
    FailoverOutcome.NOT_NEEDED,
    FailoverOutcome.SERVED,
    FailoverOutcome.ABSENT,
    FailoverOutcome.UNSERVED,
)
_HALF = slice(1, None, 2)
_ALL_BUT_ONE = slice(1, None)
_ALL = slice(None)


class VisitResult(Struct):
    """What happened to the faults of a visit. See `EpisodeEnd` for the fields."""

    nodes: tuple[NodeId, ...] = ()
    skipped_faults: list[str] = []
    failover: FailoverOutcome = FailoverOutcome.NOT_EXPECTED
    healed_at: Nanos = 0
    failover_time: Nanos | None = None
    missed_effect: str = ""

    def record(self, failover: FailoverOutcome) -> None:
        """Note the outcome of one more wait for the other nodes."""
        self.failover = max(self.failover, failover, key=_FAILOVER_RANKS.index)


class _ActiveFault(Struct, frozen=True):
    """A fault that is not healed yet. The other nodes must do without its `nodes_out`."""

    package: NemesisPackage
    nodes_out: frozenset[NodeId] = frozenset()
    stops_nodes: bool = False
    roles: frozenset[str] = frozenset()  # Those that `nodes_out` had before.


class EpisodePacer:
    """Generates the nemesis operations of a plan's visits, while the clients run the workload.

    Args:
        plan: The plan, whose `standard` has been expanded.
        system: Its system.
        packages: Its faults.
        observer: Receives the events of the workload and the faults.
        is_over: Returns whether the run must end as soon as it can.
        load: Decides which clients send requests.
        has_missed_failover: Whether the other nodes have ever failed to serve when they should.
            Later visits then wait only briefly.
        longest_failover: The longest time that they have needed, which sets that brief wait.

    The last two are also attributes, with which a test can continue on another cluster.
    """

    def __init__(
        self,
        plan: Plan,
        system: System,
        packages: Sequence[NemesisPackage],
        observer: ServiceObserver,
        is_over: Callable[[], bool],
        load: ClientLoad,
        *,
        has_missed_failover: bool = False,
        longest_failover: Nanos = 0,
    ) -> None:
        self.has_missed_failover = has_missed_failover
        self.longest_failover = longest_failover
        self._plan = plan
        self._system = system
        self._packages = packages
        self._observer = observer
        self._is_over = is_over
        self._load = load
        self._runner = ScriptRunner()
        self._warm_up = FIRST_WARM_UP
        self._service_timeout = max(SERVICE_TIMEOUT, plan.recovery_time or 0)
        self._restart_timeout = max(START_TIMEOUT, self._service_timeout)
        if isinstance(system, ExternalSystem):  # The majority may need a replica that is behind.
            self._restart_timeout += system.capabilities.max_replica_stall
        if plan.short_waits.recovery:  # The test has been patient once.
            self._restart_timeout = self._service_timeout
        self._awaits_all_keys = not (plan.short_waits.recovery or plan.short_waits.failover)
        self._active: list[_ActiveFault] = []

    def perform(self, visit: EpisodeVisit, result: VisitResult) -> gen.Generator:
        """Return the operations of a visit, which record in `result` what happens."""
        run = self._run_schedules if visit.has_schedules else self._run_visit
        if all(self._plan.nemesis[index].name == NO_FAULT for index in visit.entries):
            run = self._run_without_faults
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

    def _run_without_faults(self, visit: EpisodeVisit, result: VisitResult) -> Script[None]:
        for index in visit.entries:
            yield from self._run_clients(self._plan.nemesis[index])
        self._warm_up = WARM_UP
        result.healed_at = self._runner.now

    def _run_clients(self, entry: ComponentSpec) -> Script[None]:
        """Run the clients as an entry `none` says, and until each node has had a request."""
        options = convert_options(NoFaultOptions, entry.options)
        observer = self._observer
        self._load.limit(options.concurrency or None)
        yield from self._await_service(self._service_timeout, interval=BRIEF_POLL_INTERVAL)
        if options.concurrency or not self._load.is_flexible:
            yield gen.sleep(options.duration)
        else:
            yield from self._send_volleys(options.duration)
        if self._load.is_flexible and not self._plan.route:
            homes = set(self._load.homes)
            yield from self._await(lambda: observer.asked_nodes >= homes, MIN_RECOVERY_TIME)
        self._load.restore()

    def _send_volleys(self, duration: Nanos) -> Script[None]:
        """Send requests in groups, because at an even rate those to a quick server rarely race."""
        rate = self._plan.rate
        if rate == UNLIMITED_RATE:
            yield gen.sleep(duration)
            return
        interval = VOLLEY_INTERVAL if rate is None else round(VOLLEY_SIZE * SECOND / rate)
        end = self._runner.now + duration
        self._load.limit(VOLLEY_SIZE)
        while self._runner.now < end and not self._is_over():
            self._load.send_volley(VOLLEY_SIZE)
            yield gen.sleep(interval)
        self._load.restore()

    def _run_visit(self, visit: EpisodeVisit, result: VisitResult) -> Script[None]:
        yield from self._await_service(self._service_timeout)
        yield gen.sleep(self._warm_up)
        self._warm_up = WARM_UP

        for index in visit.entries:
            yield from self._inject(visit, index, result)
            if result.skipped_faults:
                break
        self._load.reserve({})
        yield from self._heal_all(result)
        yield from self._await_service(COOL_DOWN_TIMEOUT)
        yield gen.sleep(COOL_DOWN)

    def _inject(self, visit: EpisodeVisit, index: int, result: VisitResult) -> Script[None]:
        """Start the fault at `index` of the plan's `nemesis`, and wait until the next is due."""
        fault = self._plan.nemesis[index]
        if fault.name == NO_FAULT:
            yield from self._run_clients(fault)
            return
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

        roles = dict(self._observer.roles)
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
        roles_out = frozenset(roles[node] for node in nodes_out if node in roles)
        self._active.append(_ActiveFault(package, nodes_out, stops_nodes, roles_out))
        if is_first:
            result.nodes = report.targets
        if not part.duration:
            return

        if nodes_out and index != visit.entries[-1] and part.duration < BRIEF_SERVICE:
            # More than a few updates would bury the state that the next fault is meant to find.
            serving = set(self._system.nodes) - self._nodes_out
            yield from self._await_failover(result, quiet_nodes=serving)
            self._load.reserve(dict.fromkeys(serving, _ALL))
            yield gen.sleep(part.duration)
            return
        if nodes_out:
            # The requests that matter most reach those nodes just after the failover. By then, all
            # of their clients would be waiting for answers, or would have reconnected or left.
            self._load.reserve(dict.fromkeys(self._nodes_out, _HALF))
            yield from self._await_failover(result)
        self._load.reserve({})
        yield from self._hold(part.duration)
        if result.failover in (FailoverOutcome.SERVED, FailoverOutcome.NOT_NEEDED):
            yield from self._hold_for_other_keys(part.duration)

    @property
    def _nodes_out(self) -> set[NodeId]:
        return {node for fault in self._active for node in fault.nodes_out}

    @property
    def _stopped_nodes(self) -> set[NodeId]:
        return {node for fault in self._active if fault.stops_nodes for node in fault.nodes_out}

    @property
    def _ample_failover_time(self) -> Nanos:
        return max(MIN_RECOVERY_TIME, 2 * self.longest_failover)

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
        self,
        result: VisitResult,
        quiet_nodes: Collection[NodeId] = (),
        *,
        after_restart: bool = False,
    ) -> Script[None]:
        """Wait until the other nodes serve updates, or until it is clear that they will not."""
        if self._nodes_out.issuperset(self._system.nodes):
            return
        timeout = self._restart_timeout if after_restart else self._service_timeout
        is_expected = self._expects_failover()
        if not self._system.capabilities.fails_over:
            timeout = NO_FAILOVER_TIMEOUT
        elif not is_expected:
            timeout = MIN_RECOVERY_TIME
        elif self.has_missed_failover:
            timeout = min(timeout, max(MIN_SHORT_WAIT, 2 * self.longest_failover))
        start = self._runner.now
        if (yield from self._await_service(timeout, quiet_nodes)):
            waited = self._runner.now - start
            self.longest_failover = max(self.longest_failover, waited)
            result.failover_time = max(result.failover_time or 0, waited)
            has_taken_over = not after_restart and self._has_taken_over()
            result.record(FailoverOutcome.SERVED if has_taken_over else FailoverOutcome.NOT_NEEDED)
        elif self._is_over():
            return
        elif is_expected:
            result.record(FailoverOutcome.UNSERVED)
            self.has_missed_failover = True
        elif self._has_majority(self._nodes_out):
            result.record(FailoverOutcome.ABSENT)

    def _has_taken_over(self) -> bool:
        """Return whether the nodes that now serve had depended on those that are out."""
        if roles := {role for fault in self._active for role in fault.roles}:
            return roles != {"follower"}
        return self._observer.outage >= MIN_OUTAGE

    def _expects_failover(self) -> bool:
        if not self._system.capabilities.fails_over:
            return False
        is_demanded = self._plan.thresholds.min_ok_ops_during_faults != 0
        return is_demanded and self._has_majority(self._nodes_out)

    def _has_majority(self, nodes_out: set[NodeId]) -> bool:
        groups = self._system.services.values() or [self._system.nodes]
        return all(2 * len(nodes_out.intersection(group)) < len(group) for group in groups)

    def _hold_for_other_keys(self, duration: Nanos) -> Script[None]:
        """Wait for keys that have a leader of their own, as shards do, and hold the fault again."""
        observer = self._observer
        if not (self._awaits_all_keys and observer.has_stalled_key()):
            return
        if not self._expects_failover():
            return
        self._load.reserve(dict.fromkeys(self._nodes_out, _HALF))
        # If they are never served, they have no failover, and later visits need not wait for one.
        self._awaits_all_keys = yield from self._await(
            lambda: not observer.has_stalled_key(), self._service_timeout
        )
        self._load.reserve({})
        yield from self._hold(duration)

    def _hold(self, duration: Nanos) -> Script[None]:
        """Wait for `duration`, and for longer if no client has sent a request by then."""
        self._observer.watch(self._nodes_out)
        yield gen.sleep(duration)
        yield from self._await(lambda: bool(self._observer.asked_nodes), MIN_RECOVERY_TIME)

    def _recover_briefly(self, result: VisitResult) -> Script[None]:
        """Heal the faults so far, and let the system serve a few updates."""
        self._load.reserve(dict.fromkeys(self._system.nodes, _ALL_BUT_ONE))
        yield from self._heal_all(result)
        timeout = self._plan.short_waits.recovery or self._service_timeout
        yield from self._await_service(timeout, quiet_nodes=self._system.nodes)
        self._load.reserve(dict.fromkeys(self._system.nodes, _ALL))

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
                yield from self._await_failover(result, after_restart=True)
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

        def is_decided() -> bool:
            return observer.has_served or self._has_lost_servers()

        if quiet_nodes:
            self._load.reserve(dict.fromkeys(quiet_nodes, _ALL_BUT_ONE))
            quiet_time = min(timeout, self._ample_failover_time)
            if (yield from self._await(is_decided, quiet_time)):
                return observer.has_served
            self._load.reserve({})  # Those few clients may be stuck, or only read.
            timeout -= quiet_time
        yield from self._await(is_decided, timeout, interval)
        return observer.has_served

    def _has_lost_servers(self) -> bool:
        """Return whether so many nodes have exited that no failover can be expected any more."""
        lost_nodes = self._observer.lost_nodes - self._nodes_out
        return bool(lost_nodes) and not self._has_majority(lost_nodes | self._nodes_out)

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
