"""The checker's figures in one table, beside Porcupine's: recorded histories, generated ones of
every size, a million operations, explanations, compiling and starting.

python -m bench.performance.checker                         # all of it
python -m bench.performance.checker --quick                 # what takes a few minutes
python -m bench.performance.checker --only "cas .* 50"      # rows whose name has that (a regular
expression) python -m bench.performance.checker --table docs/benchmarks/performance.md # written down as well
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
    """Measure the rows that are asked for, print each as it comes, and write the page."""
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
    print(f"{len(lines)} rows, {len(missed)} of which missed something")
    if args.table:
        Path(args.table).write_text(
            format_markdown(group_by_title(lines), startup_times, _format_heading())
        )
    sys.exit(any("WRONG" in target for line in missed for target in line.missed_targets))


def _parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="rows whose name has this regular expression")
    parser.add_argument("--quick", action="store_true", help="leave out what takes long")
    parser.add_argument("--no-explain", action="store_true", help="verdicts only")
    parser.add_argument("--resume", help="keep each row here, and do not measure again what is")
    parser.add_argument("--table", help="also write the table to this file, as Markdown")
    return parser.parse_args()


def _load_saved_measurements(path: str | None) -> dict[str, CheckerMeasurement]:
    """What an earlier run measured."""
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
        return "A million operations, in a process of their own"
    return "Files that others write" if case.json_style else GENERATED_SECTION


def _time_calibration_loop() -> float:
    """Seconds that ten million rounds of an empty loop take: how quick this machine is just now."""
    return min(timeit.repeat("for _ in range(10_000_000): pass", number=1, repeat=3))


def _format_heading() -> str:
    commit = subprocess.run(
        ["git", "-C", str(ROOT), "rev-parse", "--short", "HEAD"],
        capture_output=True, text=True, check=False,
    ).stdout.strip()  # fmt: skip
    return f"""# How fast the checker decides

`python -m bench.performance.checker --table docs/benchmarks/performance.md` made this page from a larger
table, which it prints. [How histories are judged](algorithms.md) explains the algorithms.

- Measured at {commit}, {datetime.now(UTC):%Y-%m-%d}
- {os.cpu_count()} cores ({platform.machine()}), Python {platform.python_version()}
- Ten million rounds of an empty loop take {_time_calibration_loop():.2f} s. Compare machines by that.

| word | means |
|---|---|
| check | processor time from the parsed history to the verdict, without compiling |
| file | time to read the file; of a million operations, up to the verdict |
| memory | the most that the whole process held |
| Porcupine | what it took on such a machine, without parsing, on histories of the same kind |
| core + picture | operations that explain an invalid history; seconds to find and to draw them |
| asked | the limit that the benchmark sets |
| unique, 0..4 | every value is written once; five values are written again and again |
| observed | a refused compare-and-set says which value it saw |"""


if __name__ == "__main__":
    main()
