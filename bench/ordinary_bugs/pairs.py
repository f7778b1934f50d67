"""Measure whether accepting one defect of gostore hides a second.

A project searches with a FIRST defect, and accepts its failures. Later nights with that defect
should be green, and a night with another defect as well should be red. Each night is one `chaos`
test of a new build.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from random import Random

import click

from bench.ordinary_bugs.fixes import MAX_TIMING_CHANGE
from bench.ordinary_bugs.project import Project

# `cas-register` can show these. Each is paired with the next two, in a ring.
DEFECTS = ("d01", "d07", "d09", "d10", "d18")
PLAN = "plans/cas-register.yaml"
COLORS = {0: "green", 1: "red"}


def run_night(project: Project, modes: str, night: int, tests: int = 1) -> str:
    """Test new builds, and return the color of the last test."""
    rng = Random(f"{modes} {night}")
    for _ in range(tests):
        project.build(modes, MAX_TIMING_CHANGE ** rng.uniform(-1, 1))
        options = ("--seed", str(rng.randrange(10**6)), "--max-time", "1ms")
        exit_code = project.run("chaos", PLAN, *options, session=str(night)).exit_code
    return COLORS.get(exit_code, "unknown")


def measure(
    first: str, project: Project, tests: int, nights: int, accept_options: Sequence[str] = ()
) -> tuple[list[str], list[str]]:
    """Return the colors of the nights with only `first`, and of those with a second defect."""
    run_night(project, first, 0, tests)
    project.run("accept", PLAN, "--reason", first, *accept_options, session="0")
    alone = [run_night(project, first, night) for night in range(1, nights + 1)]
    click.echo(f"{first} alone: {', '.join(alone)}")
    paired = []
    for step in (1, 2):
        second = DEFECTS[(DEFECTS.index(first) + step) % len(DEFECTS)]
        paired.append(run_night(project, f"{first},{second}", nights + step))
        click.echo(f"  with {second}: {paired[-1]}")
    return alone, paired


@click.command(help=__doc__)
@click.argument("firsts", nargs=-1, metavar="[FIRST]...", type=click.Choice(DEFECTS))
@click.option("--tests", default=6, help="The number of tests whose failures are accepted.")
@click.option("--nights", default=4, help="The number of nights with each first defect alone.")
@click.option("--all-episodes", is_flag=True, help="Pass this option to `weaklink accept`.")
@click.option("--results-dir", type=Path, default="results/ordinary_pairs", help="A new directory.")
def main(
    firsts: tuple[str, ...], tests: int, nights: int, all_episodes: bool, results_dir: Path
) -> None:
    """Measure the named first defects, or else all, and print the totals."""
    accept_options = ["--all-episodes"] if all_episodes else []
    all_alone = []
    all_paired = []
    for first in firsts or DEFECTS:
        project = Project(results_dir.absolute() / first)
        alone, paired = measure(first, project, tests, nights, accept_options)
        all_alone += alone
        all_paired += paired
    click.echo(f"\nGreen with the first alone: {all_alone.count('green')} of {len(all_alone)}")
    click.echo(f"Red with a second: {all_paired.count('red')} of {len(all_paired)}")


if __name__ == "__main__":
    main()
