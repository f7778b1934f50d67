"""Generated live plans follow the measured pace, and stay within what the system declares."""

from __future__ import annotations

import shlex
from contextlib import closing
from pathlib import Path
from random import Random
from statistics import median
from typing import Any

import pytest

import weaklink
from weaklink.harness.analysis.file_kinds import FileDamage, FileKinds, StoredFiles
from weaklink.harness.analysis.recovery_times import RecoveryTimes
from weaklink.harness.analysis.time_use import TimeUse
from weaklink.harness.base.durations import SECOND, parse_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.executors.execution import as_run_result
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.search.api import build_options
from weaklink.harness.search.events import RunFinished
from weaklink.harness.search.fuzz import fuzz_search
from weaklink.harness.search.random_plans import generate_plan
from weaklink.harness.search.random_plans.experience import NO_EXPERIENCE, Experience
from weaklink.harness.search.random_plans.live_schedule import LiveSchedule
from weaklink.harness.search.random_plans.run_size import LiveRunLength
from weaklink.nemesis.catalog import STANDARD_FAULTS
from weaklink.nemesis.scenarios.tolerated_faults import list_maintenance_tasks
from weaklink.nemesis.tolerance import NO_LIMIT, FaultLimit


class UndeclaredStore(ExternalSystem):
    name = "store"
    supports = frozenset({"read", "write"})

    def launch(self, node: Any, addresses: Any, directory: str) -> Any:
        return weaklink.LaunchSpec(("true",))

    async def open_client(self, *arguments: Any, **options: Any) -> Any:
        raise NotImplementedError


class FragileStore(UndeclaredStore):
    capabilities = ExternalCapabilities(
        tolerated_faults={
            "kill": NO_LIMIT,
            "lose-unsynced": FaultLimit(minority_only=True),
            "corrupt-file": FaultLimit(minority_only=True, files=("*.log",), modes=("truncate",)),
        }
    )


def generate(
    system: Any, count: int, experience: Experience = NO_EXPERIENCE, **keys: Any
) -> list[Plan]:
    base = load_plan({"system": system, "workload": "register", "driver": "live", **keys})
    return [generate_plan([base], seed, experience=experience) for seed in range(count)]


def make_experience(*seconds: int) -> Experience:
    return Experience(recovery_times=RecoveryTimes(tuple(time * SECOND for time in seconds)))


def test_outliers_do_not_change_the_failover_time() -> None:
    assert make_experience(0, 3, 3, 3, 500).failover_time == 3 * SECOND


def test_run_length_follows_the_system_and_fits_into_a_short_search() -> None:
    bounds = LiveRunLength()
    assert bounds.choose(make_experience(1)) == bounds.shortest
    assert bounds.choose(make_experience(3)) == 90 * SECOND
    assert bounds.choose(Experience(overheads_s=(10, 10, 55))) == 100 * SECOND
    assert bounds.fit_into(60 * SECOND, 1).choose(make_experience(9)) == 30 * SECOND


@pytest.mark.parametrize(("exit_code", "length_s"), [(0, 160), (1, 60), (2, 60)])
def test_only_slow_runs_that_passed_make_later_ones_longer(exit_code: int, length_s: int) -> None:
    time_use = TimeUse(faults_s=60, recovery_s=40)
    result = RunResult(
        "plan", "", 1, DriverKind.LIVE, "", None, {}, exit_code, 100, 1, "", time_use=time_use
    )
    assert LiveRunLength().choose(NO_EXPERIENCE.with_run(result)) == length_s * SECOND


@pytest.mark.parametrize(("minutes", "length_s"), [(10, 60), (20, 100), (60, 180)])
def test_slow_system_gets_shorter_runs_to_fit_more_of_them(minutes: int, length_s: int) -> None:
    bounds = LiveRunLength().prefer_runs(minutes * 60 * SECOND, 10, 20 * SECOND)
    assert bounds.choose(make_experience(9)) == length_s * SECOND


@pytest.mark.parametrize(("overhead_s", "length_s"), [(20, 80), (50, 50), (90, 50)])
def test_workload_gets_the_time_that_the_overhead_leaves(overhead_s: int, length_s: int) -> None:
    bounds = LiveRunLength().fit_into(600 * SECOND, 6, overhead_s * SECOND)
    assert bounds.longest == length_s * SECOND


@pytest.mark.slow
def test_first_run_of_transactions_has_the_full_rate_and_few_faults() -> None:
    base = load_plan({"system": "etcd", "workload": "append", "driver": "live"})
    for seed in range(4):
        plan = generate_plan([base], seed, is_first_run=True)
        assert set(plan.system.options) <= {"spellings"}
        assert (plan.workload, plan.rate) == (base.workload, base.rate)
        assert 2 <= sum(fault.name != "maintenance" for fault in plan.nemesis) <= 4


