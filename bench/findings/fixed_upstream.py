"""Bugs that people had, found again: the runs of `weaklink explore PLAN --driver sim --seed 0`,
with the last wrong version of a library and with the mended one. bench/findings/fixed_upstream.yaml
lists the bugs, bench/findings/fixed_upstream.tsv has what came out, and the tables in
docs/why/mended.md are made of that.

    python -m bench.findings.fixed_upstream [--wrong] [--mended RUNS] [--minutes 10] [BUG...]

A bug is called as its library and wrong version, saq-0.16.3; saq stands for all of that library.
`--wrong` hunts from seed 0 until the bug shows. `--mended` goes on from the last seed that was
tried. Without either, only the tables are written. Whoever changes a plan takes its lines out of
the record. Runs that fail are kept below results/mended/: look whether they show that bug.
"""

from __future__ import annotations

import argparse
import ctypes
import hashlib
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from datetime import date
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import astuple

from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.cli.execution import attempt
from weaklink.harness.drivers.live.hosts.bootstrap import cache
from weaklink.harness.fuzz import drawn
from weaklink.harness.runner.build import load_built_plan
from weaklink.harness.runner.run_options import Retention, RunOptions

ROOT = Path(__file__).resolve().parents[2]
RECORD = Path(__file__).with_suffix(".tsv")
PAGE = ROOT / "docs" / "why" / "mended.md"
HEAD = "| library | what goes wrong | found | mended in | drawn runs that pass there |\n"
WRONG, MENDED = "wrong", "mended"
ADOPT_ORPHANS = 36  # PR_SET_CHILD_SUBREAPER


