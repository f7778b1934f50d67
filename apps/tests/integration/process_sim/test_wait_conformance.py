"""Busy waits and waits on shared locks have the same results as in real execution."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from apps.tests.support.simulated_program import run_on_simulated_host

needs_cc = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)

PROLOGUE = """
import ctypes, datetime, mmap, os, signal, socket, struct, subprocess, sys, threading, time
memory = mmap.mmap(-1, 4096)
def set_flag(*_):
    memory[-1] = 1
def later_in_child(action):
    if not os.fork():
        time.sleep(0.03)
        action()
        os._exit(0)
def spin(clock=time.time):
    deadline = clock() + 10
    while clock() < deadline and not memory[-1]:
        pass
    return memory[-1]
"""
BUSY_WAITS = {
    "thread": "threading.Timer(0.005, set_flag).start(); print(spin())",
    "process": "later_in_child(set_flag); print(spin(time.perf_counter))",
    "datetime": """
later_in_child(set_flag)
print(spin(lambda: datetime.datetime.now(tz=datetime.timezone.utc).timestamp()))
""",
    "two spinning threads": """
later_in_child(set_flag)
threading.Thread(target=lambda: print(spin(time.monotonic))).start()
assert spin()
""",
    "network": """
server = socket.create_server(("127.0.0.1", 0))
later_in_child(lambda: socket.create_connection(server.getsockname()))
threading.Thread(target=lambda: set_flag(server.accept())).start()
print(spin())
""",
    "signal handler that raises": """
signal.signal(signal.SIGALRM, signal.default_int_handler)
try:
    signal.setitimer(signal.ITIMER_REAL, 0.03)
    spin()
except KeyboardInterrupt:
    print(1)
""",
    "import lock": """
import _imp
threading.Timer(0.005, __import__, ["colorsys"]).start()
_imp.acquire_lock()
[time.time() for _ in range(30_000)]
_imp.release_lock()
print(1)
""",
    "preexec_fn": """
read_clock = lambda: [time.time() for _ in range(30_000)]
subprocess.run([sys.executable, "-c", "print(1)"], preexec_fn=read_clock)
""",
}
SHARED_CONDITION = """
c = ctypes.CDLL(None)
def create(kind, offset):
    attributes = ctypes.create_string_buffer(64)
    lock = ctypes.byref(ctypes.c_char.from_buffer(memory, offset))
    getattr(c, f"pthread_{kind}attr_init")(attributes)
    getattr(c, f"pthread_{kind}attr_setpshared")(attributes, 1)
    getattr(c, f"pthread_{kind}_init")(lock, attributes)
    return lock
mutex, condition = create("mutex", 0), create("cond", 128)
def wait(seconds):
    deadline = struct.pack("ll", *divmod(time.time_ns() + int(seconds * 1e9), 10**9))
    return c.pthread_cond_timedwait(condition, mutex, deadline)
def with_mutex(action):
    c.pthread_mutex_lock(mutex), action(), c.pthread_mutex_unlock(mutex)
def notify(function):
    with_mutex(lambda: set_flag(function(condition)))
c.pthread_mutex_lock(mutex)
"""
CONDITION_WAITS = {
    "earlier signal": "c.pthread_cond_signal(condition); assert wait(0.02)",
    "another waiter": "later_in_child(lambda: with_mutex(lambda: wait(0.01))); assert wait(0.06)",
    "earlier children": """
subprocess.run("true", capture_output=True), subprocess.run([sys.executable, "-c", ""])
assert wait(0.02)
""",
    "signals": """
for _ in range(3):
    memory[-1] = 0
    later_in_child(lambda: notify(c.pthread_cond_signal))
    assert not c.pthread_cond_wait(condition, mutex) and memory[-1]
""",
    "broadcast and reuse": """
def broadcast_and_reuse():
    notify(c.pthread_cond_broadcast), c.pthread_cond_destroy(condition), create("cond", 128)
later_in_child(broadcast_and_reuse)
assert not wait(10) and memory[-1]
""",
}


def assert_both_print_one(directory: Path, source: str, *prefix: str) -> None:
    command = [*prefix, sys.executable, "-c", PROLOGUE + source]
    run_on_simulated_host(directory / "log", command, environment={})
    assert (directory / "log").read_text() == subprocess.check_output(command, text=True) == "1\n"


@pytest.mark.parametrize("has_shim", [pytest.param(True, marks=needs_cc), False])
@pytest.mark.parametrize("name", BUSY_WAITS)
def test_busy_wait_yields_where_that_is_safe(name: str, has_shim: bool, tmp_path: Path) -> None:
    prefix = [] if has_shim else ["env", "-u", "LD_PRELOAD"]
    assert_both_print_one(tmp_path, BUSY_WAITS[name], *prefix)


@needs_cc
@pytest.mark.parametrize("name", CONDITION_WAITS)
def test_shared_condition_wakes_only_after_a_signal(name: str, tmp_path: Path) -> None:
    ending = "\nc.pthread_mutex_unlock(mutex); print(1)"
    assert_both_print_one(tmp_path, SHARED_CONDITION + CONDITION_WAITS[name] + ending)


@pytest.mark.parametrize("prefix", [[], ["env", "-u", "LD_PRELOAD"]])
def test_clock_reads_take_no_time_unless_they_follow_a_sleep(
    prefix: list[str], tmp_path: Path
) -> None:
    source = "import time; print(len({time.time() for _ in range(5000)}))"
    run_on_simulated_host(tmp_path / "log", [*prefix, sys.executable, "-c", source], environment={})
    assert (tmp_path / "log").read_text() == "1\n"


TIMED_LOCK = """
import errno
rwlock = create("rwlock", 256)
c.pthread_rwlock_wrlock(rwlock)
assert c.pthread_rwlock_rdlock(rwlock) == c.pthread_rwlock_wrlock(rwlock) == errno.EDEADLK
def acquire(seconds):
    lock, call = mutex if "mutex" in function else rwlock, getattr(c, f"pthread_{function}")
    clock = time.CLOCK_MONOTONIC if "clock" in function else time.CLOCK_REALTIME
    deadline = struct.pack("ll", *divmod(time.clock_gettime_ns(clock) + int(seconds * 1e9), 10**9))
    return call(lock, clock, deadline) if "clock" in function else call(lock, deadline)
def contend():
    first = acquire(0.01)
    set_flag()
    print(int((first, acquire(60)) == (errno.ETIMEDOUT, 0)), flush=True)
later_in_child(contend)
while not memory[-1]:
    time.sleep(0.01)
c.pthread_mutex_unlock(mutex), c.pthread_rwlock_unlock(rwlock), os.wait()
"""


@needs_cc
@pytest.mark.parametrize("variant", ["timed", "clock"])
@pytest.mark.parametrize("name", ["mutex_{}lock", "rwlock_{}rdlock", "rwlock_{}wrlock"])
def test_timed_wait_for_a_shared_lock(name: str, variant: str, tmp_path: Path) -> None:
    function = name.format(variant)
    assert_both_print_one(tmp_path, f"{SHARED_CONDITION}{function=}{TIMED_LOCK}")
