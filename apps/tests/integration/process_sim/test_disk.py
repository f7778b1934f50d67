"""Tests of simulated disks: what survives a power failure, and the effect on programs."""

from __future__ import annotations

import shutil
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import weaklink
from tests.support.paths import ROOT
from tests.support.seeds import Seeds
from weaklink.apps.simulation.disk import DurabilityTracker
from weaklink.apps.simulation.simulator import ProcessSimulator
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.random_plans import generate_plan

needs_cc = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)
KVD = ROOT / "docs" / "examples" / "kvd.yaml"


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


def read_files(directory: Path) -> dict[str, str]:
    files = (path for path in directory.rglob("*") if path.is_file())
    return {str(path.relative_to(directory)): path.read_text() for path in files}


def test_power_failure_keeps_synced_data_and_directory_entries(data_dir: Path) -> None:
    disk = DurabilityTracker(data_dir)
    (data_dir / "old").write_text("old")
    (data_dir / "log").write_text("one ")
    # This also makes the directory entry of "old" durable, but not its contents.
    disk.sync(str(data_dir / "log"))
    (data_dir / "log").write_text("one two ")
    (data_dir / "new").write_text("new")
    (data_dir / "old").rename(data_dir / "moved")
    lost = disk.apply_power_loss(torn=False, tear_fraction=0)
    assert read_files(data_dir) == {"old": "", "log": "one "}
    assert lost == {"files": 3, "bytes": 10}  # log, new and moved

    (data_dir / "log").unlink()
    # The unsynced removal is undone.
    assert disk.apply_power_loss(torn=False, tear_fraction=0) == {"files": 1, "bytes": 0}
    assert read_files(data_dir) == {"old": "", "log": "one "}
    disk.close()


def test_replaced_file_is_the_old_one_or_the_new_one(data_dir: Path) -> None:
    disk = DurabilityTracker(data_dir)

    def replace_atomically(text: str) -> None:
        (data_dir / "half").write_text(text)
        disk.sync(str(data_dir / "half"))
        (data_dir / "half").rename(data_dir / "whole")

    (data_dir / "inner").mkdir()
    (data_dir / "inner" / "link").symlink_to("../whole")
    (data_dir / "there").symlink_to("inner")
    replace_atomically("first")
    disk.sync(str(data_dir))
    replace_atomically("second")
    (data_dir / "other").write_text("")  # Must not reuse the inode of the replaced file.
    disk.apply_power_loss(torn=False, tear_fraction=0)
    assert (data_dir / "there").readlink() == Path("inner")
    assert read_files(data_dir) == {"whole": "first", "half": "second", "inner/link": "first"}
    disk.close()


def test_torn_file_ends_at_a_sector_boundary(data_dir: Path) -> None:
    disk = DurabilityTracker(data_dir)
    (data_dir / "log").write_text("a" * 100)
    disk.sync()
    (data_dir / "log").write_text("a" * 100 + "b" * 2000)
    assert disk.apply_power_loss(torn=True, tear_fraction=0.5) == {
        "files": 1,
        "bytes": 564,
        "torn": 1,
    }
    assert read_files(data_dir) == {"log": "a" * 100 + "b" * 1436}
    disk.close()


SQLITE_COMMIT_LOOP = """
import sqlite3, sys, time
store = sqlite3.connect(sys.argv[1], isolation_level=None)
store.execute(f"pragma journal_mode={sys.argv[2]}")
store.execute(f"pragma synchronous={sys.argv[3]}")
store.execute("create table t (x)")
while True:
    store.execute("insert into t values (1)")
    print("committed", flush=True)
    time.sleep(0.01)
"""


