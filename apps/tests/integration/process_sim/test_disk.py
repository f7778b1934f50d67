"""Tests of simulated disks: what survives a power failure, and the effect on programs."""

from __future__ import annotations

import os
import platform
import shutil
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import weaklink
from tests.support.conformance.durability import EXPECTED_OUTCOMES, measure_outcomes
from tests.support.paths import ROOT
from tests.support.seeds import Seeds
from tests.support.suites_plugin import list_variant_params
from weaklink.apps.simulation.disk import MIN_FILES_TO_SWEEP, DurabilityTracker, FileId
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


def identify(path: Path) -> FileId:
    status = path.stat()
    return status.st_dev, status.st_ino


@pytest.fixture
def disk(data_dir: Path) -> Iterator[DurabilityTracker]:
    with closing(DurabilityTracker(data_dir)) as tracker:
        yield tracker


def test_power_failure_keeps_names_links_and_modes(disk: DurabilityTracker, data_dir: Path) -> None:
    log = data_dir / "log"
    (data_dir / "deleted").write_text("deleted")
    log.write_text("one ")
    disk.sync()
    log.write_text("one two ")
    log.chmod(0o200)
    (data_dir / "deleted").unlink()
    (data_dir / "inner").mkdir()
    (data_dir / "inner/new").write_text("new")
    (data_dir / "there").symlink_to("inner")
    (data_dir / "alias").hardlink_to(log)
    moved = log.rename(data_dir / "moved")
    assert disk.apply_power_loss(torn=False, tear_fraction=0) == ({"files": 3, "bytes": 11}, [])
    assert moved.stat().st_mode & 0o777 == 0o200 and moved.samefile(data_dir / "alias")
    moved.chmod(0o600)
    assert read_files(data_dir) == {"moved": "one ", "alias": "one ", "inner/new": ""}
    assert (data_dir / "there").readlink() == Path("inner")


def test_replaced_files_are_forgotten_and_their_inodes_start_empty(
    disk: DurabilityTracker, data_dir: Path
) -> None:
    open_files = len(os.listdir("/proc/self/fd"))
    for number in range(100):
        (data_dir / "half").write_text(str(number))
        disk.sync(identify(data_dir / "half"))
        (data_dir / "half").rename(data_dir / "whole")
    assert len(os.listdir("/proc/self/fd")) <= open_files + MIN_FILES_TO_SWEEP
    (data_dir / "other").write_text("other")
    disk.apply_power_loss(torn=False, tear_fraction=0)
    assert read_files(data_dir) == {"whole": "99", "other": ""}


@pytest.mark.parametrize(
    ("ended", "expected"),
    [("", ""), ("0", "a"), ("1", "b"), ("01", "b"), ("10", "b"), ("02", "c"), ("20", "c")],
)
def test_sync_stores_what_preceded_it_and_never_undoes_a_later_one(
    ended: str, expected: str, disk: DurabilityTracker, data_dir: Path
) -> None:
    log = data_dir / "log"
    numbers = []
    for text, span in (("a", None), ("b", None), ("c", range(1))):
        log.write_text(text + "x" * 5000)
        numbers.append(disk.begin_sync(identify(log), span=span))
    log.write_text("d" + "x" * 5000)
    for index in ended:
        disk.end_sync(numbers[int(index)])
    disk.apply_power_loss(torn=False, tear_fraction=0)
    assert log.read_text() == (expected and expected + "x" * 5000)


def test_sync_of_a_range_also_stores_a_truncation(disk: DurabilityTracker, data_dir: Path) -> None:
    log = data_dir / "log"
    log.write_text("a" * 20_000)
    disk.sync()
    log.write_text("b")
    os.truncate(log, 10_000)
    disk.sync(identify(log), span=range(1))
    disk.apply_power_loss(torn=False, tear_fraction=0)
    assert log.read_text() == "b".ljust(10_000, "\0")


