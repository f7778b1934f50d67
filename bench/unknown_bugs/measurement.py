"""Search the bugs' affected versions, and repeat the failures on their fixed versions.

Searches and runs are child processes whose output goes to files. The generators in this module
yield lines of progress that name a bug only by its id, so that they reveal nothing about it.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec import Struct

from bench.findings.search import ROOT, FirstFailure, SearchRecord, get_commit
from bench.unknown_bugs.bugs import FixedBug
from weaklink.harness.base.exit_codes import EXIT_INTERRUPTED, EXIT_OK
from weaklink.harness.base.text import pluralize
from weaklink.harness.results.run_directory import PLAN_FILE

WEAKLINK = Path(sys.executable).with_name("weaklink")
SEARCH_LOG = "searches.jsonl"
CONTROL_LOG = "controls.jsonl"
REQUIRED_PASSES = 5

RecordT = TypeVar("RecordT", bound=Struct)


class ControlRun(Struct, frozen=True):
    """A run of a failure's plan on a fixed version.

    Attributes:
        failure: The `directory` of the failure, as in the log of searches.
        version: The fixed version.
        exit_code: The exit code of `weaklink run`. Only 0 is a pass.
        commit: The commit of Weaklink.
        load: The machine's load average at the end of the run.
    """

    failure: str
    version: str
    exit_code: int
    commit: str
    load: float


def search_affected_versions(
    bugs: Sequence[FixedBug], seed: int, max_time: str, directory: Path
) -> Iterator[str]:
    """Search each affected version once, unless the log has a search with this seed and time.

    Only a search that reached its end is logged, so an interrupted one starts again.

    Raises:
        ChildProcessError: After the other searches, if one did not reach its end.
    """
    unfinished = []
    for target in dict.fromkeys(bug.target for bug in bugs):
        ids = ", ".join(bug.id for bug in bugs if bug.target == target)
        record = _find_search(directory, target, seed, max_time)
        if record is None:
            yield f"{ids}: searching for {max_time}"
            record = _run_search(target, seed, max_time, directory)
        if record is None:
            unfinished.append(ids)
            continue
        runs = pluralize(record.runs, "run")
        yield f"{ids}: {pluralize(len(record.failures), 'failure')} in {runs}, load {record.load}"
    if unfinished:
        raise ChildProcessError(
            f"the search did not finish for {', '.join(unfinished)}. "
            f"Its output is in {directory / 'output'}"
        )


def run_controls(bugs: Sequence[FixedBug], directory: Path) -> Iterator[str]:
    """Run the plan of each logged failure on the fixed version, and continue earlier series.

    Raises:
        ChildProcessError: If a signal stopped a run.
    """
    searches = read_log(directory / SEARCH_LOG, SearchRecord)
    for bug in bugs:
        records = [record for record in searches if record.target == bug.target]
        failures = [failure for record in records for failure in record.failures]
        if not records:
            yield f"{bug.id}: not searched"
        elif not failures:
            yield f"{bug.id}: no failures"
        for number, failure in enumerate(failures, start=1):
            yield f"{bug.id}, failure {number}: {_run_series(failure, bug.fixed, directory)}"


def read_log(path: Path, record_type: type[RecordT]) -> list[RecordT]:
    """Return the records of a JSONL file, which need not exist."""
    if not path.exists():
        return []
    return msgspec.json.Decoder(record_type).decode_lines(path.read_bytes())


def append_record(path: Path, record: Struct) -> None:
    """Add a line to a JSONL file."""
    with path.open("ab") as file:
        file.write(msgspec.json.encode(record) + b"\n")


def run_command(command: Sequence[str], output: Path) -> int:
    """Run a command, append what it prints to the file `output`, and return its exit code."""
    output.parent.mkdir(parents=True, exist_ok=True)
    with output.open("ab") as file:
        return subprocess.call(command, cwd=ROOT, stdout=file, stderr=subprocess.STDOUT)


def _find_search(directory: Path, target: str, seed: int, max_time: str) -> SearchRecord | None:
    for record in read_log(directory / SEARCH_LOG, SearchRecord):
        if (record.target, record.seed, record.max_time) == (target, seed, max_time):
            return record
    return None


def _run_search(target: str, seed: int, max_time: str, directory: Path) -> SearchRecord | None:
    output = directory / "output" / f"search-{datetime.now().astimezone():%Y%m%dT%H%M%S.%f}.txt"
    own_log = output.with_suffix(".jsonl")  # It gets a record even if the search is interrupted.
    command = [sys.executable, "-u", "-m", "bench.findings.search", target]
    command += ["--seed", str(seed), "--max-time", max_time]
    command += ["--results-dir", str(directory), "--log", str(own_log)]
    if run_command(command, output) != EXIT_OK:
        return None
    [record] = read_log(own_log, SearchRecord)
    append_record(directory / SEARCH_LOG, record)
    return record


def _run_series(failure: FirstFailure, version: str, directory: Path) -> str:
    """Run a failure's plan until it has passed often enough or once not, and say which."""
    plan = directory / failure.directory / PLAN_FILE
    if not plan.exists():
        return "no plan was saved"
    exit_codes = [
        control.exit_code
        for control in read_log(directory / CONTROL_LOG, ControlRun)
        if (control.failure, control.version) == (failure.directory, version)
    ]
    command = [str(WEAKLINK), "run", str(plan), "--set", f'system.version="{version}"']
    command += ["--results-dir", str(directory / "controls")]
    while len(exit_codes) < REQUIRED_PASSES and all(code == EXIT_OK for code in exit_codes):
        exit_code = run_command(command, directory / "output" / "controls.txt")
        if exit_code < 0 or exit_code == EXIT_INTERRUPTED:
            raise ChildProcessError(f"a run was stopped (exit code {exit_code}), and is not logged")
        load = round(os.getloadavg()[0], 1)
        control = ControlRun(failure.directory, version, exit_code, get_commit(), load)
        append_record(directory / CONTROL_LOG, control)
        exit_codes.append(exit_code)
    if exit_codes[-1] == EXIT_OK:
        return f"passed {REQUIRED_PASSES} times on the fixed version"
    return f"run {len(exit_codes)} on the fixed version did not pass (exit code {exit_codes[-1]})"
