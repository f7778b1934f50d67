"""A matrix starts fairly, and names a limit only if removing it changes the figure.

Each test of a label runs the cell again with the remedy, and uses that run as its oracle.
"""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any

import pytest

import weaklink
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.harness.report.matrix.table import MatrixTable
from weaklink.harness.search.random_plans import generate_plan

TEN_MS_PER_HOP = {"latency": "10ms", "jitter": 0, "fsync": 0}
SYNCED_ZOOKEEPER = {"name": "zookeeper", "read_mode": "sync"}
LENIENT = {"thresholds": {"min_ok_ops": 0, "reads_per_node": 0}}
PACED = {
    "system": "raft",
    "workload": {"name": "load", "read_ratio": 0.5, "keys": 5},
    "time_limit": "3s",
    "concurrency": 15,
    "driver_options": TEN_MS_PER_HOP,
}
SATURATING = {
    "system": "zookeeper",
    "workload": "load",
    "time_limit": "1s",
    "rate": "unlimited",
    "service_times": {"sessionrequest/getdata": "4ms"},
}


@pytest.fixture(autouse=True)
def work_in_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def tabulate(plan: dict[str, Any], matrix: dict[str, Any], **show: Any) -> MatrixTable:
    result = weaklink.run_matrix(LENIENT | plan | {"matrix": matrix | {"show": show}}, jobs=1)
    assert result.exit_code == 0
    return MatrixTable(result.record)


def list_figures(table: MatrixTable, column: int = 0) -> list[float]:
    summaries = [table.columns[column].summarize(row.runs) for row in table.rows]
    return [summary.median for summary in summaries if summary]


def list_labels(table: MatrixTable) -> list[str]:
    return table.format_figures().get("limited by", [""] * len(table.rows))


@pytest.mark.parametrize("system", ["raft", "zookeeper", "craq"])
@pytest.mark.parametrize("seed", range(3))
def test_every_client_starts_at_its_own_node(system: str, seed: int) -> None:
    plan = PACED | {"system": system, "workload": "load", "time_limit": "1s", "seed": seed}
    result = weaklink.run(LENIENT | plan | {"matrix": {"nodes": [3, 5]}}, "nodes=5")
    assert result.directory is not None
    history = weaklink.load(result.directory / "history.jsonl")
    for request in get_ledger(history).select(RunStage.WORKLOAD):
        assert request.call.last_op.node == f"n{int(request.call.invoke.process) % 5 + 1}"
        # No read waits for an election or a connection. Raft's may wait for another's round trip.
        assert request.end - request.start <= (80 if system == "raft" else 20) * MS
    assert result.evidence.performance.measured_ns > 0.9 * SECOND


def test_more_zookeeper_servers_serve_more_reads() -> None:
    plan = SATURATING | {
        "workload": {"name": "load", "read_ratio": 0.95, "keys": 10},
        "concurrency": 42,
        "service_times": {"default": "500us"},
    }
    table = tabulate(plan, {"nodes": [3, 5]}, operations="read", figures="throughput")
    assert list_figures(table) == pytest.approx([4_050, 5_650], rel=0.05)
    assert list_labels(table) == ["", ""]


def test_faults_count_from_the_end_of_the_wait() -> None:
    kill = {"fault": "kill", "targets": "leader", "at": "500ms", "duration": "2s"}
    result = weaklink.run(PACED | {"nemesis": [kill], "wait_until_ready": True})
    phases: Any = result.evidence.performance.phases
    assert phases["before"].duration_ns == pytest.approx(500 * MS, abs=100 * MS)


def test_system_that_never_starts_is_not_awaited_forever() -> None:
    plan = PACED | {"system": {"name": "raft", "election_timeout": "1h"}, "time_limit": "1s"}
    assert weaklink.run(plan | {"wait_until_ready": True, "concurrency": 2}).exit_code != 0


@pytest.mark.quick
def test_only_cells_wait_by_default() -> None:
    with_matrix = PACED | {"matrix": {"nodes": [3, 5]}}
    cell = load_plan(with_matrix, ["nodes=5"])
    assert cell.wait_until_ready
    assert not load_plan(PACED).wait_until_ready
    assert not load_plan(with_matrix, ["nodes=5", "wait_until_ready=false"]).wait_until_ready
    assert not generate_plan([cell], 0).wait_until_ready


