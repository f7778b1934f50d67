"""Tests of CRAQ after a node failure: reads continue, writes resume, and old leases expire."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.intervals import find_fault_intervals
from weaklink.systems.craq.cluster_config import CraqTimeouts

STARTED = datetime(2026, 1, 1, tzinfo=UTC)


def run_bundled_plan(name: str, results: Path, *overrides: str, driver: str = "sim") -> History:
    """Run a bundled plan, assert that it meets its expectations, and return its history."""
    plan = load_plan(find_bundled_plan(name), [f"driver={driver}", *overrides])
    outcome = run_plan(
        plan, RunOptions(results_dir=results, started=STARTED, retention=Retention.HISTORIES)
    )
    assert not {check: result for check, result in outcome.results.items() if result.exit_code}
    assert outcome.directory is not None
    return load_run(outcome.directory).history


def last_read_offsets(history: History, node: str) -> list[int]:
    """Return the time of `node`'s last successful read during each fault.

    Times are in nanoseconds since the start of the fault, or 0 if there was no such read.
    """
    times = [
        call.completion.time
        for call in history.calls
        if call.completion is not None and call.completion.type == "ok"
        if call.invoke.f == "read" and call.completion.node == node
    ]
    faults = find_fault_intervals(history)
    return [
        max((t - fault.start for t in times if fault.start <= t <= fault.end), default=0)
        for fault in faults
    ]


def test_reads_continue_and_writes_stall_until_failure_is_detected() -> None:
    plan = load_plan(ROOT / "plans/craq/craq-recovery.yaml", ["time_limit=17s", "recovery_time=2s"])
    outcome = run_plan(plan, RunOptions(started=STARTED))
    outages = outcome.results["availability"].data["without_ok"]
    assert sorted(outages) == ["kill head", "kill middle", "kill tail"]
    timeouts = CraqTimeouts()
    for metrics in outages.values():
        assert metrics["count"] == 1
        assert metrics["read_longest_ns"] < timeouts.failure_timeout // 2
        assert timeouts.failure_timeout - timeouts.heartbeat < metrics["write_median_ns"]
        assert metrics["write_longest_ns"] < timeouts.failure_timeout + timeouts.lease_expiry_wait


@pytest.mark.parametrize(
    "driver", ["sim", pytest.param("live", marks=[pytest.mark.live, pytest.mark.real])]
)
def test_partitioned_old_tail_serves_reads_until_its_lease_expires(
    driver: str, tmp_path: Path
) -> None:
    history = run_bundled_plan(
        "craq-old-tail", tmp_path, "time_limit=14s", "rate=100", driver=driver
    )
    offsets = last_read_offsets(history, "n3")
    assert len(offsets) == 2
    # Live responses can be delayed on a busy machine.
    slack = 50 * MS if driver == "sim" else 1 * SECOND
    assert all(
        CraqTimeouts().lease // 2 < offset < CraqTimeouts().lease + slack for offset in offsets
    )


def test_old_tail_that_ignores_its_lease_is_detected() -> None:
    plan = load_plan(
        ROOT / "plans/craq/craq-old-tail.yaml",
        ["system.bug=old-tail-serves", "stop_on=invalid", "driver_options.invariants=false"],
    )
    outcome = run_plan(plan, RunOptions(started=STARTED))
    assert outcome.results["linearizable"].verdict == "invalid"
