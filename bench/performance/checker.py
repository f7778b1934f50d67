"""The checker's figures in one table, beside Porcupine's: recorded histories, generated ones of
every size, a million operations, explanations, compiling and starting.

python -m bench.performance.checker                         # all of it
python -m bench.performance.checker --quick                 # what takes a few minutes
python -m bench.performance.checker --only "cas .* 50"      # rows whose name has that (a regular
expression) python -m bench.performance.checker --table docs/why/speed.md # written down as well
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

from bench.performance.checking.measure import Measured, measure, starts
from bench.performance.checking.row import Row, rows
from bench.performance.checking.table import (
    GENERATED,
    Line,
    by_title,
    line_of,
    markdown,
    start_text,
    summed,
    text_of,
)

ROOT = Path(__file__).resolve().parents[2]


def main() -> None:
    """Measure the rows that are asked for, print each as it comes, and write the page."""
    options = _options()
    pattern = re.compile(options.only)
    chosen = [
        row for row in rows() if pattern.search(row.name) and (row.is_quick or not options.quick)
    ]
    figures = list(starts()) if pattern.search("start") else []
    for figure in figures:
        print(start_text(figure), flush=True)
    measurements: list[tuple[Row, Measured]] = []
    lines: list[tuple[str, Line]] = []
    earlier = _earlier(options.resume)
    for row in chosen:
        measured = earlier.get(row.name) or measure(row, not options.no_explain)
        if options.resume and row.name not in earlier:
            with Path(options.resume).open("ab") as file:
                file.write(msgspec.json.encode((row.name, measured)) + b"\n")
        measurements.append((row, measured))
        if row.name.startswith("etcd/"):
            if measured.verdict != row.verdict:
                print(text_of(line_of(row, measured)), flush=True)
            continue
        if not lines:
            lines = [("Recorded histories", line) for line in _print(*summed(measurements))]
        lines += [(_title(row), line) for line in _print(line_of(row, measured))]
    if not lines:
        lines = [("Recorded histories", line) for line in _print(*summed(measurements))]
    missed = [line for _, line in lines if line.missed]
    print(f"{len(lines)} rows, {len(missed)} of which missed something")
    if options.table:
        Path(options.table).write_text(markdown(by_title(lines), figures, _heading()))
    sys.exit(any("WRONG" in word for line in missed for word in line.missed))


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="rows whose name has this regular expression")
    parser.add_argument("--quick", action="store_true", help="leave out what takes long")
    parser.add_argument("--no-explain", action="store_true", help="verdicts only")
    parser.add_argument("--resume", help="keep each row here, and do not measure again what is")
    parser.add_argument("--table", help="also write the table to this file, as Markdown")
    return parser.parse_args()


def _earlier(path: str | None) -> dict[str, Measured]:
    """What an earlier run measured."""
    if path is None or not Path(path).is_file():
        return {}
    lines = Path(path).read_bytes().splitlines()
    return dict(msgspec.json.decode(line, type=tuple[str, Measured]) for line in lines)


def _print(*lines: Line) -> list[Line]:
    for line in lines:
        print(text_of(line), flush=True)
    return list(lines)


def _title(row: Row) -> str:
    if row.paths:
        return "Recorded histories"
    if row.is_alone:
        return "A million operations, in a process of their own"
    return "Files that others write" if row.form else GENERATED


def _pace() -> float:
    """Seconds that ten million rounds of an empty loop take: how quick this machine is just now."""
    return min(timeit.repeat("for _ in range(10_000_000): pass", number=1, repeat=3))


def _heading() -> str:
    commit = subprocess.run(
        ["git", "-C", str(ROOT), "rev-parse", "--short", "HEAD"],
        capture_output=True, text=True, check=False,
    ).stdout.strip()  # fmt: skip
    return f"""# How fast the checker decides

`python -m bench.performance.checker --table docs/why/speed.md` made this page from a larger
table, which it prints. [How histories are judged](algorithms.md) explains the algorithms.

- Measured at {commit}, {datetime.now(UTC):%Y-%m-%d}
- {os.cpu_count()} cores ({platform.machine()}), Python {platform.python_version()}
- Ten million rounds of an empty loop take {_pace():.2f} s. Compare machines by that.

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
