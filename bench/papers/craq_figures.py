"""Reproductions of CRAQ (USENIX ATC 2009): throughput, mixed load, latency and node failure."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import pairwise
from typing import TYPE_CHECKING

from msgspec import Struct

from bench.papers import plot
from bench.papers.experiment import (
    FIGURE,
    LIVE,
    SERVICE_TIMES,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    MeasurementWindow,
    PaperClaim,
    compute_rate_series,
    longest_gap_ms,
    median_latency_ms,
    ops_per_second,
    select_ok_calls,
)
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import Call

if TYPE_CHECKING:
    from matplotlib.axes import Axes

# --- figure 5: read throughput scales with chain length, but write throughput does not

THROUGHPUT_PLAN = "craq-throughput"
CHAIN_LENGTHS = (3, 5, 7)
THROUGHPUT_WINDOW = MeasurementWindow(100 * MS, 400 * MS)
WRITE_ONLY_CLIENTS = 50
PLAIN_CHAIN = "CR-3"  # Plain chain replication with three nodes.
PAPER_READS = {PLAIN_CHAIN: 20_552, "CRAQ-3": 59_882, "CRAQ-5": 99_466, "CRAQ-7": 138_833}
PAPER_WRITES = {"CRAQ-3": 5_514, "CRAQ-5": 4_999, "CRAQ-7": 4_538}
# Read throughput relative to the plain chain.
TARGET_SPEEDUPS = {"CRAQ-3": 2.9, "CRAQ-5": 4.8, "CRAQ-7": 6.8}
TOLERANCE = 0.05


def _measure_throughput(runner: ExperimentRunner) -> ClaimMeasurement:
    plain = runner.simulate(THROUGHPUT_PLAN, "system.apportioned=false", check=False)
    reads = {PLAIN_CHAIN: ops_per_second(plain, "read", THROUGHPUT_WINDOW)}
    writes: dict[str, float] = {}
    for n in CHAIN_LENGTHS:
        chain = f"CRAQ-{n}"
        reads[chain] = ops_per_second(
            runner.simulate(THROUGHPUT_PLAN, f"nodes={n}", check=False), "read", THROUGHPUT_WINDOW
        )
        write_only = (f"concurrency={WRITE_ONLY_CLIENTS}", f"workload.writers={WRITE_ONLY_CLIENTS}")
        run = runner.simulate(THROUGHPUT_PLAN, f"nodes={n}", *write_only, check=False)
        writes[chain] = ops_per_second(run, "write", THROUGHPUT_WINDOW)
    speedups = {chain: reads[chain] / reads[PLAIN_CHAIN] for chain in TARGET_SPEEDUPS}
    with plot.open_panels(runner.plot_dir / "craq-figure-5.png", 2, width=900) as (left, right):
        _plot_bars(left, "reads", PAPER_READS, reads)
        _plot_bars(right, "writes", PAPER_WRITES, writes)
    return ClaimMeasurement(
        paper="reads/s CR-3 20,552; CRAQ-3/5/7 59,882/99,466/138,833 (2.91/4.84/6.76 times); "
        "writes/s 5,514/4,999/4,538",
        ours=f"reads/s CR-3 {reads[PLAIN_CHAIN]:,.0f}; CRAQ-3/5/7 "
        + "/".join(f"{reads[chain]:,.0f}" for chain in TARGET_SPEEDUPS)
        + f" ({'/'.join(f'{n:.2f}' for n in speedups.values())} times); writes/s "
        + "/".join(f"{n:,.0f}" for n in writes.values()),
        how=SERVICE_TIMES,
        numbers_agree=all(
            abs(speedups[chain] / n - 1) <= TOLERANCE for chain, n in TARGET_SPEEDUPS.items()
        )
        and max(writes.values()) <= 1.02 * writes["CRAQ-3"],
        note="The input is a service time of 48.7 us per read, "
        "derived from the paper's plain chain of three nodes. CRAQ's read speedups over"
        " that chain follow from the protocol. With 3, 5 and 7 nodes, they must be "
        "within 5 % of 2.9, 4.8 and 6.8.\n\n"
        "The service time of a write is calibrated to the paper's 5,514 writes per "
        "second for CRAQ with three nodes. The experiment therefore shows only that "
        "write throughput does not grow with the chain. In the paper, write throughput "
        "falls"
        " by 18 % from three nodes to seven, which our "
        "service times do not model.",
        plots=("craq-figure-5.png",),
        data={"reads": reads, "writes": writes, "times": speedups},
    )


def _plot_bars(
    axes: Axes, metric: str, paper: Mapping[str, float], measured: Mapping[str, float]
) -> None:
    bar_groups = ((-0.2, paper, "the paper", "none"), (0.2, measured, "ours", plot.BLUE))
    for offset, heights, label, fill in bar_groups:
        positions = [i + offset for i in range(len(paper))]
        tops = [heights[chain] for chain in paper]
        axes.bar(positions, tops, 0.36, facecolor=fill, edgecolor=plot.BLUE, label=label)
        for x, top in zip(positions, tops, strict=True):
            axes.text(x, top, f"{top:,.0f}", ha="center", va="bottom", fontsize=7)
    axes.set_xticks(range(len(paper)), list(paper))
    axes.set_ylabel(f"{metric} per second")
    axes.margins(y=0.25)
    plot.set_title(axes, f"{metric.capitalize()} of saturated chains")
    plot.add_legend(axes, "upper left")


# --- figures 6 and 8: clean and dirty reads as the write rate to one object rises

MIXED_PLAN = "craq-mixed"
WRITE_RATES = (0, 10, 25, 50, 100, 150, 200, 250)  # Writes per second.
PLAIN_WRITE_RATES = (0, 100, 250)
# Reads per second in the paper.
PAPER_READS_NO_WRITES = 59_882
PAPER_READS_SATURATED = 39_873
PAPER_READS_PLAIN = 20_430
# At saturation, as fractions of PAPER_READS_NO_WRITES.
PAPER_CLEAN_FRACTION = 0.254
PAPER_DIRTY_FRACTION = 0.423
MIXED_TOLERANCE = 0.10


class MixedLoadPoint(Struct, frozen=True):
    """Rates per second of writes, all reads, and dirty reads (those that query the tail)."""

    writes: int
    reads: float
    dirty: float = 0.0


def _measure_point(
    runner: ExperimentRunner, write_rate: int, *, plain: bool = False
) -> MixedLoadPoint:
    overrides = [f"workload.write_rate={write_rate}"]
    if not write_rate:  # Omit the writer threads.
        overrides = ["workload.writers=0", "concurrency=300"]
    if plain:
        overrides.append("system.apportioned=false")
    run = runner.simulate(MIXED_PLAN, *overrides, check=False, trace=not plain)
    version_replies = sum(
        p.kind == "VersionReply"
        for p in run.trace.iter_delivered(THROUGHPUT_WINDOW.since, THROUGHPUT_WINDOW.until)
    )
    return MixedLoadPoint(
        write_rate,
        ops_per_second(run, "read", THROUGHPUT_WINDOW),
        version_replies / THROUGHPUT_WINDOW.seconds,
    )


def _measure_mixed_load(runner: ExperimentRunner) -> ClaimMeasurement:
    measured = [_measure_point(runner, rate) for rate in WRITE_RATES]
    plain = [_measure_point(runner, rate, plain=True) for rate in PLAIN_WRITE_RATES]
    first = measured[0]
    last = measured[-1]
    clean = (last.reads - last.dirty) / first.reads
    dirty = last.dirty / first.reads
    _plot_mixed_load(runner, measured, plain)
    return ClaimMeasurement(
        paper="reads/s of CRAQ-3 fall from 59,882 to 39,873, while CR-3 stays at 20,430; at "
        "saturation, clean reads are 25.4 % and dirty reads 42.3 % of the read-only "
        "throughput",
        ours=f"CRAQ-3 from {first.reads:,.0f} to {last.reads:,.0f}, CR-3 from "
        f"{plain[0].reads:,.0f} to {plain[-1].reads:,.0f}; at saturation {clean:.1%} "
        f"clean, {dirty:.1%} dirty",
        how=SERVICE_TIMES,
        numbers_agree=_is_within_tolerance(first.reads, PAPER_READS_NO_WRITES)
        and _is_within_tolerance(last.reads, PAPER_READS_SATURATED)
        and all(_is_within_tolerance(point.reads, PAPER_READS_PLAIN) for point in plain)
        and _is_within_tolerance(clean, PAPER_CLEAN_FRACTION)
        and _is_within_tolerance(dirty, PAPER_DIRTY_FRACTION)
        and all(a.reads >= b.reads for a, b in pairwise(measured)),
        note="The results must be within 10 % of the paper's. The service time of a read, "
        "48.7 us, comes from the paper. "
        "Three inputs are calibrated to the paper's figure 8. The tail processes a "
        "version query in 0.19 times the time of a read, the querying node processes "
        "the reply in 26 us, and each node has 100 readers.\n\n"
        "An object is *dirty* while it has an uncommitted write, and *clean* otherwise."
        " The write rate at which the object is almost always dirty depends on queueing"
        " delays, and therefore on the calibrated service times. The calibration thus "
        "determines the horizontal position of the plotted curve, which ends at 250 "
        "writes per second.\n\n"
        "The remaining results follow from the protocol, not from calibration. The "
        "total read throughput and its fractions of clean and dirty reads match the "
        "paper's. At high write rates, read throughput approaches twice that of the "
        "plain chain."
        " The object size (500 bytes) is modeled only through the service "
        "times.",
        plots=("craq-figure-6-8.png",),
        data={"craq": measured, "plain": plain},
    )


def _is_within_tolerance(measured: float, paper: float) -> bool:
    return abs(measured / paper - 1) <= MIXED_TOLERANCE


def _plot_mixed_load(
    runner: ExperimentRunner, measured: list[MixedLoadPoint], plain: list[MixedLoadPoint]
) -> None:
    with plot.open_panels(runner.plot_dir / "craq-figure-6-8.png", 2, width=960) as (left, right):
        rates = [p.writes for p in measured]
        end = rates[-1]
        left.plot(rates, [p.reads for p in measured], "o-", color=plot.BLUE, label="CRAQ-3, ours")
        left.plot(
            [p.writes for p in plain],
            [p.reads for p in plain],
            "s-",
            color=plot.RED,
            label="CR-3, ours",
        )
        left.plot(
            [0, end],
            [PAPER_READS_NO_WRITES, PAPER_READS_SATURATED],
            "o",
            mfc="none",
            ms=10,
            color=plot.BLUE,
            label="endpoints in the paper",
        )
        left.axhline(PAPER_READS_PLAIN, color=plot.RED, ls="--", lw=1, label="CR-3, paper")
        left.axhline(2 * PAPER_READS_PLAIN, color=plot.GRAY, ls=":", lw=1, label="twice CR-3")
        left.set(ylim=(0, 70_000), ylabel="reads per second")
        plot.set_title(left, "Reads with concurrent writes (figure 6)")
        baseline = measured[0].reads
        fractions = {
            "clean": [(p.reads - p.dirty) / baseline for p in measured],
            "dirty": [p.dirty / baseline for p in measured],
        }
        colors = {"clean": plot.GREEN, "dirty": plot.ORANGE}
        paper_fractions = {"clean": PAPER_CLEAN_FRACTION, "dirty": PAPER_DIRTY_FRACTION}
        for kind, line in fractions.items():
            right.plot(rates, line, "o-", color=colors[kind], label=f"{kind}, ours")
            right.plot(
                [end],
                [paper_fractions[kind]],
                "o",
                mfc="none",
                ms=10,
                color=colors[kind],
                label=f"{kind}, endpoint in the paper",
            )
        right.set(ylim=(0, 1.05), ylabel="fraction of read-only throughput")
        plot.set_title(right, "Clean and dirty reads (figure 8)")
        for axes, location in ((left, "lower left"), (right, "upper right")):
            axes.set_xlabel("writes per second to one object")
            plot.add_legend(axes, location)


# --- figure 9: latency of clean reads, dirty reads and writes

LATENCY_PLAN = "craq-latency"
LATENCY_LENGTHS = (3, 6)
LATENCY_WINDOW = MeasurementWindow(50 * MS, 1 * SECOND)
MIN_SAMPLES = 20
LIVE_PLAN = "craq-latency-live"
LIVE_WINDOW = MeasurementWindow(1 * SECOND, 3 * SECOND)
CLEAN = "clean read"
DIRTY = "dirty read"
WRITE3 = "write, chain of 3"
WRITE6 = "write, chain of 6"
PAPER_MS = {CLEAN: 0.49, DIRTY: 0.98, WRITE3: 2.05, WRITE6: 4.51}  # Medians.
LATENCY_COLORS = dict(zip(PAPER_MS, (plot.GREEN, plot.ORANGE, plot.BLUE, plot.PURPLE), strict=True))


def _measure_latency(runner: ExperimentRunner) -> ClaimMeasurement:
    three, six = (
        runner.simulate(LATENCY_PLAN, f"nodes={n}", check=False, trace=True)
        for n in LATENCY_LENGTHS
    )
    clean, dirty = split_clean_and_dirty_reads(three)
    calls = {
        CLEAN: clean,
        DIRTY: dirty,
        WRITE3: select_ok_calls(three, "write", LATENCY_WINDOW),
        WRITE6: select_ok_calls(six, "write", LATENCY_WINDOW),
    }
    medians = {kind: median_latency_ms(group, MIN_SAMPLES) for kind, group in calls.items()}
    _plot_latency(runner, calls)
    return ClaimMeasurement(
        paper="medians: " + _format_medians(PAPER_MS),
        ours="medians: "
        + _format_medians(medians)
        + f" (sample sizes: {len(clean):,}, {len(dirty):,}, "
        f"{len(calls[WRITE3])} and {len(calls[WRITE6])})",
        how=SERVICE_TIMES,
        numbers_agree=_has_expected_order(medians),
        note="Only the order of the medians must match. The network latency of 0.22 ms is "
        "calibrated to a clean read, and the service times are those of figures 5 and "
        "8. A dirty read takes twice as long because the protocol "
        "adds a round trip to the tail.\n\n"
        "Our writes are faster"
        " than the paper's, and their latency grows less with the length of "
        "the chain. Our tail "
        "replies directly to the client, as in chain replication, "
        "so a write to a chain of n nodes crosses the network n + 1 times. The paper's "
        "write latencies, 2.05 and 4.51 ms, suggest"
        " that its replies "
        "travel back up the chain.",
        plots=("craq-figure-9.png",),
        data={"medians_ms": medians},
    )


def _measure_live_latency(runner: ExperimentRunner) -> ClaimMeasurement:
    read_only = runner.run_live(LIVE_PLAN, "workload.writers=0", "concurrency=3")
    three = runner.run_live(LIVE_PLAN)
    six = runner.run_live(LIVE_PLAN, "nodes=6")
    mixed_reads = select_ok_calls(three, "read", LIVE_WINDOW)
    calls = {
        CLEAN: select_ok_calls(read_only, "read", LIVE_WINDOW),
        DIRTY: [c for c in mixed_reads if c.completion and c.completion.node == "n1"],
        WRITE3: select_ok_calls(three, "write", LIVE_WINDOW),
        WRITE6: select_ok_calls(six, "write", LIVE_WINDOW),
    }
    medians = {kind: median_latency_ms(group, MIN_SAMPLES) for kind, group in calls.items()}
    return ClaimMeasurement(
        paper="medians: " + _format_medians(PAPER_MS),
        ours="medians: " + _format_medians(medians),
        how=LIVE,
        numbers_agree=_has_expected_order(medians),
        note="Clean reads come from a run without writes. Dirty reads are those that the "
        "head served while three clients wrote the object continuously, so that it was "
        "rarely clean. All processes share one machine and disk, and a write waits for "
        "an fsync on every node, so only the order of the medians must match.",
        data={"medians_ms": medians},
    )


def _has_expected_order(medians: dict[str, float]) -> bool:
    return medians[CLEAN] < medians[DIRTY] < medians[WRITE3] < medians[WRITE6]


def split_clean_and_dirty_reads(run: ExperimentRun) -> tuple[list[Call], list[Call]]:
    """Split a traced run's reads into (served locally, required a version query to the tail)."""
    queried = {
        (p.message.client, p.message.id) for p in run.trace.iter_sent() if p.kind == "VersionQuery"
    }
    counts: dict[str, int] = {}
    dirty = set()
    for call in run.history.calls:  # Each client numbers its requests from 1.
        client = f"c{call.invoke.process}"
        counts[client] = counts.get(client, 0) + 1
        if (client, counts[client]) in queried:
            dirty.add(call.invoke.index)
    reads = select_ok_calls(run, "read", LATENCY_WINDOW)
    return (
        [call for call in reads if call.invoke.index not in dirty],
        [call for call in reads if call.invoke.index in dirty],
    )


