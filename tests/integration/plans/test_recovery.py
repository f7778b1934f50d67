"""What a chain does when it loses a node: reads go on, updates return, an old tail falls silent."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from weaklink.harness.analysis.fault_intervals import intervals
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_directory import load_run
from weaklink.systems.craq.cluster_config import Times

STARTED = datetime(2026, 1, 1, tzinfo=UTC)


def ran(name: str, results: Path, *sets: str, driver: str = "sim") -> History:
    """The history of a bundled plan that came out as it expects."""
    plan = load_plan(bundled_plan(name), [f"driver={driver}", *sets])
    outcome = run_plan(
        plan, RunOptions(results=results, started=STARTED, retention=Retention.HISTORIES)
    )
    assert not {n: j for n, j in outcome.results.items() if j.exit}
    assert outcome.folder is not None
    return load_run(outcome.folder).history


def last_reads(history: History, node: str) -> list[int]:
    """For each fault, how long after its start this node last answered a read within it, in ns."""
    times = [
        call.completion.time
        for call in history.calls
        if call.completion is not None and call.completion.type == "ok"
        if call.invoke.f == "read" and call.completion.node == node
    ]
    found = intervals(history)
    return [max((t - b.start for t in times if b.start <= t <= b.end), default=0) for b in found]


def test_reads_go_on_and_writes_stall_for_the_time_of_detection() -> None:
    plan = load_plan(ROOT / "plans/craq/craq-recovery.yaml", ["time_limit=17s"])
    outcome = run_plan(plan, RunOptions(started=STARTED))
    found = outcome.results["availability"].data["without_ok"]
    assert sorted(found) == ["kill head", "kill middle", "kill tail"]
    times = Times()
    for figures in found.values():
        assert figures["times"] == 1
        assert figures["read_longest_ns"] < times.detect // 2
        assert times.detect - times.ping < figures["write_median_ns"]
        assert figures["write_longest_ns"] < times.detect + times.fence


@pytest.mark.parametrize(
    "driver", ["sim", pytest.param("live", marks=[pytest.mark.live, pytest.mark.real])]
)
def test_old_tail_that_is_cut_off_with_clients_answers_until_its_lease_is_over(
    driver: str, tmp_path: Path
) -> None:
    history = ran("craq-old-tail", tmp_path, "time_limit=14s", driver=driver)
    silent = last_reads(history, "n3")
    assert len(silent) == 2
    late = 50 * MS if driver == "sim" else 1 * SECOND  # what a busy machine takes to tell us
    assert all(Times().lease // 2 < after < Times().lease + late for after in silent)


def test_old_tail_that_looks_at_no_lease_is_caught() -> None:
    plan = load_plan(
        ROOT / "plans/craq/craq-old-tail.yaml", ["system.bug=old-tail-serves", "stop_on=invalid"]
    )
    outcome = run_plan(plan, RunOptions(started=STARTED))
    assert outcome.results["linearizable"].verdict == "invalid"
