"""The figures of ZooKeeper (USENIX ATC 2010): throughput, and lost servers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from math import log

from weaklink.harness.base.durations import MS, SECOND
from weaklink.papers import plot
from weaklink.papers.lab import (
    FIGURE,
    SERVICE,
    Claim,
    Lab,
    Measurement,
    Run,
    Window,
    longest_silence,
    per_second,
    series,
)

# --- table 1 and figure 5: operations a second by the share of reads

THROUGHPUT = "zookeeper-throughput"
SIZES = (3, 5, 7, 9, 13)
SHARES = (0.0, 0.3, 0.6, 0.8, 0.9, 0.95, 1.0)
WINDOW = Window(120 * MS, 220 * MS)
READS = {3: 87_000, 5: 165_000, 7: 257_000, 9: 296_000, 13: 460_000}  # table 1: 100 % reads
WRITES = {3: 21_000, 5: 18_000, 7: 14_000, 9: 12_000, 13: 8_000}  # and none
ENDS_NEAR = 0.2
FIRST_PAIR, OWN_SHARES = (3, 5), (0.0, 0.5, 0.6, 0.7, 1.0)
SENDING = 7_800  # ns for an entry to a follower, as in the plan
CROSSING, CROSSING_NEAR = 0.6, 0.1
TICKS = (10, 30, 100, 300, 1000)
COLOURS = dict(zip(SIZES, (plot.RED, plot.ORANGE, plot.GREEN, plot.BLUE, plot.PURPLE), strict=True))
Curve = dict[float, float]  # operations a second by the share of reads


def _curve(lab: Lab, n: int, shares: Sequence[float] = SHARES, *sets: str) -> Curve:
    curve = {}
    for share in shares:
        run = lab.run(THROUGHPUT, f"nodes={n}", f"workload.read_ratio={share}", *sets, judged=False)
        curve[share] = per_second(run, "read", WINDOW) + per_second(run, "write", WINDOW)
    return curve


def _own_costs(n: int) -> tuple[str, ...]:
    """Overrides of the plan's costs by those that this ensemble's two end points alone give: a read
    takes a server n / READS, a write the leader 1 / WRITES, in which it sends n - 1 entries."""
    read = n * SECOND // READS[n]
    write = SECOND // WRITES[n] - (n - 1) * SENDING
    return (
        f"service_times.request/getdata={read}ns",
        f"service_times.request/setdata={write}ns",
        f"service_times.forward/setdata={write}ns",
    )


def _throughput(lab: Lab) -> Measurement:
    curves = {n: _curve(lab, n) for n in SIZES}
    own = {n: _curve(lab, n, OWN_SHARES, *_own_costs(n)) for n in FIRST_PAIR}
    reads = {n: curve[1.0] for n, curve in curves.items()}
    writes = {n: curve[0.0] for n, curve in curves.items()}
    met = [crossing(curves[a], curves[b]) for a, b in pairwise(SIZES)]
    first = crossing(*own.values())
    _draw_throughput(lab, curves, own)
    return Measurement(
        paper=f"100 % reads: {_k(READS)} a second; 0 %: {_k(WRITES)} (3/5/7/9/13 servers); the "
        "curves cross near 60 % reads",
        ours=f"100 % reads: {_k(reads)}; 0 %: {_k(writes)}; 3 and 5 servers cross at "
        f"{_percent(first)} with the costs of their own ends; with one line of costs for all, each "
        f"ensemble and the next at {', '.join(map(_percent, met))}",
        how=SERVICE,
        holds=_is_near(reads, READS)
        and _is_near(writes, WRITES)
        and all(reads[a] < reads[b] and writes[a] > writes[b] for a, b in pairwise(SIZES))
        and all(at is not None for at in met)
        and first is not None
        and abs(first - CROSSING) <= CROSSING_NEAR,
        note="What is to hold is the shape: each larger ensemble reads more and writes less than "
        "the one before, so that their curves cross once; the ends are within 20 % of table 1; and "
        "3 and 5 servers, the first that do, cross within 10 points of 60 % (that these are the "
        "ones that are meant is our reading). The costs are fitted to the ends (a read "
        "30 us, a write 18.9 + 7.8 N us at the leader), so that the ends are near is no finding. "
        "Where two curves cross hangs on small differences of the ends: the line says 42 us for a "
        "write to 3 servers where their 21,000 are 48, and its curves of 3 and 5 cross much later. "
        "So these two are also run with the costs that their own four ends give, and what is "
        "between the ends is the protocol's. Larger ensembles cross later, in either case.",
        plots=("zookeeper-figure-5.png",),
        data={
            "line": {str(n): {str(s): v for s, v in c.items()} for n, c in curves.items()},
            "own": {str(n): {str(s): v for s, v in c.items()} for n, c in own.items()},
        },
    )


def crossing(small: Curve, large: Curve) -> float | None:
    """The share of reads from which the larger ensemble does more; None where it never does, or
    falls back again."""
    shares = list(small)
    ahead = [log(large[share] / small[share]) for share in shares]
    turns = [i for i in range(1, len(shares)) if ahead[i - 1] < 0 <= ahead[i]]
    if len(turns) != 1 or ahead[-1] < 0:
        return None
    i = turns[0]
    before, after = -ahead[i - 1], ahead[i]
    return shares[i - 1] + (shares[i] - shares[i - 1]) * before / (before + after)


def _percent(share: float | None) -> str:
    return "none" if share is None else f"{share:.0%}"


def _is_near(ours: Mapping[int, float], paper: Mapping[int, float]) -> bool:
    return all(abs(ours[n] / paper[n] - 1) <= ENDS_NEAR for n in paper)


def _k(figures: Mapping[int, float]) -> str:
    return "/".join(f"{figure / 1000:.0f}k" for figure in figures.values())


def _draw_throughput(lab: Lab, curves: Mapping[int, Curve], own: Mapping[int, Curve]) -> None:
    with plot.panels(lab.folder / "zookeeper-figure-5.png", 2, width=960) as both:
        for axes in both:
            for n, curve in curves.items():
                shares = [100 * share for share in curve]
                line = [figure / 1000 for figure in curve.values()]
                axes.plot(shares, line, "o-", ms=4, color=COLOURS[n], label=f"{n} servers")
                ends = [WRITES[n] / 1000, READS[n] / 1000]
                axes.plot([0, 100], ends, "o", mfc="none", ms=9, color=COLOURS[n])
            axes.plot([], [], "o", mfc="none", ms=9, color=plot.GREY, label="the paper's table 1")
            axes.set_xlabel("share of reads in %")
            axes.set_ylabel("thousand operations a second")
            plot.legend(axes, "upper left")
        for n, curve in own.items():
            at = [100 * share for share in curve]
            thousands = [figure / 1000 for figure in curve.values()]
            both[1].plot(at, thousands, ":", lw=1.6, color=COLOURS[n])
        both[1].plot([], [], ":", color=plot.GREY, label="costs of their own ends")
        plot.legend(both[1], "upper left")
        plot.title(both[0], "Throughput of saturated servers")
        plot.title(both[1], "The same on a logarithmic scale")
        both[1].set(yscale="log", ylim=(6, 1500))
        both[1].set_yticks(TICKS, [str(tick) for tick in TICKS])
        both[1].minorticks_off()


# --- figure 8: throughput while a follower and then the leader are lost

FAILURE = "zookeeper-failure"
SERVERS = 5
FOLLOWER, LEADER, GONE, END = 1, 3, 1, 5  # seconds: when each is lost, for how long, and the end
BEFORE = Window(500 * MS, FOLLOWER * SECOND)
WITHOUT = Window(FOLLOWER * SECOND + 300 * MS, (FOLLOWER + GONE) * SECOND)
ELECTION = Window(LEADER * SECOND, LEADER * SECOND + 1 * SECOND)
LATER = Window(LEADER * SECOND + 300 * MS, (LEADER + GONE) * SECOND)
NEAR = 0.05  # of all operations
LONGEST_MS = 200


def _failure(lab: Lab) -> Measurement:
    run = lab.run(FAILURE, judged=False)
    whole = _all(run, BEFORE)
    lost = 1 - _all(run, WITHOUT) / whole
    share = per_second(run, "read", BEFORE) / whole / SERVERS
    silence = longest_silence(run, "write", ELECTION)
    _draw_failure(lab, run)
    return Measurement(
        paper="a lost follower costs about its share of the reads; a new leader is elected in less "
        "than 200 ms",
        ours=f"a lost follower costs {lost:.1%} of the throughput (its share of the reads was "
        f"{share:.1%}); after the leader's loss no write for {silence:.0f} ms, and then "
        f"{_all(run, LATER) / whole:.0%} of the throughput",
        how=SERVICE,
        holds=abs(lost - share) <= NEAR and silence < LONGEST_MS,
        note="Put in are the time after which a follower takes its leader for lost (80 to 160 ms "
        "at random), and costs that are four times those of figure 5, which changes no share. "
        "Clients look for another server, and stay there when theirs is back, so what the second "
        "loss costs comes on top of the first. The dip after each return is the leader's work for "
        "a server that lacks a second of the log. The paper has 30 % writes; with those our "
        "leader is busier than the servers with their reads, so here they are 10 %.",
        plots=("zookeeper-figure-8.png",),
        data={"lost": lost, "share": share, "silence_ms": silence},
    )


def _all(run: Run, window: Window) -> float:
    return per_second(run, "read", window) + per_second(run, "write", window)


def _draw_failure(lab: Lab, run: Run) -> None:
    with plot.panels(lab.folder / "zookeeper-figure-8.png", width=780) as (axes,):
        for f, colour in (("read", plot.BLUE), ("write", plot.RED)):
            line = series(run, f, 50 * MS, END * SECOND)
            axes.plot(*zip(*line, strict=True), color=colour, label=f"{f}s")
        share = per_second(run, "read", BEFORE) * (SERVERS - 1) / SERVERS
        axes.hlines(share, FOLLOWER, FOLLOWER + GONE, color=plot.BLUE, ls="--", lw=1)
        axes.plot([], [], "--", color=plot.GREY, lw=1, label="less a fifth (the paper)")
        top = axes.get_ylim()[1] * 1.35
        for begun, who in ((FOLLOWER, "a follower"), (LEADER, "the leader")):
            axes.axvspan(begun, begun + GONE, color=plot.BAND, lw=0)
            axes.text(begun + 0.05, top * 0.95, f"{who} is down", fontsize=8, color=plot.GREY)
        axes.set(xlim=(0, END), ylim=(0, top), xlabel="seconds", ylabel="operations a second")
        plot.title(axes, "Five saturated servers")
        plot.legend(axes, (0.49, 0.72))


CLAIMS = (
    Claim(
        name="zookeeper-figure-5",
        kind=FIGURE,
        source="ZooKeeper, table 1 and figure 5",
        says="Adding servers adds reads and takes writes, so with few reads the small ensembles do "
        "more, and with many the large ones.",
        plans=(THROUGHPUT,),
        measure=_throughput,
    ),
    Claim(
        name="zookeeper-figure-8",
        kind=FIGURE,
        source="ZooKeeper, figure 8",
        says="A lost follower costs its share of the reads, and a lost leader a short pause.",
        plans=(FAILURE,),
        measure=_failure,
    ),
)
