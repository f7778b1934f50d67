"""The shrinker minimizes a plan while preserving its failure."""

from __future__ import annotations

import time
from collections.abc import Mapping
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from bench.bugs.search import run_trial
from tests.support.shrinking import make_shrinker, shrink_run
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import omit_settings
from weaklink.harness.cli.main import main
from weaklink.harness.executors.execution import run_catching_errors
from weaklink.harness.history.history import History
from weaklink.harness.history.op import invoke
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.outcomes import failure_signatures
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.random_plans.system_settings import find_thresholds
from weaklink.harness.search.shrink import profiles, saved_run
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.explicit_ops import make_ops_explicit
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.shrinker import Goal, Shrinker, Stage
from weaklink.harness.search.shrink.trials import TrialRunner, locate_failure

FAULTS = [
    {
        "fault": "partition",
        "targets": {"one_of": ["one", "one-way", "majorities-ring"]},
        "interval": "1s",
    },
    {"fault": "kill", "targets": "leader", "interval": "2s"},
    {"fault": "packet", "links": [["n1", "n2"]], "loss": 0.5, "interval": "2s"},
    {"fault": "packet", "targets": "n3", "delay": "5ms", "interval": "3s"},
]


def run_and_load_history(plan: Plan, directory: Path) -> History:
    result = run_plan(plan, RunOptions(results_dir=directory, retention=Retention.HISTORIES))
    assert result.directory is not None
    return load_run(result.directory).history


def applied_faults(history: History) -> list[tuple[str, str, int]]:
    """Return `(kind, shape, request time in ms)` for each applied fault, in time order."""
    requested_at: dict[str, int] = {}
    applied = []
    for op in history.ops:
        if op.process == "nemesis" and "state" not in op.value:
            requested_at[op.value["package"]] = op.time // 1_000_000
        elif op.process == "nemesis" and op.value["state"] == "installed":
            name = op.value.get("package") or op.value["fault"]
            applied.append((op.value["fault"], op.value["description"], requested_at[name]))
    return sorted(applied, key=lambda fault: fault[2])


@pytest.mark.slow
def test_explicit_fault_schedule_reproduces_the_client_history(tmp_path: Path) -> None:
    """Shrinking would lose a rare failure if the explicit schedule changed the run."""
    plan = load_plan(
        {
            "system": "raft",
            "workload": "register",
            "nemesis": FAULTS,
            "time_limit": "9s",
            "rate": 50,
        }
    )
    first = run_and_load_history(plan, tmp_path)
    faults = extract_applied_faults(plan, first)
    assert len(faults) == len(applied_faults(first)) > 6
    assert {"drops"} & {word for _, shape, _ in applied_faults(first) for word in shape.split()}
    replayed = run_and_load_history(replace(plan, nemesis=faults), tmp_path)
    client_ops = [
        [op for op in history.ops if isinstance(op.process, int) and op.time < 9 * SECOND]
        for history in (first, replayed)
    ]
    assert applied_faults(replayed) == applied_faults(first)
    summaries = [[(op.time, op.process, op.type, op.value) for op in ops] for ops in client_ops]
    assert summaries[0] == summaries[1] and len(summaries[0]) > 500


def start_shrinking(plan: Plan) -> tuple[FailingRun, TrialRunner]:
    """Run a failing plan, and return the run and a runner that looks for the same failure."""
    captured: list[tuple[History, Mapping[str, CheckResult]]] = []
    result = run_plan(plan, RunOptions(on_checked=lambda *args: captured.append(args)))
    signature = failure_signatures(result.results)[0]
    first = locate_failure(plan, *captured[0], result.metrics, signature)
    return first, TrialRunner(signature, plan.expect, plan, timeout_s=600)


def run_history(plan: Plan) -> History:
    captured: list[History] = []
    run_plan(plan, RunOptions(on_checked=lambda history, _: captured.append(history)))
    return captured[0]


def find_failing_plan(bug: str, workload: str) -> Plan:
    """Return a failing Raft plan with leader partitions and irrelevant packet delays."""
    faults = [
        {
            "fault": "partition",
            "targets": "leader",
            "at": "1s",
            "duration": "1s",
            "every": "1500ms",
        },
        {"fault": "packet", "targets": "n3", "delay": "2ms", "interval": "500ms"},
    ]
    plan: dict[str, Any] = {
        "system": {"name": "raft", "bug": bug},
        "workload": workload,
        "nemesis": faults,
    }
    plan |= {"time_limit": "4s", "recovery_time": "1s", "rate": 80}
    plan["driver_options"] = {"invariants": False}  # They would stop the run at its first read.
    plans = (load_plan(plan | {"seed": seed}) for seed in range(20))
    return next(plan for plan in plans if run_trial(plan, plan.seed, 0, 0).failed_check)


