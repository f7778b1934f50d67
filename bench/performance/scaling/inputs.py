"""Create the files that the measured commands read."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from datetime import datetime, timedelta
from functools import cached_property
from pathlib import Path

from bench.performance.scaling.histories import REGISTER
from weaklink.harness.results.run_directory import format_directory_name

WEAKLINK = Path(sys.executable).with_name("weaklink")
ECHO_SERVER = Path(__file__).parents[3] / "docs" / "examples" / "maelstrom" / "echo.py"

# The small sizes.
SECONDS = 4  # Of a simulated run.
OPERATIONS = 10_000  # In a history file.
PLANS = 20
RUNS = 100  # In a results directory.

PASSING_PLAN = "{system: raft, workload: register}"
FAILING_PLAN = """
system: zookeeper
workload: {name: register, keys: 1, readers: {node: n3, threads: 2}}
nemesis: {fault: partition, targets: [n3], at: 1s, duration: 2s}
"""


def make_environment() -> dict[str, str]:
    """Return the variables of a user with an installed package, in a CI job outside GitHub."""
    ignored = ("GITHUB_", "GH_", "WEAKLINK_PLOT", "PYTHONDONTWRITEBYTECODE")
    variables = {name: value for name, value in os.environ.items() if not name.startswith(ignored)}
    path = f"{WEAKLINK.parent}{os.pathsep}{os.environ['PATH']}"
    return variables | {"WEAKLINK_SESSION": "1", "PATH": path}


class Inputs:
    """The inputs that are `scale` times the small size. Each is created when it is first used."""

    def __init__(self, directory: Path, scale: int) -> None:
        directory.mkdir()
        self.directory = directory
        self.scale = scale
        self.seconds = SECONDS * scale
        self.operations = OPERATIONS * scale
        self.echo_server = ECHO_SERVER

    @cached_property
    def passing_plan(self) -> Path:
        return self._write("passing.yaml", PASSING_PLAN)

    @cached_property
    def failing_plan(self) -> Path:
        return self._write("failing.yaml", f"{FAILING_PLAN}time_limit: {self.seconds}s\n")

    @cached_property
    def failed_run(self) -> Path:
        return (self._save_results("failed", "run", self.failing_plan) / "latest").resolve()

    @cached_property
    def failed_search(self) -> Path:
        """The results directory of `chaos`, with one failure."""
        options = "--fail-fast", "--seed", "0", "--jobs", "1"
        return self._save_results("searched", "chaos", self.failing_plan, *options)

    @cached_property
    def plans(self) -> Path:
        """A directory of plans."""
        (self.directory / "plans").mkdir()
        for number in range(PLANS * self.scale):
            self._write(f"plans/plan-{number}.yaml", FAILING_PLAN)
        return self.directory / "plans"

    @cached_property
    def many_runs(self) -> Path:
        """A results directory with copies of one passing run."""
        results = self._save_results("job", "run", self.passing_plan, "--time-limit", "1s")
        run = (results / "latest").resolve()
        for number in range(1, RUNS * self.scale):
            started = datetime.fromisoformat(run.name) - timedelta(seconds=number)
            shutil.copytree(run, run.with_name(format_directory_name(started)))
        return results

    @cached_property
    def history(self) -> Path:
        path = self.directory / "history.jsonl"
        REGISTER.save(path, self.operations)
        return path

    @cached_property
    def shell_script(self) -> Path:
        lines = (f"write a {number}\n" for number in range(100 * self.scale))
        return self._write("script.txt", "".join(lines))

    def _write(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(text)
        return path

    def _save_results(self, name: str, *arguments: str | Path) -> Path:
        results = self.directory / name
        command = [WEAKLINK, *arguments, "--results-dir", results]
        subprocess.run(command, env=make_environment(), stdout=subprocess.DEVNULL, check=False)
        return results
