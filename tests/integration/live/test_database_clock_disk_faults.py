"""Tests of clock and disk faults on real databases, including their evidence and cleanup."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import Any

import pytest

from tests.support.live.leaked_processes import wait_for_leaked_processes
from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.paths import ROOT
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.options import OptionCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.clocks import vdso_clock
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

DATABASE_PLANS = ROOT / "plans" / "databases"
BUMP_CLOCK_SETTING = (
    "nemesis=[{fault: bump-clock, targets: all, delta: -30s, "
    "at: 500ms, duration: 500ms, every: 5s}]"
)

pytestmark = pytest.mark.live


def run_database_plan(name: str, results: Path, *settings: str) -> Any:
    plan = load_plan(DATABASE_PLANS / f"{name}.yaml", list(settings))
    return run_until_conclusive(plan, results)


def mounts_under(directory: Path) -> list[str]:
    lines = Path("/proc/self/mounts").read_text().splitlines()
    return [line for line in lines if str(directory) in line]


@pytest.mark.needs("system: redis", "clock faults (databases)")
def test_redis_observes_the_injected_clock_offset(tmp_path: Path, run_token: str) -> None:
    settings = (
        BUMP_CLOCK_SETTING,
        "time_limit=2s",
        "recovery_time=0s",
        "expect={}",
        "thresholds.min_ok_ops=1",
    )
    result = run_database_plan("redis-synced", tmp_path, *settings)
    assert result.results["faults-applied"].verdict == "valid", result.results["faults-applied"]
    evidence = result.results["faults-applied"].data["clock bump-clock"]
    assert evidence["moved_ms"] == evidence["off_ms"] == 30_000, evidence
    assert result.results["linearizable"].verdict == "valid"
    assert result.directory and not list(result.directory.glob("*/data")), (
        "node data should be kept only for failed runs"
    )
    assert not wait_for_leaked_processes(run_token, 5)


@pytest.mark.real
@pytest.mark.needs("system: etcd", "clock faults (databases)")
@pytest.mark.skipif(bool(vdso_clock.explain_unavailable()), reason="needs ptrace on x86-64 Linux")
def test_go_program_logs_the_shifted_time_after_a_restart(tmp_path: Path, run_token: str) -> None:
    faults = (
        "{fault: bump-clock, targets: n1, delta: 87660h, at: 500ms, duration: 4s}",  # Ten years.
        "{fault: kill, targets: n1, at: 1500ms, duration: 200ms}",
    )
    settings = ("system=etcd", "nodes=3", f"nemesis=[{', '.join(faults)}]", "time_limit=5s")
    result = run_database_plan("redis-synced", tmp_path, *settings)
    assert result.results["faults-applied"].verdict == "valid", result.results["faults-applied"]
    shifted_date = re.compile(rf"{time.gmtime(time.time() + 87660 * 3600).tm_year}[-/]\d\d[-/]")
    logs = result.directory.glob("n?/*log")
    assert {log.parent.name for log in logs if shifted_date.search(log.read_text())} == {"n1"}
    assert not wait_for_leaked_processes(run_token, 5)


def test_corrupt_fault_on_external_program_is_rejected() -> None:
    with pytest.raises(
        PlanError, match="record format and recovery procedure of 'redis' are unknown"
    ):
        load_plan(DATABASE_PLANS / "redis-synced.yaml", ["nemesis=[{fault: corrupt}]"])


@pytest.mark.real
@pytest.mark.needs("disk faults (databases)")
@pytest.mark.parametrize(
    "system",
    [
        pytest.param(name, marks=pytest.mark.needs(f"system: {name}"))
        for name in ("etcd", "redis", "zookeeper-server")
    ],
)
def test_database_survives_slow_and_full_disk(system: str, tmp_path: Path, run_token: str) -> None:
    faults = (
        "{fault: slow-disk, targets: n1, delay: 50ms, at: 500ms, duration: 2200ms}",
        "{fault: fill-disk, targets: n1, at: 3s, duration: 1s}",
    )
    mode = "" if system == "redis" else ", read_mode: sync"
    settings = (
        f"system={{name: {system}{mode}}}",
        f"nemesis=[{', '.join(faults)}]",
        "time_limit=6s",
    )
    nodes = "nodes=1" if system == "redis" else "nodes=3"  # Sentinel would fail over.
    result = run_database_plan("redis-synced", tmp_path, *settings, nodes)
    assert not {
        check_name: check for check_name, check in result.results.items() if check.exit_code
    }
    evidence = result.results["faults-applied"].data
    assert evidence["disk slow-disk"]["slowed"] > 0 and evidence["disk fill-disk"]["refused"] > 0
    assert not mounts_under(tmp_path) and not wait_for_leaked_processes(run_token, 5)


@pytest.mark.real
@pytest.mark.needs("system: redis", "disk faults (databases)")
def test_wipe_clears_data_on_fault_injecting_disk(tmp_path: Path, run_token: str) -> None:
    faults = (
        "{fault: kill, targets: n1, wipe: true, silent_wipe: true, at: 2s, duration: 500ms}",
        "{fault: slow-disk, targets: n1, at: 500ms, duration: 1s}",
    )
    settings = (
        "workload={name: set}",  # Registers may be overwritten before a read notices the loss.
        f"nemesis=[{', '.join(faults)}]",
        "time_limit=4s",
        "expect.lost-writes=invalid",
    )
    result = run_database_plan("redis-synced", tmp_path, *settings)
    assert result.results["lost-writes"].verdict == "invalid"
    assert result.results["faults-applied"].data["kill"]["files"] > 0
    assert not wait_for_leaked_processes(run_token, 5)


@pytest.mark.real
@pytest.mark.needs("system: etcd", "disk faults (databases)")
def test_member_is_wiped_after_a_power_failure(tmp_path: Path, run_token: str) -> None:
    faults = (
        "{fault: lose-unsynced, targets: n3, at: 1s}",
        "{fault: membership, targets: n3, at: 6s, duration: 500ms}",
    )
    settings = ("system=etcd", "nodes=3", "rate=10", "driver_options.disk_backend=fuse")
    nemesis = f"nemesis=[{', '.join(faults)}]"
    result = run_database_plan("redis-synced", tmp_path, *settings, nemesis, "time_limit=15s")
    evidence = result.results["faults-applied"].data["membership"]
    assert evidence["wiped"] == 1 and evidence["files"] > 0
    assert not mounts_under(tmp_path) and not wait_for_leaked_processes(run_token, 5)


@pytest.mark.real
@pytest.mark.needs("version and packages", "disk faults (databases)")
@pytest.mark.parametrize(("version", "verdict"), [("7.0.0", "invalid"), ("7.0.4", "valid")])
def test_strict_directories_show_that_redis_did_not_sync_its_manifest(
    version: str, verdict: str, tmp_path: Path
) -> None:
    """https://github.com/redis/redis/pull/10737"""
    faults = (
        "{fault: maintenance, task: compact, at: 1s}",
        "{fault: lose-unsynced, at: 4s, duration: 300ms}",
    )
    settings = ("workload=set", f"system.version={version}", f"nemesis=[{', '.join(faults)}]")
    strict = "driver_options.strict_directories=true"
    result = run_database_plan("redis-synced", tmp_path, *settings, strict, "time_limit=5s")
    assert result.results["lost-writes"].verdict == verdict


