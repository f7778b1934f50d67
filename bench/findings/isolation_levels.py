"""What isolation real databases keep, by the names of their levels: writes docs/findings/isolation-levels.md.

python -m bench.findings.isolation_levels [--seconds 6] [--runs 1]
"""

from __future__ import annotations

import argparse
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.checker.transactions.isolation_levels import LEVELS, implied_levels
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec, Plan, Thresholds
from weaklink.harness.runner.run import run_plan

PAGE_PATH = Path(__file__).resolve().parents[2] / "docs" / "why" / "levels.md"
KILL_FAULT = ComponentSpec(
    "kill", {"targets": "one", "at": "2s", "duration": "500ms", "every": "3s"}
)
SNAPSHOT_SETTINGS = {"innodb_snapshot_isolation": True}
PAGE_HEADER = """# What isolation real databases keep

Nine clients append to lists and read them, in transactions, at all nodes that take writes.

- *Asked for* is what [we ask](../reference/isolation-levels.md) of a database's level. Galera's \
`serializable` allows write skew between nodes, so it is asked for snapshot isolation.
- *Held* is the strongest level that no run broke: without faults, and while nodes are killed. \
Bold: less than was asked for.
- *Seen* are the [anomalies](../reference/isolation-levels.md#anomalies) that rule out the levels above it.

Written by `python -m bench.findings.isolation_levels --runs {runs} --seconds {seconds}` on {day}.

| database | its level | asked for | held | held with kills | seen |
|---|---|---|---|---|---|
"""


class IsolationCase(Struct, frozen=True):
    """A database at one of its levels, and what is asked of that."""

    database: str
    nodes: int
    isolation: str
    expected_level: str
    settings: Mapping[str, Any] = {}


CASES = (
    IsolationCase("postgres", 1, "read committed", "read committed"),
    IsolationCase("postgres", 1, "repeatable read", "snapshot isolation"),
    IsolationCase("postgres", 1, "serializable", "serializable"),
    IsolationCase("galera", 3, "read uncommitted", "read uncommitted"),
    IsolationCase("galera", 3, "read committed", "read committed"),
    IsolationCase("galera", 3, "repeatable read", "read committed"),
    IsolationCase("galera", 3, "repeatable read", "snapshot isolation", SNAPSHOT_SETTINGS),
    IsolationCase("galera", 3, "serializable", "snapshot isolation", SNAPSHOT_SETTINGS),
)


def main() -> None:
    """Run every case, and write the page."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=int, default=6)
    parser.add_argument("--runs", type=int, default=1)
    args = parser.parse_args()
    rows = []
    for case in CASES:
        rows.append(_measure_row(case, args.runs, args.seconds))
        print(rows[-1], flush=True)
    header = PAGE_HEADER.format(runs=args.runs, seconds=args.seconds, day=datetime.now(UTC).date())
    PAGE_PATH.write_text(header + "\n".join(rows) + "\n")


def _measure_row(case: IsolationCase, runs: int, seconds: int) -> str:
    strongest_levels, anomalies = [], set[str]()
    for nemesis in ((), (KILL_FAULT,)):
        results = [_run_case(case, nemesis, seed, seconds) for seed in range(1, runs + 1)]
        strongest_levels.append(_format_strongest_level(case, results))
        anomalies |= {name for data in results for name in data["names"]}
    settings = ", ".join(f"`{name}`" for name in case.settings)
    level = f"{case.isolation}{f', {settings}' if settings else ''}"
    cells = (
        case.database,
        level,
        case.expected_level,
        *strongest_levels,
        ", ".join(sorted(anomalies)),
    )
    return f"| {' | '.join(cells)} |"


def _run_case(
    case: IsolationCase, nemesis: Sequence[ComponentSpec], seed: int, seconds: int
) -> Mapping[str, Any]:
    """What the checker `transactions` says of one run."""
    plan = Plan(
        name=f"levels-{case.database}",
        system=ComponentSpec(
            case.database, {"isolation": case.isolation, "settings": case.settings}
        ),
        workload=ComponentSpec("append", {"keys": 4}),
        driver=DriverMode.LIVE,
        nodes=case.nodes,
        nemesis=tuple(nemesis),
        time_limit=seconds * SECOND,
        recovery_time=2 * SECOND,
        concurrency=9,
        seed=seed,
        thresholds=Thresholds(min_ok_ops_during_faults=0),
    )
    result = run_plan(plan)
    return result.results["transactions"].data


def _format_strongest_level(case: IsolationCase, results: Sequence[Mapping[str, Any]]) -> str:
    """The strongest level that held in every run; in bold where what was asked for did not."""
    satisfied = [
        level
        for level in LEVELS
        if all(data["models"].get(level.name) == Verdict.VALID for data in results)
    ]
    weaker_levels = {weaker for level in satisfied for weaker in implied_levels(level)[1:]}
    strongest = next((level.name for level in satisfied if level not in weaker_levels), "none")
    is_violated = any(
        data["models"].get(case.expected_level) == Verdict.INVALID for data in results
    )
    return f"**{strongest}**" if is_violated else strongest


if __name__ == "__main__":
    main()
