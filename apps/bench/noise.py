"""Measure how often Weaklink withholds a pass from a correct application.

    python -m apps.bench.noise [--simulated 160] [--live 40] [--jobs 2]

Each run takes the fixed version of a plan in apps/bench/applications, and adds one random fault.
Its properties lose their `within` and `settle`, so that the defaults are measured. The live runs
compete with two busy loops. The applications need the environment in
apps/bench/applications/README.md.
"""

from __future__ import annotations

import argparse
import os
import random
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from weaklink.harness.base.exit_codes import EXIT_DESCRIPTIONS, EXIT_OK, EXIT_UNKNOWN

ROOT = Path(__file__).resolve().parents[2]
PLANS = sorted((ROOT / "apps/bench/applications").glob("*.yaml"))
MAX_UNKNOWN_SHARE = 0.02


def draw_plan(path: Path, rng: random.Random) -> dict[str, Any]:
    """Return the plan in `path` with default timing, and with a fault that it must tolerate."""
    plan: dict[str, Any] = yaml.safe_load(path.read_text())
    for declared in plan["properties"]:
        query = declared.get("eventually") or declared["always"]
        for key in ("within", "settle"):
            query.pop(key, None)
    services = [
        name for name, service in plan["system"]["services"].items() if "stub" not in service
    ]
    faults: list[dict[str, Any]] = [
        *(
            {"fault": name, "targets": rng.choice(services)}
            for name in ("kill", "pause", "restart")
        ),
        {"fault": "partition", "targets": "api", "clients": True},
        {"fault": "http", "targets": "api", "effect": rng.choice(["error", "lose-reply"])},
    ]
    schedule = {"at": f"{rng.randint(1000, 2500)}ms", "duration": f"{rng.randint(1000, 2500)}ms"}
    return plan | {"nemesis": rng.choice(faults) | schedule, "rate": 8, "time_limit": "6s"}


def run_seed(driver: str, seed: int) -> int:
    """Run the plan of a seed, print the output unless it passes, and return the exit code."""
    base = PLANS[seed % len(PLANS)]
    with TemporaryDirectory() as directory:
        path = Path(directory, base.name)
        path.write_text(yaml.safe_dump(draw_plan(base, random.Random(seed)), sort_keys=False))
        options = f"--driver {driver} --seed {seed} --results-dir results/noise".split()
        process = subprocess.run(
            [sys.executable, "-m", "weaklink.harness.cli.main", "run", path, *options],
            cwd=ROOT,
            env=os.environ | {"VERSION": "fixed"},
            capture_output=True,
            text=True,
        )
    output = process.stdout + process.stderr
    print(output if process.returncode else output.partition("\n")[0], flush=True)
    return process.returncode


@contextmanager
def run_busy_loops(count: int) -> Iterator[None]:
    with ExitStack() as stack:
        for _ in range(count):
            loop = stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            stack.callback(loop.kill)
        yield


def main() -> int:
    """Run the campaign. Return 1 if a run failed, or if too many were unknown."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--simulated", type=int, default=160, metavar="RUNS")
    parser.add_argument("--live", type=int, default=40, metavar="RUNS")
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--jobs", type=int, default=2)
    args = parser.parse_args()
    seeds = range(args.seed, args.seed + args.simulated + args.live)
    with ThreadPoolExecutor(args.jobs) as pool:
        counts = Counter(pool.map(partial(run_seed, "sim"), seeds[: args.simulated]))
        with run_busy_loops(2):
            counts.update(pool.map(partial(run_seed, "live"), seeds[args.simulated :]))
    print(", ".join(f"{n} {EXIT_DESCRIPTIONS.get(code, 'error')}" for code, n in counts.items()))
    has_failures = bool(counts.keys() - {EXIT_OK, EXIT_UNKNOWN})
    return int(has_failures or counts[EXIT_UNKNOWN] > MAX_UNKNOWN_SHARE * len(seeds))


if __name__ == "__main__":
    sys.exit(main())