def count_lost_commits(directory: Path, mode: str, synchronous: str, changes: int) -> int:
    """Return how many commits SQLite loses if power fails just before file change `changes`.

    File changes are counted from 0.5 s into the run.
    """
    (directory / "data").mkdir(parents=True)
    store = directory / "data" / "store"
    log = directory / "log"
    world = ProcessSimulator(1, ["n1"])
    host = world.hosts["n1"]
    host.node_dir = str(directory)
    host.disk = DurabilityTracker(directory / "data")
    try:
        command = [sys.executable, "-c", SQLITE_COMMIT_LOOP, str(store), mode, synchronous]
        process = world.start("n1", command, {}, log_path=str(log))
        world.call_at(10**9 // 2, world.deliver, process, [("doom", changes)])
        world.on_process_exit = lambda ended: setattr(world, "should_stop", True)
        world.run()
        host.disk.apply_power_loss(torn=False, tear_fraction=0)
    finally:
        world.close()
    with closing(sqlite3.connect(store)) as connection:
        (count,) = connection.execute("select count(*) from t").fetchone()
    return len(log.read_text().split()) - int(count)


@needs_cc
@pytest.mark.real
def test_sqlite_durability_under_power_failure_matches_its_mode(tmp_path: Path) -> None:
    def loss_counts(mode: str, synchronous: str) -> set[int]:
        crash_points = range(1, 10, 2)
        return {
            count_lost_commits(tmp_path / f"{mode}{synchronous}{n}", mode, synchronous, n)
            for n in crash_points
        }

    assert loss_counts("wal", "full") == loss_counts("delete", "extra") == {0}
    # In this mode a commit is the removal of the journal, which is not synced.
    assert loss_counts("delete", "full") == {0, 1}


def run_kvd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bug: str, *faults: str) -> Any:
    monkeypatch.setenv("BUG", bug)
    settings = (f"nemesis=[{', '.join(faults)}]", "time_limit=2s", "rate=100", "seed=1")
    plan = load_plan(KVD, ["driver=sim", *settings])
    return run_plan(plan, RunOptions(results_dir=tmp_path)).results


@needs_cc
def test_store_loses_acknowledged_writes_only_if_it_does_not_sync_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    power_failure = "{fault: lose-unsynced, targets: [leader], at: 1s, duration: 200ms, every: 9s}"
    assert (
        run_kvd(tmp_path, monkeypatch, "unsynced", power_failure)["linearizable"].verdict
        == "invalid"
    )
    results = run_kvd(tmp_path, monkeypatch, "", power_failure)
    assert results["linearizable"].verdict == results["faults-applied"].verdict == "valid"


@needs_cc
def test_faults_on_simulated_programs_record_evidence(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    faults = (
        "{fault: bump-clock, targets: [leader], delta: -30s, at: 100ms, duration: 1s, every: 9s}",
        "{fault: slow-disk, targets: [leader], delay: 30ms, at: 200ms, duration: 1s, every: 9s}",
        "{fault: fill-disk, targets: [leader], at: 1500ms, duration: 1s, every: 9s}",
        "{fault: restart, targets: n2, at: 500ms, duration: 1s, every: 9s}",
        "{fault: upgrade, targets: n3, to: {environment: {A: b}}, "
        "at: 1s, duration: 500ms, every: 9s}",
    )
    results = run_kvd(tmp_path, monkeypatch, "", *faults)
    fault_counts = results["faults-applied"].data
    assert results["faults-applied"].verdict == "valid", results["faults-applied"]
    assert (
        fault_counts["clock bump-clock"]["moved_ms"]
        == fault_counts["clock bump-clock"]["off_ms"]
        == 30_000
    )
    assert fault_counts["restart"]["terminated"] > 0 and fault_counts["upgrade"]["terminated"] > 0
    assert (
        fault_counts["disk slow-disk"]["slowed"] > 0
        and fault_counts["disk fill-disk"]["refused"] > 0
    )


POWER_FAILURES = (
    "[{fault: lose-unsynced, targets: {one_of: [leader, all]}}, "
    "{fault: torn-write, targets: leader}]"
)


@needs_cc
def test_store_passes_generated_plans_with_power_failures(seeds: Seeds) -> None:
    plan = load_plan(KVD, ["driver=sim", f"nemesis={POWER_FAILURES}", "nemesis_interval=1s"])
    for seed in seeds(1):
        result = run_plan(generate_plan([plan], seed))
        assert result.exit_code in (EXIT_OK, EXIT_UNKNOWN), result.signature


def test_simulation_runs_with_a_disk_of_over_a_thousand_files(tmp_path: Path) -> None:
    for number in range(1100):
        (tmp_path / str(number)).touch()
    with closing(DurabilityTracker(tmp_path)) as disk, weaklink.simulation() as world:
        disk.sync()
        program = world.start([sys.executable, "-c", ""], host="a")
        world.run(until=program)
    assert program.exit_code == 0
