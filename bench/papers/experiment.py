"""The experiment runner, the types that describe claims, and measurements over histories."""

from __future__ import annotations

import shutil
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

from bench.papers.conclusion import ClaimStatus, Conclusion, conclude
from bench.papers.message_trace import MessageTrace, TracedSystem
from weaklink.checker.interface import Verdict
from weaklink.harness import api, generator as gen
from weaklink.harness.analysis.performance import RunPerformance
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build import build
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.check_suite import CheckSuite
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import Call, History, load_jsonl
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS, OK, Op
from weaklink.harness.interfaces.driver import DriverResult
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.harness.interfaces.system import StateMachineSystem
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.matrix_record import PLOT_FILE, CellLabels
from weaklink.harness.results.outcomes import CheckOutcome, compare_with_expected
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

ROOT = Path(__file__).resolve().parents[2]
PLANS_DIR = ROOT / "bench" / "papers" / "plans"
# Every measurement depends on these checks, whatever its claim is about.
RUN_CHECKS = ("invariants", "node-crashes", "faults-applied")
_STATUS_BY_EXIT_CODE = {
    EXIT_OK: ClaimStatus.HOLDS,
    EXIT_FAILED: ClaimStatus.VIOLATED,
    EXIT_UNKNOWN: ClaimStatus.UNKNOWN,
}


class TooFewSamplesError(Exception):
    """Too few operations succeeded for a statistic, so the claim is unknown."""


class ExperimentRun(Struct, frozen=True):
    """A finished run and its results. `trace` is empty unless tracing was requested."""

    plan: Plan
    history: History
    checks: Mapping[str, CheckOutcome]
    metrics: Mapping[str, Any]
    trace: MessageTrace
    directory: Path | None = None

    def verdict(self, checker: str) -> str:
        """Return the verdict of a check, which is unknown if the check did not run."""
        return self.checks[checker].verdict if checker in self.checks else Verdict.UNKNOWN

    def assess(self, checker: str, expected: str = Verdict.VALID) -> Conclusion:
        """Return what a check's verdict means for a claim that predicts `expected`.

        A run without an expected anomaly does not refute that the anomaly is possible.
        """
        verdict = self.verdict(checker)
        outcome = self.checks.get(checker)
        if verdict == expected:
            return Conclusion()
        status = ClaimStatus.VIOLATED if verdict == Verdict.INVALID else ClaimStatus.UNKNOWN
        detail = outcome.message if outcome else "the check did not run"
        if verdict == Verdict.VALID:
            detail = "the expected anomaly did not occur"
        return Conclusion(
            status, f"`{checker}` in {self.plan.name}, seed {self.plan.seed}: {detail}"
        )

    def ok_calls(self, *fs: str, since: Nanos = 0, until: Nanos | None = None) -> list[Call]:
        """Return the ok client calls that were invoked in [`since`, `until`).

        `fs` selects the operations' functions, such as "read". The default is all functions.
        """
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
    """Runs the plans of one claim. Plots go to `plot_dir`, and live runs to `results_dir`.

    Attributes:
        conditions: The results of `RUN_CHECKS` in all runs so far, and of all cells of matrices.
    """

    def __init__(self, plot_dir: Path, results_dir: Path) -> None:
        self.plot_dir = plot_dir
        self.results_dir = results_dir
        self.conditions: list[Conclusion] = []

    def load_plan(self, name: str, *overrides: str) -> Plan:
        """Load a plan by name, and apply overrides in the syntax of `--set`."""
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
        """Run a plan in the simulator.

        Args:
            plan: A plan, or its name.
            *overrides: Overrides in the syntax of `--set`. They apply only to a named plan.
            seed: The run's seed.
            trace: Whether to record all messages.
            check: Whether to run all checkers, or only `RUN_CHECKS`.
            target_node: If not empty, the node for operations that do not name one.
        """
        loaded = self.load_plan(plan, *overrides) if isinstance(plan, str) else plan
        loaded = replace(loaded, seed=seed, driver=DriverMode.SIM)
        built = build.assemble_test(loaded)
        message_trace = MessageTrace()
        config = built.driver_config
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
        checkers = {
            name: checker for name, checker in built.checkers.items() if check or name in RUN_CHECKS
        }
        results = CheckSuite(checkers, history).explain()
        verdicts = {
            name: compare_with_expected(name, result, loaded.expect)
            for name, result in results.items()
        }
        verdicts["invariants"] = _make_invariants_outcome(driver_result)
        return self._record(
            ExperimentRun(loaded, history, verdicts, driver_result.metrics, message_trace)
        )

    def simulate_seeds(
        self, name: str, *overrides: str, seeds: Sequence[int]
    ) -> list[ExperimentRun]:
        """Simulate and check a plan once for each seed."""
        plan = self.load_plan(name, *overrides)
        return [self.simulate(plan, seed=seed) for seed in seeds]

    def run_live(self, name: str, *overrides: str) -> ExperimentRun:
        """Run a plan with real processes, and save the run and its report."""
        plan = replace(self.load_plan(name, "driver=live", *overrides), name=name.replace("/", "-"))
        started = datetime.now().astimezone()
        result = run_plan(plan, RunOptions(results_dir=self.results_dir, started=started))
        assert result.directory is not None
        history = load_jsonl(result.directory / "history.jsonl")
        return self._record(
            ExperimentRun(
                plan, history, result.results, result.metrics, MessageTrace(), result.directory
            )
        )

    def run_matrix(
        self,
        name: str,
        *overrides: str,
        matrix: Mapping[str, Sequence[Any]] | None = None,
        plot: str = "",
    ) -> dict[CellLabels, RunPerformance]:
        """Run a plan's matrix as a user would, and return the figures of each cell.

        The claim holds only if every cell passes. `plot` is the name under which the matrix's plot
        is copied to `plot_dir`. The other arguments are those of `weaklink.run_matrix`.
        """
        result = api.run_matrix(
            find_plan_file(name), *overrides, matrix=matrix, jobs=1, results_dir=self.results_dir
        )
        for run in result.record.runs:
            status = _STATUS_BY_EXIT_CODE.get(run.exit_code, ClaimStatus.ERROR)
            self.conditions.append(Conclusion(status, f"{run.summary} ({run.reproduce})"))
        if plot:
            assert result.directory is not None
            image = (result.directory / PLOT_FILE).with_suffix(".png")
            shutil.copyfile(image, self.plot_dir / plot)
        return {run.cell: run.performance for run in result.record.runs}

    def _record(self, run: ExperimentRun) -> ExperimentRun:
        self.conditions += [run.assess(name) for name in RUN_CHECKS if name in run.checks]
        return run


