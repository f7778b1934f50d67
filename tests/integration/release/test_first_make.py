"""The Makefile explains a missing requirement, recovers from a failure, and shows progress."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from tests.support.paths import ROOT


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """Return a checkout whose installer only needs pip, and downloads nothing."""
    shutil.copy(ROOT / "Makefile", tmp_path)
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "scripts/install.py").write_text("import pip")
    (tmp_path / "pyproject.toml").touch()
    return tmp_path


def install(checkout: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["make", f"PYTHON={sys.executable}", "NATIVE_SOURCES=", ".venv/ready"],
        cwd=checkout,
        env={"PATH": os.environ["PATH"], "PYTHONPATH": str(checkout)},
        capture_output=True,
        text=True,
    )


def test_missing_ensurepip_names_the_debian_package(checkout: Path) -> None:
    (checkout / "sitecustomize.py").write_text("import sys; sys.modules['ensurepip'] = None")
    result = install(checkout)
    assert result.returncode != 0
    assert f"python3.{sys.version_info.minor}-venv" in result.stderr
    assert not (checkout / ".venv").exists()


def test_incomplete_environment_is_created_again(checkout: Path) -> None:
    venv.create(checkout / ".venv", symlinks=True, with_pip=False)
    result = install(checkout)
    assert result.returncode == 0, result.stderr


def test_progress_is_shown_during_collection(tmp_path: Path) -> None:
    # This module cannot be collected until the progress has reached the log.
    (tmp_path / "test_waiting.py").write_text(
        "import pathlib, time\n"
        "while 'collecting tests' not in pathlib.Path('log').read_text(): time.sleep(0.1)\n"
        "def test_nothing(): pass\n"
    )
    plugins = ["-p", "xdist.plugin", "-p", "tests.support.reporting_plugin"]
    with (tmp_path / "log").open("w") as log:
        subprocess.run(
            [sys.executable, "-m", "pytest", "-q", "-n1", *plugins],
            cwd=tmp_path,
            env={"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            stdout=log,
            check=True,
            timeout=120,
        )
