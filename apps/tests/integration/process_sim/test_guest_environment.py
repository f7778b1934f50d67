"""A program sees the simulated machine, in whichever way it asks."""

from __future__ import annotations

import shutil
import socket
import sys
from pathlib import Path

import pytest

from apps.tests.support.simulated_program import run_on_simulated_host
from weaklink.apps.simulation.host import guest_environment

needs_cc = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)


def run_python(directory: Path, source: str) -> list[str]:
    log = directory / "log"
    run_on_simulated_host(log, [sys.executable, "-c", source], environment=guest_environment({}))
    return log.read_text().splitlines()


def test_output_reaches_the_log_without_a_flush(tmp_path: Path) -> None:
    assert run_python(tmp_path, "import os; print('PANIC'); os._exit(1)") == ["PANIC"]


def test_output_of_a_child_reaches_its_pipe_without_a_flush(tmp_path: Path) -> None:
    source = """
import subprocess, sys
command = [sys.executable, "-c", "import os; print('ready'); os._exit(0)"]
print(subprocess.check_output(command, text=True), end="")
"""
    assert run_python(tmp_path, source) == ["ready"]


def test_modules_that_are_imported_again_are_still_simulated(tmp_path: Path) -> None:
    source = """
import sys
def fresh(name):  # As eventlet.patcher.original does.
    saved = sys.modules.pop(name)
    try:
        return __import__(name)
    finally:
        sys.modules[name] = saved
import socket, time
time.sleep = None
listener = fresh("socket").create_server(("", 80))
client = socket.create_connection(("localhost", 80))
epoll = fresh("select").epoll()
epoll.register(listener, 1)
print(len(epoll.poll(1)))
fresh("_thread").start_new_thread(fresh("time").sleep, (1,))
fresh("time").sleep(5)
print(round(time.monotonic() % 10), fresh("os").getpid())
"""
    assert run_python(tmp_path, source) == ["1", "5 1"]


def test_has_ipv6_describes_the_interpreter_and_not_the_network(tmp_path: Path) -> None:
    source = "import socket; print(socket.has_ipv6, socket.has_dualstack_ipv6())"
    assert run_python(tmp_path, source) == [f"{socket.has_ipv6} False"]


@needs_cc
def test_libc_reports_the_simulated_interfaces(tmp_path: Path) -> None:
    source = """
import ctypes, fcntl, socket, struct
print(socket.if_nameindex(), socket.if_nametoindex("eth0"), socket.if_indextoname(1))
sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
print(socket.inet_ntoa(fcntl.ioctl(sock, 0x8915, struct.pack("40s", b"eth0"))[20:24]))
c, first = ctypes.CDLL("libc.so.6"), ctypes.c_void_p()
c.getifaddrs(ctypes.byref(first))
entry = first.value
while entry:
    entry, name, _, address = struct.unpack("PPIP", ctypes.string_at(entry, 32))
    family, ip = struct.unpack("H2x4s", ctypes.string_at(address, 8))
    if family == socket.AF_INET:
        print(ctypes.string_at(name).decode(), socket.inet_ntoa(ip))
c.freeifaddrs(first)
"""
    assert run_python(tmp_path, source) == [
        "[(1, 'lo'), (2, 'eth0')] 2 lo",
        "10.0.0.1",
        "lo 127.0.0.1",
        "eth0 10.0.0.1",
    ]


@needs_cc
def test_psutil_reports_the_simulated_interfaces(tmp_path: Path) -> None:
    pytest.importorskip("psutil", reason="needs psutil: pip install psutil")
    source = """
import psutil
print(psutil.net_if_addrs()["eth0"][0].address)
print({name: stats.isup for name, stats in psutil.net_if_stats().items()})
"""
    assert run_python(tmp_path, source) == ["10.0.0.1", "{'lo': True, 'eth0': True}"]