def _route_to_node(node: NodeId, op: Op) -> Op:
    return replace(op, node=node) if op.process != NEMESIS and op.node is UNSET else op


def _make_invariants_outcome(driver_result: DriverResult) -> CheckOutcome:
    verdict = Verdict.VALID if driver_result.violation is None else Verdict.INVALID
    data = {"checked": driver_result.metrics.get("invariants_checked", 0)}
    return CheckOutcome(verdict, Verdict.VALID, str(driver_result.violation or "") or None, data)


# The values of the dimension `protocol` in plans/experiments.
CHAIN_PROTOCOLS = ("chain", "CRAQ")
QUORUM_PROTOCOLS = ("Raft", "ZooKeeper")
PROTOCOLS = (*CHAIN_PROTOCOLS, *QUORUM_PROTOCOLS)

# Measurement methods.
EXACT_COUNT = "exact count"  # Counts of messages or operations, independent of timing.
SIMULATION = "simulation"  # With the latencies that the plan sets.
SERVICE_TIMES = "simulation with service times"  # Each message type has a processing time.
LIVE = "live"  # Real processes on this machine.
METHODS = (EXACT_COUNT, SIMULATION, SERVICE_TIMES, LIVE)

LECTURE = "lecture"
FIGURE = "figure"


class ClaimMeasurement(Struct, frozen=True):
    """The result of measuring a claim.

    Attributes:
        paper: The source's result, as text for the table.
        ours: The measured result, as text for the table.
        how: The measurement method, one of `METHODS`.
        numbers_agree: Whether the measured numbers match the source, within the claim's tolerance.
        conditions: The verdicts and the evidence on which the claim depends.
        note: An explanation of the calibration, the method and any differences.
        plots: File names in the runner's `plot_dir`.
        data: The raw measurements, which are saved as JSON.
    """

    paper: str
    ours: str
    how: str
    numbers_agree: bool = True
    conditions: tuple[Conclusion, ...] = ()
    note: str = ""
    plots: tuple[str, ...] = ()
    data: Any = None


