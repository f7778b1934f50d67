"""Measure what `weaklink fuzz` finds when it is given only a system and its version.

    python -m bench.findings.search postgres-12.3 --seed 1 --stop-at .
    python -m bench.findings.search ovsdb --seed 2 --stop-at node-crashes
    python -m bench.findings.search etcd --seed 1

A target is a built-in database or `ovsdb`, optionally with a hyphen and a version. The releases
with known bugs are postgres-12.3, mongodb-4.2.6, nats-2.12.1 (which has two), and Debian 12's
zookeeper-server and ovsdb.

Each search has a new results directory, so it remembers nothing. It appends one line to
search.jsonl, even if it is interrupted. A signature only names a symptom: read the run's report to
decide which bug it shows. Failures are not shrunk after the search's time is up.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from contextlib import closing, suppress
from datetime import datetime
from pathlib import Path
from statistics import mean

import click
import msgspec
import psutil
from msgspec import Struct

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_UNKNOWN
from weaklink.harness.cli.commands.fuzz import print_event
from weaklink.harness.search.api import build_options
from weaklink.harness.search.events import (
    FailureFound,
    RunFinished,
    SearchEvent,
    SearchFinished,
    ShrinkStarted,
)
from weaklink.harness.search.fuzz import fuzz_search

ROOT = Path(__file__).resolve().parents[2]
ADAPTER_DIRECTORY = ROOT / "docs/examples"
ADAPTERS = {"ovsdb": "ovsdb:Ovsdb"}
SEEDS_PER_SEARCH = 1_000_000  # A search uses consecutive seeds, and two must not share any.


class FirstFailure(Struct, frozen=True):
    """The first run with a signature. `seconds` and `run` count from the start of the search."""

    signature: str
    is_error: bool
    seconds: int
    run: int
    summary: str
    directory: str


class SearchRecord(Struct):
    """One line of the log.

    Attributes:
        unknown: The signature of each run with an unknown verdict.
        fault_share: The fraction of the time under the workload with faults scheduled. Shrinking
            is left out only if the search ran to its end.
        load: The machine's load average, averaged over the ends of the runs.
        recoveries: How many faults the runs with a verdict applied, not counting tasks.
        recoveries_per_minute: The same for each minute until the last run ended.
        memory_mb: The resident memory of the search and its workers at the end of each run.
    """

    target: str
    seed: int
    overrides: tuple[str, ...]
    max_time: str
    commit: str
    started: str
    cpus: int | None
    seconds: int = 0
    runs: int = 0
    unknown: list[str] = []
    failures: list[FirstFailure] = []
    fault_share: float = 0.0
    load: float = 0.0
    recoveries: int = 0
    recoveries_per_minute: float = 0.0
    memory_mb: list[int] = []


class SearchMeter:
    """Keeps a record up to date with the events of its search."""

    def __init__(self, record: SearchRecord) -> None:
        self._record = record
        self._start = time.monotonic()
        self._faults_s = 0.0
        self._loads: list[float] = []

    def add(self, event: SearchEvent) -> None:
        """Count an event."""
        record = self._record
        elapsed_s = time.monotonic() - self._start
        record.seconds = round(elapsed_s)
        match event:
            case RunFinished(_, run):
                record.runs += 1
                if run.exit_code == EXIT_UNKNOWN:
                    record.unknown.append(run.signature)
                elif not run.error:
                    faults = [
                        fault for fault in run.evidence.faults if fault.fault != "maintenance"
                    ]
                    record.recoveries += sum(fault.count for fault in faults)
                record.recoveries_per_minute = round(60 * record.recoveries / elapsed_s, 1)
                record.memory_mb.append(measure_memory_mb())
                if run.time_use:
                    self._faults_s += run.time_use.faults_s
                record.fault_share = round(self._faults_s / elapsed_s, 2)
                self._loads.append(os.getloadavg()[0])
                record.load = round(mean(self._loads), 1)
            case FailureFound(_, run):
                failure = FirstFailure(
                    signature=run.signature,
                    is_error=run.exit_code != EXIT_FAILED,
                    seconds=record.seconds,
                    run=record.runs,
                    summary=re.sub(r"(?<!\S)/\S*/", "", run.summary.partition("\n")[0]),
                    directory="/".join(run.directory.parts[-3:]) if run.directory else "",
                )
                record.failures.append(failure)
            case SearchFinished(result) if result.time_use:
                record.fault_share = round(result.time_use.fault_share, 2)


def measure_memory_mb() -> int:
    """Return the resident memory of this process and its descendants."""
    process = psutil.Process()
    total = 0
    for member in (process, *process.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            total += member.memory_info().rss
    return round(total / 1e6)


def parse_target(target: str) -> tuple[str, tuple[str, ...]]:
    """Return the argument of `fuzz` and its overrides.

    >>> parse_target("postgres-12.3"), parse_target("zookeeper-server")
    (('postgres', ('system.version="12.3"',)), ('zookeeper-server', ()))
    """
    if match := re.fullmatch(r"(.+?)-(\d.*)", target):
        return match[1], (f'system.version="{match[2]}"',)
    return ADAPTERS.get(target, target), ()


def get_commit() -> str:
    """Return the abbreviated hash of the commit that is checked out."""
    command = ["git", "rev-parse", "--short", "HEAD"]
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


def has_found_all(record: SearchRecord, patterns: tuple[str, ...]) -> bool:
    """Return whether each pattern matches the signature of a failure other than an error."""
    signatures = [failure.signature for failure in record.failures if not failure.is_error]
    return all(any(re.search(pattern, text) for text in signatures) for pattern in patterns)


@click.command(help=__doc__)
@click.argument("target")
@click.option("--seed", type=int, required=True, help="The number of the search.")
@click.option("--max-time", default="30m", show_default=True)
@click.option(
    "--stop-at",
    multiple=True,
    metavar="REGEX",
    help="Stop once each of these has matched a failure's signature.",
)
@click.option("--set", "overrides", multiple=True, help="As for `weaklink fuzz`.")
@click.option("--results-dir", type=Path, default=ROOT / "results/search")
@click.option("--log", type=Path, default=Path(__file__).with_suffix(".jsonl"))
def main(
    target: str,
    seed: int,
    max_time: str,
    stop_at: tuple[str, ...],
    overrides: tuple[str, ...],
    results_dir: Path,
    log: Path,
) -> None:
    """Run one search, and append its record to the log."""
    system, version = parse_target(target)
    if target in ADAPTERS:
        sys.path.append(str(ADAPTER_DIRECTORY))
        os.environ["PYTHONPATH"] = os.pathsep.join(sys.path)  # For the workers.
    started = f"{datetime.now().astimezone():%Y%m%dT%H%M%S}"
    record = SearchRecord(target, seed, overrides, max_time, get_commit(), started, os.cpu_count())
    directory = results_dir / f"{target}-{seed}-{started}"
    options = build_options((*version, *overrides), max_time, seed * SEEDS_PER_SEARCH, 1, directory)

    meter = SearchMeter(record)
    with closing(fuzz_search([system], options)) as search:
        try:
            for event in search:
                print_event(options, event)
                meter.add(event)
                if isinstance(event, ShrinkStarted) and record.seconds >= options.max_time / SECOND:
                    break
                if stop_at and has_found_all(record, stop_at):
                    break
        finally:
            with log.open("ab") as file:
                file.write(msgspec.json.encode(record) + b"\n")


if __name__ == "__main__":
    main()
