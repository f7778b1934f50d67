"""The figures of whole runs agree with an oracle, and with what the protocols predict."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random
from typing import Any

import pytest

import weaklink
from tests.support.oracles.performance import PerformanceOracle
from tests.support.seeds import Seeds
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.analysis.performance import ThroughputBasis
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.check.run_performance import find_basis
from weaklink.harness.cli.summary import format_checks
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.harness.results.matrix_record import MatrixRun
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.random_plans import generate_plan
from weaklink.harness.search.shrink.saved_run import shrink_saved_run

PLAN = {"system": "craq", "workload": "register", "time_limit": "3s", "recovery_time": "1s"}
SLOW = {"fault": "slow", "targets": "n2", "delay": "150ms", "clients": False, "at": "1500ms"}
DELAY_MS = 30
# The system, the slow replica, and how often the median read and write are delayed.
PREDICTIONS = [
    ("craq", "n2", 0, 2),  # A write enters and leaves the middle. Clean reads are local.
    ("craq", "tail", 0, 1),  # The tail answers the client itself.
    ("raft", "follower", 0, 0),  # The other two nodes are a majority.
    ("raft", "leader", 4, 4),  # Most clients use a follower: forward, append, ack, reply.
    ("zookeeper", "follower", 0, 0),
    ("zookeeper", "leader", 0, 4),  # The same for writes, but reads are local.
]


def run(**keys: Any) -> RunResult:
    return run_plan(load_plan(PLAN | keys))


def generate_faults(rng: Random) -> list[dict[str, Any]]:
    """Return a pause that causes timeouts, a fault that overlaps it, and one at any time."""
    pause_at = rng.randrange(1_000, 3_000)
    faults = [
        ({"fault": "pause", "targets": "all"}, pause_at, 3_000),
        ({"fault": "partition", "targets": "n1"}, pause_at + rng.randrange(-900, 2_900), 1_000),
        (SLOW, rng.choice([0, rng.randrange(8_000)]), rng.randrange(10, 3_000)),
    ]
    return [fault | {"at": f"{at}ms", "duration": f"{length}ms"} for fault, at, length in faults]


def test_saved_figures_agree_with_the_saved_history(seeds: Seeds, tmp_path: Path) -> None:
    for seed in seeds(3):
        keys = {
            "system": ("craq", "raft", {"name": "zookeeper", "read_mode": "sync"})[seed % 3],
            "workload": "cas-register",
            "nemesis": generate_faults(Random(seed)),
            "time_limit": "9s",
            "seed": seed,
        }
        directory = weaklink.run(PLAN | keys, results_dir=tmp_path).directory
        assert directory is not None
        oracle = PerformanceOracle((directory / "history.jsonl").read_text(), 9 * SECOND)
        saved = json.loads((directory / "results.json").read_text())
        phases = saved["evidence"]["performance"]["phases"]

        assert saved["evidence"]["performance"]["startup_unserved"] == oracle.startup_unserved
        assert phases["during"]["total"]["timeouts"]
        assert set(phases) == set(filter(oracle.measure_duration, RunPhase))
        for name, phase in phases.items():
            assert phase["duration_ns"] == oracle.measure_duration(name)
            assert phase["has_precise_throughput"] == oracle.has_precise_throughput(name)
            for f in ("read", "write", "cas", None):
                figures = phase["operations"][f] if f else phase["total"]
                assert figures == oracle.compute_figures(name, f)


@pytest.mark.parametrize("driver", ["sim", pytest.param("live", marks=pytest.mark.real)])
@pytest.mark.parametrize(("system", "target", "read_delays", "write_delays"), PREDICTIONS)
def test_slow_replica_costs_what_the_protocol_predicts(
    driver: str, system: str, target: str, read_delays: int, write_delays: int
) -> None:
    seconds = 2 if driver == "sim" else 4
    result = run(
        system=system,
        driver=driver,
        workload={"name": "load", "keys": 50, "read_ratio": 0.5},
        nemesis=[SLOW | {"targets": target, "delay": f"{DELAY_MS}ms", "at": f"{seconds}s"}],
        nodes=5 if target == "follower" else 3,
        time_limit=f"{2 * seconds}s",
        concurrency=15,
        rate=50,
    )
    performance = result.evidence.performance
    for f, delays in (("read", read_delays), ("write", write_delays)):
        before = performance.phases[RunPhase.BEFORE].operations[f]
        during = performance.phases[RunPhase.DURING].operations[f]
        predicted = delays * DELAY_MS * MS
        assert during.p50_ns and during.p50_ns >= predicted
        # Load can only add latency, so the upper bound needs a machine with time to spare.
        if performance.basis in (ThroughputBasis.UNLIMITED_CAPACITY, ThroughputBasis.MEASURED):
            tolerance = MS if driver == "sim" else DELAY_MS * MS // 2
            assert before.p50_ns and during.p50_ns <= before.p50_ns + predicted + tolerance


def test_breach_is_shown_saved_and_shrunk_without_changing_the_load(tmp_path: Path) -> None:
    harmless = SLOW | {"targets": "n1", "delay": "1ms", "at": "1s", "duration": "100ms"}
    limit = {"operation": "write", "phase": "during", "p50": "50ms"}
    plan = PLAN | {"nemesis": [harmless, SLOW], "limits": limit, "rate": 40}
    result = weaklink.run(plan, results_dir=tmp_path)
    assert result.signature.endswith(
        'limits: latency-too-high(bound="p50", operation="write", phase="during")'
    )
    assert any("302 ms, ~" in line for line in format_checks(result.results, result.evidence))
    assert result.directory is not None
    assert '<td class="number">302</td>' in (result.directory / "report.html").read_text()
    rechecked = recheck_run(result.directory)
    assert rechecked.outcomes["limits"].has_code("latency-too-high")
    assert rechecked.performance == result.evidence.performance

    shrink_saved_run(result.directory, 600 * SECOND, tmp_path)
    shrunk = load_plan(result.directory / "shrunk.yaml")
    assert len(shrunk.nemesis) == 1
    assert (shrunk.rate, shrunk.ops, shrunk.time_limit) == (40, None, 3 * SECOND)


def test_reads_continue_while_writes_wait_for_a_new_head() -> None:
    result = run(
        nodes=2,
        workload={"name": "register", "keys": 20, "read_ratio": 0.8},
        nemesis=[{"fault": "kill", "targets": "head", "at": "1s"}],
        concurrency=40,
        limits=[{"operation": f, "max_outage": "300ms"} for f in ("read", "write")],
    )
    (finding,) = result.results["limits"].findings
    assert (finding.code, finding.identity["operation"]) == ("outage-too-long", "write")
    assert MatrixRun.from_result(result).longest_outage_ns == finding.details["duration_ns"]


def test_busy_chain_sends_two_messages_per_node_and_has_unlimited_capacity() -> None:
    workload = {"name": "load", "read_ratio": 0}
    result = run(workload=workload, rate="unlimited", concurrency=1, time_limit="1500ms")
    messages = result.evidence.performance.phases[RunPhase.ALL].messages
    assert messages is not None and messages.busiest_node in ("n2", "n3")
    assert 6 <= messages.per_operation < 7 and 2 <= messages.busiest_per_operation < 2.2
    assert NoteCode.UNLIMITED_CAPACITY in [note.code for note in result.notes]


def test_modeled_capacity_bounds_the_throughput_and_needs_no_warning() -> None:
    result = run(
        rate="unlimited",
        service_times={"request": "20ms"},
        limits={"min_throughput": 50},
        time_limit="8s",
    )
    assert result.exit_code == EXIT_OK and not result.notes
    assert result.evidence.performance.phases[RunPhase.ALL].total.throughput <= 150


def test_summary_names_the_node_that_used_the_most_service_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("weaklink.harness.base.log._verbose", True)
    result = run(
        workload={"name": "load", "read_ratio": 0},
        rate=50,
        service_times={"update": "1ms", "nodes": {"n2": 10}},
    )
    phase = result.evidence.performance.phases[RunPhase.ALL]
    assert phase.utilization and phase.utilization.node == "n2"
    assert phase.utilization.share == pytest.approx(phase.total.throughput * 0.01, rel=0.05)
    lines = format_checks(result.results, result.evidence)
    assert any("busiest node" in line and "n2" in line for line in lines)


@pytest.mark.parametrize("system", ["raft", "zookeeper", "craq"])
def test_first_election_does_not_keep_a_run_from_meeting_its_limits(system: str) -> None:
    result = run(system=system, limits={"p95": "50ms", "max_outage": "100ms", "min_throughput": 50})
    assert result.results["limits"].verdict == "valid"


def test_expected_breach_does_not_excuse_a_limit_that_was_not_measured(tmp_path: Path) -> None:
    limits = [{"p50": "1us"}, {"phase": "during", "p50": "1s"}]
    plan = PLAN | {"limits": limits, "expect": {"limits": "invalid"}, "rate": 20}
    result = weaklink.run(plan, results_dir=tmp_path)
    assert result.exit_code == EXIT_UNKNOWN and result.results["limits"].verdict == "invalid"
    assert result.directory is not None
    outcomes = recheck_run(result.directory, accept_gaps=[GapCode.CHECK_SKIPPED]).outcomes
    assert len(outcomes["completeness"].gaps) == 1
    assert not any(outcome.exit_code for outcome in outcomes.values())
    assert run(**plan | {"limits": limits[:1]}).exit_code == EXIT_OK


def test_short_run_with_many_clients_reaches_the_modeled_capacity() -> None:
    result = run(
        system="toy",
        nodes=1,
        rate="unlimited",
        concurrency=40,
        time_limit="500ms",
        service_times={"default": "5ms"},
        workload={"name": "load", "read_ratio": 1},  # Writes would also wait for the disk.
    )
    throughput = result.evidence.performance.phases[RunPhase.ALL].total.throughput
    assert throughput == pytest.approx(200, rel=0.02)


@pytest.mark.parametrize(("time_limit", "measured"), [("500ms", "only"), ("200ms", "nothing")])
def test_summary_says_that_the_start_up_took_most_of_the_run(
    time_limit: str, measured: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.base.log._verbose", True)
    result = run(
        system="toy",
        nodes=1,
        workload={"name": "register", "keys": 1, "read_ratio": 0},
        rate="unlimited",
        concurrency=10,
        time_limit=time_limit,
        service_times={"toyrequest/write": "300ms"},
    )
    unserved = result.evidence.performance.startup_unserved
    text = " ".join(" ".join(format_checks(result.results, result.evidence)).split())
    assert unserved and f"left {unserved} requests unserved; {measured}" in text
    assert "none sent" not in text


def test_run_without_reads_gets_no_advice_on_stale_reads() -> None:
    result = run(system="zookeeper", workload={"name": "register", "read_ratio": 0}, rate=20)
    assert result.results["linearizable"].verdict == "valid"
    assert NoteCode.STALE_READS_PERMITTED not in [note.code for note in result.notes]


@pytest.mark.quick
@pytest.mark.parametrize(
    ("limit", "location"),
    [
        ({"operation": "wirte", "p99": "1s"}, "operation"),
        ({"phase": "durin", "p99": "1s"}, "phase"),
        ({"p99": 10}, "p99"),
        ({"min_throughput": 101}, "min_throughput"),
        ({"operation": "write"}, ""),
    ],
)
def test_mistake_in_a_limit_is_located(limit: dict[str, Any], location: str) -> None:
    with pytest.raises(PlanError, match=rf"limits\W1\W*{location}:"):
        load_plan(PLAN | {"limits": [{"p50": "1s"}, limit]})


@pytest.mark.quick
def test_generated_plans_have_no_limits() -> None:
    base = load_plan(PLAN | {"limits": {"p50": "1s"}, "expect": {"limits": "valid"}})
    generated = generate_plan([base], 0)
    assert not generated.limits and not generated.expect


@pytest.mark.quick
def test_live_run_names_what_limited_it() -> None:
    plan = load_plan(PLAN | {"driver": "live"})
    assert find_basis(plan, {"controller_cpu": 0.5, "machine_cpu": 0.5}) == "measured"
    assert find_basis(plan, {"controller_cpu": 0.95, "machine_cpu": 0.5}) == "busy-controller"
    assert find_basis(plan, {"controller_cpu": 0.5, "machine_cpu": 0.95}) == "busy-machine"
