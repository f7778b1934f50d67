"""Runs one case with the `weaklink` command."""

from __future__ import annotations

import json
import sysconfig
from pathlib import Path

from bench.ordinary_bugs.outcomes import Outcome, Verdict, list_finding_codes
from bench.ordinary_bugs.servers import Case
from bench.performance.process_tree import measure_command

WEAKLINK = Path(sysconfig.get_path("scripts"), "weaklink")
TIMEOUT_S = 900


def run_case(server: str, case: Case, seed: int, cwd: Path, results_dir: Path) -> Outcome:
    """Test the server that was built in `cwd`, and save the run and its terminal output."""
    directory = results_dir / server / case.name / f"seed-{seed}"
    directory.mkdir(parents=True, exist_ok=True)
    earlier_runs = _list_saved_runs(directory)
    command: list[str | Path] = [WEAKLINK, "run", case.plan, "--seed", str(seed)]
    for override in case.overrides:
        command += ["--set", override]
    usage = measure_command([*command, "--results-dir", directory], cwd=cwd, timeout_s=TIMEOUT_S)
    ending = f"\nKilled at the benchmark's {usage.exceeded} limit.\n" if usage.exceeded else ""
    (directory / "output.txt").write_text(usage.output + ending)

    new_runs = sorted(_list_saved_runs(directory) - earlier_runs)
    if not new_runs:  # Python also exits with 1 if Weaklink cannot be imported.
        return Outcome(server, case, seed, Verdict.ERROR, (), usage.wall_s, usage.cpu_s)
    verdict = Verdict.from_exit_code(usage.exit_code)
    codes = list_finding_codes(json.loads(new_runs[-1].read_text()))
    return Outcome(server, case, seed, verdict, codes, usage.wall_s, usage.cpu_s)


def _list_saved_runs(directory: Path) -> set[Path]:
    return {path.resolve() for path in directory.glob("*/*/results.json")}
