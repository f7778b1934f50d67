"""`weaklink shrink`: from a run that went wrong comes the smallest plan that still does."""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import datetime
from functools import partial
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NoReturn

from msgspec import Struct, convert
from msgspec.json import decode
from msgspec.structs import replace

from weaklink.harness import build
from weaklink.harness.clock import SECOND, Nanos, show
from weaklink.harness.commands import load, words
from weaklink.harness.commands.attempt import attempt, outcome_of, patience
from weaklink.harness.commands.crew import carry_out
from weaklink.harness.commands.terminal import say
from weaklink.harness.contracts.checker import INVALID
from weaklink.harness.error import UserError
from weaklink.harness.interpreter import Interpreter
from weaklink.harness.outcome import EXIT_BROKEN, Judged, RunResult, expected, wrongs
from weaklink.harness.plan.model import Plan, dump_plan
from weaklink.harness.report.brief import Shrinking, tell_shrinking
from weaklink.harness.report.words import several
from weaklink.harness.run import run_plan
from weaklink.harness.shrink import explicit, removed, shrunk, with_fewer_choices
from weaklink.harness.store import CHOICES, SHRUNK, contents, delete, load_run, write_whole

LONGEST, TIMES = 10.0, 20  # seconds for one simulated run, or so many times what the first took
AGAIN = 5  # runs of the smallest plan of a live run
SEEDS = 3  # that are tried with each smaller plan, at least
SCHEDULE = 0.4  # of the budget, for the schedule of simulated programs once their plan is small
SHARE = 0.08  # of the budget that each smaller plan gets, where its runs are short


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
    limit = load.duration_of("--budget", budget)
    folder = load.run_folder(name, results)
    say(f"{folder}: making its plan smaller for {show(limit)}")
    small = smaller(folder, limit, results)
    words.say_run(small.outcome, small.plan)
    say(small.gain)
    return small.outcome.exit


def smaller(folder: Path, limit: Nanos, results: Path) -> Smaller:
    """The smallest plan for what a run showed, found within `limit` and written into its folder:
    also where this is stopped, with a note of it on KeyboardInterrupt."""
    end = time.monotonic() + limit / SECOND
    stored = load_run(folder)
    plan = build.load_plan(folder / "plan.yaml", to_run=True)
    looked, wrong = _shown(folder, plan, stored.results.get("results", {}))
    if plan.driver == "live":  # some time is for the runs of the smallest plan
        end -= min(limit / SECOND / 2, AGAIN * stored.results.get("duration_s", 0.0))
    has_schedule = plan.driver == "sim" and build.has_processes(plan, build.system_of(plan))
    later = SCHEDULE * limit / SECOND * has_schedule
    longest = max(LONGEST, TIMES * stored.results.get("duration_s", 0.0))
    ops = len(stored.history.calls)
    tries = _Tries(wrong, looked.expect, SHARE * limit / SECOND, end - later, longest, ops)
    path, flags = folder / SHRUNK, load.Flags(results=results)

    def kept(best: Plan) -> tuple[Plan, str]:
        small = replace(best, name=plan.name, path=path, expect=plan.expect)
        again = load.again(small, flags)
        write_whole(path, dump_plan(small, again).encode())
        return small, again

    try:
        best = shrunk(looked, stored.history, tries.at_once, tries, tries.is_time)
        is_smallest = tries.is_time()
        if has_schedule:
            tries.end = end
            best = with_fewer_choices(best, _choices(best), tries.at_once, tries.is_time)
    except KeyboardInterrupt as stopped:
        if tries.best:
            kept(tries.best)
            stopped.add_note(f"the smallest plan so far: {path}")
        raise
    is_smallest = is_smallest and tries.is_time()
    small, again = kept(best)
    outcome, shown = _ran(small, again, results, tries)
    before = _size(len(explicit(plan, stored.history)), ops)
    after = _size(_faults(small, outcome), outcome.ops)
    choices = small.options.get("choices")
    runs = several(tries.count, "run")
    gain = f"from {before} to {after}, by {runs}"
    if not tries.best or (after == before and choices is None):
        gain = f"nothing smaller was found in {runs}"
    elif outcome.ops > ops:  # live, where no two runs are alike
        gain = f"no shorter run was found in {runs} (this one has {after})"
    if not is_smallest:
        gain += ", before time ran out"
    if choices is not None:
        made = len(decode(contents(folder / CHOICES))) if (folder / CHOICES).exists() else 0
        gain += f"; {len(choices) or 'none'} of {made:,} random delays and switches remain"
    if small.driver == "live":  # another time it may come out otherwise
        gain += f"; fails in {shown} of {AGAIN} runs"
    elif not shown and outcome.exit != EXIT_BROKEN:
        why = "something outlives a run, or depends on the order of a set"
        gain += f"; in a new process it DOES NOT fail: {why}"
    if shown and outcome.folder:
        first = replace(plan, nemesis=explicit(plan, stored.history))
        told = Shrinking(gain, removed(first, small), folder.resolve().name, outcome.folder.name)
        with suppress(OSError, UserError):  # the smallest plan is kept all the same
            tell_shrinking(outcome.folder, told)
            tell_shrinking(folder, told)
    return Smaller(small, is_smallest, outcome, shown, f"{gain}: {path}")


