"""Each seeded liveness bug of Raft and ZooKeeper fails a plan that the correct system passes."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.bugs.search import inject_bug
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

PLAN = """
system: {{name: {system}, election_timeout: 100ms, heartbeat: 40ms, timeout: 200ms}}
workload: {{name: register, keys: 1}}
nemesis: [{faults}]
time_limit: 4s
concurrency: 6
rate: 30
thresholds: {{min_ok_ops_during_faults: 0}}
"""
ZOOKEEPER = "zookeeper, read_mode: sync"
WIPE = "{fault: kill, silent_wipe: true, targets: n3, at: 500ms, duration: 100ms}"
TRANSFER = "{fault: transfer, targets: %s, at: %dms, duration: 10ms}"
DEAF_N1 = "{fault: partition, targets: {n1: [n2, n3]}, at: 700ms, duration: 3300ms}"
ISOLATE_N3 = "{fault: partition, targets: n3, at: 50ms, duration: 3900ms}"


@pytest.mark.parametrize(
    ("system", "bug", "faults", "code"),
    [
        ("raft", "deaf-leader-stays", [TRANSFER % ("n1", 400), DEAF_N1], "cluster-stalled"),
        pytest.param(
            "raft", "learner-never-promoted", [WIPE], "member-not-back", marks=pytest.mark.real
        ),
        pytest.param(
            "raft",
            "failed-transfer-blocks",
            [ISOLATE_N3, TRANSFER % ("n3", 400)],
            "cluster-stalled",
            marks=pytest.mark.real,
        ),
        pytest.param(
            ZOOKEEPER, "sync-waits-for-all", [ISOLATE_N3], "cluster-stalled", marks=pytest.mark.real
        ),
        (ZOOKEEPER, "wiped-server-never-votes", [WIPE], "member-not-back"),
        pytest.param(
            ZOOKEEPER,
            "reelected-leader-idle",
            [TRANSFER % ("n1", 400), TRANSFER % ("n2", 600), TRANSFER % ("n1", 800)],
            "cluster-stalled",
            marks=pytest.mark.real,
        ),
    ],
)
def test_bug_breaks_only_liveness(
    system: str, bug: str, faults: list[str], code: str, tmp_path: Path
) -> None:
    path = tmp_path / "plan.yaml"
    path.write_text(PLAN.format(system=system, faults=", ".join(faults)))
    plan = load_plan(path)
    options = RunOptions(findings_only=True)
    assert run_plan(plan, options).results["liveness"].verdict == "valid"

    results = run_plan(inject_bug(plan, "system", bug, {}), options).results
    assert results["liveness"].findings[0].code == code
    assert results["linearizable"].verdict != "invalid"


@pytest.mark.parametrize(
    "capacity", ["driver_options: {bandwidth: 1Gbit}", "service_times: {default: 10us}"]
)
def test_ample_capacity_does_not_hide_a_bug(capacity: str, tmp_path: Path) -> None:
    path = tmp_path / "plan.yaml"
    path.write_text(PLAN.format(system="raft", faults=WIPE) + capacity)
    plan = load_plan(path)
    assert run_plan(plan, RunOptions()).results["liveness"].verdict == "valid"

    broken = inject_bug(plan, "system", "learner-never-promoted", {})
    assert run_plan(broken, RunOptions()).results["liveness"].findings[0].code == "member-not-back"
