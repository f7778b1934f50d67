"""`weaklink doubt`: lies are told on a system's behalf, to see whether its plan would notice."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN, EXIT_WRONG, worst_across
from weaklink.harness.cli.execution import HERE, Hands, attempt, outcome_of
from weaklink.harness.cli.progress import counted
from weaklink.harness.cli.terminal import say, say_progress
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.history.formatting import several
from weaklink.harness.mutation import LIES
from weaklink.harness.mutation.allowed import why_legal
from weaklink.harness.mutation.op_semantics import asking
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.runner import build, components, plan_info, plan_loader as load
from weaklink.harness.runner.isolation import patience
from weaklink.harness.runner.plan_loader import Flags
from weaklink.harness.runner.repro_command import run_command
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_result import RunResult

TRIES = 3  # runs that show whether a change of the plan helps
LONG = 120.0  # seconds that are worth a warning
ENOUGH = 45.0  # seconds after which `briefly` begins no further run
OFTEN = "1s"  # between its faults


class Piece(Struct, frozen=True):
    """A run of a plan in which this lie is told; none, where it has no name."""

    plan: Plan
    lie: str = ""


class _Summary(NamedTuple):
    """How a plan responded to a mutation. `may_be_correct`: the plan need not detect it."""

    exit_code: int
    text: str
    may_be_correct: bool = False


class Heard(Struct, frozen=True):
    """What became of a piece: the lie in words, empty where there was no occasion for it; and the
    run's outcome."""

    told: str
    run: RunResult


class Change(Struct, frozen=True):
    """What may help a plan to notice: what to do, in words; the plan with it; and lines of YAML."""

    text: str
    make: Callable[[Plan], Plan]
    lines: tuple[str, ...] = ()


def _workload(**options: Any) -> Change:
    def make(plan: Plan) -> Plan:
        load = plan.workload
        return replace(plan, workload=Named(load.name, {**load.options, **options}))

    text = ", ".join(f"{name}: {value}" for name, value in options.items())
    return Change(f"write `{text}` under `workload`", make)


def _killing(plan: Plan) -> Plan:
    fault = Named("kill", {"targets": "all", "interval": "4s"})
    return replace(
        plan, nemesis=(fault,), thresholds=replace(plan.thresholds, min_ok_ops_during_faults=0)
    )


READ_MORE = (_workload(read_ratio=0.5), _workload(read_ratio=0.8, keys=2))
KILL = Change(
    "add a plan in which all nodes go down at once",
    _killing,
    (
        "nemesis: [{fault: kill, targets: all, interval: 4s}]",
        "thresholds: {min_ok_ops_during_faults: 0}",
    ),
)
CHANGES: Mapping[str, Sequence[Change]] = {
    "dropped": READ_MORE,
    "old": READ_MORE,
    "twice": READ_MORE,
    "half": (_workload(max_txn_length=4),),
    "forgotten": (KILL,),
}


def doubt(names: Sequence[str], flags: Flags, *, seeds: int, hands: Hands) -> int:
    """Tell each lie in `seeds` runs of each plan, and say which were noticed. The exit code is 1 if
    one was missed that breaks a promise. Raises UserError."""
    plans = load.load_runnable(names, flags)
    return worst_across([_Doubt(plan, flags, hands).all(seeds) for plan in plans])


def briefly(name: str, flags: Flags) -> None:
    """Tell each lie in one short run, all in a minute, and say which were noticed."""
    (plan,) = load.load_runnable([name], flags)
    faults = [
        fault
        if fault.options.keys() & {"at", "trigger"}
        else Named(fault.name, {**fault.options, "interval": OFTEN})
        for fault in plan.nemesis
    ]
    plan = replace(plan, nemesis=tuple(faults), time_limit=4 * SECOND, recovery_time=0)
    _Doubt(plan, flags, HERE).once()


