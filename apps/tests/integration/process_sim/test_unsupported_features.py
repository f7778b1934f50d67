"""Features that cannot be simulated fail where they are used, and never escape silently."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

import weaklink
from apps.tests.support.simulated_program import run_on_simulated_host
from weaklink.apps.codes import AppErrorCode
from weaklink.harness.base.errors import InfrastructureError

BASH_OPEN_SOCKET = "exec 3<>/dev/tcp/127.0.0.1/9"


def simulate_command(directory: Path, command: Sequence[str]) -> tuple[str, list[str]]:
    """Run a command alone in the simulator, and return its output and the simulator's notes."""
    log = directory / "log"
    world = run_on_simulated_host(log, command, environment=os.environ)
    return log.read_text(), list(map(str, world.notes))


def simulate_python(directory: Path, program: str) -> tuple[str, list[str]]:
    return simulate_command(directory, [sys.executable, "-c", program])


def test_unsupported_c_socket_aborts_run_and_names_the_caller(tmp_path: Path) -> None:
    program = "import ctypes\ndef of_a_library():\n    ctypes.CDLL(None).socket(2, 2, 0)\n"
    with pytest.raises(
        InfrastructureError, match=r"n1 used a socket in C code in of_a_library \(.*live"
    ):
        simulate_python(tmp_path, f"{program}of_a_library()")


def test_a_child_that_is_not_python_may_run_but_has_no_network(tmp_path: Path) -> None:
    output, _ = simulate_python(tmp_path, "import subprocess; subprocess.run(['echo', 'hello'])")
    assert output == "hello\n"
    with pytest.raises(
        InfrastructureError, match="n1 has started bash, which opened a socket: only Python"
    ):
        simulate_python(
            tmp_path, f"import subprocess; subprocess.run(['bash', '-c', '{BASH_OPEN_SOCKET}'])"
        )


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (
            ["bash", "-c", BASH_OPEN_SOCKET],
            "opened a socket before starting a Python interpreter: only Python",
        ),
        (["false"], "exited with code 1 before starting a Python interpreter: only Python"),
        ([sys.executable, "-I", "-c", ""], "is started with -I: only Python"),
        (["sh", "-c", "cd . && python3 -u -sE app.py"], "is started with -sE: only Python"),
    ],
)
def test_a_node_that_is_not_python_has_to_run_live(
    command: list[str], message: str, tmp_path: Path
) -> None:
    with pytest.raises(InfrastructureError, match=f"n1 {message}.*--driver live"):
        simulate_command(tmp_path, command)


def test_python_options_that_bypass_the_simulation_are_rejected(tmp_path: Path) -> None:
    source = "import subprocess, sys; subprocess.run([sys.executable, '-Es', '-c', ''])"
    output, _ = simulate_python(tmp_path, source)
    assert "python -Es cannot be simulated: remove the options -I, -E and -S" in output


def test_subinterpreter_is_rejected_on_creation_not_on_import(tmp_path: Path) -> None:
    if sys.version_info >= (3, 14):
        imports = "from concurrent.futures import InterpreterPoolExecutor"
        use = "InterpreterPoolExecutor(1).submit(pow, 3, 4).result()"
    else:
        module = "_interpreters" if sys.version_info >= (3, 13) else "_xxsubinterpreters"
        imports = f"import {module}"
        use = f"{module}.create()"
    assert simulate_python(tmp_path, imports) == ("", [])
    with pytest.raises(InfrastructureError, match="subinterpreter") as caught:
        simulate_python(tmp_path, f"{imports}; {use}")
    assert caught.value.code == AppErrorCode.SIMULATION_UNSUPPORTED


def test_external_addresses_are_rejected_and_noted(tmp_path: Path) -> None:
    connect = "import socket; socket.create_connection(('{}', 443))"
    output, notes = simulate_python(tmp_path, connect.format("192.0.2.1"))
    assert "192.0.2.1:443 is outside the simulated network; the hosts are n1" in output
    assert notes == ["n1: 192.0.2.1:443 is outside the simulated network; the hosts are n1"]
    output, notes = simulate_python(tmp_path, connect.format("example.org"))
    assert "example.org is not a simulated host; the hosts are n1" in output
    output, _ = simulate_python(tmp_path, "import socket; socket.socket(socket.AF_INET6)")
    assert "IPv6 is not simulated; use an IPv4 address such as 127.0.0.1" in output


def test_a_shell_may_start_one_python_after_another(tmp_path: Path) -> None:
    command = f"{sys.executable} -c 'import os, time; time.sleep(1000); print(os.getpid())'"
    output, _ = simulate_command(tmp_path, ["sh", "-c", f"{command} && {command}"])
    assert output == "1\n1\n"
    output, _ = simulate_python(
        tmp_path, f"import subprocess; subprocess.run({f'{command}; {command}'!r}, shell=True)"
    )
    assert output == "1\n1\n2\n2\n"  # The second simulation appends to the same log.


def test_busy_waiting_advances_simulated_time(tmp_path: Path) -> None:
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
    output, _ = simulate_python(tmp_path, f"import os; os.chdir({str(tmp_path)!r})\n{program}")
    assert output.splitlines()[-1] == "100004.0", output
    assert output.startswith("-15 "), output


def test_killed_shell_runs_no_further_commands() -> None:
    with weaklink.simulation() as world:
        command = ["sh", "-c", f"{sys.executable} -c 'import time; time.sleep(9)'; echo more"]
        programs = [world.start(command, host="a") for _ in range(5)]
        world.run("1s")
        for program in programs:
            program.kill()
    assert {(program.exit_code, program.output) for program in programs} == {(-9, "")}


@pytest.mark.parametrize(
    "statement",
    [
        "c.socket(2, 2, 0)",
        "os.fork() and os.wait() or c.socket(2, 2, 0)",
        "c.epoll_ctl(c.epoll_create(1), 1, c.socket(2, 1, 0), None)",
    ],
)
def test_known_unsupported_library_fails_on_use_not_on_import(
    statement: str, tmp_path: Path
) -> None:
    (tmp_path / "grpc.py").write_text(
        f"import ctypes, os\nc = ctypes.CDLL(None)\ndef use(): {statement}"
    )
    imports = f"import sys; sys.path.insert(0, {str(tmp_path)!r}); import grpc"
    assert simulate_python(tmp_path, imports) == ("", [])
    with pytest.raises(
        InfrastructureError, match=r"n1 used a socket in C code of grpc .*Use grpclib, or"
    ):
        simulate_python(tmp_path, f"{imports}; grpc.use()")
