"""The figures of Chain Replication (OSDI 2004): latency, throughput, outages.

All are simulated with the paper's own times, as the paper's are.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.papers import plot
from weaklink.papers.lab import (
    FIGURE,
    SERVICE,
    SIMULATION,
    Claim,
    Lab,
    Measurement,
    Run,
    Window,
    per_second,
)

# Section 5.1, in ms
QUERY, UPDATE, FORWARD, MESSAGE = 5, 50, 20, 1

# --- section 5.1: one operation alone


def _latency(lab: Lab) -> Measurement:
    took = {n: _took(lab.run("cr-latency", f"nodes={n}")) for n in (2, 3, 10)}
    reads, writes = ({n: times[f] for n, times in took.items()} for f in ("read", "write"))
    return Measurement(
        paper="t = 3: an update takes 94 ms, a query 7 ms",
        ours=f"t = 3: every one of {sum(writes[3].values())} updates {_ms(writes[3])} ms, every "
        f"one of {sum(reads[3].values())} queries {_ms(reads[3])} ms (t = 2: {_ms(writes[2])} and "
        f"{_ms(reads[2])}; t = 10: {_ms(writes[10])} and {_ms(reads[10])})",
        how=SERVICE,
        holds=set(writes[3]) == {94 * MS} and set(reads[3]) == {7 * MS},
        note="The paper's own times are put in (a query 5 ms, an update 50 ms at the head and "
        "20 ms at each other server, a message 1 ms); that an update passes one message and one "
        "server after the other, and a query one server, is our nodes' doing. To the nanosecond.",
        data={"read": {n: dict(c) for n, c in reads.items()}, "write": dict(writes[3])},
    )


def _took(run: Run) -> dict[str, Counter[Nanos]]:
    """How long operations took, once the cluster has settled; not the final reads."""
    return {
        f: Counter(
            call.completion.time - call.invoke.time
            for call in run.ok(f, since=2 * SECOND, until=run.plan.time_limit)
            if call.completion
        )
        for f in ("read", "write")
    }


def _ms(times: Counter[Nanos]) -> str:
    return " or ".join(f"{time / MS:g}" for time in sorted(times))


# --- figure 4: throughput

SHARES = (0, 5, 10, 15, 20, 30, 50, 75, 100)  # per cent of updates
SIZES = (2, 3, 10)
SYSTEMS = {
    "chain": ("cr-throughput-chain", plot.BLUE, "chain"),
    "primary": ("cr-throughput-primary", plot.RED, "primary/backup"),
    "weak": ("cr-throughput-weak", plot.GREEN, "weak chain"),
}
TENTH = {"primary": 10}  # times as fast as the paper's; see the plan


def _throughput(lab: Lab) -> Measurement:
    ours = {
        (name, n): [_rate(lab, name, n, share) for share in SHARES]
        for name in SYSTEMS
        for n in SIZES
    }
    _draw(lab, ours)
    never_worse = all(
        c >= 0.98 * p
        for n in SIZES
        for c, p in zip(ours["chain", n], ours["primary", n], strict=True)
    )
    weak_at_0 = [ours["weak", n][0] / ours["chain", n][0] for n in SIZES]
    crossings = [_crossing(ours["weak", n], ours["chain", n]) for n in SIZES]
    spread = max(
        max(ours[name, n][i] for n in SIZES) / min(ours[name, n][i] for n in SIZES)
        for name in ("chain", "primary")
        for i in range(len(SHARES))
    )
    return Measurement(
        paper="chain ≥ primary/backup for all shares of updates and all t; weak is better for few "
        "updates, the more so with larger t, and worse above 15 %; t does not change chain nor "
        "primary/backup",
        ours=f"chain ≥ primary/backup {'everywhere' if never_worse else 'NOT everywhere'}; without "
        f"updates weak is {' / '.join(f'{one:.1f}' for one in weak_at_0)} times chain for t = 2 / "
        f"3 / 10, and worse than chain above {' / '.join(f'{one:.0f}' for one in crossings)} %; "
        f"with t chain and primary/backup change by at most {spread - 1:.0%}",
        how=SERVICE,
        holds=never_worse
        and weak_at_0 == sorted(weak_at_0)
        and weak_at_0[0] > 1.5
        and all(one <= 15 for one in crossings)
        and spread < 1.1,
        note="The paper's own times (5.1) and its 25 clients. The paper prints this figure without "
        "numbers: what is compared is what its text says of it; the dashed lines are how much the "
        "busiest server can do at these times. Weak chain is CRAQ's `read_mode: eventual`, asked "
        "at every node in turn. Primary/backup is the toy system, whose clients ask the primary "
        "here; it runs ten times as fast as the paper's (see its plan). Weak primary/backup, which "
        "the paper found the same as weak chain, has no system here.",
        plots=("cr-throughput.png",),
        data={f"{name} {n}": rates for (name, n), rates in ours.items()},
    )


def _rate(lab: Lab, name: str, n: int, share: int) -> float:
    """Operations a second, of the paper's seconds."""
    plan = SYSTEMS[name][0]
    reads = f"workload.read_ratio={1 - share / 100:g}"
    run = lab.run(plan, f"nodes={n}", reads, judged=False, ask="n1" if name == "primary" else "")
    assert not run.violated, run.violated
    until = run.plan.time_limit
    return per_second(run, "", Window(until // 6, until)) / TENTH.get(name, 1)


def _crossing(above: list[float], below: list[float]) -> float:
    """The share from which the first curve is under the second, between the points by a line."""
    ahead = [a - b for a, b in zip(above, below, strict=True)]
    i = next(i for i, difference in enumerate(ahead) if difference < 0)
    part = ahead[i - 1] / (ahead[i - 1] - ahead[i])
    return SHARES[i - 1] + part * (SHARES[i] - SHARES[i - 1])


def bound(name: str, n: int, share: float) -> float:
    """Operations a second that the busiest server can do, `share` of them updates."""
    queries = 1 - share
    if name == "weak":
        each = queries * QUERY / n
        return 1000 / max(share * UPDATE + each, share * FORWARD + each)
    if name == "primary":
        return 1000 / (share * UPDATE + queries * QUERY)
    return 1000 / max(share * UPDATE, share * FORWARD + queries * QUERY)


def _draw(lab: Lab, ours: Mapping[tuple[str, int], list[float]]) -> None:
    with plot.panels(lab.folder / "cr-throughput.png", 3, width=900, height=330) as panels:
        for axes, n in zip(panels, SIZES, strict=True):
            for name, (_, colour, label) in SYSTEMS.items():
                fine = [i / 2 for i in range(201)]
                axes.plot(fine, [bound(name, n, i / 100) for i in fine], "--", color=colour, lw=0.8)
                axes.plot(SHARES, ours[name, n], "o", color=colour, ms=4, label=label)
            axes.plot([], [], "--", color=plot.GREY, lw=0.8, label="the busiest server's limit")
            axes.set(xlim=(-2, 102), ylim=(0, 210 * n))
            axes.set_xlabel("updates, % of requests")
            axes.set_ylabel("requests a second")
            plot.title(axes, f"t = {n}")
            plot.legend(axes, "upper right")
        # with ten servers 25 clients do far more queries than the others' scale shows
        panels[-1].set(yscale="log", ylim=(15, 3000))
        panels[-1].set_ylabel("requests a second (logarithmic)")
        plot.plain_numbers(panels[-1].yaxis)


# --- section 4: outages

PAPER = {"head": 2, "middle": 4, "tail": 2}
SEEDS = range(1, 6)


def _outage(lab: Lab) -> Measurement:
    measured = [
        {place: _steps(lab.run(f"cr-outage-{place}", seed=seed, trace=True)) for place in PAPER}
        for seed in SEEDS
    ]
    every = [_waits(steps) for steps in measured]
    steps, ours = measured[0], every[0]
    _draw_outage(lab, ours)
    return Measurement(
        paper="from the master's decision, in message delays: head 2, middle 4, tail 2",
        ours=", ".join(f"{place} {ours[place]:g}" for place in PAPER)
        + f" (of the middle's {ours['middle']:g}, {steps['middle']['mended']:g} until the "
        "successor has what it lacked)",
        how=SIMULATION,
        holds=all(one == PAPER for one in every),
        note="Every message takes one delay and nothing else takes time; counted is from when the "
        f"manager sends the new chain, the same with {len(SEEDS)} seeds. *Tail*: until clients "
        "whose updates were under way have the new tail's answer. *Head*: one delay until the new "
        "head knows (measured), one for its word to a client that asks it (measured): the paper's "
        "master tells all clients, our manager none, so a client that waits for the dead head asks "
        "another node only when its own patience (a quarter of its timeout) is over. *Middle*: the "
        "paper counts the four messages of its figure 3 (master, successor, master, predecessor, "
        f"successor). Ours needs {steps['middle']['mended']:g} for that, since the successor asks "
        "its predecessor itself; the fourth is the answer to the client that had waited.",
        plots=("cr-outage.png",),
        data=steps,
    )


def _waits(steps: Mapping[str, Mapping[str, float]]) -> dict[str, float]:
    """How many message delays a client waits at least, once each node has failed."""
    return {
        "head": steps["head"]["configured"] + steps["head"]["telling"],
        "middle": steps["middle"]["answered"],
        "tail": steps["tail"]["answered"],
    }


def _steps(run: Run) -> dict[str, float]:
    """Message delays (of 1 ms) from the manager's broadcast of the chain without the killed node:
    until all left in it are `configured`, until the last of them has what it lacked (`mended`),
    until the first client that waited is `answered`; and what one word to a client takes."""
    begun, chain, epoch = _decision(run)
    after = [event for event in run.trace.passed if event.time >= begun]
    configured = [
        event.time
        for event in after
        if event.kind == "Grant"
        and not event.was_sent
        and event.target in chain
        and event.message.layout.version == epoch
        and event.message.life == 0
    ]
    mended = [
        event.time
        for event in after
        if event.kind == "Update"
        and not event.was_sent
        and event.message.entries
        and event.target == chain[-1]
    ]
    answers = [
        o for o in after if o.kind == "Reply" and not o.was_sent and o.message.epoch == epoch
    ]
    words = {id(o.message): o.time for o in after if o.kind == "Moved" and o.was_sent}
    telling = next(
        o.time - words[id(o.message)] for o in after if o.kind == "Moved" and not o.was_sent
    )
    return {
        "configured": (max(configured) - begun) / MS,
        "mended": (mended[0] - begun) / MS,
        "answered": (answers[0].time - begun) / MS,
        "telling": telling / MS,
    }


def _decision(run: Run) -> tuple[Nanos, tuple[NodeId, ...], int]:
    """When the manager first sends a layout with a node less, the chain and its epoch."""
    nodes = run.plan.nodes
    for event in run.trace.passed:
        if event.kind == "Grant" and event.was_sent:
            (config,) = event.message.layout.chains
            if 0 < len(config.chain) < nodes:
                return event.time, config.chain, config.epoch
    raise AssertionError("the chain has lost no node")


def _draw_outage(lab: Lab, ours: Mapping[str, float]) -> None:
    with plot.panels(lab.folder / "cr-outage.png", width=520, height=300) as (axes,):
        for i, place in enumerate(PAPER):
            labels = ("paper", "ours") if i == 0 else (None, None)
            hollow: dict[str, Any] = {"color": "white", "edgecolor": plot.BLUE, "hatch": "///"}
            axes.bar(i - 0.2, PAPER[place], 0.36, label=labels[0], **hollow)
            axes.bar(i + 0.2, ours[place], 0.36, label=labels[1], color=plot.BLUE)
        axes.set_xticks(range(3), [f"{place} fails" for place in PAPER])
        axes.set(ylim=(0, 5.4), ylabel="message delays until service goes on")
        plot.title(axes, "Outage after the master's decision")
        plot.legend(axes, "upper right")


CLAIMS = (
    Claim(
        "cr-latency",
        FIGURE,
        "Chain Replication 5.1",
        "What an update and a query take in a chain of three, alone.",
        ("cr-latency",),
        _latency,
    ),
    Claim(
        "cr-outage",
        FIGURE,
        "Chain Replication 3, 4",
        "How long clients wait once the master has decided that a server is lost.",
        tuple(f"cr-outage-{place}" for place in PAPER),
        _outage,
    ),
    Claim(
        "cr-throughput",
        FIGURE,
        "Chain Replication figure 4",
        "Throughput against the share of updates: chain, primary/backup, weak chain.",
        tuple(plan for plan, _, _ in SYSTEMS.values()),
        _throughput,
    ),
)
