"""Tests of `weaklink.simulation`, the API that runs programs and functions in the simulator."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

import weaklink
from tests.support.paths import ROOT
from weaklink.apps.simulation.api import Simulation
from weaklink.harness.base.errors import InfrastructureError, UserError


def serve(port: int) -> None:
    """Reply to each connection with the number of connections so far."""
    with socket.create_server(("", port)) as listener:
        for count in range(1, 1_000_000):
            client, _ = listener.accept()
            with client:
                client.sendall(b"%d" % count)


def poll_server(host: str, port: int, times: int) -> None:
    """Connect `times` times, one second apart, and print each response or error type."""
    for _ in range(times):
        try:
            with socket.create_connection((host, port), timeout=1) as server:
                print(server.recv(9).decode(), flush=True)  # noqa: T201
        except OSError as error:
            print(type(error).__name__, flush=True)  # noqa: T201
        time.sleep(1)


def run_partition_scenario(seed: int) -> tuple[str, float]:
    with weaklink.simulation(seed) as world:
        world.start(serve, 8000, host="a")
        client = world.start(poll_server, "a", 8000, 6, host="b")
        world.run("1500ms")
        with world.partition("a", "b"):
            world.run("2s")
        world.run(until=client)
        assert client.exit_code == 0
        return client.output, world.now


def test_partition_causes_timeout_and_same_seed_gives_same_run() -> None:
    result = run_partition_scenario(1)
    assert result[0].split() == ["1", "2", "TimeoutError", "3", "4", "5"]
    assert result == run_partition_scenario(1) != run_partition_scenario(2)


def test_paused_host_times_out_and_killed_server_refuses_connections() -> None:
    with weaklink.simulation() as world:
        server = world.start(serve, 8000, host="a")
        client = world.start(poll_server, "a", 8000, 3, host="b")
        world.run(until=lambda: "1" in client.output)
        world.pause("a")
        world.run(until=lambda: "TimeoutError" in client.output)
        world.heal()
        server.kill()
        world.run(until=client)
        assert server.exit_code == -9
        assert client.output.split() == ["1", "TimeoutError", "ConnectionRefusedError"]


def test_leaving_kill_restarts_the_programs_and_waits_for_their_ports() -> None:
    source = (
        "import socket, time; time.sleep(3); s = socket.create_server(('', 80)); time.sleep(99)"
    )
    with weaklink.simulation() as world:
        server = world.start([sys.executable, "-c", source], host="a")
        world.run("4s")
        with world.kill("a"):
            assert server.exit_code == -9
            with pytest.raises(weaklink.FaultError, match="no program is running on a"):
                world.pause("a")
        assert server.exit_code is None and 7 <= world.now < 7.1
        assert "fault: kill(a) from 4.000 s to 4.000 s" in world.failure_summary()


def test_delay_slows_traffic_and_fault_without_effect_is_an_error() -> None:
    with weaklink.simulation() as world:
        world.start(serve, 8000, host="a")
        client = world.start(poll_server, "a", 8000, 2, host="b")
        with world.delay("a", by="600ms"):
            world.run("1500ms")
        world.run(until=client)
        assert client.output.split()[0] == "TimeoutError"
        world.run("5s")
        with pytest.raises(weaklink.FaultError, match="had no effect"), world.partition("a", "b"):
            world.run("1s")
        with pytest.raises(weaklink.FaultError, match="unknown name 'c'"):
            world.partition("a", "c")


def test_host_added_later_becomes_resolvable() -> None:
    with weaklink.simulation() as world:
        client = world.start(poll_server, "late", 8000, 3, host="b")
        world.run("1500ms")
        world.start(serve, 8000, host="late")
        world.run(until=client)
        assert client.output.split() == ["gaierror", "gaierror", "1"]


def test_run_raises_when_stop_condition_is_missing_or_never_met() -> None:
    with weaklink.simulation() as world:
        server = world.start(serve, 8000, host="a")
        with pytest.raises(InfrastructureError, match="serve did not exit within 600 s"):
            world.run(until=server)
        with pytest.raises(
            InfrastructureError, match=r"`until` condition did not become true within 3 s"
        ):
            world.run(3, until=lambda: False)
        with pytest.raises(UserError, match=r"requires a duration \(`for_`\), a condition"):
            world.run()


def test_non_importable_function_is_rejected() -> None:
    with weaklink.simulation() as world, pytest.raises(UserError, match="at module level"):
        world.start(lambda: None, host="a")


def test_breakpoint_without_terminal_prints_notice_and_continues() -> None:
    with weaklink.simulation() as world:
        program = world.start([sys.executable, "-c", "breakpoint(); print('on')"], host="a")
        world.run(until=program)
        assert re.fullmatch(r"breakpoint\(\) was ignored, .* no terminal\non\n", program.output)


FAILING_TEST_SOURCE = """
import sys
import weaklink

