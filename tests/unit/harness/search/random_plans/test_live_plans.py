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
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.search.api import build_options
from weaklink.harness.search.events import RunFinished
from weaklink.harness.search.fuzz import fuzz_search
from weaklink.harness.search.random_plans import generate_plan
from weaklink.harness.search.random_plans.experience import NO_EXPERIENCE, Experience
from weaklink.harness.search.random_plans.live_cluster import draw_cluster
from weaklink.harness.search.random_plans.run_kinds import RUN_KINDS
from weaklink.harness.search.random_plans.run_size import DEFAULT_LIVE_RUN_LENGTH, LiveRunLength
from weaklink.harness.search.random_plans.run_traits import draw_traits
from weaklink.harness.search.run_scheduler import RunScheduler
from weaklink.nemesis.catalog import STANDARD_FAULTS
from weaklink.nemesis.episodes.visits import group_episodes
from weaklink.nemesis.scenarios.follow_ups import list_follow_ups
from weaklink.nemesis.scenarios.production import (
    hand_over_between_majorities,
    list_production_scenarios,
)
from weaklink.nemesis.scenarios.single_faults import CRASHES
from weaklink.nemesis.scenarios.timeline import Timeline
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


def take_turn(
    scheduler: RunScheduler,
    base: Plan,
    experience: Experience = NO_EXPERIENCE,
    run_length: LiveRunLength = DEFAULT_LIVE_RUN_LENGTH,
) -> Plan:
    experiences = {base.system.name: experience}
    return scheduler.generate_run(experiences, lambda _: run_length, has_spare_time=False).plan


def generate_first_turn(base: Plan, seed: int = 0) -> Plan:
    return take_turn(RunScheduler([base], seed, {}), base, run_length=LONG_RUN)


def generate(
    system: Any, count: int, experience: Experience = NO_EXPERIENCE, **keys: Any
) -> list[Plan]:
    base = load_plan({"system": system, "workload": "register", "driver": "live", **keys})
    scheduler = RunScheduler([base], 0, {})
    return [take_turn(scheduler, base, experience) for _ in range(count)]


def make_experience(*seconds: int) -> Experience:
    return Experience(recovery_times=RecoveryTimes(tuple(time * SECOND for time in seconds)))


