"""Lecture claims that compare all systems: linearizability, and the effect of a slow replica."""

from __future__ import annotations

from bench.papers.experiment import (
    CHAIN_PROTOCOLS,
    LECTURE,
    PROTOCOLS,
    QUORUM_PROTOCOLS,
    SIMULATION,
    ClaimMeasurement,
    ExperimentRunner,
    PaperClaim,
    count_ok_ops,
    expect_verdict,
    format_verdicts,
    get_p50_ms,
)
from weaklink.checker.interface import Verdict
from weaklink.harness.interfaces.performance import RunPhase

SEEDS = range(1, 11)
DELAY_MS = 50


def _measure_linearizability(runner: ExperimentRunner) -> ClaimMeasurement:
    runs = [
        r
        for plan in ("craq-partition", "raft-partition")
        for r in runner.simulate_seeds(plan, seeds=SEEDS)
    ]
    stale_runs = runner.simulate_seeds("zookeeper-stale-reads", seeds=SEEDS)
    return ClaimMeasurement(
        paper="there is a total order of operations, consistent with real time, in which "
        "every read sees the latest preceding write",
        ours=f"CRAQ and Raft under partitions: {count_ok_ops(runs):,} operations, linearizable in "
        f"{format_verdicts(runs, 'linearizable')}; ZooKeeper's plain reads under a partition: "
        f"not linearizable in {format_verdicts(stale_runs, 'linearizable', Verdict.INVALID)}",
        how=SIMULATION,
        conditions=(
            expect_verdict(runs, "linearizable"),
            expect_verdict(stale_runs, "linearizable", Verdict.INVALID),
        ),
        note="The claim is the definition of linearizability. The experiment shows that CRAQ and "
        "Raft satisfy it, and that ZooKeeper's plain reads do not. "
        "In ZooKeeper, a read returned a value that had already been overwritten. The "
        "checker's message was: "
        f"{stale_runs[0].checks['linearizable'].message}.",
    )


def _measure_slow_replica(runner: ExperimentRunner) -> ClaimMeasurement:
    cells = runner.run_matrix("slow-replica", plot="slow-replica.png")
    medians = {}
    for name in PROTOCOLS:
        performance = cells[name, f"{DELAY_MS}ms"]
        before = get_p50_ms(performance, "write", RunPhase.BEFORE)
        medians[name] = (before, get_p50_ms(performance, "write", RunPhase.DURING))
    increase_ms = {name: during - before for name, (before, during) in medians.items()}
    return ClaimMeasurement(
        paper="one slow replica delays every write of a chain; a quorum system waits only "
        "for the fastest majority",
        ours="median write latency, before → while one of three replicas has 50 ms of extra "
        "message delay: "
        + "; ".join(f"{name} {a:.1f} → {b:.1f} ms" for name, (a, b) in medians.items()),
        how=SIMULATION,
        numbers_agree=all(increase_ms[name] > DELAY_MS for name in CHAIN_PROTOCOLS)
        and all(increase_ms[name] < 1.0 for name in QUORUM_PROTOCOLS),
        note="The slow replica is the middle of the chain, or a follower. Every message "
        "between it and another node takes 50 ms longer. A chain write enters and "
        "leaves that replica, which adds 100 ms. In the quorum systems, only the writes "
        "that clients send to the slow follower are delayed, because it forwards "
        "them over a slow link. The experiment `slow-node` slows a node's "
        "processing instead of its links.",
        plots=("slow-replica.png",),
        data={name: {"before_ms": a, "during_ms": b} for name, (a, b) in medians.items()},
    )


LINEARIZABILITY_CLAIMS = (
    PaperClaim(
        "linearizable",
        LECTURE,
        "claim 1 from MIT's 6.824 lectures",
        "All operations have a total order that is consistent with real time.",
        ("craq-partition", "raft-partition", "zookeeper-stale-reads"),
        _measure_linearizability,
    ),
)
SLOW_REPLICA_CLAIMS = (
    PaperClaim(
        "slow-replica",
        LECTURE,
        "claim 13 from MIT's 6.824 lectures",
        "One slow replica delays every chain write, but a quorum system does not wait for it.",
        ("slow-replica",),
        _measure_slow_replica,
    ),
)
