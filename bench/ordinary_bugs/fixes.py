"""Measure the way from a failed standard test of gostore to a verified fix, with default options.

For each DEFECT, such as d07, the test fails once. Rebuilds with other timers then keep the defect,
and a last one removes it. `weaklink verify` decides on each.
"""

from __future__ import annotations

import statistics
from collections import Counter
from pathlib import Path
from random import Random

import click

from bench.ordinary_bugs.project import SERVER, Project
from weaklink.harness.cli.commands.verify_findings import describe_rate
from weaklink.harness.search.failed_visits import load_failed_test
from weaklink.harness.search.verify_visits import list_checks

# Their descriptions suggest that they need no narrow window, and no particular winner of a vote.
DEFECTS = ("d01", "d07", "d09", "d10", "d15", "d16", "d17", "d18", "d19", "d20")
MAX_TIMING_CHANGE = 1.25
VERDICTS = {0: "FIXED", 1: "NOT FIXED", 125: "CANNOT TELL"}


def measure(defect: str, project: Project, rebuilds: int) -> tuple[float | None, Counter[str]]:
    """Return the seconds from the end of the test to FIXED, if any, and the rebuilds' verdicts."""
    (case,) = (case for case in SERVER.cases if case.name.startswith(defect))
    project.build(defect)
    failed = project.run("run", case.plan, "--seed", "1")
    test = load_failed_test(project.directory / "results" / "latest")
    if test is None:
        click.echo(f"{case.name}: the test did not fail")
        return None, Counter()
    repeat_s = failed.wall_s - test.duration_s
    rates = [
        f"{check.finding.symptom.name} in {describe_rate(check)} of {check.visit.label}"
        for check in list_checks(test)
    ]
    click.echo(f"{case.name}: {', '.join(rates)}; measured in {repeat_s:.0f} s")

    rng = Random(defect)
    verdicts = Counter[str]()
    for _ in range(rebuilds):
        project.build(defect, MAX_TIMING_CHANGE ** rng.uniform(-1, 1))
        verdicts[VERDICTS.get(project.run("verify", "latest").exit_code, "ERROR")] += 1
    click.echo(f"  rebuilds with the defect: {dict(verdicts)}")

    project.build("plain")
    fixed = project.run("verify", "latest")
    verdict = VERDICTS.get(fixed.exit_code, "ERROR")
    click.echo(f"  the fix: {verdict} in {fixed.wall_s:.0f} s")
    return (repeat_s + fixed.wall_s if verdict == "FIXED" else None), verdicts


@click.command(help=__doc__)
@click.argument("defects", nargs=-1, metavar="[DEFECT]...")
@click.option("--rebuilds", default=3, help="The number of rebuilds that keep each defect.")
@click.option("--results-dir", type=Path, default="results/ordinary_fixes", help="A new directory.")
def main(defects: tuple[str, ...], rebuilds: int, results_dir: Path) -> None:
    """Measure the named defects, or else the usual ten, and print the totals."""
    times = []
    verdicts = Counter[str]()
    for defect in defects or DEFECTS:
        project = Project(results_dir.absolute() / defect)
        time_s, rebuilt = measure(defect, project, rebuilds)
        times.append(time_s or float("inf"))
        verdicts += rebuilt
    click.echo(f"\nMedian time to FIXED, with the measuring: {statistics.median(times):.0f} s")
    click.echo(f"Rebuilds with a defect: {dict(verdicts)}")


if __name__ == "__main__":
    main()
