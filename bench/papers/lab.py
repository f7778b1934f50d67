"""The lab: where a claim's plans are run, simulated or live, and its plots are kept.

Here is also what a claim is, and what the history of a run shows for it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver import Ending
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.system import StateMachineSystem
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import Call, History, load_jsonl
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS, OK, Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import build
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.run import check_all, run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.run_result import Judged, judge
from weaklink.papers.trace import Trace, Traced

ROOT = Path(__file__).resolve().parents[2]
PLANS = ROOT / "bench" / "papers" / "plans"


class Run(Struct, frozen=True):
    """A run with all that came of it. `trace` is empty unless it was asked for."""

    plan: Plan
    history: History
    judged: Mapping[str, Judged]
    figures: Mapping[str, Any]
    trace: Trace
    folder: Path | None = None

    def verdict(self, checker: str) -> str:
        """The verdict of this checker."""
        return self.judged[checker].verdict

    @property
    def violated(self) -> str:
        """The invariant that was broken, "" for none."""
        judgement = self.judged.get("invariants")
        return (
            ""
            if judgement is None or judgement.verdict == Verdict.VALID
            else judgement.cause or "broken"
        )

    def ok(self, *fs: str, since: Nanos = 0, until: Nanos | None = None) -> list[Call]:
        """The clients' ok operations of these kinds (of all where none is named), begun from
        `since` until `until`."""
        return [
            call
            for call in self.history.calls
            if call.completion is not None
            and call.completion.type == OK
            and (not fs or call.invoke.f in fs)
            and call.invoke.time >= since
            and (until is None or call.invoke.time < until)
        ]


class Lab:
    """Runs the plans of one claim. Its plots go to `folder`, its live runs to `kept`."""

    def __init__(self, folder: Path, kept: Path) -> None:
        self.folder = folder
        self.kept = kept

    def plan(self, name: str, *sets: str) -> Plan:
        """A bundled plan by its name below plans/, changed as by --set."""
        return load_plan(plan_file(name), sets)

    def run(
        self,
        plan: str | Plan,
        *sets: str,
        seed: int = 1,
        trace: bool = False,
        judged: bool = True,
        ask: NodeId = "",
    ) -> Run:
        """Run it in the simulator. With `judged` false no checker is asked: for runs whose only
        use is their figures; a broken invariant is told all the same. With `ask` clients ask this
        node, where the workload does not say another."""
        loaded = self.plan(plan, *sets) if isinstance(plan, str) else plan
        loaded = replace(loaded, seed=seed, driver=DriverMode.SIM)
        test = build.test(loaded)
        traced, setup = Trace(), test.setup
        if trace:
            assert isinstance(setup.system, StateMachineSystem)
            system = Traced(setup.system, traced.passed.append)
            setup = replace(setup, system=system)
        ops: list[Op] = []
        generator = gen.map(partial(_at, ask), test.generator) if ask else test.generator
        steps = Interpreter(generator, loaded.concurrency, ops.append)
        ending = test.driver.drive(setup, steps, lambda status: None)
        history = History(ops, dumps=ending.dumps)
        results = check_all(test.checkers, history) if judged else {}
        verdicts = {name: judge(name, result, loaded.expect) for name, result in results.items()}
        verdicts["invariants"] = _invariants(ending)
        return Run(loaded, history, verdicts, ending.figures, traced)

    def runs(self, name: str, *sets: str, seeds: Sequence[int]) -> list[Run]:
        """Run a plan once with each seed, and judge each run."""
        plan = self.plan(name, *sets)
        return [self.run(plan, seed=seed) for seed in seeds]

    def live(self, name: str, *sets: str) -> Run:
        """Run it on real processes; the run is kept, with its report."""
        plan = replace(self.plan(name, "driver=live", *sets), name=name.replace("/", "-"))
        started = datetime.now().astimezone()
        outcome = run_plan(plan, RunOptions(results=self.kept, started=started))
        assert outcome.folder is not None
        history = load_jsonl(outcome.folder / "history.jsonl")
        return Run(plan, history, outcome.results, outcome.figures, Trace(), outcome.folder)


def _at(node: NodeId, op: Op) -> Op:
    return replace(op, node=node) if op.process != NEMESIS and op.node is UNSET else op


def _invariants(ending: Ending) -> Judged:
    verdict = Verdict.VALID if ending.violation is None else Verdict.INVALID
    checked = {"checked": ending.figures.get("invariants_checked", 0)}
    return Judged(verdict, Verdict.VALID, str(ending.violation or "") or None, checked)


# How a figure was obtained
COUNT = "exact count"  # of messages, requests, answers: no clock is in it
SIMULATION = "simulation"  # of the real nodes; the times that were put in are in the plan
SERVICE = "simulation with service times"  # a stated cost for each kind of message at a node
LIVE = "live"  # real processes on this machine
HOWS = (COUNT, SIMULATION, SERVICE, LIVE)

LECTURE, FIGURE = "lecture", "figure"


class Measurement(Struct, frozen=True):
    """What was measured. `paper` and `ours` are texts for the table; `holds` whether ours is what
    the source says, within what the row says it allows. `note` says what was put in (calibrated),
    what is counted and what differs. `plots` are names of files in the lab's folder. `data` has the
    figures themselves, to be kept beside the table."""

    paper: str
    ours: str
    how: str
    holds: bool
    note: str = ""
    plots: tuple[str, ...] = ()
    data: Any = None


class Claim(Struct, frozen=True):
    """One row. `source` is the paper and section, `says` the claim in a sentence; `plans` are the
    plans that `measure` runs, by their names below plans/. One that is `live` starts real processes
    and is measured alone."""

    name: str
    kind: str
    source: str
    says: str
    plans: tuple[str, ...]
    measure: Callable[[Lab], Measurement]
    live: bool = False


class Row(Struct, frozen=True):
    """A claim with what came of it. `broke` says why nothing was found, "" where something was."""

    name: str
    kind: str
    source: str
    says: str
    plans: tuple[str, ...]
    found: Measurement | None
    broke: str = ""
    took_s: float = 0.0
    cpu_s: float = 0.0  # of its process, without the nodes of a live row

    @property
    def holds(self) -> bool:
        """Whether it was measured, and came out as the source has it."""
        return self.found is not None and self.found.holds


def row(claim: Claim, found: Measurement | None, broke: str = "", took_s: float = 0.0) -> Row:
    """The row of a claim."""
    return Row(
        claim.name,
        claim.kind,
        claim.source,
        claim.says,
        claim.plans,
        found,
        broke,
        round(took_s, 1),
    )


def stale(run: Run) -> list[Call]:
    """The ok reads that were answered from a state older than a write of the same key that had been
    acknowledged before the read was begun.

    Older is by `position`: of a write its place in the order, of a read that of the state it was
    read from. Both are a key's version, a log's index or a zxid, as the system has it.
    """
    newest: dict[Any, Any] = {}  # by key: the last acknowledged write's position
    begun: dict[Any, Any] = {}  # by process: what `newest` was when its read was invoked
    stale_reads: list[Call] = []
    for op in run.history.ops:
        if not isinstance(op.process, int):
            continue
        if op.type == "invoke":
            begun[op.process] = (op, newest.get(op.key))
        elif op.type == OK:
            invoked, least = begun[op.process]
            if op.f != "read":
                newest[op.key] = max(op.position, newest.get(op.key, op.position))
            elif least is not None and op.position < least:
                stale_reads.append(Call(invoked, op))
    return stale_reads


def all_say(runs: Sequence[Run], checker: str, verdict: str = Verdict.VALID) -> bool:
    """Whether this checker has this verdict on each, and no invariant was broken."""
    return all(run.verdict(checker) == verdict and not run.violated for run in runs)


def count(runs: Iterable[Run], *fs: str) -> int:
    """The number of ok operations of these kinds in all runs."""
    return sum(len(run.ok(*fs)) for run in runs)


def total(runs: Iterable[Run], checker: str, name: str) -> int:
    """The sum of one of a checker's figures over all runs."""
    return sum(int(run.judged[checker].data[name]) for run in runs)


