"""Known results, found again: runs the plans of plans/databases/, programs/ and services/, and adds
what came out to bench/findings/known_anomalies.tsv, one line a run. The tables in docs/why/, on the
pages of these names, count those lines, so they grow.

    python -m bench.findings.known_anomalies [--minutes 30] [--jobs 2] [PLAN...]

The plan that lacks most comes first: a finding needs 10 runs, a setting that prevents it 20, or 10
where a run takes over a minute, and of each plan one more run, whose controller is killed midway.
Whoever changes a plan takes its lines out of the file.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from datetime import date
from pathlib import Path
from statistics import median
from typing import Any

from msgspec import Struct
from msgspec.structs import astuple

from weaklink.harness.drivers.live.hosts.local import TOKEN
from weaklink.harness.runner.build import load_plan

ROOT = Path(__file__).resolve().parents[2]
RECORD = Path(__file__).with_suffix(".tsv")
# Directories of plans, each with its page in docs/why/.
FOLDERS = {"databases": "known.md", "programs": "programs.md", "services": "services.md"}
HEAD = "| plan | lines | expected | came out so | median | worst |\n|---|---|---|---|---|---|\n"
EXPECTED, KILLED = "as expected", "killed midway"
HEAL_LIMIT = 15.0  # seconds after a run's end until its processes are gone
LISTS = (
    ("ip", "netns", "list"),
    ("ip", "-o", "link"),
    ("nft", "list", "tables"),
    ("cat", "/proc/self/mounts"),
)


class Tried(Struct, frozen=True):
    """One run, a line of the record."""

    day: str
    plan: str
    seed: int
    seconds: float
    outcome: str  # EXPECTED, KILLED, or what was otherwise
    left: str  # which processes were still there


def main() -> int:
    """Run plans until their time is over; 0 if all came out as expected and left nothing."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("plans", nargs="*", type=Path)
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--jobs", type=int, default=2)
    asked = parser.parse_args()
    plans = asked.plans or [
        plan for folder in FOLDERS for plan in sorted((ROOT / "plans" / folder).glob("*.yaml"))
    ]
    before, record = _lists(), read()
    new: list[Tried] = []
    for tried in campaign(plans, record, asked.jobs, time.monotonic() + 60 * asked.minutes):
        with RECORD.open("a") as file:
            print(*astuple(tried), sep="\t", file=file)
        print(f"{tried.plan:32} {tried.seconds:6.1f} s  {tried.outcome} {tried.left}", flush=True)
        new.append(tried)
    for folder in FOLDERS:
        write_table(folder, [*record, *new])
    left = sorted(_lists() - before)
    print(f"{len(new)} runs; left behind: {', '.join(left) or 'nothing'}")
    return int(bool(left) or any(one.left or one.outcome not in (EXPECTED, KILLED) for one in new))


def read() -> list[Tried]:
    """All runs so far."""
    lines = RECORD.read_text().splitlines() if RECORD.exists() else []
    return [
        Tried(day, plan, int(seed), float(seconds), outcome, left)
        for day, plan, seed, seconds, outcome, left in (line.split("\t") for line in lines)
    ]


def campaign(
    plans: Sequence[Path], record: Sequence[Tried], jobs: int, end: float
) -> Iterator[Tried]:
    """Run `jobs` plans at a time, the one that lacks most first, until time is over."""
    of = {plan: [tried for tried in record if tried.plan == plan.stem] for plan in plans}
    begun = {plan: len(of[plan]) for plan in plans}
    killed = {plan for plan in plans if any(one.outcome == KILLED for one in of[plan])}
    running: dict[Future[Tried], Path] = {}
    with ThreadPoolExecutor(jobs) as threads:
        while True:
            share = {plan: begun[plan] / wanted(plan, of[plan]) for plan in plans}
            while len(running) < jobs and min(share.values()) < 1 and time.monotonic() < end:
                plan = min(share, key=share.__getitem__)
                seconds = [one.seconds for one in of[plan]]
                kill_after = median(seconds) / 2 if seconds and plan not in killed else None
                killed |= {plan} if kill_after else set()
                begun[plan] += 1
                share[plan] = begun[plan] / wanted(plan, of[plan])
                running[threads.submit(run, plan, begun[plan], kill_after)] = plan
            if not running:
                return
            for done in wait(running, return_when=FIRST_COMPLETED).done:
                of[running.pop(done)].append(done.result())
                yield done.result()