@pytest.mark.real
@pytest.mark.needs("version and packages", "power failures (databases)")
@pytest.mark.parametrize(("version", "loses_old_writes"), [("7.0.4", True), ("7.0.10", False)])
def test_loss_age_shows_that_redis_did_not_sync_its_previous_log(
    version: str, loses_old_writes: bool, tmp_path: Path
) -> None:
    """https://github.com/redis/redis/pull/11004"""
    plan = {
        "system": {
            "name": "redis",
            "version": version,
            "fsync": "everysec",
            "settings": {"rdb-key-save-delay": 20_000_000},  # The rewrite never finishes.
        },
        "nodes": 1,
        "driver": "live",
        "workload": {"name": "set", "max_loss_age": "3s"},
        "time_limit": "10s",
    }

    def is_invalid(rewrite_time: str) -> bool:
        nemesis = [
            {"fault": "maintenance", "task": "compact", "at": rewrite_time},
            {"fault": "lose-unsynced", "at": "9s", "duration": "500ms"},
        ]
        result = run_plan(load_plan(plan | {"nemesis": nemesis}), RunOptions(results_dir=tmp_path))
        return result.results["lost-writes"].verdict == "invalid"

    # Nothing is lost if the rewrite happens to start just after a sync.
    assert any(map(is_invalid, ("3500ms", "3900ms"))) == loses_old_writes


@pytest.mark.parametrize(
    ("restriction", "feature"),
    [
        ("driver_options.disk_backend=syscalls", "driver_options.strict_directories=true"),
        ("driver=sim", "driver_options.strict_directories=true"),
        ("driver=sim", "nemesis=[{fault: io-error}]"),
    ],
)
def test_features_are_rejected_where_they_are_missing(restriction: str, feature: str) -> None:
    with pytest.raises(PlanError) as caught:
        load_plan(DATABASE_PLANS / "redis-synced.yaml", [restriction, feature])
    assert {issue.code for issue in caught.value.issues} == {OptionCode.UNSUPPORTED}


@pytest.mark.real
@pytest.mark.needs("system: redis")
@pytest.mark.parametrize("name", ["redis-unsynced", "redis-synced"])
@pytest.mark.parametrize(
    "disk",
    [
        pytest.param("fuse", marks=pytest.mark.needs("disk faults (databases)")),
        pytest.param("syscalls", marks=pytest.mark.needs("power failures (databases)")),
    ],
)
def test_redis_loses_only_unsynced_writes_on_power_failure(
    name: str, disk: str, tmp_path: Path, run_token: str
) -> None:
    result = run_database_plan(name, tmp_path, f"driver_options.disk_backend={disk}")
    assert not {
        check_name: check for check_name, check in result.results.items() if check.exit_code
    }
    assert result.metrics["disk"] == disk
    assert not mounts_under(tmp_path) and not wait_for_leaked_processes(run_token, 5)


@pytest.mark.real
@pytest.mark.needs("system: nats", "power failures (databases)")
@pytest.mark.parametrize("name", ["nats-all-lose-power", "nats-synced"])
def test_nats_loses_only_unsynced_writes_on_power_failure(
    name: str, tmp_path: Path, run_token: str
) -> None:
    result = run_database_plan(name, tmp_path, "driver_options.disk_backend=syscalls")
    assert not {
        check_name: check for check_name, check in result.results.items() if check.exit_code
    }
    assert not wait_for_leaked_processes(run_token, 5)