class _Doubt:
    """What one plan notices."""

    def __init__(self, plan: Plan, flags: Flags, hands: Hands) -> None:
        if wrong := [name for name, verdict in plan.expect.items() if verdict != Verdict.VALID]:
            what = f"it expects {wrong[0]} to be {plan.expect[wrong[0]]}, lies or not"
            raise UserError(f"{plan.path or plan.name}: {what}")
        self._plan, self._flags, self._hands = plan, flags, hands
        load = components.build_workload(plan)
        self._checks, self._does = load.checkers, load.asks or load.needs
        self._acts = build.test(plan).setup.nemesis.needs
        self._trouble = ""  # what went wrong where nobody lied

    def all(self, seeds: int) -> int:
        """Every lie with so many seeds; the exit code."""
        begun = time.monotonic()
        say(f"{self._plan.name}: would it notice if the system lied, once in a run?")
        plans = [replace(self._plan, seed=self._plan.seed + i) for i in range(seeds)]
        sound = self._sound(plans)
        if not sound:
            what = f"it does not come out as expected even where nobody lies: {self._trouble}"
            raise UserError(f"{what}\n{run_command(self._plan, self._flags)}")
        if len(sound) < seeds:
            left = several(seeds - len(sound), "seed")
            say(f"  ({left} left out, which failed without a lie: {self._trouble})")
        if (takes := (time.monotonic() - begun) * len(LIES)) > LONG:
            shorter = f"; --seeds {TRIES} is quicker" if seeds > TRIES else ""
            say_progress(f"this takes some {takes / 60:.0f} minutes{shorter}", err=True)
        return worst_across([self._ask(lie, sound) for lie in LIES])

    def once(self) -> None:
        """Every lie once, as long as there is time, and without faults where it takes none."""
        begun = time.monotonic()
        for lie, kind in LIES.items():
            if time.monotonic() - begun > ENOUGH:
                return
            takes_faults = not kind.fits(self._does, ()) and kind.fits(self._does, self._acts)
            plan = self._plan if takes_faults else replace(self._plan, nemesis=())
            if takes_faults and not self._sound([plan]):
                _say(lie, f"not known: faults alone are too much for it: {self._trouble}")
            else:
                _say(lie, self._summary(lie, self._tell(lie, [plan])).text)

    def _tell(self, lie: str, plans: Sequence[Plan]) -> list[Heard]:
        """What became of a lie in runs of the plan; no run, where there can be no occasion."""
        if not LIES[lie].fits(self._does, self._acts):
            return []
        return self._runs([Piece(plan, lie) for plan in plans])

    def _ask(self, lie: str, plans: Sequence[Plan]) -> int:
        """Tell a lie in these runs, say what came of it, and what would help; the exit code."""
        heard = self._tell(lie, plans[:TRIES])
        if any(one.told for one in heard):
            heard += self._tell(lie, plans[TRIES:])
        code, text, may_be_correct = self._summary(lie, heard)
        noticed = sum(one.run.exit == EXIT_WRONG for one in heard if one.told)
        is_weak = 2 * noticed <= len(heard) and not may_be_correct
        helps = self._what_helps(lie, plans[:TRIES]) if is_weak else ()
        if helps and not any(one.told for one in heard):
            text = f"MISSED: {LIES[lie].lacks}"
        _say(lie, text)
        for line in helps:
            say(f"    {line}")
        if not helps and code == EXIT_WRONG:
            example = next(one.told for one in heard if one.told)
            say(f"    such as: {example}")
        return EXIT_WRONG if helps and not noticed else code

    def _summary(self, lie: str, heard: Sequence[Heard]) -> _Summary:
        """Summarize whether the plan detected a mutation."""
        told = [one.run for one in heard if one.told]
        exits = Counter(run.exit for run in told)
        if not told:
            return _Summary(EXIT_OK, f"{'no occasion' if heard else 'not here'}: {LIES[lie].lacks}")
        if noticed := exits[EXIT_WRONG]:
            by = Counter(name for run in told for name, it in run.results.items() if it.exit == 1)
            rest = len(heard) - len(told)
            rarely = f" (no occasion in {several(rest, 'run')})" if rest else ""
            check = by.most_common(1)[0][0]
            return _Summary(EXIT_OK, f"noticed{_share(noticed, told)}, by `{check}`{rarely}")
        if why := why_legal(self._checks, self._plan.workload.options, lie):
            return _Summary(EXIT_OK, f"allowed: {why}", may_be_correct=True)
        if exits[EXIT_OK] and lie == "twice" and not self._checks:  # but promises of one's own
            return _Summary(
                EXIT_OK,
                "not noticed, which is right if the system knows a request again",
                may_be_correct=True,
            )
        if exits[EXIT_OK]:
            return _Summary(EXIT_WRONG, f"MISSED{_share(exits[EXIT_OK], told)}")
        return _Summary(EXIT_UNKNOWN, f"not known: {_why(told[0])}")

    def _what_helps(self, lie: str, plans: Sequence[Plan]) -> Sequence[str]:
        """What to change so that most of these runs notice, line by line; none where nothing that
        is tried helps."""
        for change in CHANGES[lie]:
            better = [change.make(plan) for plan in plans]
            if not build.is_runnable(better[0]) or not (sound := self._sound(better)):
                continue
            heard = self._runs([Piece(plan, lie) for plan in sound])
            noticed = sum(one.run.exit == EXIT_WRONG for one in heard if one.told)
            if 2 * noticed > len(plans):
                text = f"{change.text}: then {noticed} of {len(heard)} are noticed"
                return text, *(f"  {line}" for line in change.lines)
        return ()

    def _sound(self, plans: Sequence[Plan]) -> list[Plan]:
        """The plans that come out as they expect where nobody lies."""
        heard = self._runs([Piece(plan) for plan in plans])
        self._trouble = next((one.run.headline for one in heard if one.run.failure), "")
        return [plan for plan, one in zip(plans, heard, strict=True) if one.run.exit == EXIT_OK]

    def _runs(self, work: Sequence[Piece]) -> list[Heard]:
        """What became of each piece."""
        if not work:
            return []
        done: dict[int, Heard] = {}
        jobs = min(len(work), self._hands.at_a_time([self._plan]))
        carried_out = self._hands.carry_out(partial(_do, self._flags), work, jobs, _patience)
        with counted(work[0].lie or "no lie", "runs done") as shown:
            for place, piece, came in carried_out:
                if isinstance(came, InfrastructureError):
                    came = Heard("", outcome_of(came, piece.plan, ""))
                done[place] = came
                shown.update(len(done), len(work))
        return [done[place] for place in range(len(work))]


