"""How small failures become, and in how much processor time.

    python -m bench.performance.shrinking [BUG ...] [--budget 50s] [--runs 400] [--results results]

For each rare bug (bench/bugs/*_rare.py), or those that are named, this takes the first drawn run
that fails, and shrinks it as `weaklink shrink` does. The hunt is that of `weaklink bugs --explore`
and shares its files. The plan that it finds is kept in results/shrinking/, and is used as long as
it fails. The budget counts processor time. The seconds that are printed also include the last run
of the smallest plan, with its pictures.

Each smallest plan is then run without the bug. The exit code is 1 if that run is accused.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from types import SimpleNamespace
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.bugs import command, hunts
from weaklink.harness.base.durations import duration
from weaklink.harness.base.exit_codes import EXIT_WORDS, EXIT_WRONG
from weaklink.harness.cli.commands import shrink
from weaklink.harness.fuzz.shrinker import explicit
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.runner import build
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.runner.seeded_bugs import without_bug
from weaklink.harness.store.run_directory import load_run
from weaklink.systems import BUGS

LINE = "{:<28}{:>8}{:>8}{:>8}{:>8}{:>9}  {}"


class Row(NamedTuple):
    """The faults and operations of a run before and after, and the seconds that it took."""

    faults: float
    ops: float
    faults_after: float
    ops_after: float
    seconds: float


def failing(only: list[str], runs: int, results: Path) -> Iterator[tuple[str, Plan | None]]:
    """Each rare bug, with the first drawn plan that shows it within so many runs."""
    state = hunts.state_of(command.ROOT)
    for system in BUGS:
        names = command._plans_of(system)
        planted = command._all_of(system, names)
        for job in command._hunts(planted, names, runs):
            name = job.row.name
            if name in only or (not only and command._is_rare(planted[name].variant)):
                kept = results / f"shrinking/{name}.yaml"
                plan = build.load_plan(kept) if kept.exists() else None
                if plan is None or not hunts.trial_of(plan, plan.seed, 0, 0).accused_by:
                    plans = command._explored(job, planted, [*map(command._plan, names)]).plans
                    ledger = hunts.Ledger(results / f"bugs/{system}-explored/{name}.jsonl", state)
                    first = hunts.hunt(plans, ledger, runs, explores=True).first
                    plan = first and hunts.nth(plans, first.number, 0, explores=True)[0]
                if plan:
                    kept.parent.mkdir(parents=True, exist_ok=True)
                    kept.write_text(dump_plan(plan))
                yield name, plan


def size(plan: Plan, folder: Path | None) -> tuple[int, int]:
    """The faults and operations of a run."""
    assert folder is not None
    history = load_run(folder).history
    return len(explicit(plan, history)), len(history.calls)


def measure(plan: Plan, budget: str, results: Path) -> tuple[Row, str, Plan]:
    """Shrink a plan's run. Returns the figures, what came of the smallest plan without the bug, and
    that plan."""
    first = run_plan(plan, RunOptions(results=results, retention=Retention.FAILURES))
    assert first.folder is not None
    begun = time.process_time()
    small = shrink.smaller(first.folder, duration(budget), results)
    seconds = time.process_time() - begun
    before = after = size(plan, first.folder)
    if small and small.shown:
        plan, after = small.plan, size(small.plan, small.outcome.folder)
    sound = replace(plan, system=without_bug(plan.system), workload=without_bug(plan.workload))
    correct = run_plan(sound)
    return Row(*before, *after, round(seconds, 1)), EXIT_WORDS[correct.exit], plan


def main() -> int:
    """Print a line for each bug, and the medians."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("bugs", nargs="*", metavar="BUG")
    parser.add_argument("--budget", default="50s", help="of the processor, for each failure")
    parser.add_argument("--runs", type=int, default=400, help="to find each failure, at most")
    parser.add_argument("--results", type=Path, default=Path("results"))
    given = parser.parse_args()
    shrink.time = SimpleNamespace(monotonic=time.process_time)  # a busy machine shrinks as far
    shrink.carry_out = lambda do, plans, *_: [(0, plan, do(plan)) for plan in plans]
    print(LINE.format("", "before", "", "after", "", "", "without").rstrip())
    print(LINE.format("bug", "faults", "ops", "faults", "ops", "seconds", "the bug"), flush=True)
    rows, accused = [], 0
    for name, plan in failing(given.bugs, given.runs, given.results):
        if plan is None:
            print(f"{name:<28}not found in {given.runs} runs", flush=True)
            continue
        row, correct, small = measure(plan, given.budget, given.results)
        rows.append(row)
        accused += correct == EXIT_WORDS[EXIT_WRONG]
        print(LINE.format(name, *row, f"{correct}; {small.path or 'no smaller plan'}"), flush=True)
    if not rows:
        sys.exit("no failure to shrink")
    medians = (f"{median(column):g}" for column in zip(*rows, strict=True))
    print(LINE.format(f"median of {len(rows)}", *medians, f"{accused} accused"))
    return 1 if accused else 0


if __name__ == "__main__":
    sys.exit(main())
