"""Correct programs that use unusual features behave the same inside and outside the simulator."""

from __future__ import annotations

import os
import pickle
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from apps.tests.support.simulated_program import run_on_simulated_host
from weaklink.apps.simulation.fork_server import GUEST_DIR
from weaklink.harness.base.errors import InfrastructureError

pytestmark = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)

PROLOGUE = "import os, signal, socket, sqlite3, subprocess, sys, threading, time\n"
CONNECT_SOCKETS = """
server = socket.create_server(("", 80))
client = socket.create_connection(("localhost", 80))
"""
PROGRAMS = {  # Each program prints "True".
    "file timestamps follow the simulated clock": """
open("new", "w").close(), os.mkdir("folder")
with open("written", "w") as file:
    time.sleep(2), file.write("x")
time.sleep(3), open("touched", "w").close(), time.sleep(1), os.utime("touched")
names = ("new", "folder", "written", "touched")
ages = [round(time.time() - os.path.getmtime(name)) for name in names]
print(ages == [6, 6, 4, 0] or ages)
""",
    "a child that is not simulated does not time out": """
print(subprocess.run(["sleep", "0.1"], timeout=5).returncode == 0)
""",
    "Python is simulated however a shell starts it": """
open("tool", "w").write(f"#!{sys.executable}\\nimport time; exit(time.monotonic() // 1 != 100_000)")
open("start.sh", "w").write("cd .\\n./tool\\n")
open("wrapper", "w").write("#!/bin/sh\\n\\nexec sh start.sh\\n")
os.chmod("tool", 0o755), os.chmod("wrapper", 0o755)
print([os.system("./tool"), subprocess.call("./wrapper"), os.system("exit 1")] == [0, 0, 256])
""",
    "SQLite waits for a lock of another thread": """
one = sqlite3.connect("db", check_same_thread=False, isolation_level=None)
one.execute("begin immediate")
threading.Timer(1, one.execute, ["commit"]).start()
print(bool(sqlite3.connect("db", timeout=5).execute("create table t (x)")))
""",
    "a socket is written to as a file": CONNECT_SOCKETS
    + """
os.write(os.dup2(client.fileno(), 50), b"a"), os.fdopen(50, "wb", 0).write(b"b")
print(server.accept()[0].recv(2, socket.MSG_WAITALL) == b"ab")
""",
    "a UDP port is free while the same TCP port lingers": CONNECT_SOCKETS
    + """
server.accept()[0].close(), server.close()
print(not socket.socket(type=socket.SOCK_DGRAM).bind(("", 80)))
""",
    "a connected UDP socket reveals the local address": """
one = socket.socket(type=socket.SOCK_DGRAM)
one.connect(("192.0.2.1", 53))
print(one.getsockname()[0] == socket.gethostbyname(socket.gethostname()))
""",
    "a daemon closes all descriptors": """
for fd in range(3, 1024):
    try:
        os.close(fd)
    except OSError:
        pass
print(not time.sleep(1))
""",
    "a child is stopped and resumed": """
if not (child := os.fork()):
    time.sleep(2), os._exit(3)
os.kill(child, signal.SIGSTOP), time.sleep(3)
stopped = os.waitpid(child, os.WNOHANG) == (0, 0)
os.kill(child, signal.SIGCONT)
print(stopped and os.waitpid(child, 0)[1] == 3 << 8)
""",
    "a blocked signal is delivered when it is unblocked": """
came = []
signal.signal(signal.SIGUSR1, lambda *_: came.append("signal"))
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
os.kill(os.getpid(), signal.SIGUSR1), time.sleep(1), came.append("first")
signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGUSR1])
print(came == ["first", "signal"])
""",
    "a replaced builtin does not bind as a method": """
import io
class Own:
    open, stat, sleep = io.open, os.stat, time.sleep
print(Own().open("file", "w").write("x") == Own().stat("file").st_size and not Own().sleep(1))
""",
    "a process finds itself in /proc by its PID": """
print(open(f"/proc/{os.getpid()}/comm").read() == open("/proc/self/comm").read())
""",
    "replaced functions accept the keyword arguments of the originals": CONNECT_SOCKETS
    + """
import select
accepted, buffer, poll = server.accept()[0], bytearray(8), select.epoll()
poll.register(accepted, eventmask=select.EPOLLOUT), poll.modify(accepted, eventmask=select.EPOLLIN)
open("file", "w").write("abc")
os.sendfile(out_fd=client.fileno(), in_fd=os.open("file", os.O_RDONLY), offset=0, count=3)
sizes = [len(poll.poll()), accepted.recv_into(buffer, nbytes=2)]
sizes += [accepted.recvfrom_into(buffer, nbytes=1)[0], os.dup2(1, fd2=50)]
if not (child := os.fork()):
    os._exit(status=3)
if not (other := os.fork()):
    os.execve(sys.executable, argv=[sys.executable, "-c", "exit(4)"], env=os.environ)
codes = [os.waitpid(pid, 0)[1] >> 8 for pid in (child, other)]
print(sizes + codes == [1, 2, 1, 50, 3, 4] or sizes + codes)
""",
    "buffers are measured in bytes": """
from array import array
sent, from_pipe, from_socket = array("i", [1, 2]), array("i", [0, 0]), array("i", [0, 0])
reader, writer = os.pipe()
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("127.0.0.1", 0)), os.write(writer, sent)
sizes = [os.readv(reader, [from_pipe]), udp.sendto(sent, udp.getsockname())]
sizes.append(udp.recvfrom_into(from_socket)[0])
print(sizes == [8, 8, 8] and sent == from_pipe == from_socket or sizes)
""",
    "a module is patched although its spec was looked up before": """
import importlib.util
importlib.util.find_spec("uuid")
import uuid
print(uuid.getnode() == 0x02_00_00_00_00_01)
""",
}
RANDOMNESS_PROBE = """
import resource
print(open("/dev/urandom", "rb").read(8), sqlite3.connect("").execute("select random()").fetchone())
print(os.times(), resource.getrusage(resource.RUSAGE_SELF))
subprocess.run("true")
"""


