"""Measure `weaklink check` as a whole process, and compare it with other programs.

    python -m bench.performance.checker
    python -m bench.performance.checker --only "^10,000 " --repeats 1
    python -m bench.performance.checker --baseline OLD/bin/weaklink --porcupine FILE --page FILE

The exit code is 1 if a program gives a wrong verdict.
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path

from bench.performance.checking import page
from bench.performance.checking.cases import CASES, CheckCase, write_history
from bench.performance.process_tree import (
    ProcessTreeUsage,
    measure_command,
    measure_unit,
    median_usage,
)

STARTUP_REFERENCE = (sys.executable, "-c", "import numpy, msgspec")
STARTUP_TARGET_RATIO = 1.5

Command = Sequence[str | Path]


def main() -> None:
    """Measure the selected cases, print each result, and optionally update the page."""
    args = _parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # An installed package has its bytecode.
    check = "check", "--model", "cas-register"
    programs: dict[str, Command] = {
        page.WEAKLINK: [Path(sys.executable).with_name("weaklink"), *check]
    }
    if args.baseline:
        programs[page.BASELINE] = [args.baseline, *check]
    if args.porcupine:
        programs[page.PORCUPINE] = [args.porcupine]
    unit_s = measure_unit(args.repeats)
    reference = median_usage([measure_command(STARTUP_REFERENCE) for _ in range(args.repeats)])
    print(f"U = {unit_s:.2f} s\n{page.format_header(list(programs))}")
    results = []
    for case in (case for case in CASES if re.search(args.only, case.name)):
        target_s = STARTUP_TARGET_RATIO * reference.cpu_s
        if case.target_units is not None:
            target_s = case.target_units * unit_s
        results.append(page.CaseResult(case, _measure_case(case, programs, args), target_s))
        print(page.format_row(results[-1], unit_s), flush=True)
    if args.page and results:
        section = page.format_section(results, unit_s, _describe_conditions(args, unit_s))
        args.page.write_text(page.update_page(args.page.read_text(), section))


def _parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", help="run the cases whose name matches this regex")
    parser.add_argument("--repeats", type=int, default=5, help="runs of each program per case")
    parser.add_argument("--baseline", help="the `weaklink` executable of another version")
    parser.add_argument("--baseline-version", default="an earlier version", help="for the page")
    parser.add_argument("--porcupine", help="the executable built from checking/porcupine/")
    parser.add_argument("--porcupine-version", default="version 1.3.0", help="for the page")
    parser.add_argument("--timeout", type=float, default=60, help="wall-clock seconds per run")
    parser.add_argument("--memory-limit", type=int, default=4000, help="megabytes per run")
    parser.add_argument("--page", type=Path, help="update the table in this page")
    return parser.parse_args()


def _measure_case(
    case: CheckCase, programs: Mapping[str, Command], args: argparse.Namespace
) -> dict[str, ProcessTreeUsage]:
    """Run the programs in turn on the case's history, and return the median usage of each.

    A program that reaches no verdict is not run again, and that run is its result.
    """
    samples: dict[str, list[ProcessTreeUsage]] = {name: [] for name in programs}
    with tempfile.TemporaryDirectory() as directory:
        history = Path(directory, "history.jsonl")
        write_history(case, history)
        for _ in range(args.repeats):
            for name, command in programs.items():
                if not all(map(page.has_verdict, samples[name])):
                    continue
                usage = measure_command(
                    [*command, history], timeout_s=args.timeout, memory_limit_mb=args.memory_limit
                )
                if not page.has_verdict(usage):
                    samples[name].clear()
                elif (page.VERDICTS[usage.exit_code] == "invalid") != case.has_stale_read:
                    sys.exit(f"{name} gave the wrong verdict for {case.name}:\n{usage.output}")
                samples[name].append(usage)
    return {name: median_usage(usages) for name, usages in samples.items()}


def _describe_conditions(args: argparse.Namespace, unit_s: float) -> list[str]:
    commit = subprocess.check_output(
        ["git", "rev-parse", "--short", "HEAD"], cwd=Path(__file__).parent, text=True
    ).strip()
    conditions = [
        f"Measured at commit {commit} on {datetime.now(UTC):%Y-%m-%d}, with {os.cpu_count()} cores "
        f"({platform.machine()}) and Python {platform.python_version()}. U was {unit_s:.2f} s.",
        f"The programs ran in turn. Each figure is a median; runs per program: {args.repeats}.",
        f"A run was stopped at {args.timeout:.0f} s or {args.memory_limit:,} MB.",
    ]
    if args.baseline:
        conditions.append(f"Baseline: {args.baseline_version}. Its caches were kept between runs.")
    if args.porcupine:
        conditions.append(f"Porcupine: {args.porcupine_version}.")
    return conditions


if __name__ == "__main__":
    main()
