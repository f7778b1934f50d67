"""Compare the CPU time of passing simulated runs, as `chaos` executes them, with another checkout.

Usage: python -m bench.performance.everyday_commands OTHER_CHECKOUT --only chaos

Each checkout needs its own .venv. The two take turns with the same plan and seed, so that both
experience the same load on the machine.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

CHECKOUT = Path(__file__).resolve().parents[2]
PLANS = ("raft-txn", "demo-craq", "demo-zookeeper")  # The last has an expected anomaly.
WORKER = """
import sys, time
from pathlib import Path
from msgspec.structs import replace

try:
    from weaklink.harness.build.build import load_plan
    from weaklink.harness.interfaces.driver_kind import DriverMode
    from weaklink.harness.run.options import Retention, RunOptions
    from weaklink.harness.run.run_plan import run_plan
except ModuleNotFoundError:  # The layout of commit dc507644.
    from weaklink.harness.interfaces.driver_kind import DriverMode
    from weaklink.harness.build.build import load_plan
    from weaklink.harness.run.run_plan import run_plan
    from weaklink.harness.run.options import Retention, RunOptions

options = RunOptions(
    results_dir=Path("results"), retention=Retention.FAILURES_AND_UNKNOWNS, replay_failure=True
)
for line in sys.stdin:
    name, seed = line.split()
    (path,) = Path(sys.argv[1]).rglob(f"{name}.yaml")
    plan = replace(load_plan(path), seed=int(seed), driver=DriverMode.SIM)
    start = time.process_time()
    result = run_plan(plan, options)
    assert result.exit_code == 0, f"{name} did not pass with seed {seed}"
    print(time.process_time() - start, flush=True)
"""


class PairedTimes(NamedTuple):
    """The CPU seconds of the same runs in the other checkout and in this one."""

    before: list[float]
    now: list[float]


def start_worker(checkout: Path, directory: str) -> subprocess.Popen[str]:
    """Start a process that runs the plans of `checkout` with its code."""
    return subprocess.Popen(
        [checkout / ".venv/bin/python", "-c", WORKER, checkout / "plans"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=directory,
        text=True,
    )


def measure_run(worker: subprocess.Popen[str], plan: str, seed: int) -> float:
    """Return the CPU seconds of one run."""
    assert worker.stdin and worker.stdout
    print(plan, seed, file=worker.stdin, flush=True)
    return float(worker.stdout.readline())


def compare_passing_runs(other: Path, seed_count: int) -> Iterator[tuple[str, PairedTimes]]:
    """Yield the name of each plan, with the times of its runs here and in the `other` checkout."""
    with (
        TemporaryDirectory() as directory,
        start_worker(other, directory) as baseline,
        start_worker(CHECKOUT, directory) as current,
    ):
        for plan in PLANS:
            times: dict[subprocess.Popen[str], list[float]] = {baseline: [], current: []}
            workers = [baseline, current]
            for worker in workers:
                measure_run(worker, plan, 0)  # The first run imports modules.
            for seed in range(seed_count):
                workers.reverse()
                for worker in workers:
                    times[worker].append(measure_run(worker, plan, seed))
            yield plan, PairedTimes(times[baseline], times[current])
