"""Inject, hold and heal the faults of one visit, at the pace at which the system serves.

Before the faults and after the healing, the clients send a few dozen requests, which are not paced
unless the plan has a `rate`. At a low rate, the faults last longer; see `ClientLoad.stretch`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from msgspec import Struct

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import convert_options
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.generator.threads import PackageThread
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.service_check import MIN_RECOVERY_TIME
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import NO_FAULT, ComponentSpec, Plan
from weaklink.nemesis.actions import STAYS_DOWN
from weaklink.nemesis.catalog import IO_ERROR, TORN_WRITE, NodeEffect, get_fault_type
from weaklink.nemesis.episodes.load import ALL, ALL_BUT_ONE, HALF, ClientLoad
from weaklink.nemesis.episodes.no_fault import NoFaultOptions
from weaklink.nemesis.episodes.node_choice import NodeChoice
from weaklink.nemesis.episodes.observer import ServiceObserver
from weaklink.nemesis.episodes.outages import Failover, Outages, PatientRetry
from weaklink.nemesis.episodes.schedules import schedule_visit
from weaklink.nemesis.episodes.visits import (
    EpisodeVisit,
    can_inspect_nodes,
    cuts_guessed_link,
    has_own_targets,
)
from weaklink.nemesis.episodes.waits import Waits
from weaklink.nemesis.faults.fault_report import NOTHING_TO_HEAL
from weaklink.nemesis.recorded.episodes import FailoverOutcome
from weaklink.nemesis.runtime.triggers import LINK_DELAY, AwaitedEffect
from weaklink.nemesis.schedule.package import EpisodePart, NemesisPackage
from weaklink.nemesis.targets import (
    OTHERS,
    RELATIVE_TARGETS,
    NameKind,
    NodeSetTarget,
    Target,
    TargetName,
    list_names,
    name_nodes,
)
from weaklink.nemesis.validation.durability import stops_nodes_for_good

FIRST_WARM_UP = SECOND  # For how long a new cluster serves the workload before the first fault.
# How long the workload waits to be served after the healing. The service check then takes over.
COOL_DOWN_TIMEOUT = 2 * SECOND
# For how long a restarted majority serves before the other nodes return. A fault that is shorter
# than this, and that another follows, gets only a few updates.
BRIEF_SERVICE = 100 * MS
MAX_SCALED_DURATION = 5 * SECOND  # With `failovers`. No client's retry waits for longer.
MAX_HEAL_ATTEMPTS = 5

# The later of two outcomes in this list stands for a visit that had both.
_FAILOVER_RANKS = (
    FailoverOutcome.NOT_EXPECTED,
    FailoverOutcome.NOT_NEEDED,
    FailoverOutcome.SERVED,
    FailoverOutcome.ABSENT,
    FailoverOutcome.UNSERVED,
)


class VisitResult(Struct):
    """What happened to the faults of a visit. See `EpisodeEnd` for the fields."""

    nodes: tuple[NodeId, ...] = ()
    skipped_faults: list[str] = []
    failover: FailoverOutcome = FailoverOutcome.NOT_EXPECTED
    healed_at: Nanos = 0
    failover_time: Nanos | None = None
    missed_effects: list[str] = []

    def record(self, failover: Failover) -> None:
        """Note the result of one more wait for the other nodes."""
        self.failover = max(self.failover, failover.outcome, key=_FAILOVER_RANKS.index)
        if failover.time is not None:
            self.failover_time = max(self.failover_time or 0, failover.time)

    def miss(self, effect: str) -> None:
        """Note an effect that the visit did not have."""
        if effect not in self.missed_effects:
            self.missed_effects.append(effect)


class _ActiveFault(Struct, frozen=True):
    """A fault that is not healed yet. The other nodes must do without its `nodes_out`."""

    entry: ComponentSpec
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
        has_missed_failover: Whether the other nodes of an earlier cluster failed to serve when they
            should. Visits then wait only briefly.
        longest_failover: The longest time that they needed, which sets that brief wait.
        retry_patiently: Tells nodes that do not serve from those that are only slow.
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
        retry_patiently: PatientRetry | None = None,
    ) -> None:
        self._plan = plan
        self._system = system
        self._packages = packages
        self._observer = observer
        self._load = load
        self._runner = ScriptRunner()
        self._waits = Waits(self._runner, observer, load, is_over, plan.rate)
        self._outages = Outages(plan, system, self._runner, observer, load, self._waits, is_over)
        self._outages.has_missed_failover = has_missed_failover
        self._outages.longest_failover = longest_failover
        self._outages.retry_patiently = retry_patiently
        self._can_inspect = can_inspect_nodes(plan, system)
        self._choice = NodeChoice()
        self._rank: TargetName | None = None  # The target of the current visit, if it is a rank.
        self._message_counts: dict[NodeId, int] = {}  # At the end of the previous visit.
        self._is_warm = False
        self._awaits_all_keys = not (plan.short_waits.recovery or plan.short_waits.failover)
        self._active: list[_ActiveFault] = []

    def perform(self, visit: EpisodeVisit, result: VisitResult) -> gen.Generator:
        """Return the operations of a visit, which record in `result` what happens."""
        run = self._run_schedules if visit.has_schedules else self._run_visit
        if all(self._plan.nemesis[index].name == NO_FAULT for index in visit.entries):
            run = self._run_without_faults
        return gen.nemesis(self._runner.run(run(visit, result)))

    def is_redundant(self, visit: EpisodeVisit) -> bool:
        """Return whether a visit would go to a node that behaves like that of the previous one."""
        rank = _find_rank(visit.target)
        return rank is not None and self._choice.is_redundant(rank)

    # The kinds of visit

    def _run_schedules(self, visit: EpisodeVisit, result: VisitResult) -> Script[None]:
        """Perform a visit whose faults say themselves when they start, and for how long."""
        packages = [self._packages[index] for index in visit.entries]
        observer = self._observer
        yield from self._await_service(self._outages.service_timeout)
        observer.first_targets.clear()
        yield schedule_visit(packages)
        for package in packages:
            if package.name in observer.fault_reports and not self._is_healed(package):
                yield from self._heal_package(package)

        result.healed_at = self._runner.now
        result.nodes = observer.first_targets.get(packages[0].name, ())
        result.skipped_faults = [
            package.name for package in packages if package.name not in observer.first_targets
        ]
        yield from self._await_service(COOL_DOWN_TIMEOUT)

    def _run_without_faults(self, visit: EpisodeVisit, result: VisitResult) -> Script[None]:
        for index in visit.entries:
            entry = self._plan.nemesis[index]
            yield from self._run_clients(convert_options(NoFaultOptions, entry.options))
        self._is_warm = True
        result.healed_at = self._runner.now

    def _run_visit(self, visit: EpisodeVisit, result: VisitResult) -> Script[None]:
        yield from self._await_service(self._outages.service_timeout)
        if not self._is_warm:
            yield gen.sleep(FIRST_WARM_UP)
            self._is_warm = True
        if visit.is_final:  # No visit can follow it to fill the time.
            yield gen.sleep(max(0, self._plan.time_limit - self._runner.now))
        yield from self._waits.run_briefly()

        for index in visit.entries:
            entry = self._plan.nemesis[index]
            if entry.name == NO_FAULT:
                yield from self._run_interlude(entry, result)
            else:
                yield from self._inject(visit, index, result)
            if result.skipped_faults:
                break
        self._load.reserve({})
        yield from self._heal_all(result)
        if (yield from self._await_service(COOL_DOWN_TIMEOUT)):
            yield from self._waits.run_briefly()
        if self._can_inspect and self._message_counts:
            self._message_counts = yield from self._waits.count_messages()

    # Entries without a fault

    def _run_clients(self, options: NoFaultOptions) -> Script[None]:
        """Run the clients as an entry `none` says, and until each node has had a request."""
        observer = self._observer
        self._load.limit(options.concurrency or None)
        yield from self._await_service(self._outages.service_timeout)
        duration = self._scale(options.duration, options.failovers or None)
        duration = round(duration * self._load.stretch)
        if options.concurrency:
            yield gen.sleep(duration)
        else:
            yield from self._waits.run_volleys(duration)
        if self._load.is_flexible and not self._plan.route:
            homes = set(self._load.homes)
            yield from self._waits.until(lambda: observer.asked_nodes >= homes, MIN_RECOVERY_TIME)
        self._load.limit(None)

    def _run_interlude(self, entry: ComponentSpec, result: VisitResult) -> Script[None]:
        """Heal the faults that an entry `none` names, and let the nodes that now run serve."""
        options = convert_options(NoFaultOptions, entry.options)
        self._load.reserve({})
        if not options.heals:
            yield from self._run_clients(options)
            return
        if not options.duration:  # Updates would bury the state that the next fault is to find.
            self._load.reserve(dict.fromkeys(self._system.nodes, ALL))
        stopped = [fault for fault in self._active if fault.stops_nodes]
        by_label = {fault.entry.options.get("label"): fault for fault in self._active}
        for label in options.heals:
            if label in by_label:
                yield from self._heal(by_label[label], result)
        if not options.duration:
            return

        duration = self._scale(options.duration, options.failovers or None)
        quiet_nodes = self._system.nodes if duration < BRIEF_SERVICE else ()
        if not self._nodes_out:
            yield from self._await_service(COOL_DOWN_TIMEOUT)
        elif self._outages.expects_failover(self._nodes_out):
            if not stopped or stopped[-1] not in self._active:
                result.record(
                    (
                        yield from self._outages.await_restarted_majority(
                            self._nodes_out, quiet_nodes
                        )
                    )
                )
            # The nodes that stopped last may be the only ones that are sure to have all data.
            elif not (yield from self._outages.await_chance(self._nodes_out, quiet_nodes)):
                result.miss("the nodes accepted no write between the faults")
        yield gen.sleep(duration)
        self._load.reserve({})

    # Injecting

    def _inject(self, visit: EpisodeVisit, index: int, result: VisitResult) -> Script[None]:
        """Start the fault at `index` of the plan's `nemesis`, and wait until the next is due."""
        entry = self._plan.nemesis[index]
        package = self._packages[index]
        part = package.episode_part
        assert isinstance(part, EpisodePart)
        is_first = index == visit.entries[0]
        if is_first:
            target = yield from self._choose_first_target(visit)
        else:
            target = self._choose_later_target(entry, part, result.nodes)
        if entry.options.get("targets") in RELATIVE_TARGETS and not target.names:
            return  # The cluster has no such nodes.
        stops_nodes = get_fault_type(entry.name, entry.options).node_effect is NodeEffect.DOWN
        if stops_nodes and not has_own_targets(entry) and self._stopped_nodes & set(result.nodes):
            yield from self._recover_briefly(result)

        roles = dict(self._observer.roles)
        steps = part.injections.begin(target, part.duration, **self._list_details(entry))
        yield PackageThread(gen.to_generator(steps), package.name)
        if part.injections.has_own_cycle:
            return
        report = self._observer.fault_reports[package.name]
        if report.state != "installed":
            self._active.append(_ActiveFault(entry, package))
            result.skipped_faults.append(package.name)
            return
        nodes_out = frozenset(report.targets if _takes_nodes_out(entry, target) else ())
        roles_out = frozenset(roles[node] for node in nodes_out if node in roles)
        if nodes_out and (named := list_names([target], NameKind.ROLE)):
            roles_out = frozenset(name.word for name in named)  # It may have waited for them.
        self._active.append(_ActiveFault(entry, package, nodes_out, stops_nodes, roles_out))
        if is_first:
            result.nodes = report.targets
        tears = [fault for fault in self._active if fault.entry.name == TORN_WRITE.name]
        if tears == self._active[-1:] and not report.evidence.get("torn"):  # The first is aimed.
            result.miss("no write was torn")
        if part.duration:
            later = self._plan.nemesis[index + 1 : visit.entries[-1] + 1]
            is_last = all(each.name == NO_FAULT for each in later)
            yield from self._hold_fault(part, report.targets, result, is_last=is_last)

    def _list_details(self, entry: ComponentSpec) -> dict[str, Nanos | bool]:
        """Return what a request needs for a final kill, or a delay that follows the failover."""
        if stops_nodes_for_good(entry, self._system):
            return {STAYS_DOWN: True}
        delay = self._scale(0, entry.options.get("delay_failovers"))
        return {LINK_DELAY: delay} if delay else {}

    def _choose_first_target(self, visit: EpisodeVisit) -> Script[Target]:
        """Return the target of a visit, with a node in place of each rank."""
        if self._can_inspect and list_names([visit.target], NameKind.ROLE):
            yield from self._waits.for_current_roles()  # The previous visit may have changed them.
        self._rank = _find_rank(visit.target)
        ranks = dict.fromkeys(list_names([visit.target], NameKind.RANK))
        if not ranks:
            return visit.target
        traffic = {}
        if self._can_inspect:
            earlier = self._message_counts
            self._message_counts = counts = yield from self._waits.count_messages()
            traffic = {node: count - earlier.get(node, 0) for node, count in counts.items()}
        chosen = {}
        leader = self._observer.sole_server  # Better evidence: traffic includes refused requests.
        for rank in ranks:
            nodes = list(
                self._system.services[rank.service] if rank.service else self._system.nodes
            )
            if len(visit.target.names) > len(ranks):  # A role beside the rank has the leader.
                nodes = [
                    node for node in nodes if self._observer.roles.get(node) != "leader"
                ] or nodes
            loads = {leader: 1} if leader and leader in nodes else traffic
            chosen[rank] = name_nodes([self._choice.choose(visit.name, rank, nodes, loads)])
        return visit.target.substitute(lambda name: chosen.get(name, (name,)))

    def _choose_later_target(
        self, entry: ComponentSpec, part: EpisodePart, first_nodes: Sequence[NodeId]
    ) -> Target:
        """Return the target of a later fault, given the nodes that the first one hit."""
        if (word := entry.options.get("targets")) in RELATIVE_TARGETS:
            peers = self._list_peers(first_nodes)
            others = [node for node in peers if node not in (*first_nodes, *self._stopped_nodes)]
            minority = (len(peers) - 1) // 2
            return NodeSetTarget(name_nodes(others if word == OTHERS else others[:minority]))
        if has_own_targets(entry) or not first_nodes:
            return part.injections.draw_target()
        return NodeSetTarget(name_nodes(first_nodes))

    def _list_peers(self, nodes: Collection[NodeId]) -> Sequence[NodeId]:
        system = self._system
        groups = (*system.services.values(), system.nodes, system.managers)
        return next((group for group in groups if set(group) & set(nodes)), system.nodes)

    # Holding

    def _hold_fault(
        self, part: EpisodePart, nodes: Sequence[NodeId], result: VisitResult, *, is_last: bool
    ) -> Script[None]:
        """Wait until the fault that has just hit `nodes` has lasted long enough."""
        duration = self._scale(part.duration, part.failovers)
        awaits_failover = bool(self._active[-1].nodes_out) and part.failovers is None
        if awaits_failover and not is_last and duration < BRIEF_SERVICE:
            # More than a few updates would bury the state that the next fault is meant to find.
            serving = set(self._system.nodes) - self._nodes_out
            yield from self._await_failover(result, quiet_nodes=serving)
            self._load.reserve(dict.fromkeys(serving, ALL))
            yield gen.sleep(duration)
            return
        if awaits_failover:
            # The requests that matter most reach those nodes just after the failover. By then, all
            # of their clients would be waiting for answers, or would have reconnected or left.
            self._load.reserve(dict.fromkeys(self._nodes_out, HALF))
            yield from self._await_failover(result)
        self._load.reserve({})
        if part.awaits and self._can_inspect:
            yield from self._await_effect(part.awaits, nodes, duration, result)
            return
        if part.failovers is None:
            duration = round(duration * self._load.stretch)
        yield from self._hold(duration)
        if awaits_failover and result.failover_time is not None:
            yield from self._hold_for_other_keys(duration)

    def _await_failover(
        self, result: VisitResult, quiet_nodes: Collection[NodeId] = ()
    ) -> Script[None]:
        nodes_out = self._nodes_out
        roles = {role for fault in self._active for role in fault.roles}
        failover = yield from self._outages.await_failover(nodes_out, roles, quiet_nodes)
        result.record(failover)
        if nodes_out == set(result.nodes):
            self._record_loss(caused_outage=failover.outcome is not FailoverOutcome.NOT_NEEDED)

    def _record_loss(self, *, caused_outage: bool) -> None:
        if self._rank:
            self._choice.record_loss(self._rank, caused_outage=caused_outage)

    def _await_effect(
        self, effect: AwaitedEffect, nodes: Sequence[NodeId], timeout: Nanos, result: VisitResult
    ) -> Script[None]:
        if effect == "split-write":
            self._observer.watch(self._nodes_out)
            yield from self._waits.for_split_write(nodes, timeout)
            return
        serving = [node for node in self._list_peers(nodes) if node not in self._nodes_out]
        if not (yield from self._waits.for_snapshot(serving, self._nodes_out, timeout)):
            result.miss("no log file was seen to be compacted, so snapshots may be untested")

    def _hold_for_other_keys(self, duration: Nanos) -> Script[None]:
        """Wait for keys that have a leader of their own, as shards do, and hold the fault again."""
        observer = self._observer
        if not observer.has_stalled_key():
            return
        self._record_loss(caused_outage=True)
        if not (self._awaits_all_keys and self._outages.expects_failover(self._nodes_out)):
            return
        self._load.reserve(dict.fromkeys(self._nodes_out, HALF))
        # If they are never served, they have no failover, and later visits need not wait for one.
        self._awaits_all_keys = yield from self._waits.until(
            lambda: not observer.has_stalled_key(), self._outages.service_timeout
        )
        self._load.reserve({})
        yield from self._hold(duration)

    def _hold(self, duration: Nanos) -> Script[None]:
        """Wait for `duration`, and for longer if no client has sent a request by then."""
        self._observer.watch(self._nodes_out)
        yield gen.sleep(duration)
        yield from self._waits.until(lambda: bool(self._observer.asked_nodes), MIN_RECOVERY_TIME)

    def _scale(self, duration: Nanos, failovers: float | None) -> Nanos:
        """Return so many times the typical failover, or `duration` if either is unknown."""
        typical = self._outages.typical_failover
        if failovers is None or typical is None:
            return duration
        return min(round(failovers * typical), MAX_SCALED_DURATION)

    def _await_service(self, timeout: Nanos) -> Script[bool]:
        return (yield from self._outages.await_service(self._nodes_out, timeout))

    @property
    def _nodes_out(self) -> set[NodeId]:
        return {node for fault in self._active for node in fault.nodes_out}

    @property
    def _stopped_nodes(self) -> set[NodeId]:
        return {node for fault in self._active if fault.stops_nodes for node in fault.nodes_out}

    # Healing

    def _recover_briefly(self, result: VisitResult) -> Script[None]:
        """Heal the faults so far, and let the system serve a few updates."""
        nodes = self._system.nodes
        self._load.reserve(dict.fromkeys(nodes, ALL_BUT_ONE))
        yield from self._heal_all(result)
        timeout = self._plan.short_waits.recovery or self._outages.service_timeout
        yield from self._outages.await_service(set(), timeout, nodes)
        self._load.reserve(dict.fromkeys(nodes, ALL))

    def _heal_all(self, result: VisitResult) -> Script[None]:
        """End the faults that leave nodes running, and then restart nodes in reverse order."""
        # A preparation ends before the nodes return, so that it does not shape their recovery.
        running = [fault for fault in self._active if not fault.stops_nodes]
        stopped = [fault for fault in self._active if fault.stops_nodes]
        for fault in (*running, *reversed(stopped)):
            if stops_nodes_for_good(fault.entry, self._system):
                continue
            yield from self._heal(fault, result)
            nodes_out = self._nodes_out
            if fault.stops_nodes and self._active and self._outages.expects_failover(nodes_out):
                # Those that have returned must serve before the rest can repair their state.
                result.record((yield from self._outages.await_restarted_majority(nodes_out)))
                yield gen.sleep(BRIEF_SERVICE)
        result.healed_at = self._runner.now

    def _heal(self, fault: _ActiveFault, result: VisitResult) -> Script[None]:
        yield from self._heal_package(fault.package)
        self._active.remove(fault)
        evidence = self._observer.fault_reports[fault.package.name].evidence
        if fault.entry.name == IO_ERROR.name and not evidence.get("failed"):
            call = fault.entry.options.get("call", "sync")
            result.miss(f"no node tried to {call} a file, so none got the error")
        if cuts_guessed_link(fault.entry) and not evidence.get("dropped"):
            result.miss("the link that was cut carried no messages, so the cut had no effect")

    def _heal_package(self, package: NemesisPackage) -> Script[None]:
        """End a fault, and try again if that fails, as when a member cannot be added yet."""
        for _ in range(MAX_HEAL_ATTEMPTS):
            yield package.final_generator
            if self._is_healed(package):
                return
            yield gen.sleep(SECOND)

    def _is_healed(self, package: NemesisPackage) -> bool:
        report = self._observer.fault_reports[package.name]
        return report.reason in ("", NOTHING_TO_HEAL) and not report.absent


def _find_rank(target: Target) -> TargetName | None:
    """Return the name of a target that is a single rank, such as `busiest`."""
    name = target.only_name if isinstance(target, NodeSetTarget) else None
    return name if name and name.kind is NameKind.RANK else None


def _takes_nodes_out(fault: ComponentSpec, target: Target) -> bool:
    """Return whether the others must do without a fault's nodes.

    A partition that leaves some of their links intact may stop a correct system, as when a leader
    still sends heartbeats but hears no replies.
    """
    if not isinstance(target, NodeSetTarget) or fault.options.get("direction", "both") != "both":
        return False
    return get_fault_type(fault.name, fault.options).node_effect.takes_node_out
