"""A power failure during a sync. In a guest, its timing does not depend on the machine."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
import yaml

from tests.support.paths import ROOT
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.disks import fuse
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.intervals import nemesis_events

pytestmark = [pytest.mark.slow, pytest.mark.needs("driver: vm")]


def test_power_failure_does_not_wait_for_a_sync_in_progress(tmp_path: Path) -> None:
    if reason := fuse.unavailable_reason():
        pytest.skip(reason)
    system = yaml.safe_load((ROOT / "docs/examples/kvd.yaml").read_text())["system"]
    system["command"][:2] = [sys.executable, "-I", "-S", str(ROOT / "docs/examples/kvd.py")]
    plan = {
        "system": system,
        "driver": "vm",
        "nodes": 1,
        "workload": {"name": "register", "keys": 1},
        # The clients write faster than the disk syncs, so a sync is always in progress.
        "nemesis": [
            {"fault": "slow-disk", "targets": "n1", "delay": "300ms", "at": "500ms"},
            {"fault": "lose-unsynced", "targets": "n1", "at": "2s", "duration": "100ms"},
        ],
        "time_limit": "4s",
        "concurrency": 4,
        "rate": 40,
        "thresholds": {"min_ok_ops_during_faults": 0, "min_ok_ops": 0},
    }
    options = RunOptions(results_dir=tmp_path, retention=Retention.HISTORIES)
    result = run_plan(load_plan(plan), options)
    assert result.exit_code == EXIT_OK, result.summary
    assert result.directory
    events = nemesis_events(load_run(result.directory).history)
    assert sum(event.evidence.get("lost", 0) for event in events) == 1
