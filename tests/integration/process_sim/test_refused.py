"""What cannot be simulated is refused where it happens, and a run does not leave the simulation in
silence."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

import weaklink
from tests.support.simulated_program import alone
from weaklink.harness.base.errors import InfrastructureError

SOCKET = "exec 3<>/dev/tcp/127.0.0.1/9"  # bash opens one


def run(folder: Path, command: Sequence[str]) -> tuple[str, list[str]]:
    """Run a program alone in a world: its log, and the notes."""
    log = folder / "log"
    world = alone(log, command, environment=os.environ)
    return log.read_text(), list(map(str, world.notes))


def python(folder: Path, program: str) -> tuple[str, list[str]]:
    return run(folder, [sys.executable, "-c", program])


def test_a_library_with_sockets_in_c_ends_the_run_and_is_named(tmp_path: Path) -> None:
    program = "import ctypes\ndef of_a_library():\n    ctypes.CDLL(None).socket(2, 2, 0)\n"
    with pytest.raises(
        InfrastructureError, match=r"n1 used a socket in C code in of_a_library \(.*live"
    ):
        python(tmp_path, f"{program}of_a_library()")


def test_a_child_that_is_not_python_may_run_but_has_no_network(tmp_path: Path) -> None:
    said, _ = python(tmp_path, "import subprocess; subprocess.run(['echo', 'hello'])")
    assert said == "hello\n"
    with pytest.raises(
        InfrastructureError, match="n1 has started bash, which opened a socket: only Python"
    ):
        python(tmp_path, f"import subprocess; subprocess.run(['bash', '-c', '{SOCKET}'])")


@pytest.mark.parametrize(
    ("command", "what"),
    [
        (["bash", "-c", SOCKET], "opened a socket before any Python began: only Python"),
        (["false"], "ended with code 1 before any Python began: only Python"),
        ([sys.executable, "-I", "-c", ""], "is started with -I: only Python"),
        (["sh", "-c", "cd . && python3 -u -sE app.py"], "is started with -sE: only Python"),
    ],
)
def test_a_node_that_is_not_python_has_to_run_live(
    command: list[str], what: str, tmp_path: Path
) -> None:
    with pytest.raises(InfrastructureError, match=f"n1 {what}.*--driver live"):
        run(tmp_path, command)


def test_options_that_hide_the_simulation_from_python_are_refused(tmp_path: Path) -> None:
    start = "import subprocess, sys; subprocess.run([sys.executable, '-Es', '-c', ''])"
    said, _ = python(tmp_path, start)
    assert "python -Es cannot be simulated: leave out -I, -E and -S" in said


def test_addresses_outside_are_refused_and_noted(tmp_path: Path) -> None:
    connect = "import socket; socket.create_connection(('{}', 443))"
    said, notes = python(tmp_path, connect.format("192.0.2.1"))
    assert "192.0.2.1:443 is outside the simulated world, which has n1" in said
    assert notes == ["n1: 192.0.2.1:443 is outside the simulated world, which has n1"]
    said, notes = python(tmp_path, connect.format("example.org"))
    assert "example.org is not in the simulated world, which has n1" in said
    said, _ = python(tmp_path, "import socket; socket.socket(socket.AF_INET6)")
    assert "a simulated world has no IPv6; use 127.0.0.1" in said


def test_a_shell_may_start_one_python_after_another(tmp_path: Path) -> None:
    one = f"{sys.executable} -c 'import os, time; time.sleep(1000); print(os.getpid())'"
    said, _ = run(tmp_path, ["sh", "-c", f"{one} && {one}"])
    assert said == "1\n1\n"
    said, _ = python(
        tmp_path, f"import subprocess; subprocess.run({f'{one}; {one}'!r}, shell=True)"
    )
    assert said == "1\n1\n2\n2\n"  # the log goes on


def test_who_waits_without_sleeping_lets_time_pass(tmp_path: Path) -> None:
    program = """
import fcntl, os, queue, signal, subprocess, sys, threading, time
come = queue.Queue()
threading.Timer(1, come.put, [1]).start()
while come.empty():
    pass
threading.Timer(1, come.put, [1]).start()
while come.qsize() < 2:
    time.sleep(0)
with open("lock", "w") as one, open("lock", "w") as other:
    fcntl.flock(one, fcntl.LOCK_EX)
    threading.Timer(1, fcntl.flock, [one, fcntl.LOCK_UN]).start()
    fcntl.flock(other, fcntl.LOCK_EX)
child = subprocess.Popen(
    [sys.executable, "-c", "import os, time; os.fork(); time.sleep(1000); print('too late')"],
    start_new_session=True,
)
time.sleep(1)
os.killpg(os.getpgid(child.pid), signal.SIGTERM)
print(child.wait(), subprocess.run("i=0; while [ $i -lt 300000 ]; do i=$((i+1)); done", shell=True))
print(round(time.monotonic(), 1))
"""
    said, _ = python(tmp_path, f"import os; os.chdir({str(tmp_path)!r})\n{program}")
    assert said.splitlines()[-1] == "100004.0", said
    assert said.startswith("-15 "), said


def test_a_shell_that_is_killed_with_its_python_does_nothing_more() -> None:
    with weaklink.world() as world:
        command = ["sh", "-c", f"{sys.executable} -c 'import time; time.sleep(9)'; echo more"]
        programs = [world.start(command, host="a") for _ in range(5)]
        world.run("1s")
        for program in programs:
            program.kill()
    assert {(program.code, program.output) for program in programs} == {(-9, "")}


@pytest.mark.parametrize(
    "use",
    [
        "c.socket(2, 2, 0)",
        "os.fork() and os.wait() or c.socket(2, 2, 0)",
        "c.epoll_ctl(c.epoll_create(1), 1, c.socket(2, 1, 0), None)",
    ],
)
def test_a_library_that_is_known_for_it_may_be_imported_and_is_named_once_it_is_used(
    use: str, tmp_path: Path
) -> None:
    (tmp_path / "grpc.py").write_text(f"import ctypes, os\nc = ctypes.CDLL(None)\ndef use(): {use}")
    imports = f"import sys; sys.path.append({str(tmp_path)!r}); import grpc"
    assert python(tmp_path, imports) == ("", [])
    with pytest.raises(
        InfrastructureError, match=r"n1 used a socket in C code of grpc .*Use grpclib, or"
    ):
        python(tmp_path, f"{imports}; grpc.use()")
