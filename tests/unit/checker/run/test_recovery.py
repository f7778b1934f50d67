"""Each rule of docs/recovery.md from both sides, on whole runs of a scripted store."""

from __future__ import annotations

from random import Random
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from tests.support.fakes.generator_runner import run_generator
from tests.support.fakes.scripted_store import RESTART, StoreRequest, StoreScript, run_script
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.analysis.uniform_failures import warn_uniform_failures
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build import generators
from weaklink.harness.build.build import assemble_test, load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, ok
from weaklink.harness.interfaces.driver import DumpStacksCommand
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.failing_run import make_failing_run

FIXED_KEYS = {"name": "register", "writes_per_key": "unlimited"}
BUSY_AFTER_FAULT: dict[str, Any] = {"time_limit": "6s", "concurrency": 12}
NO_SEQUENCE = "tests.support.fakes.scripted_store:register_without_sequence"


def judge(script: StoreScript, **keys: Any) -> str:
    """Return "pass", "warning", or the verdict and the code of each problem."""
    run, _ = run_script(script, **keys)
    problems = [f"gap {gap.code}" for gap in run.evidence.gaps]
    for check in run.results.values():
        if not check.gaps:
            problems += [f"{check.verdict} {finding.code}" for finding in check.findings]
    assert bool(problems) == bool(run.exit_code)
    return ", ".join(problems) or ("warning" if run.evidence.warnings else "pass")


def refuse_at_followers(request: StoreRequest) -> Any:
    return request.node != request.leader and "status-503"


def is_write(request: StoreRequest) -> bool:
    return request.op.f == "write"


LASTING_DEFECTS: dict[str, tuple[StoreScript, str]] = {
    "all": (lambda request: True, "service-stopped"),
    "writes": (is_write, "service-stopped"),
    "one node": (lambda request: request.node == "n2", "node-stopped-serving"),
    "two nodes": (lambda request: request.node != "n1", "node-stopped-serving"),
    "writes at a node": (
        lambda request: request.node == "n2" and is_write(request),
        "node-stopped-serving",
    ),
    "one key": (lambda request: request.op.key == 4, "key-unavailable"),
    "writes of a key": (
        lambda request: request.op.key == 4 and is_write(request),
        "key-unavailable",
    ),
    "old clients": (lambda request: request.is_old_client, "client-stuck"),
}


@pytest.mark.slow
@pytest.mark.parametrize("workload", ["register", FIXED_KEYS], ids=["new keys", "fixed keys"])
@pytest.mark.parametrize("error", ["status-500", "timeout"])
@pytest.mark.parametrize("defect", LASTING_DEFECTS)
def test_lasting_defect_fails(defect: str, error: str, workload: Any) -> None:
    is_hit, code = LASTING_DEFECTS[defect]
    verdict = judge(
        lambda request: request.is_after and is_hit(request) and error, workload=workload
    )
    assert verdict == f"invalid {code}"


@pytest.mark.slow
@pytest.mark.parametrize("time_limit", ["3s", "6s", "20s"])
@pytest.mark.parametrize("defect", ["all", "writes at a node", "one key"])
@pytest.mark.parametrize(
    ("seconds", "keys", "verdict"),
    [
        (4, {"recovery_time": "5s"}, "pass"),
        (12, {"recovery_time": "15s"}, "pass"),
        (9, {}, "warning"),
        (9, {"recovery_time": "5s"}, "invalid recovered-late"),
    ],
)
def test_defect_that_ends_is_timed(
    defect: str, time_limit: str, seconds: int, keys: dict[str, Any], verdict: str
) -> None:
    is_hit, _ = LASTING_DEFECTS[defect]

    def script(request: StoreRequest) -> Any:
        return 0 <= request.age_s < seconds and is_hit(request) and "status-500"

    assert judge(script, time_limit=time_limit, **keys) == verdict


@pytest.mark.slow
@pytest.mark.parametrize(("seconds", "verdict"), [(4, "pass"), (8, "invalid recovered-late")])
def test_node_that_cannot_reach_one_shard_is_timed(seconds: int, verdict: str) -> None:
    def script(request: StoreRequest) -> Any:
        is_hit = request.node == "n2" and request.op.key == 1
        return 0 <= request.age_s < seconds and is_hit and "status-503"

    keys = {"workload": FIXED_KEYS, "time_limit": "15s", "recovery_time": "5s", "rate": 200}
    assert judge(script, **keys) == verdict
    run, _ = run_script(script, **keys)
    recovery_ns = run.results["availability"].data["recovery_ns"]
    assert recovery_ns == pytest.approx(seconds * SECOND, abs=500 * MS)