def simulate_python(
    directory: Path, program: str, python: str = sys.executable
) -> tuple[str, list[str]]:
    directory.mkdir(exist_ok=True)
    command = [python, "-c", PROLOGUE + program]
    world = run_on_simulated_host(
        directory / "log", command, environment=os.environ, directory=str(directory)
    )
    return (directory / "log").read_text(), list(map(str, world.notes))


@pytest.mark.parametrize("name", PROGRAMS)
def test_edge_case_behaves_as_outside_the_simulation(name: str, tmp_path: Path) -> None:
    assert simulate_python(tmp_path, PROGRAMS[name])[0] == "True\n"


def test_c_randomness_is_seeded_and_unsimulated_children_are_noted(tmp_path: Path) -> None:
    output, notes = simulate_python(tmp_path / "a", RANDOMNESS_PROBE)
    assert output == simulate_python(tmp_path / "b", RANDOMNESS_PROBE)[0] and "ru_utime" in output
    assert notes == ["n1: the child process true is not simulated"]


def test_kernel_uuids_are_reproducible(tmp_path: Path) -> None:
    program = """
import uuid
for name in "uuid", "uuid", "boot_id", "boot_id":
    text = open("/proc/sys/kernel/random/" + name).read()
    assert text == str(uuid.UUID(text.strip(), version=4)) + "\\n"
    print(text, end="")
"""
    output = simulate_python(tmp_path / "a", program)[0]
    assert output == simulate_python(tmp_path / "b", program)[0]
    first, second, boot_id, boot_id_again = output.split()
    assert first != second
    assert boot_id == boot_id_again == "00000000-0000-4000-8000-000000000000"


def run_with_guest_path(*arguments: str) -> str:
    """Run Python outside a simulation and without site packages, and return its output."""
    command = [sys.executable, "-S", "-u", *arguments]
    return subprocess.check_output(command, env={"PYTHONPATH": str(GUEST_DIR)}, text=True)


def test_annotations_of_the_guest_code_import_nothing() -> None:
    program = "import sys, weaklink_guest; print({'typing', '__future__'} & set(sys.modules))"
    assert run_with_guest_path("-c", program) == "set()\n"


def test_function_is_called_from_a_script_without_a_suffix(tmp_path: Path) -> None:
    script = tmp_path / "tool"
    script.write_text("def greet(name): print('hello', name)")
    call = [str(script), "__main__", "greet", pickle.dumps(["n1"]).hex()]
    assert run_with_guest_path("-m", "weaklink_guest.function_runner", *call) == "hello n1\n"


@pytest.mark.real
@pytest.mark.parametrize("version", ["3.8", "3.9", "3.10", "3.11", "3.12", "3.13"])
def test_edge_cases_work_in_every_supported_python_version(version: str, tmp_path: Path) -> None:
    search_dirs = [*Path.home().glob(f".pyenv/versions/{version}.*/bin"), Path("/usr/bin")]
    python = shutil.which(f"python{version}", path=os.pathsep.join(map(str, search_dirs)))
    if python is None:
        pytest.skip(f"needs Python {version}: pyenv install {version}")
    if version == "3.8":
        with pytest.raises(InfrastructureError, match=r"Python 3\.8 is too old"):
            simulate_python(tmp_path, "", python)
        return
    for number, (name, program) in enumerate(PROGRAMS.items()):
        assert simulate_python(tmp_path / str(number), program, python)[0] == "True\n", name