@pytest.mark.slow
def test_faults_last_longer_if_the_failover_does() -> None:
    def find_typical_duration(failover_s: int) -> float:
        plans = generate("etcd", 10, make_experience(failover_s))
        faults = [fault.options for plan in plans for fault in plan.nemesis]
        return median(parse_duration(fault["duration"]) for fault in faults if "duration" in fault)

    assert find_typical_duration(5) > 3 * find_typical_duration(1)


@pytest.mark.slow
def test_one_search_has_every_declared_fault_and_task() -> None:
    base = load_plan({"system": "etcd", "workload": "register", "driver": "live"})
    plans: list[Plan] = []
    for seed in range(25):  # As in a search, each plan knows which faults the earlier ones had.
        applied = frozenset(fault.name for plan in plans for fault in plan.nemesis)
        plans.append(generate_plan([base], seed, experience=Experience(applied_faults=applied)))
    faults = [fault for plan in plans for fault in plan.nemesis]
    tolerated = set().union(
        *(ResolvedPlan(plan).system.capabilities.tolerated_faults for plan in plans)
    )
    assert {fault.name for fault in faults} >= tolerated - {"reset", "wipe"}
    tasks = list_maintenance_tasks(ResolvedPlan(plans[0]).system, "n1")
    assert {fault.options.get("task") for fault in faults} == {None, *tasks}
    for plan in plans:
        names = {fault.name for fault in plan.nemesis}
        assert "corrupt-file" not in names or not names & {"membership", "replace"}


@pytest.mark.parametrize("size", [3, 5])
def test_handover_crashes_the_nodes_on_which_the_next_majority_depends(size: int) -> None:
    keys = {"workload": "register", "driver": "live", "time_limit": "10m", "nodes": size}
    base = ResolvedPlan(load_plan({"system": "etcd", **keys}))
    faults = LiveSchedule(base, (), NO_EXPERIENCE, 0, Random(0)).sample_run(lambda *_: None)
    steps = [fault.options for fault in faults if "together" in fault.options.get("targets", "")]
    lagging, absent, crashed, sources = (step["targets"]["together"] for step in steps[:4])
    assert crashed == lagging
    assert sorted([*lagging, *absent, *sources]) == list(base.system.nodes)
    assert len(absent) < size / 2 < len(absent) + len(lagging)

    lag_time, leave_time, crash_time, loss_time = (parse_duration(step["at"]) for step in steps[:4])
    return_time = lag_time + parse_duration(steps[0]["duration"])
    assert leave_time < return_time < crash_time == loss_time


@pytest.mark.slow
def test_limited_faults_all_hit_one_node() -> None:
    seen = set()
    for plan in generate(f"{__name__}:FragileStore", 30):
        limited = [fault for fault in plan.nemesis if fault.name != "kill"]
        assert {fault.options["targets"] for fault in limited} in (set(), {"n1"}, {"n2"}, {"n3"})
        for fault in limited:
            seen.add((fault.name, fault.options.get("files"), fault.options.get("mode")))
    assert seen == {("lose-unsynced", None, None), ("corrupt-file", "*.log", "truncate")}


@pytest.mark.slow
def test_short_search_damages_every_kind_of_file_and_then_moves_on() -> None:
    base = load_plan({"system": "nats", "workload": "set", "driver": "live"})
    numbered = {f"{name}/*.log" for name in "abcd"}
    globs = numbered | set("efghijklmnop")
    kinds = FileKinds(frozenset(StoredFiles("", glob) for glob in globs))
    damage_seeds = []
    for seed in range(18):
        plan = generate_plan([base], seed, experience=Experience(file_kinds=kinds))
        damages = [fault.options for fault in plan.nemesis if fault.name == "corrupt-file"]
        if not damages:
            continue
        damage_seeds.append(seed)
        attempts = tuple(FileDamage(damage["files"], damage["mode"]) for damage in damages)
        kinds = kinds.merge(FileKinds(attempts=attempts))
        if len(damage_seeds) == 4:
            assert {attempt.glob for attempt in kinds.attempts} == globs

        victims = [damage["targets"] for damage in damages]
        assert (plan.nodes, len(set(victims))) == (5, 2)
        restarted = {fault.options["targets"] for fault in plan.nemesis if fault.name == "restart"}
        assert restarted == set(victims)
        for damage in damages:
            assert damage["files"] not in numbered or victims.count(damage["targets"]) == 1
        times = sorted(parse_duration(fault.options["at"]) for fault in plan.nemesis)
        assert times[-2] + 35 * SECOND < times[-1] < plan.time_limit
    assert [seed < 12 for seed in damage_seeds] == [True] * 6 + [False]


@pytest.mark.slow
def test_only_declared_kinds_of_file_are_damaged() -> None:
    kinds = FileKinds(frozenset({StoredFiles("", "wal/*.log"), StoredFiles("", "*.db")}))
    plans = generate(f"{__name__}:FragileStore", 8, Experience(file_kinds=kinds))
    globs = {fault.options.get("files") for plan in plans for fault in plan.nemesis}
    assert globs == {None, "wal/*.log"}


