"""The libc shim simulates the system calls of C code."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest

from apps.tests.support.simulated_program import run_on_simulated_host
from weaklink.apps.simulation.options import DEFAULT_START_TIME
from weaklink.apps.simulation.simulator import ProcessSimulator

needs_cc = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)
START_TIME_S = DEFAULT_START_TIME // 10**9

CLOCK_READER = """
import datetime, sqlite3, sys, time
shown = sqlite3.connect(":memory:").execute
def look():
    now = shown("select strftime('%s', 'now')").fetchone()[0] if sys.argv[1:] else time.time()
    print(int(time.time()), int(datetime.datetime.now().timestamp()), int(now))
look()
time.sleep(3600)
look()
until, readings = time.monotonic() + 0.001, 0
while time.monotonic() < until:
    readings += 1
print("it did not spin for ever", 500 < readings < 600)
"""

SQLITE_LOCK_HOLDER = """
import sqlite3, sys, time
store = sqlite3.connect(sys.argv[1], isolation_level=None)
store.execute("begin exclusive")
time.sleep(2)
store.execute("commit")
time.sleep(10)
"""
SQLITE_LOCK_WAITER = """
import sqlite3, sys, time
time.sleep(1)
sqlite3.connect(sys.argv[1], timeout=5).execute("create table mine (x)")
print("waited for", round(time.time() % 60, 1), "s")
"""
NEWER_CTYPES = """
import os, threading
__path__ = [os.path.join(os.path.dirname(os.__file__), "ctypes")]
exec(open(__path__[0] + "/__init__.py").read())
"""


def run_programs(tmp_path: Path, *programs: tuple[str, ...]) -> str:
    """Start these Python programs together on one host, and return their output.

    Each program is its source code followed by its arguments.
    """
    log = tmp_path / "log"
    run_on_simulated_host(
        log, *([sys.executable, "-c", *args] for args in programs), environment={}
    )
    return log.read_text()


def test_threads_are_simulated_though_ctypes_imports_threading(tmp_path: Path) -> None:
    (tmp_path / "ctypes.py").write_text(NEWER_CTYPES)
    source = "import threading, time; threading.Timer(5, lambda: print(time.monotonic())).start()"
    log = tmp_path / "log"
    environment = {"PYTHONPATH": str(tmp_path)}
    run_on_simulated_host(log, [sys.executable, "-c", source], environment=environment)
    assert log.read_text() == "100005.0\n"


@needs_cc
def test_clocks_of_c_code_show_simulated_time(tmp_path: Path) -> None:
    lines = run_programs(tmp_path, (CLOCK_READER, "in C, too")).splitlines()
    assert lines[:2] == [" ".join([str(START_TIME_S + elapsed_s)] * 3) for elapsed_s in (0, 3600)]
    assert lines[2] == "it did not spin for ever True"


def test_without_compiler_python_clocks_are_simulated_and_gap_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(
        "weaklink.harness.drivers.live.native.native_build.which", lambda name: None
    )
    monkeypatch.setattr(
        "weaklink.harness.drivers.live.native.c_sources.find_prebuilt_shim", lambda _: None
    )
    world = ProcessSimulator(1, [])
    world.close()
    assert world.shim_error == "libc_shim.c needs a C compiler: apt-get install gcc libc6-dev"
    lines = run_programs(tmp_path, (CLOCK_READER,)).splitlines()
    assert lines[:2] == [" ".join([str(START_TIME_S + elapsed_s)] * 3) for elapsed_s in (0, 3600)]


CLOCK_POLLER = """
import os, threading, time
due, polls = time.monotonic() + 5, 0
time.sleep(4.99)
while time.monotonic() < due:
    with threading.Lock():
        polls += 1
print(polls)
def read_after_io():
    os.stat("/")
    return time.monotonic()
for read, count in ((read_after_io, 9000), (time.monotonic, 100_000)):
    time.sleep(1)
    times = [read() for _ in range(count)]
    print(times[-1] - times[0])
