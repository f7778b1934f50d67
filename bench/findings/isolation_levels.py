"""What isolation real databases keep, by the names of their levels: writes docs/why/levels.md.

python -m bench.findings.isolation_levels [--seconds 6] [--runs 1]
"""

from __future__ import annotations

import argparse
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.checker.transactions.isolation_levels import LEVELS, implied
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.plan.schema import Named, Plan, Thresholds
from weaklink.harness.runner.run import run_plan

PAGE = Path(__file__).resolve().parents[2] / "docs" / "why" / "levels.md"
KILL = Named("kill", {"targets": "one", "at": "2s", "duration": "500ms", "every": "3s"})
SNAPSHOTS = {"innodb_snapshot_isolation": True}
HEAD = """# What isolation real databases keep

Nine clients append to lists and read them, in transactions, at all nodes that take writes.

- *Asked for* is what [we ask](../reference/isolation.md) of a database's level. Galera's \
`serializable` allows write skew between nodes, so it is asked for snapshot isolation.
- *Held* is the strongest level that no run broke: without faults, and while nodes are killed. \
Bold: less than was asked for.
- *Seen* are the [anomalies](../reference/isolation.md#anomalies) that rule out the levels above it.

Written by `python -m bench.findings.isolation_levels --runs {runs} --seconds {seconds}` on {day}.

| database | its level | asked for | held | held with kills | seen |
|---|---|---|---|---|---|
"""


class Case(Struct, frozen=True):
    """A database at one of its levels, and what is asked of that."""

    database: str
    nodes: int
    isolation: str
    asked: str
    settings: Mapping[str, Any] = {}


CASES = (
    Case("postgres", 1, "read committed", "read committed"),
    Case("postgres", 1, "repeatable read", "snapshot isolation"),
    Case("postgres", 1, "serializable", "serializable"),
    Case("galera", 3, "read uncommitted", "read uncommitted"),
    Case("galera", 3, "read committed", "read committed"),
    Case("galera", 3, "repeatable read", "read committed"),
    Case("galera", 3, "repeatable read", "snapshot isolation", SNAPSHOTS),
    Case("galera", 3, "serializable", "snapshot isolation", SNAPSHOTS),
)


def main() -> None:
    """Run every case, and write the page."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=int, default=6)
    parser.add_argument("--runs", type=int, default=1)
    options = parser.parse_args()
    rows = []
    for case in CASES:
        rows.append(_row(case, options.runs, options.seconds))
        print(rows[-1], flush=True)
    head = HEAD.format(runs=options.runs, seconds=options.seconds, day=datetime.now(UTC).date())
    PAGE.write_text(head + "\n".join(rows) + "\n")


def _row(case: Case, runs: int, seconds: int) -> str:
    held, seen = [], set[str]()
    for nemesis in ((), (KILL,)):
        results = [_judged(case, nemesis, seed, seconds) for seed in range(1, runs + 1)]
        held.append(_strongest(case, results))
        seen |= {name for data in results for name in data["names"]}
    settings = ", ".join(f"`{name}`" for name in case.settings)
    level = f"{case.isolation}{f', {settings}' if settings else ''}"
    cells = (case.database, level, case.asked, *held, ", ".join(sorted(seen)))
    return f"| {' | '.join(cells)} |"


def _judged(case: Case, nemesis: Sequence[Named], seed: int, seconds: int) -> Mapping[str, Any]:
    """What the checker `transactions` says of one run."""
    plan = Plan(
        name=f"levels-{case.database}",
        system=Named(case.database, {"isolation": case.isolation, "settings": case.settings}),
        workload=Named("append", {"keys": 4}),
        driver=DriverMode.LIVE,
        nodes=case.nodes,
        nemesis=tuple(nemesis),
        time_limit=seconds * SECOND,
        recovery_time=2 * SECOND,
        concurrency=9,
        seed=seed,
        thresholds=Thresholds(min_ok_ops_during_faults=0),
    )
    came = run_plan(plan)
    return came.results["transactions"].data


def _strongest(case: Case, found: Sequence[Mapping[str, Any]]) -> str:
    """The strongest level that held in every run; in bold where what was asked for did not."""
    held = [
        one
        for one in LEVELS
        if all(data["models"].get(one.name) == Verdict.VALID for data in found)
    ]
    below = {weaker for one in held for weaker in implied(one)[1:]}
    strongest = next((one.name for one in held if one not in below), "none")
    is_broken = any(data["models"].get(case.asked) == Verdict.INVALID for data in found)
    return f"**{strongest}**" if is_broken else strongest


if __name__ == "__main__":
    main()
