"""Kernels never index out of bounds. Numba checks this only when configured to."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT

KERNEL_TEST_FILES = (  # Together, these tests run every kernel.
    "linearizability/encode/test_encode.py",
    "linearizability/search/native/test_depth_first.py",
    "linearizability/search/native/test_frontier.py",
    "linearizability/search/native/test_string_states.py",
    "linearizability/search/test_small_keys.py",
    "linearizability/dispatch/test_batch.py",
    "linearizability/monitors/test_register.py",
    "linearizability/monitors/test_register_zones.py",
    "transactions/test_solver_differential.py",
)
OUT_OF_BOUNDS_SCRIPT = """
import numpy as np
from weaklink.checker.base.jit import compile_kernel

def last(numbers, place):
    return numbers[place]

print(compile_kernel(last)(np.arange(3), 2))
compile_kernel(last)(np.arange(3), 3)
"""


def run_with_bounds_checks(directory: Path, *args: str) -> subprocess.CompletedProcess[str]:
    """Run Python with Numba's bounds checking enabled."""
    env = {**os.environ, "NUMBA_BOUNDSCHECK": "1", "NUMBA_CACHE_DIR": str(directory)}
    return subprocess.run(
        [sys.executable, *args], env=env, cwd=ROOT, capture_output=True, text=True
    )


@pytest.mark.real
@pytest.mark.timeout(1200)
def test_no_kernel_indexes_out_of_bounds(tmp_path: Path) -> None:
    files = [str(ROOT / "tests/unit/checker" / name) for name in KERNEL_TEST_FILES]
    completed = run_with_bounds_checks(
        tmp_path, "-m", "pytest", "-q", "--real", "-p", "no:cacheprovider", *files
    )
    assert completed.returncode == 0, completed.stdout[-3000:] + completed.stderr[-1000:]


@pytest.mark.real
def test_out_of_bounds_index_is_detected(tmp_path: Path) -> None:
    (tmp_path / "last.py").write_text(OUT_OF_BOUNDS_SCRIPT)
    completed = run_with_bounds_checks(tmp_path, str(tmp_path / "last.py"))
    assert completed.stdout == "2\n"
    assert "IndexError" in completed.stderr
