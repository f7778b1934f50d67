"""Fuzz an application with faults at the steps that it takes without faults."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.observed_steps import get_steps
from weaklink.apps.intercept.steps import DISK, StepEvent
from weaklink.apps.services.building.workload_builder import ApplicationWorkloadBuilder
from weaklink.apps.sweep import sweep_cases
from weaklink.apps.sweep.sweep_cases import make_recording_plan
from weaklink.checker.proof.gaps import Gap, mark_accepted
from weaklink.harness.base.errors import UserError, WeaklinkError
from weaklink.harness.build.build import build_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.headlines import first_clause
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.run.timeout import run_timeout
from weaklink.harness.search.fuzz_support import FuzzSupport
from weaklink.harness.search.random_plans.run_traits import TrafficSource
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.scenarios.traits import Traffic

MAX_OCCURRENCE = 6  # Of the step at which a fault strikes.


class ApplicationFuzzSupport(FuzzSupport):
    """Records the steps of applications, so that the fuzzer can aim at them."""

    def record_traffic(
        self, plans: Sequence[Plan], executor: ExecutorConfig
    ) -> tuple[Mapping[str, TrafficSource], Sequence[Gap]]:
        recorded, gaps = _record_application_steps(plans, executor)
        traffic = {
            name: partial(_describe_traffic, steps) for name, steps in recorded.items() if steps
        }
        return traffic, gaps

    def is_optional(self, plan: Plan, operation: str) -> bool:
        builder = build_plan(plan).workload_builder
        assert isinstance(builder, ApplicationWorkloadBuilder)
        declared = builder.describe_operations([operation]).get(operation)
        return declared is None or declared.min_ok_ops == 0


def _describe_traffic(steps: Sequence[StepEvent], system: System) -> Traffic:
    """Return the services and links that the `steps` used, and faults at early occurrences."""
    assert isinstance(system, ExternalSystem)
    # Passing is_simulated=False leaves out power failures.
    targets = sweep_cases.find_sweep_targets(system, is_simulated=False)
    step_faults = []
    for case in sweep_cases.list_cases(steps, targets, sweep_cases.DEFAULT_TIME_LIMIT, depth=2):
        (placed,) = case.faults
        fault = placed.to_spec()
        step_faults += [
            replace(fault, options={**fault.options, "occurrence": occurrence})
            for occurrence in range(1, MAX_OCCURRENCE + 1)
        ]
    services = {name for event in steps for name in (event.step.sender, event.step.receiver)}
    return Traffic(services, _list_links(steps), step_faults)


def _list_links(steps: Sequence[StepEvent]) -> list[tuple[str, str]]:
    """Return the pairs of services between which there was traffic."""
    links = {(event.step.sender, event.step.receiver) for event in steps}
    return sorted(
        (sender, receiver)
        for sender, receiver in links
        if sender != receiver and {CLIENTS, DISK}.isdisjoint((sender, receiver))
    )


def _record_application_steps(
    plans: Sequence[Plan], executor: ExecutorConfig
) -> tuple[dict[str, Sequence[StepEvent]], list[Gap]]:
    """Run each application briefly without faults, and return its steps by the plan's name.

    An application has custom operations, and no replicas with roles. The seed is fixed, so that
    the campaign's seed alone reproduces a generated plan. A plan whose steps cannot be recorded has
    a gap instead.
    """
    recordings = {
        plan.name: replace(make_recording_plan(plan), seed=0)
        for plan in plans
        if plan.has_opaque_operations and not _has_elections(ResolvedPlan(plan).system)
    }
    if not recordings:
        return {}, []

    names = list(recordings)
    jobs = executor.parallelism(plans)
    results = executor.imap_unordered(_record_steps, recordings.values(), jobs, run_timeout)
    steps = dict[str, Sequence[StepEvent]]()
    gaps = list[Gap]()
    for index, plan, result in results:
        if isinstance(result, tuple):
            steps[names[index]] = result
            continue
        message = f"the steps of {names[index]} could not be recorded: {first_clause(str(result))}"
        remedy = "Run `weaklink sweep` on the plan to see the whole error."
        gaps += mark_accepted(
            [Gap(AppGapCode.STEPS_NOT_RECORDED, message, remedy)], plan.accept_gaps
        )
    return steps, gaps


def _has_elections(system: System) -> bool:
    groups = list(system.services.values()) if system.services else [system.nodes]
    replicated = [nodes for nodes in groups if len(nodes) > 1]
    assert isinstance(system, ExternalSystem)
    return any(system.service_of(nodes[0]).roles for nodes in replicated)


def _record_steps(plan: Plan) -> tuple[StepEvent, ...] | WeaklinkError:
    try:
        return get_steps(run_plan(plan, RunOptions(retention=Retention.NONE)))
    except UserError:  # The plan's system or hosts do not support steps.
        return ()
    except WeaklinkError as error:
        return error
