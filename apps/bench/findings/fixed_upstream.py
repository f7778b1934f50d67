"""Reproduce bugs that third-party libraries have since fixed.

For each bug in fixed_upstream.yaml, this runs the equivalent of `weaklink fuzz PLAN --driver sim
--seed 0` against the last buggy version and the fixed version. Results are appended to
fixed_upstream.tsv, from which the tables in apps/docs/findings/fixed-upstream.md are generated.

    python -m apps.bench.findings.fixed_upstream [--buggy] [--sweep] [--narrowed] [--fixed RUNS]
        [BUG...]

A bug's name is its library and buggy version, such as saq-0.16.3. A library's name selects all its
bugs. `--buggy` fuzzes the buggy version from seed 0 until the bug appears. `--fixed` fuzzes the
fixed version, continuing from the last recorded seed. A `live` bug is not fuzzed. `--sweep` runs
the default sweep of both versions, and `--narrowed` the cases of the thorough sweep that the bug's
`case` selects. Without any of these options, only the tables are written.

After changing a plan, delete its lines from the TSV file. Failed runs are saved in
results/fixed-upstream/; inspect them to confirm that they show the intended bug.
"""

from __future__ import annotations

import argparse
import ctypes
import hashlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import date
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import msgspec
from msgspec import Struct
from msgspec.structs import astuple, replace

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.text import pluralize
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.drivers.live.platforms.ssh.bootstrap import cache_directory
from weaklink.harness.executors.execution import run_catching_errors
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.search.random_plans import generate_plan

ROOT = Path(__file__).resolve().parents[3]
RUN_LOG_PATH = Path(__file__).with_suffix(".tsv")
PAGE_PATH = ROOT / "apps/docs/findings/fixed-upstream.md"
TABLE_HEADER = """\
| library | bug | found by `fuzz` | by the default `sweep` | by a narrowed thorough one | fixed in \
| passing `fuzz` runs of the fixed version | its passing default cases |
|---|---|---|---|---|---|---|---|
"""
BUGGY = "buggy"
FIXED = "fixed"
DEFAULT_SWEEP = "default"
NARROWED_SWEEP = "narrowed"
PR_SET_CHILD_SUBREAPER = 36  # From <linux/prctl.h>.


