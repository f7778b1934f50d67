"""Tests that a live node sends no message before the records it persisted earlier are durable."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.paths import ROOT, SCRIPT_PYTHONPATH

pytestmark = pytest.mark.live


def run_slow_disk_node(directory: Path, scenario: str) -> list[Any]:
    """Run a scenario on a node with a gated fsync, and return its decoded output lines."""
    process = subprocess.run(
        [
            sys.executable,
            str(ROOT / "tests/support/live/gated_fsync_node.py"),
            str(directory),
            scenario,
        ],
        capture_output=True,
        check=True,
        timeout=30,
        env={**os.environ, "PYTHONPATH": SCRIPT_PYTHONPATH},
    )
    return [json.loads(line) for line in process.stdout.splitlines()]


def test_replies_wait_for_durability_and_stay_in_order(tmp_path: Path) -> None:
    assert run_slow_disk_node(tmp_path, "order") == [[0], [0, 1, 2], [0, 1, 2, 3, 4], 2]


def test_records_appended_during_sync_are_group_committed(tmp_path: Path) -> None:
    assert run_slow_disk_node(tmp_path, "group") == [list(range(20)), 2]
