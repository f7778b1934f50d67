"""Tests that a run leaves no process or bound port behind, however it ends."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from tests.support.conformance.scenario import InjectActions, run_scenario
from tests.support.live.leaked_processes import find_processes, wait_for_leaked_processes
from tests.support.paths import SCRIPT_PYTHONPATH
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.nemesis.actions import PauseNode

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not Path("/proc/self/environ").exists(), reason="requires /proc"),
]
CLEANUP_TIMEOUT_S = 5.0


def busy_ports_after(ports: list[int], timeout_s: float) -> list[int]:
    """Wait for the ports to become free, and return those still in use at the timeout.

    An exiting process releases its environment slightly before its sockets.
    """
    deadline = time.monotonic() + timeout_s
    while (busy := busy_ports(ports)) and time.monotonic() < deadline:
        time.sleep(0.02)
    return busy


def busy_ports(ports: list[int]) -> list[int]:
    busy = []
    for port in ports:
        with socket.socket() as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                sock.bind(("127.0.0.1", port))
            except OSError:
                busy.append(port)
    return busy


def start_controller(run_dir: Path, base_port: int, *extra_args: str) -> subprocess.Popen[bytes]:
    """Start controller.py in a subprocess."""
    script = str(Path(__file__).with_name("controller.py"))
    return subprocess.Popen(
        [sys.executable, script, str(run_dir), str(base_port), *extra_args],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": SCRIPT_PYTHONPATH},
    )


@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGINT, signal.SIGTERM])
def test_signal_to_controller_cleans_up_with_paused_node(
    signum: int, run_token: str, tmp_path: Path, ports: list[int]
) -> None:
    ports = ports[:9]  # The link ports.
    with start_controller(tmp_path, ports[0]) as process:
        assert process.stdout is not None
        assert process.stdout.readline().startswith(b"paused")
        assert len(find_processes(run_token)) == 6  # Controller, reaper, proxy, three nodes.
        assert busy_ports(ports) == ports
        process.send_signal(signum)
        exit_code = process.wait(CLEANUP_TIMEOUT_S)
    # The controller waits for its children to exit, unless it is killed.
    timeout_s = CLEANUP_TIMEOUT_S if signum == signal.SIGKILL else 0
    assert wait_for_leaked_processes(run_token, timeout_s) == []
    assert busy_ports_after(ports, timeout_s) == []
    assert exit_code == (-9 if signum == signal.SIGKILL else 130)


def test_killed_controller_cleans_up_while_fork_holds_its_pipes(
    run_token: str, tmp_path: Path
) -> None:
    with start_controller(tmp_path, 0, "fork") as process:
        assert process.stdout is not None
        fork_pid = int(process.stdout.readline().split()[1])
        process.kill()
        process.wait()
        deadline = time.monotonic() + CLEANUP_TIMEOUT_S
        while set(find_processes(run_token)) - {fork_pid} and time.monotonic() < deadline:
            time.sleep(0.02)
        assert find_processes(run_token) == [fork_pid]
        os.kill(fork_pid, signal.SIGKILL)


@pytest.mark.parametrize("delay", [0.1, 0.2, 0.3])
def test_controller_killed_during_startup_leaves_no_process(
    delay: float, run_token: str, tmp_path: Path
) -> None:
    with start_controller(tmp_path, 0) as process:
        time.sleep(delay)
        process.kill()
    assert wait_for_leaked_processes(run_token, CLEANUP_TIMEOUT_S) == []


def test_failed_run_cleans_up_with_paused_node(run_token: str, tmp_path: Path) -> None:
    def scenario() -> Any:
        yield InjectActions((PauseNode("n2"),))
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        run_scenario(LiveDriver(), scenario, directory=tmp_path)
    assert set(find_processes(run_token)) <= {os.getpid()}


def test_successful_run_leaves_no_process(run_token: str, tmp_path: Path) -> None:
    def scenario() -> Any:
        yield InjectActions((PauseNode("n2"),))

    result = run_scenario(LiveDriver(), scenario, directory=tmp_path)
    assert set(result.driver_result.node_states) == {"n1", "n2", "n3"}
    assert set(find_processes(run_token)) <= {os.getpid()}
