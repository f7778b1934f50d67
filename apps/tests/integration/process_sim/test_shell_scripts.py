"""Every Python program that a shell script starts is simulated."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

import weaklink
from weaklink.apps.codes import AppErrorCode
from weaklink.harness.base.errors import InfrastructureError

PROGRAMS = {
    # It keeps its connections open, so they outlive the clients.
    "server": """
import socket
listener, connections = socket.create_server(("", 80)), []
while True:
    connections.append(listener.accept()[0])
    connections[-1].sendall(b"%d" % len(connections))
""",
    "client": """
import socket, sys, time
time.sleep(0.1)
print(socket.create_connection((sys.argv[1], 80), timeout=1).recv(9).decode())
""",
    "say": "import sys, time; time.sleep(float(sys.argv[1])); print(sys.argv[1])",
    "double": "import sys; print(2 * int(sys.stdin.read()))",
    "udp": "import ctypes; ctypes.CDLL(None).socket(2, 2, 0)",
    "token": "import os; print(os.urandom(8).hex())",
    "system": "import os, sys, time; os.system(sys.argv[1]); print('back'); time.sleep(5)",
}


def run_script(directory: Path, script: str) -> list[str]:
    """Run a script in which each of `PROGRAMS` is a command, next to a server on the host b."""
    for name, source in PROGRAMS.items():
        (directory / name).write_text(f"#!{sys.executable}\n{source}")
        (directory / name).chmod(0o755)
    with weaklink.simulation(seed=1) as simulation:
        simulation.start(["./server"], host="b", cwd=directory)
        program = simulation.start(["sh", "-c", script], host="a", cwd=directory)
        simulation.run("1m", until=program)
    assert program.exit_code == 0, program.output
    return program.output.split()


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("./client b && ./client b && ./client b", "1 2 3"),
        ("./say 3 & ./say 1 & ./say 2 & wait; ./say 0", "1 2 3 0"),
        ("./say 1 & ./say 2; wait", "1 2"),
        ("./server & ./say 0; exec ./client localhost", "0 1"),
        ("./server & sleep 0.2; ./client localhost; kill $!", "1"),
        ("./say 2 | ./double | ./double", "8"),
        ("./say $(./say 2 | ./double)", "4"),
        ("./system './say 1 &'", "back 1"),
    ],
)
def test_programs_of_a_script_run_in_simulated_time(
    script: str, expected: str, tmp_path: Path
) -> None:
    assert run_script(tmp_path, script) == expected.split()


def test_programs_of_a_script_have_distinct_reproducible_randomness(tmp_path: Path) -> None:
    script = "./token; ./token; ./token & ./token & wait"
    tokens = run_script(tmp_path, script)
    assert len(set(tokens)) == 4
    assert run_script(tmp_path, script) == tokens


def test_unsupported_socket_in_a_program_of_a_script_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(InfrastructureError) as caught:
        run_script(tmp_path, "./udp && ./say 0")
    assert caught.value.code == AppErrorCode.SIMULATION_UNSUPPORTED


def test_killing_a_script_kills_its_background_programs() -> None:
    late = f"{sys.executable} -c 'import time; time.sleep(2); print(1)'"
    with weaklink.simulation(seed=1) as simulation:
        program = simulation.start(["sh", "-c", f"{late} & {late} & wait; echo more"], host="a")
        simulation.run("1s")
        program.kill()
        simulation.run("5s")
    assert (program.exit_code, program.output) == (-9, "")
