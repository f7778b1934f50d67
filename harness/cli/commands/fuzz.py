"""`weaklink chaos` and `weaklink explore`: runs until time is over; what fails is made smaller."""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from itertools import count
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.state_coverage import NOBODY, Situation
from weaklink.harness.base.durations import SECOND, Nanos, show
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError, WeaklinkError
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN, EXIT_WRONG, worst_across
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.cli import failure_db, summary as paragraph
from weaklink.harness.cli.commands.run import finish
from weaklink.harness.cli.commands.shrink import Smaller, smaller
from weaklink.harness.cli.execution import Hands, attempt, outcome_of
from weaklink.harness.cli.failure_db import FailedRuns, Saved
from weaklink.harness.cli.legacy_results import convert_signatures
from weaklink.harness.cli.progress import LINE_EVERY
from weaklink.harness.cli.terminal import say, say_progress
from weaklink.harness.contracts.checker import Result
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.fuzz import ROUNDS, drawn, drawn_settings, drawn_values, promising
from weaklink.harness.fuzz.fault_schedules import unpromised
from weaklink.harness.history.formatting import clean, several
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.tunables import Value
from weaklink.harness.report import junit
from weaklink.harness.runner import plan_info, plan_loader
from weaklink.harness.runner.isolation import patience
from weaklink.harness.runner.plan_loader import Flags
from weaklink.harness.runner.repro_command import program, run_command
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store import campaign_stats
from weaklink.harness.store.error_findings import error_finding
from weaklink.harness.store.run_directory import ask_inside, folder_name, load_outcome, write_json
from weaklink.harness.store.run_result import RunResult, gist, judge
from weaklink.harness.store.signature import Signature
from weaklink.harness.store.triage import morning

SHRINKING = {DriverMode.SIM: 60 * SECOND, DriverMode.LIVE: 600 * SECOND}  # per failure, at most
# The runs that must fit into that time. Fewer live runs find nothing smaller.
FIT = {DriverMode.SIM: 0, DriverMode.LIVE: 10}
SHARE = 0.25  # of a campaign's time, for all failures together
RETRIES = 5  # seeds that an example of an earlier failure is given: its moment may have moved
SHOWN = 3  # states that no fault met, and reasons why nobody knows

Drawn = Mapping[str, Value]  # settings, and the number of `nodes`


class Run(Struct, frozen=True):
    """A piece of work: to run a plan, which `command` does again. Failures that are `known` are
    counted, and no more; that of a plan which `is_smallest` is not made smaller. `earlier` is the
    failure that the plan is an example of."""

    plan: Plan
    command: str
    known: frozenset[str]
    earlier: str = ""
    is_smallest: bool = False

    @property
    def is_sparse(self) -> bool:
        """Whether it is an example with so few operations that a mended system may leave a check
        without a verdict. Such a run says nothing, and is not counted."""
        return bool(self.earlier) and self.plan.ops is not None


class Shrink(Struct, frozen=True):
    """A piece of work: to make the plan of a failed run smaller. It was handed out at `begun`
    (s, monotonic)."""

    failure: str
    folder: Path
    limit: Nanos
    begun: float = 0.0


def chaos(
    names: Sequence[str],
    flags: Flags,
    *,
    budget: str,
    report: Path | None,
    hands: Hands,
) -> int:
    """Run the plans in turn, each time with a seed nobody has used, until `budget` is spent; the
    exit code over all runs.

    A run begins while time is left, so the last one may end after the budget. Passing runs are
    counted, and leave no folder.
    """
    plans = plan_loader.load_runnable(names, flags)
    convert_signatures(flags.results, partial(failure_db.is_asked_for, plans=plans))
    first = _first_seed(flags)
    campaign = _Campaign(
        flags, Retention.FAILURES_AND_UNKNOWNS, budget, several(len(plans), "plan"), first
    )
    fresh = (replace(plans[n % len(plans)], seed=first + n) for n in count())
    return campaign.run("chaos", hands.share(fresh), plans, hands, report)


