"""The herd effect: requests and watch events until each of n clients has held a lock."""

from __future__ import annotations

from bench.papers import plot
from bench.papers.experiment import (
    EXACT_COUNT,
    FIGURE,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    PaperClaim,
    expect_verdict,
)
from weaklink.checker.zookeeper_recipes.herd_effect import expected_message_count

CLIENT_COUNTS = (10, 30, 100, 300, 1000)
# From this many clients, simulate one server to save time. Client message counts are the same.
SINGLE_SERVER_THRESHOLD = 1000
PLANS = {"simple": "lock-simple", "scalable": "lock-scalable"}
PAPER_COUNTS = {"simple": {100: 15_050, 1000: 1_500_500}, "scalable": {100: 597, 1000: 5_997}}
COLORS = {"simple": plot.RED, "scalable": plot.BLUE}
FORMULAS = {"simple": "1.5 n² + 0.5 n", "scalable": "6 n − 3"}


def _simulate_lock(runner: ExperimentRunner, kind: str, clients: int) -> ExperimentRun:
    nodes = 3 if clients < SINGLE_SERVER_THRESHOLD else 1
    return runner.simulate(PLANS[kind], f"concurrency={clients}", f"nodes={nodes}")


def _measure_lock_messages(runner: ExperimentRunner) -> ClaimMeasurement:
    runs = [(kind, _simulate_lock(runner, kind, n)) for kind in PLANS for n in CLIENT_COUNTS]
    counts = [{"kind": kind, **run.checks["messages"].data} for kind, run in runs]
    measured = {(row["kind"], row["n"]): row["messages"] for row in counts}
    _plot_lock_messages(runner, measured)
    matches_formula = all(
        measured[kind, n] == expected_message_count(kind, n)
        for kind in PLANS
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
        "not affect the counts. Every plotted point equals its formula exactly; "
        "docs/benchmarks/herd-effect.md explains each term.",
        plots=("lock-counts.png",),
        data=counts,
    )


def _plot_lock_messages(runner: ExperimentRunner, measured: dict[tuple[str, int], int]) -> None:
    with plot.open_panels(runner.plot_dir / "lock-counts.png") as (axes,):
        for kind, color in COLORS.items():
            line = range(5, 2001, 5)
            axes.plot(
                line, [expected_message_count(kind, n) for n in line], "--", color=color, lw=1
            )
            name = "simple lock" if kind == "simple" else "sequential lock"
            label = f"{name}, counted (dashed: {FORMULAS[kind]})"
            points = [(n, measured[kind, n]) for n in CLIENT_COUNTS]
            axes.plot(*zip(*points, strict=True), "o", color=color, ms=6, label=label)
            for n, m in points:
                offset, alignment = ((-7, 6), "right") if kind == "simple" else ((7, -11), "left")
                axes.annotate(
                    f"{m:,}",
                    (n, m),
                    xytext=offset,
                    textcoords="offset points",
                    ha=alignment,
                    fontsize=8,
                )
        axes.set(xscale="log", yscale="log", xlim=(5, 2000), ylim=(20, 6_000_000))
        axes.set_xticks(CLIENT_COUNTS, [f"{n:,}" for n in CLIENT_COUNTS])
        plot.use_plain_tick_labels(axes.yaxis)
        axes.minorticks_off()
        axes.set_xlabel("clients contending for the lock")
        axes.set_ylabel("requests and watch events")
        plot.set_title(axes, "Messages until every client has held the lock")
        plot.add_legend(axes, "upper left")


CLAIMS = (
    PaperClaim(
        name="lock-counts",
        kind=FIGURE,
        source="the lock recipes in section 2.4 of the ZooKeeper paper, and MIT's 6.824 lectures",
        statement="With n contending clients, a simple lock needs O(n²) messages, and a "
        "sequential lock O(n).",
        plans=tuple(PLANS.values()),
        measure=_measure_lock_messages,
    ),
)
