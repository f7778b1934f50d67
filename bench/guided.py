"""Does a search find planted bugs sooner if it varies the plans that brought something new?

    python bench/guided.py raft:replaced-entries-return [--seeds 10] [--most 100]

Each bug is hunted from outside, from several first seeds, in two ways. *Afresh* is `weaklink
explore`. *Varied* keeps each plan that met a new situation (harness.situations), and every other
run is one of those with a small change (as in Mallory: Meng and others, CCS 2023). The table has
the median of the runs until the bug showed. docs/why/search.md has the bugs to try.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from datetime import datetime
from random import Random
from statistics import median

from msgspec.structs import replace

from weaklink.bugs import hunts
from weaklink.harness import build
from weaklink.harness.commands import load
from weaklink.harness.exit_code import EXIT_WRONG
from weaklink.harness.explore import drawn, promising
from weaklink.harness.plan.model import Plan
from weaklink.harness.run import run_plan
from weaklink.harness.situations import Situation

APART = 10_000  # seeds between two hunts


def varied(plan: Plan, other: Plan, rng: Random) -> Plan:
    """The plan with the seed of another that was drawn from the same one, and with one thing more:
    a fault of the other's, beside or in place of its own, or the other's settings."""
    theirs = rng.choice(other.nemesis)
    changes = (
        replace(plan, nemesis=(*plan.nemesis, theirs)),
        replace(plan, nemesis=(*rng.sample(plan.nemesis, len(plan.nemesis) - 1), theirs)),
        replace(plan, tune={**plan.tune, **other.tune}),
    )
    changed = rng.choice(changes)
    return replace(plan if build.validate(changed, to_run=True) else changed, seed=other.seed)


def runs_until(plans: Sequence[Plan], first: int, most: int, *, varies: bool) -> int:
    """How many runs it takes until one is invalid; `most` + 1 where none is."""
    rng, seen, seed = Random(first), set[Situation](), first
    kept: list[tuple[Plan, int]] = []  # each with the place of the plan that it was drawn from
    weights: list[int] = []  # how many new situations each brought
    for run in range(1, most + 1):
        if varies and kept and run % 2 == 0:
            ((at, (plan, place)),) = rng.choices([*enumerate(kept)], weights)
            weights[at] = max(1, weights[at] // 2)
            plan = varied(plan, drawn([plans[place]], rng.randrange(1 << 30)), rng)
        else:
            plan, place, seed = drawn(plans, seed), seed % len(plans), seed + 1
        came = run_plan(plan, results=None, started=datetime.now().astimezone())
        if came.exit == EXIT_WRONG:
            return run
        if new := came.situations - seen:
            seen |= new
            kept.append((plan, place))
            weights.append(len(new))
    return most + 1


def main() -> None:
    """Print a line for each bug."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bugs", nargs="*", metavar="SYSTEM:BUG")
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--most", type=int, default=100)
    asked = parser.parse_args()
    for system, bug in (one.split(":") for one in asked.bugs):
        files = [str(path) for path in sorted(load.of_system(system, [load.BUNDLED]))]
        plain = promising(load.load_all(files, load.Flags(driver="sim")))
        plans = [hunts.from_outside(hunts.with_bug(plan, "system", bug, {})) for plan in plain]
        plans = [plan for plan in plans if not build.validate(plan, to_run=True)]
        for varies in (False, True):
            firsts = range(APART, (asked.seeds + 1) * APART, APART)
            runs = [runs_until(plans, first, asked.most, varies=varies) for first in firsts]
            way = "varied" if varies else "afresh"
            print(f"{bug:<28} {way}  median {median(runs):>5g}  {sorted(runs)}", flush=True)


if __name__ == "__main__":
    main()