def _shown(folder: Path, plan: Plan, results: Mapping[str, Any]) -> tuple[Plan, str]:
    """What a run showed that its plan does not expect, and the plan; where there is nothing else,
    what it does expect, and the plan without that. `results` are those of results.json. Raises
    UserError for a run that showed nothing."""
    judged = convert(results, dict[str, Judged])
    invalid = {name: one for name, one in judged.items() if one.verdict == INVALID}
    for looked in (plan, replace(plan, expect={})):
        if wrong := _wrongs(invalid, looked.expect):
            return looked, wrong[0]
    raise UserError(f"{folder}: no check of this run is invalid: there is nothing to look for")


def _wrongs(results: Mapping[str, Judged], expect: Mapping[str, str]) -> tuple[str, ...]:
    """What went wrong for a plan that expects this."""
    return wrongs(
        {name: replace(one, expected=expected(name, expect)) for name, one in results.items()}
    )


def _ran(small: Plan, again: str, results: Path, tries: _Tries) -> tuple[RunResult, int]:
    """What came of the smallest plan's run, and in how many it was shown: live, where another run
    may come out otherwise, in a few; then the first that shows it stands for all. The first run is
    in a process of its own, where nothing is left of others."""
    do = partial(attempt, results=results, command=again)
    ((_, _, came),) = carry_out(do, [small], 1, patience)
    outcome = outcome_of(came, small, again)
    shown = int(tries.is_shown(outcome))
    for _ in range(AGAIN - 1 if small.driver == "live" else 0):
        if shown:
            shown += tries.shows(small)
        else:
            if outcome.folder:
                delete(outcome.folder)
            outcome = do(small)
            shown = int(tries.is_shown(outcome))
    return outcome, shown


def _choices(plan: Plan) -> dict[str, int]:
    """Those that are made in the run of simulated programs."""
    test = build.test(plan)
    with TemporaryDirectory() as folder:
        steps = Interpreter(test.generator, plan.concurrency, lambda op: None)
        test.driver.drive(replace(test.setup, folder=Path(folder)), steps, lambda status: None)
        return decode(Path(folder, CHOICES).read_bytes(), type=dict[str, int])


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
    """Runs plans until `end` (s, monotonic), and says which seed shows what is `wrong`; the `best`
    is the last that did. A simulated run takes `longest` s at most. One with more than
    `most_ops` is no gain, though it may have fewer faults: without them, clients get more done."""

    def __init__(
        self,
        wrong: str,
        expect: Mapping[str, str],
        patience: float,
        end: float,
        longest: float,
        most_ops: int,
    ) -> None:
        self._wrong, self._expect, self._patience, self.end = wrong, expect, patience, end
        self._longest, self._most_ops = longest, most_ops
        self.count = 0
        self.best: Plan | None = None

    def is_time(self) -> bool:
        """Whether there is time left."""
        return time.monotonic() < self.end

    def at_once(self, plan: Plan) -> Plan | None:
        """The plan, if it shows it with its own seed; live, where that says little, never."""
        return self._first(plan, 1, 0.0) if plan.driver == "sim" else None

    def __call__(self, plan: Plan) -> Plan | None:
        return self._first(plan, SEEDS, self._patience)

    def _first(self, plan: Plan, seeds: int, patience: float) -> Plan | None:
        """The plan with the first seed that shows it, of so many and for so long."""
        until = time.monotonic() + patience
        missing = 2 if plan.driver == "live" else 1  # once may be luck
        for tries in count():
            if not self.is_time() or (tries >= seeds and time.monotonic() > until):
                break
            tried = replace(plan, seed=plan.seed + tries)
            try:
                missing -= self.shows(tried)
            except (Exception, SystemExit, _TookLong):
                return None  # the system cannot do with it, or it is no plan
            if not missing:
                self.best = tried
                return tried
        return None

    def shows(self, plan: Plan) -> bool:
        """Run the plan once; nothing of the run is kept."""
        self.count += 1
        is_live = plan.driver == "live"
        with TemporaryDirectory() if is_live else _within(self._longest) as folder:
            results = Path(folder) if folder else None
            now = datetime.now().astimezone()
            outcome = run_plan(plan, results=results, started=now, keep="nothing")
        return self.is_shown(outcome) and (is_live or outcome.ops <= self._most_ops)

    def is_shown(self, outcome: RunResult) -> bool:
        """Whether the same went wrong, also where the plan itself expects it."""
        return self._wrong in _wrongs(outcome.results, self._expect)