@pytest.mark.parametrize("time_limit", ["3s", "10s"])
def test_recovery_time_is_that_of_the_slowest_node(time_limit: str) -> None:
    def script(request: StoreRequest) -> Any:
        return request.node == "n2" and 0 <= request.age_s < 3 and "unavailable"

    run, _ = run_script(script, time_limit=time_limit)
    assert run.evidence.recovery_ns == pytest.approx(3 * SECOND, abs=400 * MS)


@pytest.mark.parametrize("has_baseline", [False, True])
def test_node_behind_clients_that_fail_over_must_serve_its_final_reads(has_baseline: bool) -> None:
    verdict = judge(
        lambda request: request.op.node == "n2" and "timeout", has_baseline=has_baseline
    )
    assert verdict == "invalid node-stopped-serving"


@pytest.mark.slow
def test_system_must_still_create_keys() -> None:
    verdict = judge(lambda request: request.is_after and request.is_new_key and "status-500")
    assert verdict.startswith("invalid")


@pytest.mark.slow
@pytest.mark.parametrize("defect", ["writes", "one key", "writes of a key"])
def test_outage_does_not_begin_at_an_error_of_the_start_up(defect: str) -> None:
    is_hit, _ = LASTING_DEFECTS[defect]

    def script(request: StoreRequest) -> Any:
        is_starting = request.op.time < 500 * MS
        return (is_starting or (request.is_after and is_hit(request))) and "status-503"

    run, history = run_script(script, time_limit="10s")
    [finding] = run.results["availability"].findings
    assert (
        history.faults[0].time < finding.details["time_ns"] < history.faults[-1].time + 5 * SECOND
    )


@pytest.mark.slow
def test_stacks_come_from_all_nodes_unless_some_serve(monkeypatch: pytest.MonkeyPatch) -> None:
    dump_stacks = Mock(wraps=DumpStacksCommand)
    monkeypatch.setattr(generators, "DumpStacksCommand", dump_stacks)
    run_script(lambda request: request.is_after and request.node == "n2" and "status-500")
    dump_stacks.assert_called_with(("n2",))
    run_script(lambda request: request.is_after and is_write(request) and "status-500")
    dump_stacks.assert_called_with(("n1", "n2", "n3"))


@pytest.mark.slow
def test_key_that_only_the_baseline_wrote_is_checked_again() -> None:
    verdict = judge(lambda request: request.is_after and request.op.key == 6 and "status-500")
    assert verdict == "invalid key-unavailable"


@pytest.mark.slow
def test_system_that_never_creates_keys_gets_no_fault_and_no_verdict() -> None:
    def script(request: StoreRequest) -> Any:
        return request.op.key > 5 and "status-404"

    run, history = run_script(script)
    assert judge(script) == "unknown baseline-failed"
    assert "writes_per_key" in run.remedy and not history.faults
    assert judge(script, workload=FIXED_KEYS) == "pass"


@pytest.mark.slow
def test_measured_refusal_may_move_with_the_leader() -> None:
    run, _ = run_script(refuse_at_followers, limits=[{"p95": "100ms"}], time_limit="12s")
    assert run.exit_code == 0, run.summary
    assert "status-503" in run.evidence.recovery


@pytest.mark.slow
def test_follower_that_refuses_gets_no_note() -> None:
    _, history = run_script(lambda request: request.node != "n1" and "status-421")
    assert not warn_uniform_failures(history)
    _, history = run_script(
        lambda request: request.node != "n1" and "status-500", has_baseline=False
    )
    assert warn_uniform_failures(history)


@pytest.mark.parametrize("error", ["status-500", "timeout"])
def test_followers_do_not_excuse_each_other(error: str) -> None:
    def script(request: StoreRequest) -> Any:
        return refuse_at_followers(request) and (error if request.is_after else "status-503")

    assert judge(script) == "invalid node-stopped-serving"


@pytest.mark.slow
def test_some_node_must_serve_what_the_others_refuse() -> None:
    verdict = judge(
        lambda request: "status-503" if request.is_after else refuse_at_followers(request)
    )
    assert verdict == "invalid service-stopped"


@pytest.mark.slow
def test_refusals_of_all_nodes_breach_a_limit() -> None:
    def script(request: StoreRequest) -> Any:
        return "status-503" if 0 <= request.age_s < 3 else refuse_at_followers(request)

    verdict = judge(script, limits=[{"p95": "1s"}, {"max_outage": "2s"}], time_limit="12s")
    assert verdict == "invalid latency-too-high, invalid outage-too-long"