class Bug(Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of bench/findings/fixed_upstream.yaml, which says what its keys mean."""

    library: str
    what: str
    source: str
    python: str
    wrong: list[str]
    mended: list[str]
    plan: str
    shows: str = ""
    prepare: str = ""

    @property
    def name(self) -> str:
        return f"{self.library}-{version(self.wrong)}"


class Tried(Struct, frozen=True):
    """Runs with seeds that follow one another, a line of the record. Of those that neither passed
    nor are unknown, `failures` has the first seeds and what went wrong."""

    day: str
    bug: str
    version: str  # WRONG or MENDED
    first: int
    runs: int
    passed: int
    unknown: int
    seconds: int  # of the processor
    found: int  # runs that showed the bug
    failures: str


def main() -> int:
    """1 if a wrong version did not show its bug, or a mended one failed."""
    parser = argparse.ArgumentParser(description=__doc__.partition(":")[0])
    parser.add_argument("bugs", nargs="*")
    parser.add_argument("--wrong", action="store_true")
    parser.add_argument("--mended", type=int, default=0, metavar="RUNS")
    parser.add_argument("--minutes", type=float, default=10, help="of the processor, for each")
    parser.add_argument("--results", type=Path, default=ROOT / "results" / "mended")
    asked = parser.parse_args()
    bugs = [bug for section in listed().values() for bug in section]
    if unknown := set(asked.bugs) - {name for bug in bugs for name in (bug.name, bug.library)}:
        parser.error(f"not in bench/findings/fixed_upstream.yaml: {', '.join(sorted(unknown))}")
    ctypes.CDLL(None).prctl(ADOPT_ORPHANS, 1, 0, 0, 0)  # so that their time is counted
    new = []
    for bug in (bug for bug in bugs if not asked.bugs or {bug.name, bug.library} & {*asked.bugs}):
        done = sum(one.runs for one in read() if (one.bug, one.version) == (bug.name, MENDED))
        seeds = {WRONG: range(10**6 * asked.wrong), MENDED: range(done, done + asked.mended)}
        for which in filter(seeds.get, seeds):
            new.append(hunt(bug, which, seeds[which], 60 * asked.minutes, asked.results))
            with RECORD.open("a") as file:
                print(*astuple(new[-1]), sep="\t", file=file)
    write_tables()
    return int(any(one.failures if one.version == MENDED else not one.found for one in new))


def listed() -> dict[str, list[Bug]]:
    """The bugs, by the headings of their tables."""
    text = Path(__file__).with_suffix(".yaml").read_bytes()
    return msgspec.yaml.decode(text, type=dict[str, list[Bug]])


def read() -> list[Tried]:
    """All runs so far."""
    lines = RECORD.read_text().splitlines() if RECORD.exists() else []
    return [
        Tried(day, bug, which, *map(int, numbers), failures)
        for day, bug, which, *numbers, failures in (line.split("\t") for line in lines)
    ]


def version(requirements: Sequence[str]) -> str:
    return requirements[0].partition("==")[2]


def environment(bug: Bug, which: str) -> Path:
    """The folder with the commands of a virtual environment that has this version. Raises
    FileNotFoundError without that Python, and CalledProcessError where pip fails."""
    requirements = getattr(bug, which)
    mark = hashlib.sha256(repr((bug.python, requirements, bug.prepare)).encode()).hexdigest()[:8]
    folder = Path(cache("mended")) / f"{bug.library}-{version(requirements)}-{mark}"
    if not (folder / "ready").exists():
        of_pyenv = Path.home().glob(f".pyenv/versions/{bug.python}.*/bin/python")
        python = next(of_pyenv, f"python{bug.python}")
        shutil.rmtree(folder, ignore_errors=True)
        subprocess.run([python, "-m", "venv", folder], check=True)
        pip = [folder / "bin/pip", "install", "-q", "--disable-pip-version-check"]
        subprocess.run([*pip, *requirements], check=True)
        subprocess.run(bug.prepare, shell=True, cwd=folder, check=True)
        (folder / "ready").touch()
    return folder / "bin"


def hunt(bug: Bug, which: str, seeds: range, seconds: float, results: Path) -> Tried:
    """Drawn runs of a version, until its seeds or seconds are spent; of a wrong one, until its bug
    shows. Ctrl-C ends them, too."""
    path, commands = os.environ["PATH"], environment(bug, which)
    os.environ["PATH"] = f"{commands}{os.pathsep}{path}"
    exits, failures, found, begun = Counter[int](), dict[str, int](), 0, spent()
    try:
        plans = [load_built_plan(ROOT / bug.plan, ["driver=sim"]).plan]
        for seed in seeds:
            again = f"weaklink explore {bug.plan} --driver sim --budget 0s --seed {seed}"
            came = attempt(
                drawn(plans, seed),
                RunOptions(
                    results=results / f"{bug.name}-{which}",
                    command=f"PATH={commands}:$PATH {again}",
                    retention=Retention.FAILURES,
                    known_failures=failures,
                ),
            )
            exits[came.exit] += 1
            if came.exit not in (EXIT_OK, EXIT_UNKNOWN):
                failures.setdefault(came.failure, seed)
                found += bool(bug.shows and re.search(bug.shows, came.failure))
            took = spent() - begun
            print(f"{bug.name} {which}, seed {seed}, {took:.0f} s: {came.failure}", flush=True)
            if took >= seconds or (found and which == WRONG):
                break
    except KeyboardInterrupt:
        pass
    finally:
        os.environ["PATH"] = path
    counts = exits.total(), exits[EXIT_OK], exits[EXIT_UNKNOWN], round(spent() - begun), found
    told = "; ".join(f"seed {seed}: {' '.join(what.split())}" for what, seed in failures.items())
    return Tried(str(date.today()), bug.name, which, seeds.start, *counts, told)


def spent() -> float:
    """Seconds of the processor that this process and all below it have had, living or dead."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    ticks, todo = 0, [os.getpid()]
    while todo:
        folder = Path(f"/proc/{todo.pop()}")
        with suppress(OSError):  # it has just ended
            ticks += sum(map(int, (folder / "stat").read_text().rpartition(")")[2].split()[11:15]))
            for children in folder.glob("task/*/children"):
                todo += map(int, children.read_text().split())
    return ticks / os.sysconf("SC_CLK_TCK")


def write_tables() -> None:
    """Put a table for each section of the list into the page, in their order."""
    record, sections = read(), iter(listed().values())

    def table(_: re.Match[str]) -> str:
        rows = (_row(bug, [one for one in record if one.bug == bug.name]) for bug in next(sections))
        return f"{HEAD}|---|---|---|---|---|\n{''.join(rows)}"

    PAGE.write_text(re.sub(rf"{re.escape(HEAD)}(\|.*\n)*", table, PAGE.read_text()))


def _row(bug: Bug, tried: Sequence[Tried]) -> str:
    found = "not tried"
    for hunted in (one for one in tried if one.version == WRONG):  # the last one counts
        found = f"in run {hunted.runs}" if hunted.found else f"**no**, in {hunted.runs} runs"
        found += f", {hunted.seconds} s"
    mended = [one for one in tried if one.version == MENDED]
    passes = f"{sum(one.passed for one in mended):,} of {sum(one.runs for one in mended):,}"
    if unknown := sum(one.unknown for one in mended):
        passes += f", {unknown} unknown"
    library = f"[{bug.library}](../../{bug.plan})" if (ROOT / bug.plan).exists() else bug.library
    wrong = f"{library} {version(bug.wrong)} | [{bug.what}]({bug.source})"
    return f"| {wrong} | {found} | {version(bug.mended)} | {passes} |\n"


if __name__ == "__main__":
    sys.exit(main())