def explore(
    names: Sequence[str],
    flags: Flags,
    *,
    budget: str,
    report: Path | None,
    hands: Hands,
) -> int:
    """Run plans that are drawn, each only once, as `chaos` does. `names` are systems or plans to
    draw them from. A run of which nobody knows whether it went wrong is counted, and does not
    fail, unless nobody knows of any."""
    plans = _promising(names, flags)
    convert_signatures(flags.results, partial(failure_db.is_asked_for, plans=plans))
    for kind, why in dict.fromkeys(item for plan in plans for item in unpromised(plan).items()):
        say_progress(f"no {kind} faults are drawn: {why}")
    if names_drawn := dict.fromkeys(name for plan in plans for name in drawn_settings(plan)):
        say_progress(
            f"randomized settings, unless they are in `overrides`: {', '.join(names_drawn)}"
        )
    first = _first_seed(flags)
    if flags.seed is None:
        first -= first % (len(plans) * ROUNDS)  # so that no shard leaves out what others do
    flags = replace(flags, explored=tuple(names))
    what = f"drawn from {several(len(plans), 'plan')}"
    campaign = _Campaign(flags, Retention.FAILURES, budget, what, first)
    fresh = (drawn(plans, seed) for seed in count(first))
    return campaign.run("explore", hands.share(fresh), plans, hands, report)


def _promising(names: Sequence[str], flags: Flags) -> list[Plan]:
    """The plans of these names, or of these systems, that expect nothing to go wrong."""
    plans: list[Plan] = []
    for name in names:
        of_system = [str(file) for file in plan_loader.of_system(name, plan_loader.roots())]
        plans += plan_loader.load_runnable(of_system or [name], flags)
    if fit := promising(plans):
        return fit
    what = "every plan expects something to go wrong, so nothing would be new"
    raise UserError(f"{', '.join(names)}: {what}")


def _first_seed(flags: Flags) -> int:
    return flags.seed if flags.seed is not None else secrets.randbelow(1_000_000_000)


