"""Retry live runs that are inconclusive on slow machines."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan


def run_until_conclusive(
    plan: Plan, results: Path, retention: Retention = Retention.HISTORIES
) -> RunResult:
    """Run a plan up to four times, doubling its time limit while the verdict is unknown."""
    for factor in (1, 2, 4, 8):
        extended_plan = replace(plan, time_limit=factor * plan.time_limit)
        result = run_plan(extended_plan, RunOptions(results_dir=results, retention=retention))
        if result.exit_code != EXIT_UNKNOWN:
            break
    return result
