"""Live runs on machines of any speed."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_result import RunResult


def observed(plan: Plan, results: Path, retention: Retention = Retention.HISTORIES) -> RunResult:
    """What comes of a live run. Where too little happened to say, as on a slow machine, it is run
    again for twice the time, and again."""
    for times in (1, 2, 4, 8):
        longer = replace(plan, time_limit=times * plan.time_limit)
        came = run_plan(longer, RunOptions(results=results, retention=retention))
        if came.exit != EXIT_UNKNOWN:
            break
    return came
