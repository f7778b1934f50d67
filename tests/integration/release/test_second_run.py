"""CI's second `make test` runs what the first one skipped, and the tests of the kernels."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.support.paths import ROOT, TEST_DIRECTORIES
from tests.support.second_run_plugin import KERNEL_TESTS
from weaklink.harness.base.kernels import KERNEL_MODULES

TESTS = """
import os, pytest

def test_plain(): pass
@pytest.mark.xdist_group("group")
def test_grouped(): pass
@pytest.mark.skipif(not os.path.exists("first"), reason="no database")
def test_database(): pass
"""


def run_pytest(directory: Path, *options: str) -> None:
    plugins = ["-p", "tests.support.second_run_plugin", "-p", "xdist.plugin"]
    subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, "-n1", "--dist=loadgroup", *options],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        check=True,
    )


def test_second_run_has_the_skipped_tests_and_those_of_kernels(tmp_path: Path) -> None:
    (tmp_path / "test_other.py").write_text(TESTS)
    (tmp_path / "tests/unit/checker").mkdir(parents=True)
    (tmp_path / "tests/unit/checker/test_kernel.py").write_text("def test_oracle(): pass")
    run_pytest(tmp_path, "--save-passed=first")
    run_pytest(tmp_path, "--omit-passed=first", "--save-passed=second")
    assert sorted((tmp_path / "second").read_text().splitlines()) == [
        "test_other.py::test_database",
        "tests/unit/checker/test_kernel.py::test_oracle",
    ]


def test_unit_tests_of_every_kernel_are_repeated() -> None:
    assert all((ROOT / path).exists() for path in KERNEL_TESTS if path.startswith(TEST_DIRECTORIES))
    for module in KERNEL_MODULES:
        mirrored_path = re.sub(r"^weaklink/(apps/)?", r"\1tests/unit/", module.replace(".", "/"))
        assert mirrored_path.startswith(KERNEL_TESTS)
