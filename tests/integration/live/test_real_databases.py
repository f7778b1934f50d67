"""Real databases: each is started, killed, stopped, cut off, and judged."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.live.leaked_processes import processes
from tests.support.live.slow_machine import observed
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.cli.main import main
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.plan.schema import Named, Plan, Thresholds
from weaklink.harness.store.run_result import RunResult

# Each with time for a busy machine to have another leader, and for us to hear of it
CUT = Named("partition", {"targets": ["n3"], "at": "500ms", "duration": "6s"})
KILL = Named("kill", {"targets": "leader", "at": "1500ms", "duration": "1s", "every": "8s"})
PAUSE = Named("pause", {"targets": "leader", "at": "6s", "duration": "1s", "every": "8s"})


def plan(system: str, workload: Named, *nemesis: Named, **fields: Any) -> Plan:
    fields = {"time_limit": 4 * SECOND, "rate": 60.0, "concurrency": 6, **fields}
    return Plan(
        name=system,
        system=Named(system, {})
        if "system_options" not in fields
        else Named(system, fields.pop("system_options")),
        workload=workload,
        driver=DriverMode.LIVE,
        nemesis=nemesis,
        recovery_time=4 * SECOND,
        **fields,
    )


def verdicts(came: RunResult) -> dict[str, str]:
    return {name: one.verdict for name, one in came.results.items()}


REGISTER = Named("cas-register", {"keys": 3})

pytestmark = [pytest.mark.real, pytest.mark.live]


@pytest.mark.ci
@pytest.mark.parametrize(
    "system",
    [
        pytest.param("etcd", marks=pytest.mark.needs("system: etcd")),
        pytest.param("zookeeper-server", marks=pytest.mark.needs("system: zookeeper-server")),
    ],
)
def test_leader_is_killed_and_paused_on_this_machine(
    system: str, tmp_path: Path, token: str
) -> None:
    options = {"read_mode": "sync"}
    lax = Thresholds(min_ok_ops_during_faults=0)  # a second may be too short for another leader
    longer = {"time_limit": 8 * SECOND}
    of = plan(system, REGISTER, KILL, PAUSE, system_options=options, thresholds=lax, **longer)
    came = observed(of, tmp_path)
    assert verdicts(came) == dict.fromkeys(came.results, "valid"), came.results
    assert came.results["faults-applied"].data["kill"]["installed"] >= 1
    assert came.results["faults-applied"].data["pause"]["installed"] >= 1
    assert not processes(token)


@pytest.mark.needs("system: etcd", "hosts: namespaces", "partitions by nft")
def test_member_of_etcd_that_is_cut_off_serves_old_serializable_reads(
    tmp_path: Path, token: str
) -> None:
    load = Named("register", {"keys": 2, "readers": {"node": "n3", "threads": 2}})
    options = {"read_mode": "serializable"}
    stale = {"linearizable": "invalid"}
    fields: Any = {"hosts": "namespaces", "system_options": options, "expect": stale}
    of = plan("etcd", load, CUT, time_limit=8 * SECOND, **fields)
    came = observed(of, tmp_path)
    assert came.results["linearizable"].verdict == "invalid"
    assert came.results["faults-applied"].data["partition"]["dropped"] > 0
    assert came.results["convergence"].verdict == "valid"
    assert not processes(token)


@pytest.mark.needs("system: etcd", "hosts: namespaces", "partitions by nft")
@pytest.mark.parametrize(
    ("read_mode", "verdict", "code"),
    [pytest.param("strong", "valid", 0, marks=pytest.mark.ci), ("serializable", "invalid", 1)],
)
def test_run_of_etcd_writes_a_robustness_report_with_the_same_verdict(
    read_mode: str, verdict: str, code: int, tmp_path: Path, token: str
) -> None:
    fields: Any = {"hosts": "namespaces", "system_options": {"read_mode": read_mode}}
    fields |= {
        "expect": {"etcd": verdict},
        "thresholds": Thresholds(min_ok_ops_during_faults=0),
        "concurrency": 12,
    }
    of = plan("etcd", Named("etcd-robustness", {}), CUT, KILL, time_limit=9 * SECOND, **fields)
    came = observed(of, tmp_path)
    judged = came.results["etcd"]
    assert judged.verdict == verdict, judged.cause
    assert judged.data["events"] > 0 and judged.data["unanswered_writes"] > 0
    assert main(["check", f"{came.folder}/etcd-report"]) == code
    assert not processes(token)


@pytest.mark.needs("system: zookeeper-server")
def test_bundled_tree_workload_runs_unchanged_on_zookeeper(tmp_path: Path, token: str) -> None:
    kill = Named("kill", {"targets": ["n1"], "at": "1s", "duration": "1s"})
    of = plan(
        "zookeeper-server",
        Named("tree", {"pipeline": 2}),
        kill,
        rate=150.0,
        thresholds=Thresholds(min_ok_ops=1),
    )
    came = observed(of, tmp_path)
    judged = came.results["zookeeper"]
    assert judged.verdict == "valid", judged.cause
    assert judged.data["compared"] > 50
    assert came.folder is not None
    assert '"f":"watch","value":["' in (came.folder / "history.jsonl").read_text()
    assert not processes(token)


@pytest.mark.ci
@pytest.mark.parametrize(
    "system",
    [
        pytest.param("redis", marks=pytest.mark.needs("system: redis")),
        pytest.param("valkey", marks=pytest.mark.needs("system: valkey")),
    ],
)
def test_primary_without_faults_is_linearizable(system: str, tmp_path: Path, token: str) -> None:
    came = observed(plan(system, Named("cas-register", {"keys": 3})), tmp_path)
    assert came.results["linearizable"].verdict == "valid"
    assert not processes(token)


@pytest.mark.ci
@pytest.mark.needs("system: rabbitmq")
def test_quorum_queue_of_rabbitmq_keeps_all_while_a_node_is_cut_off(
    tmp_path: Path, token: str
) -> None:
    options = {"partitions": "pause_minority"}
    queue = Named("total-queue", {"keys": 1})
    cut = Named("partition", {"targets": ["n1"], "at": "1s", "duration": "6s"})
    lax = Thresholds(min_ok_ops_during_faults=0)  # six seconds may be too short for another leader
    fields: Any = {"system_options": options, "thresholds": lax, "time_limit": 8 * SECOND}
    of = replace(
        plan("rabbitmq", queue, cut, **fields), recovery_time=15 * SECOND
    )  # brokers restart
    came = observed(of, tmp_path)
    assert came.results["total-queue"].verdict == "valid", came.results["total-queue"].cause
    assert came.results["faults-applied"].data["partition"]["dropped"] > 0
    assert not processes(token)


@pytest.mark.ci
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
    system: str, options: dict[str, Any], tmp_path: Path, token: str
) -> None:
    load = Named("append", {"keys": 4, "level": "snapshot-isolation"})
    kill = Named("kill", {"targets": [["n1", "n2", "n3"]], "at": "2s", "duration": "500ms"})
    lax = Thresholds(
        reads_per_node=0, min_ok_ops_during_faults=0
    )  # nobody answers while all are down
    came = observed(plan(system, load, kill, system_options=options, thresholds=lax), tmp_path)
    assert verdicts(came) == dict.fromkeys(came.results, "valid"), came.results
    assert came.results["faults-applied"].data["kill"]["installed"] == 1
    assert not processes(token)


@pytest.mark.needs("system: etcd")
def test_log_of_a_node_that_cannot_start_is_quoted(
    tmp_path: Path, token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    from weaklink.systems.external import etcd

    def launch(self: Any, me: Any, places: Any, folder: str) -> Any:
        return etcd.LaunchSpec(("etcd", "--no-such-flag"))

    monkeypatch.setattr(etcd.Etcd, "launch", launch)
    with pytest.raises(
        InfrastructureError, match=r"(?s)ended before it was ready; last lines of .*proxy"
    ):
        observed(plan("etcd", REGISTER), tmp_path)
    assert not processes(token)
