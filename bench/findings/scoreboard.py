"""Run the plans that reproduce Jepsen's findings, and write the scoreboard's tables.

    python -m bench.findings.scoreboard verify [PLAN...]
    python -m bench.findings.scoreboard measure [--jobs 2] [PLAN...]
    python -m bench.findings.scoreboard write

scoreboard.yaml lists the plans with their findings and controls. A run shows a finding only if it
reports that finding's violation. A control passes only if its status is PASS with no violation, so
an unknown verdict or an error counts against both.

`measure` appends each run to scoreboard.jsonl, with a digest of its plan and overrides. A change to
either makes the earlier runs obsolete.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import secrets
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from datetime import date
from pathlib import Path
from statistics import median
from typing import Any, Literal

import click
import msgspec
import yaml
from msgspec import Struct

ROOT = Path(__file__).resolve().parents[2]
RUN_LOG_PATH = Path(__file__).with_suffix(".jsonl")
PAGE_PATH = ROOT / "docs/generated/scoreboard.md"
GRAPH_DIRECTORY = PAGE_PATH.with_suffix("")
RESULTS_DIRECTORY = ROOT / "results/scoreboard"
RUNS_PER_PLAN = 5
# With a success rate of 4 in 5, this many attempts all miss a finding in one night of 625.
MAX_ATTEMPTS = 4
TABLE_HEADER = (
    "| Finding | Version | Kind | Command | Time | Found | Control | Graph |\n"
    "|---|---|---|---|--:|--:|---|---|\n"
)


class JepsenFinding(Struct, frozen=True, forbid_unknown_fields=True):
    """One row of the scoreboard.

    Attributes:
        name: The stem of the graph's file.
        text: What Jepsen found.
        source: A Markdown link to the report or ticket.
        kind: Whether the database's documentation permits the behavior.
        violation: What a run must report, in the form that `name_violation` returns.
        graph: Text that identifies the finding's plot among those of a run, such as its title.
    """

    name: str
    text: str
    source: str
    kind: Literal["defect", "documented"]
    violation: str
    graph: str


class ScoreboardEntry(Struct, frozen=True, forbid_unknown_fields=True):
    """A plan in plans/databases, with the findings that it shows.

    Attributes:
        plan: The plan's name.
        database: The heading under which its rows appear.
        version: The version that the plan runs.
        jepsen_version: The version that Jepsen tested.
        control: The values for `--set` with which the plan must pass.
        findings: The rows.
    """

    plan: str
    database: str
    version: str
    jepsen_version: str
    control: list[str]
    findings: list[JepsenFinding]

    @property
    def path(self) -> Path:
        return ROOT / "plans/databases" / f"{self.plan}.yaml"

    def list_overrides(self, *, is_control: bool) -> list[str]:
        return [*self.control, "expect={}"] if is_control else []

    def compute_digest(self, *, is_control: bool) -> str:
        """Return a hash of the plan and its overrides. It does not cover defaults or code."""
        plan = yaml.safe_load(self.path.read_text())
        for key in ("title", "description", "expect"):
            plan.pop(key, None)
        text = json.dumps([plan, self.list_overrides(is_control=is_control)], sort_keys=True)
        return hashlib.sha256(text.encode()).hexdigest()[:12]


class ScoreboardRun(Struct, frozen=True):
    """The outcome of one command. `load` is the machine's load average when it ended."""

    date: str
    plan: str
    is_control: bool
    digest: str
    seed: int
    duration_s: float
    load: float
    exit_code: int
    violations: list[str]

    @property
    def is_pass(self) -> bool:
        return self.exit_code == 0 and not self.violations


def load_entries(plans: Sequence[str] = ()) -> list[ScoreboardEntry]:
    """Return the entries of the named plans, or all. Raise click.UsageError for an unknown name."""
    text = Path(__file__).with_suffix(".yaml").read_text()
    entries = msgspec.yaml.decode(text, type=list[ScoreboardEntry])
    if unknown := set(plans) - {entry.plan for entry in entries}:
        raise click.UsageError(f"not on the scoreboard: {', '.join(sorted(unknown))}")
    return [entry for entry in entries if not plans or entry.plan in plans]


def load_runs(entry: ScoreboardEntry, *, is_control: bool) -> list[ScoreboardRun]:
    """Return the recorded runs of the entry's current plan, or of its control."""
    runs = msgspec.json.Decoder(ScoreboardRun).decode_lines(RUN_LOG_PATH.read_bytes())
    digest = entry.compute_digest(is_control=is_control)
    return [run for run in runs if run.digest == digest]


def name_violation(finding: Mapping[str, Any]) -> str:
    """Return the code of a finding in results.json, or else its anomaly and pattern.

    >>> name_violation({"code": "x", "identity": {"anomaly": "G-single", "pattern": "p"}})
    'G-single/p'
    """
    identity = finding.get("identity", {})
    names = [identity[key] for key in ("anomaly", "pattern") if key in identity]
    return "/".join(names) or finding["code"]


def run_entry(
    entry: ScoreboardEntry, seed: int, results: Path, *, is_control: bool
) -> tuple[ScoreboardRun, Path]:
    """Run a plan or its control with the command line, and return the outcome and its directory."""
    directory = results / f"{entry.plan}{'-control' if is_control else ''}-{seed}"
    command = [sys.executable, "-m", "weaklink.harness.cli.main", "run", entry.plan]
    command += ["--seed", str(seed), "--results-dir", str(directory)]
    command += [f"--set={override}" for override in entry.list_overrides(is_control=is_control)]
    digest = entry.compute_digest(is_control=is_control)
    start = time.monotonic()
    process = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    duration_s = round(time.monotonic() - start, 1)
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "output.txt").write_bytes(process.stdout)
    run = ScoreboardRun(
        str(date.today()),
        entry.plan,
        is_control,
        digest,
        seed,
        duration_s,
        round(os.getloadavg()[0], 1),
        process.returncode,
        _list_violations(directory / "latest"),
    )
    print(f"{directory.name}: {duration_s} s, exit code {run.exit_code}, {run.violations}")
    return run, directory / "latest"


