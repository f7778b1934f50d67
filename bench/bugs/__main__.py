"""The command line of `python -m bench.bugs`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import click

from weaklink.harness.cli.definitions.shared import (
    CONTEXT_SETTINGS,
    define_command,
    results_dir_option,
)
from weaklink.harness.cli.help_format import argument
from weaklink.harness.cli.invocation import run_app

PROGRAM_NAME = "python -m bench.bugs"


@define_command(
    f"{PROGRAM_NAME} raft vote-not-persisted",
    f"{PROGRAM_NAME} craq --fuzz --black-box --control-runs 100",
    context_settings=CONTEXT_SETTINGS,
)
@argument("system", metavar="SYSTEM", help="craq, raft or zookeeper.")
@argument("names", nargs=-1, metavar="[BUG]...", help="The bugs to search for. Default: all.")
@click.option(
    "--seeds", default=300, metavar="INTEGER", help="Runs after which a bug counts as missed."
)
@click.option(
    "--control-runs",
    default=0,
    metavar="INTEGER",
    help="Total runs of the unmodified system and its correct variants, to detect false positives.",
)
@click.option("--jobs", default=2, metavar="INTEGER", help="Number of worker processes.")
@click.option("--table", type=Path, metavar="FILE", help="Write the results as a Markdown table.")
@click.option(
    "--fuzz", is_flag=True, help="Use generated plans instead of those written for each bug."
)
@click.option("--first-seed", default=0, metavar="INTEGER", help="The first seed for --fuzz.")
@click.option(
    "--black-box", is_flag=True, help="Disable the invariants that inspect the nodes' state."
)
@click.option("--list", "list_", is_flag=True, help="List the bugs and exit.")
@results_dir_option
def search_bugs(
    system: str,
    names: tuple[str, ...],
    seeds: int,
    control_runs: int,
    jobs: int,
    table: Path | None,
    fuzz: bool,
    first_seed: int,
    black_box: bool,
    list_: bool,
    results_dir: Path,
) -> int:
    """Measure how quickly the simulator detects the seeded bugs of a bundled system.

    Each search runs plans with consecutive seeds until a checker detects the bug. The table shows
    the median number of runs over ten searches, or over three for a bug that is slow to detect.
    Progress is saved, so an interrupted command can be resumed.
    """
    from bench.bugs import cli

    if list_:
        return cli.list_bugs(system)
    return cli.run_bug_search(
        system,
        names,
        seeds=seeds,
        control_runs=control_runs,
        jobs=jobs,
        results=results_dir,
        table_path=table,
        fuzz=fuzz,
        first_seed=first_seed,
        black_box=black_box,
    )


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    return run_app(search_bugs, PROGRAM_NAME, arguments)


if __name__ == "__main__":
    raise SystemExit(main())
