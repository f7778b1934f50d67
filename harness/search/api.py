"""The library entry points `weaklink.chaos`, `weaklink.fuzz` and `weaklink.sweep`.

They run the search to its end, because a test that forgot to consume an iterator would pass.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path

from weaklink.harness.base.durations import parse_duration_option
from weaklink.harness.base.errors import UserError
from weaklink.harness.runner.execution import ExecutorConfig
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.chaos import chaos_search
from weaklink.harness.search.events import SearchEvent, run_search
from weaklink.harness.search.fuzz import fuzz_search
from weaklink.harness.search.sweep import SweepOptions, sweep_search
from weaklink.harness.search.sweep_result import SweepResult
from weaklink.harness.search.sweep_selection import CaseSelection


def chaos(
    plan: str | Path,
    *overrides: str,
    max_time: str = "60s",
    seed: int | None = None,
    jobs: int | None = None,
    results_dir: str | Path = "results",
    on_event: Callable[[SearchEvent], object] | None = None,
) -> CampaignResult:
    """Run plans repeatedly with new seeds, and shrink and save their failures.

    Example:
        result = weaklink.chaos("plans/mine.yaml", max_time="30s")
        assert result.passed, result.summary

    Args:
        plan: A plan file, a directory of plans, or the name of a bundled plan.
        *overrides: Overrides in the syntax of `weaklink run --set`, such as "driver=sim".
        max_time: How long to start new runs. At least one run starts.
        seed: The first seed. With None, saved failures are retried first, and then random seeds
            are used.
        jobs: The number of parallel runs. None means one for each CPU, or one if runs are live.
        results_dir: The directory in which failures are saved.
        on_event: Receives each `SearchEvent`. If it raises an exception, the runs are stopped, the
            results so far are saved, and the exception propagates.

    Returns:
        The result. A run with an unknown verdict counts as a failure. Failures that
            `weaklink accept` has recorded are in `accepted`, and do not fail the search.

    Raises:
        UserError: If a plan or an argument is invalid.
    """
    options = _build_options(overrides, max_time, seed, jobs, results_dir)
    return run_search(chaos_search([_to_plan_name(plan)], options), on_event or _ignore_event)


def fuzz(
    plan: str | Path,
    *overrides: str,
    max_time: str = "60s",
    seed: int | None = None,
    jobs: int | None = None,
    results_dir: str | Path = "results",
    on_event: Callable[[SearchEvent], object] | None = None,
) -> CampaignResult:
    """Run random variations of plans, and shrink and save their failures.

    The arguments are those of `chaos`. `plan` may also name a system, to vary all its plans.

    Returns:
        The result. Unknown verdicts are tolerated, unless no run has another verdict.

    Raises:
        UserError: If a plan or an argument is invalid, or every plan expects a failure.
    """
    options = _build_options(overrides, max_time, seed, jobs, results_dir)
    return run_search(fuzz_search([_to_plan_name(plan)], options), on_event or _ignore_event)


def sweep(
    plan: str | Path,
    *overrides: str,
    command: Sequence[str | Path] = (),
    depth: int = 1,
    requests: Sequence[str] = (),
    services: Sequence[str] = (),
    steps: Sequence[str] = (),
    effects: Sequence[str] = (),
    skip_effects: Sequence[str] = (),
    isolated: bool = False,
    list_only: bool = False,
    fail_fast: bool = False,
    max_time: str = "1h",
    seed: int | None = None,
    jobs: int | None = None,
    results_dir: str | Path = "results",
    on_event: Callable[[SearchEvent], object] | None = None,
) -> SweepResult:
    """Inject each kind of fault at each step of an application.

    Args:
        plan: A plan file, the name of a bundled plan, or a Compose file.
        *overrides: Overrides in the syntax of `weaklink run --set`, such as "driver=sim" or
            "accept_gaps=[cases-not-run]".
        command: A command that sends the requests instead of the plan's workload, such as
            `["pytest", "tests/e2e"]`. A Compose file requires it.
        depth: With 2, also hold requests to find races, and add a second fault during recovery.
        requests: Try only the client requests whose label contains one of these texts.
        services: Try only the steps that one of these services sends or receives.
        steps: Try only the steps whose label or line of code contains one of these texts.
        effects: Try only these effects or errors, such as "crash-after" or "429".
        skip_effects: Do not try these effects or errors.
        isolated: Start a new cluster for each case.
        list_only: Return the cases without running them. Such a result does not pass.
        fail_fast: Stop at the first new finding. The cases in progress count as not run.
        max_time: How long to start new runs. A sweep that is cut short has a gap.
        seed: The seed of all runs. None selects the plan's seed.
        jobs: The number of parallel runs. None means one for each CPU, or four if runs are live.
        results_dir: The directory in which failures and the coverage page are saved.
        on_event: Receives each `SearchEvent`; see `chaos`.

    Returns:
        The result of each case, and the gaps.

    Raises:
        UserError: If the plan or an argument is invalid, or the system has no programs.
    """
    if isinstance(command, str):
        raise UserError(f"command: expected a list of arguments, such as {command.split()}")
    options = _build_options(overrides, max_time, seed, jobs, results_dir)
    conditions = services, steps, effects, skip_effects, requests
    selection = CaseSelection(*([it] if isinstance(it, str) else it for it in conditions))
    sweep_options = SweepOptions(
        depth,
        selection,
        list_only=list_only,
        fail_fast=fail_fast,
        command=[*map(str, command)],
        is_isolated=isolated,
    )
    search = sweep_search(_to_plan_name(plan), options, sweep_options)
    return run_search(search, on_event or _ignore_event)


def _to_plan_name(plan: str | Path) -> str:
    if not isinstance(plan, (str, os.PathLike)):
        raise UserError("a search needs a plan's name or path, so that a command can reproduce it")
    return os.fspath(plan)


def _build_options(
    overrides: tuple[str, ...],
    max_time: str,
    seed: int | None,
    jobs: int | None,
    results_dir: str | Path,
) -> CampaignOptions:
    if jobs is not None and jobs < 1:
        raise UserError(f"jobs: expected at least 1, got {jobs}")
    if any(override.startswith("seed=") for override in overrides):
        raise UserError("a search sets the seed of each run: pass `seed` as a keyword argument")
    return CampaignOptions(
        PlanOverrides(seed=seed, set_options=overrides, results_dir=Path(results_dir)),
        parse_duration_option("max_time", str(max_time)),
        ExecutorConfig(jobs),
    )


def _ignore_event(event: SearchEvent) -> None:
    pass
