"""The library entry points `weaklink.chaos` and `weaklink.fuzz`.

They run the search to its end, because a test that forgot to consume an iterator would pass.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.durations import parse_duration_option
from weaklink.harness.base.errors import UserError
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.chaos import chaos_search
from weaklink.harness.search.events import SearchEvent, run_search
from weaklink.harness.search.fuzz import fuzz_search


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
    options = build_options(overrides, max_time, seed, jobs, results_dir)
    return run_search(chaos_search([to_plan_name(plan)], options), on_event or ignore_event)


def fuzz(
    plan: str | Path,
    *overrides: str,
    max_time: str | None = None,
    seed: int | None = None,
    jobs: int | None = None,
    results_dir: str | Path = "results",
    on_event: Callable[[SearchEvent], object] | None = None,
) -> CampaignResult:
    """Run random variations of plans, and shrink and save their failures.

    The arguments are those of `chaos`. `plan` may also name a system, as for `weaklink fuzz`.
    By default, the search lasts 60 s, after the standard test with which a live one begins.

    Returns:
        The result. Unknown verdicts are tolerated, unless no run has another verdict.

    Raises:
        UserError: If a plan or an argument is invalid, or every plan expects a failure.
    """
    duration = "60s" if max_time is None else max_time
    options = build_options(overrides, duration, seed, jobs, results_dir)
    options = replace(options, has_default_time=max_time is None)
    return run_search(fuzz_search([to_plan_name(plan)], options), on_event or ignore_event)


def to_plan_name(plan: str | Path) -> str:
    """Return a plan's name or path as text, or raise UserError for any other value."""
    if not isinstance(plan, (str, os.PathLike)):
        raise UserError("a search needs a plan's name or path, so that a command can reproduce it")
    return os.fspath(plan)


def build_options(
    overrides: tuple[str, ...],
    max_time: str,
    seed: int | None,
    jobs: int | None,
    results_dir: str | Path,
) -> CampaignOptions:
    """Convert the arguments that all searches have, or raise UserError."""
    if jobs is not None and jobs < 1:
        raise UserError(f"jobs: expected at least 1, got {jobs}")
    if any(override.startswith("seed=") for override in overrides):
        raise UserError("a search sets the seed of each run: pass `seed` as a keyword argument")
    return CampaignOptions(
        PlanOverrides(seed=seed, set_options=overrides, results_dir=Path(results_dir)),
        parse_duration_option("max_time", str(max_time)),
        ExecutorConfig(jobs),
    )


def ignore_event(event: SearchEvent) -> None:
    """Do nothing, for a caller without a callback."""
