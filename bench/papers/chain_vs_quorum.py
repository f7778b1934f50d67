"""Comparisons of chains and quorum systems: messages per write, a slow node, and throughput."""

from __future__ import annotations

from collections.abc import Mapping

from bench.papers.experiment import (
    CHAIN_PROTOCOLS,
    EXACT_COUNT,
    FIGURE,
    PROTOCOLS,
    QUORUM_PROTOCOLS,
    SERVICE_TIMES,
    ClaimMeasurement,
    ExperimentRunner,
    PaperClaim,
    get_p50_ms,
    get_throughput,
    join_numbers,
)
from bench.papers.message_counts import MessagesPerOp, count_messages

# --- messages

CLUSTER_SIZES = (3, 5, 7, 9)


def _measure_messages(runner: ExperimentRunner) -> ClaimMeasurement:
    counts = {
        (name, n): count_messages(runner, name, f"nodes={n}")
        for name in PROTOCOLS
        for n in CLUSTER_SIZES
    }
    leader_sent = [
        counts["Raft", n].max_sent("AppendEntries", "CommitNotice") for n in CLUSTER_SIZES
    ]
    head_sent = [counts["chain", n].sent_by("n1") for n in CLUSTER_SIZES]
    max_sent = [counts["chain", n].max_sent() for n in CLUSTER_SIZES]
    loads = {(name, n): count.find_busiest_node()[1] for (name, n), count in counts.items()}
    raft, chain = (
        join_numbers(loads[name, n] for n in CLUSTER_SIZES) for name in ("Raft", "chain")
    )
    return ClaimMeasurement(
        paper="a Raft leader sends 2(N−1) messages per write, and a chain node at most 2",
        ours=f"N = {join_numbers(CLUSTER_SIZES)}: Raft leader {join_numbers(leader_sent)}, "
        f"chain head {join_numbers(head_sent)}, any chain node at most "
        f"{join_numbers(max_sent)}; sent and received by the busiest node: Raft {raft}, "
        f"chain {chain}",
        how=EXACT_COUNT,
        numbers_agree=leader_sent == [2 * (n - 1) for n in CLUSTER_SIZES]
        and all(count == 1 for count in head_sent)
        and all(count <= 2 for count in max_sent),
        note="One client writes sequentially for 16 s. Heartbeats, lease messages and "
        "session messages are excluded. The leader sends each follower the entry and "
        "one commit notice. A chain node forwards the update and returns an "
        "acknowledgment; the tail sends the reply instead of forwarding. Including the "
        "client's messages and requests that followers forward, a write with N = 3 "
        f"takes {counts['Raft', 3].total} messages in Raft, "
        f"{counts['ZooKeeper', 3].total} in the ZooKeeper-like service, and "
        f"{counts['chain', 3].total} in a chain.",
        data={f"{name} {n}": _serialize_counts(count) for (name, n), count in counts.items()},
    )


def _serialize_counts(counts: MessagesPerOp) -> dict[str, str]:
    return {f"{node} {kind}": str(n) for (node, kind), n in sorted(counts.sent.items())}


# --- one node ten times slower

SERVICE_TIME_MS = 1.0  # Per replication message, as in the plan.


def _measure_slow_node(runner: ExperimentRunner) -> ClaimMeasurement:
    cells = runner.run_matrix("slow-node", plot="slow-node.png")
    latencies_ms = {
        (name, int(factor)): get_p50_ms(performance, "write")
        for (name, factor), performance in cells.items()
    }
    increase_ms = {name: latencies_ms[name, 10] - latencies_ms[name, 1] for name in PROTOCOLS}
    return ClaimMeasurement(
        paper="a node that is ten times slower adds its delay to a chain's write latency, "
        "but not to a quorum system's",
        ours="median write latency, with equal nodes → with one of three ten times slower: "
        + "; ".join(
            f"{name} {latencies_ms[name, 1]:.2f} → {latencies_ms[name, 10]:.2f} ms"
            for name in PROTOCOLS
        ),
        how=SERVICE_TIMES,
        numbers_agree=all(
            abs(increase_ms[name] - 9 * SERVICE_TIME_MS) < 0.01 for name in CHAIN_PROTOCOLS
        )
        and all(abs(increase_ms[name]) < 0.01 for name in QUORUM_PROTOCOLS),
        note="Each update or append takes a node 1 ms, multiplied by the slowdown at the "
        "slow node. That node is the tail of the chain, or a follower that the client "
        "does not use. A message takes 0.2 ms. These times are arbitrary. The chain's "
        "latency grows by exactly the slow node's extra 9 ms.",
        plots=("slow-node.png",),
        data={f"{name} x{factor}": ms for (name, factor), ms in latencies_ms.items()},
    )


