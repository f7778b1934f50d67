"""`weaklink shrink`: from a run that went wrong comes the smallest plan that still does."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

from msgspec import Struct
from msgspec.json import decode
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos, show
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_BROKEN, EXIT_WRONG
from weaklink.harness.cli import summary
from weaklink.harness.cli.execution import attempt, outcome_of
from weaklink.harness.cli.legacy_results import (
    convert_signatures,
    has_same_components,
    results_with_findings,
)
from weaklink.harness.cli.terminal import say, say_progress
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.drivers.live.hosts.scratch import ScratchDirectory
from weaklink.harness.fuzz.shrinker import (
    Failed,
    explicit,
    failed,
    removed,
    shrunk,
    with_fewer_choices,
)
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.formatting import several
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.report.failure_report import Shrinking, tell_shrinking
from weaklink.harness.runner import build, plan_info, plan_loader
from weaklink.harness.runner.isolation import patience
from weaklink.harness.runner.process_pool import carry_out
from weaklink.harness.runner.repro_command import run_command
from weaklink.harness.runner.run import check_all, run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.ownership import RUN_DIRECTORY_NAME
from weaklink.harness.store.run_directory import (
    CHOICES,
    SHRUNK,
    StoredRun,
    contents,
    delete,
    load_results,
    load_run,
    point,
    write_whole,
)
from weaklink.harness.store.run_result import Judged, RunResult, expected, failure_signatures
from weaklink.harness.store.signature import Signature

LONGEST, TIMES = 10.0, 20  # seconds for one simulated run, or so many times what the first took
AGAIN = 5  # runs of the smallest plan of a live run
SCHEDULE = 0.4  # of the budget, for the schedule of simulated programs once their plan is small


class _TookLong(BaseException):
    """No error of a run's own: whoever catches all errors must not catch this."""


@contextmanager
def _within(limit: float) -> Iterator[None]:
    """Raises _TookLong after so many seconds: a client may ask for ever where it has one node."""

    def ring(*_: object) -> NoReturn:
        raise _TookLong

    before = signal.signal(signal.SIGALRM, ring)
    left = signal.setitimer(signal.ITIMER_REAL, limit, 1.0)  # again, where somebody caught it
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
        signal.setitimer(signal.ITIMER_REAL, *left)  # of whoever called this, such as a test


class Smaller(Struct, frozen=True):
    """The smallest plan that was found, whether that `is_smallest` or time was over, what came of
    its run, how many runs have `shown` what it was to show, and a sentence on how much smaller it
    is."""

    plan: Plan
    is_smallest: bool
    outcome: RunResult
    shown: int
    gain: str


def shrink(name: str, *, budget: str, results: Path) -> int:
    """Write the smallest plan that was found within `budget` into the run's folder, run it, and
    return its exit code. Raises UserError for a run that shows nothing."""
    limit = plan_loader.duration_of("--budget", budget)
    folder = plan_loader.run_folder(name, results)
    say_progress(f"{folder}: making its plan smaller for {show(limit)}")
    small = smaller(folder, limit, results)
    if small is None:
        say(f"nothing smaller was found in {show(limit)}: the plan stays as it is")
        return int(load_results(folder).get("exit", EXIT_WRONG))
    summary.say_run(small.outcome, small.plan)
    say(small.gain)
    return small.outcome.exit


