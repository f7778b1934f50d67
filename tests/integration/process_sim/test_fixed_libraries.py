"""A bug that a published library had is found again, and not in the version that mended it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from bench.findings import fixed_upstream


@pytest.mark.real
@pytest.mark.timeout(900)
@pytest.mark.needs("system: valkey")
def test_explore_finds_the_job_that_a_killed_client_of_rq_left_behind(tmp_path: Path) -> None:
    bug = next(bug for bug in fixed_upstream.listed()["known beforehand"] if bug.library == "rq")
    try:
        wrong, right = (
            fixed_upstream.environment(bug, it)
            for it in (fixed_upstream.WRONG, fixed_upstream.MENDED)
        )
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"needs Python {bug.python}, and rq from PyPI: {error}")

    def explore(commands: Path, seed: int) -> subprocess.CompletedProcess[str]:
        words = f"explore {bug.plan} --driver sim --budget 0s --jobs 1 --seed {seed} --results"
        return subprocess.run(
            [sys.executable, "-m", "weaklink.harness.cli.main", *words.split(), tmp_path],
            cwd=fixed_upstream.ROOT,
            env={**os.environ, "PATH": f"{commands}:{os.environ['PATH']}"},
            capture_output=True,
            text=True,
        )

    seed, found = next((n, done) for n in range(40) if (done := explore(wrong, n)).returncode)
    assert (found.returncode, bug.shows in found.stdout) == (1, True), found.stdout + found.stderr
    assert explore(right, seed).returncode == 0
