"""Shards divide the tests by their durations, and live tests never run beside computing ones."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.shards_plugin import DURATIONS_FILE, Batch, assign_shards

MIXED_TESTS = """
import pytest

def test_plain(): pass
@pytest.mark.slow
def test_slow(): pass
@pytest.mark.real
def test_real(): pass
"""
LOGGING_TESTS = """
import time

import pytest

def log(event):
    with open("events", "a") as file:
        print(event, file=file)

@pytest.mark.live
@pytest.mark.parametrize("number", range(4))
def test_waits(number):
    log("live")

@pytest.mark.live
@pytest.mark.xdist_group("server")
def test_waits_in_group():
    log("live")

@pytest.mark.xdist_group("server")
def test_computes_in_group():
    log("computing")

def test_computes():
    log("begins")
    time.sleep(1)  # Gives the other worker a chance to start a live test too early.
    log("ends")
"""


def run_pytest(directory: Path, *options: str) -> str:
    """Run the tests in a directory with the scheduling plugins, and return the output."""
    (directory / "pytest.ini").write_text("[pytest]\nmarkers = slow\n  real\n  live")
    plugins = ["xdist.plugin"]
    plugins += [f"tests.support.{name}_plugin" for name in ("suites", "shards", "waiting")]
    return subprocess.check_output(
        [sys.executable, "-P", "-m", "pytest", "-q", *(f"-p{name}" for name in plugins), *options],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        text=True,
    )


@pytest.mark.quick
def test_shards_are_balanced_by_duration_and_a_new_file_counts_as_the_mean() -> None:
    durations = {"real": {"long": 90, "a": 10, "b": 10, "c": 10}}
    batches = [Batch("real", file) for file in ("a", "b", "c", "long", "new", "newer")]
    first, second = assign_shards(batches, durations, 2)
    assert first == {Batch("real", "long")}
    assert second == set(batches) - first


def test_shards_together_run_each_test_once_and_record_its_duration(tmp_path: Path) -> None:
    files = ["tests/test_a.py", "tests/test_b.py"]
    (tmp_path / "tests").mkdir()
    for file in files:
        (tmp_path / file).write_text(MIXED_TESTS)
    (tmp_path / DURATIONS_FILE).write_text('{"real": {"tests/test_deleted.py": 5}}')

    passed = []
    for shard in ("1/2", "2/2"):
        output = run_pytest(tmp_path, "--real", "-rp", "--shard", shard)
        passed += [line.split()[1] for line in output.splitlines() if line.startswith("PASSED")]
    names = ("test_plain", "test_real", "test_slow")
    assert sorted(passed) == [f"{file}::{name}" for file in files for name in names]

    run_pytest(tmp_path, "--real", "--record-durations", "-n", "2")
    durations = json.loads((tmp_path / DURATIONS_FILE).read_text())
    recorded_files = {suite: sorted(seconds) for suite, seconds in durations.items()}
    assert recorded_files == {"quick": files, "real": files, "slow": files}


def list_events(directory: Path, workers: int) -> list[str]:
    (directory / "test_logging.py").write_text(LOGGING_TESTS)
    run_pytest(directory, "-n", str(workers), "--dist", "loadgroup", "--no-loadscope-reorder")
    return (directory / "events").read_text().split()


def test_live_tests_are_handed_out_last(tmp_path: Path) -> None:
    assert list_events(tmp_path, workers=1) == ["computing", "begins", "ends"] + ["live"] * 5


def test_no_live_test_runs_while_a_test_computes(tmp_path: Path) -> None:
    events = list_events(tmp_path, workers=2)
    assert events.count("live") == 5
    assert "live" not in events[events.index("begins") : events.index("ends")]