def answered_by(run: Run) -> Counter[str]:
    """How many reads each node of a chain answered, in a run that was traced, whichever node was
    asked."""
    reads = set()
    counts: Counter[str] = Counter()
    for event in run.trace.passed:
        if event.kind == "Request" and event.source[0] == "c" and event.message.f == "read":
            reads.add((event.message.client, event.message.id))
        elif (
            event.kind == "Reply"
            and not event.was_sent
            and (event.target, event.message.id) in reads
        ):
            reads.discard((event.target, event.message.id))
            counts[event.source] += 1
    return counts


def first_caught(lab: Lab, plan: str, planted: str, checker: str, most: int = 40) -> int:
    """The first seed with which this checker accuses a planted bug; 0 if none of `most` does."""
    with_bug = lab.plan(plan, planted)
    seeds = range(1, most + 1)
    return next(
        (s for s in seeds if lab.run(with_bug, seed=s).verdict(checker) == Verdict.INVALID), 0
    )


def listed(numbers: Iterable[object]) -> str:
    """The numbers as text, separated by commas."""
    return ", ".join(map(str, numbers))


class Window(Struct, frozen=True):
    """From `since` to `until`, ns since the run's start: long enough after it for every queue to
    be as long as it will be."""

    since: Nanos
    until: Nanos

    @property
    def seconds(self) -> float:
        """The window's length in seconds."""
        return (self.until - self.since) / SECOND


Kinds = str | Sequence[str]  # one f, or several; "" is all


def answered(run: Run, f: Kinds, window: Window) -> list[Call]:
    """The operations f whose ok came in this window."""
    fs = (f,) if isinstance(f, str) else f
    return [
        call
        for call in run.history.calls
        if call.completion is not None
        and call.completion.type == OK
        and (f == "" or call.invoke.f in fs)
        and window.since <= call.completion.time < window.until
    ]


def per_second(run: Run, f: Kinds, window: Window) -> float:
    """The number of ok operations a second in a window."""
    return len(answered(run, f, window)) / window.seconds


def series(run: Run, f: Kinds, every: Nanos, until: Nanos) -> list[tuple[float, float]]:
    """(seconds, operations f a second) for each `every` ns, at its middle."""
    counts = [0] * (until // every)
    for call in answered(run, f, Window(0, until // every * every)):
        assert call.completion is not None
        counts[call.completion.time // every] += 1
    return [((i + 0.5) * every / SECOND, n * SECOND / every) for i, n in enumerate(counts)]


def longest_silence(run: Run, f: Kinds, window: Window) -> float:
    """The longest time in ms of this window in which no f was answered ok."""
    times = [call.completion.time for call in answered(run, f, window)]  # type: ignore[union-attr]
    ends = [window.since, *sorted(times), window.until]
    return max(b - a for a, b in pairwise(ends)) / MS


def median_ms(calls: list[Call]) -> float:
    """The median latency in ms; nan where there is none."""
    lasted: list[Any] = [
        call.completion.time - call.invoke.time for call in calls if call.completion is not None
    ]
    return median(lasted) / MS if lasted else float("nan")


def plan_file(name: str) -> Path:
    """Return the path of a paper reproduction plan, or else of the bundled plan with this name."""
    path = PLANS / f"{name}.yaml"
    return path if path.exists() else bundled_plan(name)