@pytest.mark.parametrize(
    ("bug", "workload"), [("reads-without-round", "cas-register"), ("txn-reads-apart", "bank")]
)
@pytest.mark.slow
def test_shrinking_removes_faults_and_ops_without_a_false_positive(bug: str, workload: str) -> None:
    """The shrunk plan lists full operations for cas-register, but only times for bank."""
    first, runner = start_shrinking(find_failing_plan(bug, workload))
    minimal = shrink_run(first, runner.run_once, lambda: runner.run_count / 145)
    assert first.fault_count > 4 and first.op_count > 100
    assert minimal.fault_count <= 1 and minimal.op_count <= 20
    plan = load_plan(yaml.safe_load(dump_plan(minimal.plan)))
    assert plan.ops and bool(plan.ops[0].f) == (workload == "cas-register")
    # Guarantees may depend on the options. The shrinker may only lower a threshold.
    lowered = find_thresholds(ResolvedPlan(first.plan))
    assert omit_settings(plan.system, list(lowered)) == first.plan.system
    assert plan.recovery_time == first.plan.recovery_time
    replayed = runner.run_once(plan)
    assert replayed and (replayed.fault_count, replayed.op_count) == (
        minimal.fault_count,
        minimal.op_count,
    )
    correct = run_plan(replace(plan, system=ComponentSpec("raft")))
    assert correct.exit_code == 0, correct.summary


@pytest.mark.parametrize("workload", ["cas-register", "bank"])
@pytest.mark.slow
def test_listed_operations_give_the_same_history(workload: str) -> None:
    plan = {"system": "raft", "workload": workload, "nemesis": FAULTS, "rate": 50}
    first = load_plan(plan | {"time_limit": "3s", "recovery_time": 0})
    history = run_history(first)
    listed = make_ops_explicit(FailingRun(first, history, 0))
    assert listed is not None
    replayed = run_history(load_plan(yaml.safe_load(dump_plan(listed))))
    before, after = (
        [
            (op.time, op.process, op.type, op.f)
            for op in recorded
            if op.is_client and op.time < 3 * SECOND
        ]
        for recorded in (history, replayed)
    )
    assert before == after and len(before) > 100


@pytest.mark.slow
def test_lowering_a_threshold_reduces_the_operations_needed() -> None:
    """The bug needs a snapshot, which takes 60 entries unless the setting is lowered."""
    system = {"name": "raft", "bug": "image-forgets-vote", "snapshot_every": 60}
    kill = {"fault": "kill", "targets": "all", "at": "1500ms", "duration": "50ms", "every": "700ms"}
    plan = {"system": system, "workload": "kv", "nemesis": [kill], "rate": 150}
    first, runner = start_shrinking(load_plan(plan | {"time_limit": "3s", "recovery_time": "1s"}))
    minimal = shrink_run(first, runner.run_once, lambda: runner.run_count / 145)
    assert minimal.plan.system.options["snapshot_every"] < 60 and minimal.op_count < 40


def test_busy_client_does_not_block_other_clients() -> None:
    ops = [
        {"at": "1s", "client": n, "f": "write", "key": 1, "value": v}
        for v, n in enumerate((0, 0, 1))
    ]
    plan = {"system": "toy", "workload": "register", "time_limit": "2s", "ops": ops}
    *writes, last = (call.invoke for call in run_history(load_plan(plan)).calls)
    assert [(op.value, op.time == SECOND) for op in writes] == [(0, True), (2, True), (1, False)]
    assert last.f == "read"  # The only final read.


