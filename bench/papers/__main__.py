"""The command line of `python -m bench.papers`."""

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

PROGRAM_NAME = "python -m bench.papers"


@define_command(
    f"{PROGRAM_NAME} cr-latency",
    f"{PROGRAM_NAME} --no-live --table claims.md",
    context_settings=CONTEXT_SETTINGS,
)
@argument("names", nargs=-1, metavar="[CLAIM]...", help="The claims to measure. Default: all.")
@click.option(
    "--live/--no-live", default=True, help="Include experiments that start real processes."
)
@click.option("--jobs", default=2, metavar="INTEGER", help="Number of worker processes.")
@click.option(
    "--table", type=Path, metavar="FILE", help="Write a Markdown page, with its plots next to it."
)
@click.option("--list", "list_", is_flag=True, help="List the claims and exit.")
@results_dir_option
def measure(
    names: tuple[str, ...],
    live: bool,
    jobs: int,
    table: Path | None,
    list_: bool,
    results_dir: Path,
) -> int:
    """Measure the bundled systems, and compare the results with the papers and lectures.

    Measuring all claims takes 20 CPU minutes. Results and plots are saved in results/claims/.
    The exit code is 0 if every claim holds, 1 if one is violated, 2 if one is unknown for lack of
    evidence, and 255 after an error.
    """
    from bench.papers import cli

    if list_:
        return cli.list_claims()
    return cli.measure_claims(names, live=live, jobs=jobs, results=results_dir, table_path=table)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    return run_app(measure, PROGRAM_NAME, arguments)


if __name__ == "__main__":
    raise SystemExit(main())
