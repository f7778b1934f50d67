"""The stage of a run in which its episodes take place, each followed by its checks."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.checker.run.prefixes import CheckRequest
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.build.calibration import Calibrator
from weaklink.harness.build.online_checks import MAX_CHECK_WAIT, OnlineChecks
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.build.state_rounds import make_trial_settings
from weaklink.harness.generator.gated import GatedWorkload, WorkloadGate, hurry
from weaklink.harness.generator.script import (
    EventTap,
    Script,
    ScriptRunner,
    record_event,
    record_struct,
)
from weaklink.harness.generator.work_limits import limit_pending
from weaklink.harness.history.op import EVENT_LIMIT_F, WATCH, Op
from weaklink.harness.interfaces.driver import (
    REPLICAS_BEHIND,
    REPLICAS_DIFFER,
    REPLICAS_SETTLED,
    CheckReplicasCommand,
    select_driver,
)
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.service_check import (
    MIN_RECOVERY_TIME,
    STAGE_F,
    RunStage,
    ServiceFailure,
    ServiceReport,
)
from weaklink.nemesis.episodes.load import ClientLoad
from weaklink.nemesis.episodes.observer import ServiceObserver
from weaklink.nemesis.episodes.pacing import EpisodePacer, VisitResult
from weaklink.nemesis.episodes.visits import EpisodeVisit, has_one_client, list_visits
from weaklink.nemesis.episodes.waits import POLL_INTERVAL
from weaklink.nemesis.recorded.episodes import (
    EPISODE_END_F,
    EPISODE_START_F,
    EpisodeEnd,
    EpisodeStart,
    FailoverOutcome,
    ReplicaOutcome,
)
from weaklink.nemesis.targets import NameKind, list_names
from weaklink.workloads.service_check import ServiceCheck
from weaklink.workloads.watcher import WorkloadWatcher

# Reads that have no rate would overload a small server, if all the many clients sent them at once.
MAX_PENDING_READS = 6
MAX_SLOW_CHECKPOINT_TIME = 4 * SECOND  # The newest keys come first, and the final reads have all.
CHECK_POLL_INTERVAL = 5 * MS  # The check of one visit takes a few of these.
_REPLICA_OUTCOMES = {
    REPLICAS_SETTLED: ReplicaOutcome.EQUAL,
    REPLICAS_DIFFER: ReplicaOutcome.DIFFERENT,
    REPLICAS_BEHIND: ReplicaOutcome.BEHIND,
}


class RecoveryChecks(Struct, frozen=True):
    """What decides whether a system has recovered. The stages of a run share it.

    Attributes:
        report: Receives the findings.
        check: The service check, unless the workload has no sequence for it.
        watcher: Follows the faults, and decides for a workload without a sequence.
        timeout: How long such a workload continues if the system does not recover.
    """

    report: ServiceReport
    check: ServiceCheck | None
    watcher: WorkloadWatcher
    timeout: Nanos


class EpisodeStage:
    """Runs the visits of a plan, until all have passed or one has failed.

    The workload runs only during a visit. In between, the clients are free for the checks.

    Args:
        built: The plan and its components.
        runner: The script runner of the service check.
        recovery: What decides whether the system has recovered.
        online: Checks the history after each visit, if the workload allows that.
        calibrates: Whether to fit the load to the system, whose baseline the service check runs.
    """

    def __init__(
        self,
        built: BuiltPlan,
        runner: ScriptRunner,
        recovery: RecoveryChecks,
        online: OnlineChecks | None,
        *,
        calibrates: bool = False,
    ) -> None:
        self._built = built
        self._runner = runner
        self._recovery = recovery
        self._online = online
        self._has_crash = False
        self._has_reached_event_limit = False
        self._gate = WorkloadGate()
        self._observer = ServiceObserver(recovery.report)
        is_flexible = built.workload.supports_pinned_clients
        load = ClientLoad(self._gate, recovery.report.homes, is_flexible=is_flexible)
        self._load = load
        self._calibrator: Calibrator | None = None
        if calibrates and recovery.check:
            self._calibrator = Calibrator(
                built,
                runner,
                recovery.check.sender,
                recovery.report,
                self._observer,
                self._gate,
                load,
            )
        short_wait = built.plan.short_waits.failover
        self._pacer = EpisodePacer(
            built.plan,
            built.system,
            built.faults,
            self._observer,
            self._is_over,
            load,
            has_missed_failover=short_wait is not None,
            longest_failover=(short_wait or 0) // 2,  # The pacer waits twice as long.
            retry_patiently=self._calibrator.retry_patiently if self._calibrator else None,
        )

    def hurry(self, ops: gen.Generator) -> gen.Generator:
        """Return the workload's rate-limited operations, which a visit may then send sooner."""
        return hurry(self._gate, ops)

    def build(self, workload: gen.Generator) -> gen.Generator:
        """Return the generator of the stage. `workload` uses only the clients' threads."""
        control = EventTap(self._runner.run(self._run_visits()), self._record_event)
        return GatedWorkload(control, workload, self._gate)

    def prepare(self) -> Script[None]:
        """Apply the load that the plan asks for, before the baseline."""
        if self._calibrator:
            yield from self._calibrator.apply_given_load()

    def report_crash(self) -> None:
        """Note that a node has failed, so that the current visit has failed too."""
        self._has_crash = True

    @property
    def has_failed(self) -> bool:
        """Whether a visit has had a violation, which the plan wants to be the last visit."""
        has_violation = self._has_crash or self._has_alarm()
        return has_violation and self._built.plan.stops_after_failed_visit

    def _has_alarm(self) -> bool:
        return self._online is not None and self._online.alarm is not None

    def _record_event(self, event: Op) -> None:
        self._observer.record(event)
        self._recovery.watcher.record(event)
        if self._calibrator:
            self._calibrator.record(event)
        if event.f == EVENT_LIMIT_F and event.process == WATCH:
            self._has_reached_event_limit = True

    def _is_over(self) -> bool:
        must_stop = self._built.plan.stops_at_violation and self._has_alarm()
        return self._has_reached_event_limit or must_stop

    def _run_visits(self) -> Script[None]:
        plan = self._built.plan
        visits = list_visits(plan, self._built.system)
        start = self._runner.now
        number = 0
        while True:
            visit = visits[number % len(visits)]
            number += 1
            elapsed = self._runner.now - start
            # A violation in the baseline must not keep every cluster from having a visit.
            if self._is_over() or (self.has_failed and number > 1):
                return
            if number > len(visits) and elapsed >= plan.time_limit:
                return
            if plan.episode_deadline is not None and elapsed > plan.episode_deadline:
                return
            # A visit stands for those that follow it and would be alike, and takes their number.
            while self._is_redundant(visits, number):
                number += 1
            yield record_struct(EPISODE_START_F, _make_header(visit, visits, number))
            if self._built.workload.rounds:
                outcome = yield from self._run_round(visit)
            else:
                outcome = yield from self._run_visit(visit)
            if not outcome.leaves_damage:
                outcome = replace(outcome, is_checked=(yield from self._check_history(visit)))
            yield record_struct(EPISODE_END_F, outcome)
            if self._built.workload.rounds and self._built.workload.rounds.is_blocked:
                return
            if outcome.leaves_damage or visit.is_final:
                return  # Later faults could repair the damage, or would find a node missing.
            if outcome.failover is FailoverOutcome.UNSERVED and plan.stops_after_failed_visit:
                return  # A replica may be broken for good, which later visits would only repeat.
            if outcome.skipped_faults and self._lacks_role(visit):
                return  # The run cannot pass, and each later visit would wait for the role too.

    def _is_redundant(self, visits: Sequence[EpisodeVisit], count: int) -> bool:
        """Return whether the visit that follows the first `count` would repeat the previous one."""
        index = count % len(visits)
        if not index or visits[index].name != visits[index - 1].name:
            return False
        return visits[index].is_final or self._pacer.is_redundant(visits[index])

    def _check_history(self, visit: EpisodeVisit) -> Script[bool]:
        """Have the history checked up to the end of a visit, and return whether it is valid.

        The visits that a search draws may be briefer than their checks, so it does not wait.
        Others wait at most MAX_CHECK_WAIT, and their row is unknown until the check has ended.
        """
        online = self._online
        if online is None or self._is_over():
            return False
        is_drawn = visit.has_schedules and self._built.plan.episode_deadline is not None
        deadline = self._runner.now + (0 if is_drawn else MAX_CHECK_WAIT)

        def await_check() -> Script[None]:
            while online.is_checking() and self._runner.now < deadline:
                yield gen.sleep(CHECK_POLL_INTERVAL)

        yield from await_check()
        request = CheckRequest(is_at_checkpoint=True, is_required=not is_drawn)
        online.request_check(request)
        yield from await_check()
        covers_all = not self._built.workload.needs_final_reads
        return covers_all and online.verdict is Verdict.VALID

    def _lacks_role(self, visit: EpisodeVisit) -> bool:
        """Return whether a visit that the plan demands is to a role that no node has ever had."""
        roles = {name.word for name in list_names([visit.target], NameKind.ROLE)}
        demands_all = self._built.plan.thresholds.all_faults_applied
        return bool(demands_all and roles - self._observer.reported_roles)

    def _run_round(self, visit: EpisodeVisit) -> Script[EpisodeEnd]:
        """Let `same-state` surround a visit, which it repeats while it shrinks a difference."""
        outcomes: list[EpisodeEnd] = []

        def perform() -> Script[bool]:
            outcomes.append((yield from self._run_visit(visit)))
            return outcomes[-1].recovery_time is not None and not self._is_over()

        settings = make_trial_settings(self._built, self._runner, self._recovery.watcher)
        yield from self._built.workload.rounds.run_round(settings, perform)
        return outcomes[0] if outcomes[-1].recovery_time is not None else outcomes[-1]

    def _run_visit(self, visit: EpisodeVisit) -> Script[EpisodeEnd]:
        result = VisitResult()
        yield record_event(STAGE_F, RunStage.WORKLOAD.value)
        self._gate.is_listening = True
        yield from self._calibrate(visit)
        self._gate.is_open = True
        yield self._pacer.perform(visit, result), self._continue_until_recovered(), self._close_gate

        recovery_time = yield from self._check_service(result.healed_at)
        replicas = ReplicaOutcome.NOT_COMPARED
        if recovery_time is not None:
            replicas = yield from self._compare_replicas()
            if replicas is not ReplicaOutcome.BEHIND and self._built.workload.checkpoint_reads:
                reads = self._built.workload.checkpoint_reads()
                yield self._limit_reads(self._recovery.watcher.avoid_stopped_nodes(reads))
        return EpisodeEnd(
            nodes=result.nodes,
            skipped_faults=tuple(result.skipped_faults),
            failover=result.failover,
            failover_time=result.failover_time,
            missed_effects=tuple(result.missed_effects),
            healed_at=result.healed_at,
            recovery_time=recovery_time,
            replicas=replicas,
            expired_failure=self._find_expired_failure(),
            load=self._calibrator.take_new_load() if self._calibrator else None,
        )

    def _limit_reads(self, reads: gen.GeneratorLike) -> gen.Generator:
        is_optional = self._built.workload.supports_op_list  # No checker depends on the reads.
        if is_optional and self._load.stretch > 1:
            reads = gen.time_limit(MAX_SLOW_CHECKPOINT_TIME, reads)
        if check := self._recovery.check:
            return check.limit_reads(reads, MAX_PENDING_READS)
        return gen.clients(limit_pending(MAX_PENDING_READS, reads))

    def _calibrate(self, visit: EpisodeVisit) -> Script[None]:
        """Fit the load to the system, if this is the first visit that needs it."""
        calibrator = self._calibrator
        if calibrator and not (calibrator.chosen or has_one_client(self._built.plan, visit)):
            yield from calibrator.calibrate()

    def _find_expired_failure(self) -> ServiceFailure | None:
        check = self._recovery.check
        return self._recovery.report.failure if check is None or check.has_expired else None

    def _continue_until_recovered(self) -> gen.Generator:
        """Keep a workload without a service check running, until each operation works again."""
        watcher = self._recovery.watcher

        def wait(ctx: gen.Context) -> gen.GeneratorLike:
            return gen.sleep(POLL_INTERVAL) if watcher.needs_requests(ctx.time) else None

        timeout = self._recovery.timeout
        if short_wait := self._built.plan.short_waits.recovery:
            timeout = short_wait + MIN_RECOVERY_TIME  # A failure must last that long to count.
        return gen.time_limit(timeout, wait)

    def _close_gate(self, ctx: gen.Context) -> None:
        self._gate.is_open = False

    def _check_service(self, healed_at: Nanos) -> Script[Nanos | None]:
        """Return how long the system took to serve after the healing, or None if it never did."""
        report = self._recovery.report
        check = self._recovery.check
        watcher = self._recovery.watcher
        if check is None:
            report.failure = watcher.find_failure()
            last_failure = watcher.last_failure
        else:
            yield record_event(STAGE_F, RunStage.SERVICE_CHECK.value)
            yield check.wind_down()
            self._gate.is_listening = False
            check.sender.exempt_nodes = watcher.find_exempt_nodes()
            check.lost_nodes = watcher.lost_nodes
            yield from check.await_recovery(watcher.starting_nodes, is_brief=True)
            last_failure = check.last_failure
        return None if report.failure else max(0, last_failure - healed_at)

    def _compare_replicas(self) -> Script[ReplicaOutcome]:
        if self._built.workload.rounds:  # It compares them itself, and continues if they differ.
            return ReplicaOutcome.NOT_COMPARED
        system = self._built.system
        driver = select_driver(self._built.plan.driver, system)
        can_compare = driver is DriverKind.SIM or not self._built.plan.driver.is_simulated
        # A node that is removed or damaged may differ, which only the final check allows for.
        has_exempt_nodes = bool(self._recovery.watcher.find_exempt_nodes())
        if not (can_compare and system.reports_state) or len(system.nodes) < 2 or has_exempt_nodes:
            return ReplicaOutcome.NOT_COMPARED
        # Unlike at the end of a run, nothing has waited for `recovery_time` yet.
        plan = self._built.plan
        command = CheckReplicasCommand(plan.short_waits.replicas or plan.final_read_delay)
        answer = yield from self._runner.ask_driver(command, *_REPLICA_OUTCOMES)
        return _REPLICA_OUTCOMES[answer.value]


def _make_header(visit: EpisodeVisit, visits: Sequence[EpisodeVisit], number: int) -> EpisodeStart:
    """Return the record of the visit with this number, which exceeds their count if they repeat."""
    index = (number - 1) % len(visits)
    visits_left = sum(later.name == visit.name for later in visits[index + 1 :])
    return EpisodeStart(visit.name, visit.target_text, number, len(visits), visits_left)
