"""Locations in the checkout that tests use."""

from __future__ import annotations

import os
import re
import subprocess
import tarfile
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
NON_LINUX = ROOT / "tests/support/non_linux"  # In PYTHONPATH, it imitates a client without Linux.
STANDALONE = ROOT / "tests/support/standalone"  # Its files are imported as top-level modules.
# Lets a script import Weaklink and the tests' support code.
SCRIPT_PYTHONPATH = os.pathsep.join(map(str, (ROOT / "src", ROOT, STANDALONE)))
DATA = ROOT / "tests" / "data"
CORE_PACKAGES = ("harness", "checker", "workloads", "nemesis", "systems")
PACKAGES = (*CORE_PACKAGES, *(path.parent.name for path in ROOT.glob("*/registrations.py")))
TEST_DIRECTORIES = ("tests/", *(f"{name}/tests/" for name in PACKAGES if name not in CORE_PACKAGES))
# The directories that have their own docs/, plans/ and bench/.
TREES = (ROOT, *(path.parent for path in ROOT.glob("*/registrations.py")))


def unpack_data(name: str, directory: Path) -> None:
    """Extract an archive of tests/data. Debian 12's Python 3.11.2 has no extraction filters."""
    with tarfile.open(DATA / name) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(directory)


def list_source_files() -> list[Path]:
    """Return the Python files of the package `weaklink`, including those of optional packages."""
    return sorted(
        path
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
        if path.relative_to(ROOT / package).parts[0] not in ("bench", "docs", "plans", "tests")
    )


def bundled_system_plans(pattern: str = "*.yaml") -> list[Path]:
    """Return the plans for the bundled systems, without ZooKeeper recipes, sorted by file name."""
    directories = ("craq", "demo", "faults", "raft", "zookeeper")
    paths = (path for name in directories for path in (ROOT / "plans" / name).glob(pattern))
    plans = [path for path in paths if not path.name.endswith(".accepted.yaml")]
    return sorted(plans, key=lambda path: path.name)


def repository_plans() -> list[Path]:
    """Return every plan file of the project, without the saved runs in tests/data."""
    directories = [tree / name for tree in TREES for name in ("plans", "bench", "docs")]
    paths = [path for directory in directories for path in directory.rglob("*.yaml")]
    return sorted(path for path in paths if re.search(r"^workload:", path.read_text(), re.M))


def list_tracked_files() -> list[str]:
    """Return the files that a clone would have, relative to ROOT. Skip the test outside Git."""
    if not (ROOT / ".git").exists():
        pytest.skip("not a Git checkout")
    return subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines()
