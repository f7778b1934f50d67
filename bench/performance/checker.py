"""Benchmark the linearizability checker, and compare it with Porcupine.

The cases cover recorded and generated histories of up to a million operations, counterexamples,
JIT compilation and startup.

    python -m bench.performance.checker                            # all cases
    python -m bench.performance.checker --quick                    # takes a few minutes
    python -m bench.performance.checker --only "cas .* 50"         # names that match a regex
    python -m bench.performance.checker --table FILE               # also write Markdown
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import subprocess
import sys
import timeit
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from bench.performance.checking.cases import CheckerBenchmarkCase, iter_cases
from bench.performance.checking.measure import CheckerMeasurement, measure_case, measure_startup
from bench.performance.checking.table import (
    GENERATED_SECTION,
    BenchmarkTableLine,
    format_line,
    format_markdown,
    format_startup,
    group_by_title,
    make_line,
    summarize_etcd_logs,
)

ROOT = Path(__file__).resolve().parents[2]


def main() -> None:
    """Measure the selected cases, print each result, and optionally write the page."""
    args = _parse_args()
    pattern = re.compile(args.only)
    cases = [
        case
        for case in iter_cases()
        if pattern.search(case.name) and (case.is_quick or not args.quick)
    ]
    startup_times = list(measure_startup()) if pattern.search("start") else []
    for startup in startup_times:
        print(format_startup(startup), flush=True)
    measurements: list[tuple[CheckerBenchmarkCase, CheckerMeasurement]] = []
    lines: list[tuple[str, BenchmarkTableLine]] = []
    saved = _load_saved_measurements(args.resume)
    for case in cases:
        measurement = saved.get(case.name) or measure_case(case, not args.no_explain)
        if args.resume and case.name not in saved:
            with Path(args.resume).open("ab") as file:
                file.write(msgspec.json.encode((case.name, measurement)) + b"\n")
        measurements.append((case, measurement))
        if case.name.startswith("etcd/"):
            if measurement.verdict != case.verdict:
                print(format_line(make_line(case, measurement)), flush=True)
            continue
        if not lines:
            lines = [
                ("Recorded histories", line)
                for line in _print_lines(*summarize_etcd_logs(measurements))
            ]
        lines += [
            (_choose_section_title(case), line)
            for line in _print_lines(make_line(case, measurement))
        ]
    if not lines:
        lines = [
            ("Recorded histories", line)
            for line in _print_lines(*summarize_etcd_logs(measurements))
        ]
    missed = [line for _, line in lines if line.missed_targets]
    print(f"{len(lines)} cases, {len(missed)} of which missed a target")
    if args.table:
        Path(args.table).write_text(
            format_markdown(group_by_title(lines), startup_times, _format_heading())
        )
    sys.exit(any("WRONG" in target for line in missed for target in line.missed_targets))


def _parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", help="run the cases whose name matches this regex")
    parser.add_argument("--quick", action="store_true", help="skip the slow cases")
    parser.add_argument("--no-explain", action="store_true", help="skip counterexamples and plots")
    parser.add_argument("--resume", help="save results to this file, and skip cases already in it")
    parser.add_argument("--table", help="also write the table to this file, as Markdown")
    return parser.parse_args()


def _load_saved_measurements(path: str | None) -> dict[str, CheckerMeasurement]:
    """Load the measurements in a `--resume` file by case name, if the file exists."""
    if path is None or not Path(path).is_file():
        return {}
    lines = Path(path).read_bytes().splitlines()
    return dict(msgspec.json.decode(line, type=tuple[str, CheckerMeasurement]) for line in lines)


def _print_lines(*lines: BenchmarkTableLine) -> list[BenchmarkTableLine]:
    for line in lines:
        print(format_line(line), flush=True)
    return list(lines)


def _choose_section_title(case: CheckerBenchmarkCase) -> str:
    if case.paths:
        return "Recorded histories"
    if case.in_new_process:
        return "A million operations, each in a new process"
    return "JSON from other tools" if case.json_style else GENERATED_SECTION


def _time_calibration_loop() -> float:
    """Time ten million iterations of an empty loop, as a measure of machine speed."""
    return min(timeit.repeat("for _ in range(10_000_000): pass", number=1, repeat=3))


def _format_heading() -> str:
    commit = subprocess.run(
        ["git", "-C", str(ROOT), "rev-parse", "--short", "HEAD"],
        capture_output=True, text=True, check=False,
    ).stdout.strip()  # fmt: skip
    return f"""# Checker performance

This page lists the time and memory that the linearizability checker needs, and compares it with
Porcupine. It is generated by
`python -m bench.performance.checker --table docs/benchmarks/performance.md`, which also prints the
full results. [The algorithms](../explanation/algorithms.md) have their own page.

The check times in the tables exclude startup, which takes Weaklink about a second. Measured as a
whole process, Porcupine is faster on the histories that it can finish.

- Measured at commit {commit} on {datetime.now(UTC):%Y-%m-%d}
- {os.cpu_count()} cores ({platform.machine()}), Python {platform.python_version()}
- As a measure of this machine's speed, an empty loop of ten million iterations takes \
{_time_calibration_loop():.2f} s

| term | meaning |
|---|---|
| check | CPU time from the parsed history to the verdict, excluding JIT compilation |
| file | time to read the file; for a million operations, this includes the check |
| memory | peak memory of the whole process |
| Porcupine | Porcupine's time on similar histories and a similar machine, excluding parsing |
| speedup | Porcupine's time divided by the check time |
| counterexample | the counterexample's size, then the time to find it + the time to plot it |
| target | the time that the benchmark aims to stay below |
| register, cas | a history of reads and writes; `cas` adds compare-and-set operations |
| 1k, 10k, 100k | the number of operations in the history |
| ok | the history is linearizable |
| stale busy | the history has one stale read, which is concurrent with other operations |
| 0.5 % unknown | the fraction of operations with an indeterminate outcome |
| unique | each value is written only once |
| 0..4 | five values are written repeatedly |
| observed | a failed compare-and-set reports the value that it saw |"""


if __name__ == "__main__":
    main()