@pytest.mark.parametrize(
    ("system", "operation", "is_forwarded"),
    [
        ("raft", "write", True),
        ("raft", "read", True),
        ("zookeeper", "write", True),
        (SYNCED_ZOOKEEPER, "read", True),
        ("zookeeper", "read", False),
        ("craq", "write", False),
    ],
)
def test_forwarding_is_named_if_the_leader_is_faster(
    system: Any, operation: str, is_forwarded: bool
) -> None:
    workload = {"name": "load", "read_ratio": 1 if operation == "read" else 0}
    plan = PACED | {"system": system, "nodes": 5, "workload": workload}
    routes = {"route": [{}, {f"{operation}s": "leader"}]}
    table = tabulate(plan, routes, operations=operation, figures="p50")
    spread, routed = list_figures(table)
    # Forwarding takes two hops. Concurrent reads share round trips, which blurs that a little.
    assert spread - routed == pytest.approx(20 if is_forwarded else 0, abs=4)
    assert list_labels(table) == ["forwarding" if is_forwarded else "", ""]
    remedy = f"`route: {{{operation}s: leader}}`"
    assert any(remedy in note for note in table.list_notes()) == is_forwarded


@pytest.mark.parametrize(("figure", "label"), [("p50", ""), ("p95", "forwarding")])
def test_minority_of_forwarded_writes_limits_only_the_high_percentiles(
    figure: str, label: str
) -> None:
    plan = PACED | {"nodes": 2, "concurrency": 3, "rate": 40, "time_limit": "5s"}
    table = tabulate(plan, {"seed": [0, 1, 2, 3]}, operations="write", figures=figure)
    outcomes = set(zip(list_figures(table), list_labels(table), strict=True))
    # The follower has one client or two, depending on the election.
    assert (60 if label else 40, label) in outcomes
    assert outcomes <= {(40, ""), (60, "forwarding")}


def test_latency_of_an_outage_is_not_blamed_on_forwarding() -> None:
    pause = {"fault": "pause", "targets": "all", "at": "1s", "duration": "200ms"}
    plan = PACED | {"nemesis": [pause], "concurrency": 60}
    table = tabulate(plan, {"seed": [0, 1]}, operations="write", figures="max", phase="all")
    assert min(list_figures(table)) > 150
    assert list_labels(table) == ["", ""]


def test_idle_servers_are_named_if_using_them_adds_throughput() -> None:
    table = tabulate(SATURATING, {"route": [{"reads": "n1"}, {}]}, figures="throughput")
    assert list_figures(table) == pytest.approx([250, 750], rel=0.05)
    assert list_labels(table) == ["idle servers", ""]
    assert any("n2, n3 answered far fewer reads" in note for note in table.list_notes())


def test_uneven_clients_are_named_if_even_ones_add_throughput() -> None:
    plan = SATURATING | {"nodes": 7, "driver_options": {"latency": "2ms", "jitter": 0}}
    table = tabulate(plan, {"concurrency": [10, "2n"]}, figures=["throughput", "p50"])
    uneven, even = list_figures(table)
    assert even > 1.2 * uneven
    assert list_labels(table) == ["idle servers (ops/s)", ""]
    assert any("n4, n5" in note and "`4n`" in note for note in table.list_notes())


def test_uneven_clients_are_no_limit_if_they_saturate_every_node() -> None:
    table = tabulate(SATURATING | {"nodes": 7}, {"concurrency": [17, "3n"]}, figures="throughput")
    assert list_figures(table) == pytest.approx([1_750, 1_750], rel=0.05)
    assert list_labels(table) == ["", ""]


def test_slow_server_is_not_idle() -> None:
    slow = {"fault": "slow", "targets": "n1", "delay": "20ms", "at": "0s", "duration": "1s"}
    plan = SATURATING | {"concurrency": "2n", "nemesis": [slow]}
    table = tabulate(plan, {"nodes": [3, 5]}, figures="throughput")
    assert list_figures(table)[0] < 650
    assert list_labels(table) == ["", ""]