@pytest.mark.slow
def test_refusal_is_measured_for_one_operation() -> None:
    def script(request: StoreRequest) -> Any:
        return (request.is_after or is_write(request)) and refuse_at_followers(request)

    assert judge(script) == "invalid node-stopped-serving"


@pytest.mark.slow
def test_error_of_the_start_up_is_no_refusal() -> None:
    def script(request: StoreRequest) -> Any:
        is_starting = request.op.time < 1500 * MS
        return request.node == "n2" and (is_starting or request.is_after) and "status-503"

    assert judge(script) == "invalid node-stopped-serving"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("has_baseline", "verdict"), [(True, "invalid node-stopped-serving"), (False, "pass")]
)
def test_as_many_nodes_must_serve_as_in_the_baseline(has_baseline: bool, verdict: str) -> None:
    def script(request: StoreRequest) -> Any:
        return request.is_after and request.node != "n1" and "not-leader"

    assert judge(script, has_baseline=has_baseline) == verdict


@pytest.mark.slow
def test_without_a_baseline_a_refusal_must_be_declared() -> None:
    assert judge(refuse_at_followers, has_baseline=False) == "invalid node-stopped-serving"
    assert judge(refuse_at_followers, has_baseline=False, refusals="status-503") == "pass"


@pytest.mark.slow
def test_operation_that_never_worked_is_unknown_without_a_baseline() -> None:
    verdict = judge(lambda request: is_write(request) and "status-400", has_baseline=False)
    assert "unknown recovery-not-observed" in verdict and "invalid" not in verdict


@pytest.mark.slow
def test_silent_standby_is_a_gap_that_hides_no_failure() -> None:
    def standby(request: StoreRequest) -> Any:
        return request.node == "n3" and "unavailable"

    def two_down(request: StoreRequest) -> Any:
        return standby(request) or (request.is_after and request.node == "n2" and "unavailable")

    assert judge(standby) == "gap node-not-serving"
    assert judge(standby, refusals="unavailable") == "pass"
    assert judge(two_down) == "invalid node-stopped-serving"


@pytest.mark.slow
def test_node_that_fails_at_random_after_a_fault_does_not_pass(seeds: Seeds) -> None:
    def script(request: StoreRequest) -> Any:
        is_hit = request.is_after and request.node == "n2" and request.rng.random() < 0.4
        return is_hit and "status-500"

    for seed in seeds(5):
        assert judge(script, seed=seed).startswith("invalid")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_system_that_always_sheds_load_does_not_fail(seed: int) -> None:
    def script(request: StoreRequest) -> Any:
        return request.rng.random() < 0.08 and "status-429"

    assert judge(script, seed=seed) in ("pass", "unknown recovery-not-observed")
    assert judge(script, seed=seed, refusals="status-429") == "pass"


@pytest.mark.slow
@pytest.mark.parametrize("declared", [0, 1, 3, 4])
@pytest.mark.parametrize("nodes", [1, 3])
def test_gateway_with_several_random_errors_does_not_fail(
    nodes: int, declared: int, seeds: Seeds
) -> None:
    codes = ["status-409", "status-429", "status-502", "status-504"]

    def script(request: StoreRequest) -> Any:
        return request.rng.random() < 0.2 and request.rng.choice(codes)

    allowed = ["pass", "warning"]
    if declared < len(codes):
        allowed.append("unknown recovery-not-observed")
    keys = {"nodes": nodes, "nemesis": [RESTART | {"targets": "n1"}], "refusals": codes[:declared]}
    for seed in seeds(4):
        assert judge(script, seed=seed, **keys) in allowed


@pytest.mark.slow
def test_declared_refusal_that_never_ends_fails() -> None:
    def script(request: StoreRequest) -> Any:
        return (request.is_after or request.rng.random() < 0.2) and "status-429"

    assert judge(script, refusals="status-429") == "invalid service-stopped"


@pytest.mark.parametrize("stall_at_s", [0.5, 7.2, 7.5])
def test_one_stall_of_the_machine_fails_nothing(stall_at_s: float) -> None:
    def script(request: StoreRequest) -> Any:
        return stall_at_s <= request.age_s < stall_at_s + 1 and "timeout"

    assert judge(script, recovery_time="5s") == "pass"


