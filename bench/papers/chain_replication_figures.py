"""Reproductions of Chain Replication (OSDI 2004): latency, throughput and outages.

Like the paper's experiments, these are simulations, and they use the paper's service times.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any

from bench.papers import plot
from bench.papers.experiment import (
    FIGURE,
    SERVICE_TIMES,
    SIMULATION,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    MeasurementWindow,
    PaperClaim,
    ops_per_second,
)
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.history.node_state import NodeId

# Service times and message latency from section 5.1.
QUERY_MS = 5
UPDATE_MS = 50
FORWARD_MS = 20
MESSAGE_MS = 1

# --- section 5.1: latency without contention


def _measure_latency(runner: ExperimentRunner) -> ClaimMeasurement:
    latencies = {
        n: _count_latencies(runner.simulate("cr-latency", f"nodes={n}")) for n in (2, 3, 10)
    }
    reads = {length: by_operation["read"] for length, by_operation in latencies.items()}
    writes = {length: by_operation["write"] for length, by_operation in latencies.items()}
    return ClaimMeasurement(
        paper="t = 3: an update takes 94 ms, a query 7 ms",
        ours=f"t = 3: all {sum(writes[3].values())} updates take "
        f"{_format_latencies(writes[3])} ms, and all {sum(reads[3].values())} queries "
        f"{_format_latencies(reads[3])} ms (t = 2: {_format_latencies(writes[2])} and "
        f"{_format_latencies(reads[2])}; t = 10: {_format_latencies(writes[10])} and "
        f"{_format_latencies(reads[10])})",
        how=SERVICE_TIMES,
        numbers_agree=set(writes[3]) == {94 * MS} and set(reads[3]) == {7 * MS},
        note="The inputs are the paper's times: 5 ms per query, 50 ms per update at the head "
        "and 20 ms at each other server, and 1 ms per message. The number of servers "
        "and messages that each operation passes through comes from the implementation. "
        "The latencies must match to the nanosecond.",
        data={"read": {n: dict(c) for n, c in reads.items()}, "write": dict(writes[3])},
    )


def _count_latencies(run: ExperimentRun) -> dict[str, Counter[Nanos]]:
    """Return latency histograms for "read" and "write", excluding warm-up and final reads."""
    return {
        f: Counter(
            call.completion.time - call.invoke.time
            for call in run.ok_calls(f, since=2 * SECOND, until=run.plan.time_limit)
            if call.completion
        )
        for f in ("read", "write")
    }


def _format_latencies(latencies: Counter[Nanos]) -> str:
    return " or ".join(f"{latency / MS:g}" for latency in sorted(latencies))


# --- figure 4: throughput

UPDATE_PERCENTAGES = (0, 5, 10, 15, 20, 30, 50, 75, 100)
CHAIN_LENGTHS = (2, 3, 10)
SYSTEMS = {
    "chain": ("cr-throughput-chain", plot.BLUE, "chain"),
    "primary": ("cr-throughput-primary", plot.RED, "primary/backup"),
    "weak": ("cr-throughput-weak", plot.GREEN, "weak chain"),
}
TIME_SCALES = {"primary": 10}  # Speedup over the paper's times; see the plan.


def _measure_throughput(runner: ExperimentRunner) -> ClaimMeasurement:
    measured = {
        (name, n): [
            _measure_ops_per_second(runner, name, n, percent) for percent in UPDATE_PERCENTAGES
        ]
        for name in SYSTEMS
        for n in CHAIN_LENGTHS
    }
    _plot_throughput(runner, measured)
    never_worse = all(
        chain_rate >= 0.98 * primary_rate
        for n in CHAIN_LENGTHS
        for chain_rate, primary_rate in zip(
            measured["chain", n], measured["primary", n], strict=True
        )
    )
    weak_speedups = [measured["weak", n][0] / measured["chain", n][0] for n in CHAIN_LENGTHS]
    crossovers = [_find_crossover(measured["weak", n], measured["chain", n]) for n in CHAIN_LENGTHS]
    spread = max(
        max(measured[name, n][i] for n in CHAIN_LENGTHS)
        / min(measured[name, n][i] for n in CHAIN_LENGTHS)
        for name in ("chain", "primary")
        for i in range(len(UPDATE_PERCENTAGES))
    )
    return ClaimMeasurement(
        paper="chain ≥ primary/backup for every update ratio and every t; weak chain is "
        "better with few updates, increasingly so for larger t, and worse above 15 %; "
        "t does not affect chain or primary/backup",
        ours=f"chain ≥ primary/backup {'everywhere' if never_worse else 'NOT everywhere'}; "
        "without updates, weak chain has "
        f"{' / '.join(f'{x:.1f}' for x in weak_speedups)} times the throughput of chain "
        "for t = 2 / 3 / 10, and it is worse above "
        f"{' / '.join(f'{x:.0f}' for x in crossovers)} % updates; t changes chain and "
        f"primary/backup by at most {spread - 1:.0%}",
        how=SERVICE_TIMES,
        numbers_agree=never_worse
        and weak_speedups == sorted(weak_speedups)
        and weak_speedups[0] > 1.5
        and all(x <= 15 for x in crossovers)
        and spread < 1.1,
        note="The experiment uses the paper's times (section 5.1) and its 25 clients. The "
        "paper gives no numbers for this figure, so the results are compared with its "
        "text. The dashed lines show the capacity of the busiest server. "
        "A *weak* system serves possibly stale reads from any node.\n\n"
        "For the weak chain, we use CRAQ with `read_mode: eventual` and round-robin "
        "reads. For primary/backup, we use the bundled `toy` system, and send all "
        "requests to the primary. The `toy` system runs ten times as fast as the "
        "paper's system (see the plan `cr-throughput-primary`). We did not implement "
        "weak primary/backup, which performed like the weak chain in the paper.",
        plots=("cr-throughput.png",),
        data={f"{name} {n}": rates for (name, n), rates in measured.items()},
    )


def _measure_ops_per_second(
    runner: ExperimentRunner, system: str, n: int, update_percent: int
) -> float:
    """Return the throughput of `system` with `n` nodes, scaled to the paper's service times."""
    plan = SYSTEMS[system][0]
    read_ratio = f"workload.read_ratio={1 - update_percent / 100:g}"
    run = runner.simulate(
        plan, f"nodes={n}", read_ratio, check=False, target_node="n1" if system == "primary" else ""
    )
    until = run.plan.time_limit
    return ops_per_second(run, "", MeasurementWindow(until // 6, until)) / TIME_SCALES.get(
        system, 1
    )


def _find_crossover(above: list[float], below: list[float]) -> float:
    """Interpolate the update percentage at which the curve `above` drops below `below`."""
    differences = [a - b for a, b in zip(above, below, strict=True)]
    i = next(i for i, difference in enumerate(differences) if difference < 0)
    fraction = differences[i - 1] / (differences[i - 1] - differences[i])
    return UPDATE_PERCENTAGES[i - 1] + fraction * (
        UPDATE_PERCENTAGES[i] - UPDATE_PERCENTAGES[i - 1]
    )


def compute_throughput_bound(system: str, n: int, update_ratio: float) -> float:
    """Return the operations per second at which the busiest of `n` servers saturates."""
    query_ratio = 1 - update_ratio
    if system == "weak":
        query_ms_per_node = query_ratio * QUERY_MS / n
        return 1000 / max(
            update_ratio * UPDATE_MS + query_ms_per_node,
            update_ratio * FORWARD_MS + query_ms_per_node,
        )
    if system == "primary":
        return 1000 / (update_ratio * UPDATE_MS + query_ratio * QUERY_MS)
    return 1000 / max(update_ratio * UPDATE_MS, update_ratio * FORWARD_MS + query_ratio * QUERY_MS)


def _plot_throughput(
    runner: ExperimentRunner, measured: Mapping[tuple[str, int], list[float]]
) -> None:
    with plot.open_panels(
        runner.plot_dir / "cr-throughput.png", 3, width=900, height=330
    ) as panels:
        for axes, n in zip(panels, CHAIN_LENGTHS, strict=True):
            for name, (_, color, label) in SYSTEMS.items():
                percents = [i / 2 for i in range(201)]
                axes.plot(
                    percents,
                    [compute_throughput_bound(name, n, i / 100) for i in percents],
                    "--",
                    color=color,
                    lw=0.8,
                )
                axes.plot(
                    UPDATE_PERCENTAGES, measured[name, n], "o", color=color, ms=4, label=label
                )
            axes.plot([], [], "--", color=plot.GRAY, lw=0.8, label="capacity of the busiest server")
            axes.set(xlim=(-2, 102), ylim=(0, 210 * n))
            axes.set_xlabel("updates, % of requests")
            axes.set_ylabel("requests per second")
            plot.set_title(axes, f"t = {n}")
            plot.add_legend(axes, "upper right")
        # Weak chain with ten servers is far beyond the scale of the other panels.
        panels[-1].set(yscale="log", ylim=(15, 3000))
        panels[-1].set_ylabel("requests per second (log scale)")
        plot.use_plain_tick_labels(panels[-1].yaxis)


# --- section 4: outages

PAPER_OUTAGE_DELAYS = {"head": 2, "middle": 4, "tail": 2}
SEEDS = range(1, 6)


def _measure_outage(runner: ExperimentRunner) -> ClaimMeasurement:
    phases_by_seed = [
        {
            role: _measure_recovery_phases(
                runner.simulate(f"cr-outage-{role}", seed=seed, trace=True)
            )
            for role in PAPER_OUTAGE_DELAYS
        }
        for seed in SEEDS
    ]
    waits_by_seed = [_compute_client_waits(phases) for phases in phases_by_seed]
    phases = phases_by_seed[0]
    waits = waits_by_seed[0]
    _plot_outage(runner, waits)
    return ClaimMeasurement(
        paper="message delays after the master's decision: head 2, middle 4, tail 2",
        ours=", ".join(f"{role} {waits[role]:g}" for role in PAPER_OUTAGE_DELAYS)
        + f" (for the middle, the successor has caught up after {phases['middle']['caught_up']:g} "
        f"of the {waits['middle']:g})",
        how=SIMULATION,
        numbers_agree=all(seed_waits == PAPER_OUTAGE_DELAYS for seed_waits in waits_by_seed),
        note="Time is measured in message delays: every message takes the same time to arrive, "
        "and processing takes no time. Delays are counted "
        "from the manager's broadcast of the new chain, and are the same for "
        f"{len(SEEDS)} seeds. "
        "The manager is the service that reconfigures the chain; the paper calls it the"
        " master.\n\n"
        "If the tail fails, the outage lasts until clients with pending updates receive"
        " the new tail's reply.\n\n"
        "If the head fails, notifying the new head takes one message delay, and "
        "redirecting a client takes another. Unlike the paper's master, our "
        "configuration manager does not notify clients. A client of the failed head "
        "therefore tries another node only after a quarter of its timeout.\n\n"
        "If a middle node fails, the paper counts four messages (its figure 3): from "
        "the master to the failed node's successor, back to the master, to the "
        "predecessor, and to the successor. "
        "Our protocol "
        f"needs {phases['middle']['caught_up']:g}, because the successor contacts its "
        "predecessor directly. The reply to the waiting client adds a fourth message "
        "delay.",
        plots=("cr-outage.png",),
        data=phases,
    )


def _compute_client_waits(phases: Mapping[str, Mapping[str, float]]) -> dict[str, float]:
    """Return the minimum client outage, in message delays, for each role of the failed node."""
    return {
        "head": phases["head"]["configured"] + phases["head"]["redirect"],
        "middle": phases["middle"]["answered"],
        "tail": phases["tail"]["answered"],
    }


def _measure_recovery_phases(run: ExperimentRun) -> dict[str, float]:
    """Measure the phases of recovery from a node failure, in message delays of 1 ms.

    Returns:
        The delays from the manager's broadcast of the new chain until all remaining nodes have
        received it ("configured"), until the tail receives its missing entries ("caught_up"), and
        until a client receives the first reply ("answered"). "redirect" is the latency of one
        redirect to a client.
    """
    start, chain, epoch = _find_reconfiguration(run)
    events = [event for event in run.trace.events if event.time >= start]
    config_times = [
        event.time
        for event in events
        if event.kind == "LeaseGrant"
        and not event.was_sent
        and event.target in chain
        and event.message.layout.version == epoch
        and event.message.incarnation == 0
    ]
    catch_up_times = [
        event.time
        for event in events
        if event.kind == "Update"
        and not event.was_sent
        and event.message.entries
        and event.target == chain[-1]
    ]
    replies = [
        event
        for event in events
        if event.kind == "Reply" and not event.was_sent and event.message.epoch == epoch
    ]
    redirect_times = {
        id(event.message): event.time
        for event in events
        if event.kind == "Redirect" and event.was_sent
    }
    redirect_delay = next(
        event.time - redirect_times[id(event.message)]
        for event in events
        if event.kind == "Redirect" and not event.was_sent
    )
    return {
        "configured": (max(config_times) - start) / MS,
        "caught_up": (catch_up_times[0] - start) / MS,
        "answered": (replies[0].time - start) / MS,
        "redirect": redirect_delay / MS,
    }


def _find_reconfiguration(run: ExperimentRun) -> tuple[Nanos, tuple[NodeId, ...], int]:
    """Return the time, nodes and epoch of the first layout that is sent after a node fails."""
    nodes = run.plan.nodes
    for event in run.trace.events:
        if event.kind == "LeaseGrant" and event.was_sent:
            (config,) = event.message.layout.chains
            if 0 < len(config.nodes) < nodes:
                return event.time, config.nodes, config.epoch
    raise AssertionError("no node was removed from the chain")


def _plot_outage(runner: ExperimentRunner, waits: Mapping[str, float]) -> None:
    with plot.open_panels(runner.plot_dir / "cr-outage.png", width=520, height=300) as (axes,):
        for i, role in enumerate(PAPER_OUTAGE_DELAYS):
            labels = ("paper", "ours") if i == 0 else (None, None)
            hollow: dict[str, Any] = {"color": "white", "edgecolor": plot.BLUE, "hatch": "///"}
            axes.bar(i - 0.2, PAPER_OUTAGE_DELAYS[role], 0.36, label=labels[0], **hollow)
            axes.bar(i + 0.2, waits[role], 0.36, label=labels[1], color=plot.BLUE)
        axes.set_xticks(range(3), [f"{role} fails" for role in PAPER_OUTAGE_DELAYS])
        axes.set(ylim=(0, 5.4), ylabel="message delays until service resumes")
        plot.set_title(axes, "Outage after the master's decision")
        plot.add_legend(axes, "upper right")


CLAIMS = (
    PaperClaim(
        "cr-latency",
        FIGURE,
        "section 5.1 of the Chain Replication paper",
        "The latency of an update and a query in an otherwise idle chain of three nodes.",
        ("cr-latency",),
        _measure_latency,
    ),
    PaperClaim(
        "cr-outage",
        FIGURE,
        "sections 3 and 4 of the Chain Replication paper",
        "How long clients wait after the master detects a server failure.",
        tuple(f"cr-outage-{role}" for role in PAPER_OUTAGE_DELAYS),
        _measure_outage,
    ),
    PaperClaim(
        "cr-throughput",
        FIGURE,
        "figure 4 of the Chain Replication paper",
        "How throughput depends on the fraction of updates in chain replication, in "
        "primary/backup, and in a weak chain, which allows stale reads.",
        tuple(plan for plan, _, _ in SYSTEMS.values()),
        _measure_throughput,
    ),
)
