"""Reproduce known anomalies in real systems, and record how reliably they appear.

This runs the bundled plans for real systems, and appends one line per run to known_anomalies.tsv.
The tables in docs/ and apps/docs/ are generated from all recorded runs.

    python -m bench.findings.known_anomalies [--minutes 30] [--jobs 2] [PLAN...]

A plan that expects an anomaly needs 10 runs. Any other plan needs 20, or 10 if a run takes over a
minute. Each plan also needs one run whose controller is killed midway, to test cleanup. The plan
with the smallest fraction of its runs completed goes first.

After changing a plan, delete its lines from the TSV file.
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

from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.platforms.local.hosts import RUN_TOKEN_VARIABLE
from weaklink.harness.plan.lookup import list_bundled_roots, list_plans_in

ROOT = Path(__file__).resolve().parents[2]
RUN_LOG_PATH = Path(__file__).with_suffix(".tsv")
PLAN_DIRECTORIES = ("databases", "programs", "services")
TABLE_ROW = re.compile(r"^\| `(.+?)` \| (.+?) \|", re.MULTILINE)
TABLE_HEADER = "| plan | expected | runs as expected | median | worst |\n|---|---|---|---|---|\n"
EXPECTED = "as expected"
KILLED = "killed midway"
CLEANUP_TIMEOUT_S = 15.0  # How long a run's processes may take to exit after it ends.
RESOURCE_LIST_COMMANDS = (
    ("ip", "netns", "list"),
    ("ip", "-o", "link"),
    ("nft", "list", "tables"),
    ("cat", "/proc/self/mounts"),
)


class ReproductionRun(Struct, frozen=True):
    """The result of one run: one line of the TSV file."""

    date: str
    plan: str
    seed: int
    duration_s: float
    outcome: str  # EXPECTED, KILLED, or a description of the failure.
    leaked_processes: str


def main() -> int:
    """Run the plans and update the tables. Return 1 after any unexpected result or leak."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("plans", nargs="*", type=Path)
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--jobs", type=int, default=2)
    args = parser.parse_args()
    plans = args.plans or [
        plan
        for root in list_bundled_roots()
        for name in PLAN_DIRECTORIES
        for plan in list_plans_in(root / name)
    ]
    resources_before = _list_host_resources()
    past_runs = load_runs()
    new_runs: list[ReproductionRun] = []
    for run in run_campaign(plans, past_runs, args.jobs, time.monotonic() + 60 * args.minutes):
        with RUN_LOG_PATH.open("a") as file:
            print(*astuple(run), sep="\t", file=file)
        print(
            f"{run.plan:32} {run.duration_s:6.1f} s  {run.outcome} {run.leaked_processes}",
            flush=True,
        )
        new_runs.append(run)
    for page, table in find_tables().items():
        write_table(page, table, [*past_runs, *new_runs])
    leaked = sorted(_list_host_resources() - resources_before)
    print(f"{len(new_runs)} runs; leaked resources: {', '.join(leaked) or 'none'}")
    return int(
        bool(leaked)
        or any(run.leaked_processes or run.outcome not in (EXPECTED, KILLED) for run in new_runs)
    )


def load_runs() -> list[ReproductionRun]:
    """Load all recorded runs from the TSV file."""
    lines = RUN_LOG_PATH.read_text().splitlines() if RUN_LOG_PATH.exists() else []
    return [
        ReproductionRun(run_date, plan, int(seed), float(seconds), outcome, leaked)
        for run_date, plan, seed, seconds, outcome, leaked in (line.split("\t") for line in lines)
    ]


def run_campaign(
    plans: Sequence[Path], past_runs: Sequence[ReproductionRun], jobs: int, deadline: float
) -> Iterator[ReproductionRun]:
    """Run plans, `jobs` at a time, and yield each result as it completes.

    The plan with the smallest fraction of its required runs goes first. No run starts after
    `deadline`, a `time.monotonic` value.
    """
    runs_by_plan = {plan: [run for run in past_runs if run.plan == plan.stem] for plan in plans}
    started = {plan: len(runs_by_plan[plan]) for plan in plans}
    killed = {plan for plan in plans if any(run.outcome == KILLED for run in runs_by_plan[plan])}
    running: dict[Future[ReproductionRun], Path] = {}
    with ThreadPoolExecutor(jobs) as pool:
        while True:
            progress = {
                plan: started[plan] / count_required_runs(plan, runs_by_plan[plan])
                for plan in plans
            }
            while (
                len(running) < jobs and min(progress.values()) < 1 and time.monotonic() < deadline
            ):
                plan = min(progress, key=progress.__getitem__)
                durations = [run.duration_s for run in runs_by_plan[plan]]
                kill_after_s = median(durations) / 2 if durations and plan not in killed else None
                killed |= {plan} if kill_after_s else set()
                started[plan] += 1
                progress[plan] = started[plan] / count_required_runs(plan, runs_by_plan[plan])
                running[pool.submit(run_in_subprocess, plan, started[plan], kill_after_s)] = plan
            if not running:
                return
            for future in wait(running, return_when=FIRST_COMPLETED).done:
                runs_by_plan[running.pop(future)].append(future.result())
                yield future.result()


