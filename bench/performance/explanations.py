"""Measure the CPU time that checkers need to reach a verdict, and then to explain it.

    python -m bench.performance.explanations [DIRECTORY] [--repeats N]

DIRECTORY has histories that others recorded. Its `VERDICTS.tsv` names each file and its model, and
its `txn/` has histories of transactions. The invalid histories of tests/data are always measured.
Each figure is the sum over the histories of a group, and the least of the repeats.
"""

from __future__ import annotations

import argparse
import csv
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.support.paths import DATA
from weaklink import MODELS, LinearizabilityChecker, TransactionChecker, Verdict, load
from weaklink.checker.base.budget import UnlimitedBudget

# The invalid histories of tests/data/histories, and their models.
OWN_HISTORIES = {
    "answer-said-not-to-matter.jsonl": "counter",
    "blames-the-fresh-read.jsonl": "register",
    "cas-needs-its-write.jsonl": "cas-register",
    "counter-guilty-read-not-named.jsonl": "counter",
    "terminal-escapes.jsonl": "register",
    "token-given-twice.jsonl": "fenced-lock",
    "two-answers-not-named.jsonl": "counter",
    "txn-core-text.jsonl": "multi-register",
}


class RecordedCase(NamedTuple):
    """A history, its checker, and the row of the table to which it counts."""

    group: str
    path: Path
    checker: LinearizabilityChecker | TransactionChecker


class CheckTimes(NamedTuple):
    """The CPU seconds until the verdict, and from then until the last detail."""

    verdict: Verdict
    deciding_s: float
    explaining_s: float


def iter_cases(directory: Path | None) -> Iterator[RecordedCase]:
    """Yield the histories of tests/data, and those in `directory`."""
    for name, model in OWN_HISTORIES.items():
        checker = LinearizabilityChecker(MODELS[model]())
        yield RecordedCase("tests/data", DATA / "histories" / name, checker)
    if directory is None:
        return
    with (directory / "VERDICTS.tsv").open() as table:
        for row in csv.DictReader(table, delimiter="\t"):
            path = directory / row["file"]
            checker = LinearizabilityChecker(MODELS[row["model"]]())
            yield RecordedCase(path.parent.name, path, checker)
    for path in sorted(directory.glob("txn/*.jsonl")):
        yield RecordedCase("txn", path, TransactionChecker("strong-session-snapshot-isolation"))


def measure_check(case: RecordedCase) -> CheckTimes:
    """Check a history without a time limit, so that no explanation is cut short."""
    stages = case.checker.check_in_stages(load(case.path), UnlimitedBudget())
    start = time.process_time()
    verdict = next(stages).verdict
    decided = time.process_time()
    list(stages)
    return CheckTimes(verdict, decided - start, time.process_time() - decided)


def main() -> None:
    """Print a row for each group of histories and each verdict."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("directory", nargs="?", type=Path)
    parser.add_argument("--repeats", type=int, default=2, help="checks of each history")
    args = parser.parse_args()

    rows: dict[tuple[str, Verdict], list[CheckTimes]] = defaultdict(list)
    for case in iter_cases(args.directory):
        repeats = [measure_check(case) for _ in range(args.repeats)]
        fastest = min(repeats, key=lambda times: times.deciding_s + times.explaining_s)
        rows[case.group, fastest.verdict].append(fastest)

    print(f"{'histories':<12}{'verdict':<9}{'count':>5}{'deciding':>12}{'explaining':>12}")
    for (group, verdict), row in sorted(rows.items()):
        deciding_s = sum(times.deciding_s for times in row)
        explaining_s = sum(times.explaining_s for times in row)
        print(f"{group:<12}{verdict:<9}{len(row):>5}{deciding_s:>10.3f} s{explaining_s:>10.3f} s")


if __name__ == "__main__":
    main()