class PaperClaim(Struct, frozen=True):
    """A claim from a paper or lecture, and the experiment that tests it.

    Attributes:
        name: The claim's name on the command line and in tables.
        kind: `LECTURE` or `FIGURE`.
        source: The paper or lecture, and its section.
        statement: The claim in a sentence.
        plans: The names of the plans that `measure` runs.
        measure: Runs the experiment.
        live: Whether the experiment starts real processes, and must therefore run alone.
    """

    name: str
    kind: str
    source: str
    statement: str
    plans: tuple[str, ...]
    measure: Callable[[ExperimentRunner], ClaimMeasurement]
    live: bool = False


class ClaimRow(Struct, frozen=True):
    """A claim and its result: one row of the table.

    `found` is None if the experiment did not finish.
    """

    name: str
    kind: str
    source: str
    says: str
    plans: tuple[str, ...]
    found: ClaimMeasurement | None
    conclusion: Conclusion
    took_s: float = 0.0
    cpu_s: float = 0.0  # Excludes the node processes of a live experiment.


def make_claim_row(
    claim: PaperClaim, measurement: ClaimMeasurement | None, *conditions: Conclusion
) -> ClaimRow:
    """Conclude a claim from its measurement, if there is one, and from further conditions."""
    conclusion = (
        conclude([*conditions, *measurement.conditions], numbers_agree=measurement.numbers_agree)
        if measurement
        else conclude(conditions)
    )
    return ClaimRow(
        claim.name, claim.kind, claim.source, claim.statement, claim.plans, measurement, conclusion
    )


def find_stale_reads(run: ExperimentRun) -> list[Call]:
    """Return the ok reads that missed a write to their key acknowledged before they began.

    This compares `position`: a write's place in the commit order, and the state that a read
    observed. Depending on the system, it is a key version, a log index or a zxid.
    """
    last_acked: dict[Any, Any] = {}  # By key: the position of the last acknowledged write.
    pending: dict[Any, Any] = {}  # By process: its invocation, and `last_acked` at that time.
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


def expect_verdict(
    runs: Sequence[ExperimentRun], checker: str, verdict: str = Verdict.VALID
) -> Conclusion:
    """Return the condition that `checker` gave `verdict` in every run."""
    return conclude([run.assess(checker, verdict) for run in runs])


def format_verdicts(
    runs: Sequence[ExperimentRun], checker: str, verdict: str = Verdict.VALID
) -> str:
    """Count the runs with `verdict`, and any without a verdict: "9 of 10 runs (1 unknown)"."""
    counts = Counter(run.verdict(checker) for run in runs)
    unknown = f" ({counts[Verdict.UNKNOWN]} unknown)" if counts[Verdict.UNKNOWN] else ""
    return f"{counts[verdict]} of {len(runs)} runs{unknown}"


def count_ok_ops(runs: Iterable[ExperimentRun], *fs: str) -> int:
    """Count the ok operations in all runs, optionally only those with a function in `fs`."""
    return sum(len(run.ok_calls(*fs)) for run in runs)


def sum_metric(runs: Iterable[ExperimentRun], checker: str, metric: str) -> int:
    """Sum one entry of a checker's result data over all runs."""
    return sum(int(run.checks[checker].data[metric]) for run in runs)


