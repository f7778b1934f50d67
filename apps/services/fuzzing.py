"""Fuzz an application with faults at the steps that it takes without faults."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from random import Random

from msgspec.structs import replace

from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.observed_steps import get_steps
from weaklink.apps.intercept.steps import DISK, StepEvent
from weaklink.apps.services.building.workload_builder import ApplicationWorkloadBuilder
from weaklink.apps.sweep import sweep_cases
from weaklink.apps.sweep.sweep_cases import make_recording_plan
from weaklink.checker.proof.gaps import Gap, mark_accepted
from weaklink.harness.base.durations import format_ms
from weaklink.harness.base.errors import UserError, WeaklinkError
from weaklink.harness.build.build import build_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.headlines import first_clause
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.run.timeout import run_timeout
from weaklink.harness.search.fuzz_support import FuzzSupport
from weaklink.harness.search.random_plans.fault_schedules import FaultSampler, SamplerFactory
from weaklink.nemesis.actions import CLIENTS

STEP_FAULT_WEIGHT = 5  # Each other kind has a weight from 1 to 3.


class ApplicationFuzzSupport(FuzzSupport):
    """Records the steps of applications, so that the fuzzer can aim at them."""

    def prepare_samplers(
        self, plans: Sequence[Plan], executor: ExecutorConfig
    ) -> tuple[Mapping[str, SamplerFactory], Sequence[Gap]]:
        recorded, gaps = _record_application_steps(plans, executor)
        samplers = {
            name: partial(StepFaultSampler, steps) for name, steps in recorded.items() if steps
        }
        return samplers, gaps

    def is_optional(self, plan: Plan, operation: str) -> bool:
        builder = build_plan(plan).workload_builder
        assert isinstance(builder, ApplicationWorkloadBuilder)
        declared = builder.describe_operations([operation]).get(operation)
        return declared is None or declared.min_ok_ops == 0


class StepFaultSampler(FaultSampler):
    """Samples faults for an application whose `steps` were recorded.

    Faults hit only the services and links that had traffic, and start at a step instead of at a log
    line or a file change.
    """

    def __init__(
        self, steps: Sequence[StepEvent], resolved: ResolvedPlan, plans: Sequence[Plan], rng: Random
    ) -> None:
        self._steps = steps  # The base class calls `_list_targets`.
        super().__init__(resolved, plans, rng)
        self._links = _list_links(steps)
        assert isinstance(resolved.system, ExternalSystem)
        # Passing is_simulated=False leaves out power failures.
        targets = sweep_cases.find_sweep_targets(resolved.system, is_simulated=False)
        self._step_cases = sweep_cases.list_cases(
            steps, targets, sweep_cases.DEFAULT_TIME_LIMIT, depth=2
        )
        if self._step_cases:
            self._kinds += ["step"] * STEP_FAULT_WEIGHT
            self._schedule_modes.remove("trigger")

    def sample_triggered_kill(self) -> ComponentSpec:
        if self._step_cases:
            return self._sample_step_fault()
        return super().sample_triggered_kill()

    def _list_targets(self) -> list[str]:
        return _select_active_targets(super()._list_targets(), self._system, self._steps)

    def _sample_fault(self, kind: str) -> ComponentSpec:
        if kind == "step" and self._step_cases:
            return self._sample_step_fault()
        return super()._sample_fault(kind)

    def _sample_link(self) -> list[str]:
        if self._links:
            return list(self._rng.choice(self._links))
        return super()._sample_link()

    def _sample_step_fault(self) -> ComponentSpec:
        """Sample a fault at an early occurrence of a step, favoring the promising steps."""
        cases = self._step_cases
        (placed,) = cases[int(len(cases) * self._rng.random() ** 2)].faults
        duration = format_ms(self.sample_duration_ms(*self._duration_range_ms))
        varied = {"occurrence": self._rng.randint(1, 6), "duration": duration}
        return ComponentSpec("step", {**placed.to_spec().options, **varied})


def _list_links(steps: Sequence[StepEvent]) -> list[tuple[str, str]]:
    """Return the pairs of services between which there was traffic."""
    links = {(event.step.sender, event.step.receiver) for event in steps}
    return sorted(
        (sender, receiver)
        for sender, receiver in links
        if sender != receiver and {CLIENTS, DISK}.isdisjoint((sender, receiver))
    )


def _select_active_targets(
    targets: Sequence[str], system: System, steps: Sequence[StepEvent]
) -> list[str]:
    """Return the targets that belong to a service that sent or received a request."""
    active = {name for event in steps for name in (event.step.sender, event.step.receiver)}
    active |= {node for name in active for node in system.services.get(name, ())}
    return [target for target in targets if target.partition(".")[0] in active] or list(targets)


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
