"""Compare the CPU time of everyday commands, with all their processes, against another checkout.

    python -m bench.performance.everyday_commands OTHER_CHECKOUT
    python -m bench.performance.everyday_commands OTHER_CHECKOUT --only "list|check" --repeats 9

Each checkout needs its own .venv. The two take turns, after an unmeasured run that writes their
bytecode. The targets are relative to commit 3f832ae6. The exit code is 1 if one is missed.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import sys
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

from bench.performance import passing_runs
from bench.performance.checking.cases import CheckCase, write_history
from bench.performance.passing_runs import CHECKOUT, PairedTimes
from bench.performance.process_tree import measure_command


class EverydayCommand(NamedTuple):
    """A command's arguments, its target ratio, its exit code, and patterns of files it writes."""

    arguments: str
    target: float
    exit_code: int = 0
    files: tuple[str, ...] = ()


REPORT_FILES = ("report.html", "latency.svg", "rate.svg", "timeline.svg")
COMMANDS = (
    EverydayCommand("run craq-kill-tail", 0.4, files=REPORT_FILES),
    EverydayCommand(
        "run demo-zookeeper --driver sim",
        0.65,
        files=(*REPORT_FILES, "anomalies/*.svg", "anomalies/*.png"),
    ),
    EverydayCommand("list", 0.35),
    EverydayCommand("check valid.jsonl --model cas-register", 0.5),
    EverydayCommand("check stale.jsonl --model cas-register", 0.5, exit_code=1),
)
HISTORIES = {
    "valid.jsonl": CheckCase(10_000, 5, has_stale_read=False, target_units=None),
    "stale.jsonl": CheckCase(10_000, 5, has_stale_read=True, target_units=None),
}
CHAOS_TARGET = 1.03


def main() -> None:
    """Print a table row for each command, and for the passing runs of each plan in `chaos`."""
    args = _parse_args()
    baseline = args.baseline.resolve()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.environ.pop("WEAKLINK_PLOT", None)
    print("| Command | Before | Now | Median ratio (range) | Target |\n|---|--:|--:|---|---|")
    targets_met = []
    with TemporaryDirectory() as directory:
        for name, case in HISTORIES.items():
            write_history(case, Path(directory, name))
        for command in COMMANDS:
            if re.search(args.only, command.arguments):
                times = _compare_command(command, baseline, Path(directory), args.repeats)
                targets_met.append(_report(f"`{command.arguments}`", times, command.target))
    if re.search(args.only, "chaos"):
        for plan, times in passing_runs.compare_passing_runs(baseline, args.seeds):
            targets_met.append(_report(f"One run of `chaos {plan}`", times, CHAOS_TARGET))
    sys.exit(0 if targets_met and all(targets_met) else 1)


def _parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("baseline", type=Path, help="the other checkout")
    parser.add_argument("--only", default="", help="measure the commands that match this regex")
    parser.add_argument("--repeats", type=int, default=5, help="runs of each command")
    parser.add_argument("--seeds", type=int, default=20, help="runs of each plan for chaos")
    return parser.parse_args()


def _compare_command(
    command: EverydayCommand, baseline: Path, directory: Path, repeats: int
) -> PairedTimes:
    times = PairedTimes([], [])
    turns = [(baseline, times.before), (CHECKOUT, times.now)]
    for checkout, _ in turns:
        _measure(command, checkout, directory)
    for _ in range(repeats):
        turns.reverse()
        for checkout, samples in turns:
            samples.append(_measure(command, checkout, directory))
    return times


def _measure(command: EverydayCommand, checkout: Path, directory: Path) -> float:
    """Return the CPU seconds of a command. Exit if it has not done all of its work."""
    shutil.rmtree(directory / "results", ignore_errors=True)
    executable = checkout / ".venv/bin/weaklink"
    usage = measure_command([executable, *command.arguments.split()], cwd=directory)
    if usage.exit_code != command.exit_code:
        sys.exit(f"{executable} {command.arguments}: exit code {usage.exit_code}\n{usage.output}")
    for pattern in command.files:
        if not any((directory / "results/latest").glob(pattern)):
            sys.exit(f"{executable} {command.arguments} wrote no {pattern}\n{usage.output}")
    return usage.cpu_s


def _report(name: str, times: PairedTimes, target: float) -> bool:
    """Print a row of the table, and return whether its target is met."""
    ratios = [now / before for before, now in zip(times.before, times.now, strict=True)]
    is_met = median(ratios) <= target
    print(
        f"| {name} | {median(times.before):.2f} s | {median(times.now):.2f} s "
        f"| {median(ratios):.3f} ({min(ratios):.2f} to {max(ratios):.2f}) "
        f"| {target}: {'met' if is_met else 'missed'} |",
        flush=True,
    )
    return is_met


if __name__ == "__main__":
    main()