def _format_medians(medians: dict[str, float]) -> str:
    a, b, c, d = medians.values()
    return f"clean {a:.2f}, dirty {b:.2f}, write {c:.2f} ms (3 nodes), {d:.2f} ms (6 nodes)"


def _plot_latency(runner: ExperimentRunner, calls: dict[str, list[Call]]) -> None:
    with plot.open_panels(runner.plot_dir / "craq-figure-9.png") as (axes,):
        for kind, group in calls.items():
            latencies = sorted(
                (call.completion.time - call.invoke.time) / MS for call in group if call.completion
            )
            quantiles = [(i + 1) / len(latencies) for i in range(len(latencies))]
            axes.step(latencies, quantiles, where="post", color=LATENCY_COLORS[kind], label=kind)
            axes.plot([PAPER_MS[kind]], [0.5], "o", mfc="none", ms=9, color=LATENCY_COLORS[kind])
        axes.plot([], [], "o", mfc="none", ms=9, color=plot.GRAY, label="the paper's medians")
        axes.set(xlim=(0, 5), ylim=(0, 1.02), xlabel="latency (ms)", ylabel="cumulative fraction")
        plot.set_title(axes, "Latency under light load")
        plot.add_legend(axes, "lower right")


# --- figures 10 to 12: read and write throughput during a node failure