@pytest.mark.slow
def test_two_nodes_have_no_minority_to_damage() -> None:
    plans = generate(f"{__name__}:FragileStore", 10, nodes=2)
    assert {fault.name for plan in plans for fault in plan.nemesis} == {"kill"}


@pytest.mark.slow
def test_undeclared_corruption_is_kept_but_never_added() -> None:
    damage = {"fault": "corrupt-file", "files": "*.wal"}
    plans = generate(f"{__name__}:UndeclaredStore", 12, nemesis=[damage])
    others = [[f.options for f in plan.nemesis if f.name not in STANDARD_FAULTS] for plan in plans]
    assert any(others)
    assert all(options in ([], [{"files": "*.wal"}]) for options in others)


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "leader"), [(1, "1"), (3, ".leader")])
def test_first_sharded_run_disturbs_one_shard_while_another_stalls(nodes: int, leader: str) -> None:
    system = {"name": "mongodb", "shards": 2, "timeout": "3s"}
    base = load_plan({"system": system, "workload": "append", "driver": "live", "nodes": nodes})
    plan = generate_plan([base], 0, is_first_run=True)
    stalls = [fault.options for fault in plan.nemesis[::2]]
    losses = [fault.options for fault in plan.nemesis[1::2]]
    assert plan.concurrency > base.concurrency
    assert all(stall["follows"].endswith(".end") for stall in stalls[1:])

    pairs = []
    for stall, loss in zip(stalls, losses, strict=True):
        assert loss["follows"] == stall["label"]
        lag = parse_duration(loss["trigger_delay"])
        assert parse_duration(stall["duration"]) > max(lag, 3 * SECOND)
        pairs.append({stall["targets"], loss["targets"]})
    assert all(len(pair) == 2 for pair in pairs)
    assert pairs.count({f"shard-a{leader}", f"shard-b{leader}"}) >= 8


@pytest.mark.slow
def test_excluded_fault_does_not_break_the_chain_of_a_sharded_run() -> None:
    system = {"name": "mongodb", "shards": 2}
    fuzz = {"excluded_faults": {"kill": "It keeps its data in memory."}}
    base = load_plan({"system": system, "workload": "append", "driver": "live", "fuzz": fuzz})
    plan = generate_plan([base], 0, is_first_run=True)
    assert {fault.name for fault in plan.nemesis} == {"partition", "pause"}
    assert len(plan.nemesis) > 20


@pytest.mark.slow
@pytest.mark.usefixtures("in_process_runs")
def test_live_run_is_reproduced_from_its_saved_plan(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    generated = []

    def fail_to_start(plan: Plan, *arguments: object) -> None:
        generated.append(plan)
        raise InfrastructureError("no cluster", code=ErrorCode.NODE_START_FAILED)

    monkeypatch.setattr("weaklink.harness.run.run_plan.run_and_record", fail_to_start)
    monkeypatch.chdir(tmp_path)
    Path("base.yaml").write_text("{system: raft, workload: register, driver: live}")
    (run,) = weaklink.fuzz("base.yaml", "time_limit=9s", max_time="0s", seed=1).runs
    _, command, path, *_ = shlex.split(run.reproduce)
    saved = load_plan(Path(path))
    assert command == "run"
    assert (saved.nemesis, saved.time_limit) == (generated[0].nemesis, 9 * SECOND)


@pytest.mark.slow
@pytest.mark.usefixtures("in_process_runs")
def test_unsaved_live_run_has_no_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_without_saving(plan: Plan, options: RunOptions) -> RunResult:
        return as_run_result(
            InfrastructureError("no cluster", code=ErrorCode.NODE_START_FAILED),
            plan,
            options.command,
        )

    monkeypatch.setattr("weaklink.harness.search.campaign.run_catching_errors", fail_without_saving)
    monkeypatch.chdir(tmp_path)
    Path("base.yaml").write_text("{system: raft, workload: register, driver: live}")
    (run,) = weaklink.fuzz("base.yaml", max_time="0s", seed=1).runs
    assert not run.reproduce


@pytest.mark.slow
@pytest.mark.usefixtures("in_process_runs")
def test_index_page_says_what_a_search_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_to_start(*arguments: object) -> None:
        raise InfrastructureError("no cluster", code=ErrorCode.NODE_START_FAILED)

    monkeypatch.setattr("weaklink.harness.run.run_plan.run_and_record", fail_to_start)
    monkeypatch.chdir(tmp_path)
    Path("base.yaml").write_text(
        f"{{system: '{__name__}:UndeclaredStore', workload: register, driver: live, "
        "fuzz: {excluded_faults: {pause: Reads rely on a lease.}}}"
    )
    options = build_options((), "10m", 1, 1, Path("results"))
    with closing(fuzz_search(["base.yaml"], options)) as search:
        next(event for event in search if isinstance(event, RunFinished))
    assert "not tested: pause. Reads rely on a lease." in Path("results/index.html").read_text()