def count_reads_by_node(run: ExperimentRun) -> Counter[str]:
    """Count the reads in a traced chain run by the node that sent the reply."""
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
    runner: ExperimentRunner, plan: str, bug_override: str, checker: str, max_seeds: int = 100
) -> int:
    """Return the first seed for which `checker` detects a seeded bug, or 0 if none does.

    Seeds 1 to `max_seeds` are tried. `bug_override` enables the bug, as in "system.bug=NAME".
    """
    # What the bug breaks must not count against the claim.
    runner = ExperimentRunner(runner.plot_dir, runner.results_dir)
    buggy_plan = runner.load_plan(plan, bug_override, "driver_options.invariants=false")
    seeds = range(1, max_seeds + 1)
    return next(
        (
            s
            for s in seeds
            if runner.simulate(buggy_plan, seed=s).verdict(checker) == Verdict.INVALID
        ),
        0,
    )


def format_detection(seed: int) -> str:
    """Describe the result of `find_detecting_seed`."""
    return f"is detected with seed {seed}" if seed else "is not detected"


def join_numbers(numbers: Iterable[object]) -> str:
    """Format numbers as a comma-separated list."""
    return ", ".join(map(str, numbers))


class MeasurementWindow(Struct, frozen=True):
    """The interval [`since`, `until`), in nanoseconds from the start of the run.

    For steady-state measurements, it should begin after queue lengths have stabilized.
    """

    since: Nanos
    until: Nanos

    @property
    def seconds(self) -> float:
        """The window's length in seconds."""
        return (self.until - self.since) / SECOND


OpFunctions = str | Sequence[str]  # One operation function or several; "" selects all.


def select_ok_calls(run: ExperimentRun, f: OpFunctions, window: MeasurementWindow) -> list[Call]:
    """Return the calls of function `f` that completed ok within `window`."""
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
    """Return the rate of ok completions of function `f` within `window`."""
    return len(select_ok_calls(run, f, window)) / window.seconds


def compute_rate_series(
    run: ExperimentRun, f: OpFunctions, bin_width: Nanos, until: Nanos
) -> list[tuple[float, float]]:
    """Return throughput over time as (bin midpoint in seconds, ok operations per second)."""
    counts = [0] * (until // bin_width)
    for call in select_ok_calls(run, f, MeasurementWindow(0, until // bin_width * bin_width)):
        assert call.completion is not None
        counts[call.completion.time // bin_width] += 1
    return [((i + 0.5) * bin_width / SECOND, n * SECOND / bin_width) for i, n in enumerate(counts)]


def longest_gap_ms(run: ExperimentRun, f: OpFunctions, window: MeasurementWindow) -> float:
    """Return the longest interval within `window` without an ok completion of function `f`."""
    times = [call.completion.time for call in select_ok_calls(run, f, window)]  # type: ignore[union-attr]
    boundaries = [window.since, *sorted(times), window.until]
    return max(b - a for a, b in pairwise(boundaries)) / MS


def median_latency_ms(calls: list[Call], min_samples: int = 1) -> float:
    """Return the median latency of the completed calls.

    Raises:
        TooFewSamplesError: If there are fewer than `min_samples`.
    """
    latencies: list[Any] = [
        call.completion.time - call.invoke.time for call in calls if call.completion is not None
    ]
    if len(latencies) < min_samples:
        raise TooFewSamplesError(
            f"a median latency has {len(latencies)} samples, but needs {min_samples}"
        )
    return float(median(latencies) / MS)


def get_p50_ms(performance: RunPerformance, f: str, phase: RunPhase = RunPhase.ALL) -> float:
    """Return the median latency of operation `f`. Raise TooFewSamplesError if there is none."""
    figures = performance.phases.get(phase)
    latency = figures.operations[f].p50_ns if figures else None
    if latency is None:
        raise TooFewSamplesError(f"too few `{f}` requests were served in the phase `{phase}`")
    return latency / MS


def get_throughput(performance: RunPerformance) -> float:
    """Return the successful operations per second of a whole run, without its start-up."""
    return performance.phases[RunPhase.ALL].total.throughput


def find_plan_file(name: str) -> Path:
    """Return the path of a paper reproduction plan, or else of the bundled plan with this name."""
    path = PLANS_DIR / f"{name}.yaml"
    return path if path.exists() else find_bundled_plan(name)
