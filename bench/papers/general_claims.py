"""What the lectures claim of all: linearizability; and of one slow replica in each."""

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
    all_have_verdict,
    count_ok_ops,
)
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.checker import Verdict

SEEDS = range(1, 11)
SLOW_FROM, SLOW_UNTIL = 5 * SECOND, 15 * SECOND  # as the plans have it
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
    invalid = sum(run.verdict("linearizable") == Verdict.INVALID for run in stale_runs)
    valid = sum(run.verdict("linearizable") == "valid" for run in runs)
    return ClaimMeasurement(
        paper="one order of all operations, matching real time, where every read sees the latest "
        "write before it",
        ours=f"CRAQ and Raft under partitions: such an order was found in {valid} of {len(runs)} "
        f"runs ({count_ok_ops(runs):,} operations); ZooKeeper's plain reads behind a partition: there is "
        f"none in {invalid} of {len(stale_runs)}",
        how=SIMULATION,
        holds=all_have_verdict(runs, "linearizable")
        and all_have_verdict(stale_runs, "linearizable", Verdict.INVALID),
        note="What is claimed is a definition; shown is that two systems meet it and one, which "
        "does not promise it, does not. The first anomaly: "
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
    chains, quorum_systems = ("chain", "CRAQ"), ("Raft", "ZooKeeper-like")
    return ClaimMeasurement(
        paper="one slow replica slows every write of a chain; a majority system waits only for the "
        "fastest majority",
        ours="median write before and while one of three is slow by 50 ms a message: "
        + "; ".join(f"{name} {a:.1f} → {b:.1f} ms" for name, (a, b) in medians.items()),
        how=SIMULATION,
        holds=all(increase_ms[name] > DELAY_MS for name in chains)
        and all(increase_ms[name] < 1.0 for name in quorum_systems),
        note="The replica in the middle of the chain, or a follower: every message between it and "
        "other nodes takes 50 ms longer. A write of the chain comes and goes by it, 100 ms. Of the "
        "majorities' writes those are counted that clients asked of the other two; one that is "
        "asked of the slow follower goes to the leader through it. The row "
        "slow-node has a node whose work takes ten times as long instead.",
        plots=("slow-replica.png",),
        data={name: {"before_ms": a, "during_ms": b} for name, (a, b) in medians.items()},
    )


def _collect_write_latencies(run: ExperimentRun) -> list[tuple[Nanos, float]]:
    """The start and latency (ms) of each write that was sent to a node other than the slow
    replica."""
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
            panels, (names[:2], names[2:]), ("In a chain", "In a majority"), strict=True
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
            axes.set_xlabel("time, s (shaded: a replica is slow)")
            axes.set_ylabel("a write takes, ms")
            plot.use_plain_tick_labels(axes.yaxis)
            plot.set_title(axes, title)
            plot.add_legend(axes, "upper right")


LINEARIZABILITY_CLAIMS = (
    PaperClaim(
        "linearizable",
        LECTURE,
        "lectures 1",
        "One order of all operations, matching real time.",
        ("craq-partition", "raft-partition", "zookeeper-stale-reads"),
        _measure_linearizability,
    ),
)
SLOW_REPLICA_CLAIMS = (
    PaperClaim(
        "slow-replica",
        LECTURE,
        "lectures 13",
        "One slow replica slows every chain write; a majority system does not wait for it.",
        tuple(SLOW_REPLICA_PLANS.values()),
        _measure_slow_replica,
    ),
)
