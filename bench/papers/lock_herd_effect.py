"""The herd effect: requests and watch events until each of n clients has held a lock."""

from __future__ import annotations

from bench.papers.experiment import (
    EXACT_COUNT,
    FIGURE,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    PaperClaim,
    expect_verdict,
)
from weaklink.checker.zookeeper.recipes.herd_effect import expected_message_count

CLIENT_COUNTS = (10, 30, 100, 300, 1000)
# From this many clients, simulate one server to save time. Client message counts are the same.
SINGLE_SERVER_THRESHOLD = 1000
LOCK_KINDS = ("simple", "scalable")
PAPER_COUNTS = {"simple": {100: 15_050, 1000: 1_500_500}, "scalable": {100: 597, 1000: 5_997}}


def _simulate_lock(runner: ExperimentRunner, kind: str, clients: int) -> ExperimentRun:
    nodes = 3 if clients < SINGLE_SERVER_THRESHOLD else 1
    return runner.simulate(
        "herd-effect",
        f"workload.kind={kind}",
        f"concurrency={clients}",
        f"nodes={nodes}",
        "driver_options={check_every: 1000000, fsync: 1us}",
    )


def _measure_lock_messages(runner: ExperimentRunner) -> ClaimMeasurement:
    runs = [(kind, _simulate_lock(runner, kind, n)) for kind in LOCK_KINDS for n in CLIENT_COUNTS]
    counts = [{"kind": kind, **run.checks["messages"].data} for kind, run in runs]
    measured = {(row["kind"], row["n"]): row["messages"] for row in counts}
    matches_formula = all(
        measured[kind, n] == expected_message_count(kind, n)
        for kind in LOCK_KINDS
        for n in CLIENT_COUNTS
    )
    matches_paper = all(
        measured[kind, n] == paper_count
        for kind, paper_counts in PAPER_COUNTS.items()
        for n, paper_count in paper_counts.items()
    )
    return ClaimMeasurement(
        paper="simple: 15,050 (n = 100), 1,500,500 (n = 1,000); sequential: 597, 5,997",
        ours="; ".join(
            f"{name}: " + ", ".join(f"{measured[kind, n]:,}" for n in (100, 1000))
            for kind, name in (("simple", "simple"), ("scalable", "sequential"))
        ),
        how=EXACT_COUNT,
        numbers_agree=matches_formula and matches_paper,
        conditions=(expect_verdict([run for _, run in runs], "messages"),),
        note="The counts include requests and watch events, but not replies. The unmodified "
        "recipes run on three simulated servers, or on one for n = 1,000, which does "
        "not affect the counts. Every count equals its formula exactly; "
        "docs/generated/papers/herd-effect.md explains each term.",
        data=counts,
    )


CLAIMS = (
    PaperClaim(
        name="lock-counts",
        kind=FIGURE,
        source="the lock recipes in section 2.4 of the ZooKeeper paper, and MIT's 6.824 lectures",
        statement="With n contending clients, a simple lock needs O(n²) messages, and a "
        "sequential lock O(n).",
        plans=("herd-effect",),
        measure=_measure_lock_messages,
    ),
)
