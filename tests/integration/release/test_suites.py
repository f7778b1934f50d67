"""A suite does not import the files of the other one, and no test is lost that way."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT


def collect(directory: Path, suite: str, **sources: str) -> subprocess.CompletedProcess[str]:
    """Write end-to-end test modules, and list the tests of a suite."""
    (directory / "pytest.ini").write_text("[pytest]\nmarkers = quick")
    (directory / "tests/integration").mkdir(parents=True)
    for name, source in sources.items():
        (directory / f"tests/integration/{name}.py").write_text(source)
    options = ["-p", "tests.support.suites_plugin", "--collect-only", "-q", "--suite", suite]
    return subprocess.run(
        [sys.executable, "-P", "-m", "pytest", *options],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )


def test_file_without_tests_of_the_suite_is_not_imported(tmp_path: Path) -> None:
    marked = "import pytest\n@pytest.mark.quick\ndef test_marked(): pass"
    process = collect(tmp_path, "quick", test_marked=marked, test_other="raise ImportError")
    assert process.returncode == pytest.ExitCode.OK and "::test_marked" in process.stdout


def test_marker_that_its_suite_would_miss_is_an_error(tmp_path: Path) -> None:
    marks = "import pytest\nfast = pytest.mark.quick"
    hidden = "from marks import fast\n@fast\ndef test_hidden(): pass"
    process = collect(tmp_path, "slow", marks=marks, test_hidden=hidden)
    assert process.returncode == pytest.ExitCode.USAGE_ERROR and "test_hidden.py" in process.stderr