class _Campaign:
    """Runs until time is over, and what is learnt of them."""

    def __init__(
        self, flags: Flags, retention: Retention, budget: str, what: str, seed: int
    ) -> None:
        limit = plan_loader.duration_of("--budget", budget)
        seeds = f"seeds from {seed}, for {show(limit)}" if limit else f"seed {seed}"
        say_progress(f"{what}, {seeds}")
        self._flags, self._retention = flags, retention
        self._begun = self._said = time.monotonic()
        self._end = self._begun + limit / SECOND
        self._started = datetime.now().astimezone()
        self._under_way: dict[str, Run] = {}  # by their commands
        self._outcomes: list[RunResult] = []
        self._values: list[Drawn] = []  # for each of them that is unknown
        self._failed: dict[str, FailedRuns] = {}  # by what they are called
        self._tally = campaign_stats.Tally(self._started, self._started)
        name = f"{folder_name(self._started)}-{secrets.token_hex(3)}.json"
        self._tally_file = flags.results / campaign_stats.NIGHTS / name
        self._to_shrink: list[RunResult] = []
        self._shrinking: dict[str, float] = {}  # seconds, by failure: set aside, or taken
        self._situations: dict[Situation, int] = {}  # the number of the run that first was in it

    def run(
        self,
        command: str,
        fresh: Iterable[Plan],
        plans: Sequence[Plan],
        hands: Hands,
        report: Path | None,
    ) -> int:
        """Go on until time is over; what is known by then is said also where somebody ends it."""
        if report is not None:
            junit.write(report, [])  # what cannot be written is said now, not when all is over
        results = self._flags.results
        if self._end > self._begun:  # else it is one run, as we say to repeat it: no new night
            self._tally.campaigns = [f"{command} {hands.shard}".strip()]
        saved = failure_db.saved(results, plans) if self._flags.seed is None else ()
        jobs = hands.at_a_time(plans)
        work = self._work(saved, iter(fresh), len(plans), max(1, jobs))
        do = partial(_do, results, self._retention)
        try:
            for _, piece, came in hands.carry_out(do, work, jobs, _patience):
                if isinstance(piece, Run):
                    assert came is not None and not isinstance(came, Smaller)
                    judged = None if isinstance(came, RunResult) else self._judged(piece)
                    outcome = judged or outcome_of(came, piece.plan, piece.command)
                    values = drawn_values(piece.plan, plans) if self._flags.explored else {}
                    self._ran(piece, _unless_refused(piece.plan, values, outcome), values)
                else:
                    self._shrinking[piece.failure] = time.monotonic() - piece.begun
                    if isinstance(came, Smaller):
                        self._shrunk(piece.failure, came)
        finally:
            for piece in [*self._under_way.values()]:
                if judged := self._judged(piece):
                    self._ran(piece, judged, {})
            self._remember()
            try:
                self._say()
                failure_db.forget(results, self._tally.ended)
            finally:
                finish(self._outcomes, results, report, excused=self._excused())
        excused = self._excused()
        return worst_across([one.exit for one in self._outcomes if one.exit not in excused])

    def _judged(self, piece: Run) -> RunResult | None:
        """What came of a run whose process was ended while it drew pictures."""
        return load_outcome(self._flags.results, piece.plan.name, piece.command, self._started)

    def _remember(self) -> None:
        if self._failed:
            failure_db.remember(self._failed, self._flags.results, self._unseen())
        self._save_tally()

    def _save_tally(self) -> None:
        """Write down what is counted so far: the campaign may be killed."""
        self._tally.ended = datetime.now().astimezone()
        if self._outcomes:
            with suppress(OSError, UserError):  # which is said at the end
                ask_inside(self._flags.results, self._tally_file)
                self._tally_file.parent.mkdir(parents=True, exist_ok=True)
                write_json(self._tally_file, self._tally)

    def _say(self) -> None:
        """What failed, what did not fail again, and what was seen."""
        if self._outcomes:
            unsaved = None if self._tally_file.is_file() else self._tally
            if unsaved:
                say(f"{self._tally_file} cannot be written: these runs are not counted", err=True)
            summary = morning(self._flags.results, program(), unsaved)
            paragraphs = failure_db.told(summary, self._failed, self._tally.retried)
            paragraphs += self._undecided()
            paragraphs += _met(self._situations, len(self._outcomes))
            paragraphs += paragraph.never_seen(self._tally.reached)
            paragraph.say_all(self._outcomes, paragraphs)

    def _excused(self) -> tuple[int, ...]:
        """The exit code of runs of which nobody knows, where that may be, but not of all runs."""
        may_be_unknown = EXIT_UNKNOWN in self._retention.passing_exit_codes
        is_judged = any(outcome.exit != EXIT_UNKNOWN for outcome in self._outcomes)
        return (EXIT_UNKNOWN,) if may_be_unknown and is_judged else ()

    def _unseen(self) -> set[str]:
        """Earlier failures of which all examples pass now."""
        return {name for name, exits in self._tally.retried.items() if not any(exits)}

    def _undecided(self) -> list[str]:
        """Why nobody knows of some runs whether they went wrong; the most frequent reasons."""
        groups: dict[Signature, tuple[str, list[Drawn]]] = {}
        for outcome, values in zip(self._outcomes, self._values, strict=True):
            if outcome.exit == EXIT_UNKNOWN and outcome.failure not in self._failed:
                for name, judged in outcome.results.items():
                    if judged.exit == EXIT_UNKNOWN:
                        signature = Signature.from_finding(name, judged.verdict, judged.findings[0])
                        _, runs = groups.setdefault(signature, (f"{name}: {judged.cause}", []))
                        runs.append(values)
        return [
            f"unknown in {several(len(runs), 'run')}: {why}" + (f" (drawn: {all_})" if all_ else "")
            for why, runs in sorted(groups.values(), key=lambda it: -len(it[1]))[:SHOWN]
            for all_ in [_shared(runs)]
        ]

    def _work(
        self, saved: Iterable[Saved], fresh: Iterator[Plan], plans: int, jobs: int
    ) -> Iterator[Run | Shrink]:
        """What to do next, as somebody is free: examples of earlier failures, in up to half of the
        time, then at least one fresh plan. Each of the `plans` has a run before anything is made
        smaller, while that fits in half of what is left. From then on a new failure is made smaller
        at once, as long as that has taken no more than its SHARE of the time of all `jobs`."""
        flags = Flags(results=self._flags.results)
        for one in saved:
            for seed in range(one.plan.seed, one.plan.seed + RETRIES):
                is_late = time.monotonic() > (self._begun + self._end) / 2
                if not is_late and one.name not in self._failed:
                    piece = self._to_run(replace(one.plan, seed=seed), flags)
                    yield replace(piece, earlier=one.name, is_smallest=one.is_smallest)
        half = (time.monotonic() + self._end) / 2
        for number in range(plans):
            if number and time.monotonic() >= half:
                break
            yield self._to_run(next(fresh), self._flags)
        while (left := self._end - time.monotonic()) > 0:
            taken, now = sum(self._shrinking.values()), time.monotonic()
            if self._to_shrink and taken <= SHARE * jobs * (now - self._begun):
                rest = SHARE * jobs * (self._end - self._begun) - taken
                # Some of it is for the smallest run and its pictures, and for the next failure.
                share = min(left / 2, rest / max(1.5, len(self._to_shrink)))
                failed = self._to_shrink.pop(0)
                mode = failed.driver.capabilities.mode
                limit = min(SHRINKING[mode], round(share * SECOND))
                if limit < FIT[mode] * failed.duration_s * SECOND:
                    continue
                self._shrinking[failed.failure] = limit / SECOND
                assert failed.folder is not None
                say_progress(f"{failed.plan}: making its plan smaller for {show(limit)}", err=True)
                yield Shrink(failed.failure, failed.folder, limit, now)
            else:
                yield self._to_run(next(fresh), self._flags)

    def _to_run(self, plan: Plan, flags: Flags) -> Run:
        piece = Run(plan, run_command(plan, flags), frozenset(self._failed))
        self._under_way[piece.command] = piece
        return piece

    def _ran(self, piece: Run, outcome: RunResult, values: Drawn) -> None:
        self._under_way.pop(piece.command, None)
        if piece.is_sparse and outcome.exit == EXIT_UNKNOWN:
            return
        for situation in outcome.situations:
            self._situations.setdefault(situation, len(self._outcomes))
        outcome = replace(outcome, situations=frozenset())
        self._outcomes.append(replace(outcome, reached={}))  # which the tally sums up
        self._values.append(values if outcome.exit == EXIT_UNKNOWN else {})
        if piece.earlier:
            self._tally.retried.setdefault(piece.earlier, []).append(outcome.exit)
        is_failure = (
            outcome.failure in self._failed
            or outcome.exit not in self._retention.passing_exit_codes
        )
        began, folder = datetime.fromisoformat(outcome.started), self._left(outcome.folder)
        self._tally.count(outcome, began, folder, outcome.failure if is_failure else "")
        if outcome.failure in self._failed:
            self._failed[outcome.failure].runs.append(outcome)
        elif is_failure:
            self._failed[outcome.failure] = FailedRuns(piece.plan, [outcome])
            self._remember()
            if outcome.exit == EXIT_WRONG and outcome.folder and not piece.is_smallest:
                self._to_shrink.append(outcome)
            notes = (
                [RunNote(NoteCode.RANDOM_SETTINGS, f"drawn for this run: {_shared([values])}")]
                if values
                else []
            )
            paragraph.say_run(replace(outcome, notes=(*outcome.notes, *notes)), piece.plan)
        if time.monotonic() - self._said > LINE_EVERY:
            self._said = time.monotonic()
            self._save_tally()
            tally = paragraph.count([one.exit for one in self._outcomes])
            say_progress(f"runs so far: {tally}", err=True)

    def _shrunk(self, failure: str, small: Smaller) -> None:
        """From now on the smaller plan shows this failure. Its runs are not counted."""
        self._failed[failure].small = small
        folder = self._left(small.outcome.folder)
        if small.shown:
            seen, run = self._tally.seen[failure], small.outcome
            seen.headline, seen.command, seen.folder = run.headline, run.command, folder
        self._remember()

    def _left(self, folder: Path | None) -> str:
        """Note that this campaign has left a folder; its way from the results."""
        if folder is None:
            return ""
        self._tally.folders.append(f"{folder.parent.name}/{folder.name}")
        return self._tally.folders[-1]


