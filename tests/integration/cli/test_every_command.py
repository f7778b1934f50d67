"""One short end-to-end test of each command, for `make test`. Other modules test the details."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_USAGE
from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.cli.app import app

pytestmark = [pytest.mark.quick, pytest.mark.live, pytest.mark.xdist_group("commands")]

PLANS = {
    "good": "{system: raft, workload: register, time_limit: 2s, rate: 50}",
    "stale": """
        system: zookeeper
        workload: {name: register, keys: 1, readers: {node: n3, threads: 2}}
        nemesis: {fault: partition, targets: [n3], at: 1s, duration: 2s}
        time_limit: 3s
        rate: 50
    """,
}


class Case(NamedTuple):
    arguments: str
    output: str
    exit_code: int = EXIT_OK
    stdin: str = ""


CASES = {
    "accept": Case("good --reason harmless", "", EXIT_USAGE),  # It has not been searched.
    "chaos": Case("good --max-time 0s --seed 0", "1 passed"),
    "check": Case("latest", "stale read", EXIT_FAILED),
    "docs": Case("", "README.md"),
    "doctor": Case("", "compiled kernels"),
    "export": Case("upload", "files to upload"),
    "fuzz": Case("good --max-time 0s --seed 0", "1 passed"),
    "github": Case("", "stale read"),
    "list": Case("", "stale"),
    "maelstrom": Case("test -w echo --bin maelstrom/echo.py --time-limit 2 --rate 200", "PASS"),
    "merge": Case("results --results-dir merged", "stale read", EXIT_FAILED),
    "pack": Case("latest", "", EXIT_USAGE),  # Only a run of the driver vm can be packed.
    "replay": Case("latest", "identical", EXIT_FAILED),
    "report": Case("latest", "report.html"),
    "run": Case("good", "PASS"),
    "schema": Case("", '"$schema"'),
    "shell": Case("zookeeper", "done", stdin="write a 1\n"),
    "shrink": Case("latest --max-time 1ms", "shrunk.yaml", EXIT_FAILED),
    "validate": Case("good", "ok"),
    "verify": Case("latest", "NOT FIXED", EXIT_FAILED),
}


def run_case(command: str, case: Case, directory: Path) -> None:
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith("GITHUB_")
    }
    environment["WEAKLINK_SESSION"] = "1"
    environment["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    process = subprocess.run(
        ["weaklink", command, *shlex.split(case.arguments)],
        cwd=directory,
        env=environment,
        input=case.stdin,
        capture_output=True,
        text=True,
    )
    assert process.returncode == case.exit_code, process.stdout + process.stderr
    assert case.output in process.stdout, process.stdout + process.stderr


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with the plans, and one failed run."""
    directory = tmp_path_factory.mktemp("project")
    (directory / "plans").mkdir()
    for name, text in PLANS.items():
        (directory / f"plans/{name}.yaml").write_text(text)
    shutil.copytree(ROOT / "docs/examples/maelstrom", directory / "maelstrom")
    run_case("run", Case("stale", "report.html", EXIT_FAILED), directory)
    assert list(directory.glob("results/latest/anomalies/*.svg"))
    return directory


@pytest.mark.parametrize("command", sorted(app.commands.keys() - ExtensionPoint("COMMANDS").keys()))
def test_command_works(command: str, project: Path, tmp_path: Path) -> None:
    run_case(command, CASES[command], shutil.copytree(project, tmp_path / "copy", symlinks=True))
