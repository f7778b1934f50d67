"""Runs cases with the `weaklink` command."""

from __future__ import annotations

import json
import sysconfig
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from bench.ordinary_bugs.building import build_server
from bench.ordinary_bugs.findings import read_findings
from bench.ordinary_bugs.outcomes import Outcome, Verdict, format_outcome, list_finding_codes
from bench.ordinary_bugs.servers import Case, Edit, Server
from bench.performance.process_tree import measure_command

WEAKLINK = Path(sysconfig.get_path("scripts"), "weaklink")
TIMEOUT_S = 900


class Run(Struct, frozen=True):
    """One case of a server, with one seed."""

    server: Server
    case: Case
    seed: int


class Runner:
    """Builds the servers as they are needed, and runs their cases.

    Args:
        weaklink: The command to measure.
        results_dir: Gets a directory SERVER/CASE/seed-N for each run.
        scratch: The directory for the builds.
        jobs: The number of parallel runs.
        reuses: Whether a verdict that is already in `results_dir` takes the place of a run.
    """

    def __init__(
        self, weaklink: Path, results_dir: Path, scratch: Path, *, jobs: int, reuses: bool
    ) -> None:
        self._weaklink = weaklink
        self._results_dir = results_dir
        self._scratch = scratch
        self._jobs = jobs
        self._reuses = reuses
        self._builds: dict[tuple[str, Edit | None], Path] = {}
        self._outcomes: dict[Run, Outcome] = {}

    def execute(self, runs: Sequence[Run]) -> list[Outcome]:
        """Return the outcomes of `runs` in order. Execute the new ones, and print each outcome."""
        for run in dict.fromkeys(runs):
            if self._reuses and run not in self._outcomes:
                outcome = _load_outcome(run, _find_latest(self._locate(run)))
                if outcome.verdict is not Verdict.ERROR:
                    self._record(run, outcome)
        builds = {run: self._build(run) for run in runs if run not in self._outcomes}
        pool = ThreadPoolExecutor(self._jobs)
        try:
            futures = {pool.submit(self._run, run, cwd): run for run, cwd in builds.items()}
            for future in as_completed(futures):
                self._record(futures[future], future.result())
        finally:
            pool.shutdown(cancel_futures=True)
        return [self._outcomes[run] for run in runs]

    def _record(self, run: Run, outcome: Outcome) -> None:
        self._outcomes[run] = outcome
        print(format_outcome(outcome), flush=True)

    def _locate(self, run: Run) -> Path:
        return self._results_dir / run.server.name / run.case.name / f"seed-{run.seed}"

    def _build(self, run: Run) -> Path:
        """Build a server once for each version of its libraries."""
        version = run.server.name, run.case.edit
        if version not in self._builds:
            self._builds[version] = build_server(run.server, run.case.edit, self._scratch)
        return self._builds[version]

    def _run(self, run: Run, cwd: Path) -> Outcome:
        """Test the server that was built in `cwd`, and save the run and its terminal output."""
        directory = self._locate(run)
        directory.mkdir(parents=True, exist_ok=True)
        earlier = _find_latest(directory)
        command: list[str | Path] = [self._weaklink, "run", run.case.plan, "--seed", str(run.seed)]
        for override in run.case.overrides:
            command += ["--set", override]
        command += ["--results-dir", directory]
        usage = measure_command(command, cwd=cwd, timeout_s=TIMEOUT_S)
        ending = f"\nKilled at the benchmark's {usage.exceeded} limit.\n" if usage.exceeded else ""
        (directory / "output.txt").write_text(usage.output + ending)

        latest = _find_latest(directory)
        if latest == earlier:  # Python also exits with 1 if Weaklink cannot be imported.
            outcome = _load_outcome(run, None)
        else:
            verdict = Verdict.from_exit_code(usage.exit_code)
            outcome = replace(_load_outcome(run, latest), verdict=verdict)
        return replace(outcome, wall_s=usage.wall_s, cpu_s=usage.cpu_s)


def _find_latest(directory: Path) -> Path | None:
    """Return the main run of the latest test that has saved its results in `directory`."""
    saved = (path.parent.resolve() for path in directory.glob("*/latest/results.json"))
    return max(saved, key=lambda run_dir: run_dir.name, default=None)


def _load_outcome(run: Run, run_dir: Path | None) -> Outcome:
    """Return the outcome that is saved in `run_dir`, without times. Without one, it is an error."""
    if run_dir is None:
        return Outcome(run.server.name, run.case, run.seed, Verdict.ERROR, (), 0, 0)
    results = json.loads((run_dir / "results.json").read_text())
    verdict = Verdict.from_exit_code(results["exit_code"])
    codes = list_finding_codes(results)
    findings = read_findings(run_dir, results)
    return Outcome(run.server.name, run.case, run.seed, verdict, codes, 0, 0, findings)
