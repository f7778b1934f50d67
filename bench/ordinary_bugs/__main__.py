"""Measure how many ordinary defects `nemesis: standard` finds.

A SERVER is the name of a bundled server, or a directory of plans whose names begin with `b`
(broken) or `c` (correct). The default is all bundled servers.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial
from pathlib import Path

import click

from bench.ordinary_bugs.building import build_server, find_missing_tools
from bench.ordinary_bugs.outcomes import Outcome, format_outcome, format_totals
from bench.ordinary_bugs.running import run_case
from bench.ordinary_bugs.servers import BenchmarkError, Server, list_bundled_servers, load_server

Run = Callable[[], Outcome]


def parse_seeds(text: str) -> list[int]:
    """Return the distinct seeds of a comma-separated list."""
    return list(dict.fromkeys(int(seed) for seed in text.split(",")))


@click.command(help=__doc__)
@click.argument("names", nargs=-1, metavar="[SERVER]...")
@click.option("--only", default="*", metavar="GLOB", help="Run the cases whose names match.")
@click.option(
    "--seeds", type=parse_seeds, default="1", metavar="1,2", help="Run each case with these seeds."
)
@click.option("--jobs", type=click.IntRange(min=1), default=1, help="The number of parallel runs.")
@click.option(
    "--results-dir",
    type=Path,
    default="results/ordinary_bugs",
    show_default=True,
    help="Gets a directory SERVER/CASE/seed-N for each run.",
)
def main(names: tuple[str, ...], only: str, seeds: list[int], jobs: int, results_dir: Path) -> None:
    """Build the servers, run their cases, and print the totals."""
    with tempfile.TemporaryDirectory(prefix="ordinary-bugs-") as scratch:
        try:
            servers = select_servers(names or list_bundled_servers(), only)
            runs = list(prepare_runs(servers, seeds, Path(scratch), results_dir.resolve()))
        except BenchmarkError as error:
            raise click.ClickException(str(error)) from error
        outcomes = execute_runs(runs, jobs)
    print()
    for server in servers:
        own_outcomes = [outcome for outcome in outcomes if outcome.server == server.name]
        print(format_totals(server.name, own_outcomes))
    print(f"\nThe runs and their output are in {results_dir}")


def select_servers(names: Sequence[str], pattern: str) -> list[Server]:
    """Load the servers that have matching cases, and skip those that cannot be built here."""
    servers = [load_server(name, pattern) for name in dict.fromkeys(names)]
    if not any(server.cases for server in servers):
        raise BenchmarkError(f"no case matches {pattern}")
    selected = []
    for server in servers:
        if missing := find_missing_tools(server):
            print(f"Skipped {server.name}, which needs {', '.join(missing)}", flush=True)
        elif server.cases:
            selected.append(server)
    if not selected:
        raise BenchmarkError("all selected servers were skipped")
    return selected


def prepare_runs(
    servers: Sequence[Server], seeds: Sequence[int], scratch: Path, results_dir: Path
) -> Iterator[Run]:
    """Build each server once for each of its libraries' versions, and yield its runs."""
    for server in servers:
        edits = dict.fromkeys(case.edit for case in server.cases)
        builds = {edit: build_server(server, edit, scratch) for edit in edits}
        for seed in seeds:
            for case in server.cases:
                yield partial(run_case, server.name, case, seed, builds[case.edit], results_dir)


def execute_runs(runs: Sequence[Run], jobs: int) -> list[Outcome]:
    """Execute the runs, and print each outcome as it arrives."""
    outcomes = []
    pool = ThreadPoolExecutor(jobs)
    try:
        for future in as_completed([pool.submit(run) for run in runs]):
            outcomes.append(future.result())
            print(format_outcome(outcomes[-1]), flush=True)
    finally:
        pool.shutdown(cancel_futures=True)
    return outcomes


if __name__ == "__main__":
    main()
