"""Run a plan with and without thread stalls, for the same CPU time each.

    python -m bench.races.compare bench/races/zookeeper-4785.yaml

The two arms take turns, one run at a time. Each run appends a line to runs.jsonl in the results
directory, so a second command continues where the first stopped. A verdict only names a symptom:
read the run's logs to decide which bug it shows.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

import click
import msgspec
from msgspec import Struct

from bench.performance.process_tree import measure_command

WEAKLINK = Path(sys.executable).with_name("weaklink")
# Seeds take turns: the fault's defaults, then shorter and longer stalls from the range of `fuzz`.
STALL_SETTINGS = (
    {"one_in": 40, "max_length": "30ms"},
    {"one_in": 5, "max_length": "3ms"},
    {"one_in": 200, "max_length": "100ms"},
)


class RaceRun(Struct, frozen=True):
    """One line of the log.

    Attributes:
        stalls: The options of the fault `stall`, or None in the arm without it.
        cpu_s: The CPU time of all processes, including the guest, the checks and the report.
        verdicts: The verdict of each check that was not valid.
    """

    plan: str
    seed: int
    stalls: dict[str, int | str] | None
    cpu_s: float
    exit_code: int
    verdicts: dict[str, str]
    directory: str


def run_once(plan: Path, seed: int, has_stalls: bool, results_dir: Path) -> RaceRun:
    """Run the plan in a guest. Stalls cover all nodes and the whole workload."""
    command = [WEAKLINK, "run", str(plan), "--driver", "vm", "--json"]
    command += ["--seed", str(seed), "--results-dir", str(results_dir)]
    stalls = None
    if has_stalls:
        stalls = STALL_SETTINGS[seed % len(STALL_SETTINGS)]
        faults = msgspec.yaml.decode(plan.read_bytes()).get("nemesis", [])
        faults.append({"fault": "stall", "targets": "all", "at": "0s", **stalls})
        command += ["--set", f"nemesis={json.dumps(faults)}"]
    usage = measure_command(command, memory_limit_mb=8000)
    records = [json.loads(line) for line in usage.output.splitlines() if line.startswith("{")]
    if not records or "results" not in records[-1]:
        raise click.ClickException(f"seed {seed} has no result:\n{usage.output}")
    outcome = records[-1]
    verdicts = {
        check: result["verdict"]
        for check, result in outcome["results"].items()
        if result["verdict"] != "valid"
    }
    directory = Path(outcome["directory"]).name
    cpu_s = round(usage.cpu_s, 1)
    return RaceRun(plan.stem, seed, stalls, cpu_s, usage.exit_code, verdicts, directory)


def read_arm(log: Path, plan: Path, has_stalls: bool) -> list[RaceRun]:
    runs = msgspec.json.Decoder(RaceRun).decode_lines(log.read_bytes())
    return [run for run in runs if run.plan == plan.stem and bool(run.stalls) == has_stalls]


def total_cpu_minutes(runs: list[RaceRun]) -> float:
    return sum(run.cpu_s for run in runs) / 60


@click.command(help=__doc__)
@click.argument("plan", type=click.Path(exists=True, path_type=Path))
@click.option("--cpu-minutes", default=20.0, help="The CPU time of each arm.")
@click.option("--results-dir", default="results/races", type=click.Path(path_type=Path))
def main(plan: Path, cpu_minutes: float, results_dir: Path) -> None:
    results_dir.mkdir(parents=True, exist_ok=True)
    log = results_dir / "runs.jsonl"
    log.touch()
    while True:
        arms = {has_stalls: read_arm(log, plan, has_stalls) for has_stalls in (False, True)}
        has_stalls = total_cpu_minutes(arms[True]) < total_cpu_minutes(arms[False])
        if total_cpu_minutes(arms[has_stalls]) >= cpu_minutes:
            return
        run = run_once(plan, len(arms[has_stalls]) + 1, has_stalls, results_dir)
        line = msgspec.json.encode(run).decode()
        print(line, flush=True)
        with log.open("a") as file:
            file.write(line + "\n")


if __name__ == "__main__":
    main()
