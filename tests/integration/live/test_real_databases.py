"""Tests of real databases under kills, pauses, partitions and delays."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.live.leaked_processes import find_processes
from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.cli.main import main
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec, Plan, Thresholds
from weaklink.harness.results.run_result import RunResult

# These leave enough time to elect and observe a new leader on a busy machine.
PARTITION = ComponentSpec("partition", {"targets": ["n3"], "at": "500ms", "duration": "6s"})
KILL = ComponentSpec("kill", {"targets": "leader", "at": "1500ms", "duration": "1s", "every": "8s"})
PAUSE = ComponentSpec("pause", {"targets": "leader", "at": "6s", "duration": "1s", "every": "8s"})


def make_plan(system: str, workload: ComponentSpec, *nemesis: ComponentSpec, **fields: Any) -> Plan:
    fields = {"time_limit": 4 * SECOND, "rate": 60.0, "concurrency": 6, **fields}
    return Plan(
        name=system,
        system=ComponentSpec(system, {})
        if "system_options" not in fields
        else ComponentSpec(system, fields.pop("system_options")),
        workload=workload,
        driver=DriverMode.LIVE,
        nemesis=nemesis,
        recovery_time=4 * SECOND,
        **fields,
    )


def verdicts_by_check(result: RunResult) -> dict[str, str]:
    return {name: check.verdict for name, check in result.results.items()}


REGISTER = ComponentSpec("cas-register", {"keys": 3})

pytestmark = [pytest.mark.real, pytest.mark.live]


@pytest.mark.slow
@pytest.mark.parametrize(
    "system",
    [
        pytest.param("etcd", marks=pytest.mark.needs("system: etcd")),
        pytest.param("zookeeper-server", marks=pytest.mark.needs("system: zookeeper-server")),
    ],
)
def test_leader_is_killed_and_paused_on_this_machine(
    system: str, tmp_path: Path, run_token: str
) -> None:
    options = {"read_mode": "sync"}
    # One second may be too short for an election.
    thresholds = Thresholds(min_ok_ops_during_faults=0)
    fields = {"time_limit": 8 * SECOND}
    plan = make_plan(
        system, REGISTER, KILL, PAUSE, system_options=options, thresholds=thresholds, **fields
    )
    result = run_until_conclusive(plan, tmp_path)
    assert verdicts_by_check(result) == dict.fromkeys(result.results, "valid"), result.results
    assert result.results["faults-applied"].data["kill"]["installed"] >= 1
    assert result.results["faults-applied"].data["pause"]["installed"] >= 1
    assert not find_processes(run_token)


@pytest.mark.parametrize(
    ("system", "workload", "task"),
    [
        pytest.param("redis", "append", "snapshot", marks=pytest.mark.needs("system: redis")),
        pytest.param(
            "rabbitmq", "total-queue", "rebalance", marks=pytest.mark.needs("system: rabbitmq")
        ),
    ],
)
def test_replica_leaves_and_rejoins_after_maintenance(
    system: str, workload: str, task: str, tmp_path: Path
) -> None:
    maintenance = ComponentSpec("maintenance", {"task": task, "targets": "n1", "at": "2s"})
    membership = ComponentSpec("membership", {"targets": "n3", "at": "8s", "duration": "2s"})
    plan = make_plan(
        system, ComponentSpec(workload, {}), maintenance, membership, time_limit=30 * SECOND
    )
    result = run_until_conclusive(plan, tmp_path)
    assert verdicts_by_check(result) == dict.fromkeys(result.results, "valid"), result.results


@pytest.mark.needs("system: etcd", "hosts: namespaces", "partitions (nftables)")
def test_partitioned_etcd_member_serves_stale_serializable_reads(
    tmp_path: Path, run_token: str
) -> None:
    workload = ComponentSpec("register", {"keys": 2, "readers": {"node": "n3", "threads": 2}})
    options = {"read_mode": "serializable"}
    expected = {"linearizable": "invalid"}
    fields: Any = {"hosts": "namespaces", "system_options": options, "expect": expected}
    plan = make_plan("etcd", workload, PARTITION, time_limit=8 * SECOND, **fields)
    result = run_until_conclusive(plan, tmp_path)
    assert result.results["linearizable"].verdict == "invalid"
    assert result.results["faults-applied"].data["partition"]["dropped"] > 0
    assert result.results["convergence"].verdict == "valid"
    assert not find_processes(run_token)


@pytest.mark.slow
@pytest.mark.needs("system: etcd", "network isolation", "packet delay (NFQUEUE)")
def test_slow_etcd_member_answers_late_and_is_linearizable(tmp_path: Path, run_token: str) -> None:
    slow = ComponentSpec(
        "slow", {"targets": ["n3"], "delay": "50ms", "jitter": "10ms", "at": "1s", "duration": "3s"}
    )
    result = run_until_conclusive(
        make_plan("etcd", REGISTER, slow, time_limit=6 * SECOND), tmp_path
    )
    assert verdicts_by_check(result) == dict.fromkeys(result.results, "valid"), result.results
    assert result.metrics["network_backend"] == "nft"
    assert result.results["faults-applied"].data["packet slow"]["delayed"] > 0
    # The request and the response are each delayed by at least 40 ms.
    assert min(list_latencies_during_fault(tmp_path / "latest", "n3")) >= 80 * MS
    assert not find_processes(run_token)


def list_latencies_during_fault(run_dir: Path, node: str) -> list[int]:
    """Return the latencies of a node's successful operations within the run's only fault."""
    ops = [json.loads(line) for line in (run_dir / "history.jsonl").read_text().splitlines()]
    _, installed, healing, *_ = (op["index"] for op in ops if op["process"] == "nemesis")
    invoked_at = {}
    latencies = []
    for op in ops[installed:healing]:
        if op["type"] == "invoke":
            invoked_at[op["process"]] = op["time"]
        elif op["type"] == "ok" and op["node"] == node and op["process"] in invoked_at:
            latencies.append(op["time"] - invoked_at[op["process"]])
    return latencies


@pytest.mark.needs("system: etcd", "hosts: namespaces", "partitions (nftables)")
@pytest.mark.parametrize(
    ("read_mode", "verdict", "exit_code"),
    [pytest.param("strong", "valid", 0, marks=pytest.mark.slow), ("serializable", "invalid", 1)],
)
def test_run_of_etcd_writes_a_robustness_report_with_the_same_verdict(
    read_mode: str, verdict: str, exit_code: int, tmp_path: Path, run_token: str
) -> None:
    fields: Any = {"hosts": "namespaces", "system_options": {"read_mode": read_mode}}
    fields |= {
        "expect": {"etcd": verdict},
        "thresholds": Thresholds(min_ok_ops_during_faults=0),
        "concurrency": 36,  # Each client of n3 soon blocks in a write, so few of them would read.
    }
    # A read can be stale only if the other two nodes commit writes, so both outlive the partition.
    kill = ComponentSpec("kill", {"targets": "leader", "at": "7s", "duration": "1s"})
    plan = make_plan(
        "etcd",
        ComponentSpec("etcd-robustness", {}),
        PARTITION,
        kill,
        time_limit=9 * SECOND,
        **fields,
    )
    result = run_until_conclusive(plan, tmp_path)
    check = result.results["etcd"]
    assert check.verdict == verdict, check.message
    assert check.data["events"] > 0 and check.data["unanswered_writes"] > 0
    assert main(["check", f"{result.directory}/etcd-report"]) == exit_code
    assert not find_processes(run_token)


@pytest.mark.needs("system: zookeeper-server")
def test_bundled_tree_workload_runs_unchanged_on_zookeeper(tmp_path: Path, run_token: str) -> None:
    kill = ComponentSpec("kill", {"targets": ["n1"], "at": "1s", "duration": "1s"})
    plan = make_plan(
        "zookeeper-server",
        ComponentSpec("tree", {"pipeline": 2}),
        kill,
        rate=150.0,
        thresholds=Thresholds(min_ok_ops=1),
        accept_gaps=("logs-not-checked",),
    )
    result = run_until_conclusive(plan, tmp_path)
    check = result.results["zookeeper"]
    assert check.verdict == "valid", check.message
    assert check.data["compared"] > 50
    assert result.directory is not None
    assert '"f":"watch","value":["' in (result.directory / "history.jsonl").read_text()
    assert not find_processes(run_token)


@pytest.mark.slow
@pytest.mark.parametrize(
    "system",
    [
        pytest.param("redis", marks=pytest.mark.needs("system: redis")),
        pytest.param("valkey", marks=pytest.mark.needs("system: valkey")),
    ],
)
def test_primary_without_faults_is_linearizable(
    system: str, tmp_path: Path, run_token: str
) -> None:
    result = run_until_conclusive(
        make_plan(system, ComponentSpec("cas-register", {"keys": 3})), tmp_path
    )
    assert result.results["linearizable"].verdict == "valid"
    assert not find_processes(run_token)


@pytest.mark.needs("system: postgres")
def test_counter_runs_on_postgres(tmp_path: Path) -> None:
    result = run_until_conclusive(make_plan("postgres", ComponentSpec("counter")), tmp_path)
    assert verdicts_by_check(result) == dict.fromkeys(result.results, "valid"), result.results
    assert "counter" in result.results


@pytest.mark.needs("system: postgres")
def test_tables_survive_an_early_crash_without_synchronous_commit(tmp_path: Path) -> None:
    crash = ComponentSpec("lose-unsynced", {"targets": "all", "at": "1ms", "duration": "100ms"})
    plan = make_plan(
        "postgres",
        ComponentSpec("set", {"max_loss_age": "30s"}),
        crash,
        nodes=1,
        system_options={"settings": {"synchronous_commit": "off", "wal_writer_delay": "10s"}},
        thresholds=Thresholds(min_ok_ops_during_faults=0),
    )
    result = run_until_conclusive(plan, tmp_path)
    assert verdicts_by_check(result) == dict.fromkeys(result.results, "valid"), result.results


@pytest.mark.slow
@pytest.mark.needs("system: rabbitmq")
def test_rabbitmq_quorum_queue_loses_nothing_under_partition(
    tmp_path: Path, run_token: str
) -> None:
    options = {"partitions": "pause_minority"}
    queue = ComponentSpec("total-queue", {"keys": 1})
    partition = ComponentSpec("partition", {"targets": ["n1"], "at": "1s", "duration": "6s"})
    # Six seconds may be too short for an election.
    thresholds = Thresholds(min_ok_ops_during_faults=0)
    fields: Any = {"system_options": options, "thresholds": thresholds, "time_limit": 8 * SECOND}
    # The brokers need time to restart.
    plan = replace(make_plan("rabbitmq", queue, partition, **fields), recovery_time=15 * SECOND)
    result = run_until_conclusive(plan, tmp_path)
    assert result.results["total-queue"].verdict == "valid", result.results["total-queue"].message
    assert result.results["faults-applied"].data["partition"]["dropped"] > 0
    assert not find_processes(run_token)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "options"),
    [
        pytest.param(
            "postgres",
            {"isolation": "repeatable read"},
            marks=pytest.mark.needs("system: postgres"),
        ),
        pytest.param(
            "galera",
            {"settings": {"innodb_snapshot_isolation": True}},
            marks=pytest.mark.needs("system: galera"),
        ),
    ],
)
def test_snapshot_isolation_survives_a_kill_of_all_nodes(
    system: str, options: dict[str, Any], tmp_path: Path, run_token: str
) -> None:
    workload = ComponentSpec("append", {"keys": 4, "level": "snapshot-isolation"})
    kill = ComponentSpec("kill", {"targets": [["n1", "n2", "n3"]], "at": "2s", "duration": "500ms"})
    # No operation can succeed while all nodes are down.
    thresholds = Thresholds(reads_per_node=0, min_ok_ops_during_faults=0)
    plan = make_plan(system, workload, kill, system_options=options, thresholds=thresholds)
    # The nodes must recover, but how long that takes depends on the machine.
    result = run_until_conclusive(replace(plan, recovery_time=None), tmp_path)
    assert verdicts_by_check(result) == dict.fromkeys(result.results, "valid"), result.results
    assert result.results["faults-applied"].data["kill"]["installed"] == 1
    assert not find_processes(run_token)


@pytest.mark.needs("system: etcd")
def test_startup_failure_is_reported_with_node_log(
    tmp_path: Path, run_token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    from weaklink.systems.databases.etcd import server as etcd

    def launch(self: Any, address: Any, addresses: Any, directory: str) -> Any:
        return etcd.LaunchSpec(("etcd", "--no-such-flag"))

    monkeypatch.setattr(etcd.EtcdSystem, "launch", launch)
    with pytest.raises(
        InfrastructureError, match=r"(?s)exited before it was ready; last lines of .*proxy"
    ):
        run_until_conclusive(make_plan("etcd", REGISTER), tmp_path)
    assert not find_processes(run_token)


@pytest.mark.needs("hosts: namespaces")
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("system", "version", "tasks"),
    [
        ("postgres", "17.4", ("checkpoint", "vacuum", "vacuum-full", "reindex")),
        ("mysql", "8.0.33", ("flush-logs", "optimize")),
    ],
)
def test_wiped_sql_replica_catches_up_after_maintenance(
    system: str, version: str, tasks: tuple[str, ...], tmp_path: Path
) -> None:
    faults = [
        ComponentSpec("maintenance", {"task": task, "targets": "n2", "at": "1s", "every": "60s"})
        for task in tasks
    ]
    wipe = {"targets": "n2", "silent_wipe": True, "at": "5s", "duration": "1s", "every": "60s"}
    faults.append(ComponentSpec("kill", wipe))
    fields: Any = {"nodes": 2, "hosts": "namespaces", "time_limit": 8 * SECOND}
    plan = make_plan(system, REGISTER, *faults, system_options={"version": version}, **fields)
    result = run_until_conclusive(plan, tmp_path)
    assert verdicts_by_check(result) == dict.fromkeys(result.results, "valid"), result.results
