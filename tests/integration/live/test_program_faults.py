"""Clocks and disks of real databases: moved and broken, proved by what they themselves read, and
nothing left behind."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.live.leaked_processes import left_after
from tests.support.live.slow_machine import observed
from tests.support.paths import ROOT
from weaklink.harness.base.errors import PlanError
from weaklink.harness.runner.build import load_plan

KNOWN = ROOT / "plans" / "databases"
BUMP = (
    "nemesis=[{fault: bump-clock, targets: all, delta: -30s, "
    "at: 500ms, duration: 500ms, every: 5s}]"
)

pytestmark = pytest.mark.live


def run(name: str, results: Path, *settings: str) -> Any:
    plan = load_plan(KNOWN / f"{name}.yaml", list(settings))
    return observed(plan, results)


def mounts(folder: Path) -> list[str]:
    lines = Path("/proc/self/mounts").read_text().splitlines()
    return [line for line in lines if str(folder) in line]


@pytest.mark.needs("system: redis", "clocks of databases")
def test_redis_says_itself_how_far_its_clock_was_moved(tmp_path: Path, token: str) -> None:
    settings = (BUMP, "time_limit=2s", "recovery_time=0s", "expect={}", "thresholds.min_ok_ops=1")
    came = run("redis-synced", tmp_path, *settings)
    assert came.results["faults-applied"].verdict == "valid", came.results["faults-applied"]
    told = came.results["faults-applied"].data["clock bump-clock"]
    assert told["moved_ms"] == told["off_ms"] == 30_000, told
    assert came.results["linearizable"].verdict == "valid"
    assert came.folder and not list(came.folder.glob("*/data")), (
        "kept only where something is wrong"
    )
    assert not left_after(token, 5)


def test_clock_of_a_program_in_go_is_refused_before_anything_starts() -> None:
    with pytest.raises(PlanError, match="clock of 'etcd' cannot be moved: it is written in Go"):
        load_plan(KNOWN / "redis-synced.yaml", ["system=etcd", "nodes=3", BUMP])


def test_records_of_a_program_are_not_damaged_since_nobody_else_knows_them() -> None:
    with pytest.raises(
        PlanError, match="nobody but 'redis' knows its records, and how a node comes"
    ):
        load_plan(KNOWN / "redis-synced.yaml", ["nemesis=[{fault: corrupt}]"])


@pytest.mark.real
@pytest.mark.needs("disks of databases")
@pytest.mark.parametrize(
    "system",
    [
        pytest.param(name, marks=pytest.mark.needs(f"system: {name}"))
        for name in ("etcd", "redis", "zookeeper-server")
    ],
)
def test_database_outlives_a_slow_and_a_full_disk(system: str, tmp_path: Path, token: str) -> None:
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
    nodes = "nodes=1" if system == "redis" else "nodes=3"  # Sentinel would elect another
    came = run("redis-synced", tmp_path, *settings, nodes)
    assert not {n: one for n, one in came.results.items() if one.exit}
    told = came.results["faults-applied"].data
    assert told["disk slow-disk"]["slowed"] > 0 and told["disk fill-disk"]["refused"] > 0
    assert not mounts(tmp_path) and not left_after(token, 5)


@pytest.mark.real
@pytest.mark.needs("system: redis", "disks of databases")
def test_a_wiped_node_has_nothing_left_on_a_disk_that_can_be_broken(
    tmp_path: Path, token: str
) -> None:
    faults = (
        "{fault: kill, targets: n1, wipe: true, silent_wipe: true, at: 2s, duration: 500ms}",
        "{fault: slow-disk, targets: n1, at: 500ms, duration: 1s}",
    )
    settings = (f"nemesis=[{', '.join(faults)}]", "time_limit=4s", "expect.linearizable=invalid")
    came = run("redis-synced", tmp_path, *settings)
    assert came.results["linearizable"].verdict == "invalid"
    assert came.results["faults-applied"].data["kill"]["files"] > 0
    assert not left_after(token, 5)


def test_a_backend_is_refused_for_a_fault_that_it_cannot_inject() -> None:
    with pytest.raises(PlanError, match="fill-disk"):
        load_plan(KNOWN / "redis-full-disk.yaml", ["driver_options.disk_backend=syscalls"])


@pytest.mark.real
@pytest.mark.needs("system: redis")
@pytest.mark.parametrize("name", ["redis-unsynced", "redis-synced"])
@pytest.mark.parametrize(
    "disk",
    [
        pytest.param("fuse", marks=pytest.mark.needs("disks of databases")),
        pytest.param("syscalls", marks=pytest.mark.needs("power cuts of databases")),
    ],
)
def test_redis_loses_in_a_power_cut_what_it_did_not_sync(
    name: str, disk: str, tmp_path: Path, token: str
) -> None:
    came = run(name, tmp_path, f"driver_options.disk_backend={disk}")
    assert not {n: one for n, one in came.results.items() if one.exit}
    assert came.figures["disk"] == disk
    assert not mounts(tmp_path) and not left_after(token, 5)


@pytest.mark.real
@pytest.mark.needs("system: nats", "power cuts of databases")
@pytest.mark.parametrize("name", ["nats-all-lose-power", "nats-synced"])
def test_nats_loses_in_a_power_cut_what_it_did_not_sync(
    name: str, tmp_path: Path, token: str
) -> None:
    came = run(name, tmp_path, "driver_options.disk_backend=syscalls")
    assert not {n: one for n, one in came.results.items() if one.exit}
    assert not left_after(token, 5)