@pytest.mark.parametrize(
    ("workload", "op", "message"),
    [
        ("register", "{at: 1s, f: read}", "ops.0.client: "),
        ("register", "{at: soon}", "ops.0.at: "),
        ("register", "{at: 1s, clint: 0}", "ops.0.clint: unknown key"),
        ("register", "{at: 1s, client: 0, f: cas}", "'register' has no operation 'cas'"),
        ("register", "{at: 1s, client: 10, f: read}", "ops.0.client: "),
        ("register", "{at: 1s, client: 0, f: read, node: n9}", "there is no node 'n9'"),
        (
            "register",
            "{at: 1s}, {at: 2s, client: 0, f: read}",
            "every entry must name its operation",
        ),
        ("register", "{at: 1s, client: 0, f: read, key: [1]}", "ops.0.key: "),
        ("cas-register", "{at: 1s, client: 0, f: cas, value: 3}", "expected .old, new."),
        ("append", "{at: 1s, client: 0, f: txn, value: [1]}", "value: expected micro-operations"),
        ("bank", "{at: 1s, client: 0, f: read}", "list only their start times"),
    ],
)
def test_invalid_listed_operations_are_rejected(workload: str, op: str, message: str) -> None:
    with pytest.raises(PlanError, match=message):
        load_plan({"system": "raft", "workload": workload}, [f"ops=[{op}]"])


@pytest.mark.slow
@pytest.mark.parametrize(("faults", "ops"), [(3, 1), (0, 11)])
def test_candidate_with_more_faults_or_operations_is_rejected(faults: int, ops: int) -> None:
    """This holds even if the candidate is much smaller in the other dimension."""

    def run(plan: Plan, faults: int, ops: int) -> FailingRun:
        reads = [replace(invoke("read", process=n, time=n), index=n) for n in range(ops)]
        return FailingRun(plan, History(reads), faults)

    first = run(load_plan({"system": "toy", "workload": "register"}), 2, 10)
    polls = count()
    assert (
        shrink_run(first, lambda plan: run(plan, faults, ops), lambda: next(polls) / 200) is first
    )


def test_candidate_that_hangs_does_not_reproduce_the_failure(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        "weaklink.harness.search.shrink.trials.run_plan", lambda *_, **__: time.sleep(600)
    )
    plan = load_plan({"system": "toy", "workload": "register"})
    assert TrialRunner("", {}, plan, timeout_s=0.1).run_once(plan) is None


@pytest.mark.slow
def test_plan_is_unchanged_if_the_final_run_is_larger(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    in_process_runs: None,
) -> None:
    """This can happen with the live driver, whose runs are nondeterministic."""
    monkeypatch.chdir(tmp_path)
    assert main(["run", "toy-split-brain", "--time-limit", "6s"]) == 0
    monkeypatch.setattr(
        saved_run,
        "run_catching_errors",
        lambda plan, **kwargs: run_catching_errors(
            replace(plan, ops=None, time_limit=8 * SECOND), **kwargs
        ),
    )
    assert main(["shrink", "latest", "--max-time", "1ms"]) == 0
    assert "time ran out after" in capsys.readouterr().out
    (directory,) = tmp_path.glob("results/toy-split-brain/2*")
    assert (
        not (directory / "shrunk.yaml").exists() and Path("results/latest").resolve() == directory
    )


@pytest.mark.slow
def test_earlier_shrunk_plan_is_kept_if_a_new_one_does_not_fail_as_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["run", "toy-split-brain", "--time-limit", "6s"]) == 0
    directory = Path("results/latest").resolve()
    earlier = (directory / "plan.yaml").read_text()
    (directory / "shrunk.yaml").write_text(earlier)
    monkeypatch.setattr(
        saved_run,
        "run_catching_errors",
        lambda plan, **kwargs: run_catching_errors(replace(plan, nemesis=()), **kwargs),
    )
    result = saved_run.shrink_saved_run(directory, MS, tmp_path / "results")
    assert isinstance(result, saved_run.NoSmallerPlan) and result.reason
    assert (directory / "shrunk.yaml").read_text() == earlier


@pytest.mark.slow
def test_rate_counts_the_runs_that_used_up_the_time_to_measure_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None
) -> None:
    """Each run takes a second here, and the search for a small plan has one candidate."""
    monkeypatch.chdir(tmp_path)
    assert main(["run", "toy-split-brain", "--time-limit", "6s"]) == 0
    trials: list[Plan] = []
    run_once = TrialRunner.run_once

    def fail_always(runner: TrialRunner, plan: Plan) -> FailingRun | None:
        trials.append(plan)
        return run_once(runner, replace(plan, seed=trials[0].seed))

    def change_description(shrinker: Shrinker) -> None:
        assert shrinker.try_plans(replace(shrinker.current.plan, description="new"))

    monkeypatch.setattr(TrialRunner, "run_once", fail_always)
    monkeypatch.setattr(saved_run, "_start_stopwatch", lambda *_: lambda: len(trials))
    monkeypatch.setattr(
        profiles, "_list_timer_stages", lambda *_, **__: [Stage(change_description, 1)]
    )
    result = saved_run.shrink_saved_run(Path("results/latest").resolve(), 8 * SECOND, tmp_path)
    assert isinstance(result, saved_run.ShrinkResult)
    with_other_seeds = [plan for plan in trials if plan.seed != trials[0].seed]
    assert result.rate.failed == result.rate.runs == len(with_other_seeds) > 1


