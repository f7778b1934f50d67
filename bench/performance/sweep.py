"""Compare the cost of a sweep's passing case with that of commit 86563fc6.

    python -m bench.performance.sweep --baseline OLD/.venv/bin/weaklink PLAN [--driver live]

Each version sweeps the plan with one job, and again without any case. The difference is divided by
the number of cases, so it includes the starts of clusters and their final watches. The old version
has one run for each case, and only runs its first cases. Live, delayed replies are left out,
because they must last.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from collections import Counter
from pathlib import Path

from bench.performance.process_tree import ProcessTreeUsage, measure_command

CRASHES = ("crash-before", "crash-after", "crash-receiver", "crash-after-reply")
TIMEOUT_S = 7200


def measure_sweep(command: list[str]) -> tuple[ProcessTreeUsage, Counter[str]]:
    """Return what a sweep used, and how many cases had each status."""
    with tempfile.TemporaryDirectory() as results:
        usage = measure_command([*command, f"--results-dir={results}"], timeout_s=TIMEOUT_S)
        states = [json.loads(it.read_text()) for it in Path(results).glob("sweeps/*/sweep.json")]
    return usage, Counter(case["status"] for it in states for case in it["results"].values())


def measure_case(name: str, command: list[str], max_time: str) -> tuple[float, float]:
    """Print and return the CPU and wall-clock seconds of one case."""
    measure_sweep([*command, "--max-time=0s"])  # Fills the caches.
    fixed, _ = measure_sweep([*command, "--max-time=0s"])
    whole, statuses = measure_sweep([*command, f"--max-time={max_time}"])
    if not statuses or not {*statuses} <= {"passed", "not reached"}:
        sys.exit(f"{name}: expected only passing cases\n{whole.output}")
    count = statuses["passed"]
    cpu_s, wall_s = (whole.cpu_s - fixed.cpu_s) / count, (whole.wall_s - fixed.wall_s) / count
    print(
        f"{name}: {count} cases in {whole.cpu_s:.0f} CPU s and {whole.wall_s:.0f} s; "
        f"each {cpu_s:.2f} CPU s and {wall_s:.2f} s",
        flush=True,
    )
    return cpu_s, wall_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("plan")
    parser.add_argument("--baseline", required=True, help="the old `weaklink` command")
    parser.add_argument("--baseline-time", default="1m", help="how long it starts cases")
    parser.add_argument("--driver", default="sim", choices=("sim", "live"))
    args = parser.parse_args()
    effects = [*CRASHES, "lose-reply", "503"]
    effects += ["power-loss", "delay-reply"] * (args.driver == "sim")
    common = ["sweep", args.plan, f"--driver={args.driver}", "--jobs=1"]
    selection = ["--skip-effect=persistent-error", *(f"--effect={it}" for it in effects)]
    old = measure_case("old", [args.baseline, *common], args.baseline_time)
    command = [str(Path(sys.executable).with_name("weaklink")), *common, *selection]
    new = measure_case("new", command, "2h")
    print(f"new / old: CPU {new[0] / old[0]:.2f}, wall {new[1] / old[1]:.2f}")


if __name__ == "__main__":
    main()
