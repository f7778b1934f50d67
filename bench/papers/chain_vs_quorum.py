"""Comparisons of chains and quorum systems: messages per write, a slow node, and throughput."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from fractions import Fraction
from typing import Any

from bench.papers import plot
from bench.papers.experiment import (
    EXACT_COUNT,
    FIGURE,
    SERVICE_TIMES,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    MeasurementWindow,
    PaperClaim,
    expect_verdict,
    join_numbers,
    median_latency_ms,
    ops_per_second,
)
from bench.papers.message_counts import MessagesPerOp, count_messages
from weaklink.harness.base.durations import SECOND

# --- messages

CLUSTER_SIZES = (3, 5, 7, 9)
MESSAGE_PLANS = {
    "Raft": "messages-raft",
    "ZooKeeper-like": "messages-zookeeper",
    "chain": "messages-chain",
    "CRAQ": "messages-craq",
}
COLORS = {
    "Raft": plot.BLUE,
    "ZooKeeper-like": plot.GREEN,
    "chain": plot.RED,
    "CRAQ": plot.ORANGE,
}
# Pair a wide line with a dashed one, so that both are visible where they coincide.
_WIDE_LINE = {"marker": "o", "ms": 9, "lw": 5, "alpha": 0.45}
_DASHED_LINE = {"marker": "x", "ls": "--", "lw": 1.3, "zorder": 4}
LINE_STYLES: dict[str, dict[str, Any]] = {
    "Raft": _WIDE_LINE,
    "ZooKeeper-like": _DASHED_LINE,
    "chain": _WIDE_LINE,
    "CRAQ": _DASHED_LINE,
}


def _measure_messages(runner: ExperimentRunner) -> ClaimMeasurement:
    counts = {
        (name, n): count_messages(runner, plan, f"nodes={n}")
        for name, plan in MESSAGE_PLANS.items()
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
    _plot_messages(runner, loads, leader_sent, head_sent)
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
        f"{counts['ZooKeeper-like', 3].total} in the ZooKeeper-like service, and "
        f"{counts['chain', 3].total} in a chain.",
        plots=("messages.png",),
        data={f"{name} {n}": _serialize_counts(count) for (name, n), count in counts.items()},
    )


def _serialize_counts(counts: MessagesPerOp) -> dict[str, str]:
    return {f"{node} {kind}": str(n) for (node, kind), n in sorted(counts.sent.items())}


def _plot_messages(
    runner: ExperimentRunner,
    loads: Mapping[tuple[str, int], Fraction],
    leader_sent: Sequence[Fraction],
    head_sent: Sequence[Fraction],
) -> None:
    with plot.open_panels(runner.plot_dir / "messages.png", 2, width=800, height=330) as (
        sent_axes,
        load_axes,
    ):
        sizes = range(2, 11)
        sent_axes.plot(sizes, [2 * (n - 1) for n in sizes], "--", color=plot.BLUE, lw=0.8)
        sent_axes.plot(sizes, [1 for _ in sizes], "--", color=plot.RED, lw=0.8)
        for name, points, color in (
            ("Raft leader (dashed: 2(N−1))", leader_sent, plot.BLUE),
            ("chain head (dashed: 1)", head_sent, plot.RED),
        ):
            sent_axes.plot(CLUSTER_SIZES, [float(m) for m in points], "o", color=color, label=name)
        for name, color in COLORS.items():
            line = [float(loads[name, n]) for n in CLUSTER_SIZES]
            load_axes.plot(CLUSTER_SIZES, line, color=color, label=name, **LINE_STYLES[name])
        for axes, caption in (
            (sent_axes, "sent per write"),
            (load_axes, "sent and received per write"),
        ):
            axes.set(xlim=(2, 10), ylim=(0, 30 if axes is load_axes else 20))
            axes.set_xticks(CLUSTER_SIZES)
            axes.set_yticks(range(0, 31 if axes is load_axes else 21, 5))
            axes.set_xlabel("nodes, N")
            axes.set_ylabel("messages")
            plot.set_title(
                axes, caption.capitalize() + ("" if axes is sent_axes else ", busiest node")
            )
            plot.add_legend(axes, "upper left")


# --- one node ten times slower

SLOW_NODE_PLANS = {  # The plan and its slow node.
    "chain": ("slow-node-chain", "n2"),
    "CRAQ": ("slow-node-craq", "n2"),
    "Raft": ("slow-node-raft", "n3"),
    "ZooKeeper-like": ("slow-node-zookeeper", "n3"),
}
SLOWDOWN_FACTORS = (1, 2, 5, 10, 20)
SERVICE_TIME_MS = 1.0  # Per replication message, as in the plans.


def _measure_slow_node(runner: ExperimentRunner) -> ClaimMeasurement:
    latencies_ms = {
        (name, factor): _median_write_ms(
            runner.simulate(plan, f"service_times.nodes.{node}={factor}")
        )
        for name, (plan, node) in SLOW_NODE_PLANS.items()
        for factor in SLOWDOWN_FACTORS
    }
    _plot_slow_node(runner, latencies_ms)
    increase_ms = {name: latencies_ms[name, 10] - latencies_ms[name, 1] for name in SLOW_NODE_PLANS}
    return ClaimMeasurement(
        paper="a node that is ten times slower adds its delay to a chain's write latency, "
        "but not to a quorum system's",
        ours="median write latency, with equal nodes → with one of three ten times slower: "
        + "; ".join(
            f"{name} {latencies_ms[name, 1]:.2f} → {latencies_ms[name, 10]:.2f} ms"
            for name in SLOW_NODE_PLANS
        ),
        how=SERVICE_TIMES,
        numbers_agree=all(
            abs(increase_ms[name] - 9 * SERVICE_TIME_MS) < 0.01 for name in ("chain", "CRAQ")
        )
        and all(abs(increase_ms[name]) < 0.01 for name in ("Raft", "ZooKeeper-like")),
        note="Each update or append takes a node 1 ms, multiplied by the slowdown at the "
        "slow node. That node is the middle of the chain, or a follower that the client "
        "does not use. A message takes 0.2 ms. These times are arbitrary. The chain's "
        "latency grows by exactly the slow node's extra 9 ms.",
        plots=("slow-node.png",),
        data={f"{name} x{factor}": ms for (name, factor), ms in latencies_ms.items()},
    )


def _median_write_ms(run: ExperimentRun) -> float:
    return median_latency_ms(run.ok_calls("write", since=2 * SECOND, until=run.plan.time_limit))


def _plot_slow_node(
    runner: ExperimentRunner, latencies_ms: Mapping[tuple[str, int], float]
) -> None:
    with plot.open_panels(runner.plot_dir / "slow-node.png", width=560, height=330) as (axes,):
        for name in SLOW_NODE_PLANS:
            line = [latencies_ms[name, factor] for factor in SLOWDOWN_FACTORS]
            axes.plot(SLOWDOWN_FACTORS, line, color=COLORS[name], label=name, **LINE_STYLES[name])
        axes.set(xlim=(0, 21), ylim=(0, 26))
        axes.set_xticks(SLOWDOWN_FACTORS)
        axes.set_xlabel("slowdown factor of one of three nodes")
        axes.set_ylabel("median write latency (ms)")
        plot.set_title(axes, "A slow node in a chain and in a quorum system")
        plot.add_legend(axes, "upper left")


# --- one workload on CRAQ, Raft and the ZooKeeper-like service with sync reads

COMPARISON_PLANS = {
    "CRAQ": "three-craq",
    "Raft": "three-raft",
    "ZooKeeper-like, sync": "three-zookeeper",
}
COMPARISON_COLORS = dict(zip(COMPARISON_PLANS, (plot.ORANGE, plot.BLUE, plot.GREEN), strict=True))
# The plan that counts each system's messages, and the overrides for linearizable reads.
MESSAGE_COUNT_PLANS = {
    "CRAQ": ("messages-craq", ()),
    "Raft": ("messages-raft", ()),
    "ZooKeeper-like, sync": ("messages-zookeeper", ("workload.read_mode=sync",)),
}
READ_PERCENTAGES = (100, 90, 50, 10, 0)
SINGLE_CLIENT_OVERRIDES = ("concurrency=1", "rate=50", "workload.keys=1", "workload.read_ratio=0.5")
REPORTED_READ_PERCENTAGE = 90  # The mix that the table reports.


def _compare_systems(runner: ExperimentRunner) -> ClaimMeasurement:
    messages = {
        (name, f): count_messages(runner, plan, *overrides, f"workload.read_ratio={reads}")
        for name, (plan, overrides) in MESSAGE_COUNT_PLANS.items()
        for f, reads in (("read", 1), ("write", 0))
    }
    runs = {
        (name, reads): runner.simulate(plan, f"workload.read_ratio={reads / 100}")
        for name, plan in COMPARISON_PLANS.items()
        for reads in READ_PERCENTAGES
    }
    rates = {key: _steady_ops_per_second(run) for key, run in runs.items()}
    latencies_ms = {
        (name, f): _median_latency_ms(
            runner.simulate(plan, *SINGLE_CLIENT_OVERRIDES, check=False), f
        )
        for name, plan in COMPARISON_PLANS.items()
        for f in ("read", "write")
    }
    _plot_comparison(runner, rates)
    speedups = [
        rates["CRAQ", reads] / max(rates[name, reads] for name in list(COMPARISON_PLANS)[1:])
        for reads in READ_PERCENTAGES
        if reads >= 50
    ]
    return ClaimMeasurement(
        paper="(no published figure: one workload on three systems, all with linearizable reads)",
        ours="; ".join(
            _format_system_summary(name, messages, latencies_ms, rates) for name in COMPARISON_PLANS
        ),
        how=SERVICE_TIMES,
        numbers_agree=min(speedups) > 1
        and messages["CRAQ", "read"].total < messages["Raft", "read"].total,
        conditions=(expect_verdict(list(runs.values()), "linearizable"),),
        note="Each system has three nodes. The results are the messages per operation for a "
        "client that is connected to a non-leader node, the read and write latencies with one "
        "client, and the "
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


def _steady_ops_per_second(run: ExperimentRun) -> float:
    """Return the throughput after the first second, which is warm-up."""
    return ops_per_second(run, "", MeasurementWindow(SECOND, run.plan.time_limit))


def _median_latency_ms(run: ExperimentRun, f: str) -> float:
    return median_latency_ms(run.ok_calls(f, since=SECOND, until=run.plan.time_limit))


def _plot_comparison(runner: ExperimentRunner, rates: Mapping[tuple[str, int], float]) -> None:
    with plot.open_panels(runner.plot_dir / "three-systems.png", width=640, height=340) as (axes,):
        for i, (name, color) in enumerate(COMPARISON_COLORS.items()):
            positions = [j + 0.27 * (i - 1) for j in range(len(READ_PERCENTAGES))]
            heights = [rates[name, percent] for percent in READ_PERCENTAGES]
            axes.bar(positions, heights, 0.25, color=color, label=name)
            for x, height in zip(positions, heights, strict=True):
                axes.annotate(f"{height:,.0f}", (x, height), ha="center", va="bottom", fontsize=7.5)
        axes.set_xticks(
            range(len(READ_PERCENTAGES)), [f"{percent} %" for percent in READ_PERCENTAGES]
        )
        axes.set_xlabel("percentage of reads")
        axes.set_ylabel("operations per second")
        plot.set_title(axes, "Three nodes, 30 clients, 0.5 ms per message")
        plot.add_legend(axes, "upper right")


CLAIMS = (
    PaperClaim(
        "messages",
        FIGURE,
        "claim 8 from MIT's 6.824 lectures, which compares Raft with chain replication",
        "Messages per write at a Raft leader and at the nodes of a chain.",
        tuple(MESSAGE_PLANS.values()),
        _measure_messages,
    ),
    PaperClaim(
        "slow-node",
        FIGURE,
        "claim 13 from MIT's 6.824 lectures, which compares Raft with chain replication",
        "The effect of one node that is ten times slower on a chain and on a quorum system.",
        tuple(plan for plan, _ in SLOW_NODE_PLANS.values()),
        _measure_slow_node,
    ),
    PaperClaim(
        "three-systems",
        FIGURE,
        "MIT's 6.824 lectures, which cover all three systems",
        "This experiment runs one workload on three systems: CRAQ, a Raft key-value "
        "store, and the ZooKeeper-like service with a sync before each read.",
        (*COMPARISON_PLANS.values(), *(plan for plan, _ in MESSAGE_COUNT_PLANS.values())),
        _compare_systems,
    ),
)
