"""Compare the cost of `make demo` or `make test` in fresh clones of HEAD and of an older commit.

    python -m bench.performance.fresh_clone BASELINE [--target demo] [--repeats 3]

The two commits take turns, and each measurement uses a new clone and empty caches. Times cover the
whole process tree, and include the installation.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

from bench.performance.process_tree import measure_command

ROOT = Path(__file__).parents[2]
TIMEOUT_S = 2 * 3600
MEMORY_LIMIT_MB = 16_000
CACHE_VARIABLES = ("XDG_CACHE_HOME", "PIP_CACHE_DIR", "UV_CACHE_DIR")


class CloneSample(NamedTuple):
    """The cost of one `make` target. `size_mb` is the growth of the clone, mostly `.venv`."""

    cpu_s: float
    wall_s: float
    size_mb: float

    def __str__(self) -> str:
        return f"{self.cpu_s:7.1f} s CPU {self.wall_s:7.1f} s wall {self.size_mb:6.0f} MB"


def measure_target(revision: str, target: str) -> CloneSample:
    """Run `make target` in a new clone of `revision`, and exit if that fails."""
    commit = subprocess.check_output(["git", "rev-parse", revision], cwd=ROOT, text=True).strip()
    with tempfile.TemporaryDirectory() as scratch:
        clone = Path(scratch, "clone")
        subprocess.run(["git", "clone", "--quiet", "--no-checkout", ROOT, clone], check=True)
        subprocess.run(["git", "checkout", "--quiet", commit], cwd=clone, check=True)
        initial_mb = _measure_size_mb(clone)
        caches = [f"{name}={scratch}/{name}" for name in CACHE_VARIABLES]
        usage = measure_command(
            ["env", *caches, "make", target],
            cwd=clone,
            timeout_s=TIMEOUT_S,
            memory_limit_mb=MEMORY_LIMIT_MB,
        )
        if usage.exit_code:
            raise SystemExit(f"{usage.output}\n`make {target}` failed at {revision}")
        return CloneSample(usage.cpu_s, usage.wall_s, _measure_size_mb(clone) - initial_mb)


def _measure_size_mb(directory: Path) -> float:
    return int(subprocess.check_output(["du", "-sk", directory]).split()[0]) * 1024 / 1e6


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("baseline", help="the older commit")
    parser.add_argument("--target", choices=("demo", "test"), default="demo")
    parser.add_argument("--repeats", type=int, default=3, help="measurements per commit")
    args = parser.parse_args()
    samples: dict[str, list[CloneSample]] = {args.baseline: [], "HEAD": []}
    for _ in range(args.repeats):
        for revision, results in samples.items():
            results.append(measure_target(revision, args.target))
            print(f"{revision:<12} {results[-1]}", flush=True)
    old, new = (
        CloneSample(*map(statistics.median, zip(*results, strict=True)))
        for results in samples.values()
    )
    print(f"old, median  {old}\nnew, median  {new}")
    print(
        f"new/old: {new.cpu_s / old.cpu_s:.2f} in CPU, {new.wall_s / old.wall_s:.2f} in wall time"
    )


if __name__ == "__main__":
    main()
