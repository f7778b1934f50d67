"""Chains and majorities side by side: messages a write, a slow node, and one workload on all."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from fractions import Fraction
from typing import Any

from weaklink.harness.base.durations import SECOND
from weaklink.papers import plot
from weaklink.papers.lab import (
    COUNT,
    FIGURE,
    SERVICE,
    Claim,
    Lab,
    Measurement,
    Run,
    Window,
    listed,
    median_ms,
    per_second,
)
from weaklink.papers.traffic import Traffic, measured

# --- messages

SIZES = (3, 5, 7, 9)
PLANS = {
    "Raft": "messages-raft",
    "ZooKeeper-like": "messages-zookeeper",
    "chain": "messages-chain",
    "CRAQ": "messages-craq",
}
COLOURS = {
    "Raft": plot.BLUE,
    "ZooKeeper-like": plot.GREEN,
    "chain": plot.RED,
    "CRAQ": plot.ORANGE,
}
# Of two lines that lie on one another both are seen: one is wide, one dashed on top of it.
_WIDE = {"marker": "o", "ms": 9, "lw": 5, "alpha": 0.45}
_DASHED = {"marker": "x", "ls": "--", "lw": 1.3, "zorder": 4}
OVER: dict[str, dict[str, Any]] = {
    "Raft": _WIDE,
    "ZooKeeper-like": _DASHED,
    "chain": _WIDE,
    "CRAQ": _DASHED,
}


def _messages(lab: Lab) -> Measurement:
    counts = {
        (name, n): measured(lab, plan, f"nodes={n}") for name, plan in PLANS.items() for n in SIZES
    }
    leader = [counts["Raft", n].most("Append", "Committed") for n in SIZES]
    head = [counts["chain", n].of("n1") for n in SIZES]
    most = [counts["chain", n].most() for n in SIZES]
    loads = {(name, n): count.busiest()[1] for (name, n), count in counts.items()}
    raft, chain = (listed(loads[name, n] for n in SIZES) for name in ("Raft", "chain"))
    _draw_messages(lab, loads, leader, head)
    return Measurement(
        paper="a Raft leader sends 2(N−1) messages a write, a chain node at most 2",
        ours=f"N = {listed(SIZES)}: Raft leader {listed(leader)}, chain head {listed(head)}, a "
        f"chain node at most {listed(most)}; sent and received by the busiest node: Raft "
        f"{raft}, chain {chain}",
        how=COUNT,
        holds=leader == [2 * (n - 1) for n in SIZES]
        and all(count == 1 for count in head)
        and all(count <= 2 for count in most),
        note="One client, one write after the other, over 16 s of a run; heartbeats, leases and "
        "sessions are left out. The leader sends each follower the entry and, once, that it is "
        "committed; a chain node sends the update on and the acknowledgement back (the tail: the "
        "answer). What the client and a follower that passes its request on send comes on top: "
        f"all messages of a write with N = 3: Raft {counts['Raft', 3].all}, ZooKeeper-like "
        f"{counts['ZooKeeper-like', 3].all}, chain {counts['chain', 3].all}.",
        plots=("messages.png",),
        data={f"{name} {n}": _plain(count) for (name, n), count in counts.items()},
    )


def _plain(traffic: Traffic) -> dict[str, str]:
    return {f"{node} {kind}": str(n) for (node, kind), n in sorted(traffic.sent.items())}


def _draw_messages(
    lab: Lab,
    loads: Mapping[tuple[str, int], Fraction],
    leader: Sequence[Fraction],
    head: Sequence[Fraction],
) -> None:
    with plot.panels(lab.folder / "messages.png", 2, width=800, height=330) as (sent, load):
        fine = range(2, 11)
        sent.plot(fine, [2 * (n - 1) for n in fine], "--", color=plot.BLUE, lw=0.8)
        sent.plot(fine, [1 for _ in fine], "--", color=plot.RED, lw=0.8)
        for name, points, colour in (
            ("Raft leader (dashed: 2(N−1))", leader, plot.BLUE),
            ("chain head (dashed: 1)", head, plot.RED),
        ):
            sent.plot(SIZES, [float(m) for m in points], "o", color=colour, label=name)
        for name, colour in COLOURS.items():
            line = [float(loads[name, n]) for n in SIZES]
            load.plot(SIZES, line, color=colour, label=name, **OVER[name])
        for axes, what in (
            (sent, "sent for a write"),
            (load, "sent and received for a write"),
        ):
            axes.set(xlim=(2, 10), ylim=(0, 30 if axes is load else 20))
            axes.set_xticks(SIZES)
            axes.set_yticks(range(0, 31 if axes is load else 21, 5))
            axes.set_xlabel("nodes, N")
            axes.set_ylabel("messages")
            plot.title(axes, what.capitalize() + ("" if axes is sent else ", busiest node"))
            plot.legend(axes, "upper left")


# --- one node ten times slower

SLOW = {  # the plan, and the node that is slow in it
    "chain": ("slow-node-chain", "n2"),
    "CRAQ": ("slow-node-craq", "n2"),
    "Raft": ("slow-node-raft", "n3"),
    "ZooKeeper-like": ("slow-node-zookeeper", "n3"),
}
FACTORS = (1, 2, 5, 10, 20)
COST_MS = 1.0  # of each message along the way, as the plans have it


def _slow_node(lab: Lab) -> Measurement:
    took = {
        (name, times): _write_ms(lab.run(plan, f"service_times.nodes.{node}={times}"))
        for name, (plan, node) in SLOW.items()
        for times in FACTORS
    }
    _draw_slow(lab, took)
    rise = {name: took[name, 10] - took[name, 1] for name in SLOW}
    return Measurement(
        paper="with one node ten times slower a chain's write latency grows by that node; a "
        "majority's does not",
        ours="median write, all alike → one of three ten times slower: "
        + "; ".join(f"{name} {took[name, 1]:.2f} → {took[name, 10]:.2f} ms" for name in SLOW),
        how=SERVICE,
        holds=all(abs(rise[name] - 9 * COST_MS) < 0.01 for name in ("chain", "CRAQ"))
        and all(abs(rise[name]) < 0.01 for name in ("Raft", "ZooKeeper-like")),
        note="Each update (append) costs a node 1 ms, and so many times as much the chain's "
        "middle, or a follower that is not the client's; a message takes 0.2 ms. The numbers are "
        "chosen, not fitted to anything. The chain grows by exactly what the slow node's work "
        "grows, 9 ms.",
        plots=("slow-node.png",),
        data={f"{name} x{times}": ms for (name, times), ms in took.items()},
    )


def _write_ms(run: Run) -> float:
    assert not run.violated, run.violated
    return median_ms(run.ok("write", since=2 * SECOND, until=run.plan.time_limit))


def _draw_slow(lab: Lab, took: Mapping[tuple[str, int], float]) -> None:
    with plot.panels(lab.folder / "slow-node.png", width=560, height=330) as (axes,):
        for name in SLOW:
            line = [took[name, times] for times in FACTORS]
            axes.plot(FACTORS, line, color=COLOURS[name], label=name, **OVER[name])
        axes.set(xlim=(0, 21), ylim=(0, 26))
        axes.set_xticks(FACTORS)
        axes.set_xlabel("one of three nodes takes so many times as long for everything")
        axes.set_ylabel("a write takes, ms (median)")
        plot.title(axes, "A slow node in a chain and in a majority")
        plot.legend(axes, "upper left")


# --- CRAQ, Raft's key-value store and the ZooKeeper-like service with sync reads, one workload

THREE = {
    "CRAQ": "three-craq",
    "Raft": "three-raft",
    "ZooKeeper-like, sync": "three-zookeeper",
}
THREE_COLOURS = dict(zip(THREE, (plot.ORANGE, plot.BLUE, plot.GREEN), strict=True))
COUNTED = {  # the plan that counts its messages, and the change that makes its reads linearizable
    "CRAQ": ("messages-craq", ()),
    "Raft": ("messages-raft", ()),
    "ZooKeeper-like, sync": ("messages-zookeeper", ("workload.read_mode=sync",)),
}
READ_SHARES = (100, 90, 50, 10, 0)  # per cent of reads
ALONE = ("concurrency=1", "rate=50", "workload.keys=1", "workload.read_ratio=0.5")
MANY = 90  # of these the text speaks


def _three(lab: Lab) -> Measurement:
    messages = {
        (name, f): measured(lab, plan, *sets, f"workload.read_ratio={share}")
        for name, (plan, sets) in COUNTED.items()
        for f, share in (("read", 1), ("write", 0))
    }
    runs = {
        (name, share): lab.run(plan, f"workload.read_ratio={share / 100}")
        for name, plan in THREE.items()
        for share in READ_SHARES
    }
    rates = {key: _rate(run) for key, run in runs.items()}
    alone = {
        (name, f): _alone(lab.run(plan, *ALONE, judged=False), f)
        for name, plan in THREE.items()
        for f in ("read", "write")
    }
    _draw_three(lab, rates)
    ahead = [
        rates["CRAQ", share] / max(rates[name, share] for name in list(THREE)[1:])
        for share in READ_SHARES
        if share >= 50
    ]
    return Measurement(
        paper="(no figure: the same workload on the three, all reads linearizable)",
        ours="; ".join(_in_words(name, messages, alone, rates) for name in THREE),
        how=SERVICE,
        holds=all(run.verdict("linearizable") == "valid" for run in runs.values())
        and min(ahead) > 1
        and messages["CRAQ", "read"].all < messages["Raft", "read"].all,
        note="Three nodes. Messages an operation, counted, of a client that asks a node which is "
        "not the leader; what an operation takes alone, read / write; operations a second of 30 "
        f"clients with {MANY} % reads. Handling any message costs a node 0.5 ms and a message "
        "takes 2 ms: chosen, so the operations a second are not the systems' own, but who is ahead "
        "and by how much is what their messages make of it. The row holds if every history is "
        "linearizable and CRAQ is ahead with half reads or more.",
        plots=("three-systems.png",),
        data={f"{name} {share} % reads": rate for (name, share), rate in rates.items()},
    )


def _in_words(
    name: str,
    messages: Mapping[tuple[str, str], Traffic],
    alone: Mapping[tuple[str, str], float],
    rates: Mapping[tuple[str, int], float],
) -> str:
    return (
        f"{name}: a read {messages[name, 'read'].all} messages, a write "
        f"{messages[name, 'write'].all}; alone {alone[name, 'read']:.2f} / "
        f"{alone[name, 'write']:.2f} ms; {rates[name, MANY]:,.0f} a second"
    )


def _rate(run: Run) -> float:
    """Operations a second, once the cluster has settled."""
    assert not run.violated, run.violated
    return per_second(run, "", Window(SECOND, run.plan.time_limit))


def _alone(run: Run, f: str) -> float:
    return median_ms(run.ok(f, since=SECOND, until=run.plan.time_limit))


def _draw_three(lab: Lab, rates: Mapping[tuple[str, int], float]) -> None:
    with plot.panels(lab.folder / "three-systems.png", width=640, height=340) as (axes,):
        for i, (name, colour) in enumerate(THREE_COLOURS.items()):
            at = [j + 0.27 * (i - 1) for j in range(len(READ_SHARES))]
            heights = [rates[name, share] for share in READ_SHARES]
            axes.bar(at, heights, 0.25, color=colour, label=name)
            for x, height in zip(at, heights, strict=True):
                axes.annotate(f"{height:,.0f}", (x, height), ha="center", va="bottom", fontsize=7.5)
        axes.set_xticks(range(len(READ_SHARES)), [f"{share} %" for share in READ_SHARES])
        axes.set_xlabel("reads, of all operations")
        axes.set_ylabel("operations a second")
        plot.title(axes, "Three nodes, 30 clients, 0.5 ms a message")
        plot.legend(axes, "upper right")


CLAIMS = (
    Claim(
        "messages",
        FIGURE,
        "lectures 8; Raft vs chain",
        "What a write costs a Raft leader and a chain's nodes in messages.",
        tuple(PLANS.values()),
        _messages,
    ),
    Claim(
        "slow-node",
        FIGURE,
        "lectures 13; Raft vs chain",
        "One node that works ten times slower, in a chain and in a majority.",
        tuple(plan for plan, _ in SLOW.values()),
        _slow_node,
    ),
    Claim(
        "three-systems",
        FIGURE,
        "lectures; CRAQ, Raft and ZooKeeper side by side",
        "CRAQ, Raft's store and the ZooKeeper-like service with sync reads on one workload.",
        (*THREE.values(), *(plan for plan, _ in COUNTED.values())),
        _three,
    ),
)
