"""A former name in a plan is an error that names the current one."""

from __future__ import annotations

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.runner.building.build import load_plan


@pytest.mark.parametrize(
    ("override", "current"),
    [
        ("require={}", "thresholds"),
        ("thresholds.ok=1", "min_ok_ops"),
        ("logs.never=panic", "forbid"),
        ("expect.nodes=invalid", "node-crashes"),
        ("driver_options.fabric=nft", "network_backend"),
        ("driver_options.disk_backend=lazyfs", "fuse"),
        ("system.ping=1s", "heartbeat"),
        ("overrides.detect=1s", "failure_timeout"),
        ("system={command: [kv], wait: 1s}", "startup_timeout"),
        ("workload=robustness", "etcd-robustness"),
        ("workload.spread=true", "round_robin_reads"),
        ("nemesis=run", "exec"),
        ("nemesis={fault: kill, at: 1s, for: 1s}", "duration"),
        ("nemesis={fault: kill, announced: false}", "silent_wipe"),
        ("nemesis={fault: kill, targets: expendable}", "quorum-safe"),
    ],
)
def test_error_names_the_current_name(override: str, current: str) -> None:
    with pytest.raises(PlanError, match=f"did you mean '{current}'"):
        load_plan({"system": "craq", "workload": "register"}, [override])