@pytest.mark.slow
def test_shrunk_plan_reproduces_the_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    # The plan expects an anomaly.
    assert main(["run", "toy-split-brain", "--time-limit", "6s"]) == 0
    assert main(["shrink", "latest", "--max-time", "2s"]) == 0
    output = capsys.readouterr().out
    assert ": shrinking the plan for up to 2 s" in output and "DOES NOT fail" not in output
    (path,) = tmp_path.glob("results/toy-split-brain/*/shrunk.yaml")
    assert main(["run", str(path)]) == 0
    assert main(["run", "toy-split-brain", "--set", "nemesis=[]", "--time-limit", "5s"]) == 1
    assert main(["shrink", "latest"]) == 254
    assert "no check of this run is invalid" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("driver", "elapsed_s", "expected_s"),
    [(DriverKind.SIM, 8, 3), (DriverKind.SIM, 50, 5), (DriverKind.LIVE, 8, 8)],
)
def test_simulated_shrinking_counts_cpu_time_unless_the_machine_is_far_too_slow(
    driver: DriverKind, elapsed_s: int, expected_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    clocks = SimpleNamespace(
        monotonic=iter((100, 100 + elapsed_s)).__next__, process_time=iter((20, 23)).__next__
    )
    monkeypatch.setattr(saved_run, "time", clocks)
    assert saved_run._start_stopwatch(driver, max_slowdown=10)() == expected_s


def test_trial_must_fail_with_the_recovery_phase_too() -> None:
    """Without that phase, the final reads start earlier, and may break an invariant only then."""
    plan = load_plan({"system": "toy", "workload": "register"})
    failure = FailingRun(plan, History([]), 0, failure_time=1)
    assert not make_shrinker(failure, lambda tried: None if tried == plan else failure).try_plans(
        plan
    )
    assert make_shrinker(failure, lambda tried: failure).try_plans(plan)


def run_stages(*stages: tuple[float, int, Goal]) -> tuple[list[int], set[Goal]]:
    """Run stages with these shares and numbers of candidates, in the time for 100 runs.

    Return the number of runs of each, and the goals that they missed.
    """
    plan = load_plan({"system": "toy", "workload": "register"})
    original = FailingRun(plan, History([]), 0)
    seeds: list[int] = []

    def make_stage(seed: int, share: float, candidates: int, goal: Goal) -> Stage:
        plans = [replace(plan, seed=seed)] * candidates
        return Stage(lambda shrinker: shrinker.try_plans(*plans), share, goal=goal)

    profile = replace(
        profiles.choose_profile(original),
        stages=[make_stage(seed, *stage) for seed, stage in enumerate(stages)],
    )
    shrinker = Shrinker(
        original, profile, lambda plan: seeds.append(plan.seed), lambda: len(seeds) / 100
    )
    shrinker.run_stages()
    return [seeds.count(seed) for seed in range(len(stages))], shrinker.missed_goals


def test_slow_stage_leaves_each_later_one_its_share_of_the_remaining_time() -> None:
    counts, missed = run_stages((0.6, 500, Goal.HEAD_START), (0.25, 500, Goal.SIZE))
    assert (counts, missed) == ([60, 10], {Goal.SIZE})


def test_time_that_a_stage_does_not_need_goes_to_the_later_ones() -> None:
    counts, missed = run_stages((0.6, 20, Goal.SIZE), (0.5, 500, Goal.FREQUENCY))
    assert (counts, missed) == ([20, 40], {Goal.FREQUENCY})


def test_time_has_not_run_out_if_the_last_stage_finishes() -> None:
    assert run_stages((0.1, 500, Goal.HEAD_START), (0.5, 5, Goal.SIZE)) == ([10, 5], set())