FAILURE_PLAN = "craq-failure"

# These values repeat those in the plan.
READERS_PER_NODE = 30
WRITERS = 8
KILL_AT_S = 2
RESTART_AT_S = 4
END_S = 6

BEFORE_FAILURE = MeasurementWindow(1 * SECOND, KILL_AT_S * SECOND)
# Start after the failed node's readers have moved to other nodes.
DURING_FAILURE = MeasurementWindow(KILL_AT_S * SECOND + 800 * MS, RESTART_AT_S * SECOND)
AFTER_RECOVERY = MeasurementWindow(RESTART_AT_S * SECOND + 500 * MS, END_S * SECOND)
COLORS = (plot.BLUE, plot.GREEN, plot.PURPLE)


def _measure_node_failure(runner: ExperimentRunner) -> ClaimMeasurement:
    runs_by_length = {n: _run_with_killed_node(runner, n, "n2") for n in CHAIN_LENGTHS}
    loss_during = {n: _compute_read_loss(run, DURING_FAILURE) for n, run in runs_by_length.items()}
    loss_after = {n: _compute_read_loss(run, AFTER_RECOVERY) for n, run in runs_by_length.items()}
    runs_by_role = {
        "head": _run_with_killed_node(runner, 3, "n1"),
        "middle": runs_by_length[3],
        "tail": _run_with_killed_node(runner, 3, "n3"),
    }
    downtime = MeasurementWindow(KILL_AT_S * SECOND, RESTART_AT_S * SECOND)
    write_stalls = {
        role: longest_gap_ms(run, "write", downtime) for role, run in runs_by_role.items()
    }
    _plot_node_failure(runner, runs_by_length, runs_by_role)
    return ClaimMeasurement(
        paper="a node failure costs about 1/C of the read throughput until the node rejoins; "
        "writes stall until the failure is detected",
        ours="read throughput lost in chains of 3, 5 and 7 nodes: "
        + ", ".join(f"{loss:.1%}" for loss in loss_during.values())
        + " (1/C: 33.3 %, 20.0 %, 14.3 %), and after the node rejoins: "
        + ", ".join(f"{abs(loss):.1%}" for loss in loss_after.values())
        + "; writes stall for "
        + ", ".join(f"{stall:,.0f} ms ({role})" for role, stall in write_stalls.items()),
        how=SERVICE_TIMES,
        numbers_agree=all(abs(loss * n - 1) <= TOLERANCE for n, loss in loss_during.items())
        and all(abs(loss) <= 0.02 for loss in loss_after.values())
        and all(500 <= stall <= 1200 for stall in write_stalls.values()),
        note="A node is killed at 2 s, restarts at 4 s, and rejoins as the tail. "
        "Service times are ten times those fitted to figures 5 and 8 of the CRAQ paper,"
        " which does not affect the throughput ratios. Clients of the failed node try "
        "another node after half a second.\n\n"
        "The configuration manager suspects a node after 0.5 s of silence. It removes "
        "the node after waiting for the node's 0.6 s lease to expire, with a safety "
        "margin of 10 % plus 50 ms."
        " Writes therefore stall for about 0.7 "
        "s, plus the clients' retry delay if the head failed. Meanwhile, reads use the "
        "capacity that writes "
        "would have used.\n\n"
        "For the claim to hold, a chain of C nodes must lose 1/C of its read "
        "throughput, within 5 %. Writes must also"
        " resume after 0.5 to 1.2 s. The paper uses different timeouts.",
        plots=("craq-figure-10-12.png",),
        data={
            "reads_lost": loss_during,
            "reads_lost_after": loss_after,
            "write_wait_ms": write_stalls,
        },
    )


