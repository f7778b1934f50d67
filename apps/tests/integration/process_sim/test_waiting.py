"""Programs that poll, or wait in C code for another process, never stop simulated time."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest

import weaklink
from weaklink.apps.codes import AppErrorCode
from weaklink.apps.simulation import host
from weaklink.harness.base.errors import InfrastructureError

needs_cc = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)

# The child runs `take`, holds for 50 ms and runs `give`. Meanwhile, the parent runs `wait`.
TWO_PROCESSES = """
import ctypes, fcntl, mmap, multiprocessing, os, select, socket, struct, subprocess, sys
import threading, time
c, memory = ctypes.CDLL(None), mmap.mmap(-1, 4096)
def shared(offset):
    return ctypes.byref(ctypes.c_char.from_buffer(memory, offset))
def create(kind, offset):
    attributes = ctypes.create_string_buffer(64)
    getattr(c, f"pthread_{{kind}}attr_init")(attributes)
    getattr(c, f"pthread_{{kind}}attr_setpshared")(attributes, 1)
    getattr(c, f"pthread_{{kind}}_init")(shared(offset), attributes)
    return shared(offset)
mutex, rwlock, condition = create("mutex", 0), create("rwlock", 128), create("cond", 256)
semaphore, barrier = shared(384), shared(512)
c.sem_init(semaphore, 1, 1)
def in_seconds(seconds):
    return struct.pack("ll", *divmod(time.time_ns() + int(seconds * 1e9), 10**9))
def until_no_error(function, *args, error=BlockingIOError):
    while True:
        try:
            return function(*args)
        except error:
            pass
whole_file = struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 0, 0)
event, lock = multiprocessing.Event(), multiprocessing.Lock()
reader, writer = os.pipe()
os.set_blocking(reader, False)
left, right = socket.socketpair()
child = os.fork()
fd = os.open("lock", os.O_RDWR | os.O_CREAT)
if not child:
    {take}
    time.sleep(0.05)
    {give}
    os._exit(0)
time.sleep(0.01)
{wait}
print(round(time.monotonic() % 1, 3))
"""
LOCK_MUTEX = "c.pthread_mutex_lock(mutex)"
UNLOCK_MUTEX = "c.pthread_mutex_unlock(mutex)"
FLOCK = "fcntl.flock(fd, fcntl.LOCK_EX)"
LOCKF = "fcntl.lockf(fd, fcntl.LOCK_EX)"


def run_python(directory: Path, source: str) -> str:
    with weaklink.simulation(seed=1) as simulation:
        program = simulation.start([sys.executable, "-c", source], host="a", cwd=directory)
        simulation.run("10s", until=program)
    assert program.exit_code == 0, program.output
    return program.output


def assert_waits_for_child(directory: Path, take: str, give: str, wait: str) -> None:
    source = TWO_PROCESSES.format(take=take, give=give, wait=wait)
    assert 0.05 <= float(run_python(directory, source)) < 0.1


@pytest.mark.parametrize(
    ("take", "give", "wait"),
    [
        ("", "", "while not os.waitpid(child, os.WNOHANG)[0]: pass"),
        ("", "", "while not os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG): pass"),
        ("", "", "assert os.waitid(os.P_ALL, 0, os.WEXITED).si_pid == child"),
        ("", "", "try:\n    while True: os.kill(child, 0)\nexcept ProcessLookupError: pass"),
        ("", "os.mkdir('done')", "while not os.path.exists('done'): pass"),
        ("", "event.set()", "while not event.is_set(): pass"),
        ("lock.acquire()", "lock.release()", "while not lock.acquire(False): pass"),
        ("lock.acquire()", "lock.release()", "while not lock.acquire(timeout=0): pass"),
        (FLOCK, "", "until_no_error(fcntl.flock, fd, fcntl.LOCK_EX | fcntl.LOCK_NB)"),
        ("", "os.write(writer, b'x')", "until_no_error(os.read, reader, 1)"),
        ("", "os.write(writer, b'x')", "f = open(reader, 'rb')\nwhile not f.read(1): pass"),
        ("", "left.send(b'x')", "until_no_error(right.recv, 1, socket.MSG_DONTWAIT)"),
        ("", "left.send(b'x')", "while not select.select([right], [right], [])[0]: pass"),
        ("", "", "t = threading.Thread(target=os.wait)\nt.start()\nwhile t.is_alive(): pass"),
    ],
)
def test_polling_loop_lets_the_other_process_run(
    take: str, give: str, wait: str, tmp_path: Path
) -> None:
    assert_waits_for_child(tmp_path, take, give, wait)


@needs_cc
@pytest.mark.parametrize(
    ("take", "give", "wait"),
    [
        (LOCK_MUTEX, UNLOCK_MUTEX, f"assert not {LOCK_MUTEX}"),
        (LOCK_MUTEX, UNLOCK_MUTEX, "while c.pthread_mutex_trylock(mutex): pass"),
        (LOCK_MUTEX, UNLOCK_MUTEX, "assert not c.pthread_mutex_timedlock(mutex, in_seconds(5))"),
        (LOCK_MUTEX, "", "assert c.pthread_mutex_timedlock(mutex, in_seconds(0.045))"),
        (
            "c.pthread_rwlock_wrlock(rwlock)",
            "c.pthread_rwlock_unlock(rwlock)",
            "assert not c.pthread_rwlock_rdlock(rwlock)",
        ),
        (
            "",
            "memory[-1] = 1; c.pthread_cond_signal(condition)",
            f"{LOCK_MUTEX}\nwhile not memory[-1]: c.pthread_cond_wait(condition, mutex)",
        ),
        ("c.sem_wait(semaphore)", "c.sem_post(semaphore)", "assert not c.sem_wait(semaphore)"),
        ("c.sem_wait(semaphore)", "", "assert c.sem_timedwait(semaphore, in_seconds(0.045))"),
        (FLOCK, "", "assert not c.flock(fd, fcntl.LOCK_EX)"),
        (LOCKF, "", "assert not c.lockf(fd, os.F_LOCK, 0)"),
        (LOCKF, "", "fcntl.fcntl(fd, fcntl.F_SETLKW, whole_file)"),
        (LOCKF, "", "while c.fcntl(fd, fcntl.F_SETLK, whole_file): pass"),
    ],
)
def test_c_code_waits_in_simulated_time_for_a_shared_lock(
    take: str, give: str, wait: str, tmp_path: Path
) -> None:
    assert_waits_for_child(tmp_path, take, give, wait)


@needs_cc
def test_c_code_waits_in_simulated_time_for_a_system_v_semaphore(tmp_path: Path) -> None:
    source = """
