"""The unmodified programs in programs.yaml run deterministically in the simulator."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import time
import venv
from collections.abc import Mapping, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
import yaml

from tests.support.live.leaked_processes import find_processes, wait_for_leaked_processes
from weaklink.apps.simulation.host import GuestMessage, GuestProcess
from weaklink.apps.simulation.simulator import ProcessSimulator
from weaklink.harness.base.durations import SECOND

PROGRAMS: dict[str, Any] = yaml.safe_load(Path(__file__).with_name("programs.yaml").read_text())
PYPI_REPETITIONS = 20  # The number of runs to compare for each program from PyPI.
TIME_LIMIT = 120 * SECOND
CERTIFICATE_COMMAND = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=n1"
    " -addext subjectAltName=DNS:n1 -keyout certificate.pem -out public.pem"
)


class TracingSimulator(ProcessSimulator):
    """A simulator that logs the deliveries that make up its trace hash."""

    def __init__(self, hosts: Sequence[str]) -> None:
        super().__init__(1, hosts)
        self.delivery_log: list[str] = []

    def deliver(self, process: GuestProcess, events: Sequence[GuestMessage]) -> None:
        # Skip the settings message, which contains directory names.
        if not (events and isinstance(events[0], dict)):
            self.delivery_log.append(
                f"at {self.now} ns {process.name} ({process.sim_pid}) receives {events}"
            )
        super().deliver(process, events)


def run_and_trace(spec: Mapping[str, Any], python: str, directory: Path) -> list[str]:
    """Run a program, and return its deliveries, then the trace hash, then the client's output."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    for name, text in spec["files"].items():
        (directory / name).write_text(text)
    if "certificate.pem" in str(spec["files"]):
        shutil.copy(directory.parent / "certificate.pem", directory)
    hosts = list(spec["run"])
    programs = list(spec["run"].values())
    environment = {"PATH": f"{Path(python).parent}:{os.environ['PATH']}"}
    world = TracingSimulator(hosts)
    started: list[GuestProcess] = []

    def start(host: str, command: str) -> None:
        log = str(directory / f"{host}.log")
        started.append(
            world.start(
                host, command.split(), environment, cwd=str(directory), log_path=log, name=host
            )
        )

    def on_exit(process: GuestProcess) -> None:
        world.should_stop = len(started) == len(hosts) and process is started[-1]

    world.on_process_exit = on_exit
    for second, (host, command) in enumerate(zip(hosts, programs, strict=True)):
        world.call_at(second * SECOND, start, host, command)
    world.call_at(TIME_LIMIT, setattr, world, "should_stop", True)
    try:
        world.run()
    finally:
        world.close()
    return [*world.delivery_log, world.trace_hash(), (directory / f"{hosts[-1]}.log").read_text()]


def assert_deterministic(name: str, python: str, directory: Path, times: int) -> None:
    """Run a program `times` times, and assert that all traces are identical."""
    if "certificate.pem" in str(PROGRAMS[name]["files"]):
        subprocess.run(CERTIFICATE_COMMAND.split(), cwd=directory, check=True, capture_output=True)
        with open(directory / "certificate.pem", "a") as pem_file:
            pem_file.write((directory / "public.pem").read_text())
    first = run_and_trace(PROGRAMS[name], python, directory / "run")
    assert first[-1].splitlines()[-1].startswith("OK"), first[-1]
    for number in range(2, times + 1):
        later = run_and_trace(PROGRAMS[name], python, directory / "run")
        for turn, (expected, actual) in enumerate(zip_longest(first, later), 1):
            assert expected == actual, (
                f"runs 1 and {number} first differ at trace entry {turn}:\n{expected}\n{actual}"
            )


@pytest.mark.parametrize("name", [name for name, spec in PROGRAMS.items() if "install" not in spec])
def test_standard_library_programs_run_deterministically(name: str, tmp_path: Path) -> None:
    assert_deterministic(name, sys.executable, tmp_path, 2)


@pytest.fixture(scope="session")
def python(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Create a virtual environment with all programs' dependencies, and return its interpreter."""
    directory = tmp_path_factory.mktemp("programs")
    venv.create(directory, with_pip=True)
    names = sorted(
        {package for spec in PROGRAMS.values() for package in spec.get("install", "").split()}
    )
    pip = [directory / "bin/pip", "install", "-q", "--disable-pip-version-check", *names]
    process = subprocess.run(pip, capture_output=True, text=True)
    if process.returncode:
        pytest.skip(f"cannot install the programs' dependencies: {process.stderr.strip()[-300:]}")
    return str(directory / "bin/python")


@pytest.mark.real
@pytest.mark.timeout(900)
@pytest.mark.xdist_group("programs")  # So that the virtual environment is created only once.
@pytest.mark.parametrize("name", [name for name, spec in PROGRAMS.items() if "install" in spec])
def test_pypi_programs_run_deterministically(name: str, python: str, tmp_path: Path) -> None:
    assert_deterministic(name, python, tmp_path, PYPI_REPETITIONS)


BUSY_PROGRAM = """
import os, threading, time

def spin():
    time.sleep(1)  # Let the main thread block first.
    open("spinning", "w").close()
    while not os.path.exists("resume"):
        pass

threading.Thread(target=spin).start()
time.sleep(60)
"""
SIMULATOR_SOURCE = """
import os, sys
from weaklink.apps.simulation.simulator import ProcessSimulator
world = ProcessSimulator(1, ["n1"])
# The fork server also gets variables whose names start with PYTHON.
environment = {"PATH": os.environ["PATH"], "PYTHON_WORD": sys.argv[1]}
world.start("n1", [sys.executable, "busy.py"], environment, cwd=os.getcwd())
world.run()
"""


def test_busy_program_exits_after_simulator_is_killed(tmp_path: Path) -> None:
    marker = uuid4().hex
    (tmp_path / "busy.py").write_text(BUSY_PROGRAM)
    world = subprocess.Popen([sys.executable, "-c", SIMULATOR_SOURCE, marker], cwd=tmp_path)
    try:
        while not (tmp_path / "spinning").exists():
            assert world.poll() is None
            time.sleep(0.01)
        assert find_processes(marker)
    finally:
        world.kill()
        world.wait()
    (tmp_path / "resume").touch()
    leaked = wait_for_leaked_processes(marker, 30)
    for pid in leaked:
        os.kill(pid, signal.SIGKILL)
    assert not leaked
