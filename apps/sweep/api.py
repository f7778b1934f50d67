"""The library entry point `weaklink.sweep`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from weaklink.apps.sweep.options import SweepOptions
from weaklink.apps.sweep.result import SweepResult
from weaklink.apps.sweep.search import sweep_search
from weaklink.apps.sweep.selection import CaseSelection
from weaklink.harness.base.errors import UserError
from weaklink.harness.search.api import build_options, ignore_event, to_plan_name
from weaklink.harness.search.events import SearchEvent, run_search


def sweep(
    plan: str | Path,
    *overrides: str,
    command: Sequence[str | Path] = (),
    thorough: bool = False,
    depth: int = 1,
    requests: Sequence[str] = (),
    services: Sequence[str] = (),
    steps: Sequence[str] = (),
    effects: Sequence[str] = (),
    skip_effects: Sequence[str] = (),
    isolated: bool = False,
    strict_coverage: bool = False,
    fail_on_differences: bool = False,
    list_only: bool = False,
    fail_fast: bool = False,
    max_time: str = "1h",
    seed: int | None = None,
    jobs: int | None = None,
    results_dir: str | Path = "results",
    on_event: Callable[[SearchEvent], object] | None = None,
) -> SweepResult:
    """Inject faults at each commit point of an application, or at each of its steps.

    Args:
        plan: A plan file, the name of a bundled plan, or a Compose file.
        *overrides: Overrides in the syntax of `weaklink run --set`, such as "driver=sim" or
            "accept_gaps=[cases-not-run]".
        command: A command that sends the requests instead of the plan's workload, such as
            `["pytest", "tests/e2e"]`. A Compose file requires it.
        thorough: Try each kind of fault at each step. `steps` and `effects` always select from
            all of these cases.
        depth: With 2, be thorough, hold requests to find races, and add a second fault during
            recovery.
        requests: Try only the client requests whose label contains one of these texts.
        services: Try only the steps that one of these services sends or receives.
        steps: Try only the steps whose label or line of code contains one of these texts.
        effects: Try only these effects or errors, such as "crash-after" or "429".
        skip_effects: Do not try these effects or errors.
        isolated: Use no checkpoints: start a new system and run the scenario for each case.
        strict_coverage: Make a gap of all that the coverage table lists as not tested.
        fail_on_differences: Also fail for the differences that are otherwise listed for review.
        list_only: Return the cases without running them. Such a result does not pass.
        fail_fast: Stop at the first new finding. The cases in progress count as not run.
        max_time: When to stop. A sweep that is cut short has a gap.
        seed: The seed of all runs. None selects the plan's seed.
        jobs: The number of parallel runs. None means one for each CPU, and more live runs
            while these wait.
        results_dir: The directory in which failures and the coverage page are saved.
        on_event: Receives each `SearchEvent`; see `chaos`.

    Returns:
        The result of each case, and the gaps.

    Raises:
        UserError: If the plan or an argument is invalid, or the system has no programs.
    """
    if isinstance(command, str):
        raise UserError(f"command: expected a list of arguments, such as {command.split()}")
    options = build_options(overrides, max_time, seed, jobs, results_dir)
    conditions = services, steps, effects, skip_effects, requests
    selection = CaseSelection(
        *([value] if isinstance(value, str) else value for value in conditions)
    )
    sweep_options = SweepOptions(
        depth,
        selection,
        list_only=list_only,
        fail_fast=fail_fast,
        command=list(map(str, command)),
        is_isolated=isolated,
        is_thorough=thorough,
        has_strict_coverage=strict_coverage,
        fails_on_differences=fail_on_differences,
    )
    search = sweep_search(to_plan_name(plan), options, sweep_options)
    return run_search(search, on_event or ignore_event)
