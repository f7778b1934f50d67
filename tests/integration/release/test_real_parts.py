"""Every long test is in exactly one part of `make real`, and a scheduled workflow runs them all."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.support.paths import ROOT, TEST_DIRECTORIES
from tests.support.real_parts import PARTS, find_part

WORKFLOW = yaml.safe_load((ROOT / ".github/workflows/real.yml").read_text())
JOB = WORKFLOW["jobs"]["test"]
TEST_FILES = [
    path.relative_to(ROOT).as_posix()
    for directory in TEST_DIRECTORIES
    for path in (ROOT / directory).rglob("test_*.py")
]
# A checkout without apps/ lacks some parts.
PRESENT_PARTS = [
    part for part, prefixes in PARTS.items() if prefixes[0].startswith(TEST_DIRECTORIES)
]
TESTS = """
import pytest

def test_short(): pass
@pytest.mark.real
def test_long(): pass
"""
COLLECT_EACH = """
import shlex, sys, pytest

for options in sys.argv[1:]:
    plugins = ["-p", "tests.support.suites_plugin", "--import-mode=importlib"]
    assert pytest.main([*plugins, "--collect-only", "-q", *shlex.split(options)]) == 0
"""


@pytest.mark.quick
def test_every_test_file_has_exactly_one_part_and_no_prefix_is_unused() -> None:
    prefixes = [prefix for part in PRESENT_PARTS for prefix in PARTS[part]]
    assert len(prefixes) == len(set(prefixes))
    for prefix in prefixes:
        assert any(file.startswith(prefix) for file in TEST_FILES), prefix
    assert set(map(find_part, TEST_FILES)) == set(PRESENT_PARTS)


@pytest.mark.quick
def test_scheduled_workflow_runs_every_part_for_at_most_an_hour() -> None:
    assert WORKFLOW[True]["schedule"]  # YAML reads the key `on` as true.
    assert JOB["strategy"] == {"fail-fast": False, "matrix": {"part": list(PARTS)}}
    assert JOB["steps"][-1] == {"run": "make real PART=${{ matrix.part }}", "timeout-minutes": 60}


def test_parts_together_select_each_long_test_once(tmp_path: Path) -> None:
    file_by_part = {find_part(file): file for file in TEST_FILES}
    files = [*file_by_part.values(), "tests/new_directory/test_new.py"]
    for file in files:
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).write_text(TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = real")

    options = []
    for part in PRESENT_PARTS:
        make = [
            "make",
            "-s",
            "--no-print-directory",
            "-o",
            ".venv/ready-dev",
            "real",
            f"PART={part}",
            "TESTS=echo",
        ]
        options.append(subprocess.check_output(make, cwd=ROOT, text=True))
    output = subprocess.check_output(
        [sys.executable, "-c", COLLECT_EACH, *options],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        text=True,
    )
    selected = [line for line in output.splitlines() if "::" in line]
    assert sorted(selected) == sorted(f"{file}::test_long" for file in files)