# --- one workload on CRAQ, Raft and the ZooKeeper-like service with sync reads

# The overrides that give each protocol linearizable reads in `leader-load`.
COMPARED_PROTOCOLS = {"CRAQ": (), "Raft": (), "ZooKeeper": ("workload.read_mode=sync",)}
SINGLE_CLIENT_OVERRIDES = (
    "concurrency=1",
    "rate=50",
    "workload.keys=1",
    "workload.read_ratio=0.5",
    "route={writes: leader, reads: leader}",
)
REPORTED_READ_PERCENTAGE = 90  # The mix that the table reports.


def _compare_systems(runner: ExperimentRunner) -> ClaimMeasurement:
    messages = {
        (name, f): count_messages(runner, name, *overrides, f"workload.read_ratio={reads}")
        for name, overrides in COMPARED_PROTOCOLS.items()
        for f, reads in (("read", 1), ("write", 0))
    }
    saturated = runner.run_matrix("read-write-mix", plot="three-systems.png")
    rates = {
        (name, round(100 * float(read_ratio))): get_throughput(performance)
        for (name, read_ratio), performance in saturated.items()
    }
    idle = runner.run_matrix("read-write-mix", *SINGLE_CLIENT_OVERRIDES)
    latencies_ms = {
        (labels[0], f): get_p50_ms(performance, f)
        for labels, performance in idle.items()
        for f in ("read", "write")
    }
    speedups = [
        rates["CRAQ", reads] / max(rates[name, reads] for name in QUORUM_PROTOCOLS)
        for reads in (50, 90, 100)
    ]
    return ClaimMeasurement(
        paper="(no published figure: one workload on three systems, all with linearizable reads)",
        ours="; ".join(
            _format_system_summary(name, messages, latencies_ms, rates)
            for name in COMPARED_PROTOCOLS
        ),
        how=SERVICE_TIMES,
        numbers_agree=min(speedups) > 1
        and messages["CRAQ", "read"].total < messages["Raft", "read"].total,
        note="Each system has three nodes. The results are the messages per operation for a "
        "client that is connected to a non-leader node, the read and write latencies with one "
        "client that uses the leader, and the "
        f"throughput of 30 clients with {REPORTED_READ_PERCENTAGE} % reads. A message "
        "takes 0.5 ms to process and 2 ms to deliver. These times are arbitrary, so "
        "only the relative throughput is meaningful. The claim holds if every history "
        "is linearizable and CRAQ is fastest with at least 50 % reads.",
        plots=("three-systems.png",),
        data={f"{name} {reads} % reads": rate for (name, reads), rate in rates.items()},
    )


def _format_system_summary(
    name: str,
    messages: Mapping[tuple[str, str], MessagesPerOp],
    latencies_ms: Mapping[tuple[str, str], float],
    rates: Mapping[tuple[str, int], float],
) -> str:
    return (
        f"{name}: {messages[name, 'read'].total} messages per read, "
        f"{messages[name, 'write'].total} per write; latency {latencies_ms[name, 'read']:.2f} / "
        f"{latencies_ms[name, 'write']:.2f} ms; {rates[name, REPORTED_READ_PERCENTAGE]:,.0f} ops/s"
    )


CLAIMS = (
    PaperClaim(
        "messages",
        FIGURE,
        "claim 8 from MIT's 6.824 lectures, which compares Raft with chain replication",
        "Messages per write at a Raft leader and at the nodes of a chain.",
        ("leader-load",),
        _measure_messages,
    ),
    PaperClaim(
        "slow-node",
        FIGURE,
        "claim 13 from MIT's 6.824 lectures, which compares Raft with chain replication",
        "The effect of one node that is ten times slower on a chain and on a quorum system.",
        ("slow-node",),
        _measure_slow_node,
    ),
    PaperClaim(
        "three-systems",
        FIGURE,
        "MIT's 6.824 lectures, which cover all three systems",
        "This experiment runs one workload on three systems: CRAQ, a Raft key-value "
        "store, and the ZooKeeper-like service with a sync before each read.",
        ("read-write-mix", "leader-load"),
        _compare_systems,
    ),
)
