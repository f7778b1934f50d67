"""The option `--allowed-skips` turns unexpected skips into a failure."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT

TESTS = """
import pytest

def test_passes(): pass
def test_allowed(): pytest.skip("root ignores directory permissions")
@pytest.mark.xfail
def test_expected_failure(): assert False
"""


def run_pytest(directory: Path) -> subprocess.CompletedProcess[str]:
    options = ["-p", "tests.support.skips_plugin", f"--allowed-skips={ROOT}/.ci/allowed-skips"]
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-q", *options],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )


def test_only_unexpected_skips_fail_the_session(tmp_path: Path) -> None:
    (tmp_path / "test_allowed.py").write_text(TESTS)
    assert run_pytest(tmp_path).returncode == pytest.ExitCode.OK

    (tmp_path / "test_module.py").write_text("import pytest; pytest.importorskip('missing')")
    (tmp_path / "test_function.py").write_text("import pytest\ndef test_db(): pytest.skip('no db')")
    process = run_pytest(tmp_path)
    assert process.returncode == pytest.ExitCode.TESTS_FAILED
    assert "test_module.py: could not import 'missing'" in process.stdout
    assert "test_function.py::test_db: no db" in process.stdout