def _do(flags: Flags, piece: Piece) -> Heard:
    """Run a piece, and keep nothing of it."""
    plan, lie = piece.plan, None
    if piece.lie:
        system = plan_info.system_of(plan)
        known = system.client_settings.read_operations if isinstance(system, ExternalSystem) else ()
        own = asking(plan.workload.options.get("operations", {}))
        lie = LIES[piece.lie](plan, own.union(known))
    command = run_command(plan, flags)
    run = attempt(
        plan, RunOptions(results=flags.results, command=command, retention=Retention.NONE, hook=lie)
    )
    return Heard(lie.effect if lie else "", replace(run, situations=frozenset()))


def _patience(piece: Piece) -> float:
    return patience(piece.plan)


def _share(some: int, told: Sequence[RunResult]) -> str:
    """How many of the runs in which a lie was told; nothing of a single one."""
    return f" {some} of {len(told)}" if len(told) > 1 else ""


def _why(run: RunResult) -> str:
    """Why nobody knows what came of a run."""
    causes = [it.cause for it in run.results.values() if it.exit == EXIT_UNKNOWN and it.cause]
    return str(next(filter(None, (*causes, run.error, *run.notes)), "nobody knows why"))


def _say(lie: str, text: str) -> None:
    width = max(len(it.words) for it in LIES.values())
    say(f"  {LIES[lie].words:<{width}}  {text}")