def wanted(plan: Path, tried: Sequence[Tried]) -> int:
    """How many runs a plan needs, with those that are killed."""
    is_long = bool(tried) and median(one.seconds for one in tried) > 60
    whole = 10 if is_long or "invalid" in load_plan(plan).expect.values() else 20
    return whole + max(1, sum(one.outcome == KILLED for one in tried))


def run(plan: Path, seed: int, kill_after: float | None) -> Tried:
    """One run in a process of its own, whose controller is killed after so many seconds. Its folder
    is below results/known/."""
    token = uuid.uuid4().hex
    results = ROOT / "results" / "known" / f"{plan.stem}-{seed}"
    command = [
        sys.executable,
        "-m",
        "weaklink.harness.cli.main",
        "run",
        str(plan),
        "--seed",
        str(seed),
    ]
    begun = time.monotonic()
    process = subprocess.Popen(
        [*command, "--results", str(results), "--json"],
        env={**os.environ, TOKEN: token},
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,  # how far it is
        start_new_session=True,
    )
    try:
        output, _ = process.communicate(timeout=kill_after)
        outcome = EXPECTED if process.returncode == 0 else _why(output)
    except subprocess.TimeoutExpired:
        process.send_signal(signal.SIGKILL)
        process.communicate()
        outcome = KILLED
    seconds = round(time.monotonic() - begun, 1)
    return Tried(str(date.today()), plan.stem, seed, seconds, outcome, ", ".join(left(token)))


def _why(output: bytes) -> str:
    """Which checks of a run did not come out as expected, or why it broke off, from its JSON."""
    if not output.strip():
        return "it printed nothing"
    told: dict[str, Any] = json.loads(output.splitlines()[-1])
    wrong = [
        f"{name}: {result['verdict']} ({result.get('cause')})"
        for name, result in told.get("results", {}).items()
        if result["verdict"] != result["expected"]
    ]
    saved = json.loads((Path(told["folder"]) / "results.json").read_text())
    remarks = [remark["message"] for remark in (saved["error"], *saved["notes"]) if remark]
    return " ".join("; ".join(wrong or remarks).split())


def left(token: str) -> Sequence[str]:
    """Processes of a run that are still there once all had time to go."""
    end = time.monotonic() + HEAL_LIMIT
    while (processes := _processes(token)) and time.monotonic() < end:
        time.sleep(0.1)
    return processes


def _lists() -> set[str]:
    """Namespaces, links, tables and mounts of this machine."""
    lines = {line for command in LISTS for line in _printed(command)}
    return {line for line in lines if " /run/netns " not in line}  # ip's own, made once a boot


def _printed(command: Sequence[str]) -> list[str]:
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        return []
    return [line.strip() for line in done.stdout.splitlines()]


def _processes(token: str) -> list[str]:
    processes = []
    for entry in Path("/proc").iterdir():
        try:
            if entry.name.isdigit() and token.encode() in (entry / "environ").read_bytes():
                command = (entry / "cmdline").read_bytes().split(b"\0")[0].decode(errors="replace")
                processes.append(f"process {entry.name} ({command})")
        except OSError:
            continue
    return processes


def write_table(folder: str, record: Sequence[Tried]) -> None:
    """Put the counts of all runs into the folder's page; what a plan expects stays as it is."""
    path = ROOT / "docs" / "why" / FOLDERS[folder]
    page = path.read_text()
    start = page.index(HEAD) + len(HEAD)
    end = page.index("\n\n", start) + 1
    rows = re.findall(r"^\| `.+?/(.+?)` \| .*? \| (.+?) \|", page[start:end], re.MULTILINE)
    whole = [one for one in record if one.outcome != KILLED]
    lines = (
        _row(f"{folder}/{plan}", expected, [one for one in whole if one.plan == plan])
        for plan, expected in rows
    )
    path.write_text(page[:start] + "".join(lines) + page[end:])


def _row(plan: str, expected: str, tried: Sequence[Tried]) -> str:
    size = len((ROOT / "plans" / f"{plan}.yaml").read_text().splitlines())
    good = sum(one.outcome == EXPECTED for one in tried)
    seconds = [one.seconds for one in tried] or [0.0]
    times = f"{median(seconds):.0f} s | {max(seconds):.0f} s"
    return f"| `{plan}` | {size} | {expected} | {good} of {len(tried)} | {times} |\n"


if __name__ == "__main__":
    sys.exit(main())
