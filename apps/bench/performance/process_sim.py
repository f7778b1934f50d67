"""Compare the CPU time of simulated runs in this checkout with that in an older one.

    python -m apps.bench.performance.process_sim BASELINE [--repeats 3] [--cases CASE ...]

BASELINE is a checkout of commit 14927e07 or later, with its own `.venv`. The two checkouts take
turns. Each uses its own version of an example's plan, but both run this checkout's programs. All
times cover the whole process tree.

The `run-` cases measure the command `weaklink run` for a plan that passes, with default settings.

The `fuzz-` cases measure each run of `weaklink fuzz` after the first, which also starts the worker
and the fork servers. Both checkouts generate the same plans from the same seeds. Commit 14927e07
stops polling an `eventually` property as soon as it holds, so these cases turn off the settling
period. `--settle 30s` restores the default.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from glob import glob
from itertools import pairwise
from pathlib import Path
from typing import IO, NamedTuple

from bench.performance.process_tree import DescendantCpuCounter, measure_command, measure_unit

ROOT = Path(__file__).parents[3]
CASES = ("run-kvd", "run-fastapi", "fuzz-shop", "fuzz-fastapi")
FASTAPI_PACKAGES = ("fastapi", "uvicorn", "psycopg[binary,pool]")
FASTAPI_FIX = "tasks.add_task(send_receipt, order)", "send_receipt(order)"  # As in the tutorial.
POLL_INTERVAL_S = 0.02
FUZZ_TIME_LIMIT = "60m"  # Never reached: the benchmark interrupts the command.


class RunSample(NamedTuple):
    """The cost of one run, and the numbers of operations that it invoked and that succeeded."""

    cpu_s: float
    operations: int
    ok_operations: int

    def __str__(self) -> str:
        return f"{self.cpu_s:6.2f} s, {self.operations:3} operations ({self.ok_operations:3} ok)"


class ExampleDirectory:
    """A working directory in which one checkout runs the examples.

    Args:
        checkout: Provides the `weaklink` command and the plans.
        path: An empty directory.
        fastapi_venv: A virtual environment with FASTAPI_PACKAGES.
    """

    def __init__(self, checkout: Path, path: Path, fastapi_venv: Path) -> None:
        self._path = path
        self._results = path / "results"
        bin_dir = checkout.resolve() / ".venv/bin"
        self._weaklink = bin_dir / "weaklink"
        self._environment = {
            **os.environ,
            "WEAKLINK_PLOT": "no",  # Measure the simulator, and not the plots.
            "PATH": f"{bin_dir}{os.pathsep}{os.environ['PATH']}",
            "PYTHONDONTWRITEBYTECODE": "",
            "BUG": "",
        }
        self._has_fuzz_command = any(
            (checkout / "harness" / package).is_dir() for package in ("fuzz", "search")
        )
        for name in ("kvd", "shop"):
            (plan,) = _find_documentation(checkout, f"examples/{name}.yaml")
            (program,) = _find_documentation(ROOT, f"examples/{name}.py")
            examples = path / plan.parent.relative_to(checkout)
            examples.mkdir(parents=True, exist_ok=True)
            shutil.copy(program, examples)
            shutil.copy(plan, path)
        (path / "app.py").write_text(_read_tutorial_file(ROOT, "app.py").replace(*FASTAPI_FIX))
        (path / "fastapi.yaml").write_text(_read_tutorial_file(checkout, "orders.yaml"))
        (path / ".venv").symlink_to(fastapi_venv.resolve())

    def measure_run(self, example: str, seed: int) -> RunSample:
        """Measure one `weaklink run`, and exit if it does not pass."""
        shutil.rmtree(self._results, ignore_errors=True)
        arguments = f"run {example}.yaml --driver sim --seed {seed}".split()
        usage = measure_command([self._weaklink, *arguments], cwd=self._path, env=self._environment)
        if usage.exit_code:
            sys.exit(f"{self._weaklink} did not pass:\n{usage.output}")
        with (self._results / "latest/history.jsonl").open() as history:
            return _make_sample(usage.cpu_s, history)

    def measure_fuzz(
        self, example: str, first_seed: int, runs: int, settle: str
    ) -> list[RunSample]:
        """Measure the `runs` runs of `weaklink fuzz` that follow its first, and exit if one fails.

        A run lasts from the creation of its directory to the creation of the next run's.
        """
        shutil.rmtree(self._results, ignore_errors=True)
        plan = (self._path / f"{example}.yaml").read_text()
        # Commit 14927e07 has another name for this key, so its plan is unchanged.
        plan = plan.replace("eventually: {", f"eventually: {{settle: {settle}, ")
        (self._path / "base.yaml").write_text(plan)
        name, limit = ("fuzz", "--max-time") if self._has_fuzz_command else ("explore", "--budget")
        arguments = f"{name} base.yaml --driver sim --jobs 1 --seed {first_seed} {limit}".split()
        # The directory of a passing run is deleted, but its history remains readable while open.
        histories: dict[Path, IO[str]] = {}
        start_cpu_s: list[float] = []
        with ExitStack() as stack:
            output = stack.enter_context(tempfile.TemporaryFile("w+"))
            counter = stack.enter_context(closing(DescendantCpuCounter()))
            process = subprocess.Popen(
                [self._weaklink, *arguments, FUZZ_TIME_LIMIT],
                cwd=self._path,
                env=self._environment,
                stdout=output,
                stderr=output,
            )
            stack.enter_context(process)
            stack.callback(process.send_signal, signal.SIGINT)
            while len(histories) < runs + 2:
                time.sleep(POLL_INTERVAL_S)
                current = self._list_histories()
                if process.poll() is not None or len(current) > 1:  # A failed run is kept.
                    output.seek(0)
                    sys.exit(f"{self._weaklink} failed; try another --seed:\n{output.read()}")
                for path in current - histories.keys():
                    start_cpu_s.append(counter.read_seconds())
                    histories[path] = stack.enter_context(path.open())
            spans = zip(pairwise(start_cpu_s), histories.values(), strict=False)
            return [_make_sample(end - start, history) for (start, end), history in spans][1:]

    def _list_histories(self) -> set[Path]:
        """Return the history files of the runs that are in progress or were kept."""
        return {Path(path) for path in glob(f"{self._results}/*/[0-9]*/history.jsonl")}


def _find_documentation(checkout: Path, pattern: str) -> list[Path]:
    """Return the matching files of both documentation trees. An older checkout has only one."""
    return [*checkout.glob(f"docs/{pattern}"), *checkout.glob(f"apps/docs/{pattern}")]


def _read_tutorial_file(checkout: Path, name: str) -> str:
    """Return the file `name` from the FastAPI tutorial of a checkout."""
    pages = (page.read_text() for page in _find_documentation(checkout, "**/*.md"))
    tutorial = next(text for text in pages if "\nfrom fastapi import" in text)
    block = re.search(rf"<!-- example: {name} -->\n```\w+\n(.*?)```", tutorial, re.DOTALL)
    assert block, f"the tutorial has no {name}"
    return block[1]


def _make_sample(cpu_s: float, history: IO[str]) -> RunSample:
    types = [op["type"] for op in map(json.loads, history) if isinstance(op["process"], int)]
    return RunSample(cpu_s, types.count("invoke"), types.count("ok"))


def _print_comparison(case: str, first_seed: int, pairs: Sequence[Sequence[RunSample]]) -> None:
    """Print each seed's `(old, new)` samples, and the ratio of the median CPU times."""
    print(case)
    for seed, (old, new) in enumerate(pairs, first_seed):
        print(f"  seed {seed:<3} old {old}   new {new}")
    old_s, new_s = (statistics.median(pair[side].cpu_s for pair in pairs) for side in (0, 1))
    print(
        f"  median   old {old_s:6.2f} s   new {new_s:.2f} s   new/old {new_s / old_s:.2f}",
        flush=True,
    )