def test_store():
    with weaklink.simulation(seed=7) as world:
        program = world.start([sys.executable, "-c", "import os; print('half'); input()"], host="a")
        world.run("1s")
        assert program.exit_code == 0
"""


def test_failure_reports_seed_and_reproduce_command(tmp_path: Path) -> None:
    (tmp_path / "test_store.py").write_text(FAILING_TEST_SOURCE)
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "test_store.py"]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout
    assert "of simulated time with seed 7; reproduce: pytest test_store.py::test_store" in output
    assert " on a exited with code 1:" in output and "half" in output and "EOFError" in output


def test_all_programs_are_killed_when_a_test_fails() -> None:
    simulations: list[Simulation] = []
    with pytest.raises(ZeroDivisionError) as raised, weaklink.simulation() as world:
        simulations.append(world)
        program = world.start(serve, 8000, host="a")
        world.run("1s")
        assert program.exit_code is None
        raise ZeroDivisionError
    assert program.exit_code == -9 and program.output == ""
    assert "serve on a is running:" in raised.value.__notes__[0]


def test_documented_test_fails_until_the_service_is_fixed(tmp_path: Path) -> None:
    page = (ROOT / "apps/docs/how-to/simulator-api.md").read_text()
    for name in ("notes.py", "test_notes.py"):
        match = re.search(rf"<!-- example: {name} -->\n```python\n(.*?)^```$", page, re.M | re.S)
        assert match
        (tmp_path / name).write_text(match[1])
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "test_notes.py"]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout
    assert "404" in output and "1 failed" in output
    notes = (tmp_path / "notes.py").read_text()
    response_line = '        self.respond(200, "saved")\n'
    fixed = notes.replace(
        response_line, f"        file.write_text(json.dumps(notes))\n{response_line}"
    )
    (tmp_path / "notes.py").write_text(fixed)
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=True)


def test_the_date_can_be_set() -> None:
    with weaklink.simulation(start_time="2031-12-31 23:59:59") as world:
        source = "import datetime, time; time.sleep(2); print(datetime.datetime.now())"
        program = world.start([sys.executable, "-c", source], host="a")
        world.run(until=program)
    assert program.output.startswith("2032-01-01 00:00:01")


def test_directory_of_killed_simulation_is_removed_by_the_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Unlike tmp_path, short enough for a Unix socket path.
    with tempfile.TemporaryDirectory() as temp_dir:
        monkeypatch.setenv("TMPDIR", temp_dir)
        monkeypatch.setattr(tempfile, "tempdir", temp_dir)
        with weaklink.simulation():
            live_entries = os.listdir(temp_dir)
            source = "import os, weaklink; world = weaklink.simulation(); os._exit(0)"
            subprocess.run([sys.executable, "-c", source], check=True)
            assert len(os.listdir(temp_dir)) == 2
            weaklink.simulation().close()
            assert os.listdir(temp_dir) == live_entries