@pytest.mark.parametrize(("seconds", "verdict"), [(20, "pass"), (50, "invalid request-hung")])
def test_single_request_must_not_hang(seconds: int, verdict: str) -> None:
    latencies = [seconds * SECOND]
    assert judge(lambda request: request.age_s > 1 and latencies and latencies.pop()) == verdict


@pytest.mark.parametrize(
    ("seconds", "verdict"),
    [
        ([50], "invalid request-hung"),
        ([50, 50], "invalid request-hung"),
        ([2, 50], "invalid request-hung"),
        ([10, 50], "pass"),
        ([20], "pass"),
    ],
    ids=str,
)
def test_capacity_limit_excuses_a_hang_only_if_other_requests_were_slow(
    seconds: list[int], verdict: str
) -> None:
    latencies = [count * SECOND for count in seconds]

    def script(request: StoreRequest) -> Any:
        return request.age_s > 1 and latencies and latencies.pop()

    assert judge(script, service_times={"default": "10us"}, **BUSY_AFTER_FAULT) == verdict


def test_capacity_limit_excuses_a_hang_that_no_request_overtook() -> None:
    def script(request: StoreRequest) -> Any:
        return 1 < request.age_s < 40 and request.node == "n1" and 50 * SECOND

    assert "request-hung" in judge(script, **BUSY_AFTER_FAULT)
    assert "request-hung" not in judge(
        script, service_times={"default": "10us"}, **BUSY_AFTER_FAULT
    )


def test_pending_delay_makes_a_failure_unknown() -> None:
    slow = {"fault": "slow", "targets": "n1", "at": "1s", "duration": "1s", "delay": "200s"}
    verdict = judge(lambda request: request.is_after and "timeout", nemesis=[RESTART, slow])
    assert "unknown recovery-not-observed" in verdict and "invalid" not in verdict


@pytest.mark.parametrize(
    "workload", ["register", FIXED_KEYS, {"name": "load", "read_ratio": 0.5}], ids=str
)
def test_used_key_is_read_before_it_is_overwritten(workload: Any) -> None:
    _, history = run_script(lambda request: None, workload=workload)
    ledger = get_ledger(history)
    unread = {request.key for request in ledger.select(RunStage.WORKLOAD)}
    unwritten = set(unread)
    for request in ledger.select(RunStage.SERVICE_CHECK, RunStage.FINAL_READS):
        if request.operation == "read":
            unread.discard(request.key)
        else:
            assert request.key not in unread
            unwritten.discard(request.key)
    assert not unwritten


def test_plan_times_count_from_the_end_of_the_baseline() -> None:
    run, history = run_script(lambda request: request.op.time < 4 * SECOND and "status-503")
    start = get_ledger(history).workload_start
    assert start > 4 * SECOND
    assert history.faults[0].time == start + 2 * SECOND
    assert run.evidence.performance.measured_ns == pytest.approx(3 * SECOND, abs=100 * MS)


def test_service_check_does_not_meet_the_thresholds() -> None:
    thresholds = {"min_ok_ops": 10, "min_ok_ops_during_faults": 0}
    verdict = judge(lambda request: None, rate=2, thresholds=thresholds, nemesis=[])
    assert verdict == "unknown too-few-operations"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("defect", "seconds", "verdict"),
    [
        ("writes", 3, "pass"),
        ("one node", 3, "pass"),
        ("writes", 999, "invalid service-stopped"),
        ("one node", 999, "gap node-not-serving"),
    ],
)
def test_workload_without_a_sequence_must_succeed_again(
    defect: str, seconds: int, verdict: str
) -> None:
    is_hit, _ = LASTING_DEFECTS[defect]

    def script(request: StoreRequest) -> Any:
        return 0 <= request.age_s < seconds and is_hit(request) and "status-500"

    assert judge(script, workload=NO_SEQUENCE, time_limit="4s") == verdict


@pytest.mark.slow
def test_history_without_a_service_check_gets_only_figures() -> None:
    _, history = run_script(lambda request: request.is_after and "status-500")
    imported = History([op for op in history.ops if op.process != "watch"])
    result = AvailabilityChecker().check(imported, UnlimitedBudget())
    assert result.verdict == "valid" and "recovery_ns" not in result.data
    assert result.data["longest_ns"] > 20 * SECOND


def test_shrinker_gives_faults_the_times_of_the_plan() -> None:
    _, history = run_script(lambda request: request.op.time < 4 * SECOND and "status-503")
    plan = load_plan({"system": "toy", "workload": "register", "nemesis": [RESTART]})
    run = make_failing_run(plan, history, None, None)
    [fault] = extract_applied_faults(plan, run.history)
    assert fault.options["at"] == "2s"