def count_required_runs(plan: Path, runs: Sequence[ReproductionRun]) -> int:
    """Return the number of runs that a plan needs, including those that are killed midway."""
    is_long = bool(runs) and median(run.duration_s for run in runs) > 60
    complete_runs = 10 if is_long or load_plan(plan).expects_violation else 20
    return complete_runs + max(1, sum(run.outcome == KILLED for run in runs))


def run_in_subprocess(plan: Path, seed: int, kill_after_s: float | None) -> ReproductionRun:
    """Run a plan in a subprocess, saving its results in results/known/.

    If `kill_after_s` is not None, the controller receives SIGKILL after that many seconds.
    """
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
    start = time.monotonic()
    process = subprocess.Popen(
        [*command, "--results-dir", str(results), "--json"],
        env={**os.environ, RUN_TOKEN_VARIABLE: token},
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,  # Progress output.
        start_new_session=True,
    )
    try:
        output, _ = process.communicate(timeout=kill_after_s)
        outcome = EXPECTED if process.returncode == 0 else _describe_failure(output)
    except subprocess.TimeoutExpired:
        process.send_signal(signal.SIGKILL)
        process.communicate()
        outcome = KILLED
    duration_s = round(time.monotonic() - start, 1)
    return ReproductionRun(
        str(date.today()),
        plan.stem,
        seed,
        duration_s,
        outcome,
        ", ".join(find_leaked_processes(token)),
    )


def _describe_failure(output: bytes) -> str:
    """Describe a run's unexpected verdicts, or else its error, from its JSON output."""
    if not output.strip():
        return "the run produced no output"
    summary: dict[str, Any] = json.loads(output.splitlines()[-1])
    mismatches = [
        f"{name}: {result['verdict']} ({result.get('message')})"
        for name, result in summary.get("results", {}).items()
        if result["verdict"] != result["expected"]
    ]
    saved = json.loads((Path(summary["directory"]) / "results.json").read_text())
    messages = [note["message"] for note in (saved["error"], *saved["notes"]) if note]
    return " ".join("; ".join(mismatches or messages).split())


def find_leaked_processes(token: str) -> Sequence[str]:
    """Return the processes of the run with this token that outlive the cleanup timeout."""
    deadline = time.monotonic() + CLEANUP_TIMEOUT_S
    while (processes := _find_processes(token)) and time.monotonic() < deadline:
        time.sleep(0.1)
    return processes


def _list_host_resources() -> set[str]:
    """List this machine's network namespaces, links, nftables tables and mounts."""
    lines = {line for command in RESOURCE_LIST_COMMANDS for line in _read_output_lines(command)}
    # `ip` creates the /run/netns mount once per boot, so it is not a leak.
    return {line for line in lines if " /run/netns " not in line}


def _read_output_lines(command: Sequence[str]) -> list[str]:
    try:
        process = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        return []
    return [line.strip() for line in process.stdout.splitlines()]


def _find_processes(token: str) -> list[str]:
    processes = []
    for entry in Path("/proc").iterdir():
        try:
            if entry.name.isdigit() and token.encode() in (entry / "environ").read_bytes():
                command = (entry / "cmdline").read_bytes().split(b"\0")[0].decode(errors="replace")
                processes.append(f"process {entry.name} ({command})")
        except OSError:
            continue
    return processes


def find_tables() -> dict[Path, str]:
    """Return the text of each table of results, by the page that contains it."""
    tables = {}
    for root in list_bundled_roots():
        for page in sorted(root.parent.glob("docs/*/*.md")):
            if table := re.search(rf"{re.escape(TABLE_HEADER)}(\|.*\n)+", page.read_text()):
                tables[page] = table[0]
    return tables


def write_table(page: Path, table: str, past_runs: Sequence[ReproductionRun]) -> None:
    """Update a table in a page, preserving its "expected" column."""
    complete_runs = [run for run in past_runs if run.outcome != KILLED]
    lines = (
        _format_row(plan, expected, [run for run in complete_runs if run.plan == Path(plan).name])
        for plan, expected in TABLE_ROW.findall(table)
    )
    page.write_text(page.read_text().replace(table, TABLE_HEADER + "".join(lines)))


def _format_row(plan: str, expected: str, runs: Sequence[ReproductionRun]) -> str:
    as_expected = sum(run.outcome == EXPECTED for run in runs)
    durations = [run.duration_s for run in runs] or [0.0]
    times = f"{median(durations):.0f} s | {max(durations):.0f} s"
    return f"| `{plan}` | {expected} | {as_expected} of {len(runs)} | {times} |\n"


if __name__ == "__main__":
    sys.exit(main())