import ctypes, os, struct, time
c = ctypes.CDLL(None)
semaphore = c.semget(0, 1, 0o600)
if not os.fork():
    time.sleep(2)
    c.semop(semaphore, struct.pack("Hhh", 0, 1, 0), 1)
    time.sleep(1)
    os._exit(0)
print(c.semop(semaphore, struct.pack("Hhh", 0, -1, 0), 1), round(time.monotonic() % 10))
c.semctl(semaphore, 0, 0)
"""
    assert run_python(tmp_path, source) == "0 2\n"


def test_supervisor_sees_the_exit_code_after_the_sentinel(tmp_path: Path) -> None:
    source = """
import multiprocessing, multiprocessing.connection, os, time
child = multiprocessing.get_context("fork").Process(
    target=lambda: (os.closerange(3, 100), time.sleep(0.05))
)
child.start()
while child.exitcode is None:
    multiprocessing.connection.wait([child.sentinel])
print(child.exitcode)
"""
    assert run_python(tmp_path, source) == "0\n"


@pytest.mark.skipif(not Path("/proc/self/syscall").exists(), reason="needs /proc/PID/syscall")
def test_wait_that_cannot_be_simulated_is_named_before_the_turn_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host, "TURN_TIMEOUT_S", float("inf"))
    wait = """
def meet():
    c.pthread_barrier_init(barrier, struct.pack("i", 1), 2)
    c.pthread_barrier_wait(barrier)
threading.Thread(target=meet).start()
time.sleep(1)
"""
    with pytest.raises(InfrastructureError, match=r"process-shared .* in meet \(") as caught:
        run_python(tmp_path, TWO_PROCESSES.format(take="", give="", wait=wait))
    assert caught.value.code == AppErrorCode.SIMULATION_STALLED


def test_endless_requests_to_the_simulator_end_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = "import socket\nwhile True:\n    with socket.socket() as s: s.bind(('', 0))"
    with weaklink.simulation(seed=1) as simulation:
        simulation.start([sys.executable, "-c", source], host="a")
        monkeypatch.setattr(host, "TURN_TIMEOUT_S", 0.1)
        with pytest.raises(InfrastructureError) as caught:
            simulation.run("1s")
    assert caught.value.code == AppErrorCode.SIMULATION_STALLED
