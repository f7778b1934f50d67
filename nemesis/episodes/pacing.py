"""Inject, hold and heal the faults of one visit, at the pace at which the system serves."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Hashable, Sequence

from msgspec import Struct, convert

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.client.read_ops import is_read
from weaklink.harness.client.served import classify_outcome, is_local
from weaklink.harness.contracts.service_check import (
    MIN_FAILURES,
    MIN_RECOVERY_TIME,
    SERVICE_TIMEOUT,
    ServiceReport,
)
from weaklink.harness.contracts.system import System
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.generator.threads import PackageThread
from weaklink.harness.history.nemesis_pairing import find_package_name, is_fault_report
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, NEMESIS, Op, ProcessId
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.actions import FaultReport
from weaklink.nemesis.catalog import get_fault_type
from weaklink.nemesis.episodes.visits import EpisodeVisit, has_own_targets
from weaklink.nemesis.faults.fault_report import NOTHING_TO_HEAL
from weaklink.nemesis.recorded.episodes import FailoverOutcome
from weaklink.nemesis.schedule.package import EpisodePart, NemesisPackage
from weaklink.nemesis.targets import OTHERS, NodeSetTarget, Target, name_nodes

POLL_INTERVAL = 50 * MS
# For how long the system serves the workload before the first visit, before each later one, and
# after the healing.
FIRST_WARM_UP = SECOND
WARM_UP = 300 * MS
COOL_DOWN = 300 * MS
# How long the workload waits to be served after the healing. The service check then takes over.
COOL_DOWN_TIMEOUT = 2 * SECOND
MAX_HEAL_ATTEMPTS = 5
RECENT_UPDATES = 100  # A key that is not among this many updates is no longer in use.


class ServiceObserver:
    """Follows a run's events, to tell whether the system has served since a certain moment.

    Only updates count, because a node may answer reads alone. A rejection counts as well, such as
    that of a lock which is held. This sets the pace of an episode, and never gives a verdict.

    Attributes:
        has_served: Whether an update has been sent and served since the last `watch`.
        has_requests: Whether any request has been sent since then.
        fault_reports: The latest report of each package.
    """

    def __init__(self, report: ServiceReport) -> None:
        self.has_served = False
        self.has_requests = False
        self.fault_reports: dict[str, FaultReport] = {}
        self._report = report
        self._ignored_nodes: Collection[NodeId] = ()
        self._pending: dict[ProcessId, Op] = {}
        self._sends_updates = False
        self._recent_keys: deque[Hashable] = deque(maxlen=RECENT_UPDATES)
        self._served_keys: set[Hashable] = set()

    def watch(self, ignored_nodes: Collection[NodeId] = ()) -> None:
        """Start over, and from now on disregard what `ignored_nodes` serve."""
        self.has_served = False
        self.has_requests = False
        self._ignored_nodes = ignored_nodes
        self._pending.clear()
        self._recent_keys.clear()
        self._served_keys.clear()

    def has_stalled_key(self) -> bool:
        """Return whether clients keep updating a key that has not been served since `watch`."""
        counts = Counter(key for key in self._recent_keys if key not in self._served_keys)
        return max(counts.values(), default=0) >= MIN_FAILURES

    def record(self, event: Op) -> None:
        """Process the next event of the history."""
        if event.process == NEMESIS and is_fault_report(event):
            self.fault_reports[find_package_name(event)] = convert(event.value, FaultReport)
        elif not event.is_client or is_local(event):
            return
        elif event.type == INVOKE:
            self.has_requests = True
            self._sends_updates |= not is_read(event)
            self._pending[event.process] = event
            if not is_read(event) and self._report.find_node(event) not in self._ignored_nodes:
                self._recent_keys.append(event.key)
        elif invocation := self._pending.pop(event.process, None):
            node = event.node or self._report.find_node(invocation)
            is_evidence = not (self._sends_updates and is_read(invocation))
            is_served = classify_outcome(event).is_served
            if is_evidence and is_served and node not in self._ignored_nodes:
                self.has_served = True
                self._served_keys.add(invocation.key)


class VisitResult(Struct):
    """What happened to the faults of a visit. See `EpisodeEnd` for the fields."""

    nodes: tuple[NodeId, ...] = ()
    skipped_faults: list[str] = []
    failover: FailoverOutcome = FailoverOutcome.NOT_EXPECTED
    healed_at: Nanos = 0


class EpisodePacer:
    """Generates the nemesis operations of a plan's visits, while the clients run the workload.

    Args:
        plan: The plan, whose `standard` has been expanded.
        system: Its system.
        packages: Its faults.
        observer: Receives the events of the workload and the faults.
        is_over: Returns whether the run must end as soon as it can.
        reserve_clients: Keeps some clients of the given nodes idle, until its next call.
    """

    def __init__(
        self,
        plan: Plan,
        system: System,
        packages: Sequence[NemesisPackage],
        observer: ServiceObserver,
        is_over: Callable[[], bool],
        reserve_clients: Callable[[Collection[NodeId]], None],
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
        self._failover_timeout = self._service_timeout
        self._awaits_all_keys = True

    def perform(self, visit: EpisodeVisit, result: VisitResult) -> gen.Generator:
        """Return the operations of a visit, which record in `result` what happens."""
        return gen.nemesis(self._runner.run(self._run_visit(visit, result)))

    def _run_visit(self, visit: EpisodeVisit, result: VisitResult) -> Script[None]:
        yield from self._await_service(self._service_timeout)
        yield gen.sleep(self._warm_up)
        self._warm_up = WARM_UP

        active = []
        nodes_out: set[NodeId] = set()
        for index in visit.entries:
            fault = self._plan.nemesis[index]
            package = self._packages[index]
            part = package.episode_part
            assert part is not None
            is_first = index == visit.entries[0]
            target = visit.target if is_first else self._choose_target(fault, part, result.nodes)
            if fault.options.get("targets") == OTHERS and not target.names:
                continue  # The first fault hit a node that has no peers.
            steps = part.injections.begin(target, part.duration)
            yield PackageThread(gen.to_generator(steps), package.name)
            if part.injections.has_own_cycle:
                continue
            report = self._observer.fault_reports[package.name]
            active.append(package)
            if report.state != "installed":
                result.skipped_faults.append(package.name)
                break
            if is_first:
                result.nodes = report.targets
            if _takes_nodes_out(fault, target):
                nodes_out.update(report.targets)
                yield from self._await_failover(nodes_out, result)
            yield from self._hold(part.duration, nodes_out)
            if result.failover is FailoverOutcome.SERVED:
                yield from self._hold_for_other_keys(part.duration, nodes_out)

        # A preparation ends before the nodes return, so that it does not shape their recovery.
        for package in active:
            yield from self._heal(package)
        result.healed_at = self._runner.now
        yield from self._await_service(COOL_DOWN_TIMEOUT)
        yield gen.sleep(COOL_DOWN)

    def _choose_target(
        self, fault: ComponentSpec, part: EpisodePart, first_nodes: Sequence[NodeId]
    ) -> Target:
        """Return the target of a later fault, given the nodes that the first one hit."""
        if fault.options.get("targets") == OTHERS:
            system = self._system
            groups = (*system.services.values(), system.nodes, system.managers)
            peers = next((group for group in groups if set(group) & set(first_nodes)), system.nodes)
            return NodeSetTarget(name_nodes(node for node in peers if node not in first_nodes))
        if has_own_targets(fault) or not first_nodes:
            return part.injections.draw_target()
        return NodeSetTarget(name_nodes(first_nodes))

    def _await_failover(self, nodes_out: set[NodeId], result: VisitResult) -> Script[None]:
        """Wait until the other nodes serve updates, or until it is clear that they will not."""
        if nodes_out.issuperset(self._system.nodes):
            return
        is_expected = self._expects_failover(nodes_out)
        timeout = self._failover_timeout if is_expected else MIN_RECOVERY_TIME
        # The requests that matter most reach those nodes just after the failover. By then, all of
        # their clients would be waiting for answers, or would have reconnected or left.
        self._reserve_clients(nodes_out)
        has_served = yield from self._await_service(timeout, nodes_out)
        self._reserve_clients(())
        if self._is_over() or result.failover is FailoverOutcome.UNSERVED:
            return
        if has_served:
            result.failover = FailoverOutcome.SERVED
        elif is_expected:
            result.failover = FailoverOutcome.UNSERVED
            self._failover_timeout = MIN_RECOVERY_TIME  # The run can no longer pass.

    def _expects_failover(self, nodes_out: set[NodeId]) -> bool:
        system = self._system
        if (
            not system.capabilities.fails_over
            or self._plan.thresholds.min_ok_ops_during_faults == 0
        ):
            return False
        groups = system.services.values() or [system.nodes]
        return all(2 * len(nodes_out.intersection(group)) < len(group) for group in groups)

    def _hold_for_other_keys(self, duration: Nanos, nodes_out: set[NodeId]) -> Script[None]:
        """Wait for keys that have a leader of their own, as shards do, and hold the fault again."""
        observer = self._observer
        if not (self._awaits_all_keys and observer.has_stalled_key()):
            return
        if not self._expects_failover(nodes_out):
            return
        self._reserve_clients(nodes_out)
        # If they are never served, they have no failover, and later visits need not wait for one.
        self._awaits_all_keys = yield from self._await(
            lambda: not observer.has_stalled_key(), self._failover_timeout
        )
        self._reserve_clients(())
        yield from self._hold(duration, nodes_out)

    def _hold(self, duration: Nanos, nodes_out: set[NodeId]) -> Script[None]:
        """Wait for `duration`, and for longer if no client has sent a request by then."""
        self._observer.watch(nodes_out)
        yield gen.sleep(duration)
        yield from self._await(lambda: self._observer.has_requests, MIN_RECOVERY_TIME)

    def _heal(self, package: NemesisPackage) -> Script[None]:
        """End a fault, and try again if that fails, as when a member cannot be added yet."""
        for _ in range(MAX_HEAL_ATTEMPTS):
            yield package.final_generator
            report = self._observer.fault_reports[package.name]
            if report.reason in ("", NOTHING_TO_HEAL) and not report.absent:
                return
            yield gen.sleep(SECOND)

    def _await_service(self, timeout: Nanos, nodes_out: Collection[NodeId] = ()) -> Script[bool]:
        self._observer.watch(nodes_out)
        return (yield from self._await(lambda: self._observer.has_served, timeout))

    def _await(self, condition: Callable[[], bool], timeout: Nanos) -> Script[bool]:
        deadline = self._runner.now + timeout
        while not condition() and self._runner.now < deadline and not self._is_over():
            yield gen.sleep(POLL_INTERVAL)
        return condition()


def _takes_nodes_out(fault: ComponentSpec, target: Target) -> bool:
    """Return whether the others must do without a fault's nodes.

    A partition that leaves some of their links intact may stop a correct system, as when a leader
    still sends heartbeats but hears no replies.
    """
    if not isinstance(target, NodeSetTarget) or fault.options.get("direction", "both") != "both":
        return False
    return get_fault_type(fault.name, fault.options).node_effect.takes_node_out
