"""Episodes follow the pace of the system, and are judged as they end."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.fakes.scripted_store import ScriptedStore, StoreRequest, run_script
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.episode_stage import MAX_PENDING_READS
from weaklink.harness.build.generators import GeneratorBuilder
from weaklink.harness.check.episode_verdicts import make_visit_row
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.harness.interfaces.system import plugin
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.text.coverage_table import tabulate_episodes
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.episodes import list_episode_excerpts
from weaklink.harness.search.shrink.failing_run import make_failing_run
from weaklink.nemesis.recorded.episodes import FailoverOutcome, ReplicaOutcome, find_episodes
from weaklink.nemesis.recorded.intervals import find_fault_intervals
from weaklink.systems.raft.kv_store import KvReplica, RaftOptions, RaftStore

ISOLATE = {"episode": "isolate", "fault": "partition", "duration": "300ms"}
CRASH = {"episode": "crash", "fault": "kill", "targets": "n2", "duration": "200ms"}
PAUSE = {"episode": "pause", "fault": "pause", "targets": "n1", "duration": "200ms"}


def make_plan(*nemesis: Any, **keys: Any) -> Plan:
    plan = {"system": "raft", "workload": "register", "time_limit": "1ms", "concurrency": 12}
    return load_plan({"name": "episodes", **plan, "nemesis": list(nemesis), **keys})


def run(plan: Plan) -> tuple[RunResult, History]:
    histories = []
    options = RunOptions(
        findings_only=True, on_checked=lambda history, _: histories.append(history)
    )
    return run_plan(plan, options), histories[0]


def list_served_writes(history: History, start: int, end: int) -> list[Any]:
    return [
        call
        for call in history.calls
        if call.is_ok and call.invoke.f != "read" and start <= call.end_time <= end
    ]


@pytest.mark.quick
@pytest.mark.parametrize("election_timeout_s", [0.3, 3])
def test_old_leader_runs_beside_a_new_one_however_long_the_failover_takes(
    election_timeout_s: float,
) -> None:
    system = {"name": "raft", "election_timeout": f"{election_timeout_s}s"}
    result, history = run(make_plan(ISOLATE | {"targets": "leader"}, system=system, rate=30))
    assert result.exit_code == EXIT_OK
    (partition,) = find_fault_intervals(history)
    (episode,) = find_episodes(history)
    assert episode.outcome.failover is FailoverOutcome.SERVED
    assert episode.outcome.replicas is ReplicaOutcome.EQUAL
    assert partition.end - partition.start > election_timeout_s * SECOND / 2
    assert any(
        call.is_ok and call.invoke.f == "write"
        for call in history.calls
        if partition.start < call.invoke.time < call.end_time < partition.end
    )


def test_later_fault_hits_the_nodes_of_the_first_although_their_role_has_changed() -> None:
    kill = {"episode": "isolate", "fault": "kill"}
    _, history = run(make_plan(ISOLATE | {"targets": "leader"}, kill))
    partition, crash = find_fault_intervals(history)
    assert crash.nodes == partition.nodes
    assert partition.start < crash.start < partition.end < crash.end


def test_others_are_the_peers_of_the_first_faults_nodes() -> None:
    kill = {"episode": "isolate", "fault": "kill", "targets": "others"}
    _, history = run(make_plan(ISOLATE | {"targets": "n2"}, kill))
    assert [set(fault.nodes) for fault in find_fault_intervals(history)] == [{"n2"}, {"n1", "n3"}]


def test_stopped_nodes_return_in_reverse_order_and_a_majority_serves_first() -> None:
    first = CRASH | {"duration": "0s"}
    _, history = run(make_plan(first, CRASH | {"targets": "others"}))
    last_to_return, others = find_fault_intervals(history)
    assert others.start - last_to_return.start < SECOND / 100
    assert list_served_writes(history, others.end, last_to_return.end)


def test_majority_that_waits_for_the_last_node_is_unknown_unless_the_plan_says_so() -> None:
    system = {"name": "craq", "managers": 1, "ensemble": 0}
    first = CRASH | {"targets": {"together": ["manager", "head"]}, "duration": "0s"}
    faults = [first, CRASH | {"targets": "tail"}]
    assert run(make_plan(*faults, system=system, rate=5))[0].exit_code == EXIT_UNKNOWN
    thresholds = {"min_ok_ops_during_faults": 0}
    assert run(make_plan(*faults, system=system, rate=20, thresholds=thresholds))[0].exit_code == 0


@pytest.mark.parametrize(("nodes", "count"), [(2, 0), (3, 1), (4, 1), (5, 2)])
def test_some_others_leave_a_majority(nodes: int, count: int) -> None:
    slow = {"episode": "crash", "fault": "slow-disk", "targets": "n1", "duration": "0s"}
    _, history = run(make_plan(slow, CRASH | {"targets": "some-others"}, nodes=nodes))
    killed = [node for fault in find_fault_intervals(history)[1:] for node in fault.nodes]
    assert len(killed) == count and "n1" not in killed


def test_node_that_is_down_recovers_before_it_crashes_again() -> None:
    _, history = run(make_plan(CRASH, {"episode": "crash", "fault": "kill"}))
    first, second = find_fault_intervals(history)
    assert first.nodes == second.nodes
    assert list_served_writes(history, first.end, second.start)


@pytest.mark.parametrize(("duration", "is_quiet"), [("50ms", True), ("500ms", False)])
def test_few_clients_are_active_before_a_fault_that_follows_a_failover_closely(
    duration: str, is_quiet: bool
) -> None:
    isolate = ISOLATE | {"targets": "leader", "duration": duration}
    kill = {"episode": "isolate", "fault": "kill", "targets": "others"}
    _, history = run(make_plan(isolate, kill, concurrency=60))
    partition, crash = find_fault_intervals(history)
    threads = {
        call.invoke.process % 60
        for call in history.calls
        if partition.start < call.invoke.time < crash.start
    }
    other_threads = [thread for thread in threads if f"n{thread % 3 + 1}" not in partition.nodes]
    assert (len(other_threads) == 2) == is_quiet


def test_failover_is_found_although_the_few_active_clients_only_read() -> None:
    isolate = ISOLATE | {"targets": "leader", "duration": "50ms"}
    kill = {"episode": "isolate", "fault": "kill", "targets": "others"}
    workload = {"name": "register", "readers": {"node": "n3", "threads": 4}}
    _, history = run(make_plan(isolate, kill, workload=workload, rate=30))
    assert find_episodes(history)[0].outcome.failover is FailoverOutcome.SERVED


def test_episodes_repeat_until_the_time_limit_but_all_run_once() -> None:
    def list_names(time_limit: str) -> list[str]:
        _, history = run(make_plan(CRASH, PAUSE, time_limit=time_limit))
        return [episode.header.name for episode in find_episodes(history)]

    assert list_names("1ms") == ["crash", "pause"]
    assert list_names("8s")[:3] == ["crash", "pause", "crash"]


def test_reads_after_an_episode_and_at_the_end_do_not_overload_the_system() -> None:
    _, history = run(make_plan(CRASH, concurrency=60))
    reads = get_ledger(history).select(RunStage.SERVICE_CHECK, RunStage.FINAL_READS)
    most_pending = max(sum(a.start <= b.start < a.end for a in reads) for b in reads)
    assert most_pending == MAX_PENDING_READS


def test_same_seed_gives_the_same_history() -> None:
    plan = make_plan(ISOLATE, CRASH)
    assert run(plan)[1].ops == run(plan)[1].ops


def run_crash(script: Any, *later: Any, **keys: Any) -> tuple[RunResult, History]:
    keys = {"time_limit": "1ms", "thresholds": {"min_ok_ops": 1}, **keys}
    return run_script(script, nemesis=[CRASH, *later], **keys)


def load_for(seconds: float) -> Any:
    return lambda request: request.node == "n2" and 0 <= request.age_s < seconds and "loading"


def test_run_ends_after_the_episode_from_which_a_node_does_not_recover() -> None:
    result, history = run_crash(load_for(float("inf")), PAUSE)
    assert result.results["availability"].has_code("node-stopped-serving")
    assert [episode.outcome.recovery_time for episode in find_episodes(history)] == [None]


def test_run_ends_at_a_role_that_no_node_has_ever_had(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ScriptedStore, "roles", frozenset({"leader"}), raising=False)
    faults = [CRASH | {"targets": "leader"}, PAUSE]
    result, history = run_script(lambda request: None, nemesis=faults, time_limit="1ms", rate=5)
    assert result.exit_code == EXIT_UNKNOWN
    assert "`role`" in result.remedy
    assert len(find_episodes(history)) == 1
    (row,) = tabulate_episodes(make_plan(*faults), history, find_fault_intervals(history)).rows
    assert (row.count, row.nodes) == (0, ())


def test_slow_recovery_from_any_episode_fails_only_against_a_declared_limit() -> None:
    assert run_crash(load_for(50), PAUSE)[0].exit_code == EXIT_OK
    assert run_crash(load_for(12), PAUSE, recovery_time="20s")[0].exit_code == EXIT_OK
    late, _ = run_crash(load_for(12), PAUSE, recovery_time="6s")
    assert late.results["availability"].has_code("recovered-late")


@pytest.mark.parametrize(("loss_rate", "exit_code"), [(0, EXIT_OK), (0.1, EXIT_FAILED)])
def test_each_idle_client_may_find_its_connection_closed_once(
    loss_rate: float, exit_code: int
) -> None:
    clients = 90
    reconnected = set()

    def close_connections(request: StoreRequest) -> Any:
        if request.age_s < 0:
            return None
        thread = request.op.process % clients
        is_closed = thread not in reconnected or request.rng.random() < loss_rate
        reconnected.add(thread)
        return is_closed and "connection-lost"

    result, _ = run_crash(close_connections, concurrency=clients, rate=5)
    assert result.exit_code == exit_code


def test_only_a_restarted_node_gets_time_to_load() -> None:
    def stall_other_node(request: StoreRequest) -> Any:
        return request.node == "n3" and 0 <= request.age_s < 50 and "loading"

    assert run_crash(stall_other_node)[0].exit_code == EXIT_FAILED


def test_system_without_failover_is_unknown_unless_it_says_so() -> None:
    system = {"name": "craq", "managers": 1, "ensemble": 0}
    faults = [CRASH | {"targets": {"together": ["manager", "head"]}}]
    result, _ = run(make_plan(*faults, system=system, rate=20))
    assert result.exit_code == EXIT_UNKNOWN
    assert "min_ok_ops_during_faults: 0" in result.remedy
    thresholds = {"min_ok_ops_during_faults": 0}
    assert run(make_plan(*faults, system=system, rate=20, thresholds=thresholds))[0].exit_code == 0


def test_workload_without_a_service_check_must_work_again_after_each_episode() -> None:
    workload = "tests.support.fakes.scripted_store:register_without_sequence"
    assert run_crash(lambda request: None, PAUSE, workload=workload)[0].exit_code == EXIT_OK

    def refuse_writes(request: StoreRequest) -> Any:
        return request.is_after and request.op.f == "write" and "unavailable"

    result, history = run_crash(refuse_writes, PAUSE, workload=workload)
    assert result.exit_code == EXIT_FAILED
    assert len(find_episodes(history)) == 1


@plugin
class DeclaresNoFailover(RaftStore):
    def __init__(self, nodes: int) -> None:
        super().__init__(nodes, RaftOptions())
        self.capabilities = replace(self.capabilities, fails_over=False)


@pytest.mark.parametrize(("system", "wait_s"), [("raft", 5), (f"{__name__}:DeclaresNoFailover", 1)])
def test_visit_waits_only_briefly_for_a_system_that_never_fails_over(
    system: str, wait_s: int
) -> None:
    _, history = run(make_plan(CRASH | {"targets": {"together": ["n1", "n2"]}}, system=system))
    (crash,) = find_fault_intervals(history)
    assert (crash.end - crash.start) // SECOND == wait_s


@plugin
class DivergesUntilRestart(RaftStore):
    """After its first restart, n2 reports other data. A second restart repairs it."""

    def __init__(self, nodes: int) -> None:
        super().__init__(nodes, RaftOptions())
        self._starts_of_n2 = 0

    def node(self, node_id: str, rng: Any) -> KvReplica:
        node = super().node(node_id, rng)
        self._starts_of_n2 += node_id == "n2"
        if node_id == "n2" and self._starts_of_n2 == 2:
            dump = node.dump
            node.dump = lambda: type(dump())(dump().log, {"lost": True}, "other")
            node.dump_without_log = node.dump
        return node


def test_replicas_are_compared_before_a_later_fault_repairs_them() -> None:
    system = f"{__name__}:DivergesUntilRestart"
    result, history = run(make_plan(CRASH, CRASH | {"episode": "again"}, system=system))
    assert result.results["convergence"].has_code("replicas-diverged")
    assert [episode.outcome.replicas for episode in find_episodes(history)] == ["different"]


def test_shrinking_starts_from_the_episode_that_failed() -> None:
    plan = make_plan(CRASH, PAUSE, ISOLATE, CRASH | {"episode": "last"})
    _, history = run(plan)
    failing = next(each for each in find_episodes(history) if each.header.name == "isolate")
    excerpts = list_episode_excerpts(make_failing_run(plan, history, None, failing.start + 1))
    assert [[fault.options["episode"] for fault in each.nemesis] for each in excerpts] == [
        ["isolate"],
        ["pause", "isolate"],
        ["crash", "pause", "isolate"],
    ]


@pytest.mark.parametrize(
    ("bug", "nodes"),
    [
        ("reads-without-round", 3),
        ("ack-before-fsync", 3),
        ("elect-shorter-log", 3),
        ("minority-quorum", 5),
    ],
)
def test_standard_test_finds_a_seeded_bug_from_what_clients_see(bug: str, nodes: int) -> None:
    plan = {
        "system": {"name": "raft", "bug": bug},
        "nodes": nodes,
        "workload": "register",
        "nemesis": "standard",
        "driver_options": {"invariants": False},
    }
    assert run(load_plan(plan))[0].exit_code == EXIT_FAILED


@pytest.mark.parametrize("nodes", [1, 2, 4, 9])
def test_standard_test_passes_on_clusters_of_any_size(nodes: int) -> None:
    assert run(make_plan("standard", nodes=nodes, rate=40))[0].exit_code == EXIT_OK


@pytest.mark.parametrize(
    ("keys", "counts_check"),
    [({}, True), ({"recovery_time": "5s"}, False), ({"workload": "counter"}, False)],
)
def test_service_check_that_leaves_the_data_alone_counts_towards_the_final_delay(
    keys: dict[str, Any], counts_check: bool
) -> None:
    _, history = run(make_plan(PAUSE, **keys))
    ledger = get_ledger(history)
    first_read = ledger.select(RunStage.FINAL_READS)[0].call.invoke.time
    checks = [request.call for request in ledger.select(RunStage.SERVICE_CHECK)]
    last_check = max(call.end_time for call in checks if call.end_time < first_read)
    last_update = ledger.select(RunStage.WORKLOAD)[-1].call.invoke.time
    assert first_read - last_update >= 5 * SECOND
    assert (first_read - last_check < 5 * SECOND) == counts_check


@pytest.mark.live
@pytest.mark.parametrize(
    ("system", "workload", "waits"),
    [("raft", "register", False), ("zookeeper", "zookeeper-lock", True)],
)
def test_live_run_waits_for_final_reads_only_if_its_checkers_need_them(
    system: str, workload: str, waits: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    delays = []
    choose_delay = GeneratorBuilder._choose_final_read_delay

    def record_delay(builder: GeneratorBuilder, check: Any, _check_start: int) -> int:
        delays.append(choose_delay(builder, check, builder._runner.now))  # As after no time.
        return 0

    monkeypatch.setattr(GeneratorBuilder, "_choose_final_read_delay", record_delay)
    run(make_plan(PAUSE, driver="live", system=system, workload=workload))
    assert delays == [5 * SECOND if waits else 0]


TIMED_CRASH = CRASH | {"label": "crash", "at": "300ms"}


@pytest.mark.quick
def test_schedules_start_over_in_each_visit() -> None:
    pause = PAUSE | {"episode": "crash", "targets": "nodes(crash)", "follows": "crash.end"}
    result, history = run(make_plan(TIMED_CRASH, pause, time_limit="3s", rate=50))
    episodes = find_episodes(history)
    faults = find_fault_intervals(history)
    assert result.exit_code == EXIT_OK
    assert len(episodes) > 1
    for episode, crash, pause in zip(episodes, faults[::2], faults[1::2], strict=True):
        assert episode.start + 300 * MS <= crash.start < crash.end <= pause.start
        assert pause.end <= episode.outcome.healed_at < episode.end
        assert crash.nodes == pause.nodes == episode.outcome.nodes == ("n2",)
        assert episode.outcome.replicas is ReplicaOutcome.EQUAL


@pytest.mark.parametrize(
    "schedule", [{"at": "0s"}, {"follows": "crash"}, {"every": "50ms", "duration": "40ms"}]
)
def test_fault_without_an_end_is_healed_when_the_others_are_over(schedule: dict[str, str]) -> None:
    slow = {"episode": "crash", "fault": "slow", "targets": "n1", "delay": "1ms", **schedule}
    _, history = run(make_plan(TIMED_CRASH, slow, PAUSE))
    faults = find_fault_intervals(history)
    (crash,) = (fault for fault in faults if fault.kind == "kill")
    slow_end = max(fault.end for fault in faults if fault.kind == "packet")
    assert crash.start < slow_end <= find_episodes(history)[0].outcome.healed_at


def test_scheduled_fault_whose_trigger_never_occurs_ends_with_its_episode_as_unknown() -> None:
    trigger = {"sends": "InstallSnapshot"}
    plan = make_plan(TIMED_CRASH, PAUSE | {"episode": "crash", "trigger": trigger})
    result, history = run(plan)
    (episode,) = find_episodes(history)
    assert episode.outcome.skipped_faults == ("pause",)
    assert result.exit_code == EXIT_UNKNOWN
    assert "could not be injected" in result.episode_table.rows[0].remarks[0]
    assert not make_visit_row(plan, episode, has_crash=True).remarks  # The crash is the reason.


def test_coverage_has_one_row_for_the_drawn_episodes_of_a_scenario() -> None:
    unreached = PAUSE | {"episode": "crash-2", "trigger": {"sends": "InstallSnapshot"}}
    faults = [TIMED_CRASH | {"episode": f"crash-{n}", "label": f"c{n}"} for n in (1, 2)]
    plan = make_plan(*faults, unreached, thresholds={"all_faults_applied": False})
    _, history = run(plan)

    def list_rows(name: str) -> list[tuple[str, int]]:
        table = tabulate_episodes(replace(plan, name=name), history, find_fault_intervals(history))
        return [(row.name, row.count) for row in table.rows]

    assert list_rows("fuzz-store") == [("crash", 2)]
    assert list_rows("store") == [("crash-1", 1), ("crash-2", 0)]


def test_no_episode_starts_after_the_deadline_of_a_search() -> None:
    plan = make_plan(TIMED_CRASH, ISOLATE, PAUSE)
    result, _ = run(replace(plan, episode_deadline=MS))
    assert (result.episodes.finished, result.episodes.planned) == (1, 4)
    assert result.exit_code == EXIT_OK


def test_clients_that_wait_for_each_other_all_finish_after_the_episodes() -> None:
    keys = {"system": "zookeeper", "workload": "zookeeper-barrier", "concurrency": 60}
    assert run(make_plan(PAUSE, PAUSE | {"episode": "again"}, **keys))[0].exit_code == EXIT_OK


def test_count_of_messages_accuses_no_lock_that_had_faults() -> None:
    keys = {"system": "zookeeper", "workload": "zookeeper-herd", "concurrency": 60}
    result, _ = run(make_plan(ISOLATE | {"targets": "leader", "duration": "2s"}, **keys))
    assert result.exit_code == EXIT_UNKNOWN
    assert [gap.code for gap in result.results["messages"].gaps] == ["check-skipped"]


def count_most_pending(history: History) -> int:
    requests = get_ledger(history).select(RunStage.WORKLOAD)
    return max(sum(a.start <= b.start < a.end for a in requests) for b in requests)


def test_one_client_sends_at_a_time_and_reaches_every_node() -> None:
    result, history = run(make_plan({"episode": "one", "fault": "none", "concurrency": 1}))
    assert result.exit_code == EXIT_OK
    assert count_most_pending(history) == 1
    requests = get_ledger(history).select(RunStage.WORKLOAD)
    assert {request.call.invoke.process % 3 for request in requests} == {0, 1, 2}
    assert not find_fault_intervals(history)


def test_requests_race_without_faults_but_keep_the_rate_of_the_plan() -> None:
    result, history = run(make_plan({"episode": "all", "fault": "none", "duration": "4s"}, rate=12))
    assert result.exit_code == EXIT_OK
    assert count_most_pending(history) >= 10
    assert len(get_ledger(history).select(RunStage.WORKLOAD)) < 5 * 12


def test_only_the_loss_of_the_leader_shows_a_failover() -> None:
    _, history = run(make_plan(ISOLATE))
    leader, follower = (episode.outcome for episode in find_episodes(history))
    assert (leader.failover, follower.failover) == ("served", "not-needed")
    assert leader.failover_time > follower.failover_time


def test_failover_that_the_plan_does_not_demand_is_recorded_as_absent() -> None:
    def refuse_without_n2(request: StoreRequest) -> Any:
        return not request.is_after and request.op.time > 1050 * MS and "unavailable"

    thresholds = {"min_ok_ops": 1, "min_ok_ops_during_faults": 0}
    result, history = run_crash(refuse_without_n2, thresholds=thresholds)
    assert find_episodes(history)[0].outcome.failover is FailoverOutcome.ABSENT
    assert result.exit_code == EXIT_OK
