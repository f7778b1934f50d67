"""The fuzzer finds a known bug in a published library, but not in the fixed version."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from apps.bench.findings import fixed_upstream


@pytest.mark.real
@pytest.mark.timeout(900)
@pytest.mark.needs("system: valkey")
def test_fuzz_finds_rq_orphaned_job_bug_only_in_unfixed_version(tmp_path: Path) -> None:
    bug = next(bug for bug in fixed_upstream.load_bugs()["known beforehand"] if bug.library == "rq")
    try:
        buggy_bin, fixed_bin = (
            fixed_upstream.install_release(bug, version)
            for version in (fixed_upstream.BUGGY, fixed_upstream.FIXED)
        )
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"needs Python {bug.python}, and rq from PyPI: {error}")

    def run_fuzz(bin_dir: Path, seed: int) -> subprocess.CompletedProcess[str]:
        args = f"fuzz {bug.plan} --driver sim --max-time 0s --jobs 1 --seed {seed} --results-dir"
        return subprocess.run(
            [sys.executable, "-m", "weaklink.harness.cli.main", *args.split(), tmp_path],
            cwd=fixed_upstream.ROOT,
            env={**os.environ, "PATH": f"{bin_dir}:{os.environ['PATH']}"},
            capture_output=True,
            text=True,
        )

    seed, failing = next(
        (n, process) for n in range(40) if (process := run_fuzz(buggy_bin, n)).returncode
    )
    assert (failing.returncode, bug.shows in failing.stdout) == (1, True), (
        failing.stdout + failing.stderr
    )
    assert run_fuzz(fixed_bin, seed).returncode == 0
