"""Shrink rare failures of seeded bugs, and verify builds that keep or fix each bug."""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path
from random import Random

import click
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, serialize_duration
from weaklink.harness.base.exit_codes import EXIT_FAILED
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.seeded_bugs import without_bug
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.failure_rate import FailureRate
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.events import run_search
from weaklink.harness.search.random_plans.system_settings import find_durations
from weaklink.harness.search.shrink.saved_run import MAX_SLOWDOWN, ShrinkResult, shrink_saved_run
from weaklink.harness.search.verify import VerifyResult, load_saved_failure, verify_search

PLANS_DIRECTORY = Path(__file__).with_name("plans")
RESULTS_DIRECTORY = Path("results/fixes")
SHRINK_TIME = 60 * SECOND  # The default of `weaklink shrink`.
TEST_SEEDS = range(2001, 2011)
REBUILDS = 10
MAX_TIMING_CHANGE = 1.25  # A rebuild makes all the system's timers this much slower or faster.


def find_failure(plan: Plan) -> RunResult:
    """Save a failing run. The plan's own seed may pass once the simulator has changed."""
    options = RunOptions(results_dir=RESULTS_DIRECTORY, retention=Retention.FAILURES)
    for seed in range(plan.seed, plan.seed + 100):
        result = run_plan(replace(plan, seed=seed), options)
        if result.exit_code == EXIT_FAILED:
            return result
    raise click.ClickException(f"{plan.path} no longer fails")


def count_failures(plan: Plan, signature: str) -> FailureRate:
    """Run a plan with seeds that the shrinker has not used."""
    options = RunOptions(findings_only=True)
    found = [run_plan(replace(plan, seed=seed), options).signature for seed in TEST_SEEDS]
    return FailureRate(found.count(signature), len(found))


def change_timing(plan: Plan, rng: Random) -> tuple[str, ...]:
    """Return overrides that stand for a build with other timing, which keeps the bug."""
    factor = MAX_TIMING_CHANGE ** rng.uniform(-1, 1)
    durations = find_durations(ResolvedPlan(plan))
    return tuple(
        f"system.{name}={serialize_duration(round(factor * time))}"
        for name, time in durations.items()
    )


def remove_bug(plan: Plan) -> tuple[str, ...]:
    """Return an override that stands for a build with the fix."""
    system = without_bug(plan.system)
    return (f"system={json.dumps({'name': system.name, **system.options})}",)


def verify(run_dir: Path, changes: tuple[str, ...], seed: int, max_time_s: int) -> VerifyResult:
    """Do what `weaklink verify` does, with some changes to the system."""
    failure = load_saved_failure(run_dir, PlanOverrides())
    overrides = PlanOverrides(seed=seed, set_options=changes, results_dir=RESULTS_DIRECTORY)
    options = CampaignOptions(overrides, max_time_s * SECOND, ExecutorConfig(jobs=1))
    result: VerifyResult = run_search(verify_search(failure, options), lambda event: None)
    return result


def measure(path: Path, fix_time_s: int) -> None:
    """Print how often a failure's shrunk plan fails, and what `verify` says about other builds."""
    plan = load_plan(path)
    failed = find_failure(plan)
    assert failed.directory is not None
    shrunk = shrink_saved_run(
        failed.directory, SHRINK_TIME, RESULTS_DIRECTORY, max_slowdown=MAX_SLOWDOWN
    )
    click.echo(path.stem)
    if isinstance(shrunk, ShrinkResult):
        plan = shrunk.plan
        click.echo(f"  {shrunk.summary}")
    click.echo(f"  with the test's seeds, it fails in {count_failures(plan, failed.signature)}")

    rng = Random(path.stem)
    results = [
        verify(failed.directory, change_timing(plan, rng), rng.randrange(10**9), 600)
        for _ in range(REBUILDS)
    ]
    verdicts = Counter(result.verdict.value for result in results)
    most_runs = max(result.run_count for result in results)
    click.echo(f"  builds with the bug: {dict(verdicts)}, after at most {most_runs} runs")
    if fix_time_s:
        fixed = verify(failed.directory, remove_bug(plan), rng.randrange(10**9), fix_time_s)
        passes = f"{fixed.progress.passed} of {fixed.progress.needed} passes"
        click.echo(f"  the fix: {fixed.verdict}, with {passes} in {fixed.run_count} runs")


@click.command(help=__doc__)
@click.argument("bugs", nargs=-1)
@click.option("--fix-time", default=600, help="Seconds for verifying each fix. 0 skips that.")
def main(bugs: tuple[str, ...], fix_time: int) -> None:
    """Measure the named bugs, or else all of them."""
    for path in sorted(PLANS_DIRECTORY.glob("*.yaml")):
        if path.stem in bugs or not bugs:
            measure(path, fix_time)


if __name__ == "__main__":
    main()
