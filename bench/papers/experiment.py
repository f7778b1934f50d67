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

from bench.papers.message_trace import MessageTrace, TracedSystem
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver import DriverResult
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.system import StateMachineSystem
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import Call, History, load_jsonl
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS, OK, Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import build
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import find_bundled_plan
from weaklink.harness.runner.run import run_checkers, run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.run_result import CheckOutcome, compare_with_expected

ROOT = Path(__file__).resolve().parents[2]
PLANS_DIR = ROOT / "bench" / "papers" / "plans"


class ExperimentRun(Struct, frozen=True):
    """A run with all that came of it. `trace` is empty unless it was asked for."""

    plan: Plan
    history: History
    checks: Mapping[str, CheckOutcome]
    metrics: Mapping[str, Any]
    trace: MessageTrace
    directory: Path | None = None

    def verdict(self, checker: str) -> str:
        """The verdict of this checker."""
        return self.checks[checker].verdict

    @property
    def invariant_violation(self) -> str:
        """The invariant that was broken, "" for none."""
        outcome = self.checks.get("invariants")
        return (
            ""
            if outcome is None or outcome.verdict == Verdict.VALID
            else outcome.message or "broken"
        )

    def ok_calls(self, *fs: str, since: Nanos = 0, until: Nanos | None = None) -> list[Call]:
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


class ExperimentRunner:
    """Runs the plans of one claim. Its plots go to `plot_dir`, its live runs to `results_dir`."""

    def __init__(self, plot_dir: Path, results_dir: Path) -> None:
        self.plot_dir = plot_dir
        self.results_dir = results_dir

    def load_plan(self, name: str, *overrides: str) -> Plan:
        """A bundled plan by its name below plans/, changed as by --set."""
        return load_plan(find_plan_file(name), overrides)

    def simulate(
        self,
        plan: str | Plan,
        *overrides: str,
        seed: int = 1,
        trace: bool = False,
        check: bool = True,
        target_node: NodeId = "",
    ) -> ExperimentRun:
        """Run it in the simulator. With `check` false no checker is asked: for runs whose only
        use is their figures; a broken invariant is told all the same. With `target_node` clients ask this
        node, where the workload does not say another."""
        loaded = self.load_plan(plan, *overrides) if isinstance(plan, str) else plan
        loaded = replace(loaded, seed=seed, driver=DriverMode.SIM)
        built = build.assemble_test(loaded)
        message_trace, config = MessageTrace(), built.driver_config
        if trace:
            assert isinstance(config.system, StateMachineSystem)
            system = TracedSystem(config.system, message_trace.events.append)
            config = replace(config, system=system)
        ops: list[Op] = []
        generator = (
            gen.map(partial(_route_to_node, target_node), built.generator)
            if target_node
            else built.generator
        )
        interpreter = Interpreter(generator, loaded.concurrency, ops.append)
        driver_result = built.driver.drive(config, interpreter, lambda status: None)
        history = History(ops, node_states=driver_result.node_states)
        results = run_checkers(built.checkers, history) if check else {}
        verdicts = {
            name: compare_with_expected(name, result, loaded.expect)
            for name, result in results.items()
        }
        verdicts["invariants"] = _make_invariants_outcome(driver_result)
        return ExperimentRun(loaded, history, verdicts, driver_result.metrics, message_trace)

    def simulate_seeds(
        self, name: str, *overrides: str, seeds: Sequence[int]
    ) -> list[ExperimentRun]:
        """Run a plan once with each seed, and judge each run."""
        plan = self.load_plan(name, *overrides)
        return [self.simulate(plan, seed=seed) for seed in seeds]

    def run_live(self, name: str, *overrides: str) -> ExperimentRun:
        """Run it on real processes; the run is kept, with its report."""
        plan = replace(self.load_plan(name, "driver=live", *overrides), name=name.replace("/", "-"))
        started = datetime.now().astimezone()
        result = run_plan(plan, RunOptions(results_dir=self.results_dir, started=started))
        assert result.directory is not None
        history = load_jsonl(result.directory / "history.jsonl")
        return ExperimentRun(
            plan, history, result.results, result.metrics, MessageTrace(), result.directory
        )


def _route_to_node(node: NodeId, op: Op) -> Op:
    return replace(op, node=node) if op.process != NEMESIS and op.node is UNSET else op


def _make_invariants_outcome(driver_result: DriverResult) -> CheckOutcome:
    verdict = Verdict.VALID if driver_result.violation is None else Verdict.INVALID
    data = {"checked": driver_result.metrics.get("invariants_checked", 0)}
    return CheckOutcome(verdict, Verdict.VALID, str(driver_result.violation or "") or None, data)


# How a figure was obtained
EXACT_COUNT = "exact count"  # of messages, requests, answers: no clock is in it
SIMULATION = "simulation"  # of the real nodes; the times that were put in are in the plan
SERVICE_TIMES = "simulation with service times"  # a stated cost for each kind of message at a node
LIVE = "live"  # real processes on this machine
METHODS = (EXACT_COUNT, SIMULATION, SERVICE_TIMES, LIVE)

LECTURE, FIGURE = "lecture", "figure"


class ClaimMeasurement(Struct, frozen=True):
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


class PaperClaim(Struct, frozen=True):
    """One row. `source` is the paper and section, `statement` the claim in a sentence; `plans` are the
    plans that `measure` runs, by their names below plans/. One that is `live` starts real processes
    and is measured alone."""

    name: str
    kind: str
    source: str
    statement: str
    plans: tuple[str, ...]
    measure: Callable[[ExperimentRunner], ClaimMeasurement]
    live: bool = False


