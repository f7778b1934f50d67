"""Measure how many ordinary defects `nemesis: standard` finds.

A SERVER is the name of a bundled server, or a directory of plans whose names begin with `b`
(broken) or `c` (correct). The default is all bundled servers.
"""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path

import click
import msgspec

from bench.ordinary_bugs.building import find_missing_tools
from bench.ordinary_bugs.outcomes import format_totals
from bench.ordinary_bugs.running import WEAKLINK, Run, Runner
from bench.ordinary_bugs.servers import BenchmarkError, Server, list_bundled_servers, load_server
from bench.ordinary_bugs.triples import Triple, draw_triples, format_scores, score_triples

TRIPLES_FILE = "triples.json"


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
@click.option("--reuse", is_flag=True, help="Do not repeat the runs that are in --results-dir.")
@click.option(
    "--weaklink",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    default=WEAKLINK,
    help="The command to measure, such as that of another checkout.",
)
@click.option(
    "--triples",
    "triple_count",
    type=click.IntRange(min=1),
    help=f"Combine defects in threes, this many times, and list them in {TRIPLES_FILE}.",
)
@click.option(
    "--triples-from",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help=f"Run the combinations in the {TRIPLES_FILE} of another measurement.",
)
def main(
    *,
    names: tuple[str, ...],
    only: str,
    seeds: list[int],
    jobs: int,
    results_dir: Path,
    reuse: bool,
    weaklink: Path,
    triple_count: int | None,
    triples_from: Path | None,
) -> None:
    """Build the servers, run their cases, and print the totals."""
    if triple_count and triples_from:
        raise click.UsageError("--triples and --triples-from exclude each other")
    if (triple_count or triples_from) and len(seeds) > 1:
        raise click.UsageError("triples run with one seed")
    with tempfile.TemporaryDirectory(prefix="ordinary-bugs-") as scratch:
        runner = Runner(
            weaklink.absolute(), results_dir.resolve(), Path(scratch), jobs=jobs, reuses=reuse
        )
        try:
            servers = select_servers(names or list_bundled_servers(), only)
            if triples_from:
                triples = load_triples(triples_from, servers)
            elif triple_count:
                triples = draw_from_servers(servers, triple_count, seeds[0], runner)
                (results_dir / TRIPLES_FILE).write_bytes(msgspec.json.encode(triples))
            else:
                triples = []
            if triples:
                summary = format_scores(score_triples(triples, servers, seeds[0], runner.execute))
            else:
                summary = measure_cases(servers, seeds, runner)
        except BenchmarkError as error:
            raise click.ClickException(str(error)) from error
    print(f"\n{summary}\n\nThe runs and their output are in {results_dir}")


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


def measure_cases(servers: Sequence[Server], seeds: Sequence[int], runner: Runner) -> str:
    """Run each case with each seed, and return the totals of each server."""
    outcomes = runner.execute(
        [Run(server, case, seed) for server in servers for seed in seeds for case in server.cases]
    )
    totals = []
    for server in servers:
        own_outcomes = [outcome for outcome in outcomes if outcome.server == server.name]
        totals.append(format_totals(server.name, own_outcomes))
    return "\n".join(totals)


def draw_from_servers(
    servers: Sequence[Server], count: int, seed: int, runner: Runner
) -> list[Triple]:
    """Draw `count` triples, in equal shares from the servers that have modes."""
    with_modes = [server for server in servers if server.mode_key]
    if not with_modes:
        raise BenchmarkError("none of the selected servers can combine its defects")
    triples = []
    for position, server in enumerate(with_modes):
        share = len(range(position, count, len(with_modes)))
        triples += draw_triples(server, share, seed, runner.execute)
    return triples


def load_triples(path: Path, servers: Sequence[Server]) -> list[Triple]:
    """Return the triples in a file whose defects are all among the selected cases."""
    try:
        triples = msgspec.json.decode(path.read_bytes(), type=list[Triple])
    except msgspec.DecodeError as error:
        raise BenchmarkError(f"{path}: {error}") from error
    cases = {(server.name, case.name) for server in servers for case in server.cases}
    selected = [
        triple
        for triple in triples
        if all((triple.server, defect) in cases for defect in triple.defects)
    ]
    if not selected:
        raise BenchmarkError(f"{path} has no triple of the selected cases")
    return selected


if __name__ == "__main__":
    main()
