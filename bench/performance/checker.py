"""Measure `weaklink check` and `weaklink.check` on register histories, and also Porcupine.

    python -m bench.performance.checker --only "^10,000 " --repeats 1
    python -m bench.performance.checker --porcupine FILE --page

To get Porcupine's program, run `go mod tidy` and `go build` in checking/porcupine/. The exit code
is 1 if a program gives a wrong verdict.
"""

from __future__ import annotations

import argparse
import os
import re
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import weaklink
from bench.performance import page
from bench.performance.checking.cases import CASES, CheckCase, write_history
from bench.performance.process_tree import measure_command

MODEL = "cas-register"
MEMORY_LIMIT_MB = 2000
PORCUPINE_LIMIT_S = 5  # Of CPU time.
SAMPLING_TIME_S = 2  # A measurement is not repeated once it has used this much CPU time.


class Sample(NamedTuple):
    """The cost of one check.

    Attributes:
        cpu_s: The CPU time, including reading the file.
        peak_mb: The peak memory, if the check had a separate process.
        search_s: The CPU time of Porcupine's `CheckOperations`.
        exceeded: "time" or "memory" if the check was stopped at that limit.
    """

    cpu_s: float
    peak_mb: float = 0
    search_s: float = 0
    exceeded: str | None = None


def main() -> None:
    """Measure the selected cases, print each result, and optionally update the page."""
    args = _parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # An installed package has its bytecode.
    titles = ["History", "`weaklink check`", "`weaklink.check`", "Without a proof"]
    if args.porcupine:
        titles += ["Porcupine", "Its search alone", "Speedup"]
    print(page.format_table(titles, []))
    rows = []
    for case in (case for case in CASES if re.search(args.only, case.name)):
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "history.jsonl")
            write_history(case, path, args.seed)
            costs = _measure_in_turn(_list_checks(path, case, args.porcupine), args.repeats)
        rows.append([case.name, *_format_costs(costs)])
        print(page.format_row(rows[-1]), flush=True)
    if args.page:
        method = (
            f"The checks ran in turn, on the histories of seed {args.seed}. Each figure is the "
            f"median of {args.repeats} runs, or of those that began within {SAMPLING_TIME_S} CPU "
            f"seconds. Porcupine's limits are {PORCUPINE_LIMIT_S} s and {MEMORY_LIMIT_MB:,} MB."
        )
        table = page.format_table(titles, rows)
        page.update_page("checker", table, f"{page.describe_machine()} {method}")


def _parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", help="run the cases whose name matches this regex")
    parser.add_argument("--repeats", type=int, default=5, help="runs of each program per case")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the histories")
    parser.add_argument("--porcupine", help="the executable built from checking/porcupine/")
    parser.add_argument("--page", action="store_true", help="update docs/measurements.md")
    return parser.parse_args()


def _list_checks(
    path: Path, case: CheckCase, porcupine: str | None
) -> dict[str, Callable[[], Sample]]:
    """Return the functions that each measure one check of the history in `path`, by name."""
    checks: dict[str, Callable[[], Sample]] = {
        "command": partial(_measure_command, path, case),
        "function": partial(_measure_function, path, case, explain=True),
    }
    if case.has_stale_read:
        checks["verdict"] = partial(_measure_function, path, case, explain=False)
    if porcupine:
        checks["porcupine"] = partial(_measure_porcupine, porcupine, path, case)
    return checks


def _measure_in_turn(checks: Mapping[str, Callable[[], Sample]], repeats: int) -> dict[str, Sample]:
    """Return the median cost of each check. Taking turns exposes all of them to the same load."""
    samples_by_name: dict[str, list[Sample]] = {name: [] for name in checks}
    for _ in range(repeats):
        for name, samples in samples_by_name.items():
            is_stopped = any(sample.exceeded for sample in samples)
            if not is_stopped and sum(sample.cpu_s for sample in samples) < SAMPLING_TIME_S:
                samples.append(checks[name]())
    return {name: _summarize(samples) for name, samples in samples_by_name.items()}


def _summarize(samples: Sequence[Sample]) -> Sample:
    return Sample(
        median(sample.cpu_s for sample in samples),
        median(sample.peak_mb for sample in samples),
        median(sample.search_s for sample in samples),
        samples[-1].exceeded,
    )


def _measure_command(path: Path, case: CheckCase) -> Sample:
    command = [Path(sys.executable).with_name("weaklink"), "check", "--model", MODEL, path]
    usage = measure_command(command, memory_limit_mb=MEMORY_LIMIT_MB)
    if not usage.exceeded and usage.exit_code != int(case.has_stale_read):
        sys.exit(f"weaklink check gave the wrong verdict for {case.name}:\n{usage.output}")
    return Sample(usage.cpu_s, usage.peak_mb, exceeded=usage.exceeded)


def _measure_function(path: Path, case: CheckCase, *, explain: bool) -> Sample:
    """Measure `weaklink.check`. Only the first calls of a process import modules."""
    start = time.process_time()
    result = weaklink.check(path, MODEL, explain=explain)
    cpu_s = time.process_time() - start
    if result.verdict != ("invalid" if case.has_stale_read else "valid"):
        sys.exit(f"weaklink.check gave the wrong verdict for {case.name}: {result.message}")
    return Sample(cpu_s)


def _measure_porcupine(program: str, path: Path, case: CheckCase) -> Sample:
    """Measure Porcupine without the start of its process, like `weaklink.check`."""
    command: list[str | Path] = [program, path, str(PORCUPINE_LIMIT_S)]
    usage = measure_command(command, memory_limit_mb=MEMORY_LIMIT_MB)
    if usage.exit_code == -signal.SIGKILL:
        return Sample(usage.cpu_s, usage.peak_mb, exceeded=usage.exceeded or "time")
    if usage.exit_code != int(case.has_stale_read):
        sys.exit(f"Porcupine gave the wrong verdict for {case.name}:\n{usage.output}")
    reading_s, search_s = map(float, usage.output.split())
    return Sample(reading_s + search_s, usage.peak_mb, search_s)


def _format_costs(costs: Mapping[str, Sample]) -> list[str]:
    """Return the cells of a case's row, after its name."""
    cells = [_format_sample(costs[name]) for name in ("command", "function")]
    cells.append(_format_sample(costs["verdict"]) if "verdict" in costs else "")
    if porcupine := costs.get("porcupine"):
        cells.append(_format_sample(porcupine))
        if porcupine.exceeded:
            cells += ["", ""]
        else:
            speedup = porcupine.cpu_s / costs["function"].cpu_s
            cells += [page.format_seconds(porcupine.search_s), f"{speedup:.1f}"]
    return cells


def _format_sample(sample: Sample) -> str:
    if sample.exceeded:
        return f"over the {sample.exceeded} limit"
    seconds = page.format_seconds(sample.cpu_s)
    return f"{seconds}, {sample.peak_mb:,.0f} MB" if sample.peak_mb else seconds


if __name__ == "__main__":
    main()