"""


@pytest.mark.parametrize("has_shim", [pytest.param(True, marks=needs_cc), False])
def test_short_busy_wait_ends_quickly_but_useful_clock_reads_take_little_time(
    has_shim: bool, tmp_path: Path
) -> None:
    prefix = [] if has_shim else ["env", "-u", "LD_PRELOAD"]
    log = tmp_path / "log"
    run_on_simulated_host(log, [*prefix, sys.executable, "-c", CLOCK_POLLER], environment={})
    polls, reads_after_io_s, many_reads_s = map(float, log.read_text().split())
    assert polls <= 1000
    assert reads_after_io_s == 0
    assert many_reads_s < 0.12


@needs_cc
def test_other_processes_run_while_c_code_sleeps(tmp_path: Path) -> None:
    store = str(tmp_path / "store")
    out = run_programs(tmp_path, (SQLITE_LOCK_HOLDER, store), (SQLITE_LOCK_WAITER, store))
    assert out.startswith("waited for 2."), out


C_SOCKET_CLIENT = """
import ctypes, errno, os, socket, struct, sys, threading, time
c = ctypes.CDLL(None, use_errno=True)
name = lambda port: struct.pack("=H", 2) + struct.pack("!H4s8x", port, bytes([127, 0, 0, 1]))

def serve():
    one, _ = listener.accept()
    while data := one.recv(100):
        time.sleep(1)
        one.sendall(data.upper())

listener = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=serve, daemon=True).start()
port = listener.getsockname()[1]
fd = c.socket(2, 1, 0)
print("connects", c.connect(fd, name(port), 16))
print("sends", c.send(fd, b"hello", 5, 0))
asked = ctypes.create_string_buffer(struct.pack("ihh", fd, 1, 0), 8)
begun = time.time()
print("polls in vain", c.poll(asked, 1, 500), round(time.time() - begun, 2))
print("polls", c.poll(asked, 1, -1), struct.unpack("ihh", asked.raw)[2], round(time.time() - begun))
into = ctypes.create_string_buffer(100)
print("receives", c.recv(fd, into, 100, 0), into.value)
print("peer", c.getpeername(fd, into, ctypes.byref(ctypes.c_int(16))), into.raw[:16] == name(port))
os.set_blocking(fd, False)
print("would wait", c.recv(fd, into, 100, 0), errno.errorcode[ctypes.get_errno()])
print("closes", c.close(fd))
fd = c.socket(2, 1, 0)
print("is refused", c.connect(fd, name(9), 16), errno.errorcode[ctypes.get_errno()])
"""


@needs_cc
def test_sockets_of_c_code_are_simulated_too(tmp_path: Path) -> None:
    assert run_programs(tmp_path, (C_SOCKET_CLIENT,)).splitlines() == [
        "connects 0",
        "sends 5",
        "polls in vain 0 0.5",
        "polls 1 1 1",
        "receives 5 b'HELLO'",
        "peer 0 True",
        "would wait -1 EAGAIN",
        "closes 0",
        "is refused -1 ECONNREFUSED",
    ]


C_MUTEX_CONTENTION = """
import ctypes, socket, threading, time
c, lock = ctypes.CDLL(None), ctypes.create_string_buffer(40)
listener = socket.create_server(("127.0.0.1", 0))
fd = c.socket(2, 1, 0)
address = (2).to_bytes(2, "little") + listener.getsockname()[1].to_bytes(2, "big")
c.connect(fd, address + bytes([127, 0, 0, 1]) + bytes(8), 16)
server, _ = listener.accept()

def waits():
    c.pthread_mutex_lock(lock)
    c.recv(fd, ctypes.create_string_buffer(9), 9, 0)
    print("has heard", int(time.time() % 60), flush=True)
    c.pthread_mutex_unlock(lock)

def wants():
    time.sleep(1)
    c.pthread_mutex_lock(lock)
    print("has the lock", int(time.time() % 60), flush=True)

