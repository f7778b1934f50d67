"""The command line of `python -m bench.papers`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from weaklink.harness.cli.main import (
    DEFAULT_RESULTS_DIR,
    TYPER_SETTINGS,
    ResultsDirOption,
    register_command,
    run_app,
)

PROGRAM_NAME = "python -m bench.papers"
app = typer.Typer(add_completion=False, **TYPER_SETTINGS)


@register_command(
    f"{PROGRAM_NAME} cr-latency",
    f"{PROGRAM_NAME} --no-live --table claims.md",
    parent=app,
    context_settings=TYPER_SETTINGS["context_settings"],
)
def measure(
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[CLAIM]...", help="The claims to measure. Default: all."),
    ] = None,
    live: Annotated[
        bool,
        typer.Option("--live/--no-live", help="Include experiments that start real processes."),
    ] = True,
    jobs: Annotated[int, typer.Option(metavar="INTEGER", help="Number of worker processes.")] = 2,
    table: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Write a Markdown page, with its plots next to it."),
    ] = None,
    list_: Annotated[bool, typer.Option("--list", help="List the claims and exit.")] = False,
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
) -> int:
    """Measure the bundled systems, and compare the results with the papers and lectures.

    Measuring all claims takes about five minutes. Results and plots are saved in results/claims/.
    The exit code is 0 if every claim holds, 1 if one does not, and 255 after an error.
    """
    from bench.papers import cli

    if list_:
        return cli.list_claims()
    return cli.measure_claims(
        names or [], live=live, jobs=jobs, results=results_dir, table_path=table
    )


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    return run_app(app, PROGRAM_NAME, arguments)


if __name__ == "__main__":
    raise SystemExit(main())