def _run_with_killed_node(runner: ExperimentRunner, chain_length: int, node: str) -> ExperimentRun:
    overrides = (
        f"nodes={chain_length}",
        f"concurrency={WRITERS + READERS_PER_NODE * chain_length}",
        f"nemesis.0.targets={node}",
    )
    return runner.simulate(FAILURE_PLAN, *overrides, check=False)


def _compute_read_loss(run: ExperimentRun, window: MeasurementWindow) -> float:
    """Return the fraction of the pre-failure read throughput that is lost in `window`."""
    return 1 - ops_per_second(run, "read", window) / ops_per_second(run, "read", BEFORE_FAILURE)


def _plot_node_failure(
    runner: ExperimentRunner,
    runs_by_length: dict[int, ExperimentRun],
    runs_by_role: dict[str, ExperimentRun],
) -> None:
    with plot.open_panels(runner.plot_dir / "craq-figure-10-12.png", 2, width=960) as (left, right):
        for (n, run), color in zip(runs_by_length.items(), COLORS, strict=True):
            line = compute_rate_series(run, "read", 100 * MS, END_S * SECOND)
            left.plot(*zip(*line, strict=True), color=color, label=f"CRAQ-{n}")
            baseline = ops_per_second(run, "read", BEFORE_FAILURE)
            left.hlines(baseline * (n - 1) / n, KILL_AT_S, RESTART_AT_S, color=color, ls="--", lw=1)
        left.plot([], [], "--", color=plot.GRAY, lw=1, label="reduced by 1/C (paper)")
        left.set(ylim=(0, 19_000), ylabel="reads per second")
        plot.set_title(left, "Reads while the middle node n2 is down (figure 10)")
        for (role, run), color in zip(runs_by_role.items(), COLORS, strict=True):
            line = compute_rate_series(run, "write", 200 * MS, END_S * SECOND)
            right.plot(*zip(*line, strict=True), color=color, label=f"{role} fails")
        right.set(ylim=(0, 190), ylabel="writes per second")
        plot.set_title(right, "Writes in a chain of 3 (figures 11 and 12)")
        for axes in (left, right):
            axes.axvspan(KILL_AT_S, RESTART_AT_S, color=plot.FAULT_BAND, lw=0, label="node down")
            axes.set(xlim=(0, END_S), xlabel="seconds")
            plot.add_legend(axes, "upper left" if axes is right else "upper right")


