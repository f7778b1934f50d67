"""Kernels stay within their arrays. Machine code does not check that unless it is asked to."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent
KERNELS = (  # whose tests ask all kernels
    "encode/test_encode.py", "search/test_dive.py", "search/test_walk.py",
    "search/test_small_keys.py", "search/test_texts.py", "decide/test_together.py",
    "exact/test_unique_values.py", "exact/test_blocks.py", "transactions/test_levels.py",
)  # fmt: skip
LAST = """
import numpy as np
from weaklink.checker.compiled import machine_code

def last(numbers, place):
    return numbers[place]

print(machine_code(last)(np.arange(3), 2))
machine_code(last)(np.arange(3), 3)
"""


def looked_at(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Python with kernels that look at every index."""
    env = {**os.environ, "NUMBA_BOUNDSCHECK": "1", "NUMBA_CACHE_DIR": str(folder)}
    return subprocess.run(
        [sys.executable, *words], env=env, cwd=HERE.parents[1], capture_output=True, text=True
    )


@pytest.mark.real
@pytest.mark.timeout(1200)
def test_no_kernel_leaves_its_arrays(tmp_path: Path) -> None:
    files = [str(HERE / name) for name in KERNELS]
    done = looked_at(tmp_path, "-m", "pytest", "-q", "--real", "-p", "no:cacheprovider", *files)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-1000:]


@pytest.mark.real
def test_a_kernel_that_left_its_array_would_be_found(tmp_path: Path) -> None:
    (tmp_path / "last.py").write_text(LAST)
    done = looked_at(tmp_path, str(tmp_path / "last.py"))
    assert done.stdout == "2\n"
    assert "IndexError" in done.stderr