def smaller(folder: Path, limit: Nanos, results: Path) -> Smaller | None:
    """The smallest plan for what a run showed, found within `limit` and written into its folder:
    also where this is stopped, with a note of it on KeyboardInterrupt. Its run has no more faults
    than the first, and no more operations. None where there is no such plan."""
    begun, seconds = time.monotonic(), limit / SECOND
    stored = load_run(folder)
    plan = build.load_saved_plan(folder / "plan.yaml").plan
    convert_signatures(results, partial(has_same_components, others=[plan]))
    looked, wrong = _shown(folder, plan, results_with_findings(folder, plan))
    took = stored.results.get("duration_s", 0.0)
    if not plan.driver.deterministic:  # some time is for the runs of the smallest plan
        seconds -= min(seconds / 2, AGAIN * took)
    has_schedule = plan_info.driver_kind(plan).capabilities.controls_schedule
    first = _first(looked, stored, wrong)
    tries = _Tries(wrong, first, longest=max(LONGEST, TIMES * took))
    path, flags = folder / SHRUNK, plan_loader.Flags(results=results)

    def spent(share: float = 1 - SCHEDULE * has_schedule) -> float:
        return (time.monotonic() - begun) / max(seconds * share, 1e-9)

    def kept(best: Plan) -> tuple[Plan, str]:
        small = replace(best, name=plan.name, path=path, expect=plan.expect)
        again = run_command(small, flags)
        write_whole(path, dump_plan(small, again).encode())
        return small, again

    try:
        best = shrunk(first, tries, spent).plan
        is_smallest = spent() < 1
        if has_schedule:
            best = with_fewer_choices(best, _choices(best), tries, lambda: spent(1) < 1)
    except KeyboardInterrupt as stopped:
        if tries.best is not first:
            kept(tries.best.plan)
            stopped.add_note(f"the smallest plan so far: {path}")
        raise
    if best == looked:
        return None
    is_smallest = is_smallest and spent(1) < 1
    small, again = kept(best)
    outcome, shown = _ran(small, again, results, tries)
    faults = _faults(small, outcome)
    if faults > first.faults or outcome.ops > first.ops:  # live, no two runs are alike
        _discard(path, outcome, results)
        return None
    choices = small.driver_options.get("schedule_choices")
    gain = f"from {_size(first.faults, first.ops)} to {_size(faults, outcome.ops)}"
    gain += f", by {several(tries.count, 'run')}"
    if (faults, outcome.ops) == (first.faults, first.ops) and choices is None:
        gain = f"nothing smaller was found in {several(tries.count, 'run')}"
    if not is_smallest:
        gain += ", before time ran out"
    if choices is not None:
        made = len(decode(contents(folder / CHOICES))) if (folder / CHOICES).exists() else 0
        gain += f"; {len(choices) or 'none'} of {made:,} random delays and switches remain"
    if not small.driver.deterministic:  # another time it may come out otherwise
        gain += f"; fails in {shown} of {AGAIN} runs"
    elif not shown and outcome.exit != EXIT_BROKEN:
        why = "something outlives a run, or depends on the order of a set"
        gain += f"; in a new process it DOES NOT fail: {why}"
    if shown and outcome.folder:
        timed = replace(plan, nemesis=explicit(plan, stored.history))
        told = Shrinking(gain, removed(timed, small), folder.resolve().name, outcome.folder.name)
        with suppress(OSError, UserError):  # the smallest plan is kept all the same
            tell_shrinking(outcome.folder, told)
            tell_shrinking(folder, told)
    return Smaller(small, is_smallest, outcome, shown, f"{gain}: {path}")


def _first(plan: Plan, stored: StoredRun, wrong: Signature) -> Failed:
    """The run that was kept. Its files do not say which operations prove the failure, so that check
    is made again."""
    every = build.test(replace(plan, stop_on="")).checkers
    checkers = {name: one for name, one in every.items() if name == wrong.check}
    checked = check_all(checkers, stored.history)
    return _failed(plan, stored.history, checked, stored.results.get("figures", {}), wrong)


def _failed(
    plan: Plan,
    history: History,
    checked: Mapping[str, Result],
    figures: Mapping[str, Any],
    wrong: Signature,
) -> Failed:
    result = checked.get(wrong.check)
    stopped = figures.get("simulated_end") if wrong.check == "invariants" else None
    return failed(plan, history, result, stopped)


def _shown(folder: Path, plan: Plan, judged: Mapping[str, Judged]) -> tuple[Plan, Signature]:
    """What a run showed that its plan does not expect, and the plan; where there is nothing else,
    what it does expect, and the plan without that. Raises UserError for
    a run that showed nothing."""
    invalid = {name: one for name, one in judged.items() if one.verdict == Verdict.INVALID}
    for looked in (plan, replace(plan, expect={})):
        if wrong := _wrongs(invalid, looked.expect):
            return looked, wrong[0]
    raise UserError(f"{folder}: no check of this run is invalid: there is nothing to look for")


def _wrongs(results: Mapping[str, Judged], expect: Mapping[str, str]) -> tuple[Signature, ...]:
    """What went wrong for a plan that expects this."""
    return failure_signatures(
        {name: replace(one, expected=expected(name, expect)) for name, one in results.items()}
    )