threads = [threading.Thread(target=target) for target in (waits, wants)]
for thread in threads:
    thread.start()
time.sleep(3)
server.send(b"go on")
for thread in threads:
    thread.join()
"""


@needs_cc
def test_thread_blocked_on_c_mutex_yields(tmp_path: Path) -> None:
    assert run_programs(tmp_path, (C_MUTEX_CONTENTION,)).splitlines() == [
        "has heard 3",
        "has the lock 3",
    ]


FILE_WRITER = """
import sys, time
for turn in range(3):
    time.sleep(1)
    print("begins", turn, flush=True)
    for name in "ab":
        with open(f"{sys.argv[1]}/data/{name}", "a") as file:
            file.write(str(turn))
"""


@needs_cc
def test_crash_point_kills_process_between_two_file_writes(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    world = ProcessSimulator(1, ["n1"])
    world.hosts["n1"].node_dir = str(tmp_path)
    try:
        command = [sys.executable, "-c", FILE_WRITER, str(tmp_path)]
        process = world.start("n1", command, {}, log_path=str(tmp_path / "log"))
        # Kill the process at its second file change after 1.5 s.
        world.call_at(int(1.5e9), world.deliver, process, [("doom", 2)])
        world.on_process_exit = lambda ended: setattr(world, "should_stop", True)
        world.run()
    finally:
        world.close()
    assert process.exit_code == -9
    assert (tmp_path / "log").read_text().split() == ["begins", "0", "begins", "1"]
    assert [(tmp_path / "data" / name).read_text() for name in "ab"] == ["01", "0"]


def test_clock_drift_also_affects_timers(tmp_path: Path) -> None:
    world = ProcessSimulator(1, ["n1"])
    world.hosts["n1"].clock_rate = 1_250_000_000
    source = "import time; began = time.time(); time.sleep(10); print(round(time.time() - began))"
    try:
        world.start("n1", [sys.executable, "-c", source], {}, log_path=str(tmp_path / "log"))
        world.on_process_exit = lambda _: setattr(world, "should_stop", True)
        world.run()
    finally:
        world.close()
    assert ((tmp_path / "log").read_text(), round(world.now / 1e9)) == ("10\n", 8)


RECEIVER = """
import socket
line, _ = socket.create_server(("", 7000)).accept()
print(line.makefile().read())
"""
SENDER = """
import ctypes, socket, struct, sys, time
time.sleep(1)
if sys.argv[1] == "C":
    libc = ctypes.CDLL(None)
    fd = libc.socket(socket.AF_INET, socket.SOCK_STREAM, 0)
    libc.connect(fd, struct.pack("=H", 2) + struct.pack("!H4B8x", 7000, 10, 0, 0, 1), 16)
    send = lambda data: libc.send(fd, data, len(data), 0)
else:
    send = socket.create_connection(("db", 7000)).send
for request in b"a", b"b", b"c":
    send(request)
    print("goes on", flush=True)
"""


@pytest.mark.parametrize("language", ["Python", pytest.param("C", marks=needs_cc)])
def test_crash_point_kills_process_between_two_sends(language: str, tmp_path: Path) -> None:
    world = ProcessSimulator(1, ["db", "n1"])
    try:
        server = world.start(
            "db", [sys.executable, "-c", RECEIVER], {}, log_path=str(tmp_path / "db")
        )
        command = [sys.executable, "-c", SENDER, language]
        client = world.start("n1", command, {}, log_path=str(tmp_path / "n1"))
        world.call_at(10**9 // 2, world.deliver, client, [("doom sends", 2)])
        world.on_process_exit = lambda ended: setattr(world, "should_stop", ended is server)
        world.run()
    finally:
        world.close()
    assert (client.exit_code, client.kill_point) == (-9, "after sending")
    assert [(tmp_path / name).read_text() for name in ("db", "n1")] == ["ab\n", "goes on\n"]