FAST = Experience(recovery_times=RecoveryTimes((SECOND // 5,)))
KINDS = {kind.name: kind for kind in RUN_KINDS}
LONG_RUN = LiveRunLength(180 * SECOND, 180 * SECOND)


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


def list_scenarios(plan: Plan) -> list[str]:
    return [name.rstrip("0123456789").rstrip("-") for name, _ in group_episodes(plan.nemesis)]


@pytest.mark.slow
def test_first_run_of_transactions_has_the_full_rate_and_long_stretches_without_faults() -> None:
    base = load_plan({"system": "etcd", "workload": "append", "driver": "live"})
    for seed in range(4):
        plan = generate_first_turn(base, seed)
        assert set(plan.system.options) <= {"spellings"}
        assert (plan.workload, plan.rate) == (base.workload, ResolvedPlan(base).workload.rate)
        assert list_scenarios(plan).count("busy") >= 2


@pytest.mark.slow
def test_run_is_a_valid_list_of_episodes_whose_deadline_is_not_saved(tmp_path: Path) -> None:
    for plan in generate("redis", 6, FAST, nodes=1):
        assert all("episode" in fault.options for fault in plan.nemesis)
        assert len(list_scenarios(plan)) > 20
        assert plan.episode_deadline == plan.time_limit
        (tmp_path / "plan.yaml").write_text(dump_plan(plan))
        saved = load_plan(tmp_path / "plan.yaml")
        assert (saved.nemesis, saved.episode_deadline) == (plan.nemesis, None)


@pytest.mark.slow
def test_search_draws_every_scenario() -> None:
    plans = generate("etcd", 40, FAST, fuzz={"excluded_faults": {"corrupt-file": "Slow."}})
    traits = draw_cluster(ResolvedPlan(plans[0]), plans[0], FAST, 0, Random(0)).traits
    scenarios = [*list_follow_ups(traits), *list_production_scenarios(traits, 3)]
    expected = {scenario.__name__.replace("_", "-") for scenario in scenarios}
    expected |= {"busy", "churn", "combination", "isolation", "lasting-fault"}
    expected |= {"lead-after-bulk-load", *(f"brief-{kind}" for kind in traits.kinds)}
    assert {name for plan in plans for name in list_scenarios(plan)} == expected


@pytest.mark.slow
def test_crash_runs_have_every_kind_of_crash_in_the_smallest_cluster() -> None:
    base = load_plan({"system": "etcd", "workload": "register", "driver": "live"})
    plans = [generate_plan([base], seed, experience=FAST, kind=KINDS["crash"]) for seed in range(4)]
    assert {plan.nodes for plan in plans} == {1}
    scenarios = [set(list_scenarios(plan)) for plan in plans]
    assert set().union(*scenarios) == {f"brief-{kind}" for kind in CRASHES}
    assert scenarios.count({"brief-kill"}) == 2


@pytest.mark.slow
def test_crash_points_have_a_node_that_catches_up_from_its_peers() -> None:
    plans = generate("etcd", 21, FAST, fuzz={"excluded_faults": {"corrupt-file": "Slow."}})
    sizes = [plan.nodes for plan in plans if "lead-after-bulk-load" in list_scenarios(plan)]
    assert len(sizes) == 6
    assert min(sizes) > 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "nodes", "turns"),
    [({"name": "redis", "fsync": "always"}, 1, 7), pytest.param("etcd", 3, 14, id="with damage")],
)
def test_crash_points_are_armed_in_every_episode_of_their_run(
    system: Any, nodes: int, turns: int
) -> None:
    armed_runs = 0
    for plan in generate(system, turns, FAST, nodes=nodes):
        armed = [
            fault.options["episode"]
            for fault in plan.nemesis
            if fault.options.get("targets") == "trigger-node" and "until" not in fault.options
        ]
        assert armed in ([], [name for name, _ in group_episodes(plan.nemesis)])
        armed_runs += bool(armed)
    assert armed_runs == 2 * turns // 7


@pytest.mark.slow
def test_base_plan_keeps_its_timers_in_some_runs() -> None:
    fault = {"fault": "kill", "targets": "n2", "at": "3s", "duration": "1s"}
    plans = generate("raft", 4, nemesis=[fault])
    timed = [plan for plan in plans if not plan.has_episodes]
    assert timed
    assert all(plan.nemesis[0].options["at"] == "3s" and len(plan.nemesis) > 1 for plan in timed)
    assert any(plan.has_episodes for plan in plans)


@pytest.mark.slow
def test_faults_last_longer_if_the_failover_does() -> None:
    def find_typical_duration(failover_s: int) -> float:
        plans = generate("etcd", 10, make_experience(failover_s))
        faults = [fault.options for plan in plans for fault in plan.nemesis]
        return median(parse_duration(fault["duration"]) for fault in faults if "duration" in fault)

    assert find_typical_duration(5) > 3 * find_typical_duration(1)


@pytest.mark.slow
def test_one_search_has_every_declared_fault_and_task() -> None:
    plans = generate("etcd", 25)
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
    base = load_plan({"system": "raft", "workload": "register", "driver": "live", "nodes": size})
    traits = draw_traits(ResolvedPlan(base), (), Random(0))
    timeline = Timeline(traits)
    hand_over_between_majorities(timeline, Random(0), traits.system.nodes)
    targets = [step.injection.options["targets"][0] for step in timeline.steps]
    lagging, absent, crashed, sources = targets
    assert crashed == lagging
    assert sorted([*lagging, *absent, *sources]) == list(traits.system.nodes)
    assert len(absent) < size / 2 < len(absent) + len(lagging)

    lag, leave, crash, loss = timeline.steps
    assert leave.start < lag.end < crash.start == loss.start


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
    scheduler = RunScheduler([base], 0, {})
    for seed in range(30):
        plan = take_turn(scheduler, base, Experience(file_kinds=kinds))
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
        assert list_scenarios(plan) == ["damage-files"]
        assert plan.nemesis[-2].name == "corrupt-file"
        assert parse_duration(plan.nemesis[-1].options["trigger_delay"]) >= 35 * SECOND
    assert sum(seed < 14 for seed in damage_seeds) == 5
    assert 1 <= sum(seed >= 16 for seed in damage_seeds) <= 3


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


def list_two_group_episodes(plan: Plan) -> list[list[ComponentSpec]]:
    return [
        [plan.nemesis[index] for index in entries]
        for name, entries in group_episodes(plan.nemesis)
        if name.startswith("two-groups")
    ]


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "leader"), [(1, "1"), (3, ".leader")])
def test_first_sharded_run_disturbs_one_shard_while_another_stalls(nodes: int, leader: str) -> None:
    system = {"name": "mongodb", "shards": 2, "timeout": "3s"}
    base = load_plan({"system": system, "workload": "append", "driver": "live", "nodes": nodes})
    plan = generate_first_turn(base)
    assert plan.concurrency > base.concurrency

    pairs = []
    for stall, loss, *_ in list_two_group_episodes(plan):
        assert loss.options["follows"] == stall.options["label"]
        lag = parse_duration(loss.options["trigger_delay"])
        assert parse_duration(stall.options["duration"]) > max(lag, 3 * SECOND)
        pairs.append({stall.options["targets"], loss.options["targets"]})
    assert all(len(pair) == 2 for pair in pairs)
    assert pairs.count({f"shard-a{leader}", f"shard-b{leader}"}) >= 5


@pytest.mark.slow
def test_sharded_run_replaces_an_excluded_fault() -> None:
    system = {"name": "mongodb", "shards": 2}
    fuzz = {"excluded_faults": {"kill": "It keeps its data in memory."}}
    base = load_plan({"system": system, "workload": "append", "driver": "live", "fuzz": fuzz})
    plan = generate_first_turn(base)
    names = [fault.name for faults in list_two_group_episodes(plan) for fault in faults[:2]]
    assert set(names) == {"partition", "pause"}
    assert len(names) > 20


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

    monkeypatch.setattr("weaklink.harness.search.run_task.run_catching_errors", fail_without_saving)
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
