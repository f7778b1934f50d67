"""Measure everything that users call, on a small input and on one that is ten times larger.

    python -m bench.performance.scaling
    python -m bench.performance.scaling --only "merge|queue. on" --page

A figure covers all processes of a command, including their startup. With `--page`, the results
replace those in results.jsonl, from which the tables of docs/measurements.md are generated. The
exit code is 1 if a command fails, or if its CPU time or memory grows more than 12 times.
"""

from __future__ import annotations

import argparse
import re
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.performance import page
from bench.performance.process_tree import ProcessTreeUsage, measure_command
from bench.performance.scaling import results
from bench.performance.scaling.cases import COMMAND_CASES, FIXED, Case, list_workload_cases
from bench.performance.scaling.inputs import Inputs, make_environment

SCALE = 10
MAX_GROWTH = 12


class CommandError(Exception):
    """A measured command has not done its work."""


def main() -> None:
    """Measure the selected cases, print each result, and optionally update the page."""
    args = _parse_args()
    cases = [*COMMAND_CASES, *list_workload_cases()]
    problems = []
    print(page.format_table(results.TITLES, []))
    with TemporaryDirectory() as directory:
        small_inputs = Inputs(Path(directory, "small"), 1)
        large_inputs = Inputs(Path(directory, "large"), SCALE)
        for case in (case for case in cases if re.search(args.only, case.name)):
            try:
                small = _measure(case, small_inputs)
                large = None if case.size == FIXED else _measure(case, large_inputs)
            except CommandError as error:
                print(error, file=sys.stderr)
                problems.append(f"{case.name} failed")
                continue
            result = results.Result(case.name, small, large)
            print(page.format_row(results.list_cells(case, result)), flush=True)
            if result.growth > MAX_GROWTH:
                problems.append(f"{case.name} grew {result.growth:.0f} times")
            if args.page:
                results.save_result(result)
    if args.page:
        tables = results.format_tables(cases, results.load_results())
        page.update_page("scaling", *tables, page.describe_machine())
    sys.exit("\n".join(problems) or None)


def _parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", help="run the cases whose name matches this regex")
    parser.add_argument("--page", action="store_true", help="update docs/measurements.md")
    return parser.parse_args()


def _measure(case: Case, inputs: Inputs) -> ProcessTreeUsage:
    """Run a case in an empty directory, and return its usage without its output."""
    command = case.prepare(inputs)
    with TemporaryDirectory() as directory:
        usage = measure_command(["sh", "-c", command], cwd=Path(directory), env=make_environment())
    if usage.exit_code not in case.exit_codes:
        raise CommandError(f"{command}: exit code {usage.exit_code}\n{usage.output}")
    return usage._replace(
        cpu_s=round(usage.cpu_s, 2),
        wall_s=round(usage.wall_s, 1),
        peak_mb=round(usage.peak_mb),
        output="",
    )


if __name__ == "__main__":
    main()
