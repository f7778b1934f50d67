"""Measure how far the shrinker reduces failures, and how much CPU time it needs.

    python -m bench.performance.shrinking [BUG ...] [--cost 100] [--runs 400]

For each named bug, or each rare bug in bench/bugs/*_rare.py, this finds the first generated plan
that fails, and shrinks it as `weaklink shrink` does. The search shares its trial logs with `python
-m bench.bugs --fuzz`. The failing plan is cached in results/shrinking/, and is reused while it
still fails. `--cost` limits the CPU time, as a multiple of that of the failing run. The reported
time also includes the final run of the shrunk plan, with its plots.

Each shrunk plan then runs without the bug. The exit code is 1 if such a control run fails.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import NamedTuple

from msgspec.structs import replace

from bench.bugs import cli, search
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_DESCRIPTIONS, EXIT_FAILED
from weaklink.harness.build import build
from weaklink.harness.build.seeded_bugs import without_bug
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.random_plans import generate_plan
from weaklink.harness.search.shrink import saved_run
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.systems import SEEDED_BUG_MODULES

ROW_FORMAT = "{:<28}{:>8}{:>8}{:>8}{:>8}{:>9}  {}"


class ShrinkMeasurement(NamedTuple):
    """The size of a run before and after shrinking, and the CPU time of shrinking."""

    faults_before: float
    ops_before: float
    faults_after: float
    ops_after: float
    cpu_s: float


def find_failing_plans(
    only: list[str], max_runs: int, results: Path
) -> Iterator[tuple[str, Plan | None]]:
    """Yield each bug's name and its first failing generated plan, or None after `max_runs`.

    `only` selects bugs by name. If it is empty, all rare bugs are selected.
    """
    code_hash = search.hash_sources(cli.ROOT)
    for system in SEEDED_BUG_MODULES:
        plan_names = cli.list_plan_names(system)
        variants = cli.load_variants(system, plan_names)
        for job in cli._make_search_jobs(variants, plan_names, max_runs):
            name = job.row.name
            if name in only or (not only and cli._is_rare(variants[name].variant)):
                saved_path = results / f"shrinking/{name}.yaml"
                plan = build.load_plan(saved_path) if saved_path.exists() else None
                if plan is None or not search.run_trial(plan, plan.seed, 0, 0).failed_check:
                    sim_plans = list(map(cli.load_sim_plan, plan_names))
                    plans = cli._to_fuzz_job(job, variants, sim_plans, first_seed=0).plans
                    trial_log = search.TrialLog(
                        results / f"bugs/{system}-explored/{name}.jsonl", code_hash
                    )
                    summary = search.search_for_bug(plans, trial_log, max_runs, fuzz_seed=0)
                    plan = summary.first_failure and generate_plan(
                        plans, summary.first_failure.seed
                    )
                if plan:
                    saved_path.parent.mkdir(parents=True, exist_ok=True)
                    saved_path.write_text(dump_plan(plan))
                yield name, plan


def count_faults_and_ops(plan: Plan, run_dir: Path | None) -> tuple[int, int]:
    """Return the numbers of applied faults and client operations in a saved run."""
    assert run_dir is not None
    history = load_run(run_dir).history
    return len(extract_applied_faults(plan, history)), len(history.calls)


def measure_shrinking(
    plan: Plan, cost: float, results: Path
) -> tuple[ShrinkMeasurement, str, Plan]:
    """Run a failing plan and shrink it within `cost` times the CPU time of that run.

    Returns:
        The measurement, the status of the shrunk plan's run without the bug, and the shrunk plan.
    """
    budget = round(cost * search.run_trial(plan, plan.seed, 0, 0).cpu_s * SECOND)
    original = run_plan(plan, RunOptions(results_dir=results, retention=Retention.FAILURES))
    assert original.directory is not None
    start = time.process_time()
    shrunk = saved_run.shrink_saved_run(
        original.directory, budget, results, max_slowdown=saved_run.MAX_SLOWDOWN
    )
    cpu_s = time.process_time() - start
    before = after = count_faults_and_ops(plan, original.directory)
    if isinstance(shrunk, saved_run.ShrinkResult):
        plan = shrunk.plan
        after = count_faults_and_ops(shrunk.plan, shrunk.outcome.directory)
    control_plan = replace(
        plan, system=without_bug(plan.system), workload=without_bug(plan.workload)
    )
    control = run_plan(control_plan)
    return (
        ShrinkMeasurement(*before, *after, round(cpu_s, 1)),
        EXIT_DESCRIPTIONS[control.exit_code],
        plan,
    )


def main() -> int:
    """Print one row per bug and the medians. Return 1 if a control run failed."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("bugs", nargs="*", metavar="BUG")
    parser.add_argument(
        "--cost", type=float, default=100, help="CPU time for shrinking each failure, in runs"
    )
    parser.add_argument("--runs", type=int, default=400, help="maximum runs to find each failure")
    parser.add_argument("--results-dir", dest="results", type=Path, default=Path("results"))
    args = parser.parse_args()
    # Confirm in this process, so that its CPU time includes the final run.
    saved_run.imap_unordered = lambda fn, plans, *_: [(0, plan, fn(plan)) for plan in plans]
    print(ROW_FORMAT.format("", "before", "", "after", "", "", "without").rstrip())
    print(
        ROW_FORMAT.format("bug", "faults", "ops", "faults", "ops", "seconds", "the bug"), flush=True
    )
    rows = []
    false_positives = 0
    for name, plan in find_failing_plans(args.bugs, args.runs, args.results):
        if plan is None:
            print(f"{name:<28}not found in {args.runs} runs", flush=True)
            continue
        row, control_status, shrunk_plan = measure_shrinking(plan, args.cost, args.results)
        rows.append(row)
        if control_status == EXIT_DESCRIPTIONS[EXIT_FAILED]:
            false_positives += 1
        print(
            ROW_FORMAT.format(
                name, *row, f"{control_status}; {shrunk_plan.path or 'no smaller plan'}"
            ),
            flush=True,
        )
    if not rows:
        sys.exit("no failure to shrink")
    medians = (f"{median(column):g}" for column in zip(*rows, strict=True))
    print(
        ROW_FORMAT.format(f"median of {len(rows)}", *medians, f"{false_positives} false positives")
    )
    return 1 if false_positives else 0


if __name__ == "__main__":
    sys.exit(main())
