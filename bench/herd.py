"""The herd effect: messages until n clients have each had a lock, or incremented a counter, once.

    python bench/herd.py                    # n = 10, 30, 100
    python bench/herd.py --all              # 300 and 1000 too: some minutes
    python bench/herd.py --only counter     # or simple, or scalable
    python bench/herd.py --draw             # only draws what was counted before
    python bench/herd.py --race             # counters whose clients do not think, seed by seed

The recipes run as they are against simulated servers. Counted are the clients' requests and the
watch events (docs/why/herd.md), which the checker `messages` compares with 1.5 n^2 + 0.5 n and
6 n - 3; the counter's clients, which keep step here, with n^2 + n. Figures go to
results/herd/counts.json, the picture to results/herd/herd.png and, once all five n are counted, to
docs/why/herd.png.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from weaklink.checker.recipes.herd import messages, most
from weaklink.papers import lock, plot
from weaklink.papers.lab import ROOT, Lab

RESULTS = ROOT / "results" / "herd"
LAB = Lab(RESULTS, RESULTS)
KINDS = ("simple", "counter", "scalable")
FORMULAS = {**lock.FORMULAS, "counter": "n² + n"}
COLOURS = {**lock.COLOURS, "counter": plot.PURPLE}
FEW, ALL = (10, 30, 100), lock.SIZES
PLACES = {  # of the figures, beside their points
    "simple": ((-8, 8), "right"),
    "counter": ((10, -3.5), "left"),
    "scalable": ((8, -12), "left"),
}
RACES = 20  # seeds
PATIENT = (  # a thousand clients' requests take their time, and disks do not count
    *("time_limit=2h", "system.timeout=60s", "workload.session=600s"),
    *("options.check_every=1000000", "options.fsync=1us"),
)


def expected(kind: str, n: int) -> int:
    """What the formula says."""
    return most(n) if kind == "counter" else messages(kind, n)


def increments(n: int, think: float, seed: int = 1) -> dict[str, Any]:
    """The figures of n clients that increment a counter, and `think` so many seconds between read
    and write."""
    nodes = 3 if n < lock.MANY else 1
    sets = (f"concurrency={n}", f"nodes={nodes}", f"workload.think={think}s", *PATIENT)
    run = LAB.run("recipes/counter-herd", *sets, seed=seed)
    assert not run.violated, run.violated
    judged = run.judged["retries"]
    figures = {"messages": judged.data["requests"], **judged.data}
    return {"kind": "counter", "verdict": judged.verdict, **figures}


def draw(counts: Sequence[dict[str, Any]], path: Path) -> None:
    """All three and their formulas, on two logarithmic axes."""
    with plot.panels(path) as (axes,):
        for kind in KINDS:
            points = sorted((c["n"], c["messages"]) for c in counts if c["kind"] == kind)
            if not points:
                continue
            line = range(5, 2001, 5)
            axes.plot(line, [expected(kind, n) for n in line], color=COLOURS[kind], lw=1.2)
            name = kind if kind == "counter" else f"{kind} lock"
            label = f"{name}, counted; the line is {FORMULAS[kind]}"
            axes.plot(*zip(*points, strict=True), "o", color=COLOURS[kind], ms=6, label=label)
            place, side = PLACES[kind]
            for n, count in points:
                axes.annotate(
                    f"{count:,}", (n, count), xytext=place, textcoords="offset points", ha=side
                )
        axes.set(xscale="log", yscale="log", xlim=(5, 2000), ylim=(10, 10_000_000))
        axes.set_xticks(ALL, [f"{n:,}" for n in ALL])
        plot.plain_numbers(axes.yaxis)
        axes.minorticks_off()
        axes.set_xlabel("clients that want the lock, or increment, at the same time")
        axes.set_ylabel("requests and watch events until all are done")
        plot.title(axes, "The herd effect")
        plot.legend(axes, "upper left")


def race(sizes: Sequence[int]) -> None:
    """Prints for each n the fewest, the middle and the most requests of counters whose clients
    write as soon as they have read."""
    for n in sizes:
        low, *others, high = sorted(increments(n, 0, seed)["messages"] for seed in range(RACES))
        print(json.dumps({"n": n, "low": low, "mid": others[RACES // 2 - 1], "high": high}))


def main() -> None:
    """Prints a JSON line for each count, and raises where one is not as the formula says."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("n", nargs="*", type=int)
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--only", choices=KINDS)
    parser.add_argument("--draw", action="store_true")
    parser.add_argument("--race", action="store_true")
    options = parser.parse_args()
    RESULTS.mkdir(parents=True, exist_ok=True)
    if options.race:
        race(options.n or FEW)
        return
    path = RESULTS / "counts.json"
    counts = json.loads(path.read_text()) if path.exists() else {}
    for n in () if options.draw else options.n or (ALL if options.all else FEW):
        for kind in KINDS if options.only is None else (options.only,):
            # Whoever thinks gives all others the time to come as far.
            figures = (
                increments(n, 0.2 + n / 250) if kind == "counter" else lock.counted(LAB, kind, n)
            )
            counts[f"{kind} {n}"] = figures
            print(json.dumps(figures), flush=True)
            path.write_text(json.dumps(counts, indent=1))
            assert figures["verdict"] == "valid", figures
            assert figures["messages"] == expected(kind, n), figures
    draw(list(counts.values()), RESULTS / "herd.png")
    if all(f"{kind} {n}" in counts for kind in KINDS for n in ALL):
        draw(list(counts.values()), ROOT / "docs" / "why" / "herd.png")


if __name__ == "__main__":
    main()
