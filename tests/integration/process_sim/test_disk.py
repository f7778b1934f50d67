"""Disks of a simulated world: what a power cut leaves, and what programs have of it."""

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
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.drivers.process_sim.disk import Disk
from weaklink.harness.drivers.process_sim.simulator import World
from weaklink.harness.fuzz import drawn
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions

needs_cc = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)
KVD = ROOT / "docs" / "examples" / "kvd.yaml"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


def there(folder: Path) -> dict[str, str]:
    files = (path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_text() for path in files}


def test_power_cut_leaves_what_was_synced_and_names_as_they_were_then(folder: Path) -> None:
    disk = Disk(folder)
    (folder / "old").write_text("old")
    (folder / "log").write_text("one ")
    disk.sync(str(folder / "log"))  # and the name of the other, but not what is in it
    (folder / "log").write_text("one two ")
    (folder / "new").write_text("new")
    (folder / "old").rename(folder / "moved")
    lost = disk.lose(torn=False, share=0)
    assert there(folder) == {"old": "", "log": "one "}
    assert lost == {"files": 3, "bytes": 10}  # log, new and moved

    (folder / "log").unlink()
    assert disk.lose(torn=False, share=0) == {"files": 1, "bytes": 0}  # its removal was lost
    assert there(folder) == {"old": "", "log": "one "}
    disk.close()


def test_replaced_file_is_the_old_one_or_the_new_one(folder: Path) -> None:
    disk = Disk(folder)

    def replace(text: str) -> None:
        (folder / "half").write_text(text)
        disk.sync(str(folder / "half"))
        (folder / "half").rename(folder / "whole")

    (folder / "inner").mkdir()
    (folder / "inner" / "link").symlink_to("../whole")
    (folder / "there").symlink_to("inner")
    replace("first")
    disk.sync(str(folder))
    replace("second")
    (folder / "other").write_text("")  # its inode must not be that of the first
    disk.lose(torn=False, share=0)
    assert (folder / "there").readlink() == Path("inner")
    assert there(folder) == {"whole": "first", "half": "second", "inner/link": "first"}
    disk.close()


def test_torn_file_ends_with_a_sector(folder: Path) -> None:
    disk = Disk(folder)
    (folder / "log").write_text("a" * 100)
    disk.sync()
    (folder / "log").write_text("a" * 100 + "b" * 2000)
    assert disk.lose(torn=True, share=0.5) == {"files": 1, "bytes": 564, "torn": 1}
    assert there(folder) == {"log": "a" * 100 + "b" * 1436}
    disk.close()


COMMITS = """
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


def lost(folder: Path, mode: str, synchronous: str, changes: int) -> int:
    """How many commits sqlite3 loses in a power cut before so many more changes of its files."""
    (folder / "data").mkdir(parents=True)
    store, log = folder / "data" / "store", folder / "log"
    world = World(1, ["n1"])
    host = world.hosts["n1"]
    host.folder, host.disk = str(folder), Disk(folder / "data")
    try:
        command = [sys.executable, "-c", COMMITS, str(store), mode, synchronous]
        process = world.start("n1", command, {}, log=str(log))
        world.at(10**9 // 2, world.give, process, [("doom", changes)])
        world.ended = lambda ended: setattr(world, "is_over", True)
        world.run()
        host.disk.lose(torn=False, share=0)
    finally:
        world.close()
    with closing(sqlite3.connect(store)) as left:
        (count,) = left.execute("select count(*) from t").fetchone()
    return len(log.read_text().split()) - int(count)


@needs_cc
def test_sqlite_keeps_in_a_power_cut_what_its_modes_promise(tmp_path: Path) -> None:
    def of(mode: str, synchronous: str) -> set[int]:
        cuts = range(1, 10, 2)
        return {lost(tmp_path / f"{mode}{synchronous}{n}", mode, synchronous, n) for n in cuts}

    assert of("wal", "full") == of("delete", "extra") == {0}
    assert of("delete", "full") == {0, 1}  # the last commit is the removal of the journal


def ran(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bug: str, *faults: str) -> Any:
    monkeypatch.setenv("BUG", bug)
    settings = (f"nemesis=[{', '.join(faults)}]", "time_limit=2s", "rate=100", "seed=1")
    plan = load_plan(KVD, ["driver=sim", *settings])
    return run_plan(plan, RunOptions(results=tmp_path)).results


@needs_cc
def test_store_loses_acknowledged_writes_only_if_it_does_not_sync_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cut = "{fault: lose-unsynced, targets: [leader], at: 1s, duration: 200ms, every: 9s}"
    assert ran(tmp_path, monkeypatch, "unsynced", cut)["linearizable"].verdict == "invalid"
    results = ran(tmp_path, monkeypatch, "", cut)
    assert results["linearizable"].verdict == results["faults-applied"].verdict == "valid"


@needs_cc
def test_faults_of_simulated_programs_are_proved(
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
    results = ran(tmp_path, monkeypatch, "", *faults)
    told = results["faults-applied"].data
    assert results["faults-applied"].verdict == "valid", results["faults-applied"]
    assert told["clock bump-clock"]["moved_ms"] == told["clock bump-clock"]["off_ms"] == 30_000
    assert told["restart"]["terminated"] > 0 and told["upgrade"]["terminated"] > 0
    assert told["disk slow-disk"]["slowed"] > 0 and told["disk fill-disk"]["refused"] > 0


CUTS = "[{fault: lose-unsynced, targets: [leader, all]}, {fault: torn-write, targets: [leader]}]"


@needs_cc
def test_store_passes_drawn_runs_with_power_cuts(seeds: Seeds) -> None:
    plan = load_plan(KVD, ["driver=sim", f"nemesis={CUTS}", "nemesis_interval=1s"])
    for seed in seeds(1):
        came = run_plan(drawn([plan], seed))
        assert came.exit in (EXIT_OK, EXIT_UNKNOWN), came.failure


def test_a_disk_with_thousands_of_files_does_not_hinder_the_world(tmp_path: Path) -> None:
    for number in range(1100):
        (tmp_path / str(number)).touch()
    with closing(Disk(tmp_path)) as disk, weaklink.world() as world:
        disk.sync()
        program = world.start([sys.executable, "-c", ""], host="a")
        world.run(until=program)
    assert program.code == 0