def _create_fastapi_venv(path: Path) -> Path:
    subprocess.run([sys.executable, "-m", "venv", path], check=True)
    subprocess.run([path / "bin/pip", "install", "--quiet", *FASTAPI_PACKAGES], check=True)
    return path


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("baseline", type=Path, help="the older checkout")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--repeats", type=int, default=3, help="runs per case, one for each seed")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the first measured run")
    parser.add_argument("--settle", default="0s", help="the settling period in the fuzz cases")
    parser.add_argument(
        "--fastapi-venv", type=Path, help=f"has {', '.join(FASTAPI_PACKAGES)}; default: a new one"
    )
    args = parser.parse_args()
    DescendantCpuCounter().close()  # Fail now if the kernel forbids it.
    with tempfile.TemporaryDirectory() as scratch:
        venv = args.fastapi_venv or _create_fastapi_venv(Path(scratch, "venv"))
        sides = [
            ExampleDirectory(checkout, Path(scratch, name), venv)
            for name, checkout in (("old", args.baseline), ("new", ROOT))
        ]
        print(f"U = {measure_unit(1):.2f} s", flush=True)
        for case in args.cases:
            command, example = case.split("-")
            pairs: list[Sequence[RunSample]]
            if command == "run":
                seeds = range(args.seed, args.seed + args.repeats)
                pairs = [[side.measure_run(example, seed) for side in sides] for seed in seeds]
            else:
                options = example, args.seed - 1, args.repeats, args.settle
                pairs = list(zip(*(side.measure_fuzz(*options) for side in sides), strict=True))
            _print_comparison(case, args.seed, pairs)


if __name__ == "__main__":
    main()