def test_forwarding_is_not_blamed_for_a_saturated_link() -> None:
    plan = {
        "system": "raft",
        "workload": {"name": "register", "read_ratio": 0, "value_size": "50KB"},
        "driver_options": {"bandwidth": "50Mbit"},
        "rate": "unlimited",
        "time_limit": "3s",
    }
    table = tabulate(plan, {"route": [{}, {"writes": "leader"}]}, figures="p50")
    spread, routed = list_figures(table)
    assert routed > 0.9 * spread
    assert list_labels(table) == ["", ""]


def test_label_names_the_figures_that_it_limits() -> None:
    plan = PACED | {"system": "zookeeper", "nodes": 5}
    table = tabulate(plan, {"seed": [0, 1]}, operations=["read", "write"], figures="p50")
    assert list_labels(table) == ["forwarding (write p50)"] * 2
    assert any(note.startswith("`write p50` is limited by") for note in table.list_notes())


def test_idle_followers_are_no_limit_if_every_read_needs_the_leader() -> None:
    plan = SATURATING | {"system": "raft", "service_times": {"kvread": "4ms", "readindex": "4ms"}}
    table = tabulate(plan, {"route": [{"reads": "leader"}, {}]}, figures="throughput")
    assert list_figures(table) == pytest.approx([250, 250], rel=0.05)
    assert list_labels(table) == ["", ""]


def test_clients_are_named_until_more_of_them_add_nothing() -> None:
    plan = SATURATING | {"driver_options": {"latency": "6ms", "jitter": 0}}
    table = tabulate(plan, {"concurrency": [2, 6, 12, 24]}, figures="throughput")
    assert list_figures(table) == pytest.approx([125, 375, 750, 750], rel=0.05)
    assert list_labels(table) == ["clients", "clients", "", ""]


def test_clients_are_not_blamed_for_a_saturated_disk() -> None:
    plan = SATURATING | {
        "system": "raft",
        "workload": {"name": "load", "read_ratio": 0},
        "route": {"writes": "leader"},
        "service_times": {"default": "50us"},
        "driver_options": {"fsync": "5ms"},
        "time_limit": "2s",
    }
    table = tabulate(plan, {"concurrency": [8, 16]}, figures="throughput")
    few, many = list_figures(table)
    assert many < 1.1 * few
    assert list_labels(table) == ["", ""]


def test_forwarding_limits_the_throughput_of_few_clients() -> None:
    plan = PACED | {"workload": {"name": "load", "read_ratio": 0}, "rate": "unlimited"}
    table = tabulate(plan, {"route.writes": ["follower", "leader"]}, figures="throughput")
    assert list_figures(table) == pytest.approx([15 / 0.06, 15 / 0.04], rel=0.05)
    assert list_labels(table) == ["clients, forwarding", "clients"]


def test_rate_and_waiting_clients_are_told_apart() -> None:
    plan = PACED | {"system": "craq", "rate": 200}
    table = tabulate(plan, {"concurrency": [3, 30]}, figures="throughput")
    few, many = list_figures(table)
    assert few < 120 and many == pytest.approx(200, rel=0.1)
    assert list_labels(table) == ["waiting clients", "rate"]


def test_outage_has_a_column_for_each_operation_and_ends_with_the_session() -> None:
    plan = {
        "system": "craq",
        "workload": "register",
        "time_limit": "6s",
        "nemesis": [{"fault": "kill", "targets": "middle", "at": "1s", "duration": "5s"}],
    }
    matrix = {"system.session_timeout": ["1500ms", "6s"], "system.failure_timeout": ["3s"]}
    table = tabulate(plan, matrix, operations=["read", "write"], figures="outage")
    headings = Counter(heading.rpartition(" ")[2] for heading in table.format_figures())
    assert [column.heading for column in table.columns] == ["read outage", "write outage"]
    assert headings["outage"] == 2
    after_expiry, after_timeout = list_figures(table, column=1)
    assert 1_500 <= after_expiry < 2_000
    assert after_timeout == pytest.approx(3_000, abs=300)
    assert max(list_figures(table, column=0)) < after_expiry
