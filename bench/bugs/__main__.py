"""The command line of `python -m bench.bugs`."""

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

PROGRAM_NAME = "python -m bench.bugs"
app = typer.Typer(add_completion=False, **TYPER_SETTINGS)


@register_command(
    f"{PROGRAM_NAME} raft vote-not-persisted",
    f"{PROGRAM_NAME} craq --fuzz --black-box --control-runs 100",
    parent=app,
    context_settings=TYPER_SETTINGS["context_settings"],
)
def search_bugs(
    system: Annotated[str, typer.Argument(metavar="SYSTEM", help="craq, raft or zookeeper.")],
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[BUG]...", help="The bugs to search for. Default: all."),
    ] = None,
    seeds: Annotated[
        int, typer.Option(metavar="INTEGER", help="Runs after which a bug counts as missed.")
    ] = 300,
    control_runs: Annotated[
        int,
        typer.Option(
            metavar="INTEGER",
            help="Total runs of the unmodified system and its correct variants, to detect false "
            "positives.",
        ),
    ] = 0,
    jobs: Annotated[int, typer.Option(metavar="INTEGER", help="Number of worker processes.")] = 2,
    table: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write the results as a Markdown table.")
    ] = None,
    fuzz: Annotated[
        bool,
        typer.Option("--fuzz", help="Use generated plans instead of those written for each bug."),
    ] = False,
    black_box: Annotated[
        bool,
        typer.Option("--black-box", help="Disable the invariants that inspect the nodes' state."),
    ] = False,
    list_: Annotated[bool, typer.Option("--list", help="List the bugs and exit.")] = False,
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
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
        names or [],
        seeds=seeds,
        control_runs=control_runs,
        jobs=jobs,
        results=results_dir,
        table_path=table,
        fuzz=fuzz,
        black_box=black_box,
    )


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    return run_app(app, PROGRAM_NAME, arguments)


if __name__ == "__main__":
    raise SystemExit(main())
