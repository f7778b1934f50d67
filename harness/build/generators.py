"""Assemble the generator of a run from the workload, the faults and the plan's timing."""

from __future__ import annotations

from itertools import chain, count
from typing import Any

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.rng import random_stream
from weaklink.harness.build.driver_options import get_max_events
from weaklink.harness.build.episode_stage import MAX_PENDING_READS, EpisodeStage, RecoveryChecks
from weaklink.harness.build.online_checks import OnlineChecks
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.build.state_rounds import repeat_rounds
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.served import Outcome, classify_outcome
from weaklink.harness.generator.leader_seeking import seek_leader
from weaklink.harness.generator.recovery import AfterBaseline, RecoveryObserver
from weaklink.harness.generator.routing import RoutingGenerator
from weaklink.harness.generator.script import (
    EventTap,
    Script,
    ScriptRunner,
    record_event,
    record_struct,
    tell_driver,
)
from weaklink.harness.generator.work_limits import back_off, until_event_limit, until_outage
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, Op
from weaklink.harness.interfaces.driver import (
    REPLICAS_BEHIND,
    REPLICAS_COMPARED,
    REPLICAS_SETTLED,
    AwaitReplicasCommand,
    CompareReplicasCommand,
    DumpStacksCommand,
    select_driver,
)
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.service_check import (
    MAX_CHECKED_KEYS,
    MIN_LOSS_AGE,
    MIN_RECOVERY_TIME,
    SERVICE_REPORT_F,
    SERVICE_TIMEOUT,
    STAGE_F,
    START_TIMEOUT,
    RecoveryRule,
    RunStage,
    ServiceReport,
    ServiceSymptom,
)
from weaklink.harness.interfaces.system import StateMachineSystem
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.schema import UNLIMITED_RATE, Plan
from weaklink.nemesis.recorded.intervals import LEADING_ROLES
from weaklink.nemesis.schedule.package import compose_packages
from weaklink.systems import STATE_MACHINE_SYSTEMS
from weaklink.workloads.service_check import ServiceCheck, await_health
from weaklink.workloads.service_rounds import RETRY_DELAY, ServiceCheckSettings
from weaklink.workloads.watcher import WorkloadWatcher

ROUNDS = 10  # How often the service check must pass in a row.
# Simulations of the bundled systems must be cheap, and their `liveness` check sees each timeout.
BUNDLED_ROUNDS = 2
BUNDLED_MAX_KEYS = 16
# The service check sends a program its requests at the plan's rate, within these bounds.
MIN_CHECK_INTERVAL = 10 * MS
MAX_CHECK_INTERVAL = 100 * MS
FIRST_RETRY_DELAY = 10 * MS  # After a restart, each idle client first finds its connection closed.
OUTAGE_GAP = 15 * MS  # Between the requests of an episode, while programs serve none.
ELECTION_POLL_INTERVAL = 50 * MS


