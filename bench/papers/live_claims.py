"""Live experiments, in which real processes fail or slow down under load.

All processes share one machine's CPUs, so the results show only which operations stall, and roughly
for how long.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any

from bench.papers import plot
from bench.papers.conclusion import require_evidence
from bench.papers.experiment import (
    FIGURE,
    LIVE,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    MeasurementWindow,
    PaperClaim,
    compute_rate_series,
    expect_verdict,
    get_p50_ms,
    ops_per_second,
)
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.nemesis.recorded.intervals import find_fault_intervals

BIN_WIDTH: Nanos = 200 * MS  # For plots.
MAX_STALL: Nanos = 2 * SECOND  # Failure detection and lease expiry take 0.8 s.


def _measure_chain_recovery(runner: ExperimentRunner) -> ClaimMeasurement:
    run = runner.run_live("live-kill")
    stalls = run.checks["availability"].data["without_ok"]
    kills = [f"kill {label}" for label in ("head", "middle", "tail")]
    _plot_throughput(runner, "live-kill.png", run, {"reads": ("read",), "writes": ("write",)})
    reads, writes = (
        {label: stalls[label][f"{f}_longest_ns"] for label in kills if label in stalls}
        for f in ("read", "write")
    )
    return ClaimMeasurement(
        paper="reads continue; writes stall until the failure is detected, then resume",
        ours="; ".join(
            f"{label}: writes stall {_format_seconds(writes[label])} s, "
            f"reads {_format_seconds(reads[label])} s"
            for label in kills
            if label in writes
        ),
        how=LIVE,
        numbers_agree=all(reads[label] < writes[label] < MAX_STALL for label in writes),
        conditions=(
            expect_verdict([run], "linearizable"),
            require_evidence(len(writes) == 3, "the head, middle and tail were not all killed"),
        ),
        note="For each kill, the stall is measured as the longest time without a successful "
        "response. It includes any pauses of the test machine."
        " The manager suspects a node after 0.5 s, and "
        "reconfigures the chain when the node's lease has expired (0.6 s plus a margin "
        "for clock drift). Other nodes keep serving reads, except for keys with a "
        "pending update when the tail fails. "
        "The clients send 300 operations per second, all of which are reads while the "
        "writers are blocked."
        " The history is linearizable.",
        plots=("live-kill.png",),
        data=stalls,
    )


# --- one slow replica


def _measure_slow_replica(runner: ExperimentRunner) -> ClaimMeasurement:
    cells = runner.run_matrix(
        "slow-replica",
        *("driver=live", "time_limit=8s", "nemesis.0.at=3s", "nemesis.0.delay=50ms"),
        matrix={"protocol": ["chain", "Raft"]},
    )
    latencies_ms = {}
    for labels, performance in cells.items():
        before = get_p50_ms(performance, "write", RunPhase.BEFORE)
        latencies_ms[labels[0]] = (before, get_p50_ms(performance, "write", RunPhase.DURING))
    return ClaimMeasurement(
        paper="one slow replica delays every write of a chain; a quorum system does not wait "
        "for it",
        ours="median write latency, before → while one of three replicas has 50 ms of extra "
        "message delay: "
        + "; ".join(f"{name} {a:.1f} → {b:.1f} ms" for name, (a, b) in latencies_ms.items()),
        how=LIVE,
        numbers_agree=latencies_ms["chain"][1] > latencies_ms["chain"][0] + 80
        and latencies_ms["Raft"][1] < latencies_ms["Raft"][0] + 25,
        note="This experiment runs two cells of `slow-replica` with real processes. "
        "Proxies delay every message on one replica's links by 50 ms.",
        data={name: {"before_ms": a, "during_ms": b} for name, (a, b) in latencies_ms.items()},
    )


# --- ZooKeeper's figure 8

READ_FUNCTIONS = ("getData", "exists", "getChildren", "sync")
WRITE_FUNCTIONS = ("create", "delete", "setData")


def _measure_zookeeper_failover(runner: ExperimentRunner) -> ClaimMeasurement:
    run = runner.run_live("live-zookeeper")
    faults = {
        fault.target: fault for fault in find_fault_intervals(run.history) if fault.kind == "kill"
    }
    _plot_throughput(
        runner, "live-zookeeper.png", run, {"reads": READ_FUNCTIONS, "writes": WRITE_FUNCTIONS}
    )
    baseline = _total_ops_per_second(run, SECOND, 3 * SECOND)
    fractions = {
        role: _total_ops_per_second(run, fault.start + SECOND, fault.end) / baseline
        for role, fault in faults.items()
    }
    dips = {
        role: _total_ops_per_second(run, fault.start, fault.start + SECOND // 2) / baseline
        for role, fault in faults.items()
    }
    stalls = {
        role: _find_longest_stall(run, WRITE_FUNCTIONS, fault.start)
        for role, fault in faults.items()
    }
    killed_both = set(faults) == {"follower", "leader"}
    return ClaimMeasurement(
        paper="a follower failure costs about its share of the reads; after a leader "
        "failure, an election takes under 200 ms and throughput recovers",
        ours="; ".join(
            f"{role} killed: {dips[role]:.0%} of the throughput in the first half second, then "
            f"{fractions[role]:.0%} until it restarts; longest write stall "
            f"{_format_seconds(stalls[role])} s"
            for role in ("follower", "leader")
            if role in faults
        ),
        how=LIVE,
        numbers_agree=killed_both
        and all(fraction > 0.5 for fraction in fractions.values())
        and dips["follower"] > dips["leader"]
        and stalls["follower"] < stalls["leader"] < MAX_STALL,
        conditions=(
            expect_verdict([run], "zookeeper"),
            require_evidence(killed_both, "a follower and the leader were not both killed"),
        ),
        note="The experiment uses five servers, ten clients and 30 % writes. The baseline of "
        f"{baseline:,.0f} "
        "operations per second is limited by this machine and its clients. The "
        "experiment therefore does not measure a server's share of the throughput, "
        "because the clients move their load to the remaining servers. The stall after "
        "a leader failure includes failure detection (an election timeout of 0.3 to 0.6 "
        "s), whereas the paper's 200 ms excludes it.",
        plots=("live-zookeeper.png",),
        data={
            "before": baseline,
            "after": fractions,
            "first half second": dips,
            "stalls_ns": stalls,
        },
    )


def _total_ops_per_second(run: ExperimentRun, since: Nanos, until: Nanos) -> float:
    return ops_per_second(run, (*READ_FUNCTIONS, *WRITE_FUNCTIONS), MeasurementWindow(since, until))


def _find_longest_stall(run: ExperimentRun, fs: Sequence[str], since: Nanos) -> Nanos:
    """Return the longest gap between ok completions that starts within 1 s after `since`.

    Gaps that start up to `BIN_WIDTH` before `since` also count.
    """
    times = sorted(call.completion.time for call in run.ok_calls(*fs) if call.completion)
    return max(
        (b - a for a, b in pairwise(times) if since - BIN_WIDTH <= a <= since + SECOND), default=0
    )


def _plot_throughput(
    runner: ExperimentRunner,
    filename: str,
    run: ExperimentRun,
    functions_by_label: Mapping[str, Sequence[str]],
) -> None:
    colors = {"reads": plot.BLUE, "writes": plot.RED}
    end = run.plan.time_limit
    with plot.open_panels(runner.plot_dir / filename, width=720, height=320) as (axes,):
        peak = 0.0
        for label, fs in functions_by_label.items():
            line = compute_rate_series(run, fs, BIN_WIDTH, end)
            axes.plot(*zip(*line, strict=True), "-", color=colors[label], lw=1.2, label=label)
            peak = max(peak, *(rate for _, rate in line))
        for fault in find_fault_intervals(run.history):
            if fault.kind == "kill" and fault.start < end:
                axes.axvspan(
                    fault.start / SECOND, fault.end / SECOND, color="#E9A4A0", alpha=0.35, lw=0
                )
                axes.annotate(
                    f"{fault.target} is down",
                    (fault.start / SECOND, peak * 1.16),
                    xytext=(3, 0),
                    textcoords="offset points",
                    fontsize=8.5,
                )
        axes.set(xlim=(0, end / SECOND), ylim=(0, peak * 1.4))
        axes.set_xlabel("time (s)")
        axes.set_ylabel(f"ok operations per second ({BIN_WIDTH // MS} ms bins)")
        plot.set_title(axes, f"{run.plan.nodes} live nodes, {run.plan.concurrency} clients")
        plot.add_legend(axes, "upper right")


def _format_seconds(nanos: Any) -> str:
    return f"{nanos / SECOND:.2f}"


CLAIMS = (
    PaperClaim(
        "live-recovery",
        FIGURE,
        "section 5.3 of the Chain Replication paper, and figures 10 to 12 of the CRAQ paper",
        "The head, middle and tail are killed under load: reads continue, and writes stall and "
        "then resume.",
        ("live-kill",),
        _measure_chain_recovery,
        live=True,
    ),
    PaperClaim(
        "live-slow-replica",
        FIGURE,
        "claim 13 from MIT's 6.824 lectures, which compares Raft with chain replication",
        "This experiment uses real processes to measure how one slow replica affects a "
        "chain and a quorum system.",
        ("slow-replica",),
        _measure_slow_replica,
        live=True,
    ),
    PaperClaim(
        "live-zookeeper",
        FIGURE,
        "figure 8 of the ZooKeeper paper",
        "Throughput of real servers while a follower and the leader fail.",
        ("live-zookeeper",),
        _measure_zookeeper_failover,
        live=True,
    ),
)
