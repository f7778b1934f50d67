"""The figures of CRAQ (USENIX ATC 2009): throughput, mixed loads, latency, a lost node."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import pairwise
from typing import TYPE_CHECKING

from msgspec import Struct

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import Call
from weaklink.papers import plot
from weaklink.papers.lab import (
    FIGURE,
    LIVE,
    SERVICE,
    Claim,
    Lab,
    Measurement,
    Run,
    Window,
    answered,
    longest_silence,
    median_ms,
    per_second,
    series,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes

# --- figure 5: reads grow with the chain, writes do not

THROUGHPUT = "craq-throughput"
LENGTHS = (3, 5, 7)
WINDOW = Window(100 * MS, 400 * MS)
ONLY_WRITERS = 50
PLAIN_CHAIN = "CR-3"  # plain chain replication of three nodes
PAPER_READS = {PLAIN_CHAIN: 20_552, "CRAQ-3": 59_882, "CRAQ-5": 99_466, "CRAQ-7": 138_833}
PAPER_WRITES = {"CRAQ-3": 5_514, "CRAQ-5": 4_999, "CRAQ-7": 4_538}
TARGET = {"CRAQ-3": 2.9, "CRAQ-5": 4.8, "CRAQ-7": 6.8}  # times the reads of the plain chain
NEAR = 0.05


def _throughput(lab: Lab) -> Measurement:
    plain = lab.run(THROUGHPUT, "system.apportioned=false", judged=False)
    reads = {PLAIN_CHAIN: per_second(plain, "read", WINDOW)}
    writes: dict[str, float] = {}
    for n in LENGTHS:
        chain = f"CRAQ-{n}"
        reads[chain] = per_second(lab.run(THROUGHPUT, f"nodes={n}", judged=False), "read", WINDOW)
        only = (f"concurrency={ONLY_WRITERS}", f"workload.writers={ONLY_WRITERS}")
        run = lab.run(THROUGHPUT, f"nodes={n}", *only, judged=False)
        writes[chain] = per_second(run, "write", WINDOW)
    times = {chain: reads[chain] / reads[PLAIN_CHAIN] for chain in TARGET}
    with plot.panels(lab.folder / "craq-figure-5.png", 2, width=900) as (left, right):
        _bars(left, "reads", PAPER_READS, reads)
        _bars(right, "writes", PAPER_WRITES, writes)
    return Measurement(
        paper="reads/s CR-3 20,552; CRAQ-3/5/7 59,882/99,466/138,833 (2.91/4.84/6.76 times); "
        "writes/s 5,514/4,999/4,538",
        ours=f"reads/s CR-3 {reads[PLAIN_CHAIN]:,.0f}; CRAQ-3/5/7 "
        + "/".join(f"{reads[chain]:,.0f}" for chain in TARGET)
        + f" ({'/'.join(f'{n:.2f}' for n in times.values())} times); writes/s "
        + "/".join(f"{n:,.0f}" for n in writes.values()),
        how=SERVICE,
        holds=all(abs(times[chain] / n - 1) <= NEAR for chain, n in TARGET.items())
        and max(writes.values()) <= 1.02 * writes["CRAQ-3"],
        note="Given: one read costs a node 48.7 us, the paper's CR-3. That reads are so many times "
        "as many is then the protocol's doing, and is to be within 5 % of 2.9, 4.8 and 6.8. What "
        "a write costs a node is calibrated to CRAQ-3's 5,514 writes a second, so only that writes "
        "do not grow with the chain is shown: the paper's even fall by 18 % from three nodes to "
        "seven, while nothing in our costs does.",
        plots=("craq-figure-5.png",),
        data={"reads": reads, "writes": writes, "times": times},
    )


def _bars(axes: Axes, what: str, paper: Mapping[str, float], ours: Mapping[str, float]) -> None:
    sides = ((-0.2, paper, "the paper", "none"), (0.2, ours, "ours", plot.BLUE))
    for side, heights, label, fill in sides:
        places = [i + side for i in range(len(paper))]
        tops = [heights[chain] for chain in paper]
        axes.bar(places, tops, 0.36, facecolor=fill, edgecolor=plot.BLUE, label=label)
        for place, top in zip(places, tops, strict=True):
            axes.text(place, top, f"{top:,.0f}", ha="center", va="bottom", fontsize=7)
    axes.set_xticks(range(len(paper)), list(paper))
    axes.set_ylabel(f"{what} a second")
    axes.margins(y=0.25)
    plot.title(axes, f"{what.capitalize()} of saturated chains")
    plot.legend(axes, "upper left")


# --- figures 6 and 8: reads, clean and dirty, as writes to the same object rise

MIXED = "craq-mixed"
RATES = (0, 10, 25, 50, 100, 150, 200, 250)  # writes a second
PLAIN_RATES = (0, 100, 250)
ALONE, SATURATED, PLAIN_READS = 59_882, 39_873, 20_430  # the paper's reads a second
CLEAN_SHARE, DIRTY_SHARE = 0.254, 0.423  # of ALONE, at saturation
MIXED_NEAR = 0.10


class Point(Struct, frozen=True):
    """Reads a second at so many writes a second; `dirty` of them had to ask the tail."""

    writes: int
    reads: float
    dirty: float = 0.0


def _point(lab: Lab, rate: int, *, plain: bool = False) -> Point:
    sets = [f"workload.write_rate={rate}"]
    if not rate:  # then the writers' threads are left out
        sets = ["workload.writers=0", "concurrency=300"]
    if plain:
        sets.append("system.apportioned=false")
    run = lab.run(MIXED, *sets, judged=False, trace=not plain)
    versions = sum(p.kind == "Version" for p in run.trace.given(WINDOW.since, WINDOW.until))
    return Point(rate, per_second(run, "read", WINDOW), versions / WINDOW.seconds)


def _mixed(lab: Lab) -> Measurement:
    ours = [_point(lab, rate) for rate in RATES]
    plain = [_point(lab, rate, plain=True) for rate in PLAIN_RATES]
    first, last = ours[0], ours[-1]
    clean, dirty = (last.reads - last.dirty) / first.reads, last.dirty / first.reads
    _draw_mixed(lab, ours, plain)
    return Measurement(
        paper="reads/s of CRAQ-3 fall from 59,882 to 39,873, of CR-3 stay at 20,430; at the end "
        "25.4 % clean and 42.3 % dirty, of the reads without writes",
        ours=f"CRAQ-3 from {first.reads:,.0f} to {last.reads:,.0f}, CR-3 {plain[0].reads:,.0f} to "
        f"{plain[-1].reads:,.0f}; at the end {clean:.1%} clean, {dirty:.1%} dirty",
        how=SERVICE,
        holds=_is_near(first.reads, ALONE)
        and _is_near(last.reads, SATURATED)
        and all(_is_near(point.reads, PLAIN_READS) for point in plain)
        and _is_near(clean, CLEAN_SHARE)
        and _is_near(dirty, DIRTY_SHARE)
        and all(a.reads >= b.reads for a, b in pairwise(ours)),
        note="Within 10 %. Of the costs one is given, a read's 48.7 us. Calibrated to figure 8 are "
        "two: a version query costs the tail 0.19 of a read, and the answer 26 us its asker; and "
        "the number of readers, 100 at each node: on how long messages wait depends at how many "
        "writes a second the object is dirty nearly all the time, so where on the axis the curve "
        "falls is our doing, and where it ends (250 writes a second) too. That the shares of the "
        "end come out together with the reads, and that the curve falls towards twice the plain "
        "chain's, is the protocol's. The size of objects (500 bytes) is in the costs alone.",
        plots=("craq-figure-6-8.png",),
        data={"craq": ours, "plain": plain},
    )


def _is_near(ours: float, paper: float) -> bool:
    return abs(ours / paper - 1) <= MIXED_NEAR


def _draw_mixed(lab: Lab, ours: list[Point], plain: list[Point]) -> None:
    with plot.panels(lab.folder / "craq-figure-6-8.png", 2, width=960) as (left, right):
        rates = [p.writes for p in ours]
        end = rates[-1]
        left.plot(rates, [p.reads for p in ours], "o-", color=plot.BLUE, label="CRAQ-3, ours")
        left.plot(
            [p.writes for p in plain],
            [p.reads for p in plain],
            "s-",
            color=plot.RED,
            label="CR-3, ours",
        )
        left.plot(
            [0, end],
            [ALONE, SATURATED],
            "o",
            mfc="none",
            ms=10,
            color=plot.BLUE,
            label="the paper's ends",
        )
        left.axhline(PLAIN_READS, color=plot.RED, ls="--", lw=1, label="CR-3, the paper's")
        left.axhline(2 * PLAIN_READS, color=plot.GREY, ls=":", lw=1, label="twice CR-3")
        left.set(ylim=(0, 70_000), ylabel="reads a second")
        plot.title(left, "Reads beside writes (figure 6)")
        whole = ours[0].reads
        share = {
            "clean": [(p.reads - p.dirty) / whole for p in ours],
            "dirty": [p.dirty / whole for p in ours],
        }
        colours, ends = (
            {"clean": plot.GREEN, "dirty": plot.ORANGE},
            {"clean": CLEAN_SHARE, "dirty": DIRTY_SHARE},
        )
        for kind, line in share.items():
            right.plot(rates, line, "o-", color=colours[kind], label=f"{kind}, ours")
            right.plot(
                [end],
                [ends[kind]],
                "o",
                mfc="none",
                ms=10,
                color=colours[kind],
                label=f"{kind}, the paper's end",
            )
        right.set(ylim=(0, 1.05), ylabel="share of the reads without writes")
        plot.title(right, "Clean and dirty reads (figure 8)")
        for axes, where in ((left, "lower left"), (right, "upper right")):
            axes.set_xlabel("writes a second to the one object")
            plot.legend(axes, where)


# --- figure 9: how long clean reads, dirty reads and writes take

LATENCY = "craq-latency"
LATENCY_LENGTHS = (3, 6)
LATENCY_WINDOW = Window(50 * MS, 1 * SECOND)
LIVE_PLAN = "craq-latency-live"
LIVE_WINDOW = Window(1 * SECOND, 3 * SECOND)
CLEAN, DIRTY, WRITE3, WRITE6 = "clean read", "dirty read", "write, chain of 3", "write, chain of 6"
PAPER_MS = {CLEAN: 0.49, DIRTY: 0.98, WRITE3: 2.05, WRITE6: 4.51}  # medians in ms
LATENCY_COLOURS = dict(
    zip(PAPER_MS, (plot.GREEN, plot.ORANGE, plot.BLUE, plot.PURPLE), strict=True)
)


def _latency(lab: Lab) -> Measurement:
    three, six = (lab.run(LATENCY, f"nodes={n}", judged=False, trace=True) for n in LATENCY_LENGTHS)
    clean, dirty = reads_of(three)
    calls = {
        CLEAN: clean,
        DIRTY: dirty,
        WRITE3: answered(three, "write", LATENCY_WINDOW),
        WRITE6: answered(six, "write", LATENCY_WINDOW),
    }
    ours = {kind: median_ms(group) for kind, group in calls.items()}
    _draw_latency(lab, calls)
    return Measurement(
        paper="medians: " + _in_words(PAPER_MS),
        ours="medians: " + _in_words(ours) + f" (of {len(clean):,}, {len(dirty):,}, "
        f"{len(calls[WRITE3])} and {len(calls[WRITE6])})",
        how=SERVICE,
        holds=_are_in_order(ours, calls),
        note="The order is what is to hold. The network's 0.22 ms is calibrated to a clean read, "
        "the costs are those of figures 5 and 8; that a dirty read takes twice as long, by one "
        "more round trip, is then the protocol's. Our writes are faster than the paper's and grow "
        "less with the chain: our tail answers the client itself, as chain replication has it, so "
        "a write crosses the network n + 1 times; 2.05 and 4.51 ms look as if the answer came "
        "back up the chain.",
        plots=("craq-figure-9.png",),
        data={"medians_ms": ours},
    )


def _latency_live(lab: Lab) -> Measurement:
    alone = lab.live(LIVE_PLAN, "workload.writers=0", "concurrency=3")
    three, six = lab.live(LIVE_PLAN), lab.live(LIVE_PLAN, "nodes=6")
    beside = answered(three, "read", LIVE_WINDOW)
    calls = {
        CLEAN: answered(alone, "read", LIVE_WINDOW),
        DIRTY: [c for c in beside if c.completion and c.completion.node == "n1"],
        WRITE3: answered(three, "write", LIVE_WINDOW),
        WRITE6: answered(six, "write", LIVE_WINDOW),
    }
    ours = {kind: median_ms(group) for kind, group in calls.items()}
    return Measurement(
        paper="medians: " + _in_words(PAPER_MS),
        ours="medians: " + _in_words(ours),
        how=LIVE,
        holds=_are_in_order(ours, calls),
        note="Clean are the reads of a run without writes; dirty, those that the head "
        "answered while three clients wrote the object without a pause, so that it hardly ever "
        "held a clean version. All processes share this machine and its disk, so only the order "
        "is to hold: a write waits for every node's fsync.",
        data={"medians_ms": ours},
    )


def _are_in_order(ours: dict[str, float], calls: dict[str, list[Call]]) -> bool:
    """The medians, each of enough operations to speak of one."""
    is_order = ours[CLEAN] < ours[DIRTY] < ours[WRITE3] < ours[WRITE6]
    return is_order and all(len(group) >= 20 for group in calls.values())


def reads_of(run: Run) -> tuple[list[Call], list[Call]]:
    """The reads that were answered at once, and those for which a node asked the tail."""
    queried = {(p.message.client, p.message.id) for p in run.trace.sent() if p.kind == "Query"}
    counts: dict[str, int] = {}
    dirty = set()
    for call in run.history.calls:  # a client numbers what it does
        client = f"c{call.invoke.process}"
        counts[client] = counts.get(client, 0) + 1
        if (client, counts[client]) in queried:
            dirty.add(call.invoke.index)
    reads = answered(run, "read", LATENCY_WINDOW)
    return (
        [call for call in reads if call.invoke.index not in dirty],
        [call for call in reads if call.invoke.index in dirty],
    )


def _in_words(medians: dict[str, float]) -> str:
    a, b, c, d = medians.values()
    return f"clean {a:.2f}, dirty {b:.2f}, write {c:.2f} ms (3 nodes), {d:.2f} ms (6)"


def _draw_latency(lab: Lab, calls: dict[str, list[Call]]) -> None:
    with plot.panels(lab.folder / "craq-figure-9.png") as (axes,):
        for kind, group in calls.items():
            lasted = sorted(
                (call.completion.time - call.invoke.time) / MS for call in group if call.completion
            )
            shares = [(i + 1) / len(lasted) for i in range(len(lasted))]
            axes.step(lasted, shares, where="post", color=LATENCY_COLOURS[kind], label=kind)
            axes.plot([PAPER_MS[kind]], [0.5], "o", mfc="none", ms=9, color=LATENCY_COLOURS[kind])
        axes.plot([], [], "o", mfc="none", ms=9, color=plot.GREY, label="the paper's medians")
        axes.set(xlim=(0, 5), ylim=(0, 1.02), xlabel="latency in ms", ylabel="share of operations")
        plot.title(axes, "Latency of few clients' operations")
        plot.legend(axes, "lower right")


# --- figures 10 to 12: what a lost node costs, reads and writes, until it is back

FAILURE = "craq-failure"
READERS, WRITERS = 30, 8  # at each node, and in all; as in the plan
LOST, BACK, END = 2, 4, 6  # seconds; as in the plan
BEFORE, WITHOUT, AFTER = (
    Window(1 * SECOND, LOST * SECOND),
    Window(LOST * SECOND + 800 * MS, BACK * SECOND),  # its readers have gone to others by then
    Window(BACK * SECOND + 500 * MS, END * SECOND),
)
COLOURS = (plot.BLUE, plot.GREEN, plot.PURPLE)


def _failure(lab: Lab) -> Measurement:
    middles = {n: _losing(lab, n, "n2") for n in LENGTHS}
    lost = {n: _cost(run, WITHOUT) for n, run in middles.items()}
    back = {n: _cost(run, AFTER) for n, run in middles.items()}
    places = {"head": _losing(lab, 3, "n1"), "middle": middles[3], "tail": _losing(lab, 3, "n3")}
    since = Window(LOST * SECOND, BACK * SECOND)
    waits = {place: longest_silence(run, "write", since) for place, run in places.items()}
    _draw_failure(lab, middles, places)
    return Measurement(
        paper="a lost node costs about 1/C of the reads until it rejoins; writes stall until it is "
        "detected",
        ours="reads lost in chains of 3, 5, 7: "
        + ", ".join(f"{share:.1%}" for share in lost.values())
        + " (1/C: 33.3 %, 20.0 %, 14.3 %), after its return "
        + ", ".join(f"{abs(share):.1%}" for share in back.values())
        + "; no write for "
        + ", ".join(f"{wait:,.0f} ms ({place})" for place, wait in waits.items()),
        how=SERVICE,
        holds=all(abs(share * n - 1) <= NEAR for n, share in lost.items())
        and all(abs(share) <= 0.02 for share in back.values())
        and all(500 <= wait <= 1200 for wait in waits.values()),
        note="A node is killed at 2 s, started again at 4 s, and joins as the tail. Costs are ten "
        "times those of figures 5 and 8, which changes no share. Clients whose node is gone wait "
        "for half a second, then ask another. A node is missed after 0.5 s without news, and left "
        "out when its lease of 0.6 s (and a tenth, and 50 ms) is surely over: so about 0.7 s, and "
        "at the head what its clients wait before they ask again. Until then reads have the time "
        "that writes took. What is to hold is the share, within 5 % of 1/C, and that writes are "
        "back after 0.5 to 1.2 s; the paper detects with times of its own.",
        plots=("craq-figure-10-12.png",),
        data={"reads_lost": lost, "reads_lost_after": back, "write_wait_ms": waits},
    )


def _losing(lab: Lab, n: int, node: str) -> Run:
    sets = (f"nodes={n}", f"concurrency={WRITERS + READERS * n}", f"nemesis.0.targets={node}")
    return lab.run(FAILURE, *sets, judged=False)


def _cost(run: Run, window: Window) -> float:
    """The share of reads that are missing in this window."""
    return 1 - per_second(run, "read", window) / per_second(run, "read", BEFORE)


def _draw_failure(lab: Lab, middles: dict[int, Run], places: dict[str, Run]) -> None:
    with plot.panels(lab.folder / "craq-figure-10-12.png", 2, width=960) as (left, right):
        for (n, run), colour in zip(middles.items(), COLOURS, strict=True):
            line = series(run, "read", 100 * MS, END * SECOND)
            left.plot(*zip(*line, strict=True), color=colour, label=f"CRAQ-{n}")
            whole = per_second(run, "read", BEFORE)
            left.hlines(whole * (n - 1) / n, LOST, BACK, color=colour, ls="--", lw=1)
        left.plot([], [], "--", color=plot.GREY, lw=1, label="less 1/C (the paper)")
        left.set(ylim=(0, 19_000), ylabel="reads a second")
        plot.title(left, "Reads while the middle n2 is gone (figure 10)")
        for (place, run), colour in zip(places.items(), COLOURS, strict=True):
            line = series(run, "write", 200 * MS, END * SECOND)
            right.plot(*zip(*line, strict=True), color=colour, label=f"the {place} is lost")
        right.set(ylim=(0, 190), ylabel="writes a second")
        plot.title(right, "Writes of a chain of 3 (figures 11 and 12)")
        for axes in (left, right):
            axes.axvspan(LOST, BACK, color=plot.BAND, lw=0, label="node down")
            axes.set(xlim=(0, END), xlabel="seconds")
            plot.legend(axes, "upper left" if axes is right else "upper right")


CLAIMS = (
    Claim(
        name="craq-figure-5",
        kind=FIGURE,
        source="CRAQ, figure 5",
        says="Reads grow with the length of a CRAQ chain, and not with that of a plain one; writes "
        "do not grow.",
        plans=(THROUGHPUT,),
        measure=_throughput,
    ),
    Claim(
        name="craq-figure-6-8",
        kind=FIGURE,
        source="CRAQ, figures 6 and 8",
        says="As writes to one object rise, reads fall from three times those of a plain chain "
        "towards twice: dirty reads cost the tail less than reads.",
        plans=(MIXED,),
        measure=_mixed,
    ),
    Claim(
        name="craq-figure-9",
        kind=FIGURE,
        source="CRAQ, figure 9",
        says="A clean read is faster than a dirty one, that than a write, and a write waits for "
        "the whole chain.",
        plans=(LATENCY,),
        measure=_latency,
    ),
    Claim(
        name="craq-figure-9-live",
        kind=FIGURE,
        source="CRAQ, figure 9",
        says="The same order with real processes.",
        plans=(LIVE_PLAN,),
        measure=_latency_live,
        live=True,
    ),
    Claim(
        name="craq-figure-10-12",
        kind=FIGURE,
        source="CRAQ, figures 10 to 12",
        says="A lost node costs its share of the reads until it rejoins, and writes stall until it "
        "is detected.",
        plans=(FAILURE,),
        measure=_failure,
    ),
)