CLAIMS = (
    PaperClaim(
        name="craq-figure-5",
        kind=FIGURE,
        source="figure 5 of the CRAQ paper",
        statement="Read throughput grows with chain length in CRAQ, but not in plain chain "
        "replication. Write throughput does not grow.",
        plans=(THROUGHPUT_PLAN,),
        measure=_measure_throughput,
    ),
    PaperClaim(
        name="craq-figure-6-8",
        kind=FIGURE,
        source="figures 6 and 8 of the CRAQ paper",
        statement="Without writes, CRAQ serves three times as many reads as a plain chain. As the"
        " write rate to one object rises, this ratio falls toward two. CRAQ stays ahead"
        " because a version query costs the tail less than a read.",
        plans=(MIXED_PLAN,),
        measure=_measure_mixed_load,
    ),
    PaperClaim(
        name="craq-figure-9",
        kind=FIGURE,
        source="figure 9 of the CRAQ paper",
        statement="A clean read (of an object without uncommitted writes) is faster than a dirty "
        "read (which must query the tail). Both are faster than a write."
        " A "
        "write waits for the whole chain.",
        plans=(LATENCY_PLAN,),
        measure=_measure_latency,
    ),
    PaperClaim(
        name="craq-figure-9-live",
        kind=FIGURE,
        source="figure 9 of the CRAQ paper",
        statement="Clean reads, dirty reads and writes have the same latency order with real "
        "processes.",
        plans=(LIVE_PLAN,),
        measure=_measure_live_latency,
        live=True,
    ),
    PaperClaim(
        name="craq-figure-10-12",
        kind=FIGURE,
        source="figures 10 to 12 of the CRAQ paper",
        statement="A node failure costs that node's share of the reads until it rejoins. "
        "Writes stall until the failure is detected.",
        plans=(FAILURE_PLAN,),
        measure=_measure_node_failure,
    ),
)
