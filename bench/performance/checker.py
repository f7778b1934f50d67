"""Measure `weaklink check` and `weaklink.check` on register histories, beside Porcupine.

    python -m bench.performance.checker --only "^10,000 " --repeats 1
    python -m bench.performance.checker --porcupine FILE --page

To get Porcupine's program, run `go mod tidy` and `go build` in checking/porcupine/. The exit code
is 1 if a program gives a wrong verdict.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median

import weaklink
from bench.performance import page
from bench.performance.checking.cases import CASES, CheckCase, write_history
from bench.performance.process_tree import ProcessTreeUsage, measure_command, median_usage

MODEL = "cas-register"
MEMORY_LIMIT_MB = 2000
SAMPLING_TIME_S = 3  # A measurement is not repeated once it has used this much CPU time.


def main() -> None:
    """Measure the selected cases, print each result, and optionally update the page."""
    args = _parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # An installed package has its bytecode.
    command = [Path(sys.executable).with_name("weaklink"), "check", "--model", MODEL]
    titles = ["History", "`weaklink check`", "`weaklink.check`"]
    if args.porcupine:
        titles.append("Porcupine")
    print(page.format_table(titles, []))
    rows = []
    for case in (case for case in CASES if re.search(args.only, case.name)):
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "history.jsonl")
            write_history(case, path)
            row = [
                case.name,
                page.format_usage(_measure_program([*command, path], case, args.repeats)),
                page.format_seconds(_measure_function(path, case, args.repeats)),
            ]
            if args.porcupine:
                usage = _measure_program([args.porcupine, path], case, args.repeats)
                row.append(page.format_usage(usage))
        print(page.format_row(row), flush=True)
        rows.append(row)
    if args.page:
        method = (
            f"Each figure is the median of {args.repeats} runs, or of those that began within "
            f"{SAMPLING_TIME_S} CPU seconds. The memory limit is {MEMORY_LIMIT_MB:,} MB."
        )
        table = page.format_table(titles, rows)
        page.update_page("checker", table, f"{page.describe_machine()} {method}")


def _parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", help="run the cases whose name matches this regex")
    parser.add_argument("--repeats", type=int, default=5, help="runs of each program per case")
    parser.add_argument("--porcupine", help="the executable built from checking/porcupine/")
    parser.add_argument("--page", action="store_true", help="update docs/measurements.md")
    return parser.parse_args()


def _measure_program(
    command: Sequence[str | Path], case: CheckCase, repeats: int
) -> ProcessTreeUsage:
    """Return the median usage of a command, or that of its first run that exceeded a limit."""
    samples: list[ProcessTreeUsage] = []
    while len(samples) < repeats and sum(usage.cpu_s for usage in samples) < SAMPLING_TIME_S:
        usage = measure_command(command, memory_limit_mb=MEMORY_LIMIT_MB)
        if usage.exceeded:
            return usage
        if usage.exit_code != int(case.has_stale_read):
            sys.exit(f"{command[0]} gave the wrong verdict for {case.name}:\n{usage.output}")
        samples.append(usage)
    return median_usage(samples)


def _measure_function(path: Path, case: CheckCase, repeats: int) -> float:
    """Return the median CPU seconds of `weaklink.check`. Only the first calls import modules."""
    samples: list[float] = []
    while len(samples) < repeats and sum(samples) < SAMPLING_TIME_S:
        start = time.process_time()
        result = weaklink.check(path, MODEL)
        samples.append(time.process_time() - start)
        if result.verdict != ("invalid" if case.has_stale_read else "valid"):
            sys.exit(f"weaklink.check gave the wrong verdict for {case.name}: {result.message}")
    return median(samples)


if __name__ == "__main__":
    main()