def _list_violations(run_directory: Path) -> list[str]:
    path = run_directory / "results.json"
    checks = json.loads(path.read_text())["results"].values() if path.exists() else ()
    invalid = [check for check in checks if check["verdict"] == "invalid"]
    return sorted({name_violation(finding) for check in invalid for finding in check["findings"]})


def verify_entry(entry: ScoreboardEntry, first_seed: int, results: Path) -> list[str]:
    """Run a plan until it has shown all its findings, and its control once. Return the problems."""
    missing = {finding.violation for finding in entry.findings}
    for seed in range(first_seed, first_seed + MAX_ATTEMPTS):
        run, _ = run_entry(entry, seed, results, is_control=False)
        missing -= set(run.violations)
        if not missing:
            break
    problems = [f"{entry.plan}: no {name} in {MAX_ATTEMPTS} runs" for name in sorted(missing)]
    control, directory = run_entry(entry, first_seed, results, is_control=True)
    if not control.is_pass:
        output = (directory.parent / "output.txt").read_text()
        problems.append(f"{entry.plan}: the control did not pass\n{output}")
    return problems


def _get_graph_path(finding: JepsenFinding) -> Path:
    return GRAPH_DIRECTORY / f"{finding.name}.svg"


def copy_missing_graphs(entry: ScoreboardEntry, run_directory: Path) -> None:
    """Copy a run's plots to the documentation, for the findings that have none there."""
    for plot in sorted(run_directory.glob("anomalies/*.svg")):
        for finding in entry.findings:
            if not _get_graph_path(finding).exists() and finding.graph in plot.read_text():
                shutil.copyfile(plot, _get_graph_path(finding))


def _format_rows(entry: ScoreboardEntry) -> Iterator[str]:
    runs = load_runs(entry, is_control=False)
    controls = load_runs(entry, is_control=True)
    version = entry.version
    if entry.jepsen_version != version:
        version += f" (Jepsen: {entry.jepsen_version})"
    overrides = " ".join(f"`--set {shlex.quote(override)}`" for override in entry.control)
    for finding in entry.findings:
        cells = (
            f"{finding.text} ({finding.source})",
            version,
            finding.kind,
            f"`weaklink run {entry.plan}`",
            f"{median(run.duration_s for run in runs):.0f} s" if runs else "",
            f"{sum(finding.violation in run.violations for run in runs)} of {len(runs)}",
            f"{sum(run.is_pass for run in controls)} of {len(controls)} pass with {overrides}",
            f"[graph]({_get_graph_path(finding).relative_to(PAGE_PATH.parent)})",
        )
        yield f"| {' | '.join(cells)} |\n"


def render_page() -> str:
    """Return the page's text, with the table under each database's heading brought up to date."""
    rows: dict[str, list[str]] = {}
    for entry in load_entries():
        rows.setdefault(entry.database, []).extend(_format_rows(entry))
    text = PAGE_PATH.read_text()
    for database, lines in rows.items():
        table = re.search(rf"^## {re.escape(database)}\n\n((?:\|.*\n)+)", text, re.MULTILINE)
        if table is None:
            raise click.ClickException(f"{PAGE_PATH.name} has no table under `## {database}`")
        text = text[: table.start(1)] + TABLE_HEADER + "".join(lines) + text[table.end(1) :]
    return text


def _draw_seed() -> int:
    return secrets.randbelow(10**6)


@click.group(help=__doc__.splitlines()[0])
def main() -> None:
    pass


@main.command()
@click.argument("plans", nargs=-1)
def verify(plans: Sequence[str]) -> None:
    """Check with new seeds that each finding still appears, and that each control passes."""
    problems = []
    for entry in load_entries(plans):
        problems += verify_entry(entry, _draw_seed(), RESULTS_DIRECTORY)
    if problems:
        raise click.ClickException("\n".join(problems))


@main.command()
@click.argument("plans", nargs=-1)
@click.option("--jobs", default=1, help="The number of runs at a time.")
def measure(plans: Sequence[str], jobs: int) -> None:
    """Record runs with new seeds, until each plan and each control has five."""
    entries = {entry.plan: entry for entry in load_entries(plans)}
    pool = ThreadPoolExecutor(jobs)
    try:
        futures = [
            pool.submit(run_entry, entry, _draw_seed(), RESULTS_DIRECTORY, is_control=is_control)
            for index in range(RUNS_PER_PLAN)
            for is_control in (False, True)
            for entry in entries.values()
            if index >= len(load_runs(entry, is_control=is_control))
        ]
        for future in as_completed(futures):
            run, directory = future.result()
            with RUN_LOG_PATH.open("ab") as file:
                file.write(msgspec.json.encode(run) + b"\n")
            if run.exit_code == 0 and not run.is_control:
                copy_missing_graphs(entries[run.plan], directory)
    finally:
        pool.shutdown(cancel_futures=True)


@main.command()
def write() -> None:
    """Update the page's tables from the recorded runs."""
    PAGE_PATH.write_text(render_page())


if __name__ == "__main__":
    main()