def _ran(small: Plan, again: str, results: Path, tries: _Tries) -> tuple[RunResult, int]:
    """What came of the smallest plan's run, and in how many it was shown: live, where another run
    may come out otherwise, in a few; then the first that shows it stands for all. The first run is
    in a process of its own, where nothing is left of others."""
    do = partial(attempt, options=RunOptions(results=results, command=again))
    ((_, _, came),) = carry_out(do, [small], 1, patience)
    outcome = outcome_of(came, small, again)
    shown = int(tries.is_shown(outcome))
    for _ in range(0 if small.driver.deterministic else AGAIN - 1):
        if shown:
            shown += tries.once(small) is not None
        else:
            if outcome.folder:
                delete(outcome.folder)
            outcome = do(small)
            shown = int(tries.is_shown(outcome))
    return outcome, shown


def _discard(path: Path, outcome: RunResult, results: Path) -> None:
    """Delete a plan that is not smaller after all, and its run. `latest` is the first run again."""
    path.unlink()
    if outcome.folder:
        delete(outcome.folder)
        if RUN_DIRECTORY_NAME.fullmatch(path.parent.name):  # not a copy with another name
            with suppress(OSError):
                point(results / "latest", os.path.relpath(path.parent, results))


def _choices(plan: Plan) -> dict[str, int]:
    """Those that are made in the run of simulated programs."""
    test = build.test(plan)
    with ScratchDirectory() as folder:
        steps = Interpreter(test.generator, plan.concurrency, lambda op: None)
        test.driver.drive(replace(test.setup, folder=folder), steps, lambda status: None)
        return decode((folder / CHOICES).read_bytes(), type=dict[str, int])


def _faults(plan: Plan, outcome: RunResult) -> int:
    """How many faults a run had: one entry of its plan may strike again and again."""
    try:
        history = load_run(outcome.folder).history if outcome.folder else None
    except UserError:
        history = None
    return len(explicit(plan, history) if history else plan.nemesis)


def _size(faults: int, ops: int) -> str:
    return f"{several(faults, 'fault')} and {several(ops, 'operation')}"


class _Tries:
    """Runs plans, and says whether they show what is `wrong` in the `first` run. The `best` is the
    smallest run that did. A simulated run takes `longest` s at most. One with more faults or more
    operations than the first is no gain: without some faults, clients get more done."""

    def __init__(self, wrong: Signature, first: Failed, *, longest: float) -> None:
        self._wrong, self._longest = wrong, longest
        self._first = self.best = first
        self.count = 0

    def __call__(self, plan: Plan) -> Failed | None:
        """The plan's run, if it shows the failure. Live, two of three runs have to: one may be
        luck."""
        run = self._hastily(plan) if self._is_early() else self.once(plan)
        if run and not plan.driver.deterministic:
            run = self.once(plan) or self.once(plan)
        if run is None or run.faults > self._first.faults or run.ops > self._first.ops:
            return None
        self.best = min(run, self.best, key=lambda run: run.size)
        return run

    def _is_early(self) -> bool:
        """Whether simulated cores show the failure before their recovery begins."""
        best = self.best
        is_early = best.until is not None and best.until <= best.plan.time_limit
        return is_early and plan_info.driver_kind(best.plan) is DriverKind.SIM

    def _hastily(self, plan: Plan) -> Failed | None:
        """Most plans show nothing, so the first run leaves out the recovery. If a broken invariant
        stops it before that, it is the whole run."""
        run = self.once(
            replace(plan, recovery_time=0, driver_options={**plan.driver_options, "cooldown": 0})
        )
        if run and self._wrong.check == "invariants" and (run.until or 0) < plan.time_limit:
            return replace(run, plan=plan)
        return run and self.once(plan)

    def once(self, plan: Plan) -> Failed | None:
        """Run the plan once; no file of the run is kept."""
        self.count += 1
        seen: list[tuple[History, Mapping[str, Result]]] = []
        try:
            is_live = not plan.driver.deterministic
            with ScratchDirectory() if is_live else _within(self._longest) as folder:
                outcome = run_plan(
                    plan,
                    RunOptions(
                        results=folder,
                        retention=Retention.NONE,
                        on_checked=lambda history, checked: seen.append((history, checked)),
                    ),
                )
        except (Exception, SystemExit, _TookLong):
            return None  # the system cannot do with it, or it is no plan
        if not self.is_shown(outcome):
            return None
        return _failed(plan, *seen[0], outcome.figures, self._wrong)

    def is_shown(self, outcome: RunResult) -> bool:
        """Whether the same went wrong, also where the plan itself expects it."""
        return self._wrong in _wrongs(outcome.results, self._first.plan.expect)