class ClaimRow(Struct, frozen=True):
    """A claim with what came of it. `broke` says why nothing was found, "" where something was."""

    name: str
    kind: str
    source: str
    says: str
    plans: tuple[str, ...]
    found: ClaimMeasurement | None
    broke: str = ""
    took_s: float = 0.0
    cpu_s: float = 0.0  # of its process, without the nodes of a live row

    @property
    def holds(self) -> bool:
        """Whether it was measured, and came out as the source has it."""
        return self.found is not None and self.found.holds


def make_claim_row(
    claim: PaperClaim,
    measurement: ClaimMeasurement | None,
    error: str = "",
    duration_s: float = 0.0,
) -> ClaimRow:
    """The row of a claim."""
    return ClaimRow(
        claim.name,
        claim.kind,
        claim.source,
        claim.statement,
        claim.plans,
        measurement,
        error,
        round(duration_s, 1),
    )


def find_stale_reads(run: ExperimentRun) -> list[Call]:
    """The ok reads that were answered from a state older than a write of the same key that had been
    acknowledged before the read was begun.

    Older is by `position`: of a write its place in the order, of a read that of the state it was
    read from. Both are a key's version, a log's index or a zxid, as the system has it.
    """
    last_acked: dict[Any, Any] = {}  # by key: the last acknowledged write's position
    pending: dict[Any, Any] = {}  # by process: what `newest` was when its read was invoked
    stale_reads: list[Call] = []
    for op in run.history.ops:
        if not isinstance(op.process, int):
            continue
        if op.type == "invoke":
            pending[op.process] = (op, last_acked.get(op.key))
        elif op.type == OK:
            invocation, min_position = pending[op.process]
            if op.f != "read":
                last_acked[op.key] = max(op.position, last_acked.get(op.key, op.position))
            elif min_position is not None and op.position < min_position:
                stale_reads.append(Call(invocation, op))
    return stale_reads


def all_have_verdict(
    runs: Sequence[ExperimentRun], checker: str, verdict: str = Verdict.VALID
) -> bool:
    """Whether this checker has this verdict on each, and no invariant was broken."""
    return all(run.verdict(checker) == verdict and not run.invariant_violation for run in runs)


def count_ok_ops(runs: Iterable[ExperimentRun], *fs: str) -> int:
    """The number of ok operations of these kinds in all runs."""
    return sum(len(run.ok_calls(*fs)) for run in runs)


def sum_metric(runs: Iterable[ExperimentRun], checker: str, metric: str) -> int:
    """The sum of one of a checker's figures over all runs."""
    return sum(int(run.checks[checker].data[metric]) for run in runs)


def count_reads_by_node(run: ExperimentRun) -> Counter[str]:
    """How many reads each node of a chain answered, in a run that was traced, whichever node was
    asked."""
    reads = set()
    counts: Counter[str] = Counter()
    for event in run.trace.events:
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


def find_detecting_seed(
    runner: ExperimentRunner, plan: str, bug_override: str, checker: str, max_seeds: int = 40
) -> int:
    """The first seed with which this checker accuses a planted bug; 0 if none of `max_seeds` does."""
    buggy_plan = runner.load_plan(plan, bug_override)
    seeds = range(1, max_seeds + 1)
    return next(
        (
            s
            for s in seeds
            if runner.simulate(buggy_plan, seed=s).verdict(checker) == Verdict.INVALID
        ),
        0,
    )


def join_numbers(numbers: Iterable[object]) -> str:
    """The numbers as text, separated by commas."""
    return ", ".join(map(str, numbers))


class MeasurementWindow(Struct, frozen=True):
    """From `since` to `until`, ns since the run's start: long enough after it for every queue to
    be as long as it will be."""

    since: Nanos
    until: Nanos

    @property
    def seconds(self) -> float:
        """The window's length in seconds."""
        return (self.until - self.since) / SECOND


OpFunctions = str | Sequence[str]  # one f, or several; "" is all


def select_ok_calls(run: ExperimentRun, f: OpFunctions, window: MeasurementWindow) -> list[Call]:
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


def ops_per_second(run: ExperimentRun, f: OpFunctions, window: MeasurementWindow) -> float:
    """The number of ok operations a second in a window."""
    return len(select_ok_calls(run, f, window)) / window.seconds


def compute_rate_series(
    run: ExperimentRun, f: OpFunctions, bin_width: Nanos, until: Nanos
) -> list[tuple[float, float]]:
    """(seconds, operations f a second) for each `bin_width` ns, at its middle."""
    counts = [0] * (until // bin_width)
    for call in select_ok_calls(run, f, MeasurementWindow(0, until // bin_width * bin_width)):
        assert call.completion is not None
        counts[call.completion.time // bin_width] += 1
    return [((i + 0.5) * bin_width / SECOND, n * SECOND / bin_width) for i, n in enumerate(counts)]


def longest_gap_ms(run: ExperimentRun, f: OpFunctions, window: MeasurementWindow) -> float:
    """The longest time in ms of this window in which no f was answered ok."""
    times = [call.completion.time for call in select_ok_calls(run, f, window)]  # type: ignore[union-attr]
    boundaries = [window.since, *sorted(times), window.until]
    return max(b - a for a, b in pairwise(boundaries)) / MS


def median_latency_ms(calls: list[Call]) -> float:
    """The median latency in ms; nan where there is none."""
    latencies: list[Any] = [
        call.completion.time - call.invoke.time for call in calls if call.completion is not None
    ]
    return median(latencies) / MS if latencies else float("nan")


def find_plan_file(name: str) -> Path:
    """Return the path of a paper reproduction plan, or else of the bundled plan with this name."""
    path = PLANS_DIR / f"{name}.yaml"
    return path if path.exists() else find_bundled_plan(name)