def test_torn_file_ends_at_a_sector_boundary(disk: DurabilityTracker, data_dir: Path) -> None:
    (data_dir / "log").write_text("a" * 100)
    disk.sync()
    (data_dir / "log").write_text("a" * 100 + "b" * 2000)
    counts, _ = disk.apply_power_loss(torn=True, tear_fraction=0.5)
    assert counts == {"files": 1, "bytes": 564, "torn": 1}
    assert read_files(data_dir) == {"log": "a" * 100 + "b" * 1436}


@needs_cc
def test_power_failure_follows_the_table(tmp_path: Path) -> None:
    assert measure_outcomes(tmp_path, "sim", sync_after_setup=False) == EXPECTED_OUTCOMES


def cut_power_after(directory: Path, command: list[str], changes: int = 0) -> list[str]:
    """Run a command in `directory`/data, cut the power, and return why data was kept unsynced.

    The command runs to its end, or is killed just before the file change `changes` after 0.5 s.
    """
    data_dir = directory / "data"
    data_dir.mkdir(parents=True)
    with closing(ProcessSimulator(1, ["n1"])) as world:
        host = world.hosts["n1"]
        host.node_dir = str(directory)
        host.disk = DurabilityTracker(data_dir)
        environment = {"PATH": os.defpath}
        log = str(directory / "log")
        process = world.start("n1", command, environment, cwd=str(data_dir), log_path=log)
        if changes:
            world.call_at(10**9 // 2, world.deliver, process, [("doom", changes)])
        world.on_process_exit = lambda ended: setattr(world, "should_stop", True)
        world.run()
        assert changes or process.exit_code == 0, process.log_tail()
        return host.disk.apply_power_loss(torn=False, tear_fraction=0)[1]


PRELUDE = """
import ctypes, os, subprocess
libc = ctypes.CDLL(None)
def write(name, flags=0):
    fd = os.open(name, os.O_WRONLY | os.O_CREAT | flags)
    os.write(fd, b"data")
    return fd
"""
SYS_FSYNC = {"x86_64": 74, "aarch64": 82}.get(platform.machine())
STDIO_WRITE = """
libc.fdopen.restype = ctypes.c_void_p
stream = ctypes.c_void_p(libc.fdopen(os.open("a", os.O_WRONLY | os.O_CREAT | os.O_DSYNC), b"w"))
libc.fputs(b"data", stream)
libc.fclose(stream)
"""
NATIVE_THREAD_SYNC = """
thread = ctypes.c_ulong()
libc.pthread_create(ctypes.byref(thread), None, libc.fsync, ctypes.c_void_p(write("a")))
libc.pthread_join(thread, None)
write("b")
"""
POSIX_AIO_WRITE = """
write("a")
request = (ctypes.c_int * 64)(os.open("a", os.O_WRONLY | os.O_DSYNC))
assert libc.aio_write(request) == 0
"""


@needs_cc
@pytest.mark.parametrize(
    ("code", "kept", "causes"),
    [
        (f"libc.syscall({SYS_FSYNC}, write('a')); write('b')", "a", []),
        ("write('a', os.O_DSYNC | os.O_APPEND); write('b')", "a", []),
        ("os.fsync(write('../a')); os.rename('../a', 'a'); write('b')", "a", []),
        ("subprocess.run(['true']); write('a')", "", []),
        ("fd = write('a'); subprocess.run(['true']); os.fsync(fd)", "a", []),
        ("write('a'); subprocess.run(['sync', 'a']); write('b')", "a", []),
        ("write('a'); subprocess.run(['true']); write('b')", "a", ["the child process true"]),
        ("ctypes.CDLL('libc.so.6').fsync(write('a')); write('b')", "a", []),
        (NATIVE_THREAD_SYNC, "a", []),
        (STDIO_WRITE, "a", ["a stdio stream with O_SYNC or O_DSYNC"]),
        (POSIX_AIO_WRITE, "a", ["POSIX AIO"]),
    ],
)
def test_data_survives_if_it_was_synced_or_if_a_cause_is_named(
    code: str, kept: str, causes: list[str], tmp_path: Path
) -> None:
    assert cut_power_after(tmp_path, [sys.executable, "-c", PRELUDE + code]) == causes
    files = read_files(tmp_path / "data")
    assert files == {name: "data" if name in kept else "" for name in files} and "a" in files


# `raw` makes a system call with its own instruction, as Go code does.
RAW_CALL = """
import mmap
code = mmap.mmap(-1, 4096, prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
# Move the number to rax and three arguments to their registers, then `syscall` and `ret`.
code.write(bytes.fromhex("4889f8 4889f7 4889d6 4889ca 0f05 c3"))
def locate(memory):
    return ctypes.addressof(ctypes.c_char.from_buffer(memory))
raw = ctypes.CFUNCTYPE(ctypes.c_long, ctypes.c_long, *[ctypes.c_void_p] * 3)(locate(code))
WRITE, OPEN, MSYNC, FSYNC, FDATASYNC, SYNC = 1, 2, 26, 74, 75, 162
"""
RAW_MSYNC = """
write("a")
pages = mmap.mmap(os.open("a", os.O_RDWR), 4)
assert raw(MSYNC, locate(pages), 4, 4) == 0
write("b")
"""
RAW_SYNCHRONOUS_WRITE = """
os.close(os.open("a", os.O_CREAT))
assert raw(WRITE, raw(OPEN, b"a", os.O_WRONLY | os.O_DSYNC, 0), b"data", 4) == 4
"""


@needs_cc
@pytest.mark.skipif(platform.machine() != "x86_64", reason="needs x86-64")
@pytest.mark.parametrize("launcher", [[], ["sh", "-c", '"$@"', "sh"]], ids=["forked", "script"])
@pytest.mark.parametrize(
    ("code", "unseen_call"),
    [
        ("assert raw(FSYNC, write('a'), 0, 0) == 0; write('b')", ""),
        ("fd = write('a'); raw(FDATASYNC, fd, 0, 0); os.write(fd, b'lost')", ""),
        ("write('a'); raw(SYNC, 0, 0, 0); write('b'); assert raw(FSYNC, 999, 0, 0) < 0", ""),
        (RAW_MSYNC, "msync"),
        (RAW_SYNCHRONOUS_WRITE, "open"),
    ],
    ids=["fsync", "fdatasync", "sync", "msync", "o-dsync"],
)
def test_sync_that_bypasses_libc_is_seen_or_named(
    launcher: list[str], code: str, unseen_call: str, tmp_path: Path
) -> None:
    causes = cut_power_after(tmp_path, [*launcher, sys.executable, "-c", PRELUDE + RAW_CALL + code])
    assert [cause.split("`")[1] for cause in causes] == ([unseen_call] if unseen_call else [])
    files = read_files(tmp_path / "data")
    assert files.pop("a") == "data" and not any(files.values())


RING_USER = """
import mmap, time
ring = libc.syscall(425, 1, ctypes.create_string_buffer(120))  # io_uring_setup
if ring < 0:
    print("no io_uring", flush=True)
else:
    queue = mmap.mmap(ring, 64)
fd = write("a")
time.sleep(1)
os.fsync(fd)
"""


@needs_cc
def test_data_of_a_process_with_io_uring_is_kept(tmp_path: Path) -> None:
    causes = cut_power_after(tmp_path, [sys.executable, "-c", PRELUDE + RING_USER], changes=1)
    if "no io_uring" in (tmp_path / "log").read_text():
        pytest.skip("needs io_uring")
    assert causes == ["io_uring"] and read_files(tmp_path / "data") == {"a": "data"}


@needs_cc
def test_syncs_of_a_launch_script_count(tmp_path: Path) -> None:
    python = f"{sys.executable} -c \"open('a', 'a').write('late')\""
    script = f"echo a >a; sync a; echo b | dd of=b oflag=dsync; echo c >c; {python}"
    assert cut_power_after(tmp_path, ["sh", "-c", script]) == []
    assert read_files(tmp_path / "data") == {"a": "a\n", "b": "b\n", "c": ""}


SQLITE_COMMIT_LOOP = """
import sqlite3, sys, time
store = sqlite3.connect("store", isolation_level=None)
store.execute(f"pragma journal_mode={sys.argv[1]}")
store.execute("create table t (x)")
store.execute(f"pragma synchronous={sys.argv[2]}")
for _ in range(60):
    store.execute("insert into t values (1)")
    print("committed", flush=True)
    time.sleep(0.01)
"""


def count_lost_commits(directory: Path, mode: str, synchronous: str, changes: int) -> int:
    command = [sys.executable, "-c", SQLITE_COMMIT_LOOP, mode, synchronous]
    assert cut_power_after(directory, command, changes) == []
    with closing(sqlite3.connect(directory / "data/store")) as connection:
        (count,) = connection.execute("select count(*) from t").fetchone()
    return max(0, len((directory / "log").read_text().split()) - int(count))


@needs_cc
@pytest.mark.parametrize(
    "mode",
    list_variant_params(["delete", "truncate", "persist", "wal", "memory", "off"], slow=["delete"]),
)
def test_sqlite_loses_commits_only_if_it_does_not_sync(mode: str, tmp_path: Path) -> None:
    for changes in (1, 8, 12, 15):
        assert count_lost_commits(tmp_path / str(changes), mode, "full", changes) == 0
    assert count_lost_commits(tmp_path / "off", mode, "off", 1) > 0


@needs_cc
def test_checkpoint_of_an_exiting_interpreter_is_durable(tmp_path: Path) -> None:
    assert count_lost_commits(tmp_path, "wal", "full", changes=0) == 0
    assert not (tmp_path / "data/store-wal").exists()


RESTARTING_SERVER = """
import os, subprocess, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
_, port, data, syncer = sys.argv
if not os.path.exists(f"{data}/log"):
    open(f"{data}/identity", "w").write("n1")
assert open(f"{data}/identity").read() == "n1"
log = open(f"{data}/log", "a+b", buffering=0)

class Handler(BaseHTTPRequestHandler):
    def do_PUT(self):
        log.write(self.path[1:].encode() + b" ")
        if syncer == "child":
            options = [f"if={log.name}", f"of={log.name}", "oflag=dsync", "conv=notrunc"]
            subprocess.run(["dd", *options], check=True)
        else:
            os.fsync(log)
        self.do_GET()

    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"[%s]" % b",".join(open(log.name, "rb").read().split()))

HTTPServer(("", int(port)), Handler).serve_forever()
"""


@needs_cc
@pytest.mark.parametrize(("syncer", "gaps"), [("self", []), ("child", ["disk-not-observed"])])
def test_first_start_is_durable_and_an_unseen_sync_is_a_gap(
    syncer: str, gaps: list[str], tmp_path: Path
) -> None:
    (tmp_path / "server.py").write_text(RESTARTING_SERVER)
    plan = {
        "system": {
            "command": [sys.executable, str(tmp_path / "server.py"), "{client}", "{data}", syncer],
            "client": {"http": {"add": {"put": "/{value}"}, "elements": {"get": "/"}}},
        },
        "driver": "sim",
        "nodes": 1,
        "workload": "set",
        "nemesis": [{"fault": "lose-unsynced", "at": "1s", "duration": "100ms"}],
        "time_limit": "3s",
        "rate": 30,
        "seed": 1,
        "thresholds": {"min_ok_ops_during_faults": 0},
    }
    result = run_plan(load_plan(plan), RunOptions(results_dir=tmp_path / "results"))
    assert [gap.code for check in result.results.values() for gap in check.gaps] == gaps
    assert result.exit_code == (EXIT_UNKNOWN if gaps else EXIT_OK), result.summary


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