def _shared(runs: Sequence[Drawn]) -> str:
    """What was drawn for all of these runs, in words.

    >>> _shared([{"--batch": 8, "nodes": 2, "ping": "9ms"}, {"--batch": 2, "nodes": 2}])
    '--batch 8 or 2, nodes 2'
    """
    names = [name for name in runs[0] if all(name in run for run in runs)]
    values = {name: [*dict.fromkeys(str(run[name]) for run in runs)] for name in names}
    return ", ".join(
        f"{name} {' or '.join(its if len(its) <= SHOWN else [*its[:SHOWN], 'others'])}"
        for name, its in values.items()
    )


def _unless_refused(plan: Plan, values: Drawn, outcome: RunResult) -> RunResult:
    """A program may refuse to start or to work with the `values` that were drawn for it. That is no
    failure: the runs that keep their plan's values say whether it works at all."""
    if (
        outcome.error is None
        or not values
        or not isinstance(plan_info.system_of(plan), ExternalSystem)
    ):
        return outcome
    error = outcome.error
    if outcome.ops and error.code != ErrorCode.OPERATION_NEVER_SUCCEEDED:  # Something else failed.
        return outcome
    last_log_line = error.fields.get("log_tail", "").splitlines()[-1:]
    message = clean(": ".join([gist(error.message), *last_log_line]))
    finding = replace(error_finding(error), message=message)
    results = {"node-crashes": judge("node-crashes", Result.unknown(finding), {})}
    return replace(outcome, exit=EXIT_UNKNOWN, failure="", results=results)


