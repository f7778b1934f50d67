"""Lecture claims that compare all systems: linearizability, and the effect of a slow replica."""

from __future__ import annotations

from statistics import median

from bench.papers import plot
from bench.papers.experiment import (
    LECTURE,
    SIMULATION,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    PaperClaim,
    count_ok_ops,
    expect_verdict,
    format_verdicts,
)
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.checker import Verdict

SEEDS = range(1, 11)
SLOW_FROM = 5 * SECOND  # As in the plans.
SLOW_UNTIL = 15 * SECOND  # As in the plans.
DELAY_MS = 50.0
SLOW_REPLICA_PLANS = {
    "chain": "slow-replica-chain",
    "CRAQ": "slow-replica-craq",
    "Raft": "slow-replica-raft",
    "ZooKeeper-like": "slow-replica-zookeeper",
}
COLORS = (plot.RED, plot.ORANGE, plot.BLUE, plot.GREEN)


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
    runs = {name: runner.simulate(plan) for name, plan in SLOW_REPLICA_PLANS.items()}
    medians = {
        name: (_median_write_ms(run, before=True), _median_write_ms(run))
        for name, run in runs.items()
    }
    _plot_slow_replica(runner, runs)
    increase_ms = {name: during - before for name, (before, during) in medians.items()}
    chains = ("chain", "CRAQ")
    quorum_systems = ("Raft", "ZooKeeper-like")
    return ClaimMeasurement(
        paper="one slow replica delays every write of a chain; a quorum system waits only "
        "for the fastest majority",
        ours="median write latency, before → while one of three replicas has 50 ms of extra "
        "message delay: "
        + "; ".join(f"{name} {a:.1f} → {b:.1f} ms" for name, (a, b) in medians.items()),
        how=SIMULATION,
        numbers_agree=all(increase_ms[name] > DELAY_MS for name in chains)
        and all(increase_ms[name] < 1.0 for name in quorum_systems),
        note="The slow replica is the middle of the chain, or a follower. Every message "
        "between it and another node takes 50 ms longer. A chain write enters and "
        "leaves that replica, which adds 100 ms. For the quorum systems, only writes "
        "sent to the other two nodes are counted, because the slow follower forwards "
        "its clients' writes over a slow link. The experiment `slow-node` slows a node's "
        "processing instead of its links.",
        plots=("slow-replica.png",),
        data={name: {"before_ms": a, "during_ms": b} for name, (a, b) in medians.items()},
    )


def _collect_write_latencies(run: ExperimentRun) -> list[tuple[Nanos, float]]:
    """Return (invocation time, latency in ms) for each ok write.

    For quorum systems, writes that the slow follower handled are excluded.
    """
    return [
        (call.invoke.time, (call.completion.time - call.invoke.time) / MS)
        for call in run.ok_calls("write")
        if call.completion and (run.plan.system.name == "craq" or call.completion.node != "n3")
    ]


def _median_write_ms(run: ExperimentRun, *, before: bool = False) -> float:
    since, until = (SECOND, SLOW_FROM) if before else (SLOW_FROM + SECOND, SLOW_UNTIL)
    return median(
        ms for time, ms in _collect_write_latencies(run) if since <= time < until - SECOND
    )


def _plot_slow_replica(runner: ExperimentRunner, runs: dict[str, ExperimentRun]) -> None:
    names = list(runs)
    with plot.open_panels(runner.plot_dir / "slow-replica.png", 2, width=800, height=330) as panels:
        for axes, systems, title in zip(
            panels, (names[:2], names[2:]), ("Chains", "Quorum systems"), strict=True
        ):
            axes.axvspan(SLOW_FROM / SECOND, SLOW_UNTIL / SECOND, color="#D1E8A0", alpha=0.4, lw=0)
            for name in systems:
                points = [
                    (time / SECOND, ms)
                    for time, ms in _collect_write_latencies(runs[name])
                    if time > SECOND
                ]
                marker = ("o", "x")[systems.index(name)]
                color = COLORS[names.index(name)]
                axes.plot(*zip(*points, strict=True), marker, color=color, ms=3, label=name)
            axes.set(yscale="log", xlim=(1, 20), ylim=(0.5, 500))
            axes.set_xlabel("time (s); shaded while one replica is slow")
            axes.set_ylabel("write latency (ms)")
            plot.use_plain_tick_labels(axes.yaxis)
            plot.set_title(axes, title)
            plot.add_legend(axes, "upper right")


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
        tuple(SLOW_REPLICA_PLANS.values()),
        _measure_slow_replica,
    ),
)
