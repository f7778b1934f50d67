"""Assemble the generator of a run from the workload, the faults and the plan's timing."""

from __future__ import annotations

from collections.abc import Callable
from itertools import chain, count
from typing import Any

from msgspec import Struct

from weaklink.checker.run.attempts import ClientPlacement
from weaklink.checker.run.availability import MIN_RECOVERY_TIME
from weaklink.checker.run.recovery import RecoveryWatcher, SampleDepth
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.rng import random_stream
from weaklink.harness.client.read_ops import is_read
from weaklink.harness.client.served import classify_operation, is_served
from weaklink.harness.contracts.checker import OnlineChecker
from weaklink.harness.contracts.driver import select_driver
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.generator.recovery import extensible_time_limit
from weaklink.harness.generator.work_limits import until_event_limit, until_outage
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import UNLIMITED_RATE, Plan
from weaklink.harness.runner.building.driver_options import get_max_events
from weaklink.harness.runner.building.plan_builder import BuiltPlan
from weaklink.nemesis.package import compose_packages

# How long clients wait for a system to begin serving, or to resume if the plan sets no limit.
SERVICE_TIMEOUT = 30 * SECOND

WatcherFactory = Callable[[ClientPlacement, Nanos, SampleDepth], RecoveryWatcher]


class ClientPolicy(Struct, frozen=True):
    """How clients wait for the system at the start and at the end of a run.

    Attributes:
        recovery_timeout: How long they wait for a recovery if the plan has no `recovery_time`.
        create_watcher: Returns the watcher that decides when they have seen a recovery.
        awaits_startup: Whether faults may wait until the system has served a request.
        outlasts_failures: Whether a run without faults continues while its last requests fail.
        is_read: Returns whether an operation is one for a pinned reader.
    """

    recovery_timeout: Nanos = SERVICE_TIMEOUT
    create_watcher: WatcherFactory = RecoveryWatcher
    awaits_startup: bool = True
    outlasts_failures: bool = True
    is_read: Callable[[Op], bool] = is_read


def build_generator(built: BuiltPlan, online: OnlineChecker | None, policy: ClientPolicy) -> Any:
    """Build the generator that schedules all operations and faults of a run.

    Clients and faults run until the time limit. Then all faults are healed, and the final reads
    follow after the recovery time. If the `online` checker finds a violation, the run ends without
    final reads. After the faults, clients continue until the system has recovered, unless the plan
    lists the operations of simulated state machines. Without faults, the clients of real processes
    continue only if their last requests failed.

    With `max_events`, reaching that limit counts as reaching the time limit, and the final reads
    are abandoned if the system serves none of them.
    """
    plan = built.plan
    faults = compose_packages(built.faults)
    recovery_limit = max(plan.final_read_delay, MIN_RECOVERY_TIME)
    # This timeout is reached only if the system does not recover.
    timeout = policy.recovery_timeout
    if plan.recovery_time is not None:
        timeout = recovery_limit + 2 * MIN_RECOVERY_TIME

    ops, final_reads = _client_generators(plan, built.workload, timeout)
    max_events = get_max_events(plan, built.system)
    if max_events and final_reads is not None:
        final_reads = until_outage(SERVICE_TIMEOUT, is_served, final_reads)
    final = (
        [] if final_reads is None else [gen.sleep(plan.final_read_delay), gen.clients(final_reads)]
    )

    def stoppable(stage: Any) -> Any:
        return stage if online is None else gen.stoppable(lambda: online.alarm is not None, stage)

    def main_phase(stage: Any) -> Any:
        return stoppable(until_event_limit(stage) if max_events else stage)

    runs_processes = select_driver(plan.driver, built.system).capabilities.runs_processes
    placement = ClientPlacement(built.nodes, plan.concurrency)
    if plan.nemesis and (runs_processes or plan.ops is None):
        limited = gen.time_limit(plan.time_limit, faults.generator)
        full_length = gen.concat(limited, gen.until(plan.time_limit))  # The faults may end early.
        nemesis = gen.concat(main_phase(full_length), faults.final_generator)
        # A fault during the first election would make it look like an outage that the fault caused.
        needs_started_system = runs_processes or plan.max_outage is not None
        # Listed operations have fixed times, so the faults between them must keep theirs.
        awaits_startup = needs_started_system and plan.ops is None and policy.awaits_startup
        # Simulated runs must stay short, and their final reads examine the nodes and keys.
        is_brief = not runs_processes and final_reads is not None
        depth = SampleDepth.OPERATIONS if is_brief else SampleDepth.NODES
        main = gen.until_recovered(
            stoppable(ops),
            nemesis,
            timeout,
            policy.create_watcher(placement, recovery_limit, depth),
            is_served=is_served,
            startup_timeout=SERVICE_TIMEOUT if awaits_startup else 0,
        )
        healing = []
    elif runs_processes and plan.ops is None and policy.outlasts_failures:
        extensible = extensible_time_limit(
            plan.time_limit,
            recovery_limit + MIN_RECOVERY_TIME,
            gen.clients(ops),
            classify=lambda op: (classify_operation(op), placement.find_node(op)),
            is_served=is_served,
        )
        main = main_phase(extensible)
        healing = [gen.clients(gen.synchronize(None))]
    else:
        both = gen.any(gen.clients(ops), gen.nemesis(faults.generator))
        main = main_phase(gen.time_limit(plan.time_limit, both))
        # Wait only for the clients: a pending fault may need another one to heal first.
        healing = [gen.clients(gen.synchronize(None)), gen.nemesis(faults.final_generator)]

    if plan.pinned_clients:
        main = _pin_clients(built, main, policy.is_read)
    return gen.concat(main, *healing, gen.phases(*map(stoppable, final)))


def _pin_clients(built: BuiltPlan, main: Any, is_read_op: Callable[[Op], bool]) -> Any:
    """Make the last clients of the generator `main` the plan's pinned readers and writers."""
    plan = built.plan
    first_writer = plan.concurrency - plan.pinned_clients.writers
    first_reader = first_writer - plan.pinned_clients.readers
    readers = range(first_reader, first_writer)
    writers = range(first_writer, plan.concurrency)
    return gen.with_pinned_clients(main, readers, writers, built.nodes, is_read_op)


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