def _do(results: Path, retention: Retention, piece: Run | Shrink) -> RunResult | Smaller | None:
    """Carry out a piece of work. What cannot be made smaller stays as it is."""
    if isinstance(piece, Run):
        retention = Retention.FAILURES if piece.is_sparse else retention
        return attempt(
            piece.plan,
            RunOptions(
                results=results,
                command=piece.command,
                retention=retention,
                known_failures=piece.known,
            ),
        )
    try:
        return smaller(piece.folder, piece.limit, results)
    except WeaklinkError:
        return None
    except OSError as error:  # a full disk, or somebody deletes what is no longer wanted
        say(f"{piece.folder}: its plan could not be made smaller: {error}", err=True)
        return None


def _patience(piece: Run | Shrink) -> float:
    return patience(piece.plan) if isinstance(piece, Run) else 600 + 2 * piece.limit / SECOND


def _met(situations: Mapping[Situation, int], runs: int) -> list[str]:
    """How much of the system was seen, and whether there is still something new; nothing where
    nodes do not say what they are."""
    states = {state for state, _ in situations} - {NOBODY}
    if not states:
        return []
    late = sum(run >= 0.9 * runs for run in situations.values())
    quiet = sorted(states - {state for state, fault in situations if fault})
    more = f"; and {len(quiet) - SHOWN:,} more" if len(quiet) > SHOWN else ""
    return [
        f"seen: {len(situations):,} situations, {late:,} of them only in the last tenth of runs "
        "(a situation: the roles of all nodes, and a fault or none)",
        *([f"never met by a fault: {'; '.join(quiet[:SHOWN])}{more}"] if quiet else []),
    ]
