"""Measure the process simulator's speed, in simulated seconds per CPU second.

The plan has three nodes and 50 HTTP operations per second. The time includes checking.

    python -m bench.performance.process_sim [RUNS]
"""

from __future__ import annotations

import os
import resource
import sys
import time
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.drivers.process_sim import fork_server
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run import run_plan

# CALIBRATION_LOOP's time on the reference machine, where the target speed is 10.
REFERENCE_LOOP_S = 1.1
CALIBRATION_LOOP = "s = 0\nfor i in range(10_000_000):\n    s += i * i"


def read_cpu_seconds() -> float:
    """Stop the fork servers, and return the CPU time of this process and its children."""
    fork_server.close_all()  # Their children's CPU time is counted only after they exit.
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


def time_calibration_loop() -> float:
    start = time.process_time()
    exec(CALIBRATION_LOOP, {})
    return time.process_time() - start


def main(runs: int) -> None:
    os.chdir(Path(__file__).parents[2])
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})  # Children inherit the single core.
    plan = load_plan(Path("docs/examples/kvd.yaml"), ["driver=sim", "rate=50", "time_limit=20s"])
    slowdown, start = time_calibration_loop(), read_cpu_seconds()
    for seed in range(runs):
        result = run_plan(replace(plan, seed=seed))
        assert not result.exit_code, result
    cpu_s = read_cpu_seconds() - start
    slowdown = (slowdown + time_calibration_loop()) / 2 / REFERENCE_LOOP_S
    speed = runs * plan.time_limit / SECOND / cpu_s  # Excludes the recovery time.
    print(f"{speed:.1f} simulated seconds per CPU second over {runs} runs, including startup")
    print(
        f"{speed * slowdown:.1f} on the reference machine, which is {slowdown:.1f} times as fast "
        "as this one"
    )


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 10)
