"""`weaklink chaos` and `weaklink fuzz`: run tests for a fixed time and shrink the failures."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.errors import UserError, WeaklinkError
from weaklink.harness.cli.campaign import Campaign
from weaklink.harness.cli.terminal import echo_progress
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.steps import StepEvent
from weaklink.harness.contracts.system import System
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import plan_info, plan_loader
from weaklink.harness.runner.execution import ExecutorConfig
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.runner.subprocess_run import run_timeout
from weaklink.harness.search.random_plans import (
    KEEP_BASE_PERIOD,
    generate_plan,
    list_fuzzable_settings,
    select_base_plans,
)
from weaklink.harness.search.random_plans.fault_schedules import get_excluded_faults
from weaklink.harness.search.sweep_cases import make_recording_plan


def run_chaos(
    names: Sequence[str],
    overrides: PlanOverrides,
    *,
    max_time: str,
    junit_path: Path | None,
    executor: ExecutorConfig,
) -> int:
    """Run the plans in rotation with fresh seeds, and return the combined exit code.

    Runs start until `max_time` has passed, so the last one may end later. Passing runs are counted
    but not saved.
    """
    plans = plan_loader.load_runnable_plans(names, overrides)
    first_seed = _first_seed(overrides)
    campaign = Campaign(
        overrides,
        Retention.FAILURES_AND_UNKNOWNS,
        max_time,
        pluralize(len(plans), "plan"),
        first_seed,
    )
    new_plans = (replace(plans[n % len(plans)], seed=first_seed + n) for n in count())
    return campaign.run("chaos", [executor.select_shard(new_plans)], plans, executor, junit_path)


def run_fuzz(
    names: Sequence[str],
    overrides: PlanOverrides,
    *,
    max_time: str,
    junit_path: Path | None,
    executor: ExecutorConfig,
) -> int:
    """Run randomly generated plans for `max_time`, and return the combined exit code.

    `names` are the base plans, or systems whose plans are all used as base plans. Unknown runs are
    counted, but fail the campaign only if every run is unknown.
    """
    plans = _load_base_plans(names, overrides)
    for kind, reason in dict.fromkeys(
        item for plan in plans for item in get_excluded_faults(plan).items()
    ):
        echo_progress(f"no {kind} faults are generated: {reason}")
    if setting_names := dict.fromkeys(
        name for plan in plans for name in list_fuzzable_settings(plan)
    ):
        echo_progress(
            "these settings are randomized, unless the plan's `overrides` key sets them: "
            f"{', '.join(setting_names)}"
        )
    first_seed = _first_seed(overrides)
    if overrides.seed is None:
        # Align the seeds so that no shard skips a kind of plan that the others run.
        first_seed -= first_seed % (len(plans) * KEEP_BASE_PERIOD)
    overrides = replace(overrides, fuzz_targets=tuple(names))
    description = f"generated from {pluralize(len(plans), 'plan')}"
    campaign = Campaign(overrides, Retention.FAILURES, max_time, description, first_seed)
    steps = _record_application_steps(plans, executor)
    new_plans = (generate_plan(plans, seed, steps) for seed in count(first_seed))
    return campaign.run("explore", [executor.select_shard(new_plans)], plans, executor, junit_path)


def _record_application_steps(
    plans: Sequence[Plan], executor: ExecutorConfig
) -> dict[str, Sequence[StepEvent]]:
    """Run each application briefly without faults, and return its steps by the plan's name.

    An application has custom operations, and no replicas with roles. The seed is fixed, so that
    the campaign's seed alone reproduces a generated plan. A plan whose steps cannot be recorded is
    omitted; its generated runs then show the problem.
    """
    recordings = {
        plan.name: replace(make_recording_plan(plan), seed=0)
        for plan in plans
        if plan.has_custom_operations and not _has_elections(plan_info.build_plan_system(plan))
    }
    if not recordings:
        return {}
    names, jobs = [*recordings], executor.parallelism(plans)
    results = executor.imap_unordered(_record_steps, recordings.values(), jobs, run_timeout)
    return {names[index]: steps for index, _, steps in results if isinstance(steps, tuple)}


def _has_elections(system: System) -> bool:
    replicated = [nodes for nodes in (system.services or {"": system.nodes}).values() if nodes[1:]]
    assert isinstance(system, ExternalSystem)
    return any(system.service_of(nodes[0]).roles for nodes in replicated)


def _record_steps(plan: Plan) -> tuple[StepEvent, ...]:
    try:
        return run_plan(plan, RunOptions(retention=Retention.NONE)).steps
    except WeaklinkError:
        return ()


def _load_base_plans(names: Sequence[str], overrides: PlanOverrides) -> list[Plan]:
    """Load the plans from which `fuzz` generates random variations.

    Each name refers to a plan, or to a system and thus all its plans. Plans that expect a failure
    are left out.
    """
    plans: list[Plan] = []
    for name in names:
        system_plans = [
            str(file)
            for file in plan_loader.find_plans_for_system(name, plan_loader.plan_search_roots())
        ]
        plans += plan_loader.load_runnable_plans(system_plans or [name], overrides)
    if base_plans := select_base_plans(plans):
        return base_plans
    message = (
        "every plan already expects a failure; fuzzing needs a base plan that is expected to pass"
    )
    raise UserError(f"{', '.join(names)}: {message}")


def _first_seed(overrides: PlanOverrides) -> int:
    """Return the value of `--seed`, or a random seed if it was not given."""
    return overrides.seed if overrides.seed is not None else secrets.randbelow(1_000_000_000)
