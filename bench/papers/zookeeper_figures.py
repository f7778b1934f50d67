"""Reproductions of ZooKeeper (USENIX ATC 2010): throughput and server failures."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from math import log

from bench.papers import plot
from bench.papers.experiment import (
    FIGURE,
    SERVICE_TIMES,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    MeasurementWindow,
    PaperClaim,
    compute_rate_series,
    longest_gap_ms,
    ops_per_second,
)
from weaklink.harness.base.durations import MS, SECOND

# --- table 1 and figure 5: throughput by read ratio

THROUGHPUT_PLAN = "zookeeper-throughput"
ENSEMBLE_SIZES = (3, 5, 7, 9, 13)
READ_RATIOS = (0.0, 0.3, 0.6, 0.8, 0.9, 0.95, 1.0)
THROUGHPUT_WINDOW = MeasurementWindow(120 * MS, 220 * MS)
PAPER_READS = {3: 87_000, 5: 165_000, 7: 257_000, 9: 296_000, 13: 460_000}  # Table 1, 100 % reads.
PAPER_WRITES = {3: 21_000, 5: 18_000, 7: 14_000, 9: 12_000, 13: 8_000}  # 0 % reads.
ENDPOINT_TOLERANCE = 0.2
FITTED_SIZES = (3, 5)
FITTED_READ_RATIOS = (0.0, 0.5, 0.6, 0.7, 1.0)
SEND_COST_NS = 7_800  # Per entry and follower, as in the plan.
PAPER_CROSSOVER = 0.6
CROSSOVER_TOLERANCE = 0.1
LOG_AXIS_TICKS = (10, 30, 100, 300, 1000)
COLORS = dict(
    zip(ENSEMBLE_SIZES, (plot.RED, plot.ORANGE, plot.GREEN, plot.BLUE, plot.PURPLE), strict=True)
)
ThroughputCurve = dict[float, float]  # Operations per second by read ratio.


def _measure_curve(
    runner: ExperimentRunner, n: int, ratios: Sequence[float] = READ_RATIOS, *overrides: str
) -> ThroughputCurve:
    curve = {}
    for ratio in ratios:
        run = runner.simulate(
            THROUGHPUT_PLAN, f"nodes={n}", f"workload.read_ratio={ratio}", *overrides, check=False
        )
        curve[ratio] = ops_per_second(run, "read", THROUGHPUT_WINDOW) + ops_per_second(
            run, "write", THROUGHPUT_WINDOW
        )
    return curve


def _fit_service_times(n: int) -> tuple[str, ...]:
    """Return overrides that fit the service times to the paper's results for `n` servers.

    A read takes a server `n / PAPER_READS[n]` seconds. A write takes the leader `1 /
    PAPER_WRITES[n]` seconds, which includes sending `n - 1` entries.
    """
    read_ns = n * SECOND // PAPER_READS[n]
    write_ns = SECOND // PAPER_WRITES[n] - (n - 1) * SEND_COST_NS
    return (
        f"service_times.sessionrequest/getdata={read_ns}ns",
        f"service_times.sessionrequest/setdata={write_ns}ns",
        f"service_times.forwardedwrite/setdata={write_ns}ns",
    )


def _measure_throughput(runner: ExperimentRunner) -> ClaimMeasurement:
    curves = {size: _measure_curve(runner, size) for size in ENSEMBLE_SIZES}
    fitted = {
        size: _measure_curve(runner, size, FITTED_READ_RATIOS, *_fit_service_times(size))
        for size in FITTED_SIZES
    }
    reads = {size: curve[1.0] for size, curve in curves.items()}
    writes = {size: curve[0.0] for size, curve in curves.items()}
    crossovers = [
        find_crossover(curves[smaller], curves[larger])
        for smaller, larger in pairwise(ENSEMBLE_SIZES)
    ]
    fitted_crossover = find_crossover(*fitted.values())
    _plot_throughput(runner, curves, fitted)
    return ClaimMeasurement(
        paper=f"100 % reads: {_format_thousands(PAPER_READS)} per second; 0 %: "
        f"{_format_thousands(PAPER_WRITES)} (3/5/7/9/13 servers); the curves cross near "
        "60 % reads",
        ours=f"100 % reads: {_format_thousands(reads)}; 0 %: {_format_thousands(writes)}; "
        "with service times fitted per ensemble, 3 and 5 servers cross at "
        f"{_format_percentage(fitted_crossover)}; with one linear fit, consecutive "
        f"ensemble sizes cross at {', '.join(map(_format_percentage, crossovers))}",
        how=SERVICE_TIMES,
        numbers_agree=_is_within_tolerance(reads, PAPER_READS)
        and _is_within_tolerance(writes, PAPER_WRITES)
        and all(
            reads[smaller] < reads[larger] and writes[smaller] > writes[larger]
            for smaller, larger in pairwise(ENSEMBLE_SIZES)
        )
        and all(crossover is not None for crossover in crossovers)
        and fitted_crossover is not None
        and abs(fitted_crossover - PAPER_CROSSOVER) <= CROSSOVER_TOLERANCE,
        note="Each curve shows the throughput of one ensemble size against the percentage of"
        " reads. Three conditions must hold. First,"
        " each larger ensemble has higher read and lower "
        "write throughput, so consecutive curves cross once. Second, the endpoints of each curve "
        "(no reads and only reads) are within 20 % of table 1. Third, the curves for 3 and 5 "
        "servers cross within 10 percentage "
        "points of 60 % reads. We assume that the paper's 60 % refers to these two "
        "curves.\n\n"
        "The service times are fitted to the paper's throughput with no reads and with "
        "only reads, so matching those endpoints is not evidence. The fit gives 30 us "
        "per read, and 18.9 + 7.8 N us per write at the leader of N servers.\n\n"
        "The point at which two throughput curves cross is sensitive to the service "
        "times. For 3 servers, our linear fit gives 42 us per write, but the paper's "
        "21,000 writes per second imply 48 us. This difference moves the crossing to a "
        "much higher percentage of reads.\n\n"
        "We therefore also run the ensembles of 3 and 5 servers with service times that"
        " are fitted to each size separately. Only the endpoints of a throughput curve "
        "are fitted, and the protocol determines the points in between. With either "
        "fit, the curves of larger ensembles cross at higher percentages of reads.",
        plots=("zookeeper-figure-5.png",),
        data={
            "line": {
                str(size): {str(read_ratio): rate for read_ratio, rate in curve.items()}
                for size, curve in curves.items()
            },
            "own": {
                str(size): {str(read_ratio): rate for read_ratio, rate in curve.items()}
                for size, curve in fitted.items()
            },
        },
    )


def find_crossover(small: ThroughputCurve, large: ThroughputCurve) -> float | None:
    """Return the read ratio above which the larger ensemble has higher throughput.

    Returns None unless the larger ensemble overtakes the smaller exactly once and stays ahead.
    """
    ratios = list(small)
    log_ratios = [log(large[ratio] / small[ratio]) for ratio in ratios]
    sign_changes = [i for i in range(1, len(ratios)) if log_ratios[i - 1] < 0 <= log_ratios[i]]
    if len(sign_changes) != 1 or log_ratios[-1] < 0:
        return None
    i = sign_changes[0]
    before = -log_ratios[i - 1]
    after = log_ratios[i]
    return ratios[i - 1] + (ratios[i] - ratios[i - 1]) * before / (before + after)


def _format_percentage(ratio: float | None) -> str:
    return "none" if ratio is None else f"{ratio:.0%}"


def _is_within_tolerance(measured: Mapping[int, float], paper: Mapping[int, float]) -> bool:
    return all(abs(measured[n] / paper[n] - 1) <= ENDPOINT_TOLERANCE for n in paper)


def _format_thousands(rates: Mapping[int, float]) -> str:
    return "/".join(f"{rate / 1000:.0f}k" for rate in rates.values())


def _plot_throughput(
    runner: ExperimentRunner,
    curves: Mapping[int, ThroughputCurve],
    fitted: Mapping[int, ThroughputCurve],
) -> None:
    with plot.open_panels(runner.plot_dir / "zookeeper-figure-5.png", 2, width=960) as panels:
        for axes in panels:
            for n, curve in curves.items():
                percents = [100 * ratio for ratio in curve]
                line = [rate / 1000 for rate in curve.values()]
                axes.plot(percents, line, "o-", ms=4, color=COLORS[n], label=f"{n} servers")
                endpoints = [PAPER_WRITES[n] / 1000, PAPER_READS[n] / 1000]
                axes.plot([0, 100], endpoints, "o", mfc="none", ms=9, color=COLORS[n])
            axes.plot([], [], "o", mfc="none", ms=9, color=plot.GRAY, label="the paper's table 1")
            axes.set_xlabel("percentage of reads")
            axes.set_ylabel("thousands of operations per second")
            plot.add_legend(axes, "upper left")
        for n, curve in fitted.items():
            fitted_percents = [100 * ratio for ratio in curve]
            thousands = [rate / 1000 for rate in curve.values()]
            panels[1].plot(fitted_percents, thousands, ":", lw=1.6, color=COLORS[n])
        panels[1].plot([], [], ":", color=plot.GRAY, label="fitted per ensemble")
        plot.add_legend(panels[1], "upper left")
        plot.set_title(panels[0], "Throughput of saturated servers")
        plot.set_title(panels[1], "Throughput on a log scale")
        panels[1].set(yscale="log", ylim=(6, 1500))
        panels[1].set_yticks(LOG_AXIS_TICKS, [str(tick) for tick in LOG_AXIS_TICKS])
        panels[1].minorticks_off()


# --- figure 8: throughput while a follower and then the leader fail

FAILURE_PLAN = "zookeeper-failure"
SERVERS = 5
# As in the plan.
FOLLOWER_KILL_S = 1
LEADER_KILL_S = 3
DOWNTIME_S = 1
END_S = 5
BEFORE_FAILURE = MeasurementWindow(500 * MS, FOLLOWER_KILL_S * SECOND)
FOLLOWER_DOWN = MeasurementWindow(
    FOLLOWER_KILL_S * SECOND + 300 * MS, (FOLLOWER_KILL_S + DOWNTIME_S) * SECOND
)
DURING_ELECTION = MeasurementWindow(LEADER_KILL_S * SECOND, LEADER_KILL_S * SECOND + 1 * SECOND)
AFTER_ELECTION = MeasurementWindow(
    LEADER_KILL_S * SECOND + 300 * MS, (LEADER_KILL_S + DOWNTIME_S) * SECOND
)
LOSS_TOLERANCE = 0.05  # As a fraction of total throughput.
MAX_ELECTION_MS = 200


def _measure_failover(runner: ExperimentRunner) -> ClaimMeasurement:
    run = runner.simulate(FAILURE_PLAN, check=False)
    baseline = _total_ops_per_second(run, BEFORE_FAILURE)
    loss = 1 - _total_ops_per_second(run, FOLLOWER_DOWN) / baseline
    expected_loss = ops_per_second(run, "read", BEFORE_FAILURE) / baseline / SERVERS
    stall_ms = longest_gap_ms(run, "write", DURING_ELECTION)
    _plot_failover(runner, run)
    return ClaimMeasurement(
        paper="a follower failure costs about its share of the reads; a new leader is "
        "elected in less than 200 ms",
        ours=f"a follower failure costs {loss:.1%} of the throughput (its reads were "
        f"{expected_loss:.1%}); after the leader fails, writes stall for {stall_ms:.0f} "
        "ms, and throughput recovers to "
        f"{_total_ops_per_second(run, AFTER_ELECTION) / baseline:.0%}",
        how=SERVICE_TIMES,
        numbers_agree=abs(loss - expected_loss) <= LOSS_TOLERANCE and stall_ms < MAX_ELECTION_MS,
        note="The election timeout is random, from 80 to 160 ms. Service times are four "
        "times those of the experiment `zookeeper-figure-5`, which does not affect the "
        "throughput ratios. The workload has 10 % writes instead of the paper's 30 %, "
        "at which our leader would be the bottleneck.\n\n"
        "The clients of a failed server move to another server and stay there, so the "
        "throughput lost in the second failure adds to that lost in the first. "
        "Throughput also dips after each restart, while the leader sends the restarted "
        "server the one second of log that it missed.",
        plots=("zookeeper-figure-8.png",),
        data={"lost": loss, "share": expected_loss, "silence_ms": stall_ms},
    )


def _total_ops_per_second(run: ExperimentRun, window: MeasurementWindow) -> float:
    return ops_per_second(run, "read", window) + ops_per_second(run, "write", window)


def _plot_failover(runner: ExperimentRunner, run: ExperimentRun) -> None:
    with plot.open_panels(runner.plot_dir / "zookeeper-figure-8.png", width=780) as (axes,):
        for f, color in (("read", plot.BLUE), ("write", plot.RED)):
            line = compute_rate_series(run, f, 50 * MS, END_S * SECOND)
            axes.plot(*zip(*line, strict=True), color=color, label=f"{f}s")
        expected_reads = ops_per_second(run, "read", BEFORE_FAILURE) * (SERVERS - 1) / SERVERS
        axes.hlines(
            expected_reads,
            FOLLOWER_KILL_S,
            FOLLOWER_KILL_S + DOWNTIME_S,
            color=plot.BLUE,
            ls="--",
            lw=1,
        )
        axes.plot([], [], "--", color=plot.GRAY, lw=1, label="reduced by 1/5 (paper)")
        top = axes.get_ylim()[1] * 1.35
        for start, role in ((FOLLOWER_KILL_S, "a follower"), (LEADER_KILL_S, "the leader")):
            axes.axvspan(start, start + DOWNTIME_S, color=plot.FAULT_BAND, lw=0)
            axes.text(start + 0.05, top * 0.95, f"{role} is down", fontsize=8, color=plot.GRAY)
        axes.set(xlim=(0, END_S), ylim=(0, top), xlabel="seconds", ylabel="operations per second")
        plot.set_title(axes, "Five saturated servers")
        plot.add_legend(axes, (0.49, 0.72))


CLAIMS = (
    PaperClaim(
        name="zookeeper-figure-5",
        kind=FIGURE,
        source="table 1 and figure 5 of the ZooKeeper paper",
        statement="More servers increase read throughput and reduce write throughput. Small "
        "ensembles are therefore faster for write-heavy workloads, and large ones for "
        "read-heavy workloads.",
        plans=(THROUGHPUT_PLAN,),
        measure=_measure_throughput,
    ),
    PaperClaim(
        name="zookeeper-figure-8",
        kind=FIGURE,
        source="figure 8 of the ZooKeeper paper",
        statement="A follower failure costs its share of the reads, and a leader failure "
        "causes a short pause.",
        plans=(FAILURE_PLAN,),
        measure=_measure_failover,
    ),
)