@pytest.mark.parametrize(
    ("removed", "added", "verdict"),
    [("n2", 0, "valid"), ("n3", 0, "invalid"), ("n2", 1, "invalid")],
)
def test_only_a_removed_member_need_not_serve(removed: str, added: int, verdict: str) -> None:
    def respond(op: Op, rng: Random) -> Op:
        node = op.node or f"n{int(op.process) % 3 + 1}"
        return fail(op, "unavailable") if node == "n2" else ok(op, op.value)

    def inject(op: Op) -> Op:
        report = {"fault": "membership", "package": op.value["package"], "targets": [removed]}
        if op.f == "shrink":
            return replace(op, value=report | {"state": "installed", "evidence": {"removed": 1}})
        return replace(op, value=report | {"state": "healed", "evidence": {"added": added}})

    fault = {"fault": "membership", "at": "1s", "duration": "1s"}
    plan = {"system": "raft", "workload": "jepsen:counter", "concurrency": 3, "time_limit": "3s"}
    test = assemble_test(load_plan(plan | {"nemesis": [fault]}))
    history = History(run_generator(test.generator, 3, respond=respond, inject=inject))
    assert AvailabilityChecker().check(history, UnlimitedBudget()).verdict == verdict


@pytest.mark.slow
def test_final_reads_that_are_abandoned_at_a_silent_node_fail() -> None:
    verdict = judge(
        lambda request: request.op.node == "n2" and "timeout",
        workload=FIXED_KEYS | {"keys": 150},
        driver_options={"max_events": 100_000},
    )
    assert verdict == "invalid node-stopped-serving"


def test_rejections_lengthen_the_reported_recovery() -> None:
    def script(request: StoreRequest) -> Any:
        return is_write(request) and 0 <= request.age_s < 3 and "bad-version"

    run, _ = run_script(script, time_limit="10s")
    assert run.evidence.recovery_ns == pytest.approx(3 * SECOND, abs=400 * MS)


def test_followers_refusal_of_a_cas_is_known() -> None:
    _, history = run_script(refuse_at_followers, workload="cas-register")
    assert get_ledger(history).report.is_refusal("cas", "status-503")


@pytest.mark.parametrize("term_ms", [130, 310, 470, 1010, 3000])
def test_successive_leaders_do_not_count_as_several_servers(term_ms: int) -> None:
    def script(request: StoreRequest) -> Any:
        term = 0 if request.is_after else request.op.time // (term_ms * MS)
        return request.node != f"n{term % 3 + 1}" and "status-421"

    assert judge(script) == "pass"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("message", "verdict"), [("NOTLEADER n3", "pass"), ("ERR disk", "invalid node-stopped-serving")]
)
def test_servers_own_error_code_identifies_a_refusal(message: str, verdict: str) -> None:
    def script(request: StoreRequest) -> Any:
        error = ["refused", message if request.is_after else "NOTLEADER n2"]
        return request.node != request.leader and error

    assert judge(script) == verdict


def test_each_retired_key_must_still_be_writable() -> None:
    def script(request: StoreRequest) -> Any:
        return request.is_after and is_write(request) and request.op.key == 12 and "status-500"

    workload = {"name": "register", "writes_per_key": 2}
    assert judge(script, workload=workload) == "invalid key-unavailable"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("serves_cas", "verdict"), [(True, "pass"), (False, "invalid service-stopped")]
)
def test_leader_may_change_between_the_steps_of_one_client(serves_cas: bool, verdict: str) -> None:
    swaps = []

    def script(request: StoreRequest) -> Any:
        if request.is_after and request.op.f == "cas":
            swaps.append(request)
            if not serves_cas:
                return "status-503"
        return request.node != f"n{len(swaps) // 8 % 3 + 1}" and "status-503"

    assert judge(script, workload="cas-register") == verdict


@pytest.mark.slow
@pytest.mark.parametrize(
    ("has_hidden_backlogs", "code"), [(False, "service-stopped"), (True, "cluster-overloaded")]
)
def test_backlog_that_a_live_run_cannot_see_may_explain_a_failure(
    has_hidden_backlogs: bool, code: str
) -> None:
    _, history = run_script(lambda request: request.is_after and "timeout")
    checker = AvailabilityChecker(has_hidden_backlogs=has_hidden_backlogs)
    assert [finding.code for finding in checker.check(history, UnlimitedBudget()).findings] == [
        code
    ]