class GeneratorBuilder:
    """Builds the generator that schedules all operations and faults of a run.

    The stages are the baseline of the user's programs, the wait of `wait_until_ready`, the workload
    with its faults until the time limit, the healing, the service check, and the final reads after
    the recovery time. The part of the service check that overwrites the workload's data comes last.
    With episodes, an `EpisodeStage` takes the place of the workload and the healing.
    A plan that lists its operations has no baseline, no wait and no service check.

    With `stop_on`, a violation that the `online` checks find ends the run after the healing. With
    `max_events`, reaching that limit counts as reaching the time limit.
    """

    def __init__(self, built: BuiltPlan, online: OnlineChecks | None) -> None:
        plan = built.plan
        self._built = built
        self._plan = plan
        self._online = online
        self._max_events = get_max_events(plan, built.system)
        self._recovery_limit = max(plan.final_read_delay, MIN_RECOVERY_TIME)
        self._runs_processes = select_driver(plan.driver, built.system).capabilities.runs_processes
        self._timeout = self._choose_recovery_timeout()
        self._runner = ScriptRunner()
        self._episode_stage: EpisodeStage | None = None
        self._has_leader = False
        self._silent_nodes: set[NodeId] = set()  # Those that did not answer their last final read.

        groups = (thread // built.workload.pipeline for thread in range(plan.concurrency))
        homes = tuple(built.nodes[group % len(built.nodes)] for group in groups)
        self._report = ServiceReport(self._choose_rule(), homes, tuple(map(str, plan.refusals)))
        self._watcher = WorkloadWatcher(self._report, built.operation_names)

    @property
    def has_baseline(self) -> bool:
        """Whether the run measures how the nodes serve, before it starts the workload."""
        has_sequence = self._report.rule is RecoveryRule.SEQUENCE
        return has_sequence and self._is_users_program() and not self._has_startup_faults()

    @property
    def _client_timeout(self) -> Nanos:
        """The timeout of requests that go to an external system in real time, or else 0."""
        system = self._built.system
        is_live = self._plan.driver is DriverMode.LIVE
        if is_live and isinstance(system, ExternalSystem):
            return system.client_settings.timeout
        return 0

    @property
    def _delays_workload(self) -> bool:
        """Whether another stage precedes the workload, after which the plan's times begin."""
        return self.has_baseline or (self._plan.wait_until_ready and self._plan.ops is None)

    def build(self) -> gen.Generator:
        """Return the generator of the whole run."""
        ops, final_reads = _client_generators(self._plan, self._built.workload, self._timeout)
        check = self._create_service_check()
        ending = self._stop_on_alarm(self._runner.run(self._run_ending(check, final_reads)))
        if self._plan.has_episodes:
            main = self._build_episodes(ops, check)
        elif self._built.workload.rounds:
            main = self._runner.run(repeat_rounds(self._built, self._runner, self._watcher))
        else:
            main = self._route_requests(self._build_main_phase(self._seek_leader(ops)))
        run = gen.concat(main, gen.synchronize(ending))
        if not self._delays_workload:
            return run
        baseline = EventTap(self._runner.run(self._run_baseline(check)), self._track_leader)
        return AfterBaseline(baseline, lambda: self._report.baseline_failure is None, run)

    def report_crash(self) -> None:
        """Tell the episodes, if there are any, that a node has failed."""
        if self._episode_stage:
            self._episode_stage.report_crash()

    @property
    def _has_failed_visit(self) -> bool:
        """Whether the run is certain to fail, and its last visit has had the service check."""
        return self._episode_stage is not None and self._episode_stage.has_failed

    def _build_episodes(self, ops: gen.Generator, check: ServiceCheck | None) -> gen.Generator:
        """Return the workload with its episodes, each of which ends with its own healing."""
        recovery = RecoveryChecks(self._report, check, self._watcher, self._timeout)
        calibrates = self.has_baseline and bool(self._client_timeout)
        stage = EpisodeStage(
            self._built, self._runner, recovery, self._online, calibrates=calibrates
        )
        self._episode_stage = stage
        requests = self._seek_leader(stage.hurry(ops))
        workload = self._route_requests(self._pin_clients(gen.clients(requests)))
        return stage.build(back_off(OUTAGE_GAP, workload) if self._runs_processes else workload)

    def _build_main_phase(self, ops: gen.Generator) -> gen.Generator:
        """Return the workload and the faults, followed by the healing."""
        plan = self._plan
        faults = compose_packages(self._built.faults)
        observer = self._choose_observer()
        if observer is None:
            both = gen.any(gen.clients(ops), gen.nemesis(faults.generator))
            main = self._pin_clients(self._limit_main_phase(gen.time_limit(plan.time_limit, both)))
            # Wait only for the clients: a pending fault may need another one to heal first.
            return gen.concat(
                main, gen.clients(gen.synchronize(None)), gen.nemesis(faults.final_generator)
            )

        startup_timeout = None
        if self._delays_workload:
            startup_timeout = 0
        elif plan.nemesis and self._awaits_startup():
            startup_timeout = SERVICE_TIMEOUT
        limited = gen.time_limit(plan.time_limit, faults.generator)
        full_length = gen.concat(limited, gen.until(plan.time_limit))  # The faults may end early.
        main = gen.until_recovered(
            self._stop_on_alarm(ops),
            gen.concat(self._limit_main_phase(full_length), faults.final_generator),
            self._timeout,
            observer,
            startup_timeout=startup_timeout,
            ends_with_ops=not plan.nemesis,
        )
        return self._pin_clients(main)

    def _run_baseline(self, check: ServiceCheck | None) -> Script[None]:
        yield self._mark(RunStage.BASELINE)
        if self._episode_stage:
            yield from self._episode_stage.prepare()
        if check and self.has_baseline:
            yield from check.run_baseline()
        if self._report.baseline_failure:
            yield tell_driver(DumpStacksCommand(self._report.baseline_failure.nodes))
            yield self._record_report()
            return
        if self._plan.wait_until_ready:
            yield from self._await_first_election()
            if check:
                yield from check.connect_clients()
        yield self._mark(RunStage.WORKLOAD)

    def _await_first_election(self) -> Script[None]:
        """Wait until state machines have a leader or a head, and all of them can know it.

        Until then, a client gets no answer from its own node, and moves to another one for good.
        The live driver has already waited for the readiness of other systems.
        """
        system = self._built.system
        if not isinstance(system, StateMachineSystem) or system.roles.isdisjoint(LEADING_ROLES):
            return
        while not self._has_leader and self._runner.now < SERVICE_TIMEOUT:
            yield gen.sleep(ELECTION_POLL_INTERVAL)
        if self._has_leader:
            # Announcing the result takes fewer message delays than the election did.
            yield gen.sleep(self._runner.now)

    def _track_leader(self, event: Op) -> None:
        if event.f == "role" and event.node in self._built.nodes and not event.is_client:
            self._has_leader |= event.value[0] in LEADING_ROLES

    def _run_ending(
        self, check: ServiceCheck | None, final_reads: gen.Generator | None
    ) -> Script[None]:
        """Run everything that follows the healing."""
        runner = self._runner
        report = self._report
        started = runner.now
        deadline = started + self._timeout
        exempt_nodes = self._watcher.find_exempt_nodes()
        needs_service_check = not (report.failure or self._has_failed_visit)
        if check and needs_service_check:
            check.sender.exempt_nodes = exempt_nodes
            check.lost_nodes = self._watcher.lost_nodes
            yield self._mark(RunStage.SERVICE_CHECK)
            yield check.wind_down()
            yield from check.await_recovery(self._watcher.starting_nodes)
        elif not check:
            report.failure = self._watcher.find_failure()

        if final_reads is not None and not self._repeats_outage():
            yield gen.sleep(self._choose_final_read_delay(check, started))
            yield from self._run_final_reads(self._limit_final_reads(check, final_reads))
        needs_service_check &= not report.failure
        if check and check.overwrites_values and needs_service_check:
            yield from runner.ask_driver(CompareReplicasCommand(), REPLICAS_COMPARED)
            yield self._mark(RunStage.SERVICE_CHECK)
            yield from check.write_used_keys()

        # A node's health check may depend on a peer that is exempt.
        has_health_checks = self._runs_processes and self._is_users_program() and not exempt_nodes
        needs_service_check &= not report.failure
        if report.rule is not RecoveryRule.NONE and has_health_checks and needs_service_check:
            report.failure = yield from await_health(runner, deadline)
        if suspects := self._list_suspects().difference(exempt_nodes):
            yield tell_driver(DumpStacksCommand(tuple(sorted(suspects))))
        if report.rule is not RecoveryRule.NONE or report.declared_refusals:
            yield self._record_report()

    def _repeats_outage(self) -> bool:
        """Return whether no node serves, as on an earlier cluster, so reads would only wait."""
        failure = self._report.failure
        if failure is None or failure.is_partial or failure.serves_other_keys:
            return False
        is_known = bool(self._plan.short_waits.find_wait(failure))
        return is_known and failure.symptom is not ServiceSymptom.NO_EFFECT

    def _list_suspects(self) -> set[NodeId]:
        """Return the nodes whose stacks may explain why a request was not served."""
        failure = self._report.failure
        if failure is None:
            return self._silent_nodes
        if failure.is_partial or failure.symptom is ServiceSymptom.UNHEALTHY:
            return self._silent_nodes.union(failure.nodes)
        # No node served, and the one that was asked may only have forwarded the request.
        return set(self._built.nodes)

    def _choose_final_read_delay(self, check: ServiceCheck | None, check_start: Nanos) -> Nanos:
        """Return how long the workload's last updates may still spread before the final reads.

        The last episode has shown that the system has recovered. The time of a service check that
        leaves the workload's data alone therefore counts towards the default delay. A live run
        needs none if its checkers do not depend on final reads.
        """
        plan = self._plan
        workload = self._built.workload
        if plan.has_episodes and self._report.failure and workload.supports_op_list:
            return 0  # The service check has waited, and no checker needs a system at rest.
        if self._has_failed_visit and not (self._report.failure or workload.needs_final_reads):
            return MIN_LOSS_AGE  # Sooner, the last writes could not be shown to be lost.
        if not plan.has_episodes or plan.recovery_time is not None:
            return plan.final_read_delay
        if check is None or self._report.failure:
            return plan.final_read_delay
        if self._runs_processes and not self._built.workload.needs_final_reads:
            return 0
        if not check.overwrites_values:
            return plan.final_read_delay
        quiet_time = self._runner.now - max(check_start, check.last_failure)
        return max(0, plan.final_read_delay - quiet_time)

    def _limit_final_reads(self, check: ServiceCheck | None, reads: gen.Generator) -> gen.Generator:
        if check is None:  # Without a sequence, clients may wait for each other, as at a barrier.
            return gen.clients(reads)
        if self._plan.has_episodes:
            return check.limit_reads(reads, MAX_PENDING_READS)
        return check.limit_reads(reads) if self._client_timeout else gen.clients(reads)

    def _run_final_reads(self, reads: gen.Generator) -> Script[None]:
        if self._report.failure:  # The system has had its time.
            reads = until_outage(MIN_RECOVERY_TIME, reads)
        elif self._max_events:
            reads = until_outage(SERVICE_TIMEOUT, reads)
        if self._can_await_replicas():
            answer = yield from self._runner.ask_driver(
                AwaitReplicasCommand(), REPLICAS_SETTLED, REPLICAS_BEHIND
            )
            if answer.value == REPLICAS_BEHIND:
                return  # That replica's answers would look like lost writes. The run is unknown.
            reads = reads.update(self._runner.context, answer) if reads.wants_events else reads
        if self._report.rule is not RecoveryRule.NONE:
            yield self._mark(RunStage.FINAL_READS)
        yield EventTap(self._watcher.avoid_stopped_nodes(reads), self._track_silent_nodes)

    def _track_silent_nodes(self, event: Op) -> None:
        if not (event.is_client and event.node) or event.type == INVOKE:
            return
        if classify_outcome(event) is Outcome.NO_ANSWER:
            self._silent_nodes.add(event.node)
        else:
            self._silent_nodes.discard(event.node)

    def _mark(self, stage: RunStage) -> gen.Generator:
        return record_event(STAGE_F, stage.value)

    def _record_report(self) -> gen.Generator:
        return record_struct(SERVICE_REPORT_F, self._report)

    def _create_service_check(self) -> ServiceCheck | None:
        built = self._built
        sequence = built.workload.service_sequence
        if sequence is None or self._report.rule is not RecoveryRule.SEQUENCE:
            return None
        # Elsewhere, a request that names its node may have a weaker guarantee than the others.
        can_name_nodes = (
            isinstance(built.system, ExternalSystem) and built.system.capabilities.reads_anywhere
        )
        interval = 0
        if self._is_users_program():  # It may limit the rate of requests.
            interval = round(SECOND / self._plan.resolve_rate(built.workload.rate))
            interval = min(max(interval, MIN_CHECK_INTERVAL), MAX_CHECK_INTERVAL)
        is_brief = self._plan.system.name in STATE_MACHINE_SYSTEMS and not self._runs_processes
        is_program = self._is_users_program() or isinstance(built.system, ExternalSystem)
        may_load_data = is_program and self._plan.recovery_time is None
        settings = ServiceCheckSettings(
            nodes=[node for node in built.nodes if can_name_nodes or node in self._report.homes],
            rounds=BUNDLED_ROUNDS if is_brief else ROUNDS,
            max_keys=BUNDLED_MAX_KEYS if is_brief else MAX_CHECKED_KEYS,
            interval=interval,
            may_hurry=self._plan.has_episodes and self._plan.rate is None,
            first_retry_delay=FIRST_RETRY_DELAY if self._runs_processes else RETRY_DELAY,
            timeout=self._timeout,
            start_timeout=START_TIMEOUT if may_load_data else 0,
            short_waits=self._plan.short_waits,
            client_timeout=self._client_timeout,
            has_fixed_timeout=self._plan.sets_system_option("timeout"),
        )
        return ServiceCheck(self._runner, sequence, settings, self._report)

    def _is_users_program(self) -> bool:
        """Return whether the nodes are programs whose refusals Weaklink does not know."""
        return not self._built.system.declares_refusals

    def _choose_rule(self) -> RecoveryRule:
        """Return how the run shows that the system has recovered."""
        if self._plan.ops is not None:
            return RecoveryRule.NONE
        if self._built.workload.service_sequence is None:
            return RecoveryRule.REPETITION
        return RecoveryRule.SEQUENCE

    def _choose_recovery_timeout(self) -> Nanos:
        """Return how long the clients continue if the system does not recover.

        The wait exceeds the limit, so that the report can tell a late recovery from none.
        """
        if self._plan.recovery_time is None:
            return SERVICE_TIMEOUT
        return self._recovery_limit + 2 * MIN_RECOVERY_TIME

    def _choose_observer(self) -> RecoveryObserver | None:
        """Return what decides when the workload ends, or None if it ends before the healing."""
        return None if self._report.rule is RecoveryRule.NONE else self._watcher

    def _has_startup_faults(self) -> bool:
        """Return whether faults must not wait for the system to serve, as between listed ops."""
        return self._plan.ops is not None

    def _awaits_startup(self) -> bool:
        """Return whether the faults of a run without a baseline wait for a served request."""
        # A fault during the first election would make it look like an outage that the fault caused.
        return not self._has_startup_faults() and (self._runs_processes or bool(self._plan.limits))

    def _pin_clients(self, main: gen.Generator) -> gen.Generator:
        """Make the last clients of `main` the plan's pinned readers and writers."""
        plan = self._plan
        if not plan.pinned_clients:
            return main
        first_writer = plan.concurrency - plan.pinned_clients.writers
        first_reader = first_writer - plan.pinned_clients.readers
        readers = range(first_reader, first_writer)
        writers = range(first_writer, plan.concurrency)
        return gen.with_pinned_clients(main, readers, writers, self._built.nodes, self._is_read)

    def _seek_leader(self, ops: gen.Generator) -> gen.Generator:
        """Give most requests to the clients of nodes that serve them, if the workload allows it."""
        plan = self._plan
        if plan.route or not (self.has_baseline and self._built.workload.supports_pinned_clients):
            return ops
        unpinned = plan.concurrency - len(plan.pinned_clients)
        return seek_leader(self._report, self._report.homes[:unpinned], ops)

    def _route_requests(self, main: gen.Generator) -> gen.Generator:
        """Address the requests of `main` as the plan's `route` says."""
        route = self._plan.route
        if not route:
            return main
        return RoutingGenerator(
            main, self._built.nodes, lambda op: route.reads if self._is_read(op) else route.writes
        )

    def _is_read(self, op: Op) -> bool:
        """Return whether an operation counts as a read for `route` and `pinned_clients`."""
        return is_read(op)

    def _can_await_replicas(self) -> bool:
        """Return whether the run is a live one of several programs that report their data."""
        system = self._built.system
        if self._plan.driver.is_simulated or not isinstance(system, ExternalSystem):
            return False
        return system.reports_state and len(system.nodes) > 1

    def _limit_main_phase(self, stage: gen.Generator) -> gen.Generator:
        return self._stop_on_alarm(until_event_limit(stage) if self._max_events else stage)

    def _stop_on_alarm(self, stage: gen.Generator) -> gen.Generator:
        if self._online is None or not self._plan.stops_at_violation:
            return stage
        return gen.stoppable(self._has_alarm, stage)

    def _has_alarm(self) -> bool:
        return self._online is not None and self._online.alarm is not None


def _client_generators(plan: Plan, workload: Workload, timeout: Nanos) -> tuple[Any, Any]:
    """Return two generators: one for the main workload, and one for the final reads.

    The final reads run after all faults are healed. Their generator is None if the workload has no
    final reads.

    If the plan spells out each operation in `ops`, the final reads repeat until one succeeds or
    `timeout` passes.
    """
    rate = plan.resolve_rate(workload.rate)
    interval = round(SECOND / rate)
    if plan.ops is None:
        if rate == UNLIMITED_RATE:
            return workload.generator, workload.final_generator
        paced = gen.stagger(interval, workload.generator, random_stream(plan.seed, "stagger"))
        if plan.burst_on_role_change:
            return gen.bursts(plan.burst_on_role_change, paced), workload.final_generator
        return paced, workload.final_generator
    if not (workload.supports_op_list and all(op.f for op in plan.ops)):
        later_times = count(plan.time_limit, interval)  # For clients that continue until recovery.
        times = chain((op.at for op in plan.ops), later_times)
        return gen.at_times(times, workload.generator), workload.final_generator
    ops = gen.timetable((op.client or 0, op.invocation) for op in plan.ops)
    if workload.final_generator is None:
        return ops, None
    return ops, gen.time_limit(
        timeout, gen.until_ok(gen.delay(SECOND, gen.cycle(workload.final_generator)))
    )