class UpstreamBug(Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of fixed_upstream.yaml. That file documents the keys."""

    library: str
    what: str
    source: str
    buggy: list[str]
    fixed: list[str]
    plan: str
    python: str = ""
    live: bool = False
    case: str = ""
    shows: str = ""
    prepare: str = ""

    @property
    def name(self) -> str:
        return f"{self.library}-{parse_version(self.buggy)}"


class FuzzBatch(Struct, frozen=True):
    """The results of runs with consecutive seeds: one line of the TSV file.

    `failures` lists each distinct failure signature with the first seed that produced it. The
    runs of a sweep are its cases, or its recording if that did not pass.
    """

    date: str
    bug: str
    release: str  # BUGGY or FIXED. For a sweep, its kind follows, as in "buggy-default".
    first_seed: int
    runs: int
    passed: int
    unknown: int
    cpu_s: int
    reproductions: int  # The number of runs that showed the bug.
    failures: str


class SearchRun(NamedTuple):
    """A run, with its seed and the command that performs it."""

    seed: int
    plan: Plan
    command: str


def main() -> int:
    """Fuzz the selected bugs. Return 1 if a bug was not reproduced or a fixed version failed."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("bugs", nargs="*")
    parser.add_argument("--buggy", action="store_true", help="fuzz the buggy versions")
    parser.add_argument("--sweep", action="store_true", help="sweep both versions")
    parser.add_argument("--narrowed", action="store_true", help="sweep only the known fault")
    parser.add_argument(
        "--fixed", type=int, default=0, metavar="RUNS", help="fuzz the fixed versions"
    )
    parser.add_argument("--minutes", type=float, default=10, help="CPU time limit per version")
    parser.add_argument(
        "--results-dir", dest="results", type=Path, default=ROOT / "results" / "fixed-upstream"
    )
    args = parser.parse_args()
    bugs = [bug for section in load_bugs().values() for bug in section]
    if unknown := set(args.bugs) - {name for bug in bugs for name in (bug.name, bug.library)}:
        parser.error(
            f"not in apps/bench/findings/fixed_upstream.yaml: {', '.join(sorted(unknown))}"
        )
    # Adopt orphaned descendants, so that their CPU time is counted.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    new_batches = []
    for bug in (bug for bug in bugs if not args.bugs or {bug.name, bug.library} & set(args.bugs)):
        for batch in search_bug(bug, args):
            new_batches.append(batch)
            with RUN_LOG_PATH.open("a") as file:
                print(*astuple(batch), sep="\t", file=file)
    write_tables()
    searched = {batch.bug for batch in new_batches if batch.release.startswith(BUGGY)}
    found = {batch.bug for batch in new_batches if batch.reproductions}
    has_failure = any(batch.failures for batch in new_batches if batch.release.startswith(FIXED))
    return 1 if searched - found or has_failure else 0


def search_bug(bug: UpstreamBug, args: argparse.Namespace) -> Iterator[FuzzBatch]:
    """Yield the result of each search that the command line selects."""
    search = partial(search_version, bug, max_cpu_s=60 * args.minutes, results=args.results)
    if args.sweep:
        yield from sweep_both_versions(bug, DEFAULT_SWEEP, args.results)
    if args.narrowed and bug.case:
        yield from sweep_both_versions(bug, NARROWED_SWEEP, args.results)
    if bug.live:
        return
    if args.buggy:
        yield search(BUGGY, generate_fuzz_runs(bug, count()), 0)
    if args.fixed:
        start = sum(
            batch.runs
            for batch in load_batches()
            if (batch.bug, batch.release) == (bug.name, FIXED)
        )
        yield search(FIXED, generate_fuzz_runs(bug, range(start, start + args.fixed)), start)


def load_bugs() -> dict[str, list[UpstreamBug]]:
    """Load the bugs, grouped by the table in which they appear."""
    text = Path(__file__).with_suffix(".yaml").read_bytes()
    return msgspec.yaml.decode(text, type=dict[str, list[UpstreamBug]])


def load_batches() -> list[FuzzBatch]:
    """Load all recorded batches from the TSV file."""
    lines = RUN_LOG_PATH.read_text().splitlines() if RUN_LOG_PATH.exists() else []
    return [
        FuzzBatch(run_date, bug, release, *map(int, numbers), failures)
        for run_date, bug, release, *numbers, failures in (line.split("\t") for line in lines)
    ]


def parse_version(requirements: Sequence[str]) -> str:
    return re.split("==|@", requirements[0])[-1]


def install_release(bug: UpstreamBug, release: str) -> Path:
    """Install a release unless it is cached, and return its directory for PATH or NODE_PATH.

    Raises:
        FileNotFoundError: If npm or the required Python version is not installed.
        CalledProcessError: If the installation fails.
    """
    requirements = bug.fixed if release == FIXED else bug.buggy
    digest = hashlib.sha256(repr((bug.python, requirements, bug.prepare)).encode()).hexdigest()[:8]
    directory = (
        Path(cache_directory("fixed-upstream"))
        / f"{bug.library}-{parse_version(requirements)}-{digest}"
    )
    if not (directory / "ready").exists():
        shutil.rmtree(directory, ignore_errors=True)
        if bug.python:
            pyenv_pythons = Path.home().glob(f".pyenv/versions/{bug.python}.*/bin/python")
            python = next(pyenv_pythons, f"python{bug.python}")
            subprocess.run([python, "-m", "venv", directory], check=True)
            install = [f"{directory}/bin/pip", "install", "-q", "--disable-pip-version-check"]
        else:
            install = ["npm", "install", f"--prefix={directory}", "--ignore-scripts", "--no-audit"]
        subprocess.run([*install, *requirements], check=True)
        subprocess.run(bug.prepare, shell=True, cwd=directory, check=True)
        (directory / "ready").touch()
    return directory / ("bin" if bug.python else "node_modules")


@contextmanager
def use_release(bug: UpstreamBug, release: str) -> Iterator[str]:
    """Make runs use a release, and yield the shell assignment that does the same."""
    name = "PATH" if bug.python else "NODE_PATH"
    directory = install_release(bug, release)
    with mock.patch.dict(os.environ, {name: f"{directory}:{os.environ.get(name, '')}"}):
        yield f"{name}={directory}:${name}"


def search_version(
    bug: UpstreamBug,
    release: str,
    runs: Iterable[SearchRun],
    first_seed: int,
    max_cpu_s: float,
    results: Path,
) -> FuzzBatch:
    """Test one release of a library until the runs or the CPU time are used up.

    The search also stops on Ctrl-C and, for the buggy release, at the first reproduction.
    """
    exit_codes = Counter[int]()
    failures = dict[str, int]()
    reproductions = 0
    with use_release(bug, release) as assignment, suppress(KeyboardInterrupt):
        start_cpu_s = read_cpu_seconds()
        for seed, plan, repro_command in runs:
            result = run_catching_errors(
                plan,
                RunOptions(
                    results_dir=results / f"{bug.name}-{release}",
                    command=f"{assignment} {repro_command}",
                    retention=Retention.FAILURES,
                    known_failures=failures,
                ),
            )
            exit_codes[result.exit_code] += 1
            if result.exit_code not in (EXIT_OK, EXIT_UNKNOWN):
                failures.setdefault(result.signature, seed)
                if bug.shows and re.search(bug.shows, result.signature):
                    reproductions += 1
            cpu_s = read_cpu_seconds() - start_cpu_s
            outcome = result.signature or "passed"
            print(f"{bug.name} {release}, seed {seed}, {cpu_s:.0f} s: {outcome}", flush=True)
            if cpu_s >= max_cpu_s or (reproductions and release != FIXED):
                break
    counts = (
        exit_codes.total(),
        exit_codes[EXIT_OK],
        exit_codes[EXIT_UNKNOWN],
        round(read_cpu_seconds() - start_cpu_s),
        reproductions,
    )
    summary = "; ".join(
        f"seed {seed}: {' '.join(signature.split())}" for signature, seed in failures.items()
    )
    return FuzzBatch(str(date.today()), bug.name, release, first_seed, *counts, summary)


def generate_fuzz_runs(bug: UpstreamBug, seeds: Iterable[int]) -> Iterator[SearchRun]:
    """Yield the run that `weaklink fuzz` generates for each seed."""
    plans = [load_built_plan(ROOT / bug.plan, ["driver=sim"]).plan]
    for seed in seeds:
        command = f"weaklink fuzz {bug.plan} --driver sim --max-time 0s --seed {seed}"
        yield SearchRun(seed, generate_plan(plans, seed), command)


def sweep_both_versions(bug: UpstreamBug, kind: str, results: Path) -> tuple[FuzzBatch, FuzzBatch]:
    """Sweep the buggy and the fixed version.

    Another bug may violate the same property, so a case counts only if the fixed version passes it.
    """
    buggy, violations = sweep_version(bug, BUGGY, kind, results)
    fixed, remaining = sweep_version(bug, FIXED, kind, results)
    return replace(buggy, reproductions=len(violations - remaining)), fixed


def sweep_version(
    bug: UpstreamBug, release: str, kind: str, results: Path
) -> tuple[FuzzBatch, set[str]]:
    """Run `weaklink sweep`, and return its totals and the cases that violate the bug's property."""
    directory = results / f"{bug.name}-{release}-{kind}"
    shutil.rmtree(directory, ignore_errors=True)
    command = [str(Path(sys.executable).with_name("weaklink")), "sweep", bug.plan]
    command += [f"--driver={'live' if bug.live else 'sim'}", f"--results-dir={directory}"]
    if kind == NARROWED_SWEEP:
        command += ["--thorough", *shlex.split(bug.case)]
    print(f"{bug.name}, {release} version, {kind} sweep", flush=True)
    with use_release(bug, release):
        start_cpu_s = read_cpu_seconds()
        subprocess.run(command, cwd=ROOT, check=False)
    cases = load_cases(directory)
    statuses = Counter(case["status"] for case in cases.values())
    failures = {
        key: case["signature"]
        for key, case in cases.items()
        if case["status"] in ("failed", "different")
    }
    batch = FuzzBatch(
        date=str(date.today()),
        bug=bug.name,
        release=f"{release}-{kind}",
        first_seed=0,
        runs=len(cases),
        passed=statuses["passed"],
        unknown=statuses["unknown"],
        cpu_s=round(read_cpu_seconds() - start_cpu_s),
        reproductions=0,
        failures="; ".join(dict.fromkeys(failures.values())),
    )
    return batch, {key for key in failures if re.search(bug.shows, json.dumps(cases[key]))}


def load_cases(directory: Path) -> dict[str, dict[str, Any]]:
    """Return a sweep's cases by key, or its recording if that has failed without any fault."""
    cases = {}
    for state in directory.glob("sweeps/*/sweep.json"):
        cases |= json.loads(state.read_text())["results"]
    if not cases:
        for path in directory.glob("*/latest/results.json"):
            run = json.loads(path.read_text())
            status = "failed" if run["exit_code"] == EXIT_FAILED else "unknown"
            cases["recording"] = {"status": status, "signature": run["signature"]}
    return cases


def read_cpu_seconds() -> float:
    """Return the CPU time of this process and all its descendants, running or exited."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    ticks = 0
    pids = [os.getpid()]
    while pids:
        directory = Path(f"/proc/{pids.pop()}")
        with suppress(OSError):  # The process has just exited.
            ticks += sum(
                map(int, (directory / "stat").read_text().rpartition(")")[2].split()[11:15])
            )
            for children in directory.glob("task/*/children"):
                pids += map(int, children.read_text().split())
    return ticks / os.sysconf("SC_CLK_TCK")


def write_tables() -> None:
    """Replace the tables in the documentation page, one for each section of the YAML file."""
    batches = load_batches()
    sections = iter(load_bugs().values())

    def format_table(_: re.Match[str]) -> str:
        rows = (
            _format_row(bug, [batch for batch in batches if batch.bug == bug.name])
            for bug in next(sections)
        )
        return TABLE_HEADER + "".join(rows)

    PAGE_PATH.write_text(
        re.sub(r"(?m)^\| library \|.*\n(\|.*\n)*", format_table, PAGE_PATH.read_text())
    )


def _format_search(batch: FuzzBatch | None) -> str:
    if batch is None:
        return "not run"
    runs = pluralize(batch.runs, "run" if batch.release == BUGGY else "case")
    if not batch.reproductions:
        return f"**no**, in {runs}, {batch.cpu_s} s"
    if batch.release == BUGGY:
        return f"in run {batch.runs}, {batch.cpu_s} s"
    return f"in {batch.reproductions} of {runs}, {batch.cpu_s} s"


def _format_passes(batches: Sequence[FuzzBatch]) -> str:
    if not batches:
        return "not run"
    passed = sum(batch.passed for batch in batches)
    text = f"{passed:,} of {sum(batch.runs for batch in batches):,}"
    if unknown := sum(batch.unknown for batch in batches):
        text += f", {unknown} unknown"
    return text


def _format_row(bug: UpstreamBug, batches: Sequence[FuzzBatch]) -> str:
    latest = {batch.release: batch for batch in batches}
    fixed_sweeps = [batch for batch in batches if batch.release == f"{FIXED}-{DEFAULT_SWEEP}"]
    cells = [
        f"[{bug.library}](../../{bug.plan.removeprefix('apps/')}) {parse_version(bug.buggy)}",
        f"[{bug.what}]({bug.source})",
        _format_search(latest.get(BUGGY)),
        _format_search(latest.get(f"{BUGGY}-{DEFAULT_SWEEP}")),
        _format_search(latest.get(f"{BUGGY}-{NARROWED_SWEEP}")),
        parse_version(bug.fixed),
        _format_passes([batch for batch in batches if batch.release == FIXED]),
        _format_passes(fixed_sweeps[-1:]),
    ]
    return f"| {' | '.join(cells)} |\n"


if __name__ == "__main__":
    sys.exit(main())
